//! The backup tasks of one node. They run on one thread: a loop for backups, one for base backups, the ownership
//! monitor, and the check for grown data. Their failures become the health problem `backup_failed`.
//!
//! A *base backup* is an extra backup from which a restore replays the shipped log. Backups and base backups are the
//! two *series*. The ownership monitor decides whether this cluster may write to the backup target.

use std::cell::RefCell;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use slimcluster::{Cluster, Problem, ProblemKind, Task, log};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::context::{Access, Context, NAME};
use super::progress::{Cause, Progress};
use super::{attempt, ownership_monitor, requests};
use crate::error::{BackupError, Result};
use crate::repository::{Repository, Retention, Series};
use crate::{Backups, thread};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The leader waits this long before it asks for the lock, so that a follower gets it first.
const FOLLOWER_HEAD_START: Duration = Duration::from_secs(3);
/// The bounds of the exponential backoff after a failure. A new request ends the pause.
const PAUSE_MIN: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_secs(900);
const OVERDUE_SECONDS_MAX: u64 = 3_600;
const OVERDUE_POLL_INTERVAL: Duration = Duration::from_secs(2);
const OVERDUE_REMEDY: &str = "Check the backup target, and that all nodes have the settings for backups. `slimcluster \
                              status` shows a backup that is still running";

struct Tasks {
    context: Context,
    repository: Repository,
    failures: RefCell<Failures>,
}

/// The current error of each task. The health problem shows the first one.
#[derive(Default)]
struct Failures {
    /// The error of the ownership monitor.
    target: Option<String>,
    /// One for each [`Series`].
    attempts: [Option<String>; 2],
}

pub(crate) fn start(settings: Backups, cluster: &Cluster) -> slimcluster::Result<Context> {
    let repository = settings.open()?;
    let context = Context {
        cluster: cluster.unowned(),
        settings,
        access: Arc::new(watch::Sender::new(Access::Denied)),
        running_percent: Arc::default(),
    };
    let of_schedule = context.clone();
    let schedule = cluster.schedule(NAME, &context.settings.schedule, move |tick| {
        let context = of_schedule.clone();
        // An operator can trigger the schedule with `slimcluster run`.
        let cause = if tick.is_requested() { Cause::Operator } else { Cause::Schedule };
        // The schedule only marks the backup as due. Any node may then make it.
        async move { Ok(context.request(&tick.kv(), cause).await.map(drop)?) }
    })?;
    let tasks = Tasks { context: context.clone(), repository, failures: RefCell::default() };
    thread::spawn(async move || tasks.run(schedule).await)?;
    Ok(context)
}

impl Tasks {
    async fn run(self, schedule: Task) {
        crate::os::lower_priority();
        let Context { cluster, settings, .. } = &self.context;
        let (keys, kv, target) =
            (self.context.progress_keys(Series::Backups), cluster.kv(), self.repository.address.clone());
        let schedule = Arc::new(schedule);
        let overdue = self.report_overdue(Arc::clone(&schedule));
        let percent = Arc::clone(&self.context.running_percent);
        let rows = move || {
            vec![(target.clone(), keys.read_local(&kv).row(schedule.overdue(), percent.load(Ordering::Relaxed)))]
        };
        // Publish the metrics, and serve `slimcluster backup --now`, as long as the guard lives.
        let shown = cluster.show_table(Progress::table(), rows);
        let context = self.context.clone();
        let _shown = shown.with_actions(move |action| requests::answer(context.clone(), action));
        let bases = async {
            let Some(window) = settings.recovery_window else { return pending().await };
            // Base backups wait until the cluster is the `Owner` of the target, which it becomes with its first backup.
            // So backups themselves need only `Claimed`: the cluster's heartbeat in the target.
            self.run_series(Retention::Bases { reach_seconds: window.as_secs() }, Access::Owner).await;
        };
        let report = |error: Option<BackupError>| {
            self.report(|all| all.target = error.map(|it| format!("the backup target does not work: {it}")));
        };
        tokio::select! {
            () = self.run_series(Retention::of_backups(settings.keep, &settings.schedule), Access::Claimed) => {}
            () = bases => {}
            () = overdue => {}
            () = ownership_monitor::run(&self.context, &self.repository, report) => {}
            () = requests::after_growth(&self.context) => {}
            () = cluster.stopping() => {}
        }
    }

    /// Shows the health problem `backup_overdue` while a backup has been due for too long. No attempt need have failed:
    /// one may hang, or the leader may lack the schedule. Runs forever.
    async fn report_overdue(&self, schedule: Arc<Task>) {
        let cluster = &self.context.cluster;
        let (keys, kv) = (self.context.progress_keys(Series::Backups), cluster.kv());
        let mut shown = None;
        loop {
            sleep(OVERDUE_POLL_INTERVAL).await;
            if keys.read_local(&kv).due_seconds(schedule.overdue()) <= OVERDUE_SECONDS_MAX {
                shown = None;
            } else if shown.is_none() {
                let text = format!("a backup into {} is more than an hour overdue", self.repository.address);
                shown = Some(cluster.show_problem(Problem::custom("backup_overdue", text, OVERDUE_REMEDY)));
            }
        }
    }

    /// Makes each due backup of one series, while this node has the `needed` access. Runs forever.
    async fn run_series(&self, retention: Retention, needed: Access) {
        let series = retention.series();
        let (keys, kv) = (self.context.progress_keys(series), self.context.cluster.kv());
        let report = |failure| self.report(|all| all.attempts[series as usize] = failure);
        let mut pause = Duration::ZERO;
        // The state of the backups at the last failed attempt, and the time of that failure.
        let mut failed: Option<(Progress, Instant)> = None;
        loop {
            sleep(POLL_INTERVAL).await;
            let progress = keys.read_local(&kv);
            // A changed record means that another node has succeeded since this one failed.
            if failed.take_if(|(then, _)| then.record != progress.record).is_some() {
                pause = Duration::ZERO;
                report(None);
            }
            let is_backing_off = failed.as_ref().is_some_and(|(then, at)| *then == progress && at.elapsed() < pause);
            // After a failure, the deletion of expired backups may be left even if no backup is due.
            let has_work = progress.is_due() || failed.is_some();
            if !has_work || is_backing_off || !self.context.is_node_ready() || !self.context.has_access(needed) {
                continue;
            }
            if let Err(error) = self.attempt_under_lock(retention, &progress).await {
                pause = (2 * pause).clamp(PAUSE_MIN, PAUSE_MAX);
                // Read the record again: the attempt may have recorded its backup, and failed only to delete old ones.
                // That change must not look like the success of another node.
                failed = Some((Progress { record: keys.read_local(&kv).record, ..progress }, Instant::now()));
                let text = format!("the {} has failed: {error}", series.noun());
                log!(WARN, node = self.context.cluster.node_name(), "{text}");
                report(Some(text));
            } else if failed.take().is_some() {
                pause = Duration::ZERO;
                report(None);
            }
        }
    }

    /// Takes the lock, and makes one attempt. Does nothing if another node has made a backup since `seen`.
    async fn attempt_under_lock(&self, retention: Retention, seen: &Progress) -> Result<()> {
        let cluster = &self.context.cluster;
        // Let others go first if this node leads, or if its backup would rule out a downgrade during a rolling upgrade.
        let is_second_choice = cluster.is_leader() || attempt::check_downgrade_stays_possible(cluster).is_err();
        if is_second_choice && !cluster.other_members().is_empty() {
            sleep(FOLLOWER_HEAD_START).await;
        }
        let guard = cluster.lock(NAME).acquire().await.map_err(BackupError::local)?;
        let progress = self
            .context
            .progress_keys(retention.series())
            .read_linearizable(&cluster.kv())
            .await
            .map_err(BackupError::local)?;
        if progress.record != seen.record {
            return Ok(());
        }
        // Writes through `guard.kv()` fail once the lock is lost, and `guard.run` then cancels the attempt.
        let attempt = attempt::run(&self.context, guard.kv(), progress, &self.repository, retention);
        guard.run(attempt).await.map_err(|_| BackupError::local("this node has lost touch with the cluster"))?
    }

    fn report(&self, change: impl FnOnce(&mut Failures)) {
        let mut failures = self.failures.borrow_mut();
        change(&mut failures);
        let first = failures.target.iter().chain(failures.attempts.iter().flatten()).next();
        self.context.cluster.report_problem(ProblemKind::BackupFailed, first.cloned());
    }
}
