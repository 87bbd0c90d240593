//! `ExtensionError`, which carries an error of a crate that builds on this one, such as the queue or SQLite.
//!
//! This crate cannot name those error types. So it keeps them boxed, with the HTTP status that they should cause.

use std::error::Error;
use std::fmt;

use crate::BoxError;

/// An error of a queue, a database or another extension. It keeps its text and its HTTP response, and
/// [`Error::downcast_ref`](crate::Error::downcast_ref) returns the original.
#[derive(Debug)]
#[cfg_attr(not(feature = "http"), allow(dead_code, reason = "only a response needs the status and the outcome"))]
pub struct ExtensionError {
    pub(crate) original: BoxError,
    pub(crate) status: u16,
    /// The value of the header `slimcluster-outcome`.
    pub(crate) outcome: Option<&'static str>,
    text: String,
}

impl ExtensionError {
    /// The operation has changed nothing, and never will. `status` is that of the HTTP response.
    pub fn not_applied(status: u16, original: impl Into<BoxError>) -> Self {
        ExtensionError { status, outcome: Some("not-applied"), ..ExtensionError::internal(original) }
    }

    /// The operation may have been applied, or may still be.
    pub fn unknown(status: u16, original: impl Into<BoxError>) -> Self {
        ExtensionError { status, outcome: Some("unknown"), ..ExtensionError::internal(original) }
    }

    /// A 500 that says nothing about the outcome.
    pub fn internal(original: impl Into<BoxError>) -> Self {
        let original = original.into();
        ExtensionError { text: original.to_string(), original, status: 500, outcome: None }
    }
}

/// Shows this text instead of that of the original error.
#[must_use]
pub fn with_text(error: ExtensionError, text: String) -> ExtensionError {
    ExtensionError { text, ..error }
}

impl fmt::Display for ExtensionError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Error for ExtensionError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        self.original.source()
    }
}
