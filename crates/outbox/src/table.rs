//! The table `slimcluster_outbox`, in which committed jobs wait for the *relay* (the leader task that moves them to
//! their queues), and all SQL on it. Its columns are a stored format.
//!
//! The rows of a queue have rising positions, in the order of their commits. Positions repeat after the queue had no
//! row, and after an import. So only the random `token` identifies a row. A queue keeps the token of each pushed row as
//! a *receipt*, to drop a repeated push; see `relay.rs`.

use std::pin::Pin;
use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde_json::json;
use slimcluster::Result;
use slimcluster_queue::internal::{JobText, Pending};

/// The statement that pushes a job or changes a schedule with a driver. Its only parameter is the text from
/// [`param`](crate::param), [`set_schedule_param`](crate::set_schedule_param) or
/// [`remove_schedule_param`](crate::remove_schedule_param).
pub const INSERT: &str = "\
    INSERT INTO slimcluster_outbox (queue, position, bytes, options, payload) \
    SELECT head ->> 0, (SELECT coalesce(max(position), 0) + 1 FROM slimcluster_outbox WHERE queue = head ->> 0), \
    length(CAST(body AS BLOB)), head ->> 1, body \
    FROM (SELECT substr(?1, 1, instr(?1, char(10))) AS head, substr(?1, instr(?1, char(10)) + 1) AS body)";

/// A table without rowids leaves the user's `last_insert_rowid()` alone. The trigger has the checks that need the
/// clock, the other rows, or a payload that SQL has computed.
const SCHEMA: [&str; 2] = [
    "CREATE TABLE IF NOT EXISTS slimcluster_outbox (
        queue TEXT NOT NULL, position INTEGER NOT NULL, token TEXT NOT NULL DEFAULT (hex(randomblob(16))),
        created_at INTEGER NOT NULL DEFAULT (unixepoch()), bytes INTEGER NOT NULL,
        options TEXT NOT NULL, payload TEXT NOT NULL, PRIMARY KEY (queue, position)) STRICT, WITHOUT ROWID",
    "CREATE TRIGGER IF NOT EXISTS slimcluster_outbox_checks BEFORE INSERT ON slimcluster_outbox BEGIN SELECT CASE
        WHEN NEW.bytes > 1048576 THEN RAISE(ABORT, 'the payload is larger than 1 MiB: store the data elsewhere')
        WHEN json_valid(NEW.payload) IS NOT 1 THEN RAISE(ABORT, 'the payload is no JSON: use json_quote or json_object')
        WHEN (NEW.options ->> '$[0].due.At') / 1000000 > unixepoch() + 366 * 86400
            THEN RAISE(ABORT, 'the date of the job is refused: give one within 366 days')
        WHEN NEW.position - (SELECT min(position) FROM slimcluster_outbox WHERE queue = NEW.queue) >= 1000000
            THEN RAISE(ABORT, 'the outbox has reached its limit of 1000000 jobs for this queue: see the leader''s log')
    END; END",
];

/// Lists the queues that have rows. It is a skip scan over the primary key, so its cost does not grow with their rows.
/// A cluster has at most 1,024 queues, so the `LIMIT` only guards against an endless recursion.
const QUEUES: &str = "
    WITH RECURSIVE queues(name) AS (
        SELECT min(queue) FROM slimcluster_outbox UNION ALL
        SELECT (SELECT min(queue) FROM slimcluster_outbox WHERE queue > name) FROM queues WHERE name NOT NULL
        LIMIT 65536)";

/// The relay pushes only this many first rows of a queue, so only they can have receipts. A later build must not lower
/// this: it would forget receipts whose rows still exist, and push those jobs twice.
pub(crate) const BATCH_ROWS_MAX: usize = 256;

/// The name of the dispatcher's task, and the beginning of the name of each relay.
pub(crate) const TASK: &str = "slimcluster/outbox";

pub(crate) type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Runs the relay's SQL, through a `Database` or a driver. All parameters are texts.
pub(crate) trait Sql: Send + Sync {
    /// The name of the database.
    fn name(&self) -> &str;

    /// The id of this creation of the database, unless it is older than the catalog.
    fn creation(&self) -> Option<u64> {
        None
    }

    fn is_removed(&self) -> bool {
        false
    }
    /// The query has one column of text. It reads this node's copy, and sees the writes of this node.
    fn query(&self, sql: String, params: Vec<String>) -> Boxed<'_, Result<Vec<String>>>;
    /// Waits until such a query has a row.
    fn wait_for(&self, sql: String, params: Vec<String>) -> Boxed<'_, Result<()>>;
    fn execute(&self, sql: &'static str, params: Vec<String>) -> Boxed<'_, Result<()>>;
    /// Waits until this node has all commits.
    fn catch_up(&self) -> Boxed<'_, Result<()>>;
}

#[derive(Clone)]
pub(crate) struct Table(pub Arc<dyn Sql>);

/// The rows of one queue.
#[derive(serde::Deserialize)]
pub(crate) struct Waiting {
    pub queue: String,
    pub rows: u64,
    pub oldest_seconds: u64,
}

/// The parameter of [`INSERT`]: a first line (`head`) with the queue and the options as JSON, and then the payload
/// (`body`). The payload has a line of its own, because JSON escaping could double its size.
pub(crate) fn param_of(job: &JobText) -> String {
    format!("{}\n{}", json!([job.queue, job.options]), job.payload)
}

impl Table {
    /// The name of the relay in its receipts and its schedules. A later database with the same name has another one.
    pub fn relay_name(&self) -> String {
        let name = self.0.name();
        self.0.creation().map_or_else(|| format!("{TASK}/{name}"), |id| format!("{TASK}/{name}@{id}"))
    }

    /// Whether this node's copy has a row. `None` if the database has no outbox.
    pub async fn has_rows(&self) -> Result<Option<bool>> {
        if !self.exists().await? {
            return Ok(None);
        }
        let any = "SELECT '' FROM slimcluster_outbox LIMIT 1";
        Ok(Some(!self.0.query(any.to_owned(), Vec::new()).await?.is_empty()))
    }

    pub async fn exists(&self) -> Result<bool> {
        let trigger = "SELECT name FROM sqlite_schema WHERE name = 'slimcluster_outbox_checks'";
        Ok(!self.0.query(trigger.to_owned(), Vec::new()).await?.is_empty())
    }

    /// Catches up, and creates the table unless its trigger exists.
    ///
    /// An unfinished import of release 0.1.2 lacks the trigger, and refuses writes. So this fails, and the relay never
    /// sees only some of the rows.
    pub async fn create(&self) -> Result<()> {
        // A stale copy could show a deleted row whose receipt is already forgotten. Its job would be pushed twice.
        self.0.catch_up().await?;
        if !self.exists().await? {
            for sql in SCHEMA {
                self.0.execute(sql, Vec::new()).await?;
            }
        }
        Ok(())
    }

    pub async fn wait_for_row(&self, except_queues: Vec<&String>) -> Result<()> {
        let others = "SELECT '' FROM queues WHERE name NOT NULL AND name NOT IN (SELECT value FROM json_each(?1))";
        self.0.wait_for(format!("{QUEUES} {others} LIMIT 1"), vec![json!(except_queues).to_string()]).await
    }

    /// The number of rows of each queue, and the age of the oldest.
    pub async fn waiting(&self) -> Result<Vec<Waiting>> {
        let rows = "FROM slimcluster_outbox WHERE queue = name";
        // A queue's positions have no holes, because rows are added at the end and deleted from the front.
        let count = format!("CAST((SELECT max(position) {rows}) - (SELECT min(position) {rows}) + 1 AS INTEGER)");
        let age = format!("CAST(max(0, unixepoch() - (SELECT created_at {rows} ORDER BY position)) AS INTEGER)");
        let sql = format!("{QUEUES} SELECT json_array(name, {count}, {age}) FROM queues WHERE name NOT NULL");
        self.query(sql, Vec::new()).await
    }

    /// The tokens of all rows that may have a receipt.
    pub async fn tokens_of_first_rows(&self, queue: &str) -> Result<Vec<String>> {
        self.0.query(first_rows("token", BATCH_ROWS_MAX), vec![queue.to_owned()]).await
    }

    /// The first rows of a queue: at most `rows_max`, and none after `bytes` of payloads.
    pub async fn batch(&self, queue: &str, rows_max: usize, bytes: usize) -> Result<Vec<Pending>> {
        let sizes = first_rows("position, bytes", rows_max);
        // `earlier` is the size of the rows before each one. It is 0 for the first row, so a batch is never empty.
        let sql = format!(
            "SELECT json_array(token, options, payload) FROM slimcluster_outbox WHERE queue = ?1 AND position <= (
                SELECT max(position) FROM (
                    SELECT position, total(bytes) OVER (ORDER BY position) - bytes AS earlier FROM ({sizes}))
                WHERE earlier < {bytes})
            ORDER BY position"
        );
        self.query(sql, vec![queue.to_owned()]).await
    }

    /// Deletes the pushed rows. The condition on `position` only saves a scan of the whole queue. A relay that has lost
    /// its hold may still do this: the tokens match only rows whose jobs are queued.
    pub async fn delete(&self, queue: &str, rows: &[Pending]) -> Result<()> {
        let sql = "DELETE FROM slimcluster_outbox WHERE queue = ?1 AND token IN (SELECT value FROM json_each(?2))
                   AND position IN (SELECT position FROM slimcluster_outbox WHERE queue = ?1
                                    ORDER BY position LIMIT json_array_length(?2))";
        let tokens: Vec<&String> = rows.iter().map(|row| &row.token).collect();
        self.0.execute(sql, vec![queue.to_owned(), json!(tokens).to_string()]).await
    }

    async fn query<T: DeserializeOwned>(&self, sql: String, params: Vec<String>) -> Result<Vec<T>> {
        let rows = self.0.query(sql, params).await?;
        rows.iter().map(|row| Ok(serde_json::from_str(row).map_err(std::io::Error::other)?)).collect()
    }
}

/// The name and the creation of the database, from [`Table::relay_name`].
pub(crate) fn database_of(relay: &str) -> Option<(&str, Option<u64>)> {
    let database = relay.strip_prefix(TASK)?.strip_prefix('/')?;
    match database.split_once('@') {
        Some((name, id)) => Some((name, Some(id.parse().ok()?))),
        None => Some((database, None)),
    }
}

fn first_rows(columns: &str, count: usize) -> String {
    format!("SELECT {columns} FROM slimcluster_outbox WHERE queue = ?1 ORDER BY position LIMIT {count}")
}
