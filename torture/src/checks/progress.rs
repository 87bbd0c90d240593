//! Checks that every service works.

use std::collections::BTreeSet;

use torture_node::{Access, Call, Entry, LOCKS, Outcome, SHARDS, Store, Way};

use super::registers::{accesses, written};
use crate::{NODES, Result};

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Success {
    Commit(Way, usize),
    Write(Store, usize),
    Read(Store, usize),
    Push(usize),
    Lock(usize),
    Shard(usize),
    /// One lock or shard, on any node.
    Subject(String),
    Watch(Store),
    Job,
}

pub fn progress(history: &[Entry], ways: &[Way], victims: &[usize]) -> Result<()> {
    use Success::*;
    let mut missing = BTreeSet::from([Watch(Store::Keys), Watch(Store::Etcd), Job]);
    for node in (0..NODES).filter(|node| !victims.contains(node)) {
        missing.extend(ways.iter().map(|&way| Commit(way, node)));
        missing.extend([Write(Store::Keys, node), Write(Store::Etcd, node), Push(node), Lock(node), Shard(node)]);
        missing.extend([Read(Store::Keys, node), Read(Store::Etcd, node)]);
    }
    if victims.is_empty() {
        missing.extend(LOCKS.map(str::to_owned).map(Subject));
        missing.extend((0..SHARDS).map(|number| Subject(format!("shard-{number}"))));
    }
    let fresh: BTreeSet<u32> = accesses(history).filter_map(written).collect();
    for entry in history {
        if let Entry::Fenced { subject, .. } = entry {
            missing.remove(&Subject(subject.clone()));
        }
        missing.remove(&match *entry {
            Entry::Transaction(way, ref it) if it.outcome == Outcome::Committed && it.writes() => Commit(way, it.node),
            Entry::Access(Access { store, node, revision: Some(_), .. }) => Write(store, node),
            Entry::Access(Access { store, node, call: Call::Read(_), .. }) => Read(store, node),
            Entry::Pushed { node, outcome: Outcome::Committed, .. } => Push(node),
            Entry::Fenced { node, ref subject, .. } if subject.starts_with("lock") => Lock(node),
            Entry::Fenced { node, .. } => Shard(node),
            Entry::Watched { store, ref changes, .. } if changes.iter().any(|(_, value)| fresh.contains(value)) => {
                Watch(store)
            }
            Entry::Ran { .. } => Job,
            _ => continue,
        });
    }
    if missing.is_empty() { Ok(()) } else { Err(format!("these services do not work: {missing:?}").into()) }
}
