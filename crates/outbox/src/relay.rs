//! The relay: the leader task that moves each row of the outbox table to its job queue, exactly once.
//!
//! The table and the queues cannot change in one transaction. So the relay delivers at least once, and the queue
//! deduplicates. There are three steps, and a crash may come after each one:
//!
//! 1. Push the job. The queue stores a *receipt* with it, the row's random token. A receipt never expires, and makes
//!    the queue drop each repeated push.
//! 2. Delete the row.
//! 3. Let the queue forget the receipts whose rows are gone.
//!
//! The pushes go through the task's hold, so the queue rejects them once the hold is lost. So the relay of a former
//! leader cannot repeat a push after step 3.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use slimcluster::ShownProblem;
use slimcluster::{BoxError, Hold, Problem, ProblemKind, log, metrics};
use slimcluster_queue::Queues;
use slimcluster_queue::internal::Intake;
use tokio::time::{Instant, sleep, sleep_until};

use crate::table::{BATCH_ROWS_MAX, Table, Waiting};

/// The pause after a failure. Each refused push costs an entry of the log.
const PAUSE: Duration = Duration::from_secs(1);
/// A round takes three commits, however few rows it moves. So while rows come faster than rounds, they collect for this
/// time between two rounds. Jobs that come one at a time do not wait.
const COLLECT_FOR: Duration = Duration::from_millis(8);

/// A relay begins with batches of about this size, and doubles that after each batch. On a slow network, a large batch
/// can cost the leader its hold, and is then rejected. If each leader began with one, no job would ever move.
const FIRST_BATCH_BYTES: usize = 128 << 10;
const BATCH_BYTES_MAX: usize = 2 << 20;

pub(crate) struct Relay {
    table: Table,
    /// The program has started this outbox on this node. Otherwise the relay creates no table.
    is_named: bool,
    last_reason: Option<String>,
    queues: Queues,
    hold: Hold,
    batch_bytes: usize,
    blocked: BTreeMap<String, Blocked>,
    stats: Arc<RelayStats>,
    problem: Option<ShownProblem>,
}

/// A queue whose last batch has failed.
struct Blocked {
    retry_at: Instant,
    reason: String,
}

#[derive(Default)]
struct RelayStats {
    waiting: AtomicU64,
    oldest_seconds: AtomicU64,
    blocked_queues: AtomicU64,
    failures: AtomicU64,
}

/// The result of a round.
#[derive(PartialEq, Eq)]
enum Round {
    /// The next round may begin at once.
    HasMoved,
    /// The round has moved several rows, and has left no backlog.
    KeepsUp,
    /// The outbox has no row, or only blocked ones.
    Idle,
    /// The database is removed, or has no outbox.
    Ended,
}

impl Relay {
    pub fn new(table: Table, queues: Queues, hold: Hold, is_named: bool) -> Self {
        let (blocked, stats) = Default::default();
        Relay {
            table,
            is_named,
            last_reason: None,
            queues,
            hold,
            batch_bytes: FIRST_BATCH_BYTES,
            blocked,
            stats,
            problem: None,
        }
    }

    /// Runs as long as the database has an outbox. It retries after errors itself, because a leader task that returns
    /// an error would pause for up to a minute.
    pub async fn run(mut self) {
        let (name, stats) = (self.table.0.name().to_owned(), Arc::clone(&self.stats));
        let _shown = self.queues.cluster().show_table(RelayStats::table(), move || vec![(name.clone(), stats.row())]);
        loop {
            let result = match self.round().await {
                Ok(Round::Ended) => return,
                Ok(Round::Idle) => self.wait_for_work().await,
                Ok(Round::KeepsUp) => {
                    sleep(COLLECT_FOR).await;
                    Ok(())
                }
                other => other.map(drop),
            };
            self.pause_after_failure(result).await;
        }
    }

    /// Runs until the outbox is empty. It drops `turn` after the first round, so that a long or blocked outbox does not
    /// hold up those of other databases.
    pub async fn run_until_idle(mut self, turn: impl Send) {
        let mut turn = Some(turn);
        loop {
            let round = self.round().await;
            drop(turn.take());
            let result = match round {
                Ok(Round::Ended) => return,
                Ok(Round::Idle) if self.blocked.is_empty() => return,
                Ok(Round::Idle) => self.wait_for_work().await,
                Ok(Round::KeepsUp) => {
                    sleep(COLLECT_FOR).await;
                    Ok(())
                }
                other => other.map(drop),
            };
            self.pause_after_failure(result).await;
        }
    }

    async fn pause_after_failure(&mut self, result: slimcluster::Result<()>) {
        let reason = result.err().filter(|_| !self.table.0.is_removed()).map(|error| error.to_string());
        let last_reason = std::mem::replace(&mut self.last_reason, reason.clone());
        if let Some(reason) = reason {
            self.note_failure(None, &reason, last_reason.as_ref());
            // A single failure is usual during an election.
            if last_reason.is_some() {
                self.report(Some(reason));
            }
            sleep(PAUSE).await;
        }
    }

    /// Moves one batch for each queue that has rows.
    async fn round(&mut self) -> slimcluster::Result<Round> {
        if self.table.0.is_removed() {
            return Ok(Round::Ended);
        }
        // Both ways catch up with the cluster, so that the round sees no row that is already deleted.
        if self.is_named {
            self.table.create().await?;
        } else {
            self.table.0.catch_up().await?;
            if !self.table.exists().await? {
                return Ok(Round::Ended);
            }
        }
        let mut waiting = self.table.waiting().await?;
        self.blocked.retain(|queue, _| waiting.iter().any(|rows| rows.queue == *queue));
        self.stats.waiting.store(waiting.iter().map(|rows| rows.rows).fold(0, u64::saturating_add), Relaxed);
        self.stats.oldest_seconds.store(waiting.iter().map(|rows| rows.oldest_seconds).max().unwrap_or(0), Relaxed);
        self.stats.blocked_queues.store(self.blocked.len() as u64, Relaxed);
        self.report(self.blocked.first_key_value().map(|(queue, blocked)| format!("{queue:?}: {}", blocked.reason)));

        waiting.retain(|rows| self.blocked.get(&rows.queue).is_none_or(|blocked| blocked.retry_at <= Instant::now()));
        if waiting.is_empty() {
            return Ok(Round::Idle);
        }
        let (mut moved_in_all, mut has_backlog) = (0, false);
        for Waiting { queue, rows, .. } in waiting {
            let last_reason = self.blocked.remove(&queue).map(|blocked| blocked.reason);
            // Retry a blocked queue with one row only, because its push will probably fail again.
            match self.move_batch(&queue, if last_reason.is_some() { 1 } else { BATCH_ROWS_MAX }).await {
                Ok(moved) => {
                    self.batch_bytes = BATCH_BYTES_MAX.min(2 * self.batch_bytes);
                    moved_in_all += moved;
                    has_backlog |= moved < rows;
                }
                Err(error) if !self.table.0.is_removed() => {
                    let reason = error.to_string();
                    self.note_failure(Some(&queue), &reason, last_reason.as_ref());
                    self.blocked.insert(queue, Blocked { retry_at: Instant::now() + PAUSE, reason });
                }
                Err(_) => {}
            }
        }
        Ok(if moved_in_all > 1 && !has_backlog { Round::KeepsUp } else { Round::HasMoved })
    }

    /// Waits until an unblocked queue has a row, or a blocked one is due for a retry.
    async fn wait_for_work(&self) -> slimcluster::Result<()> {
        let retry_at = self.blocked.values().map(|blocked| blocked.retry_at).min();
        tokio::select! {
            found = self.table.wait_for_row(self.blocked.keys().collect()) => found,
            () = sleep_until(retry_at.unwrap_or_else(Instant::now)), if retry_at.is_some() => Ok(()),
        }
    }

    /// Returns the number of rows that it has moved.
    async fn move_batch(&self, queue: &str, rows_max: usize) -> Result<u64, BoxError> {
        // The intake is the queue's interface for pushes with receipts.
        let intake = Intake::new(&self.queues, queue, &self.table.relay_name(), &self.hold)?;
        let rows = self.table.batch(queue, rows_max, self.batch_bytes).await?;
        // The queue takes rows from the front, until it refuses one.
        let (queued_count, refusal) = intake.push(&rows).await;
        if queued_count > 0 {
            self.table.delete(queue, &rows[..queued_count]).await?;
        }
        // Only the first rows of a queue can have been pushed, so only their receipts must stay.
        intake.forget_except(self.table.tokens_of_first_rows(queue).await?).await?;
        refusal.map_or(Ok(queued_count as u64), |refusal| Err(refusal.into()))
    }

    /// Shows the health problem with this reason, or clears it.
    fn report(&mut self, reason: Option<String>) {
        let database = self.table.0.name();
        let text = reason.map(|reason| format!("jobs stay in the outbox of {database:?}: {reason}"));
        self.problem = text.map(|it| self.queues.cluster().show_problem(Problem::new(ProblemKind::OutboxBlocked, it)));
    }

    /// Counts a failure, and logs it unless it repeats the last one.
    fn note_failure(&self, queue: Option<&str>, reason: &String, last_reason: Option<&String>) {
        self.stats.failures.fetch_add(1, Relaxed);
        if last_reason != Some(reason) {
            let node = self.queues.cluster().node_name();
            let database = self.table.0.name();
            log!(
                WARN,
                node,
                database,
                queue = queue.map(str::to_owned),
                "jobs stay in the table slimcluster_outbox: {reason}"
            );
        }
    }
}

impl RelayStats {
    fn table() -> metrics::Table {
        metrics::Table::new("outbox", "Outboxes")
            .gauge("waiting", "The committed jobs that are still in the outbox.")
            .gauge("oldest_seconds", "The age of the oldest of these jobs.")
            .gauge("blocked_queues", "The queues whose next job could not be moved.")
            .counter("failures", "The failed attempts to read the outbox or to move jobs.")
    }

    fn row(&self) -> Vec<u64> {
        [&self.waiting, &self.oldest_seconds, &self.blocked_queues, &self.failures].map(|it| it.load(Relaxed)).into()
    }
}
