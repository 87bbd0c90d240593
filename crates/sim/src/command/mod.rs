//! The commands of `slimcluster-sim`. Each returns whether all was good, or an error if it could not run.
//!
//! No library parses the arguments, because it would become a dependency of all tests that use this package.
//!
//! Reading order: `arguments` (selects the command), `runs` (many seeds), `replay` (one seed), `pictures`.

mod arguments;
mod pictures;
mod replay;
mod runs;

pub use arguments::run;
