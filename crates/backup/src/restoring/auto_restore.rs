//! The automatic restore: an empty node watches the backup target and the members until it may restore the cluster, and
//! then downloads the latest state. `restoring/mod.rs` lists the conditions.
//!
//! The leader of a running cluster keeps rewriting a *heartbeat* object in the target, and *silence* is a time in which
//! that does not change. Each waiting node announces the newest backup that it sees in a member *tag*; see `choice.rs`.

use std::cell::RefCell;
use std::path::PathBuf;
use std::time::Duration;

use slimcluster::internal::StagedRestore;
use slimcluster::{Cluster, ProblemKind, log};
use tokio::time::{Instant, sleep};

use super::choice::{self, PresentMember, TAG, UNKNOWN};
use super::download::{RestoreDestination, stage};
use crate::error::{BackupError, Result};
use crate::repository::{Date, Heartbeat, HeartbeatWatch, Manifest, Repository};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The longest pause after a failed download, which may have transferred gigabytes.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(60);

pub(super) struct AutoRestore {
    pub cluster: Cluster,
    pub repository: Repository,
    pub directory: PathBuf,
    /// The configured time without a heartbeat, from `SLIMCLUSTER_BACKUP_RESTORE_AFTER`.
    pub silence: Duration,
    /// The number of nodes that a bootstrap needs.
    pub founders: usize,
    /// The last reported reason to wait, so that each is logged once.
    pub reported: RefCell<String>,
}

impl AutoRestore {
    /// Returns the downloaded data, which is not yet committed to the data directory, or `None` if the target has no
    /// backup.
    pub async fn until_restored(&self) -> Option<StagedRestore> {
        loop {
            match self.attempt().await {
                Ok(staged) => return staged,
                Err(error) => self.report(&error.to_string()),
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Each attempt measures the silence anew. The error that ended the last one may also have kept a running cluster
    /// from writing its heartbeat.
    async fn attempt(&self) -> Result<Option<StagedRestore>> {
        let AutoRestore { cluster, repository, .. } = self;
        let newest = self.newest().await;
        // `UNKNOWN` tells the other nodes that this one waits too, but has not opened a backup.
        let tag = if let Ok(Some(manifest)) = &newest { tag_of(manifest) } else { UNKNOWN };
        cluster.tag(TAG, tag).map_err(BackupError::local)?;
        let Some(manifest) = newest? else { return Ok(None) };

        let mut silence = HeartbeatWatch::start(repository).await?;
        let needed = silence.required_silence(self.silence);
        loop {
            sleep(POLL_INTERVAL).await;
            // Measure before the next read of the heartbeat, so that this read confirms the whole silence.
            let is_silent_long_enough = silence.is_silent_for(self.silence);
            let asked = Instant::now();
            let reason_to_wait = self.reason_to_wait(&manifest, &silence).await?;
            silence.discount_stall(asked);
            match reason_to_wait {
                None if is_silent_long_enough => break,
                // A zero duration asks for the minimum silence, a few missed heartbeats. Until then, keep the last
                // report. It may say that the cluster is running.
                _ if !silence.is_silent_for(Duration::ZERO) => {}
                None => self.report(&format!("a restore needs {needed:?} without a heartbeat of the cluster")),
                Some(reason_to_wait) => self.report(&reason_to_wait),
            }
        }

        let node = cluster.node_name();
        let staged = async {
            // Without a name and without an end, the plan reaches the latest state.
            let plan = repository.plan(None, None).await?;
            // This node has watched the members during the whole silence. So the restore is forced: the restored node
            // need not ask its seeds for the original cluster.
            let directory = self.directory.clone();
            let target = RestoreDestination { directory, node: node.to_owned(), cluster_id: None, is_forced: true };
            let progress = |done: u64, total: u64| {
                // Report in steps of 10 %, because each new text is logged.
                let tenths = 10 * done / total.max(1);
                self.report(&format!(
                    "it downloads the backup {}, and has {} % of it",
                    plan.manifest.name,
                    10 * tenths
                ));
            };
            progress(0, 0);
            stage(repository, &plan, target, progress).await
        };
        let staged = staged.await;
        if let Err(error) = &staged {
            self.report(&error.to_string());
            sleep(RETRY_DELAY_MAX.min(self.silence)).await;
        }
        let (staged, reached) = staged?;
        // The download may have taken hours, so check all conditions again.
        self.check_conditions(&manifest, &silence).await?;
        // Claim the target with a heartbeat. If another group of empty nodes does the same, the later claim replaces
        // the earlier one, and the earlier group gives up.
        let pause = Heartbeat::interval(Some(self.silence));
        // `staged.uuid()` is the new uuid of the restored cluster. `None` leaves out the hash of a leader's address.
        let claim = Heartbeat::write(repository, staged.uuid().0, node, None, pause).await?;
        sleep(pause).await;
        self.check_conditions(&manifest, &claim).await?;
        let (name, date) = (reached.name, Date::from(reached.time));
        log!(WARN, node, "the cluster comes back from the backup {name}, to {date}; later writes are lost");
        Ok(Some(staged))
    }

    async fn newest(&self) -> Result<Option<Manifest>> {
        if has_no_backup(&self.repository).await? {
            return Ok(None);
        }
        // `None` selects the newest backup.
        let manifest = self.repository.find(None).await?;
        let theirs = &manifest.origin.cluster_id;
        if theirs != self.cluster.cluster_id() {
            let target = &self.repository.address;
            return Err(BackupError::Refused(format!(
                "{target} belongs to the cluster {theirs:?}: name another target"
            )));
        }
        Ok(Some(manifest))
    }

    async fn check_conditions(&self, manifest: &Manifest, silence: &HeartbeatWatch) -> Result<()> {
        self.reason_to_wait(manifest, silence)
            .await?
            .map_or(Ok(()), |reason_to_wait| Err(BackupError::Refused(reason_to_wait)))
    }

    /// Returns why this node must still wait for other members. Fails if the heartbeat or the newest backup has
    /// changed.
    async fn reason_to_wait(&self, manifest: &Manifest, silence: &HeartbeatWatch) -> Result<Option<String>> {
        let newest = self.repository.backup_or_base_names().await?.pop();
        silence.check_still_silent(&self.repository).await?;
        if newest.is_none_or(|newest| newest.as_str() != manifest.name) {
            return Err(BackupError::Refused(format!(
                "{} is no longer the newest backup, so the automatic restore starts over",
                manifest.name
            )));
        }
        let members = self.cluster.other_members();
        let present = members.iter().filter(|member| member.is_present());
        let present: Vec<_> = present
            .map(|member| PresentMember { name: &member.name, tag: member.tags.get(TAG).map(String::as_str) })
            .collect();
        // The cluster may have grown since it was founded.
        let needed = self.founders.max(manifest.origin.voters / 2 + 1);
        Ok(choice::reason_to_wait(self.cluster.node_name(), tag_of(manifest), &present, needed))
    }

    pub fn report(&self, reason: &str) {
        if self.reported.replace(reason.to_owned()) != reason {
            let text = format!("this node has no data, and waits: {reason}");
            log!(INFO, node = self.cluster.node_name(), "{text}");
            self.cluster.report_problem(ProblemKind::Restoring, Some(text));
        }
    }
}

pub(super) async fn has_no_backup(repository: &Repository) -> Result<bool> {
    let is_empty = repository.backup_or_base_names().await?.is_empty();
    if is_empty {
        log!(WARN, "{} has no backup, so this node may found an empty cluster", repository.address);
    }
    Ok(is_empty)
}

/// The tag value for a backup: only the random end of its name, because all tags of a node share 256 bytes.
fn tag_of(manifest: &Manifest) -> &str {
    manifest.name.rsplit('-').next().unwrap_or_default()
}

impl Drop for AutoRestore {
    fn drop(&mut self) {
        self.cluster.report_problem(ProblemKind::Restoring, None);
        // A node that has joined has data, so an empty value removes its tag. The tag of the node that restores stays
        // until its restart.
        if super::startup::has_joined(&self.cluster.status()) {
            let _ = self.cluster.tag(TAG, "");
        }
    }
}
