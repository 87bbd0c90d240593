//! Small logs and stores for the tests of the checkers.

use bytes::Bytes;
use slimcluster_core::base::types::StoreId;
use slimcluster_core::log::configuration::{Configuration, ConfiguredNode, Standing};
use slimcluster_core::log::storage::{Identity, Phase, Write};
use slimcluster_core::machine::SessionEntry;
use slimcluster_core::{
    Block, ClusterUuid, Durability, Generation, GroupId, HardState, Index, LogTime, MachineId, NodeId, Run, RunHeader,
    RunKind, SessionId, Term, WallTime, WriteSeq,
};

use super::storage::Store;

pub const UUID: ClusterUuid = ClusterUuid(77);

/// A single entry. `chain` is the hash of the log before it.
pub fn run(first: u64, term: u64, chain: u64) -> Run {
    single(RunKind::Noop, first, term, chain, Bytes::new())
}

pub fn command(first: u64) -> Run {
    let header = RunHeader { machine: MachineId(3), ..header(RunKind::Command, first, 1, 0) };
    let block = Block { session: SessionId(2), first_number: 1, count: 1, acked_below: 1 };
    Run::commands(header, vec![block], [&b"add"[..]]).unwrap()
}

pub fn session(first: u64, node: NodeId, generation: u64) -> Run {
    let open = SessionEntry::Open { node, generation: Generation(generation) };
    single(RunKind::Session, first, 1, 0, open.encode())
}

fn single(kind: RunKind, first: u64, term: u64, chain: u64, payload: Bytes) -> Run {
    Run::single(header(kind, first, term, chain), payload)
}

pub fn header(kind: RunKind, first: u64, term: u64, chain: u64) -> RunHeader {
    RunHeader {
        group: GroupId::DEFAULT,
        kind,
        codec: 0,
        command_version: 0,
        term: Term(term),
        first: Index(first),
        machine: MachineId(0),
        log_time: LogTime(0),
        wall_time: WallTime(0),
        chain,
    }
}

/// Three voters.
pub fn founders() -> Configuration {
    configuration(&[(1, Standing::Voter), (2, Standing::Voter), (3, Standing::Voter)])
}

pub fn configuration(standings: &[(u128, Standing)]) -> Configuration {
    let node = |&(id, standing): &(u128, Standing)| {
        let name = format!("n{id}");
        let durability = Durability::Fsync;
        ConfiguredNode { id: NodeId(id), name, durability, standing }
    };
    Configuration::new(standings.iter().map(node).collect()).unwrap()
}

fn founding() -> Phase {
    Phase::Formed { uuid: UUID, founders: founders() }
}

/// The hash of the founding configuration, which is entry 1. The hash chain of entry 2 continues it.
pub fn base_chain() -> u64 {
    founding().founding_log(GroupId::DEFAULT).baseline().chain
}

pub fn identity(node: NodeId) -> Identity {
    Identity {
        node,
        store: StoreId(node.0),
        cluster_id: "sample".to_owned(),
        generation: Generation(1),
        phase: founding(),
        abandoned: Vec::new(),
    }
}

/// The store of a member with an empty log.
pub fn founded(node: NodeId) -> Store {
    let mut store = Store::default();
    put(&mut store, Write { identity: Some(identity(node)), ..empty() }, true);
    store
}

pub fn write(store: &mut Store, runs: &[Run], is_durable: bool) {
    put(store, Write { runs: runs.to_vec(), ..empty() }, is_durable);
}

pub fn vote(store: &mut Store, term: Term, vote: Option<NodeId>, is_durable: bool) {
    put(store, Write { hard_state: Some(HardState { term, vote }), ..empty() }, is_durable);
}

/// `is_durable`: this write and all before it become durable.
fn put(store: &mut Store, write: Write, is_durable: bool) {
    let seq = write.seq;
    store.on_write(&write).unwrap();
    if is_durable {
        store.on_written(seq).unwrap();
    }
}

fn empty() -> Write {
    Write {
        seq: WriteSeq(1),
        group: GroupId::DEFAULT,
        identity: None,
        hard_state: None,
        begins_after: None,
        runs: Vec::new(),
    }
}
