//! The metrics of a database, which are also its row on the dashboard.

use std::ffi::CString;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use libsqlite3_sys::{SQLITE_OPEN_READONLY, SQLITE_OPEN_URI};
use slimcluster::WallTime;
use slimcluster::internal::with_hidden_rows;
use slimcluster::metrics::ShownTable;
use slimcluster::metrics::Table;
use slimcluster_pages::{Connection, Instant, Intent};
use tokio::time::sleep;

use super::Node;
use super::{Replica, RewriteKind};

use crate::Failure;
use crate::base::lock;
use crate::ffi::{DIRECT_VFS, Handle};
use crate::session::DirectFile;
use crate::shell;

/// The interval between reads of the last migration's number. Each read parses the schema.
const MIGRATION_READ_EVERY: Duration = Duration::from_secs(2);
/// The tables of `slimcluster-sqlite`, sqlx, diesel, refinery and sea-orm, each with the number of a migration in it.
/// The first result counts. Without one, `user_version` counts, which `rusqlite_migration` sets.
const MIGRATION_TABLES: [(&str, &str); 5] = [
    ("_slimcluster_migrations", "number"),
    ("_sqlx_migrations", "version"),
    ("__diesel_schema_migrations", "CAST(version AS INTEGER)"),
    ("refinery_schema_history", "version"),
    ("seaql_migrations", "CAST(replace(substr(version, 2, 15), '_', '') AS INTEGER)"),
];
const NO_TRANSACTION: u64 = u64::MAX;

#[derive(Default)]
pub(crate) struct Gauges {
    /// The [`TransactionStart`] of each connection, in microseconds.
    connections: Mutex<Vec<Weak<AtomicU64>>>,
    last_migration: AtomicU64,
}

/// When the open transaction of one connection has begun.
pub(crate) struct TransactionStart(Arc<AtomicU64>);

impl Gauges {
    pub fn add_connection(&self) -> TransactionStart {
        let start = Arc::new(AtomicU64::new(NO_TRANSACTION));
        let mut connections = lock(&self.connections);
        connections.retain(|connection| connection.strong_count() > 0);
        connections.push(Arc::downgrade(&start));
        TransactionStart(start)
    }

    fn oldest_transaction(&self, now: Instant) -> Duration {
        let first = lock(&self.connections).iter().filter_map(|it| Some(it.upgrade()?.load(Ordering::Relaxed))).min();
        // `NO_TRANSACTION` is the largest value, so it loses in `min`, and gives an age of 0.
        Duration::from_micros(now.as_micros().saturating_sub(first.unwrap_or(NO_TRANSACTION)))
    }
}

impl TransactionStart {
    pub fn set(&self, since: Option<Instant>) {
        self.0.store(since.map_or(NO_TRANSACTION, Instant::as_micros), Ordering::Relaxed);
    }
}

/// Registers the metrics of a node's databases, and the actions behind `slimcluster sql` and `databases`.
pub(super) fn show(node: &Arc<Node>) -> ShownTable {
    let [of_rows, of_actions] = [node; 2].map(Arc::clone);
    let rows = move || of_rows.shown().iter().map(|replica| (replica.name().to_owned(), row(replica))).collect();
    let shown = with_hidden_rows(node.cluster.show_table(table(), rows));
    shown
        .with_read_only_actions(shell::READ_ONLY)
        .with_actions(move |action| shell::act(Arc::clone(&of_actions), action))
}

fn table() -> Table {
    Table::new("database", "Databases")
        .gauge("bytes", "The size of the database.")
        .gauge("writing", "Whether this node is the one that may write now.")
        .gauge("waiting_writers", "The connections of this node that wait for the write lock.")
        .counter("commits", "The transactions that this node has committed.")
        .counter("failed_commits", "The commits of this node that have failed, or whose outcome is unknown.")
        .gauge("last_migration", "The number of the last migration, or 0.")
        .gauge("oldest_transaction_seconds", "The age of the oldest open transaction of this node, or 0.")
        .counter("cache_hits", "The reads of 4 KiB that the SQL cache has answered.")
        .counter("cache_misses", "The reads of 4 KiB that went to the file, because the SQL cache lacked them.")
        .gauge("import_percent", "The progress of the import that runs on this node, or 0.")
        .gauge("vacuum_percent", "The progress of the VACUUM that runs on this node, or 0.")
}

/// The values, in the order of the columns of `table`.
fn row(replica: &Replica) -> Vec<u64> {
    let figures = replica.pages.figures();
    vec![
        figures.bytes,
        figures.has_token.into(),
        figures.waiting_writers,
        figures.commits,
        figures.failed_commits,
        replica.gauges.last_migration.load(Ordering::Relaxed),
        replica.gauges.oldest_transaction(replica.now()).as_secs(),
        replica.pages.cache_hits(),
        replica.pages.cache_misses(),
        replica.percent_of(RewriteKind::Import).unwrap_or(0),
        replica.percent_of(RewriteKind::Vacuum).unwrap_or(0),
    ]
}

/// The metrics must not wait for a disk, so this reads the last migration in the background.
pub(super) async fn follow_migrations(replica: Arc<Replica>) {
    let mut seen = None;
    let mut head = replica.watch_head();
    loop {
        sleep(MIGRATION_READ_EVERY).await;
        head.mark_unchanged();
        let version = Connection::reader(Arc::clone(&replica.pages)).ok().and_then(|reader| reader.version());
        if version.is_some() && version == seen {
            // An idle database sets no timer. The replica keeps the sender, so this cannot fail.
            let _ = head.changed().await;
            continue;
        }
        // A `Database` of release 0.1.2 keeps its data in another engine until it is converted.
        if version == seen || replica.wrapper().is_some_and(|wrapper| !wrapper.has_pages()) {
            continue;
        }
        let _turn = replica.node.migration_read.acquire().await;
        let file = DirectFile::new(&replica);
        if let Ok(Some(number)) = replica.background.run_blocking(move || last_migration(&file)).await {
            replica.gauges.last_migration.store(number, Ordering::Relaxed);
            seen = version;
        }
    }
}

/// Reads the number from this node's copy, without asking other nodes. `None` if the file cannot be read.
fn last_migration(file: &DirectFile) -> Option<u64> {
    // This lets SQLite on this thread use `file`. The queries need no date, so the time is 0.
    let _entered = file.enter(WallTime(0));
    // A reader takes no write lock, so the wait and `is_essential` (the `false`) have no effect.
    file.begin(Intent::Read, Duration::ZERO, false).ok()?;
    let uri = format!("file:/{}?cache=private&vfs={}", file.replica().name(), DIRECT_VFS.to_string_lossy());
    let connection = Handle::open(uri.as_ref(), SQLITE_OPEN_READONLY | SQLITE_OPEN_URI).ok()?;
    let number_of = |query: &str| -> Option<u64> { connection.run(&CString::new(query).ok()?).ok()?.parse().ok() };
    let number = MIGRATION_TABLES.iter().find_map(|(table, number)| {
        // A query of a missing table would write into SQLite's error log, which belongs to the program.
        number_of(&format!("SELECT 1 FROM sqlite_master WHERE name = '{table}' COLLATE NOCASE"))?;
        number_of(&format!("SELECT max({number}) FROM {table}"))
    });
    let number = number.or_else(|| number_of("PRAGMA user_version"));
    // A table with other columns also fails a query. Only a failure of the file leaves a `Failure` on the thread.
    let has_file_failed = Failure::take_from_thread().is_some();
    if has_file_failed { None } else { Some(number.unwrap_or(0)) }
}
