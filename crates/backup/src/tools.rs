//! The calls behind the operator's tools: list, verify, download and restore. They read the backup target directly,
//! need no running node, and change no backup. Each retries for five minutes if the target is down.
//!
//! A *base* is an extra backup from which a restore replays the shipped log. The *heartbeat* is an object in the target
//! that a running cluster keeps rewriting; a time in which it does not change is *silence*.

use std::fmt;
use std::io::Write;
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::future::try_join_all;
use slimcluster::internal::StagedRestore;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::boxed::SyncBoxFuture;
use crate::error::{BackupError, Result};
use crate::repository::{
    Catalog, Contents, Date, Heartbeat, HeartbeatWatch, Manifest, Repository, Series, StoredBackup, StoredLog, Until,
};
use crate::restoring::RestoreDestination;
use crate::store::RetryPolicy;
use crate::{Backups, restoring, thread};

/// The timeout for testing whether a former voter still accepts connections.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The choices of one [`Backups::restore`].
#[derive(Clone, Debug)]
#[must_use]
#[non_exhaustive]
pub struct Restore {
    directory: PathBuf,
    name: Option<String>,
    until: Option<Until>,
    cluster_id: Option<String>,
    is_forced: bool,
    replaces: bool,
    progress: Progress,
}

/// The user's progress callback. `AssertUnwindSafe` keeps the public [`Restore`] unwind-safe.
#[derive(Clone)]
struct Progress(Arc<AssertUnwindSafe<Box<Report>>>);

type Report = dyn Fn(u64, u64) + Send + Sync;

impl Progress {
    fn new(report: Box<Report>) -> Self {
        Progress(Arc::new(AssertUnwindSafe(report)))
    }
}

impl fmt::Debug for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("..")
    }
}

impl Restore {
    /// Restores the latest moment into this data directory: the newest backup, and the shipped log after it.
    pub fn to(directory: impl Into<PathBuf>) -> Self {
        let progress = Progress::new(Box::new(|_, _| ()));
        Restore {
            directory: directory.into(),
            name: None,
            until: None,
            cluster_id: None,
            is_forced: false,
            replaces: false,
            progress,
        }
    }

    /// Takes the backup with this name or number instead. The log after it counts only with a time or an entry.
    pub fn name(self, name: impl Into<String>) -> Self {
        Restore { name: Some(name.into()), ..self }
    }

    /// Takes the state at this time, by the clock of the leader. This needs [`Backups::ship_log`]. If a wrong clock has
    /// made the time ambiguous, the error names the choices for [`Restore::entry`].
    ///
    /// The list of restorable time ranges (`slimcluster backup --list`) omits ambiguous times.
    ///
    /// # A wrong clock
    ///
    /// The restore searches the timestamps that the leader put on the log entries. Suppose that the leader's clock
    /// jumps two hours ahead at 10:00, and is corrected a minute later. The writes of that minute are stamped 12:00 to
    /// 12:01, and so are the writes made at the real noon. The restore refuses 12:00:30, which matches both, and
    /// 10:00:30, which the clock skipped. Times outside these two minutes restore as usual.
    ///
    /// **A restore cannot detect every clock jump.** If the same clock is corrected only at 13:00, no entry is ever
    /// stamped between 10:00 and 12:00, just as if the cluster had been down. A restore to 11:00 then succeeds, but
    /// gives the state of 10:00. To notice this, compare the time that you asked for with the time in the result, which
    /// is the timestamp of the last restored entry. That check does not reveal wrong timestamps: a restore to 12:30
    /// reports 12:30, but gives the state of the real 10:30.
    ///
    /// # Disks that were reverted to earlier images
    ///
    /// Suppose that at 15:00 you revert all disks to images from 14:00. The target then contains two histories that
    /// diverge at 14:00: the discarded hour, and the reverted cluster's new backups. A restore tells them apart by a
    /// hash of the log. Without a time, it restores the history with the most recently made backup or base backup. With
    /// a time, you can still restore a state from the discarded hour.
    pub fn at(self, time: SystemTime) -> Self {
        Restore { until: Some(Until::Date(Date::from(time))), ..self }
    }

    /// Ends with this entry of the log, instead of at a time. [`Restore::name`] must name a backup or a base before it.
    pub fn entry(self, index: u64) -> Self {
        Restore { until: Some(Until::Entry(index)), ..self }
    }

    /// Accepts a directory with the data of a stopped node. Its files move into a folder such as `given-up-1` there.
    pub fn replace(self) -> Self {
        Restore { replaces: true, ..self }
    }

    /// Makes a separate cluster with this id, for example for staging. The original one may keep running, and the
    /// cloned cluster never writes to the original's backup target.
    pub fn cluster_id(self, id: impl Into<String>) -> Self {
        Restore { cluster_id: Some(id.into()), ..self }
    }

    /// Calls `report` with the bytes that have arrived, and with all bytes.
    pub fn progress(self, report: impl Fn(u64, u64) + Send + Sync + 'static) -> Self {
        Restore { progress: Progress::new(Box::new(report)), ..self }
    }

    /// Does not check that the cluster is gone, neither now nor at the start of the restored node. **Each node of that
    /// cluster which the restored one reaches will stop.** For a trial, use [`Restore::cluster_id`] instead.
    ///
    /// A restored cluster usually resumes log shipping a few seconds after it starts. After a forced restore, log
    /// shipping waits a minute, in case the original cluster is still running.
    pub fn force(self) -> Self {
        Restore { is_forced: true, ..self }
    }
}

impl Backups {
    /// Lists the backups, the oldest first. This finds missing and cut parts, but does not read them.
    ///
    /// # Errors
    /// [`BackupError::Place`].
    pub async fn list(&self) -> Result<Vec<StoredBackup>> {
        self.list_boxed().await
    }

    fn list_boxed(&self) -> SyncBoxFuture<'_, Result<Vec<StoredBackup>>> {
        Box::pin(async move {
            let repository = self.open_with(RetryPolicy::for_tools())?;
            thread::run(async move || Ok(Catalog::read(&repository, Series::Backups).await?.into_list())).await
        })
    }

    /// Lists the moments that the shipped log reaches. This finds missing objects, but only
    /// [`Backups::verify_log`] reads them.
    ///
    /// An idle cluster uploads one object per minute, so its last minute may not be listed yet, although no write is
    /// missing. `slimcluster backup --list --json` has these time ranges in the field `log` of the newest backup.
    ///
    /// # Errors
    /// [`BackupError::Place`].
    pub async fn list_log(&self) -> Result<StoredLog> {
        self.stored_log(false).await
    }

    /// Like [`Backups::list_log`], and checks every byte of the log and of its bases.
    ///
    /// # Errors
    /// [`BackupError::Place`].
    pub async fn verify_log(&self) -> Result<StoredLog> {
        self.stored_log(true).await
    }

    fn stored_log(&self, verifies: bool) -> SyncBoxFuture<'_, Result<StoredLog>> {
        Box::pin(async move {
            let repository = self.open_with(RetryPolicy::for_tools())?;
            thread::run(async move || repository.stored_log(verifies).await).await
        })
    }

    /// Reads the backup with this name or number, or the newest one. It checks every byte, and writes the file for
    /// `slimcluster restore` and `extract`, unencrypted. Give [`std::io::sink`] to verify only.
    ///
    /// # Errors
    /// Any [`BackupError`]. `out` may have a part of the file.
    pub async fn read(&self, name: Option<&str>, mut out: impl Write + Send + 'static) -> Result<Contents> {
        let repository = self.open_with(RetryPolicy::for_tools())?;
        let name = name.map(str::to_owned);
        let unwritten = |error| BackupError::Local(format!("the backup cannot be written: {error}"));
        thread::run(async move || {
            let manifest = repository.find(name.as_deref()).await?;
            repository.read(&manifest, |chunk| out.write_all(chunk).map_err(unwritten)).await?;
            out.flush().map_err(unwritten)?;
            Ok(manifest.contents())
        })
        .await
    }

    /// Creates the data directory of one node. The other nodes then join it with empty directories. The result has the
    /// time and the index of the last restored entry.
    ///
    /// If the cluster has written a heartbeat in the last ten minutes, the call first waits up to a minute for another.
    /// If the call is interrupted, or fails after that check, no node starts on the directory until a restore succeeds.
    /// At its first start, the restored node also [asks its seeds](StagedRestore::unforced) for the original cluster.
    ///
    /// Restore only one node, because each restored directory forms a separate cluster. When separately restored nodes
    /// contact each other, only one continues: the node restored last, if the restores were at least a second apart.
    /// For the check at the first start, a cluster that was restored more than ten minutes earlier counts as the
    /// original.
    ///
    /// That check usually takes 3 to 6 s. If a node of the original cluster runs but does not answer, the restored node
    /// waits longer, and says which node it is waiting for. A node without seeds or another discovery source skips the
    /// check. A node that finds the original's leader creates the file `restore.refused`, so that a supervisor cannot
    /// start it during a later network failure. `slimcluster restore --replace` removes that file.
    ///
    /// # Errors
    /// [`BackupError::Refused`] if the directory has data, the cluster may live, or the target lacks that moment.
    /// Otherwise like [`Backups::read`].
    pub async fn restore(&self, restore: Restore) -> Result<Contents> {
        self.restore_boxed(restore).await
    }

    fn restore_boxed(&self, restore: Restore) -> SyncBoxFuture<'_, Result<Contents>> {
        Box::pin(async move {
            let Restore { directory, name, until, cluster_id, is_forced, replaces, progress } = restore;
            let repository = self.open_with(RetryPolicy::for_tools())?;
            thread::run(async move || {
                // A plan names the backup to load, and the objects of the shipped log to replay after it.
                let find_plan = async || repository.plan(name.as_deref(), until).await;
                let is_new_directory = !directory.exists();
                if !StagedRestore::is_blank(&directory).map_err(BackupError::local)? && !replaces {
                    let remedy = "move it aside with --replace, or name an empty directory";
                    return Err(BackupError::Refused(format!(
                        "{} holds data of a node: {remedy}",
                        directory.display()
                    )));
                }
                let set_marker = |is_set| StagedRestore::mark(&directory, is_set).map_err(BackupError::local);
                // The marker file keeps a node from starting on this directory, and bootstrapping an empty cluster, if
                // the restore is interrupted.
                let had_marker = set_marker(true)?;
                let prepared = async {
                    let plan = find_plan().await?;
                    let is_clone = cluster_id.as_ref().is_some_and(|id| *id != plan.manifest.origin.cluster_id);
                    // A forced restore and a cloned cluster do not check that the original is gone, so no silence is
                    // measured.
                    if is_forced || is_clone {
                        return Ok((plan, None));
                    }
                    let silence = confirm_loss(&repository, &plan.manifest).await?;
                    // Plan again, because a stopping cluster may have shipped more during the wait.
                    Ok((find_plan().await?, Some(silence)))
                };
                // A refused call removes its marker again, so that a node on this directory can join the running
                // cluster. After an outage of the target, the marker stays: the restore is still pending.
                let (plan, silence) = prepared.await.inspect_err(|error| {
                    if !matches!(error, BackupError::Place(_)) && set_marker(had_marker).is_ok() && is_new_directory {
                        let _ = std::fs::remove_dir(&directory);
                    }
                })?;
                let node = &plan.manifest.origin.node;
                let target = RestoreDestination { directory, node: node.clone(), cluster_id, is_forced };
                // Download into the directory. The data takes effect only with `commit` or `replace` below.
                let (staged, reached) = restoring::stage(&repository, &plan, target, &**progress.0).await?;
                if let Some(silence) = silence {
                    silence.check_still_silent(&repository).await?;
                    // Claim the target for the restored cluster, so that it need not wait for the same silence again.
                    // This tool is no node and writes only once, so the heartbeat has no address and no interval.
                    Heartbeat::write(&repository, staged.uuid().0, node, None, Duration::ZERO).await?;
                }
                if replaces { staged.replace() } else { staged.commit() }.map_err(BackupError::local)?;
                Ok(reached)
            })
            .await
        })
    }
}

/// Waits until the original cluster counts as gone. Nodes with expired credentials run but write no heartbeat, so this
/// also tries the last known addresses of the voters.
async fn confirm_loss(repository: &Repository, chosen: &Manifest) -> Result<HeartbeatWatch> {
    // `None` selects the newest backup, which has the latest addresses. If it is unreadable, use those of `chosen`.
    let newest = repository.find(None).await;
    let is_closed = async |address: &String| match timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
        Ok(Ok(_)) => Err(BackupError::Refused(format!(
            "the cluster lives: its address {address} answers. Stop all nodes, or give --force if they have no data"
        ))),
        _ => Ok(()),
    };
    try_join_all(newest.as_ref().unwrap_or(chosen).origin.addresses.iter().map(is_closed)).await?;
    HeartbeatWatch::wait_until_gone(repository).await
}
