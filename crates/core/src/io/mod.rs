//! The boundary of a node: all that goes in or comes out is plain data.
//!
//! Reading order: `options`, `input_output` (one enum each), [`topics`] (their part for messages), `outbox` (collects
//! the outputs), `warnings`, and [`write_queue`], with which a host batches the writes to its storage.

mod input_output;
pub(crate) mod options;
pub(crate) mod outbox;
pub mod topics;
pub(crate) mod warnings;
pub mod write_queue;

pub use input_output::*;
