//! The model of a key with conditional writes, and the check of its history.

use std::collections::BTreeMap;

use super::{History, Model, OperationId, check};

/// The present revision and value of a key.
pub type Found = Option<(u64, String)>;

#[derive(Clone, Debug, PartialEq)]
pub enum KeyCall {
    Get,
    Put {
        /// No other call writes the same value.
        value: String,
        /// The revision that the key must have.
        condition: Option<Option<u64>>,
    },
}

#[derive(Clone, Debug)]
pub enum KeyAnswer {
    Found(Found),
    Written(u64),
    Conflict(Option<u64>),
}

/// One call of a client, its time, and the answer with its time. A call without an answer may still take effect.
#[derive(Clone, Debug)]
pub struct Record<I, O> {
    pub client: u64,
    pub call: I,
    pub invoked: u64,
    pub answer: Option<(u64, O)>,
}

impl<I: Clone, O: Clone> Record<I, O> {
    pub fn history<'a>(records: impl IntoIterator<Item = &'a Self>) -> History<I, O>
    where
        Self: 'a,
    {
        let mut history = History::default();
        for Record { client, call, invoked, answer } in records {
            let id = history.invoke(*client, call.clone(), *invoked);
            if let Some((at, output)) = answer {
                history.returned(id, output.clone(), *at);
            }
        }
        history
    }
}

/// The revisions are those of all values that were written, because a writer may not have got its answer.
struct OneKey<'a>(&'a BTreeMap<String, u64>);

impl Model for OneKey<'_> {
    type State = Found;
    type Input = KeyCall;
    type Output = KeyAnswer;

    fn initial(&self) -> Found {
        None
    }

    fn step(&self, state: &Found, call: &KeyCall, answer: Option<&KeyAnswer>) -> Option<Found> {
        let present = state.as_ref().map(|(revision, _)| *revision);
        let KeyCall::Put { value, condition } = call else {
            return match answer {
                Some(KeyAnswer::Found(found)) if found != state => None,
                _ => Some(state.clone()),
            };
        };
        let holds = condition.is_none_or(|wanted| wanted == present);
        if let Some(KeyAnswer::Conflict(found)) = answer {
            return (!holds && *found == present).then(|| state.clone());
        }
        let revision = *self.0.get(value)?;
        let is_true = !matches!(answer, Some(KeyAnswer::Written(written)) if *written != revision);
        (holds && is_true).then(|| Some((revision, value.clone())))
    }

    fn is_read(&self, call: &KeyCall) -> bool {
        *call == KeyCall::Get
    }
}

/// Checks that one order explains all answers about one key. `revisions` has the revision of each value that was
/// written, as somebody else has seen it.
pub fn check_key(
    records: &[Record<KeyCall, KeyAnswer>],
    revisions: &BTreeMap<String, u64>,
    work_max: u64,
) -> Result<(), String> {
    let mut committed = Vec::new();
    for (id, record) in records.iter().enumerate() {
        if let KeyCall::Put { value, .. } = &record.call {
            committed.extend(revisions.get(value).map(|revision| (*revision, OperationId(id))));
        }
    }
    committed.sort_unstable();
    let committed: Vec<_> = committed.into_iter().map(|(_, id)| id).collect();
    let order = check(&OneKey(revisions), &mut Record::history(records), &committed, work_max);
    order.map(drop).map_err(|failure| failure.to_string())
}
