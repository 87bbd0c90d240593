//! A world: a [cluster](crate::cluster) under random faults and load.
//!
//! [`Trial`] holds the state of the faults and the load. Their folders keep that state in files that never name
//! [`World`], apart from the files with the `impl World` that drives it. So imports form no circle.
//!
//! Reading order: `state`, `dispatch` (from the plan to the end of the run), [`phase`], `reactions` (passes each moment
//! of a process to the faults and the load), `supervisor` (starts and restarts).

mod dispatch;
pub mod phase;
mod reactions;
mod state;
mod supervisor;

pub use state::{App, Notes, Place, Process, Trial, World};
