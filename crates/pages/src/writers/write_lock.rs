//! The lock among the connections of one process. It serves them in order, and does not wait forever for its holder.

use std::collections::VecDeque;
use std::time::Duration;

use slimcluster_core::Instant;
use slimcluster_core::situations::{Situation, sometimes};

use super::Answers;
use crate::PageError;
use crate::answer::Answer;
use crate::command::CommitId;

/// A transaction that has not written yet may never do so. It holds up other writers for this time at most.
const GUESS_HOLD_MAX: Duration = Duration::from_millis(100);
/// The same for a holder that has committed, and may write again.
const KEPT_MAX: Duration = Duration::from_secs(1);
/// A series of such commits gives way before the other writers fail.
const KEPT_IN_ALL_MAX: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LockId(u64);

/// The times of one request for the write lock.
#[derive(Clone, Copy, Debug)]
pub struct LockTimes {
    /// The time of the first attempt. A repeated request keeps its place by it.
    pub since: Instant,
    pub deadline: Instant,
    /// The holder loses the lock once it has held up others for this time.
    pub hold_max: Duration,
    /// No other process can do this work, such as a migration. So even a slow process gets the token for it.
    pub is_essential: bool,
}

/// The version that a transaction wants to build on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Claim {
    /// The latest one, even if it is pending.
    Pending,
    /// The same, for a transaction that has not caught up with the cluster.
    Unchecked,
    /// The latest one, once it is committed.
    Settled,
    /// The same, for a transaction that may not write at all.
    Guess,
    /// The one that it has already read.
    After(CommitId),
}

/// Each connection has at most one entry here, so the lists need no limit.
#[derive(Default)]
pub(super) struct WriteLock {
    last_id: LockId,
    holder: Option<Holder>,
    waiters: VecDeque<Waiter>,
    /// Former holders that do not know of their loss yet.
    losses: Vec<(LockId, PageError)>,
}

struct Holder {
    id: LockId,
    hold_max: Duration,
    /// It has committed, and has not begun to write again.
    is_kept: bool,
    /// How long others have waited in all, up to `awaited_since`. That is `None` while nobody waits.
    awaited_for: Duration,
    awaited_since: Option<Instant>,
}

pub(super) struct Waiter {
    id: LockId,
    pub claim: Claim,
    pub times: LockTimes,
    answer: Answer,
}

impl WriteLock {
    pub fn is_held(&self) -> bool {
        self.holder.is_some()
    }

    pub fn is_awaited(&self) -> bool {
        self.holder.as_ref().is_some_and(|holder| holder.awaited_since.is_some() || !holder.awaited_for.is_zero())
    }

    pub fn waiting(&self) -> usize {
        self.waiters.len()
    }

    pub fn next_waiter(&self) -> Option<&Waiter> {
        self.waiters.front()
    }

    pub fn request(&mut self, claim: Claim, times: LockTimes) -> (LockId, Answer) {
        self.last_id.0 += 1;
        let id = self.last_id;
        let answer = Answer::default();
        let place = self.waiters.partition_point(|waiter| waiter.times.since <= times.since);
        self.waiters.insert(place, Waiter { id, claim, times, answer: answer.clone() });
        (id, answer)
    }

    pub fn grant(&mut self, now: Instant, is_awaited_elsewhere: bool, answers: &mut Answers) {
        if let Some(Waiter { id, claim, times, answer }) = self.waiters.pop_front() {
            let hold_max = if claim == Claim::Guess { GUESS_HOLD_MAX } else { times.hold_max };
            let awaited_since = (is_awaited_elsewhere || !self.waiters.is_empty()).then_some(now);
            self.holder = Some(Holder { id, hold_max, is_kept: false, awaited_for: Duration::ZERO, awaited_since });
            answers.push((answer, Ok(())));
        }
    }

    /// The holder begins to write. Returns false if it has lost the lock.
    pub fn confirm(&mut self, id: LockId, hold_max: Duration) -> bool {
        let Some(holder) = self.holder.as_mut().filter(|holder| holder.id == id) else { return false };
        holder.hold_max = hold_max;
        holder.is_kept = false;
        true
    }

    pub fn keep(&mut self) {
        self.holder.iter_mut().for_each(|holder| holder.is_kept = true);
    }

    pub fn shorten_hold(&mut self, id: LockId) {
        if let Some(holder) = self.holder.as_mut().filter(|holder| holder.id == id) {
            holder.hold_max = holder.hold_max.min(holder.awaited_for + KEPT_MAX).min(KEPT_IN_ALL_MAX);
        }
    }

    pub fn allow_hold(&mut self, id: LockId, further: Duration, in_all: Duration) {
        if let Some(holder) = self.holder.as_mut().filter(|holder| holder.id == id && !holder.is_kept) {
            holder.hold_max = holder.awaited_for.saturating_add(further).min(in_all);
        }
    }

    pub fn is_kept(&self) -> bool {
        self.holder.as_ref().is_some_and(|holder| holder.is_kept)
    }

    /// Fails with the reason why `id` does not hold the lock.
    pub fn check(&self, id: LockId) -> Result<(), PageError> {
        if self.holder.as_ref().is_some_and(|holder| holder.id == id) {
            return Ok(());
        }
        Err(self.losses.iter().find(|(loser, _)| *loser == id).map_or(PageError::Displaced, |(_, why)| why.clone()))
    }

    pub fn release(&mut self, id: LockId) {
        if self.holder.take_if(|holder| holder.id == id).is_none() {
            self.waiters.retain(|waiter| waiter.id != id);
            self.losses.retain(|(loser, _)| *loser != id);
        }
    }

    pub fn revoke(&mut self, why: PageError) {
        self.losses.extend(self.holder.take().map(|holder| (holder.id, why)));
    }

    /// Takes the lock from a holder that has held up others for too long.
    pub fn revoke_if_slow(&mut self, now: Instant, is_awaited_elsewhere: bool) {
        let is_awaited = is_awaited_elsewhere || !self.waiters.is_empty();
        let Some(Holder { hold_max, awaited_for, awaited_since, .. }) = &mut self.holder else { return };
        *awaited_for += now.since(std::mem::replace(awaited_since, is_awaited.then_some(now)).unwrap_or(now));
        if is_awaited && awaited_for >= hold_max {
            sometimes(Situation::SlowHolderRevoked);
            let why = PageError::TooSlow(*hold_max);
            self.revoke(why);
        }
    }

    /// Ends each wait for which `judge` has an error.
    pub fn refuse(&mut self, answers: &mut Answers, mut judge: impl FnMut(&Waiter) -> Option<PageError>) {
        self.waiters.retain(|waiter| {
            let Some(error) = judge(waiter) else { return true };
            answers.push((waiter.answer.clone(), Err(error)));
            false
        });
    }
}
