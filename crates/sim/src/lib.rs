//! This crate simulates whole clusters. Nodes, logs and state machine hosts run their production code. Disks, networks
//! and time are simulated, and faults of every kind occur.
//!
//! Users test their own state machines with [`Sim`] and [`Faults`]; `docs/use/testing.md` shows how. The rest of
//! this crate serves the project's own tests and the binary `slimcluster-sim`.
//!
//! A *seed* is a number that decides everything in one simulated *world*. Each world first runs under load and faults.
//! Then the faults end, and the cluster must work again. Finally all machines lose power and restart, and no
//! acknowledged write may be missing. Two runs of a seed are equal event by event, so the seed reproduces a failure.
//!
//! Reading order:
//! * `run`: the plan that a seed gives, the phases of a run, and its report;
//! * `cluster`: machines, disks, clocks, the network, and the processes of the nodes;
//! * `world`: a cluster under random faults and load;
//! * `faults`: everything that a plan does to the world;
//! * `load`: the clients;
//! * `checkers`: the properties that must hold;
//! * `special`: worlds that run only SWIM, and worlds with a mishap of operation;
//! * `kit`: the users' test kit.
//!
//! Worlds have no threads, no real time and no copy of protocol logic.

#![warn(missing_docs)]

// The hidden modules have no promises. They are public for the binary and the project's tests.
#[doc(hidden)]
pub mod checkers;
#[doc(hidden)]
pub mod cluster;
#[doc(hidden)]
pub mod faults;
#[doc(hidden)]
pub mod kit;
#[doc(hidden)]
pub mod load;
mod os;
#[doc(hidden)]
pub mod run;
#[doc(hidden)]
pub mod special;
#[doc(hidden)]
pub mod world;

#[doc(inline)]
pub use kit::{ApplyContext, Fault, Faults, Random, Runs, Sim, StateMachine, TestFailure};
#[doc(hidden)]
pub use run::plan::{Plan, PlanError};
#[doc(hidden)]
pub use run::report::{Failure, Report, Totals};
#[doc(hidden)]
pub use run::stats::{FaultCounts, Stats};
#[doc(hidden)]
pub use run::trace::Detail;
#[doc(hidden)]
pub use run::{RunOptions, median, registers, run_each, run_plan, run_seed, run_seeds, run_workload};
