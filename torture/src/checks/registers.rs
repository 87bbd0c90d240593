//! The checks of both stores of keys. `porcupine-rs` searches for an order that explains the answers about each key.

use std::collections::{BTreeMap, BTreeSet};

use porcupine_rs::{CheckResult, Model, Operation, check_operations_timeout};
use torture_node::{Access, Call, Entry, Outcome, Store};

use crate::PATIENCE;

#[derive(Clone)]
struct Register;

impl Model for Register {
    type State = Option<u32>;
    type Op = Call;
    type Metadata = ();

    fn init() -> Option<u32> {
        None
    }

    fn step(state: &Option<u32>, call: &Call) -> (bool, Option<u32>) {
        match *call {
            Call::Read(found) => (found == *state, found),
            Call::Write(value) => (true, Some(value)),
            Call::Swap(expected, value) => (expected == *state, Some(value)),
        }
    }
}

pub fn linearizable(history: &[Entry]) -> Option<String> {
    let was_read = |access: &Access| match access.call {
        Call::Read(value) if access.outcome == Outcome::Committed => value,
        _ => None,
    };
    let seen: BTreeSet<u32> = accesses(history).filter_map(was_read).collect();
    let mut keys = BTreeMap::<_, Vec<Operation<Register>>>::new();
    for access in accesses(history) {
        let (op, return_time) = match (&access.outcome, written(access)) {
            (Outcome::Committed, _) => (access.call, access.time.end.as_nanos() as i64),
            // An unknown write that no client has read fits after all other calls, and would only widen the search.
            (Outcome::Unknown(_), Some(value)) if seen.contains(&value) => (Call::Write(value), i64::MAX),
            _ => continue,
        };
        let call_time = access.time.start.as_nanos() as i64;
        let operation = Operation { client_id: None, call_time, return_time, op, metadata: None };
        keys.entry((access.store, access.key)).or_default().push(operation);
    }
    keys.iter().find_map(|(key, operations)| match check_operations_timeout(operations, PATIENCE) {
        CheckResult::Ok => None,
        result => Some(format!("no order explains the answers about {key:?}: {result:?}")),
    })
}

/// This also holds across a restore.
pub fn revisions_rise(history: &[Entry]) -> Option<String> {
    [Store::Keys, Store::Etcd].into_iter().find_map(|store| {
        let mut writes: Vec<&Access> =
            accesses(history).filter(|it| it.store == store && it.revision.is_some()).collect();
        writes.sort_by_key(|write| write.revision);
        let mut latest = *writes.first()?;
        writes.windows(2).find_map(|pair| {
            latest = std::cmp::max_by_key(latest, pair[0], |write| write.time.start);
            let is_wrong = pair[0].revision == pair[1].revision || pair[1].time.end < latest.time.start;
            is_wrong.then(|| format!("the revision of {:?} does not fit that of {latest:?}", pair[1]))
        })
    })
}

/// A watch has each acknowledged write once and in order, and no refused one.
pub fn watches_are_whole(history: &[Entry]) -> Option<String> {
    let acknowledged: BTreeMap<(Store, u64), u32> =
        accesses(history).filter_map(|it| Some(((it.store, it.revision?), written(it)?))).collect();
    let mut unseen: BTreeSet<u32> =
        accesses(history).filter(|it| !matches!(it.outcome, Outcome::NotCommitted(_))).filter_map(written).collect();
    history.iter().find_map(|entry| {
        let &Entry::Watched { store, mut after, ref changes } = entry else { return None };
        changes.iter().find_map(|&(revision, value)| {
            let is_next = revision > after
                && unseen.remove(&value)
                && acknowledged
                    .range((store, after + 1)..=(store, revision))
                    .all(|it| it == (&(store, revision), &value));
            after = revision;
            (!is_next).then(|| format!("revision {revision} is not the next change: {entry:?}"))
        })
    })
}

fn accesses(history: &[Entry]) -> impl Iterator<Item = &Access> {
    history.iter().filter_map(|entry| if let Entry::Access(access) = entry { Some(access) } else { None })
}

fn written(access: &Access) -> Option<u32> {
    match access.call {
        Call::Read(_) => None,
        Call::Write(value) | Call::Swap(_, value) => Some(value),
    }
}
