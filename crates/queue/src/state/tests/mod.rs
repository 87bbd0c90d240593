//! The state in golden scripts and in simulated clusters, and its stored format.

mod format;
mod model;
#[cfg(feature = "http")]
mod scripts;
mod simulated;
