//! Copies the keys of a running etcd. `client` speaks gRPC with both sides, and `copy` moves the pages.

pub(crate) mod client;
mod copy;

pub use client::Endpoint;
pub use copy::{ImportError, Imported, import};
