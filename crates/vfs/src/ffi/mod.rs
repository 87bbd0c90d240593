//! All calls from and to SQLite's C interface. The code here converts pointers and codes, and catches panics. All
//! unsafe code of the crate is in this folder.
//!
//! It links only functions of SQLite 3.14, because older versions of `libsqlite3-sys` declare no others. Only the
//! feature `libsql` needs 3.29.
//!
//! A *driver* is the program's SQLite library, such as sqlx. A *session* is the safe state behind the database file of
//! one connection, and a *replica* is one database on this node. A *shared* database is a replicated one. A `Database`
//! is the type of `slimcluster-sqlite`, which runs SQL without a driver.
//!
//! Reading order: `vfs` (names), `file` (open files), `mapped`, `pragmas`, `two_files`, `owner` (the connection of a
//! file), `hooks` (its callbacks), `veto` (turns a statement's false result into an error), `early_commit` (commits
//! before the first row of `RETURNING`), `refusals` and `columns` (stop what cannot be made right), `wal_answers`,
//! `private_fields` (all access to SQLite's private memory), `handle` (this crate's own connections), `operator` (that
//! of a shell), `client` (that of a client of libSQL), `direct` (the VFS of `Database`), `memory` (limits the memory of
//! statements in the shell and in `Database`).
//!
//! # What the VFS assumes about SQLite
//!
//! A replicated commit can fail where a local commit cannot, and SQLite's documented interface does not always pass
//! that error to the driver. This index lists each place where the VFS relies on more than that interface. Read it if
//! you audit the crate, or use an unusual SQLite build. The head of each module says why it needs its assumption, how
//! it checks the assumption, and what happens if the assumption is false.
//!
//! | Assumption | Module |
//! |---|---|
//! | SQLite runs automatic extensions for each connection | `ffi/hooks.rs` |
//! | A connection stores its callbacks at fixed offsets | `ffi/private_fields.rs` |
//! | A statement stores its result code at a fixed offset | `ffi/private_fields.rs` |
//! | SQLite calls the progress handler once more before a step returns | `ffi/veto.rs` |
//! | SQLite restarts a step if taking a lock returns `SQLITE_SCHEMA` | `ffi/veto.rs` |
//! | `sqlite3_reset` of a halted statement works inside the progress handler | `ffi/veto.rs` |
//! | A write with `RETURNING` makes all its changes before its first row | `ffi/early_commit.rs` |
//! | A result value stores its text and its number at known offsets | `ffi/wal_answers.rs` |
//! | SQLite sends `SQLITE_FCNTL_PDB` and `SQLITE_FCNTL_COMMIT_PHASETWO` | `ffi/file.rs` |
//! | With `mmap_size` above 0, SQLite fetches database pages from the VFS by pointer | `ffi/mapped.rs` |
//! | `sqlite3_serialize` begins with `PRAGMA "main".page_count` | `session/preload.rs` |
//! | An I/O error in a temporary file occurs on the statement's thread | `session/temporary.rs` |
//!
//! The VFS verifies several assumptions in a *self-test*, which the code also calls a probe. The test runs once per
//! process, on an in-memory database, at the first call of `attach`.
//!
//! The *slow path* is the fallback for when the VFS cannot turn a statement's result into an error. A write outside a
//! transaction then waits until the earlier commits of its process have succeeded or failed, so it cannot read a row
//! that is later lost. A write with `RETURNING` commits after its last row, and should run in an explicit transaction
//! (see `docs/reference/sqlite-differences.md`).

#[cfg(feature = "libsql")]
pub(crate) mod client;
mod columns;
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
mod refusals;
mod two_files;
mod veto;
mod veto_state;
mod vfs;
mod wal_answers;

pub use direct::DIRECT_VFS;
pub(crate) use handle::{Handle, SqliteError};
pub use memory::{count_memory, memory_used, set_room};
pub use operator::RawConnection;
pub(crate) use operator::{Cell, OperatorConnection, Prepared, STACK_BYTES, is_harmless_pragma};
pub(crate) use vfs::register;
#[cfg(feature = "libsql")]
pub(crate) use {memory::with_lender, operator::OWN_NAMES};
