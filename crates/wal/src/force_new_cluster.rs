//! Disaster recovery: starts a new cluster from the data of one node, after the majority is lost permanently (rule 46).
//! `slimcluster recover` and the restore of a backup use this.
//!
//! The node gets a new id, a new cluster uuid and a term above all earlier ones. A configuration entry makes it the
//! only voter. The new uuid keeps the nodes of the old cluster from mixing with the new one.

use std::sync::Arc;

use slimcluster_core::bootstrap::founding_uuid;
use slimcluster_core::coordination::time_of_recovery;
use slimcluster_core::log::configuration::{ConfiguredNode, Standing};
use slimcluster_core::log::recovery::{mark_of, next_base};
use slimcluster_core::log::storage::{Identity, Phase, Write};
use slimcluster_core::machine::disk::DiskError;
use slimcluster_core::{
    ClusterUuid, Durability, GroupId, HardState, NodeId, Run, RunHeader, RunKind, Term, WallTime, WriteSeq,
};

use crate::stores::{self, Stores};
use crate::{Disk, StateOnDisk, Wal, WalError};

#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    #[error(transparent)]
    Store(#[from] WalError),
    #[error(transparent)]
    State(#[from] DiskError),
}

/// Like [`make_only_voter`], for a surviving node whose on-disk state machines have these `states`. The caller must
/// refuse the recovery if one of them is [`Flawed`](crate::Agreement::Flawed), which means that it disagrees with the
/// log.
///
/// The states are prepared first: each one records where the log ends, or is set aside if the log can rebuild it. After
/// a crash in between, they still work in the old cluster.
pub fn recover(
    wal: &mut Wal,
    states: &[StateOnDisk],
    id: NodeId,
    name: &str,
    now: WallTime,
) -> Result<ClusterUuid, RecoverError> {
    let term = next_term(wal, now);
    states.iter().try_for_each(|state| state.prepare(wal.parts.log.last(), term))?;
    // `false`: the node does not ask first whether the old cluster still has a leader.
    Ok(become_only_voter(wal, term, id, name, now, false)?)
}

/// Makes the node of this store the only voter of a cluster with a new uuid, and returns the uuid. All entries of the
/// log will be committed. The node takes the random `id`, because the store may be a copy whose original returns.
///
/// The uuid becomes durable first. So after a crash, the old cluster never has two sets of voters.
pub fn make_only_voter(wal: &mut Wal, id: NodeId, name: &str, now: WallTime) -> Result<ClusterUuid, WalError> {
    // `false`: the node does not ask first whether the old cluster still has a leader.
    become_only_voter(wal, next_term(wal, now), id, name, now, false)
}

/// Like [`make_only_voter`], but the node first asks its seeds, and stops if the former cluster has a leader.
pub fn make_only_voter_unless_led(
    wal: &mut Wal,
    id: NodeId,
    name: &str,
    now: WallTime,
) -> Result<ClusterUuid, WalError> {
    become_only_voter(wal, next_term(wal, now), id, name, now, true)
}

/// A term above those of all lost elections, derived from the date. So the term of an on-disk state's last command
/// tells whether that command is from before the recovery. `next_base` returns a number above both its argument and the
/// count that the wall clock gives.
fn next_term(wal: &Wal, now: WallTime) -> Term {
    Term(next_base(wal.parts.hard_state.state().term.max(wal.parts.log.last().term).0, now))
}

/// Writes the new identity, the term and the configuration. With `asks_first`, the node must check at its start that
/// the old cluster has no leader.
fn become_only_voter(
    wal: &mut Wal,
    term: Term,
    id: NodeId,
    name: &str,
    now: WallTime,
    asks_first: bool,
) -> Result<ClusterUuid, WalError> {
    let identity = wal.parts.identity.clone();
    let log = &wal.parts.log;
    let Phase::Formed { uuid, founders } = identity.phase else {
        return Err(WalError::NoStore { directory: wal.parts.directory.path() });
    };
    // This term has no election, so its vote is free to store `asks_first`: a vote for a made-up id, which is derived
    // from the old uuid.
    let vote = if asks_first { Some(mark_of(uuid)) } else { None };
    // The new uuid combines the cluster's first uuid, the time in seconds and a random number. So nodes can tell which
    // of two recovered clusters is the later one.
    let time = time_of_recovery(now.0 / 1_000_000);
    // The low bits of the node's random id serve as the random number.
    let uuid = uuid.recovered(founding_uuid(&identity.cluster_id, &founders), time, id.0 as u32);
    let name = name.to_owned();
    let voter = ConfiguredNode { id, name, durability: Durability::Fsync, standing: Standing::Voter };
    let configuration = log.configuration_at(log.last().index).edited(|nodes| *nodes = vec![voter]);
    let configuration = configuration.map_err(|error| WalError::Invariant(error.to_string()))?;
    // The new entry continues the log: its index, its log time and its hash chain.
    let header = RunHeader {
        first: log.last().index.next(),
        log_time: log.log_time(),
        wall_time: now,
        chain: log.chain(),
        ..RunHeader::unplaced(GroupId::DEFAULT, RunKind::Configuration, term)
    };
    // Any other store in the directory would still belong to the old cluster.
    let own = &wal.parts.directory;
    Stores::of(own)?.in_use.iter().filter(|other| other.store != own.store).try_for_each(stores::give_up)?;
    wal.write(&[Write {
        // The log's writer does not use this number. It only matters to the core of a running node.
        seq: WriteSeq(1),
        group: GroupId::DEFAULT,
        identity: Some(Identity { node: id, phase: Phase::Formed { uuid, founders }, ..identity }),
        hard_state: Some(HardState { term, vote }),
        begins_after: None,
        runs: vec![Run::single(header, configuration.encode())],
    }])?;
    // Append an empty batch, so that later damage to the new entry does not look like a torn write.
    wal.idle()?;
    Ok(uuid)
}

/// Moves all data of a directory into folders named `given-up-N`, so that its node starts as a new one. Nothing is
/// deleted.
pub fn give_up(disk: Arc<dyn Disk>) -> Result<(), WalError> {
    Stores::lock(disk)?.in_use.iter().try_for_each(stores::give_up)
}
