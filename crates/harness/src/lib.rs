//! Starts processes for the tests and the demo of SlimCluster, gives them ports, and waits for them.
//!
//! Reading order: `wait`, `ports`, `process` (one child), `nodes` (three of them as a cluster), `http`, `this_test`.
//! The module `golden` runs golden scripts.

mod files;
#[cfg(feature = "golden")]
pub mod golden;
mod http;
mod nodes;
mod os;
mod ports;
mod process;
mod this_test;
mod wait;

pub use files::overwrite;
pub use http::{Answer, Client, Failure};
pub use nodes::{Node, Nodes};
pub use os::{KILL, Signal, TERMINATE, die_of_sigpipe, limit_descriptors, stop_command};
pub use ports::{free_address, free_port, free_ports};
pub use process::{Process, command};
pub use this_test::{leave_out, ran_in_own_process, ran_with_variables};
#[cfg(feature = "tokio")]
pub use wait::eventually;
pub use wait::{LOOK_INTERVAL, Sight, try_until, until};
