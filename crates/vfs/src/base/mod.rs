//! The types that all layers use: errors, addresses and settings.
//!
//! Reading order: `failure` (of a statement), `error` (of this crate's own calls), `address`, `options`, `boxed`,
//! `lock`.

pub(crate) mod address;
pub(crate) mod boxed;
mod error;
mod failure;
mod lock;
mod options;

pub use error::Error;
#[cfg(feature = "http")]
pub use error::http_status;
pub use failure::{Cause, Failure};
pub(crate) use lock::lock;
pub use options::Options;
