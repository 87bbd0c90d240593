//! The etcd port of a node. It serves gRPC, the JSON gateway (the same calls over plain HTTP), health checks and
//! metrics.
//!
//! Reading order:
//!
//! * `builder` has the settings, and `listener` accepts connections.
//! * `tls` reloads certificates, `socket` batches writes, and `authority` repairs a header that Go clients send.
//! * `routes` lists all calls, `password` authenticates them, and `deadline` enforces their timeouts.
//! * `call` runs one call, in the encoding of `grpc` or `gateway`.
//! * `health` and `metrics` are the pages for monitoring.
//!
//! The handlers are methods of `service::Node`. The *store* is the replicated state machine with etcd's keys. It is
//! *open* once this node is ready and has recorded its settings there. A `Refusal` is an error with one of the fixed
//! texts in `proto/errors.rs`.

mod authority;
mod builder;
mod call;
mod deadline;
mod gateway;
mod grpc;
mod health;
mod listener;
mod metrics;
mod password;
mod routes;
mod socket;
mod tls;

pub use builder::ServerBuilder;
pub use listener::{Server, serve};
