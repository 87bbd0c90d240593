//! The messages of etcd v3, as protobuf and as the JSON of its gateway.
//!
//! A `oneof` is declared as separate fields, which have the same encoding. Reading order: `declare` (the notation),
//! `keys`, `services`, `errors`, `json`.

mod declare;
mod errors;
mod json;
mod keys;
mod services;

pub use errors::Refusal;
pub use json::Json;
pub use keys::*;
pub use services::*;
