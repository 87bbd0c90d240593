//! The server side of `slimcluster sql`, as actions on the row of a database.
//!
//! | Action | Body | Answer |
//! |---|---|---|
//! | `read`, `write` | lines of `{"sql": .., "params": [..], "line": N}` | for each: `{"columns": [..]}` and rows |
//! | `import` | the same. A line without `sql` repeats the last statement | no rows |
//! | `fill` | a SQLite file | no rows |
//! | `table` | a line of `{"table": .., "into": ..}`, and a SQLite file | the number of rows that differ |
//!
//! The statements may follow a line `{"shell": ..}`, with the fields of `steps::Wishes`. The last line of an answer has
//! those of `tally::Tally`, and perhaps `"error"` and `"unknown"`. A node of release 0.1.3 names no `"version"` there,
//! and knows no wishes.
//!
//! A request runs only once its body is complete, and leaves no transaction open. So no person and no network holds
//! the write lock.
//!
//! Reading order: `request`, `steps` (its lines), `connections` (between requests), `script` (all statements),
//! `runner` (one of them), `tally`, `output`, `room` (memory), `stop` (errors), `table`.

mod connections;
mod output;
mod request;
mod room;
mod runner;
mod script;
mod steps;
mod stop;
mod table;
mod tally;

pub(crate) use connections::Shells;
pub(crate) use request::answer;
