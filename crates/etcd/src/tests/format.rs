//! Logs and snapshots of users have these bytes, so every later build must read them. Never change the file.

use slimcluster::StateMachine;

use crate::store::{Command, Store};

/// Each kind of command with its reply, and the state after them.
type Stored = (Vec<(Command, <Store as StateMachine>::Reply)>, Store);

#[test]
fn stored_commands_replies_and_states_open_whole() {
    let bytes = std::fs::read(concat!(env!("CARGO_MANIFEST_DIR"), "/src/tests/store-1.msgpack")).unwrap();
    let stored: Stored = rmp_serde::from_slice(&bytes).unwrap();
    assert_eq!(rmp_serde::to_vec_named(&stored).unwrap(), bytes);
    let keys = stored.1.keys;
    let changes: Vec<_> = keys.changes_from(0).map(|it| (it.revision(), it.version(), it.key(), it.value())).collect();
    assert_eq!(changes, [(2, 1, &b"a"[..], &b"old"[..]), (3, 0, b"a", b""), (4, 1, b"a", b"new")]);
    assert_eq!(keys.of_lease(7).count(), 1);
}
