//! Begins a cluster anew from one store, after its quorum is gone permanently (rule 46).

use std::sync::Arc;

use slimcluster_core::node::bootstrap::founding_uuid;
use slimcluster_core::raft::{ConfiguredNode, Standing};
use slimcluster_core::storage::{Identity, Phase, Write};
use slimcluster_core::{ClusterUuid, Durability, GroupId, HardState, Run, RunHeader, RunKind, WallTime, WriteSeq};

use crate::device::Directory;
use crate::mutants::Planted;
use crate::stores::{self, Stores};
use crate::{Disk, Wal, WalError};

/// Makes the node of this store the only voter of a cluster with a new uuid, and returns the uuid. All entries of the
/// log will be committed.
///
/// The uuid becomes durable first. So after a crash, the old cluster never has two sets of voters.
pub fn make_only_voter(wal: &mut Wal, name: &str, now: WallTime, random: u32) -> Result<ClusterUuid, WalError> {
    let (identity, log) = (wal.parts.identity.clone(), &wal.parts.log);
    let Phase::Formed { uuid, founders } = identity.phase else {
        return Err(WalError::NoStore { directory: wal.parts.directory.path() });
    };
    let uuid = uuid.recovered(founding_uuid(&identity.cluster_id, &founders), now.0 / 1_000_000, random);
    let (id, name) = (identity.node, name.to_owned());
    let voter = ConfiguredNode { id, name, durability: Durability::Fsync, standing: Standing::Voter };
    let configuration = log.configuration_at(log.last().index).edited(|nodes| *nodes = vec![voter]);
    let configuration = configuration.map_err(|error| WalError::Invariant(error.to_string()))?;
    let term = wal.parts.hard_state.state().term.max(log.last().term).next();
    let header = RunHeader {
        first: log.last().index.next(),
        log_time: log.log_time(),
        wall_time: now,
        chain: log.chain(),
        ..RunHeader::unplaced(GroupId::DEFAULT, RunKind::Configuration, term)
    };
    wal.write(&[Write {
        seq: WriteSeq(1),
        group: GroupId::DEFAULT,
        identity: Some(Identity { phase: Phase::Formed { uuid, founders }, ..identity }),
        hard_state: Some(HardState { term, vote: None }),
        begins_after: None,
        runs: vec![Run::single(header, configuration.encode())],
    }])?;
    wal.idle()?;
    Ok(uuid)
}

/// Moves every store of a directory into a folder, so that its node begins as a new one.
pub fn give_up(disk: Arc<dyn Disk>) -> Result<(), WalError> {
    let directory = Directory::new(disk, Planted::default());
    directory.lock()?;
    Stores::of(&directory)?.in_use.iter().try_for_each(stores::give_up)
}
