//! This crate simulates whole clusters. Nodes, logs and state machine hosts run their production code. Disks, networks
//! and time are simulated, and faults of every kind occur.
//!
//! Users test their own state machines with [`Sim`] and [`Faults`]; `docs/testing-your-state-machine.md` shows how. The
//! rest of this crate serves the project's own tests and the binary `slimcluster-sim`.
//!
//! A *seed* is a number that decides everything in one simulated *world*. Each world first runs under load and faults.
//! Then the faults end, and the cluster must work again. Finally all machines lose power and restart, and no
//! acknowledged write may be missing. Two runs of a seed are equal event by event, so the seed reproduces a failure.
//!
//! Reading order:
//! * the choices of a seed: `plan`, `swarm` (the parameters of the world), `strike` (the classes of faults);
//! * the world: `world` (the events), `clock`, `process` (one running node), `lifecycle`, `event_loop`, `threads`;
//! * faults: `faults`, `damage`, `application`, `attacker`, `strangers` (a second cluster), `disk`, `network`;
//! * the encryption between nodes: `gate`;
//! * the load: `workload`, `load`, `registers`, `coordination`;
//! * the checks: `checkers`, `audit`, and `linearizability` for the answers to the clients;
//! * the phases of a run: `phases`, `majority`;
//! * worlds that test the membership protocol alone: `gossip`; how quick and accurate it is: `membership`;
//! * worlds in which an operator recovers, restores, scales or makes a mistake: `mishaps`, with the nodes of `steady`;
//! * running and reporting: `run`, `panics`, `trace`, `report`, `shrink`, `mutants`;
//! * the users' test kit: `kit`.
//!
//! Worlds have no threads, no real time and no copy of protocol logic.

#![warn(missing_docs)]

// The hidden modules have no promises. They are public for the binary, and for programs for 82d91938.
#[doc(hidden)]
pub mod application;
#[doc(hidden)]
pub mod attacker;
#[doc(hidden)]
pub mod audit;
mod builds;
#[doc(hidden)]
pub mod checkers;
#[doc(hidden)]
pub mod clock;
mod coordination;
mod copies;
#[doc(hidden)]
pub mod damage;
#[doc(hidden)]
pub mod disk;
#[doc(hidden)]
pub mod event_loop;
#[doc(hidden)]
pub mod faults;
mod gate;
#[doc(hidden)]
pub mod gossip;
pub mod kit;
#[doc(hidden)]
pub mod lifecycle;
#[doc(hidden)]
pub mod linearizability;
#[doc(hidden)]
pub mod load;
#[doc(hidden)]
pub mod majority;
#[doc(hidden)]
pub mod membership;
#[doc(hidden)]
pub mod mishaps;
#[cfg(feature = "mutants")]
#[doc(hidden)]
pub mod mutants;
#[doc(hidden)]
pub mod network;
mod panics;
#[doc(hidden)]
pub mod phases;
#[doc(hidden)]
pub mod plan;
#[doc(hidden)]
pub mod process;
#[doc(hidden)]
pub mod registers;
#[doc(hidden)]
pub mod report;
#[doc(hidden)]
pub mod run;
#[doc(hidden)]
pub mod shrink;
mod steady;
#[doc(hidden)]
pub mod strangers;
#[doc(hidden)]
pub mod strike;
#[doc(hidden)]
pub mod swarm;
#[doc(hidden)]
pub mod threads;
#[doc(hidden)]
pub mod trace;
#[doc(hidden)]
pub mod workload;
#[doc(hidden)]
pub mod world;

pub use kit::{ApplyContext, Fault, Faults, Random, Runs, Sim, StateMachine, TestFailure};
#[doc(hidden)]
pub use plan::{Plan, PlanError};
#[doc(hidden)]
pub use report::{Failure, FaultCounts, Report, Stats, Totals};
#[doc(hidden)]
pub use run::{RunOptions, median, registers, run_each, run_plan, run_seed, run_seeds, run_workload};
#[doc(hidden)]
pub use trace::Detail;

#[doc(hidden)]
pub mod totals {
    #[deprecated(note = "use `slimcluster_sim::Totals`")]
    pub type Totals = crate::Totals;
}
