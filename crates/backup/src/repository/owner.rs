//! Decides which cluster may write to a backup target.
//!
//! Two clusters in one target would expire each other's backups. They share no lock, so ownership works like a lease:
//! the owner is the cluster that made the newest backup, and its leader renews the *heartbeat*, an object in the
//! target. Any other cluster only reads.
//!
//! A new cluster may take an empty target, and a restored cluster the target of its *predecessor*, the cluster from
//! whose data it was restored or recovered:
//!
//! ```text
//! Waiting ── the heartbeat stays silent ──► Free ── own heartbeat ──► Claimed ── first backup ──► Owner
//!    └────── the heartbeat changes ──► Rival
//! ```
//!
//! A cloned cluster, on copies of the disks, has the same uuid as the original. [`HeartbeatWriter`] detects it by
//! heartbeats that the leader has not written itself. A cluster whose node addresses have all changed first watches the
//! heartbeat for 23 s, and writes nothing to the target if another cluster is still updating the heartbeat. A clone
//! that starts while the original is stopped, or uses the same addresses, may still take over the target.

use std::time::Duration;

use slimcluster::ClusterUuid;
use tokio::time::Instant;

use super::heartbeat::{Heartbeat, HeartbeatWatch, MISSED_HEARTBEATS};
use super::manifest::{Name, Origin, Series};
use super::objects::Repository;
use super::upload::CompletedBackup;
use crate::error::{BackupError, Result};

/// The number of unexpected heartbeats to tolerate. The last one of a former leader may arrive late, but no second one.
const FOREIGN_HEARTBEATS_MAX: u32 = 1;

/// The relation of a cluster to a target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Ownership {
    /// This cluster made the newest backup.
    Owner,
    /// The newest backup has this cluster's uuid, but is newer than the one that the cluster has *recorded* in its
    /// key-value store. Either a node failed before it recorded the backup, or a cloned cluster made it.
    Unrecorded,
    /// This cluster has no backup there yet, but wrote the last heartbeat.
    Claimed,
    /// No other cluster is alive there, so the leader may claim the target with a heartbeat.
    Free,
    /// The heartbeat of another cluster has not been silent for long enough.
    Waiting,
    /// Another cluster is alive: its node with this name has just written a heartbeat.
    Rival(String),
}

/// The result of [`OwnershipCheck::poll`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct TargetState {
    pub ownership: Ownership,
    /// The target lacks the recorded backup and all later ones, as after a lost mount.
    pub is_lost: bool,
}

/// Determines the [`Ownership`] of a cluster. Between calls, it remembers the heartbeat of another cluster, to measure
/// its silence.
#[derive(Default)]
pub(crate) struct OwnershipCheck {
    foreign_watch: Option<HeartbeatWatch>,
}

/// Writes the heartbeats of one leader, and detects a cloned cluster that writes them too.
pub(crate) struct HeartbeatWriter {
    began: Instant,
    /// The heartbeat that [`HeartbeatWriter::check_for_clone`] has read last.
    last_read: Option<HeartbeatWatch>,
    /// The heartbeat that [`HeartbeatWriter::beat`] has written last.
    last_written: Option<HeartbeatWatch>,
    /// The changes of the heartbeat that this node has seen, but not caused.
    foreign_heartbeats: u32,
}

impl OwnershipCheck {
    /// Reads the target. `recorded` is the last backup that the cluster `uuid` has recorded.
    pub async fn poll(
        &mut self,
        repository: &Repository,
        uuid: u128,
        recorded: Option<&CompletedBackup>,
    ) -> Result<TargetState> {
        // Take the watch, so that an error restarts the silence. The same outage may have blocked a running cluster.
        let earlier = self.foreign_watch.take();
        let names = repository.backup_or_base_names().await?;
        // The names may be those of base backups, which the shipped log is replayed from. They are not compared with
        // the record.
        let newest = names.last().filter(|name| name.series == Series::Backups);
        let last = recorded.and_then(|backup| Name::parse(Series::Backups, &backup.name));
        // Names sort by their numbers, and `None` sorts first. So a target without backups is lost too, if one is
        // recorded.
        let is_lost = newest < last.as_ref();
        // The usual case needs no download. `is_made_by` is false for the record that a restored cluster has inherited.
        if newest.is_some() && newest == last.as_ref() && recorded.is_some_and(|backup| backup.is_made_by(uuid)) {
            return Ok(TargetState { ownership: Ownership::Owner, is_lost: false });
        }
        if repository.has_made_newest(uuid, &names).await? {
            let ownership = if newest > last.as_ref() { Ownership::Unrecorded } else { Ownership::Owner };
            return Ok(TargetState { ownership, is_lost });
        }
        // The target is empty or belongs to a predecessor, so the heartbeat decides.
        let now = HeartbeatWatch::start(repository).await?;
        if now.uuid() == Some(uuid) {
            return Ok(TargetState { ownership: Ownership::Claimed, is_lost });
        }
        let (ownership, silence) = match earlier {
            Some(earlier) if !now.has_same_heartbeat(&earlier) => (Ownership::Rival(now.node()), now),
            // The first call, or an unchanged heartbeat. Keep the earlier watch, which has measured the silence so far.
            earlier => {
                let silence = earlier.unwrap_or(now);
                (if silence.is_cluster_gone() { Ownership::Free } else { Ownership::Waiting }, silence)
            }
        };
        self.foreign_watch = Some(silence);
        Ok(TargetState { ownership, is_lost })
    }
}

impl HeartbeatWriter {
    pub fn new() -> HeartbeatWriter {
        HeartbeatWriter { began: Instant::now(), last_read: None, last_written: None, foreign_heartbeats: 0 }
    }

    /// Checks for a cloned cluster before this node writes anything. Returns `None` if the node may go on.
    ///
    /// A clone has the same uuid, but usually other addresses. So if the last heartbeat comes from none of the address
    /// hashes in `members`, the node waits to see whether further heartbeats follow.
    pub async fn check_for_clone(&mut self, repository: &Repository, members: &[u32]) -> Result<Option<Ownership>> {
        let earlier = self.last_read.take();
        let now = HeartbeatWatch::start(repository).await?;
        self.foreign_heartbeats += u32::from(earlier.as_ref().is_some_and(|it| !now.has_same_heartbeat(it)));
        // Keep the earlier watch while the heartbeat is unchanged, because it measures the silence.
        let last_read = self.last_read.insert(earlier.filter(|it| now.has_same_heartbeat(it)).unwrap_or(now));
        // The last writer is a member, or has been silent for long enough. So forget the changes counted so far.
        if !last_read.may_have_foreign_writer(members) {
            *self = HeartbeatWriter::new();
            return Ok(None);
        }
        Ok(Some(if self.foreign_heartbeats > FOREIGN_HEARTBEATS_MAX {
            Ownership::Rival(last_read.node())
        } else {
            Ownership::Waiting
        }))
    }

    /// The store's refusal to overwrite the previous heartbeat. The last one is then in a fallback object.
    pub fn refusal(&self) -> Option<&BackupError> {
        self.last_written.as_ref()?.refusal.as_ref()
    }

    /// Writes a heartbeat. `address` is a hash of this node's address, and `pause` the heartbeat interval. Returns the
    /// name of a node instead, if a cloned cluster writes heartbeats too.
    ///
    /// A clone may even have the same addresses. So during its first intervals, a new leader checks that nobody has
    /// replaced its previous heartbeat.
    pub async fn beat(
        &mut self,
        repository: &Repository,
        uuid: u128,
        node: &str,
        address: Option<u32>,
        pause: Duration,
    ) -> Result<Option<String>> {
        let is_new_leader = self.began.elapsed() < MISSED_HEARTBEATS * pause;
        if let Some(last) = self.last_written.take()
            && is_new_leader
        {
            let now = HeartbeatWatch::start(repository).await?;
            // A clone has the same uuid. `poll` detects the heartbeats of other clusters.
            self.foreign_heartbeats += u32::from(!now.has_same_heartbeat(&last) && now.uuid() == Some(uuid));
            if self.foreign_heartbeats > FOREIGN_HEARTBEATS_MAX {
                return Ok(Some(now.node()));
            }
        }
        self.last_written = Some(Heartbeat::write(repository, uuid, node, address, pause).await?);
        Ok(None)
    }
}

impl Repository {
    /// Fails unless this cluster may write. The newest backup must open with its keys.
    pub async fn check_owner(&self, uuid: u128) -> Result<()> {
        // `None` leaves the record out. It only tells `Owner` from `Unrecorded`, and both may write.
        match OwnershipCheck::default().poll(self, uuid, None).await?.ownership {
            Ownership::Owner | Ownership::Unrecorded | Ownership::Claimed => Ok(()),
            _ => Err(BackupError::Refused(format!(
                "{} lacks the heartbeat of this cluster: check that no other cluster uses that backup target",
                self.address
            ))),
        }
    }

    /// Whether the cluster `own` made the newest undamaged backup. Returns false if a predecessor made it, or there is
    /// none. Fails if any other cluster made it.
    async fn has_made_newest(&self, own: u128, names: &[Name]) -> Result<bool> {
        for name in names.iter().rev() {
            let Origin { uuid, cluster_id, .. } = match self.manifest(name).await {
                Err(BackupError::Damaged(_)) => continue,
                read => read?.0.origin,
            };
            let [own, theirs] = [own, uuid].map(ClusterUuid);
            // `a.succeeds(b)` means that the cluster `a` was restored or recovered from `b`, or is a later copy of the
            // same original.
            let problem = if theirs == own || own.succeeds(theirs) {
                return Ok(theirs == own);
            } else if theirs.succeeds(own) {
                "a restored copy of this cluster: stop that copy and delete its backups".to_owned()
            } else {
                format!("another cluster, named {cluster_id:?}: restore it if this one has lost its data")
            };
            let address = &self.address;
            return Err(BackupError::Refused(format!(
                "{address} has the backup {name} of {problem}, or name another target"
            )));
        }
        Ok(false)
    }
}
