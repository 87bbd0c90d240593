//! `PRAGMA slimcluster_same_schema`: lets a pool replace the connections that have seen an older schema.
//!
//! sqlx keeps the columns of a statement, although SQLite compiles it again. After a new column, its worker panics,
//! and the program gets no rows and no error. So the pool replaces a connection after each change of the schema. A
//! connection that is in use at that moment goes on, if all tables and views that it knows are unchanged.
//!
//! Other pools replace no connection. `ffi/columns.rs` refuses exactly their statements that have become wrong. That
//! needs the veto, so a connection with hooks of the program gets the coarser check of this file.

use std::collections::BTreeSet;
use std::ffi::CStr;
use std::sync::{Arc, Mutex};

use libsqlite3_sys::{SQLITE_OPEN_READONLY, SQLITE_OPEN_URI};
use xxhash_rust::xxh3::xxh3_64;

use super::schema_watch;
use super::statement::Statement;
use crate::base::address::Reads;
use crate::base::lock;
use crate::ffi::Handle;
use crate::replica::Replica;
use crate::{Cause, Failure};

const DEFINITIONS: &CStr = c"SELECT group_concat(hex(sql), ' ') FROM sqlite_master WHERE type IN ('table', 'view')";

/// The check of one connection.
#[derive(Default)]
pub(super) struct SameSchema {
    /// The schema of the last transaction.
    known: Option<Arc<Schema>>,
    /// The schema has changed during the life of the connection, so the pool should replace it.
    has_met_another: bool,
    /// The pragma has run, so a pool checks this connection.
    is_pooled: bool,
}

/// The latest schema that a connection of this node has asked for.
#[derive(Default)]
pub(crate) struct Schemas(Mutex<Option<Arc<Schema>>>);

struct Schema {
    /// SQLite's schema cookie, which rises with each change of the schema.
    cookie: u32,
    /// A hash of each table and view. `None` if they could not be read.
    definitions: Option<BTreeSet<u64>>,
}

impl SameSchema {
    /// Fails if the pool should replace the connection.
    pub fn check(&mut self, cookie: u32) -> Result<(), Failure> {
        self.is_pooled = true;
        let is_other = self.known.as_ref().is_some_and(|known| known.cookie != cookie);
        if self.has_met_another || is_other { Err(changed()) } else { Ok(()) }
    }

    /// A transaction begins with the statement `first`, on the schema `cookie`. Fails if a table or view has changed,
    /// and the transaction could return other columns than sqlx has cached. With `has_veto`, `ffi/columns.rs` works.
    pub fn admit(&mut self, replica: &Replica, first: Statement, cookie: u32, has_veto: bool) -> Result<(), Failure> {
        let known = self.known.get_or_insert_with(|| Schema::with_cookie(replica, cookie));
        if known.cookie == cookie {
            return Ok(());
        }
        let present = Schema::with_cookie(replica, cookie);
        // If no known table or view has changed, all cached columns are still right.
        let is_harmless =
            known.definitions.as_ref().zip(present.definitions.as_ref()).is_some_and(|(old, new)| old.is_subset(new));
        if is_harmless {
            *known = present;
        }
        self.on_other_schema();
        // A `*` may now return other columns. The later statements of a transaction take no lock, so the first one
        // fails for them.
        let may_misread = !is_harmless && (first.has_star || first.is_of_transaction);
        if may_misread && (self.is_pooled || !has_veto) { Err(changed()) } else { Ok(()) }
    }

    /// This connection changes the schema itself. Its migrations must go on, so only the pool's next check fails.
    pub fn on_own_change(&mut self) {
        self.known = None;
        self.on_other_schema();
    }

    fn on_other_schema(&mut self) {
        self.has_met_another = true;
        if self.is_pooled {
            // Makes the pools run the pragma again, which they skip while no schema changes.
            schema_watch::on_outdated_connection();
        }
    }
}

impl Schema {
    fn with_cookie(replica: &Replica, cookie: u32) -> Arc<Self> {
        if let Some(latest) = lock(&replica.schemas.0).as_ref().filter(|latest| latest.cookie == cookie) {
            return Arc::clone(latest);
        }
        let schema = Arc::new(Schema { cookie, definitions: definitions(replica, cookie) });
        if schema.definitions.is_some() {
            *lock(&replica.schemas.0) = Some(Arc::clone(&schema));
        }
        schema
    }
}

/// Hashes each table and view. The asking connection is within a call of its file, so a second one reads them. Returns
/// `None` if that fails, or finds another schema than `cookie`.
fn definitions(replica: &Replica, cookie: u32) -> Option<BTreeSet<u64>> {
    let uri = format!("file:{}", replica.address(Reads::Local));
    let reader = Handle::open(uri.as_ref(), SQLITE_OPEN_READONLY | SQLITE_OPEN_URI).ok()?;
    // `schema_version` is the cookie. The transaction keeps that version for the query below.
    if reader.run(c"BEGIN; PRAGMA schema_version").ok()?.parse() != Ok(cookie.cast_signed()) {
        return None;
    }
    Some(reader.run(DEFINITIONS).ok()?.split_whitespace().map(|sql| xxh3_64(sql.as_bytes())).collect())
}

fn changed() -> Failure {
    let reason = "the schema has changed since this connection was opened: take a new connection, as a pool of \
                  sqlx_pool_options!() does";
    Failure::new(Cause::Interrupted, reason)
}
