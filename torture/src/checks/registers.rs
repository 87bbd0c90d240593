//! The checks of both stores of keys. The simulator's checker searches for an order that explains each key's answers.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use slimcluster_sim::checkers::linearizability::{History, Model, check};
use torture_node::{Access, Call, Entry, Outcome, Store};

/// Limits the time and the memory of one search. A search that reaches it fails the run.
const STEPS_MAX: u64 = 2_000_000;

struct Register;

impl Model for Register {
    type State = Option<u32>;
    /// A call includes its answer.
    type Input = Call;
    type Output = ();

    /// An unknown write counts as returned when a watch reports it.
    const HAS_LATE_RETURNS: bool = true;

    fn initial(&self) -> Option<u32> {
        None
    }

    fn step(&self, state: &Option<u32>, call: &Call, _: Option<&()>) -> Option<Option<u32>> {
        match *call {
            Call::Read(found) if found == *state => Some(found),
            Call::Swap(expected, value) if expected == *state => Some(Some(value)),
            Call::Write(value) => Some(Some(value)),
            Call::Read(_) | Call::Swap(..) => None,
        }
    }

    fn is_read(&self, call: &Call) -> bool {
        matches!(call, Call::Read(_))
    }
}

pub fn linearizable(history: &[Entry]) -> Option<String> {
    let mut watched_at = BTreeMap::new();
    let mut restores = Vec::new();
    for entry in history {
        match entry {
            Entry::Watched { changes, at, .. } => watched_at.extend(changes.iter().map(|&(_, value)| (value, *at))),
            Entry::Restored { at, .. } => restores.push(*at),
            _ => {}
        }
    }
    let mut seen = values_read(history);
    seen.extend(watched_at.keys());
    // A swap that took effect has seen an earlier write.
    let mut latest_first: Vec<&Access> = accesses(history).collect();
    latest_first.sort_by_key(|access| Reverse(access.time.start));
    let mut keys = BTreeMap::<_, History<Call, ()>>::new();
    for access in latest_first {
        let end = match (&access.outcome, written(access)) {
            (Outcome::Committed, _) => Some(&access.time.end),
            // An unknown write that no client has seen fits after all other calls, and would only widen the search.
            (Outcome::Unknown(_), Some(value)) if seen.contains(&value) => {
                watched_at.get(&value).or(restores.iter().find(|at| **at > access.time.start))
            }
            _ => continue,
        };
        if let Call::Swap(expected, _) = access.call {
            seen.extend(expected);
        }
        let calls = keys.entry((access.store, access.key)).or_default();
        let call = calls.invoke(0, access.call, access.time.start.as_nanos() as u64);
        calls.returned(call, (), end.map_or(u64::MAX, |end| end.as_nanos() as u64));
    }
    keys.iter_mut().find_map(|(key, calls)| {
        let failure = check(&Register, calls, &[], STEPS_MAX).err()?;
        Some(format!("no order explains the answers about {key:?}: {failure}"))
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
        let &Entry::Watched { store, mut after, ref changes, .. } = entry else { return None };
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

/// The last revision of each store from `before` a restore that a client has read `after` it.
pub fn survivors(before: &[Entry], after: &[Entry]) -> BTreeMap<Store, u64> {
    let read = values_read(after);
    let writes = accesses(before).filter(|it| written(it).is_some_and(|value| read.contains(&value)));
    let sorted: BTreeSet<(Store, u64)> = writes.filter_map(|it| Some((it.store, it.revision?))).collect();
    sorted.into_iter().collect()
}

fn values_read(history: &[Entry]) -> BTreeSet<u32> {
    let value = |access: &Access| match access.call {
        Call::Read(value) if access.outcome == Outcome::Committed => value,
        _ => None,
    };
    accesses(history).filter_map(value).collect()
}

pub fn accesses(history: &[Entry]) -> impl Iterator<Item = &Access> {
    history.iter().filter_map(|entry| if let Entry::Access(access) = entry { Some(access) } else { None })
}

pub fn written(access: &Access) -> Option<u32> {
    match access.call {
        Call::Read(_) => None,
        Call::Write(value) | Call::Swap(_, value) => Some(value),
    }
}
