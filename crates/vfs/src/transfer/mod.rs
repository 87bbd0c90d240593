//! Import and export: moves the data of an ordinary SQLite file into the cluster, and out of it.
//!
//! Reading order: `copy` (both directions), `replace`, `source` (watches a file after its import).

mod copy;
mod replace;
pub(crate) mod source;

pub use copy::checked_source;
pub(crate) use copy::{at, export, import, known_bytes, scratch_folder};
pub(crate) use replace::replace;
