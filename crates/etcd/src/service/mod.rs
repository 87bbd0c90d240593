//! The calls of etcd on one node, as methods from message to message. They know neither gRPC nor HTTP.
//!
//! Reading order: `node` (reads and commands), `upkeep` (its background work), `keys`, `leases`, `watches`, `locks`
//! (also elections), `members`, `maintenance`.

mod keys;
mod leases;
mod locks;
mod maintenance;
mod members;
mod node;
mod upkeep;
mod watches;

pub use maintenance::VERSION;
pub use members::URL_TAG;
pub use node::{Node, Requests, Responses, Result};
pub use upkeep::attach_when_used;
