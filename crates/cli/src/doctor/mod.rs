//! Says what a node would do on this machine, with the node's own code. Each problem comes with its remedy.
//!
//! * `patient` reads the options of an agent.
//! * `start` tries its settings and sockets, and `data` its data directory.
//! * `machine` has the checks that a start does not make.
//! * `report` collects and prints the findings.

mod data;
mod machine;
mod patient;
mod report;
mod start;

pub use patient::{Patient, with_options_of_the_agent};
pub use start::examine;
