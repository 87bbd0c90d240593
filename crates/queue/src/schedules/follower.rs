//! Keeps one cron job on this node for each stored schedule of a queue.
//!
//! A cron job has keys of its own, which are deleted with its definition. But the leader may write them again before it
//! sees the removal, so it deletes them once more. No other node does, because it might hit a later schedule of the
//! same name. The leader may also fail first. So each new leader *tidies up*: it deletes the keys without a definition.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use slimcluster::internal::schedule_jobs;
use slimcluster::{BoxError, Change, Entry, Task, Tick, log};
use tokio::time::sleep;

use super::definition::{Definition, NOTE_PREFIX, OTHER_PREFIXES, unreadable};
use super::last_job::{self, LastJob, WaitingRuns};
use crate::limits::PERIOD;
use crate::new_job::Options;
use crate::queue::key_of_due_time;
use crate::state::Command;
use crate::store::BoxFuture;
use crate::{Pushed, Queue};

/// An idempotency key outlasts the next due time by this margin. It covers a repeated push that is still under way
/// then, and a next leader whose clock is behind.
const KEY_MARGIN: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The prefix of each queue that this node follows, with the number of its schedules.
#[derive(Default)]
pub(crate) struct Followers(Mutex<BTreeMap<Arc<str>, usize>>);

impl Followers {
    /// The schedules of all these queues, as far as this node has read them.
    pub(super) fn schedule_count(&self) -> usize {
        self.counts().values().sum()
    }

    fn counts(&self) -> MutexGuard<'_, BTreeMap<Arc<str>, usize>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct Follower {
    queue: Queue<()>,
    prefix: Arc<str>,
    /// By the key of their definition.
    jobs: BTreeMap<Arc<str>, CronJob>,
    waiting_runs: Arc<WaitingRuns>,
    must_tidy_up: bool,
}

struct CronJob {
    cron: String,
    since: u64,
    task: Task,
}

/// Follows the keys with this prefix until the node stops, unless the node already does so.
pub(super) fn start(queue: &Queue<()>, prefix: &Arc<str>) {
    let mut counts = queue.service.followers.counts();
    if counts.contains_key(prefix) {
        return;
    }
    counts.insert(Arc::clone(prefix), 0);
    drop(counts);
    let waiting_runs = Arc::new(WaitingRuns::new(queue.clone()));
    let follower = Follower {
        queue: queue.clone(),
        prefix: Arc::clone(prefix),
        jobs: BTreeMap::new(),
        waiting_runs: Arc::clone(&waiting_runs),
        must_tidy_up: false,
    };
    tokio::spawn(async move {
        tokio::select! {
            () = follower.run() => {}
            () = waiting_runs.watch() => {}
        }
    });
}

impl Follower {
    async fn run(mut self) {
        let cluster = self.queue.cluster().clone();
        let mut changes = cluster.kv().watch(&self.prefix);
        let mut status = cluster.watch_status();
        let mut last_led = None;
        loop {
            let led = cluster.leader().filter(|leader| leader.is_self).map(|leader| leader.term);
            self.must_tidy_up |= led.is_some() && led != last_led;
            last_led = led;
            if std::mem::take(&mut self.must_tidy_up) && self.tidy_up().await.is_err() {
                self.must_tidy_up = true;
            }
            self.queue.service.followers.counts().insert(Arc::clone(&self.prefix), self.jobs.len());
            tokio::select! {
                change = changes.next() => match change {
                    Some(Change::Put(entry)) => self.follow(entry).await,
                    Some(Change::Delete { key, .. } | Change::Expire { key, .. }) => self.remove(&key).await,
                    // The present keys follow, but the deleted ones are not named.
                    Some(Change::Compacted) => self.must_tidy_up = true,
                    Some(_) => {}
                    None => return,
                },
                Some(_) = status.changed() => {}
                () = sleep(RETRY_PAUSE), if self.must_tidy_up => {}
            }
        }
    }

    /// Starts or replaces the cron job of a definition. Each run reads the job to push, so only other times matter.
    async fn follow(&mut self, Entry { key, value, .. }: Entry) {
        let definition = Definition::decode(&value);
        if let (Ok(new), Some(old)) = (&definition, self.jobs.get(&key))
            && (&new.cron, new.since) == (&old.cron, old.since)
        {
            // The job may have another concurrency now.
            return self.waiting_runs.wake(&key);
        }
        if let Some(old) = self.jobs.remove(&key) {
            old.task.stop().await;
        }
        let cluster = self.queue.cluster();
        match definition.map_err(BoxError::from).and_then(|definition| self.start_job(&key, definition)) {
            Ok(job) => drop(self.jobs.insert(key, job)),
            Err(error) => log!(WARN, node = cluster.node_name(), "this node cannot run the schedule {key:?}: {error}"),
        }
    }

    fn start_job(&self, key: &Arc<str>, Definition { cron, since, .. }: Definition) -> Result<CronJob, BoxError> {
        let date = UNIX_EPOCH.checked_add(Duration::from_secs(since)).ok_or("its date is out of range")?;
        let queue = self.queue.clone();
        let own_key = Arc::clone(key);
        let run = move |tick| -> BoxFuture<'static, _> { Box::pin(push(queue.clone(), Arc::clone(&own_key), tick)) };
        let last_job = Arc::new(LastJob { runs: Arc::clone(&self.waiting_runs), key: Arc::clone(key) });
        let task = schedule_jobs(self.queue.cluster(), key, &cron, date, last_job, run)?;
        Ok(CronJob { cron, since, task })
    }

    async fn remove(&mut self, key: &str) {
        let leads = self.queue.cluster().is_leader();
        match self.jobs.remove(key) {
            Some(job) if leads => {
                self.must_tidy_up |= job.task.remove().await.is_err();
                let kv = self.queue.cluster().kv();
                if let Some(note) = kv.get_local(&format!("{NOTE_PREFIX}{key}")) {
                    self.must_tidy_up |= kv.delete(&note.key).await.is_err();
                }
            }
            Some(job) => job.task.stop().await,
            None => self.must_tidy_up |= leads,
        }
    }

    /// Stops the cron jobs that have no definition. The leader also deletes all keys that such jobs have left.
    async fn tidy_up(&mut self) -> Result<(), BoxError> {
        let kv = self.queue.cluster().kv();
        // These keys are read before the definitions, so that a new schedule cannot look like a removed one.
        let mut own_keys = Vec::new();
        if self.queue.cluster().is_leader() {
            for prefix in OTHER_PREFIXES {
                let entries = kv.list(&format!("{prefix}{}", self.prefix)).await?;
                own_keys.extend(entries.into_iter().map(|entry| (prefix.len(), entry.key)));
            }
        }
        let defined: BTreeSet<Arc<str>> = kv.list(&self.prefix).await?.into_iter().map(|entry| entry.key).collect();
        let removed: Vec<Arc<str>> = self.jobs.keys().filter(|key| !defined.contains(*key)).cloned().collect();
        for key in removed {
            self.remove(&key).await;
        }
        for (name_start, key) in own_keys {
            if !defined.contains(&key[name_start..]) {
                kv.delete(&key).await?;
            }
        }
        Ok(())
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.queue.service.followers.counts().remove(&self.prefix);
    }
}

/// Pushes the job of one due time. It reads the definition anew, because the follower may lag behind a change.
async fn push(queue: Queue<()>, key: Arc<str>, tick: Tick) -> Result<(), BoxError> {
    let Some(entry) = tick.kv().get(&key).await? else { return Ok(()) };
    let Definition { options, payload, .. } = Definition::decode(&entry.value)?;
    let mut options: Options = serde_json::from_value(options).map_err(unreadable)?;
    // A leader repeats a due time only until the next one. Longer keys of many schedules would fill the queue.
    let period = tick.next_due().and_then(|next| next.duration_since(tick.due()).ok()).unwrap_or(Duration::MAX);
    let lifetime = period.saturating_add(KEY_MARGIN).min(*PERIOD.end());
    options.idempotency = Some((key_of_due_time(&key, tick.due()), lifetime));
    let mut push = options.checked(&payload, queue.bytes_max)?;
    push.content = push.content.with_due(tick.due());
    queue.service.check_memory()?;
    // The hold fences the push, so the next leader sees every job that it must wait for.
    let reply = queue.service.store.submit(&queue.name, Command::Push(push), Some(&tick)).await?;
    Ok(last_job::note(&key, &tick, Pushed::from_reply(reply)?.id()).await?)
}
