//! All calls from and to SQLite's C interface. The code here converts pointers and codes, and catches panics.
//!
//! It uses only functions of SQLite 3.14, because older versions of `libsqlite3-sys` declare no others.
//!
//! Reading order: `vfs` (names), `file` (open files), `owner` (the connection of a file), `trace` (its hook),
//! `rollback` (a repair for sqlx), `handle` (this crate's own connections), `operator` (that of a shell),
//! `direct` (the VFS of `Database`).

mod direct;
mod file;
mod handle;
mod operator;
mod owner;
mod rollback;
mod trace;
mod vfs;

pub(crate) use handle::{Handle, SqliteError};
pub use operator::RawConnection;
pub(crate) use operator::{Cell, OperatorConnection, Prepared};
pub(crate) use vfs::register;
