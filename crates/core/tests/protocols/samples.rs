//! Values that many tests need, and the comparison with golden files.

use std::net::SocketAddr;
use std::time::Duration;

use slimcluster_core::base::types::StoreId;
use slimcluster_core::log::configuration::{Configuration, ConfiguredNode, Standing};
use slimcluster_core::log::storage::{Identity, Phase};
use slimcluster_core::swim::{Incarnation, Key, Meta, Record, Update};
use slimcluster_core::{
    Block, ClusterUuid, Durability, Generation, GroupId, Index, LogTime, MachineId, NodeId, Run, RunHeader, RunKind,
    SessionId, Term, WallTime,
};

pub const CLUSTER: &str = "sample";
pub const UUID: ClusterUuid = ClusterUuid(0xc1);

pub fn address(node: u8) -> SocketAddr {
    ([10, 0, 0, node], 7_000).into()
}

pub fn identity(node: NodeId, phase: Phase) -> Identity {
    let (store, generation) = (StoreId(1), Generation(1));
    Identity { node, store, cluster_id: CLUSTER.to_owned(), generation, phase, abandoned: Vec::new() }
}

/// The cluster [`UUID`], formed by nodes 1 to `founders`.
pub fn formed_by(founders: u128) -> Phase {
    let voter = |id| ConfiguredNode {
        id: NodeId(id),
        name: format!("n{id}"),
        durability: Durability::Fsync,
        standing: Standing::Voter,
    };
    Phase::Formed { uuid: UUID, founders: Configuration::new((1..=founders).map(voter).collect()).unwrap() }
}

/// The update with which a member states that it is alive.
pub fn alive(id: u128, address: SocketAddr) -> Update {
    let record = Record {
        generation: Generation(1),
        version: 0,
        name: format!("n{id}"),
        address,
        meta: Meta { http: Some(format!("{}:8080", address.ip())), consensus: true, ..Meta::default() },
        restarting: None,
        cluster: None,
    };
    let key = Key::alive(Generation(1), Incarnation(0));
    Update { id: NodeId(id), key, record: Some(record), age: Duration::ZERO }
}

pub fn header(kind: RunKind, term: Term, first: Index, chain: u64) -> RunHeader {
    RunHeader {
        group: GroupId::DEFAULT,
        kind,
        codec: 1,
        command_version: 1,
        term,
        first,
        machine: MachineId(2),
        log_time: LogTime(0),
        wall_time: WallTime(0),
        chain,
    }
}

/// A run with the command `number` of session 2.
pub fn command(term: Term, first: Index, chain: u64, number: u64) -> Run {
    let block = Block { session: SessionId(2), first_number: number, count: 1, acked_below: 1 };
    Run::commands(header(RunKind::Command, term, first, chain), vec![block], [&b"add"[..]]).unwrap()
}

pub fn hex(bytes: &[u8]) -> String {
    hex::encode(bytes)
}

/// Compares with a file in `testvectors`, or rewrites it if `UPDATE_GOLDEN` is set.
pub fn assert_pinned(file: &str, text: &str) {
    let path = format!("{}/testvectors/{file}", env!("CARGO_MANIFEST_DIR"));
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(&path, text).unwrap();
    }
    let pinned = std::fs::read_to_string(&path).unwrap_or_default();
    let changed = text.lines().zip(pinned.lines()).find(|(ours, pinned)| ours != pinned);
    assert_eq!(changed, None, "if that is meant: UPDATE_GOLDEN=1 cargo test -p slimcluster-core");
    assert_eq!(text.lines().count(), pinned.lines().count());
}

/// Runs every golden script in a folder of `testscripts`, each with a new runner.
pub fn run_scripts<R: goldenscript::Runner>(folder: &str, new: impl Fn() -> R) {
    let folder = format!("{}/testscripts/{folder}", env!("CARGO_MANIFEST_DIR"));
    let mut scripts: Vec<_> = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    scripts.sort();
    assert!(!scripts.is_empty());
    for script in scripts {
        println!("{}", script.display());
        goldenscript::run(&mut new(), &script).unwrap();
    }
}

/// Each test must fail with its mutant.
#[cfg(feature = "mutants")]
pub fn assert_caught(cases: &[(slimcluster_core::base::mutants::Mutant, fn())]) {
    for (mutant, test) in cases {
        let _planted = slimcluster_core::base::mutants::plant(Some(*mutant));
        assert!(std::panic::catch_unwind(test).is_err(), "{mutant} survives");
    }
}
