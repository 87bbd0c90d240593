//! One port for gRPC, the JSON gateway, health checks and metrics.
//!
//! Reading order: `builder` (the settings), `listener` (connections), `socket`, `authority`, `tls`, `password`,
//! `routes` (the list of all calls), `call` (one of them), `deadline`, `grpc` and `gateway` (its two encodings),
//! `health`, `metrics`.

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
