//! The protocol of etcd v3 for [SlimCluster](slimcluster). Clients of etcd in any language work unchanged.
//!
//! ```no_run
//! # async fn example(cluster: slimcluster::Cluster) -> slimcluster::Result<()> {
//! slimcluster_etcd::serve(&cluster, "127.0.0.1:2379").await
//! # }
//! ```
//!
//! These keys are separate from those of [`Cluster::kv`](slimcluster::Cluster::kv).
//!
//! Where to read on:
//! * [`ServerBuilder`]: TLS, client certificates, a password, and the size of the store.
//! * [`attach_when_used`]: for the nodes that serve no client of etcd.
//! * [`import()`]: copies the keys of a running etcd.

#![warn(missing_docs)]

/// Compiles the examples of the book.
#[cfg(doctest)]
#[doc = include_str!("../guide.md")]
mod guide {}

// The layers, from the top: `server` (the port) and `import` (the client that copies from another etcd), `tls`,
// `service` (the calls), `watch` (the logic of watches), `store` (the state machine), `proto` (the messages). This is a
// separate crate so that no other library compiles gRPC.
mod boxed;
mod import;
mod proto;
mod server;
mod service;
mod store;
#[cfg(test)]
mod tests;
mod tls;
mod watch;

pub use import::{Endpoint, ImportError, Imported, import};
pub use server::{Server, ServerBuilder, serve};
pub use service::attach_when_used;
