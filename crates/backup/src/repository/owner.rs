//! A target has one living owner: the cluster of its newest backup. Any other cluster only reads.
//!
//! A new cluster may take an empty target, and a restored one that of its predecessor. Either needs a silent heartbeat,
//! and then writes its own.

use std::time::Duration;

use slimcluster::ClusterUuid;
use tokio::time::Instant;

use super::heartbeat::{Heartbeat, MISSED, Silence};
use super::manifest::{Name, Origin, Series};
use super::objects::Repository;
use super::upload::Made;
use crate::error::{BackupError, Result};

/// The last heartbeat of a former leader may arrive late, but no second one.
const STRANGERS_MAX: u32 = 1;

/// The relation of a cluster to a target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    /// It has recorded the newest backup.
    Owner,
    /// It has made the newest backup without a record, or a cluster on copies of its disks has.
    Unrecorded,
    /// It has no backup there yet, but the heartbeat is its own.
    Claimed,
    /// Its leader may write a heartbeat.
    Free,
    /// The heartbeat of another cluster has not been silent for long enough.
    Waiting,
    /// This node of another cluster has just written a heartbeat.
    Rival(String),
}

/// The heartbeat of the owner, as one node has seen it.
#[derive(Default)]
pub(crate) struct Claim {
    of_others: Option<Silence>,
}

/// The heartbeats of one leader.
pub(crate) struct Pulse {
    began: Instant,
    heard: Option<Silence>,
    last: Option<Silence>,
    strangers: u32,
}

impl Claim {
    /// Also returns whether the target lacks the `recorded` backup and all later ones, as after a lost mount.
    pub async fn look(
        &mut self,
        repository: &Repository,
        uuid: u128,
        recorded: Option<&Made>,
    ) -> Result<(Standing, bool)> {
        // The silence begins anew after an error, because a living cluster may have met the same one.
        let earlier = self.of_others.take();
        let names = repository.any_names().await?;
        let newest = names.last().filter(|name| name.series == Series::Backups);
        let last = recorded.and_then(|made| Name::parse(Series::Backups, &made.name));
        let is_lost = newest < last.as_ref();
        if newest.is_some() && newest == last.as_ref() && recorded.is_some_and(|made| made.is_of(uuid)) {
            return Ok((Standing::Owner, false));
        }
        if repository.has_made_newest(uuid, &names).await? {
            return Ok((if newest > last.as_ref() { Standing::Unrecorded } else { Standing::Owner }, is_lost));
        }
        let now = Silence::begin(repository).await?;
        if now.uuid() == Some(uuid) {
            return Ok((Standing::Claimed, is_lost));
        }
        let (standing, silence) = match earlier {
            Some(earlier) if !now.continues(&earlier) => (Standing::Rival(now.node()), now),
            earlier => {
                let silence = earlier.unwrap_or(now);
                (if silence.proves_loss() { Standing::Free } else { Standing::Waiting }, silence)
            }
        };
        self.of_others = Some(silence);
        Ok((standing, is_lost))
    }
}

impl Pulse {
    pub fn new() -> Pulse {
        Pulse { began: Instant::now(), heard: None, last: None, strangers: 0 }
    }

    /// A cluster on copied disks has the same uuid. So a node writes nothing while the last heartbeat is from none of
    /// the `members`, and may get a successor. Returns `None` if it may go on.
    pub async fn listen(&mut self, repository: &Repository, members: &[u32]) -> Result<Option<Standing>> {
        let earlier = self.heard.take();
        let now = Silence::begin(repository).await?;
        self.strangers += u32::from(earlier.as_ref().is_some_and(|it| !now.continues(it)));
        let heard = self.heard.insert(earlier.filter(|it| now.continues(it)).unwrap_or(now));
        if !heard.awaits_stranger(members) {
            *self = Pulse::new();
            return Ok(None);
        }
        Ok(Some(if self.strangers > STRANGERS_MAX { Standing::Rival(heard.node()) } else { Standing::Waiting }))
    }

    /// Why older releases cannot see the last heartbeat.
    pub fn refusal(&self) -> Option<&BackupError> {
        self.last.as_ref()?.refusal.as_ref()
    }

    /// Writes a heartbeat, or returns the node of another cluster that does.
    ///
    /// A copy may even have the same addresses. So a new leader first looks whether its heartbeats stay.
    pub async fn beat(
        &mut self,
        repository: &Repository,
        uuid: u128,
        node: &str,
        address: Option<u32>,
        pause: Duration,
    ) -> Result<Option<String>> {
        if let Some(last) = self.last.take().filter(|_| self.began.elapsed() < MISSED * pause) {
            let now = Silence::begin(repository).await?;
            self.strangers += u32::from(!now.continues(&last) && now.uuid() == Some(uuid));
            if self.strangers > STRANGERS_MAX {
                return Ok(Some(now.node()));
            }
        }
        self.last = Some(Heartbeat::write(repository, uuid, node, address, pause).await?);
        Ok(None)
    }
}

impl Repository {
    /// Fails unless this cluster may write. The newest backup must open with its keys.
    pub async fn check_owner(&self, uuid: u128) -> Result<()> {
        match Claim::default().look(self, uuid, None).await?.0 {
            Standing::Owner | Standing::Unrecorded | Standing::Claimed => Ok(()),
            _ => Err(BackupError::Refused(format!("{} lacks the heartbeat of this cluster", self.address))),
        }
    }

    /// Returns false if a predecessor has made it, or there is none. Refuses the target of any other cluster.
    async fn has_made_newest(&self, own: u128, names: &[Name]) -> Result<bool> {
        for name in names.iter().rev() {
            let Origin { uuid, cluster_id, .. } = match self.manifest(name).await {
                Err(BackupError::Damaged(_)) => continue,
                read => read?.0.origin,
            };
            let [own, theirs] = [own, uuid].map(ClusterUuid);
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
