//! The layer over rusqlite that queries and writes share: connection setup, limits, parameters, results and errors.
//!
//! Reading order: `connection`, `limits` (ends statements that take too much time or memory), `results`, `fault`,
//! `text`, `double_quotes`, `slow_log`, `functions`, `versions`, `ffi` (has unsafe code).

pub(crate) mod connection;
pub(crate) mod double_quotes;
pub(crate) mod fault;
#[allow(unsafe_code, reason = "rusqlite does not offer these calls")]
pub(crate) mod ffi;
mod functions;
pub(crate) mod limits;
pub(crate) mod results;
pub(crate) mod slow_log;
pub(crate) mod text;
pub(crate) mod versions;

pub(crate) use fault::{Failure, Fault};
