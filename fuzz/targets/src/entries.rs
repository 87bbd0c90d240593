//! Targets for the payloads of log entries that are not commands.

use std::collections::BTreeSet;
use std::fmt::Debug;

use bytes::Bytes;
use slimcluster_core::base::types::COUNTER_MAX;
use slimcluster_core::log::configuration::Configuration;
use slimcluster_core::machine::{MachineEntry, SessionEntry};

use crate::allocations;

/// Checks an entry that opens or closes a session.
pub fn session(bytes: &[u8]) {
    let decoded = judge(bytes, |bytes| SessionEntry::decode(bytes).ok(), SessionEntry::encode);
    if let Some(SessionEntry::Open { generation, .. }) = decoded {
        assert!(generation.0 <= COUNTER_MAX);
    }
}

/// Checks an entry that gives a state machine its id.
pub fn machine(bytes: &[u8]) {
    let decoded = judge(bytes, |bytes| MachineEntry::decode(bytes).ok(), MachineEntry::encode);
    assert!(decoded.is_none_or(|entry| !entry.name.is_empty()));
}

pub fn configuration(bytes: &[u8]) {
    let decoded = judge(bytes, |bytes| Configuration::decode(bytes).ok(), Configuration::encode);
    let Some(configuration) = decoded else { return };
    assert!(configuration.nodes().is_sorted_by(|a, b| a.id < b.id));
    assert!(configuration.voters().next().is_some());
    assert!(configuration.is_joint() || configuration.outgoing_voters().next().is_none());
    for node in configuration.nodes() {
        assert_eq!(configuration.get(node.id), Some(node));
    }
    // A node that lost its disk has the name of the voter that it replaces. But no majority may count a name twice.
    for voters in [Vec::from_iter(configuration.voters()), Vec::from_iter(configuration.outgoing_voters())] {
        let names: BTreeSet<_> = voters.iter().filter_map(|id| configuration.get(*id)).map(|node| &node.name).collect();
        assert_eq!(names.len(), voters.len());
    }
}

/// Checks that a decoded value stays the same if it is encoded and decoded again.
fn judge<T: PartialEq + Debug>(
    bytes: &[u8],
    decode: impl Fn(&[u8]) -> Option<T>,
    encode: impl Fn(&T) -> Bytes,
) -> Option<T> {
    // An empty message in a list takes two bytes of input, but far more memory. Vectors also grow by doubling.
    let value = allocations::within(1_024 + 128 * bytes.len(), "decoding a payload", || decode(bytes))?;
    let encoded = encode(&value);
    let again = decode(&encoded).expect("own bytes decode");
    assert_eq!(again, value);
    assert_eq!(encode(&again), encoded);
    Some(value)
}
