//! `slimcluster doctor`: checks whether a node would work on this host, by running the node's own startup code without
//! joining a cluster. Each problem comes with its remedy.
//!
//! * `args` reads the options of an agent.
//! * `start` tries its settings and sockets, and `data` its data directory.
//! * `host` checks the host's limits, disk, clock and network, which a start does not.
//! * `report` collects and prints the findings.

mod args;
mod data;
mod host;
mod report;
mod start;

pub use args::{DoctorArgs, with_options_of_the_agent};
pub use start::examine;
