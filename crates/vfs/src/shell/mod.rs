//! The server side of `slimcluster sql`, as actions on the row of a database.
//!
//! | Action | Body | Answer |
//! |---|---|---|
//! | `read`, `write` | lines of `{"sql": .., "params": [..], "line": N}` | for each: `{"columns": [..]}` and rows |
//! | `import` | the same. A line without `sql` repeats the last statement | no rows |
//! | `fill` | a SQLite file | no rows |
//! | `table` | a line of `{"table": .., "into": ..}`, and a SQLite file | the number of rows that differ |
//!
//! The last line of an answer is `{"changes": N}`, or `{"error": .., "unknown": BOOL}`. Each request has a connection
//! of its own, and runs only once its body is complete. So no person and no network holds the write lock.
//!
//! Reading order: `request`, `script`, `table`.

mod request;
mod script;
mod table;

pub(crate) use request::{SHELLS_MAX, answer};
