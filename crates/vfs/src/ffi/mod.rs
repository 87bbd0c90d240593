//! All calls from and to SQLite's C interface. The code here converts pointers and codes, and catches panics. All
//! unsafe code of the crate is in this folder.
//!
//! It links only functions of SQLite 3.14, because older versions of `libsqlite3-sys` declare no others.
//!
//! A *driver* is the program's SQLite library, such as sqlx. A *session* is the safe state behind the database file of
//! one connection, and a *replica* is one database on this node. A *shared* database is a replicated one. A `Database`
//! is the type of `slimcluster-sqlite`, which runs SQL without a driver.
//!
//! Reading order: `vfs` (names), `file` (open files), `mapped`, `pragmas`, `two_files`, `owner` (the connection of a
//! file), `hooks` (its callbacks), `veto` (turns a statement's false result into an error), `early_commit` (commits
//! before the first row of `RETURNING`), `wal_answers`, `private_fields` (all access to SQLite's private memory),
//! `handle` (this crate's own connections), `operator` (that of a shell), `direct` (the VFS of `Database`), `memory`
//! (limits the memory of statements in the shell and in `Database`).

mod direct;
mod early_commit;
mod file;
mod handle;
mod hooks;
mod mapped;
mod memory;
mod operator;
mod owner;
mod pragmas;
mod private_fields;
mod two_files;
mod veto;
mod vfs;
mod wal_answers;

pub(crate) use handle::{Handle, SqliteError};
pub use memory::{count_memory, memory_used, set_room};
pub use operator::RawConnection;
pub(crate) use operator::{Cell, OperatorConnection, Prepared, is_harmless_pragma};
pub(crate) use vfs::register;
