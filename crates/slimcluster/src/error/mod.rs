//! The errors: a small type for each operation, and [`Error`], which wraps them all.

mod any;
pub(crate) mod extension;
mod names;
mod operations;

pub use any::{Error, Result};
pub use extension::ExtensionError;
pub(crate) use names::{check_cluster_id, check_text};
pub use operations::{
    BoxError, ChangeError, LeaveError, ReadError, Refused, ReplicateError, StartError, SubmitError, TransferError,
};
