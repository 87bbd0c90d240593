//! The server side of `slimcluster sql` and `slimcluster databases`. The CLI (the *shell*) sends each request as an
//! *action*: an HTTP call on the database's row in the metrics.
//!
//! | Action | Body | Answer |
//! |---|---|---|
//! | `read`, `write` | lines of `{"sql": .., "params": [..], "line": N}` | for each: `{"columns": [..]}` and rows |
//! | `import` | the same. A line without `sql` repeats the last statement | no rows |
//! | `fill`, `replace` | a SQLite file | no rows |
//! | `table` | a line of `{"table": .., "into": ..}`, and a SQLite file | the number of rows that differ |
//! | `check-import` | the size of a SQLite file | an error if `fill` cannot fit |
//! | `check-vacuum` | nothing | an error if `VACUUM` may not fit |
//! | `list`, with any name | nothing | only a line with a list of `{"name": .., "bytes": N, "creation": N}` |
//! | `create`, `remove` | nothing | only `{"created": NAME}` or `{"removed": NAME}` |
//! | `token`, `read-token` | nothing | only `{"token": ..}`, for libSQL's clients |
//! | `export` | nothing | only a line `{"bytes": N}`, and then a SQLite file |
//!
//! An action on `NAME@CREATION` fails if the name has got another database since it was listed.
//!
//! The statements may follow a line `{"shell": ..}`, with the fields of `steps::RequestOptions`. The last line of an
//! answer has those of `tally::Tally`, and perhaps `"error"` and `"unknown"`.
//!
//! A request runs only once its body is complete, and leaves no transaction open. So the write lock is never held while
//! a person types or an upload arrives.
//!
//! Reading order: `databases`, `request`, `steps` (its lines), `connections` (between requests), `script` (all
//! statements), `runner` (one of them), `drop_guard`, `tally` (counts rows), `output`, `memory_budget`, `error`,
//! `table`, `reused_keys`.

mod connections;
mod databases;
pub(crate) mod drop_guard;
mod error;
mod memory_budget;
mod output;
mod request;
mod reused_keys;
mod runner;
mod script;
mod steps;
mod table;
mod tally;

pub(crate) use connections::Shells;
pub(crate) use databases::{READ_ONLY, act};
