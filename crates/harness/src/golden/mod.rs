//! Runs golden scripts. `cargo xtask fix` rewrites their expected output.
//!
//! * `times=N` repeats a command, and shows its last output. `@` in an argument is the number of the repetition.
//! * An argument such as `x.500` is 500 times `x`. Times end with `us`, `ms` or `s`.

mod log;
mod script;

pub use log::{Log, START};
pub use script::{Args, Script, Time, few, run_scripts, short};
