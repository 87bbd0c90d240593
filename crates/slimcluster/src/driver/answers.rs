//! The application's pending requests, each with the channel for its answer.

use std::collections::BTreeMap;

use slimcluster_core::Index;
use slimcluster_core::node::io::{Outcome, Refused, RequestId, Unchanged};
use tokio::sync::oneshot;

/// These maps need no limit, because the core answers every request, and refuses new ones when too many are pending.
#[derive(Default)]
pub(super) struct Answers {
    pub submits: Pending<Outcome>,
    pub reads: Pending<Result<Index, Refused>>,
    pub changes: Pending<Result<(), Unchanged>>,
}

/// The pending requests of one kind.
pub(crate) struct Pending<T> {
    last: u64,
    waiting: BTreeMap<RequestId, oneshot::Sender<T>>,
}

impl<T> Pending<T> {
    pub fn add(&mut self, answer: oneshot::Sender<T>) -> RequestId {
        self.last += 1;
        self.waiting.insert(RequestId(self.last), answer);
        RequestId(self.last)
    }

    pub fn answer(&mut self, request: RequestId, value: T) {
        if let Some(answer) = self.waiting.remove(&request) {
            // The send fails if the caller no longer waits.
            let _ = answer.send(value);
        }
    }
}

impl<T> Default for Pending<T> {
    fn default() -> Self {
        Pending { last: 0, waiting: BTreeMap::new() }
    }
}
