//! The settings of a node, from the text that a person writes to the values that the start reads.
//!
//! * `node` has the settings of one node and their defaults. A new setting is a field there and a method in `builder`.
//! * `builder` fills and checks them. `consensus` and `membership` are the settings of Raft and of SWIM.
//! * `environment` fills a builder from variables. `naming` makes its errors name these variables.
//!   `deployment` guards the variables that protect data, and `timing` reads those for Raft and SWIM.
//! * `values` parses single values. Its functions are public, because `slimcluster-options` and the command
//!   `slimcluster` read their options with them.
//!
//! This folder starts nothing, and knows neither the driver nor a service.

// The crate root exports the public types of these modules. A `pub use` here would give them a second path.
pub(crate) mod builder;
pub(crate) mod consensus;
mod deployment;
mod environment;
pub(crate) mod membership;
mod naming;
mod node;
mod timing;
mod values;

pub(crate) use environment::builder_from;
pub(crate) use node::{PlugIns, Settings};
pub use values::*;
