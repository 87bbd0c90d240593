//! The work of one node: it waits for due backups, and writes the heartbeat while it leads.

use std::cell::RefCell;
use std::time::Duration;

use slimcluster::{Cluster, ProblemKind};
use tokio::time::{Instant, sleep};

use super::attempt;
use super::progress::{Keys, Progress};
use crate::error::{BackupError, Result};
use crate::repository::{Heartbeat, Repository};
use crate::{Backups, thread};

/// The name of the schedule, and of the lock.
const NAME: &str = "slimcluster/backup";
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// The followers ask for the lock within this time.
const LEADER_WAITS: Duration = Duration::from_secs(3);
/// The pause after a failure doubles between these two. A new request ends it.
const PAUSE_MIN: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_secs(900);
const HEARTBEATS_PER_LIST: u64 = 8;

struct Tasks {
    cluster: Cluster,
    backups: Backups,
    repository: Repository,
    keys: Keys,
    failures: RefCell<Failures>,
}

#[derive(Default)]
struct Failures {
    backup: Option<String>,
    heartbeat: Option<String>,
}

pub(crate) fn start(backups: Backups, cluster: &Cluster) -> slimcluster::Result<()> {
    let repository = backups.open()?;
    let keys = Keys::of_place(&repository.address);
    let of_schedule = keys.clone();
    cluster.schedule(NAME, &backups.schedule, move |tick| {
        let keys = of_schedule.clone();
        async move { Ok(keys.request(&tick.kv()).await.map(drop)?) }
    })?;
    let tasks = Tasks { cluster: cluster.unowned(), backups, repository, keys, failures: RefCell::default() };
    Ok(thread::spawn(async move || tasks.run().await)?)
}

impl Tasks {
    async fn run(self) {
        thread::lower_priority();
        let keys = self.keys.clone();
        let kv = self.cluster.kv();
        let place = self.repository.address.clone();
        let _shown = self.cluster.show_table(Progress::table(), move || vec![(place.clone(), keys.local(&kv).row())]);
        tokio::select! {
            () = self.make_backups() => {}
            () = self.write_heartbeats() => {}
            () = self.cluster.stopping() => {}
        }
    }

    async fn make_backups(&self) {
        let kv = self.cluster.kv();
        let mut pause = Duration::ZERO;
        let mut failed: Option<(Progress, Instant)> = None;
        loop {
            sleep(LOOK_EVERY).await;
            let progress = self.keys.local(&kv);
            if failed.take_if(|(then, _)| then.record != progress.record).is_some() {
                pause = Duration::ZERO;
                self.report(|failures| failures.backup = None);
            }
            let rests = failed.as_ref().is_some_and(|(then, at)| *then == progress && at.elapsed() < pause);
            if !(progress.is_due() || failed.is_some()) || rests || !self.works() {
                continue;
            }
            if let Err(error) = self.take_turn(&progress).await {
                pause = (2 * pause).clamp(PAUSE_MIN, PAUSE_MAX);
                failed = Some((self.keys.local(&kv), Instant::now()));
                tracing::warn!(node = self.cluster.node_name(), "the backup has failed: {error}");
                self.report(|failures| failures.backup = Some(format!("the backup has failed: {error}")));
            } else if failed.take().is_some() {
                pause = Duration::ZERO;
                self.report(|failures| failures.backup = None);
            }
        }
    }

    /// A node that does not work has a problem of its own.
    fn works(&self) -> bool {
        let status = self.cluster.status();
        status.ready && status.waiting().is_none()
    }

    /// Does nothing if another node has made a backup since `seen`.
    async fn take_turn(&self, seen: &Progress) -> Result<()> {
        let cluster = &self.cluster;
        let is_second_choice = cluster.is_leader() || attempt::check_way_back(cluster).is_err();
        if is_second_choice && !cluster.other_members().is_empty() {
            sleep(LEADER_WAITS).await;
        }
        let guard = cluster.lock(NAME).acquire().await.map_err(BackupError::local)?;
        let progress = self.keys.latest(&cluster.kv()).await.map_err(BackupError::local)?;
        if progress.record != seen.record {
            return Ok(());
        }
        let attempt = attempt::run(cluster, guard.kv(), &self.keys, progress, &self.repository, self.backups.keep);
        guard.run(attempt).await.map_err(|_| BackupError::local("this node has lost touch with the cluster"))?
    }

    async fn write_heartbeats(&self) {
        let pause = Heartbeat::pause(self.backups.restore_after);
        for count in 0_u64.. {
            // Only a leader with a majority can read.
            while !self.cluster.is_leader() || self.keys.latest(&self.cluster.kv()).await.is_err() {
                if self.failures.borrow().heartbeat.is_some() {
                    self.report(|failures| failures.heartbeat = None);
                }
                sleep(LOOK_EVERY).await;
            }
            let mut error = Heartbeat::write(&self.repository, self.cluster.node_name(), pause).await.err();
            if error.is_none() && (count % HEARTBEATS_PER_LIST == 0 || self.failures.borrow().heartbeat.is_some()) {
                error = self.find_last_backup().await.err();
            }
            let text = error.map(|error| format!("the place of the backups does not work: {error}"));
            self.report(|failures| failures.heartbeat = text);
            sleep(pause).await;
        }
    }

    /// Notices a folder that the nodes do not share, or that was mounted, unmounted or emptied.
    async fn find_last_backup(&self) -> Result<()> {
        let before = self.keys.local(&self.cluster.kv());
        let Some(last) = before.record.last.as_ref().filter(|_| !before.is_due()) else { return Ok(()) };
        let is_there = self.repository.names().await?.iter().any(|name| name.as_str() == last.name);
        if is_there || self.keys.local(&self.cluster.kv()) != before {
            return Ok(());
        }
        let remedy = format!("check that all nodes share it, and then give `slimcluster run {NAME}`");
        Err(BackupError::Place(format!("{} lacks the last backup, {}: {remedy}", self.repository.address, last.name)))
    }

    fn report(&self, change: impl FnOnce(&mut Failures)) {
        let mut failures = self.failures.borrow_mut();
        change(&mut failures);
        self.cluster.report_problem(ProblemKind::BackupFailed, failures.backup.clone().or(failures.heartbeat.clone()));
    }
}
