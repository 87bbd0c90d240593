//! SQL over HTTP for the clients of libSQL, whose protocol is named Hrana.
//!
//! A *pipeline* is one HTTP request, with a list of protocol requests. It runs on a *stream*: a connection to the
//! database. An answer that leaves its stream open has a *baton*, with which the next pipeline continues it.
//!
//! 1. `routes` checks the API token, and reads the body, whose types `wire` has.
//! 2. `server` chooses the node: that of the baton, the leader for a write, or this one. `relay` carries a pipeline to
//!    another node, and its answer back.
//! 3. `server` runs the pipeline on a thread, as a request of `DatabaseFile::confirm`. `streams` keeps the streams and
//!    the connections between pipelines, and ends those whose time is up.
//! 4. `pipeline` runs the protocol requests, and `statement` each statement. `answer` collects the whole JSON, because
//!    no row may leave before the request is confirmed.
//!
//! `limits` has the bounds, and `error` the errors.

mod answer;
mod error;
mod limits;
mod pipeline;
mod relay;
mod routes;
mod server;
mod statement;
mod streams;
mod wire;
