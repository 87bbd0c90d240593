//! [`Outbox`], the public handle. It creates the outbox table of one database, and starts the *relay*: the leader task
//! that moves the table's rows to their job queues.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use slimcluster::Hold;
use slimcluster::{Result, TaskError};
use slimcluster_queue::Queues;
use slimcluster_vfs::DatabaseFile;
use slimcluster_vfs::direct;

use crate::dispatcher::Dispatcher;
use crate::driver::{Driver, is_lock_taken};
use crate::relay::Relay;
use crate::table::Table;

/// The pause before `ready` tries again to get the write lock.
const PAUSE: Duration = Duration::from_millis(50);

/// The outbox of one database, for all queues. Clones are cheap. The relay continues if this handle is dropped.
///
/// The relay moves each row of the outbox table to its queue, and then deletes the row. The queue keeps a *receipt*, a
/// record that it has received the row, until the row is deleted. If the leader crashes before the deletion, the next
/// leader pushes the row again, and the queue ignores the duplicate. Each row therefore produces exactly one job,
/// however long an outage lasts, and also after `slimcluster restore` and `slimcluster recover`. Only removing the
/// queue with `Queue::remove` discards receipts early.
///
/// While jobs come in quick succession, the relay moves them in batches, so a job may wait up to 10 ms more.
///
/// * **All job options work through the outbox.** Ordered jobs keep the commit order of their transactions. Delays and
///   deduplication start when the job reaches its queue, not when the transaction commits.
/// * **Adding a job to the outbox fails** if the job is invalid, if it is larger than half the queue's size limit
///   (`with_bytes_max`), or while a million rows are waiting for that queue. The error comes from the outbox function
///   or from the SQL statement that inserts the row.
/// * **Importing an SQLite file into the database also replaces the outbox table,** so import before you start the
///   outbox. Each outbox row in the imported file produces one job.
#[derive(Clone)]
#[non_exhaustive]
pub struct Outbox {
    table: Table,
}

impl Outbox {
    /// Starts the relay as a leader task, and returns immediately. Call it once on every node. The relay also moves the
    /// jobs that a driver adds to this database.
    ///
    /// # Errors
    /// This node has started the outbox of this database already, or is stopping.
    ///
    /// # Panics
    /// If it is called outside a tokio runtime.
    #[cfg(feature = "database")]
    pub fn start(db: &slimcluster_sqlite::Database, queues: &Queues) -> Result<Outbox, TaskError> {
        Outbox::start_relay(Table(Arc::new(db.clone())), queues)
    }

    /// Like `Outbox::start`, for a program that has only a driver. Call it after [`DatabaseFile::import`], which needs
    /// an empty database.
    ///
    /// Such a program needs SQLite 3.38 or later, and can set `default-features = false` for this crate.
    ///
    /// From the first call on, this node serves the outboxes of all databases while it leads. A program that opens
    /// all its databases late calls [`Outboxes::start`] at its start instead.
    ///
    /// # Errors
    /// The node is stopping.
    ///
    /// # Panics
    /// If it is called outside a tokio runtime.
    pub fn start_on_file(db: &DatabaseFile, queues: &Queues) -> Result<Outbox, TaskError> {
        let table = Table(Arc::new(Driver::new(db)));
        if direct::is_wrapped(db) {
            return Outbox::start_relay(table, queues);
        }
        Dispatcher::start(queues)?.add(db);
        Ok(Outbox { table })
    }

    /// Creates the table of the outbox, unless it exists. Call it before the first transaction with a job, and after an
    /// import. It is no migration, so it also works beside nodes with an older build.
    ///
    /// With a [`DatabaseFile`], it waits as long as other nodes hold the write lock, for example for their migrations.
    ///
    /// # Errors
    /// The database cannot be read or written now, as for any other statement. It is safe to try again.
    pub async fn ready(&self) -> Result<()> {
        loop {
            match self.table.create().await {
                Err(error) if is_lock_taken(&error) => tokio::time::sleep(PAUSE).await,
                created => return created,
            }
        }
    }

    /// A `Database` has a leader task of its own.
    fn start_relay(table: Table, queues: &Queues) -> Result<Outbox, TaskError> {
        let name = table.relay_name();
        let own_table = table.clone();
        let own_queues = queues.clone();
        let task = move |hold: Hold| {
            let relay = Relay::new(own_table.clone(), own_queues.clone(), hold.clone(), true);
            // This relay never ends, so the only result is the loss of the hold.
            async move { hold.run(relay.run()).await.or(Ok(())) }
        };
        queues.cluster().run_on_leader(name, task)?;
        Ok(Outbox { table })
    }
}

/// The outboxes of all databases, for a program with a database for each tenant. Clones are cheap.
///
/// The leader moves the jobs of each database that has an outbox, whichever node has opened it. Removing a database
/// ends its relay, drops its waiting rows, and removes the schedules that its outbox has set.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Outboxes {}

impl Outboxes {
    /// Starts the leader task, and returns immediately. Call it on every node, at the start.
    ///
    /// # Errors
    /// The node is stopping.
    ///
    /// # Panics
    /// If it is called outside a tokio runtime.
    pub fn start(queues: &Queues) -> Result<Self, TaskError> {
        Dispatcher::start(queues).map(|_| Outboxes {})
    }

    /// Like [`Outbox::ready`], for one database. Call it in the migration of a tenant.
    ///
    /// # Errors
    /// Like `Outbox::ready`.
    pub async fn ready(&self, db: &DatabaseFile) -> Result<()> {
        Outbox { table: Table(Arc::new(Driver::new(db))) }.ready().await
    }
}

impl fmt::Debug for Outbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Outbox").field(&self.table.0.name()).finish()
    }
}
