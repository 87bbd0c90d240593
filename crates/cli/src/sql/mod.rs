//! `slimcluster sql`: a shell for a database of a running cluster. The SQL runs on the node, so this program has no
//! SQLite.
//!
//! Reading order: `input` (options and the terminal), `shell` (lines), `statements` (their ends), `remote` (requests),
//! `output`, `import`, `csv_file`.

mod csv_file;
mod import;
mod input;
mod output;
mod remote;
mod shell;
mod statements;

pub use input::{Options, run};
