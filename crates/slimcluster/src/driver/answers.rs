//! The application's pending requests: submits, linearizable reads and configuration changes.
//!
//! The event loop gives each request a `RequestId`, and keeps the channel to its caller here. When the core outputs the
//! result for that id, this module sends it to the caller.
//!
//! The *core* is the pure Raft logic that the event loop runs. A *lease read* trusts the clock of the leader, so it
//! needs no round trip.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use slimcluster_core::Index;
use slimcluster_core::io::{Outcome, Refused, RequestId, Unchanged};
use tokio::sync::{Notify, oneshot};

use super::timings::Timings;

/// All requests that wait for a result from the core.
///
/// These maps need no limit, because the core answers every request, and refuses new ones when too many are pending.
#[derive(Default)]
pub(super) struct Answers {
    pub submits: Submits,
    /// The flag is true for a lease read.
    pub reads: Requests<(ReadAnswer, bool)>,
    pub changes: Pending<Result<(), Unchanged>>,
    answered: Answered,
}

/// Counts the callers that were answered in this iteration of the event loop. `batch_window.rs` expects their next
/// requests. Callers of `submit_all` do not count. Neither do lease reads, which gain nothing from a batch.
#[derive(Clone, Copy, Default)]
pub(super) struct Answered {
    pub commands: usize,
    pub reads: usize,
    /// Whether other commands still wait for their outcomes.
    pub has_pending_commands: bool,
}

impl Answers {
    /// Delivers the outcomes of commands. `commits` is the histogram of their latencies.
    pub fn on_submitted(&mut self, request: RequestId, outcomes: Vec<Outcome>, commits: &Timings) {
        self.answered.commands += self.submits.answer(request, outcomes, commits);
    }

    pub fn on_read_ready(&mut self, request: RequestId, index: Result<Index, Refused>) {
        if let Some((answer, by_lease)) = self.reads.take(request) {
            self.answered.reads += if by_lease { 0 } else { answer.readers() };
            answer.send(index);
        }
    }

    pub fn take_answered(&mut self) -> Answered {
        Answered { has_pending_commands: !self.submits.batches.is_empty(), ..std::mem::take(&mut self.answered) }
    }
}

/// The pending requests of one kind, each with a value that takes its answer.
pub(crate) struct Requests<T> {
    /// The last id that was assigned.
    last: u64,
    waiting: BTreeMap<RequestId, T>,
}

/// Pending requests that have one caller each.
pub(crate) type Pending<T> = Requests<oneshot::Sender<T>>;

impl<T> Requests<T> {
    pub fn add(&mut self, answer: T) -> RequestId {
        self.last += 1;
        self.waiting.insert(RequestId(self.last), answer);
        RequestId(self.last)
    }

    fn take(&mut self, request: RequestId) -> Option<T> {
        self.waiting.remove(&request)
    }
}

impl<T> Pending<T> {
    pub fn answer(&mut self, request: RequestId, value: T) {
        if let Some(answer) = self.take(request) {
            // The send fails if the caller no longer waits.
            let _ = answer.send(value);
        }
    }
}

impl<T> Default for Requests<T> {
    fn default() -> Self {
        Requests { last: 0, waiting: BTreeMap::new() }
    }
}

/// The callers that wait for the outcomes of one batch of commands.
pub(crate) enum Callers {
    /// One caller for each command. An answered one is `None`.
    Each(Vec<Option<oneshot::Sender<Outcome>>>),
    /// One caller for all commands, and the outcomes that have come so far, by their position in the batch.
    One(Option<oneshot::Sender<Vec<Outcome>>>, BTreeMap<usize, Vec<Outcome>>),
}

impl Callers {
    pub fn one(answer: oneshot::Sender<Vec<Outcome>>) -> Self {
        Callers::One(Some(answer), BTreeMap::new())
    }

    /// Passes on the outcomes of the commands from position `first` on. A send fails if its caller no longer waits.
    /// `are_last` is true if no other outcome of the batch is missing.
    pub(super) fn answer(&mut self, first: usize, outcomes: Vec<Outcome>, are_last: bool) {
        match self {
            Callers::Each(callers) => {
                for (caller, outcome) in callers.iter_mut().skip(first).zip(outcomes) {
                    drop(caller.take().map(|caller| caller.send(outcome)));
                }
            }
            Callers::One(caller, parts) => {
                parts.insert(first, outcomes);
                // The outcomes come in parts. The map sorts them by position, so joining them gives the order of the
                // commands.
                if let Some(caller) = caller.take_if(|_| are_last) {
                    let join = |mut all: Vec<Outcome>, mut part: Vec<Outcome>| {
                        all.append(&mut part);
                        all
                    };
                    drop(caller.send(std::mem::take(parts).into_values().reduce(join).unwrap_or_default()));
                }
            }
        }
    }
}

/// The batches of commands that still wait for an outcome. Each command has a request id, and the ids of a batch are
/// consecutive. So a batch is stored under the id of its first command.
#[derive(Default)]
pub(super) struct Submits {
    last: u64,
    /// For each batch: its callers, the number of missing outcomes, and the arrival time of its first command.
    batches: BTreeMap<u64, (Callers, usize, Instant)>,
}

impl Submits {
    pub fn add(&mut self, callers: Callers, count: usize, arrived: Instant) -> RequestId {
        // Reserve one id for each command of the batch.
        let first = self.last + 1;
        self.last += count as u64;
        self.batches.insert(first, (callers, count, arrived));
        RequestId(first)
    }

    /// Delivers the outcomes of the commands from `request` on. Returns how many callers of single commands got an
    /// answer.
    fn answer(&mut self, RequestId(request): RequestId, outcomes: Vec<Outcome>, commits: &Timings) -> usize {
        // Find the batch that contains `request`: the last one that begins at or before it.
        let Some((&first, (callers, missing, arrived))) = self.batches.range_mut(..=request).next_back() else {
            return 0;
        };
        let singles = if matches!(callers, Callers::Each(_)) { outcomes.len() } else { 0 };
        commits.add(arrived.elapsed(), outcomes.len() as u64);
        *missing = missing.saturating_sub(outcomes.len());
        callers.answer((request - first) as usize, outcomes, *missing == 0);
        if *missing == 0 {
            self.batches.remove(&first);
        }
        singles
    }
}

/// The log index that linearizable reads must see applied (Raft's ReadIndex). All reads that arrive between two
/// iterations of the event loop share one.
#[derive(Default)]
pub(crate) struct ReadIndex {
    index: OnceLock<Result<Index, Refused>>,
    is_set: Notify,
}

impl ReadIndex {
    pub async fn wait(&self) -> Result<Index, Refused> {
        loop {
            // This future notices every notification after its creation.
            let is_set = self.is_set.notified();
            match self.index.get() {
                Some(index) => return index.clone(),
                None => is_set.await,
            }
        }
    }
}

/// The sending side of a [`ReadIndex`]. Dropping it wakes the readers. If no index was set, they learn that the node
/// has stopped.
#[derive(Default)]
pub(super) struct ReadAnswer(pub Arc<ReadIndex>);

impl ReadAnswer {
    /// How many reads wait for the index.
    pub fn readers(&self) -> usize {
        // Each read holds one reference, and this value holds another.
        Arc::strong_count(&self.0) - 1
    }

    fn send(self, index: Result<Index, Refused>) {
        self.0.index.get_or_init(|| index);
    }
}

impl Drop for ReadAnswer {
    fn drop(&mut self) {
        self.0.index.get_or_init(|| Err(Refused::ShuttingDown));
        self.0.is_set.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use slimcluster_core::{CommandId, SessionId};

    use super::*;

    fn unknown(numbers: std::ops::Range<u64>) -> Vec<Outcome> {
        numbers.map(|number| Outcome::Unknown { id: CommandId { session: SessionId(1), number } }).collect()
    }

    #[test]
    fn outcomes_that_come_in_parts_reach_their_callers_in_order() {
        let (mut submits, commits, now) = (Submits::default(), Timings::default(), Instant::now());
        let ((all, mut of_all), (second, mut of_second)) = (oneshot::channel(), oneshot::channel());
        assert_eq!(submits.add(Callers::one(all), 3, now), RequestId(1));
        assert_eq!(submits.add(Callers::Each(vec![Some(oneshot::channel().0), Some(second)]), 2, now), RequestId(4));
        submits.answer(RequestId(3), unknown(3..4), &commits);
        submits.answer(RequestId(5), unknown(5..6), &commits);
        assert!(of_all.try_recv().is_err() && of_second.try_recv().ok() == unknown(5..6).pop());
        submits.answer(RequestId(1), unknown(1..3), &commits);
        submits.answer(RequestId(4), unknown(4..5), &commits);
        assert_eq!(of_all.try_recv(), Ok(unknown(1..4)));
        assert!(submits.batches.is_empty());
    }
}
