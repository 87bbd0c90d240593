//! SQLite on every copy of a service. All copies apply the same writes in the same order, and each answers queries from
//! its own file.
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

mod backup;
mod builder;
mod command;
mod database;
mod dates;
mod engine;
mod error;
mod foreign;
mod import;
mod migration_files;
mod migrations;
mod queries;
mod rows;
mod statement;
mod stream;
mod value;

pub use backup::Progress;
pub use builder::DatabaseBuilder;
pub use command::{Command, Transaction};
pub use database::Database;
pub use error::{Error, Result, SqlError, SqlErrorKind};
pub use rows::Rows;
pub use statement::{Executed, Statement};
pub use stream::RowStream;
pub use value::{Param, Params, Value};
