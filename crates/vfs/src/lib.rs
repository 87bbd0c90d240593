//! Runs a program that uses SQLite on several nodes, with its own driver: sqlx, diesel, sea-orm or rusqlite.
//!
//! ```no_run
//! # async fn example(cluster: slimcluster::Cluster) -> Result<(), slimcluster::BoxError> {
//! let db = slimcluster_vfs::attach(&cluster, "shop").await?;
//! let connection = rusqlite::Connection::open(db.uri())?; // db.url() for sqlx and sea-orm
//! connection.execute("CREATE TABLE IF NOT EXISTS items (name TEXT)", ())?;
//! # Ok(())
//! # }
//! ```
//!
//! Every node reads and writes. Transactions are strictly serializable, and a commit that has returned is on the disks
//! of a majority. SQL runs only on the node that was given it; the others get the changed bytes.
//!
//! Where to read on:
//! * [`DatabaseFile`]: the addresses for drivers, and the ways into the cluster and out of it.
//! * [`DatabaseFile::migrate`] and [`DatabaseFile::confirm_layer`]: the two lines that every service should have.
//! * [`sqlx_pool_options!`] and [`in_request`]: tell a connection its request, which saves round trips.
//! * [`DatabaseFile::cache`] and [`DatabaseFile::feed`]: caches and live feeds that follow all nodes.
//! * [`Cause`] and [`http_status`]: whether a failed commit may have happened.
//! * [`Tenants`]: a database for each tenant. [`Databases`] and [`attach_stored`] are its parts.
//! * `Databases::libsql_router`, with the feature `libsql`: SQL over HTTP, for services in other languages.
//! * [`Options`]: the limits.
//! * `docs/sqlite-drivers.md` in the repository: a recipe for each driver. See also `docs/sql/port-a-service.md`,
//!   `docs/sql/caches-and-feeds.md` and `docs/reference/sqlite-differences.md`.
//! * The head of `src/ffi/mod.rs`: what this crate assumes about SQLite beyond its documented interface.
//!
//! # When a statement with `RETURNING` cannot commit early
//! Outside a transaction, the library commits such a statement before it returns the first row, because drivers ignore
//! later errors. It cannot do that in these cases, so use a transaction or fetch all rows:
//!
//! * The statement uses a temporary database or one opened with `ATTACH`. Or its connection has such a database, and is
//!   still fetching the rows of another query. `PRAGMA integrity_check` and `quick_check` open the temporary database.
//! * In an earlier run of the same statement, your program wrote between two returned rows, or a virtual table wrote
//!   during the commit.
//! * The connection has your own commit hook or progress handler, or an authorizer that denies access to the library's
//!   table `slimcluster_flush`.
//! * SQLite is older than 3.39, or was compiled without extension support.
//!
//! # Your own hooks
//! The library installs a trace hook and a progress handler on each connection, and SQLite allows only one of each. If
//! you replace either, each write waits until the node's earlier commits are replicated. Your own trace hook has these
//! further effects:
//!
//! * A write with `RETURNING` is refused outside a transaction.
//! * `PRAGMA journal_mode` returns `delete` instead of `wal`.
//! * With SQLite before 3.53, one query can be stale after a failed write to an FTS5 table. These versions keep the
//!   read lock of that write, and the library needs its hook to release it.
//! * If the cluster fails a statement within a transaction, the library puts its own hook back, and logs a warning.
//!
//! The library needs its hook after such a failure because SQLite may have ended the transaction, and each remaining
//! statement would then commit by itself. So the connection rejects writes until you run `ROLLBACK`, `COMMIT` or
//! `BEGIN`. This protection ends after 10 s, because rusqlite sends no `ROLLBACK` for a transaction that SQLite has
//! ended. If you continue a transaction later than that, first check that `is_autocommit()` is false.

#![warn(missing_docs)]

// The layers, from the bottom. Each module imports only those before it. `xtask/src/layers.rs` checks that, and names
// each exception with its reason.
//
// os mutants      all that asks the operating system; deliberate bugs for the tests
// base/           errors, addresses and settings
// replica/        one database on one node: connects `slimcluster-pages` to the log
// session/        the files of one connection, in safe code
// ffi/            SQLite's C interface, with all unsafe code
// transfer/       import and export
// handle/         `DatabaseFile`, with its middleware, caches and feeds
// shell/          answers `slimcluster sql`
// libsql/         answers the clients of libSQL, with the feature `libsql`
// direct          all that this crate shares with `slimcluster-sqlite`
// interleavings/  a test of real SQLite in random orders of events
//
// A call of SQLite goes through `ffi` to a `session`, and from there to `slimcluster-pages`, which has the decisions
// that safety rests on. `session/mod.rs` follows a commit along that path, also through a failover.
//
// A *driver* is the program's SQLite library. A *replica* is one database on one node. A node *catches up* by applying
// the log as far as a read requires. A `Database` is the type of `slimcluster-sqlite`, which runs SQL without a driver.
mod base;
#[doc(hidden)]
pub mod direct;
#[allow(unsafe_code)]
mod ffi;
mod handle;
#[cfg(test)]
mod interleavings;
#[cfg(feature = "libsql")]
mod libsql;
mod mutants;
mod os;
mod replica;
mod session;
mod shell;
mod transfer;

#[cfg(feature = "http")]
pub use base::http_status;
pub use base::{Cause, Error, Failure, Options};
pub use handle::{
    Cache, Commits, DatabaseFile, Databases, MigrationProgress, Tenant, Tenants, attach, attach_stored, in_request,
};
#[cfg(feature = "http")]
pub use handle::{Confirm, ConfirmService, TenantLayer, TenantService};
