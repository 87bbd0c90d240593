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
//! * running and reporting: `run`, `panics`, `trace`, `report`, `shrink`, `mutants`;
//! * the users' test kit: `kit`.
//!
//! Worlds have no threads, no real time and no copy of protocol logic.

#![warn(missing_docs)]

mod application;
mod attacker;
mod audit;
mod builds;
mod checkers;
mod clock;
mod coordination;
mod copies;
mod damage;
mod disk;
mod event_loop;
mod faults;
mod gate;
mod gossip;
mod kit;
mod lifecycle;
#[doc(hidden)]
pub mod linearizability;
mod load;
mod majority;
#[doc(hidden)]
pub mod membership;
#[cfg(feature = "mutants")]
#[doc(hidden)]
pub mod mutants;
mod network;
mod panics;
mod phases;
mod plan;
mod process;
mod registers;
#[doc(hidden)]
pub mod report;
mod run;
#[doc(hidden)]
pub mod shrink;
mod strangers;
#[doc(hidden)]
pub mod strike;
#[doc(hidden)]
pub mod swarm;
mod threads;
mod trace;
#[doc(hidden)]
pub mod workload;
mod world;

pub use kit::{ApplyContext, Fault, Faults, Random, Runs, Sim, StateMachine, TestFailure};
#[doc(hidden)]
pub use plan::{Plan, PlanError};
#[doc(hidden)]
pub use report::{Failure, FaultCounts, Report, Stats, Totals};
#[doc(hidden)]
pub use run::{RunOptions, registers, run_each, run_plan, run_seed, run_seeds, run_workload};
#[doc(hidden)]
pub use trace::Detail;
