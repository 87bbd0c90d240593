//! Reads settings as people and platforms write them, for extensions and command lines.
//!
//! The node reads its own [`variables`] with these functions. The error of a parser is the remedy, such as "give true
//! or false". A [`Variable`] adds the name and the value to that error.

// The folder has the whole way from a text to the values that the start reads:
//
// * `node` has the settings of one node and their defaults. A new setting is a field there, a method in `builder`, a
//   declaration in `variables`, and a line in `environment`.
// * `builder` fills and checks them. `consensus` and `membership` are the settings of Raft and of SWIM.
// * `environment` fills a builder from variables. `naming` makes its errors name these variables.
//   `deployment` guards the variables that protect data, `timing` reads those for Raft and SWIM, and
//   `known_variables` finds those that nothing reads. `development` stands in for them under `cargo run`.
// * `values` parses single values, and `key_source` reads the cluster key.
// * `serialization` is the setting for the wire format, and `extension` the hook of another crate into the start.
//
// This folder starts nothing, and knows neither the driver nor a service.

// The crate root exports the public types of these modules. A `pub use` here would give them a second path.
pub(crate) mod builder;
pub(crate) mod consensus;
mod deployment;
mod development;
mod environment;
pub(crate) mod extension;
mod key_source;
mod known_variables;
pub(crate) mod membership;
mod naming;
mod node;
pub(crate) mod request_timeout;
pub(crate) mod serialization;
mod slips;
mod timing;
pub(crate) mod values;
mod variable;
pub mod variables;

pub(crate) use environment::{builder_from, builder_from_env};
pub(crate) use node::{PlugIns, Settings};
pub use values::{address, bytes, clean, duration, flag, list, nodes, path, port, share, text, variable, word};
pub use variable::Variable;
