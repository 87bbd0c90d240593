//! The test kit for users' own state machines. The guide for users is `docs/use/testing.md`.
//!
//! Nodes, log, sessions and wire protocol are those of production. Disks, network and clock are simulated, so a test
//! never waits in real time. A seed always gives the same cluster, clients and faults. The kit also checks that the
//! user's state machine is deterministic. If it is, two runs of a seed are equal.
//!
//! Reading order:
//! * `sim`: the interface for users;
//! * `plan`: the faults to choose from, and the cluster that a seed gives;
//! * `load`: the simulated clients, and a wrapper that observes the user's state machine;
//! * `journal`: compares what the replicas did;
//! * `replays`: the checks at the end of a run;
//! * `show`: the failure report.

mod journal;
mod load;
mod plan;
mod replays;
mod replica;
mod show;
mod sim;

#[cfg(test)]
mod tests;

pub use plan::{Fault, Faults};
pub use show::TestFailure;
pub use sim::{Runs, Sim};
// Tests of a state machine need these types, too. `slimcluster` exports them as well.
pub use slimcluster_core::base::random::Random;
pub use slimcluster_core::machine::{ApplyContext, StateMachine};
