//! Splits and runs SQL scripts for SQLite, as `sqlite3 .dump`, Python and people write them.
//!
//! `slimcluster sql` uses this crate, and so do the imports, the migrations and the writes of a `Database` of
//! `slimcluster-sqlite`. Its interface may change in any release.
//!
//! Reading order: `text` (from bytes to statements), `kind` (classifies them), `script` (one transaction for all).
//! `cell` has the values that the shell and a node exchange.

mod cell;
mod kind;
mod script;
mod text;

pub use cell::Cell;
pub use kind::{Kind, Pragma};
pub use script::{Connection, Origin, Refusal, Script, Switch, check_keys};
pub use text::{Statement, begins_with, decode, is_among, is_complete, quoted, split, token_length, words};
