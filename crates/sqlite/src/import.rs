//! [`Database::import`]: replaces the database by an existing SQLite file or dump. `writer/import.rs` does the work.

use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use tokio::sync::watch;

use crate::writer::{Import, Task};
use crate::{Database, Progress, Result, legacy};

/// An import waits at least this long for the cluster, so that a leader election does not fail it.
const WAIT_MIN: Duration = Duration::from_secs(3_600);

impl Database {
    /// Replaces the database by a SQLite file on this machine, or by the output of `sqlite3 .dump`. Call it on one
    /// node. The database must have no rows, apart from those that its migrations have added.
    ///
    /// The import is one transaction, so a failure changes nothing. Other writes wait meanwhile. The same transaction
    /// runs those of your migrations that the file has not had yet. The import determines which ones were already
    /// applied as follows, and logs the result:
    ///
    /// 1. If the file has a migration history table from `Database`, sqlx, diesel or refinery, the import uses that
    ///    table. It ignores another tool's table that lists migrations which your program lacks.
    /// 2. Otherwise it replays your migrations in memory, and finds the one after which the schema matches the file's
    ///    schema. That migration and all earlier ones count as applied.
    /// 3. If the schema does not tell, the file's `PRAGMA user_version` must be the count of the applied migrations, or
    ///    the import fails. For example, migration 1 creates a table, and migration 2 only updates its rows. Set
    ///    `user_version` to 1 if migration 2 must run, and to 2 if it has run. In a dump, add the pragma as a line.
    ///
    /// # Errors
    /// The file cannot be read, has a row that violates a foreign key, or does not show which migrations it has had; a
    /// migration fails; or the database has rows. Otherwise like [`Database::execute`].
    pub async fn import(&self, path: impl AsRef<Path>, mut progress: impl FnMut(Progress)) -> Result<()> {
        let path = path.as_ref().to_owned();
        let options = self.within(self.options.within.max(WAIT_MIN)).options;
        self.migrations.wait_until_usable(self.cluster()).await?;
        legacy::discard_unfinished_import(&self.engine, options.within).await?;
        self.engine.wait_for_page_engine(options.within).await?;
        // The import runs on the writer thread. Its progress comes through this channel, so that the callback runs
        // here.
        let (sender, mut reports) = watch::channel(Progress { done: 0, total: 0 });
        let mut imported = pin!(self.engine.writes.call(Task::Import(Import { path, progress: sender }), &options));
        loop {
            tokio::select! {
                result = &mut imported => {
                    // After a success, report the import as complete. The channel may not have shown that yet.
                    let total = reports.borrow().total;
                    return result.map(|_| progress(Progress { done: total, total }));
                }
                Ok(()) = reports.changed() => {
                    let report = *reports.borrow();
                    progress(report);
                }
            }
        }
    }
}
