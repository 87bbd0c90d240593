//! The simulated world: the machines, their disks and clocks, the network between them, and the processes on them.
//!
//! A *place* is one simulated machine, with a disk, clocks and at most one process. It outlives its processes. The
//! index of a [`Place`] names it everywhere, and an [`Endpoint`](network::Endpoint) names one process on it.
//!
//! A world runs on one thread and handles its events in order of time. Each part has its own random generator, derived
//! from the seed. Nothing here reads a real clock or depends on a memory address or a hash order. So the same seed
//! gives the same world, event by event.
//!
//! [`World`] holds the state of the faults, the load and the checkers, too. Their folders keep that state in files that
//! never name `World`, apart from the files with the `impl World` that drives it. So imports form no circle.
//!
//! Reading order: `state` (the world, its places and its events), `dispatch` (the loop over the events), [`phase`],
//! [`clock`], [`node`] (the processes), [`disk`], [`network`].

pub mod clock;
pub mod disk;
mod dispatch;
pub mod network;
pub mod node;
pub mod phase;
mod state;

pub use state::{Event, Place, World};

// Programs for 0.1.0 use these paths.
pub use crate::run::options::RunOptions;
pub use clock::{MILLISECOND, SECOND};
