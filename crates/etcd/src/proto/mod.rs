//! The messages of etcd v3, as protobuf and as the JSON of its gateway.
//!
//! A `oneof` is declared as separate fields, which have the same encoding. Reading order: `declare` (the notation),
//! `keys`, `services`, `errors`, `json`.
//!
//! etcd's terms: the *revision* counts the writes to the whole store. A key has the revisions of its creation and of
//! its last modification, and a *version*, which counts its puts. A *compaction* discards the history before a
//! revision. A *lease* has a time to live (TTL), and takes its keys with it when it expires.

mod declare;
mod errors;
mod json;
mod keys;
mod services;

pub use errors::Refusal;
pub use json::Json;
pub use keys::*;
pub use services::*;
