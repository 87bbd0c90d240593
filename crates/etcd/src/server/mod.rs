//! One port for gRPC, the JSON gateway, `/version` and `/health`.
//!
//! Reading order: `builder` (the settings), `listener` (connections), `socket`, `tls`, `password`, `routes` (the list
//! of all calls), `call` (one of them), `grpc` and `gateway` (its two encodings).

mod builder;
mod call;
mod gateway;
mod grpc;
mod listener;
mod password;
mod routes;
mod socket;
mod tls;

pub use builder::ServerBuilder;
pub use listener::{Server, serve};
