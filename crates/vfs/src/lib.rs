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
//! * [`DatabaseFile::cache`] and [`DatabaseFile::feed`]: caches and live feeds that follow all nodes.
//! * [`Cause`] and [`http_status`]: whether a failed commit may have happened.
//! * [`Options`]: the limits.
//! * `docs/sqlite-drivers.md` (`guide.md` in this package): a recipe for each driver.
//! * The head of `src/ffi/mod.rs`: what this crate assumes about SQLite beyond its documented interface.

#![warn(missing_docs)]

/// Compiles the examples of the book.
#[cfg(doctest)]
#[doc = include_str!("../guide.md")]
mod guide {}

#[cfg(doctest)]
#[doc = include_str!("../porting.md")]
mod porting {}

#[cfg(doctest)]
#[doc = include_str!("../feeds.md")]
mod feeds {}

#[cfg(doctest)]
#[doc = include_str!("../differences.md")]
mod differences {}

// A call of SQLite goes through `ffi` to a `session`, and from there to `slimcluster-pages`, which has the decisions
// that safety rests on. `session/mod.rs` follows a commit along that path, also through a failover. `replica` connects
// that crate to the node, and `shell` answers `slimcluster sql`. `direct` has everything that this crate shares with
// `slimcluster-sqlite`.
//
// A *driver* is the program's SQLite library. A *replica* is one database on one node. A node *catches up* by applying
// the log as far as a read requires. A `Database` is the type of `slimcluster-sqlite`, which runs SQL without a driver.
mod address;
mod boxed;
mod cache;
mod commits;
mod confirm;
mod database_file;
#[doc(hidden)]
pub mod direct;
mod error;
mod failure;
mod feed;
#[allow(unsafe_code)]
mod ffi;
#[cfg(test)]
mod interleavings;
#[cfg(feature = "http")]
mod layer;
mod mutants;
mod optional_import;
mod options;
mod os;
mod replica;
mod session;
mod shell;
mod source;
mod sqlx;
mod stored;
mod transfer;

pub use cache::Cache;
pub use commits::Commits;
pub use database_file::{DatabaseFile, attach};
pub use error::Error;
#[cfg(feature = "http")]
pub use error::http_status;
pub use failure::{Cause, Failure};
#[cfg(feature = "http")]
pub use layer::{Confirm, ConfirmService};
pub use options::Options;
pub use session::schema_may_have_changed;
pub use stored::attach_stored;
