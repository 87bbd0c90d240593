//! A second judge of the histories. `porcupine-rs` has its own search, and gets only what the clients have seen.

use porcupine_rs::{Model, Operation, check_operations};
use slimcluster_sim::checkers::linearizability::{KeyAnswer, KeyCall, Model as _, Record};

use super::histories::{Holder, LockCall, OneLock};

pub fn accepts_key(records: &[Record<KeyCall, KeyAnswer>]) -> bool {
    accepts::<Key, _, _>(records)
}

pub fn accepts_lock(records: &[Record<LockCall, Option<u64>>]) -> bool {
    accepts::<Lock, _, _>(records)
}

/// A call without an answer may take effect after all others.
fn accepts<M: Model<Op = (I, Option<O>)>, I: Clone, O: Clone>(records: &[Record<I, O>]) -> bool {
    let operation = |record: &Record<I, O>| Operation::<M> {
        client_id: Some(record.client as u32),
        call_time: record.invoked as i64,
        return_time: record.answer.as_ref().map_or(i64::MAX, |(at, _)| *at as i64),
        op: (record.call.clone(), record.answer.clone().map(|(_, answer)| answer)),
        metadata: None,
    };
    check_operations(&records.iter().map(operation).collect::<Vec<_>>())
}

#[derive(Clone)]
struct Key;

/// The value of a key. After a write without an answer, `revision` is only the lowest one that it can have.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Stored {
    value: String,
    revision: u64,
    is_exact: bool,
}

impl Model for Key {
    type State = Option<Stored>;
    type Op = (KeyCall, Option<KeyAnswer>);
    type Metadata = ();

    fn init() -> Option<Stored> {
        None
    }

    fn step(state: &Option<Stored>, (call, answer): &Self::Op) -> (bool, Option<Stored>) {
        let last = state.as_ref().map(|stored| stored.revision);
        let may_be = |revision: Option<u64>| match state {
            Some(stored) if !stored.is_exact => revision >= last,
            _ => revision == last,
        };
        let seen = |revision| Some(Stored { revision: revision?, is_exact: true, ..state.clone()? });
        let seen = |revision: Option<u64>| (may_be(revision), seen(revision));
        match (call, answer) {
            (KeyCall::Get, Some(KeyAnswer::Found(found))) => {
                let (is_possible, state) = seen(found.as_ref().map(|(revision, _)| *revision));
                (
                    is_possible && state.as_ref().map(|stored| &stored.value) == found.as_ref().map(|(_, value)| value),
                    state,
                )
            }
            (KeyCall::Put { condition: Some(wanted), .. }, Some(KeyAnswer::Conflict(found))) if wanted != found => {
                seen(*found)
            }
            (KeyCall::Put { value, condition }, Some(KeyAnswer::Written(revision))) => {
                let stored = Stored { value: value.clone(), revision: *revision, is_exact: true };
                (condition.is_none_or(may_be) && Some(*revision) > last, Some(stored))
            }
            (KeyCall::Put { value, condition }, None) if condition.is_none_or(may_be) => {
                (true, Some(Stored { value: value.clone(), revision: last.unwrap_or(0) + 1, is_exact: false }))
            }
            _ => (answer.is_none(), state.clone()),
        }
    }
}

#[derive(Clone)]
struct Lock;

impl Model for Lock {
    type State = Holder;
    type Op = (LockCall, Option<Option<u64>>);
    type Metadata = ();

    fn init() -> Holder {
        OneLock.initial()
    }

    fn step(state: &Holder, (call, answer): &Self::Op) -> (bool, Holder) {
        OneLock.step(state, call, answer.as_ref()).map_or((false, *state), |next| (true, next))
    }
}

#[test]
fn a_stale_read_and_a_second_owner_are_refused() {
    let put = |value: &str| KeyCall::Put { value: value.to_owned(), condition: None };
    let history = |is_answered: bool, found: (u64, &str)| {
        let answer = Some((3, KeyAnswer::Written(7))).filter(|_| is_answered);
        accepts_key(&[
            Record { client: 1, call: put("old"), invoked: 0, answer: Some((1, KeyAnswer::Written(5))) },
            Record { client: 1, call: put("new"), invoked: 2, answer },
            Record {
                client: 2,
                call: KeyCall::Get,
                invoked: 4,
                answer: Some((5, KeyAnswer::Found(Some((found.0, found.1.to_owned()))))),
            },
        ])
    };
    assert!(history(true, (7, "new")) && history(false, (7, "new")) && history(false, (5, "old")));
    assert!(!history(true, (5, "old")) && !history(false, (5, "new")));
    let acquire =
        |owner| Record { client: owner, call: LockCall::Acquire { owner }, invoked: 0, answer: Some((1, Some(owner))) };
    assert!(accepts_lock(&[acquire(1)]) && !accepts_lock(&[acquire(1), acquire(2)]));
}
