//! [`Database`] is an async API for a replicated SQLite database that needs no driver such as sqlx.
//!
//! Every node of your service has the whole database on its disk. A write runs once, on the node that makes the call,
//! and the other nodes receive the changed bytes. Each node answers queries from its own file. In this example,
//! `cluster` is the running node, and `attach` opens the database `shop` on it:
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
//! **For most programs, use a driver with `slimcluster-vfs` instead** (`docs/sqlite-drivers.md`): for a new project,
//! for existing sqlx, diesel, sea-orm or rusqlite code, or for transactions that stay open across calls. `Database`
//! stays supported, but gets no new features. Choose it if you need writes that commit only while you have a cluster
//! lock, events, queries that wait for a row, or time and memory limits that abort runaway SQL.
//!
//! A program can use both APIs on one database: [`Database::file`] returns a `DatabaseFile`, which has the connection
//! strings for drivers. Both APIs can queue a job in a transaction, through `slimcluster-outbox`, and
//! `docs/sql/sql-operation.md` applies to both.
//!
//! # Writes
//!
//! Each write call is one transaction, and is applied at most once. No transaction stays open between calls.
//!
//! ```rust,no_run
//! use serde::Deserialize;
//! use slimcluster::Cluster;
//! use slimcluster_sqlite::Database;
//!
//! #[derive(Deserialize)]
//! struct Account {
//!     id: i64,
//!     name: String,
//! }
//!
//! async fn run(cluster: Cluster) -> slimcluster_sqlite::Result<()> {
//!     let db = Database::builder("bank")
//!         .migration(1, "CREATE TABLE accounts (id INTEGER PRIMARY KEY, name TEXT NOT NULL, cents INTEGER DEFAULT 0)")
//!         .attach(&cluster)
//!         .await?;
//!
//!     let added = db.execute("INSERT INTO accounts (name) VALUES (?) RETURNING id", ["Ann"]).await?;
//!     let id: i64 = added.returned.one()?;
//!     let account: Account = db.query_one("SELECT id, name FROM accounts WHERE id = ?", [id]).await?;
//!     println!("{} is {}", account.id, account.name);
//!     Ok(())
//! }
//! ```
//!
//! * [`Database::execute`] runs one statement. The result has `changes`, `last_insert_rowid`, and the rows of
//!   `RETURNING`.
//! * [`Database::transaction`] runs several [`Statement`]s atomically.
//! * [`Database::submit`] runs a typed command: Rust code that reads and writes in one transaction.
//! * `db.within(time).execute(..)` keeps retrying until `time` has passed, for example during a leader election, and
//!   lets the SQL run that long.
//! * `db.fenced(&hold).execute(..)` writes only if this node's hold on a cluster lock or leader task is still valid.
//!
//! Pass parameters as `()`, a tuple, or an array or `Vec` of one type. Each parameter can be a number, `bool`, text,
//! bytes, `serde_json::Value`, or an `Option` of these. The placeholders in SQL are `?`, `?1`, `$1` or `:name`. The
//! Cargo features `uuid`, `chrono`, `jiff` and `time` let you use the types of those crates as parameters ([`Param`])
//! and as columns ([`Rows::decode`]).
//!
//! Each [`Error`] says whether the write may have been applied. An axum handler can return the error directly as its
//! response.
//!
//! ## Typed commands
//!
//! Use a typed command when a transaction must read before it decides what to write. Implement the trait [`Command`],
//! and register the type with the builder:
//!
//! ```rust,no_run
//! use serde::{Deserialize, Serialize};
//! use slimcluster::{Cluster, StateEvent};
//! use slimcluster_sqlite::{Command, Database, SqlError, Transaction};
//!
//! #[derive(Serialize, Deserialize)]
//! struct Transfer {
//!     from: i64,
//!     to: i64,
//!     cents: i64,
//! }
//!
//! #[derive(Serialize, Deserialize)]
//! struct Received(i64);
//!
//! impl StateEvent for Received {}
//!
//! impl Command for Transfer {
//!     const NAME: &'static str = "transfer";
//!     /// The cents that are left.
//!     type Reply = i64;
//!
//!     fn apply(self, tx: &mut Transaction<'_>) -> Result<i64, SqlError> {
//!         let cents: i64 = tx.query_one("SELECT cents FROM accounts WHERE id = ?", [self.from])?;
//!         if cents < self.cents {
//!             return Err(SqlError::refusal("the account has too little"));
//!         }
//!         tx.execute("UPDATE accounts SET cents = cents - ? WHERE id = ?", (self.cents, self.from))?;
//!         tx.execute("UPDATE accounts SET cents = cents + ? WHERE id = ?", (self.cents, self.to))?;
//!         tx.emit(Received(self.to));
//!         Ok(cents - self.cents)
//!     }
//! }
//!
//! async fn run(cluster: Cluster) -> Result<(), slimcluster::BoxError> {
//!     let db = Database::builder("bank").command::<Transfer>().event::<Received>().attach(&cluster).await?;
//!     let mut events = db.subscribe::<Received>().await?;
//!     let left = db.submit(Transfer { from: 1, to: 2, cents: 500 }).await?;
//!     println!("{left} cents are left, and account {} has got some", events.next().await?.0);
//!     Ok(())
//! }
//! ```
//!
//! If `apply` returns an error or panics, its changes and events are rolled back, and only that `submit` call fails.
//! You can change a command's code in any deployment, because the other nodes receive the changed bytes.
//!
//! `apply` runs again if its commit is lost, for example in a failover, so it should have no side effects outside the
//! database. Keep it short, because all other writers wait while it runs.
//!
//! ## Events
//!
//! A command can emit events with [`Transaction::emit`], and subscribers on every node receive them after the commit.
//! Register each event type with [`DatabaseBuilder::event`]. For an unregistered event type, **every node runs the
//! command's `apply` again** to recreate the event, so the code must be deterministic.
//!
//! # Queries
//!
//! * [`Database::query`] returns all rows, deserialized with serde. [`Rows::decode`] says which types fit.
//! * [`Database::query_one`] returns exactly one row, or else an error.
//! * [`Database::query_optional`] returns at most one row, as an `Option`.
//! * [`Database::query_rows`] returns the column names and the raw SQLite values.
//! * [`Database::stream`] returns a result of any size, row by row, from one consistent snapshot.
//! * [`Database::wait_for`] returns the first row, after waiting until the query has one.
//! * [`Database::query_and_subscribe`] returns the rows, and a subscription to the events of exactly those commits that
//!   the rows do not reflect yet.
//!
//! Queries are linearizable: they see every write that any node had acknowledged before the query started. Queries
//! through [`Database::local`] contact no other node, and can be stale.
//!
//! `Database` logs a warning for each statement that takes one second or longer. The logged SQL contains neither
//! parameter values nor literals.
//!
//! # Migrations
//!
//! A migration is a numbered SQL script that runs once, as one transaction. Add migrations to the builder with
//! [`DatabaseBuilder::migration`], whose documentation has the rules. [`DatabaseBuilder::migrations_in`] reads them
//! from a directory at startup, and [`DatabaseBuilder::migration_files`] takes files that you embed in your binary.
//!
//! During a rolling upgrade, a new migration runs only when all nodes have the new version of your program. So **the
//! new version must work with the old schema.** Add a column in one deployment, and start using it in the next.
//!
//! Use only one migration tool for a database. If you switch to `Database` from sqlx, diesel or refinery, it reads that
//! tool's history table, and skips the migrations that were already applied. If that table lists migrations that your
//! program lacks, or the database has only sea-orm's table or a nonzero `PRAGMA user_version`, `Database` infers the
//! applied migrations from the schema, as [`Database::import`] does. **With neither a history table nor a
//! `user_version`, all migrations run.** If you have applied the first three by hand, for example, set
//! `PRAGMA user_version = 3` before you switch.
//!
//! # Import and export
//!
//! [`Database::import`] replaces the database with an SQLite file, or with the output of `sqlite3 .dump`.
//! [`Database::backup`] exports the database as an ordinary SQLite file. In both calls, pass `|_| ()` as `progress` to
//! ignore progress reports.
//!
//! # What differs from plain SQLite
//!
//! * **Limits.** A call is aborted when it reaches its time or memory limit (`docs/reference/limits.md`), or when you
//!   drop its future. A write whose future was dropped may still have been applied.
//! * **Precision of the limits.** A query can be interrupted only between two steps of SQLite's virtual machine, so one
//!   long step can exceed the time limit. The memory limit is less precise if your program uses SQLite before it opens
//!   its first `Database`. The memory growth of all SQLite connections then counts towards the limit, which is checked
//!   only between steps.
//! * **Several statements in one SQL string** are allowed only in a migration, or in a write that begins with
//!   `PRAGMA foreign_keys`, as the output of `sqlite3 .dump` does. Like a migration, such a write is one transaction,
//!   and ignores `BEGIN`, `COMMIT` and tuning pragmas.
//! * **Transactions.** Instead of `BEGIN`, `COMMIT` and `ROLLBACK`, use `db.transaction` or a typed command. Savepoints
//!   work in both, but rolling back to a savepoint does not undo emitted events.
//! * **`VACUUM`** must be the only statement of its call. It shrinks the file, and erases leftover data of deleted
//!   rows.
//! * **Temporary tables** are dropped at the end of the call that created them.
//! * **Pragmas** can all be read. A write can set or run `user_version`, `application_id`, `optimize`,
//!   `analysis_limit`, `auto_vacuum`, `incremental_vacuum`, `defer_foreign_keys`, `legacy_alter_table` and
//!   `recursive_triggers`.
//! * **Rejected SQL.** `ATTACH`, `VACUUM INTO`, loading extensions, `fts3_tokenizer()`, and writes to tables whose
//!   names begin with `_slimcluster` fail with an error.
//! * **Defaults.** Foreign keys are enforced, and string literals require single quotes. In date functions, `'now'` is
//!   the time on the calling node at the start of the call.
//! * **Math functions** are available through `Database`. A driver's connections have them only if you compile with
//!   `LIBSQLITE3_FLAGS=-DSQLITE_ENABLE_MATH_FUNCTIONS`.
//!
//! # Version compatibility
//!
//! The crate bundles SQLite, so compiling it requires a C compiler.
//!
//! Cargo allows only one version of `libsqlite3-sys` in a program. `slimcluster-sqlite` accepts rusqlite 0.32.1 to
//! 0.44, so it can share that version with sqlx 0.8 and 0.9, diesel and sea-orm. If Cargo reports a conflict about
//! `links = "sqlite3"`, delete the entries `rusqlite` and `libsqlite3-sys` from `Cargo.lock`, so that Cargo resolves
//! them again.
//!
//! Nodes with different SQLite versions can write to the same database, as long as every version supports the SQL in
//! your schema.

#![warn(missing_docs)]

// Code map. There are two engines. The *page engine* runs a write on one node, and replicates the changed database
// pages. The *statement engine* of release 0.1.2, in `legacy`, ran the SQL on every node. It reads an old database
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
mod os;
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
