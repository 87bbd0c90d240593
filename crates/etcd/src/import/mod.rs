//! Imports the keys and leases of a running etcd into a cluster.
//!
//! `client` is the gRPC client for both sides. `copy` reads the source page by page, and sends the keys to the cluster.

pub(crate) mod client;
mod copy;

pub use client::Endpoint;
pub use copy::{ImportError, Imported, import};
