//! The HTTP server of `Cluster::serve`.
//!
//! * `serve` starts the server, and shuts it down gracefully. `accept` takes connections, and speaks HTTP/1.1 or HTTP/2
//!   on them.
//! * `connections` evicts slow and idle clients at the connection limit, judging by their `activity`. `streams` limits
//!   long-lived responses.
//! * `app` runs the setup of a program. `starting` answers or holds the requests until the program has its routes.

mod accept;
mod activity;
mod app;
pub(super) mod connections;
pub(super) mod serve;
mod starting;
pub(super) mod streams;
