//! SQLite on every node of a service. A write runs on one node, and all others get the pages that it has changed. Each
//! node answers queries from its own file.
//!
//! ```no_run
//! use slimcluster_sqlite::Database;
//!
//! # async fn example(cluster: slimcluster::Cluster) -> slimcluster_sqlite::Result<()> {
//! let db = Database::builder("shop")
//!     .migration(1, "CREATE TABLE items (id INTEGER PRIMARY KEY, name TEXT NOT NULL)")
//!     .attach(&cluster)
//!     .await?;
//! db.execute("INSERT INTO items (name) VALUES (?)", ["tea"]).await?;
//! let items: Vec<(i64, String)> = db.query("SELECT id, name FROM items", ()).await?;
//! # Ok(())
//! # }
//! ```
//!
//! Where to read on:
//! * [`DatabaseBuilder`]: migrations, and the commands of this build.
//! * [`Database`]: statements, queries, events, backup and import.
//! * [`Command`]: Rust code that reads, decides and writes in one [`Transaction`].
//! * [`Error`] and [`SqlError`]: what happened to a call that failed.

#![warn(missing_docs)]

/// Compiles the examples of the book.
#[cfg(doctest)]
#[doc = include_str!("../guide.md")]
mod guide {}

// Code map. There are two engines. The *page engine* runs a write on one node, and replicates the changed database
// pages. The *statement engine* of release 0.1.2, in `legacy`, runs the SQL on every node, and serves an old database
// until that is converted.
//
// `database` is the handle. `engine` routes each call to `writer` or `readers`, which share `sql`, or to `legacy`.
// `machine` applies the commits. `value` converts parameters, `rows` converts results, and `migration_files` reads
// migrations.
mod backup;
mod boxed;
mod build;
mod builder;
mod command;
mod database;
mod dates;
mod engine;
mod error;
mod events;
mod foreign;
mod health;
mod import;
mod legacy;
mod machine;
mod migration_files;
mod migrations;
mod queries;
mod readers;
mod rows;
mod shell;
mod sql;
mod statement;
mod stream;
mod value;
mod writer;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use backup::Progress;
pub use builder::DatabaseBuilder;
pub use command::{Command, Transaction};
pub use database::Database;
pub use error::{Error, Result, SqlError, SqlErrorKind};
pub use rows::Rows;
pub use statement::{Executed, Statement};
pub use stream::RowStream;
pub use value::{Param, Params, Value};

/// Ignores poisoning. That is safe because no user code, which might panic, runs under a lock of this crate.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
