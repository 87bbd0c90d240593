//! The state in simulated clusters, and its stored format.

mod format;
mod model;
mod simulated;
