//! The write lock: the right of one connection of this process to write. The process also needs the write token.
//!
//! Waiters are served in the order of their first attempt. The lock is revocable: a holder loses it after it has held
//! up other writers for its `hold_max`, so that a forgotten transaction cannot block the cluster. Only the time in
//! which somebody waits counts, on this node or another. The former holder learns of the loss when it tries to commit.

use std::collections::VecDeque;
use std::time::Duration;

use slimcluster_core::Instant;
use slimcluster_core::base::situations::{Situation, sometimes};

use super::Answers;
use crate::PageError;
use crate::answer::Answer;
use crate::command::CommitId;

/// A transaction that got the lock on a prediction may never write. It holds up other writers for this time at most.
const SPECULATIVE_HOLD_MAX: Duration = Duration::from_millis(100);
/// The same limit for a holder that has committed, and has *kept* the lock because it may write again.
const KEPT_MAX: Duration = Duration::from_secs(1);
/// The limit for a whole series of such commits. It is below the 5 s after which other writers fail.
const KEPT_TOTAL_MAX: Duration = Duration::from_secs(3);

/// Identifies one request for the lock, and then its holder.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LockId(u64);

/// The times of one request for the write lock.
#[derive(Clone, Copy, Debug)]
pub struct LockTimes {
    /// The time of the first attempt. A repeated request keeps its place by it.
    pub since: Instant,
    /// The request fails if it still waits at this time.
    pub deadline: Instant,
    /// The holder loses the lock once it has held up others for this time.
    pub hold_max: Duration,
    /// No other process can do this work, such as a migration. So even a slow process gets the token for it.
    pub is_essential: bool,
}

/// The version that a transaction wants to build on. It decides when the lock can be granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BaseVersion {
    /// The latest one, even if it is pending.
    Latest,
    /// Like `Latest`, but the transaction has made no linearizable read first, so this node may be behind.
    LatestUnchecked,
    /// The latest one, once no commit is pending.
    Committed,
    /// Like `Committed`, for a transaction that may not write at all.
    CommittedSpeculative,
    /// The one that the transaction has already read. The request fails if that is no longer the latest.
    AlreadyRead(CommitId),
}

/// Each connection has at most one entry here, so the lists need no limit.
#[derive(Default)]
pub(super) struct WriteLock {
    last_id: LockId,
    holder: Option<Holder>,
    waiters: VecDeque<Waiter>,
    /// Former holders that have not released the lock yet, each with the reason for its loss.
    revoked: Vec<FormerHolder>,
}

struct FormerHolder {
    id: LockId,
    why: PageError,
}

struct Holder {
    id: LockId,
    hold_max: Duration,
    /// The holder has committed without releasing the lock, and has not begun to write again.
    is_kept: bool,
    /// The holder waits for the outcome of the pending commits.
    is_settling: bool,
    /// How long others have waited in all, up to `awaited_since`. That is `None` while nobody waits.
    awaited_for: Duration,
    awaited_since: Option<Instant>,
}

/// One request in the queue for the lock.
pub(super) struct Waiter {
    id: LockId,
    pub base: BaseVersion,
    pub times: LockTimes,
    /// The one-shot channel on which the connection waits.
    answer: Answer,
}

impl WriteLock {
    pub fn is_held(&self) -> bool {
        self.holder.is_some()
    }

    /// Whether any writer has waited for the present holder.
    pub fn is_awaited(&self) -> bool {
        self.holder.as_ref().is_some_and(|holder| holder.awaited_since.is_some() || !holder.awaited_for.is_zero())
    }

    pub fn waiting(&self) -> usize {
        self.waiters.len()
    }

    pub fn next_waiter(&self) -> Option<&Waiter> {
        self.waiters.front()
    }

    pub fn request(&mut self, base: BaseVersion, times: LockTimes) -> (LockId, Answer) {
        self.last_id.0 += 1;
        let id = self.last_id;
        let answer = Answer::default();
        let place = self.waiters.partition_point(|waiter| waiter.times.since <= times.since);
        self.waiters.insert(place, Waiter { id, base, times, answer: answer.clone() });
        (id, answer)
    }

    /// Gives the lock to the first waiter. `is_awaited_elsewhere` says that another process waits for the write token.
    /// `answers` collects the connections to wake.
    pub fn grant(&mut self, now: Instant, is_awaited_elsewhere: bool, answers: &mut Answers) {
        if let Some(Waiter { id, base, times, answer }) = self.waiters.pop_front() {
            let hold_max =
                if base == BaseVersion::CommittedSpeculative { SPECULATIVE_HOLD_MAX } else { times.hold_max };
            // The time against `hold_max` runs from now on if another writer already waits.
            let awaited_since = (is_awaited_elsewhere || !self.waiters.is_empty()).then_some(now);
            let awaited_for = Duration::ZERO;
            self.holder = Some(Holder { id, hold_max, is_kept: false, is_settling: false, awaited_for, awaited_since });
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

    /// The holder commits, and keeps the lock.
    pub fn keep(&mut self) {
        if let Some(holder) = &mut self.holder {
            holder.is_kept = true;
        }
    }

    /// Lowers the limit of a holder that has kept the lock.
    pub fn shorten_hold(&mut self, id: LockId) {
        if let Some(holder) = self.holder.as_mut().filter(|holder| holder.id == id) {
            // `hold_max` is compared with the total in `awaited_for`, so this allows `KEPT_MAX` of further waiting.
            holder.hold_max = holder.hold_max.min(holder.awaited_for + KEPT_MAX).min(KEPT_TOTAL_MAX);
        }
    }

    /// Lets a writing holder hold up others for `further` from now on, but at most for `in_all`.
    pub fn allow_hold(&mut self, id: LockId, further: Duration, in_all: Duration) {
        if let Some(holder) = self.holder.as_mut().filter(|holder| holder.id == id && !holder.is_kept) {
            holder.hold_max = holder.awaited_for.saturating_add(further).min(in_all);
        }
    }

    /// The holder begins to wait for the pending commits.
    pub fn settle(&mut self, id: LockId) {
        if let Some(holder) = self.holder.as_mut().filter(|holder| holder.id == id) {
            holder.is_settling = true;
        }
    }

    /// No commit is pending.
    pub fn on_settled(&mut self) {
        self.holder.iter_mut().for_each(|holder| holder.is_settling = false);
    }

    /// Whether the next commit can come only after the outcome of the pending ones.
    pub fn awaits_outcome(&self) -> bool {
        self.holder.as_ref().is_some_and(|holder| holder.is_kept || holder.is_settling)
    }

    /// Fails with the reason why `id` does not hold the lock.
    pub fn check(&self, id: LockId) -> Result<(), PageError> {
        if self.holder.as_ref().is_some_and(|holder| holder.id == id) {
            return Ok(());
        }
        let former = self.revoked.iter().find(|former| former.id == id);
        Err(former.map_or(PageError::Displaced, |former| former.why.clone()))
    }

    /// Ends the request `id`, whether it holds the lock, waits for it, or has lost it.
    pub fn release(&mut self, id: LockId) {
        if self.holder.take_if(|holder| holder.id == id).is_none() {
            self.waiters.retain(|waiter| waiter.id != id);
            self.revoked.retain(|former| former.id != id);
        }
    }

    /// Takes the lock from its holder, whose commit then fails with `why`.
    pub fn revoke(&mut self, why: PageError) {
        self.revoked.extend(self.holder.take().map(|holder| FormerHolder { id: holder.id, why }));
    }

    /// Takes the lock from a holder that has held up others for too long.
    pub fn revoke_if_slow(&mut self, now: Instant, is_awaited_elsewhere: bool) {
        let Some(Holder { hold_max, awaited_for, awaited_since, is_settling, .. }) = &mut self.holder else { return };
        // While the holder waits for the log, the log holds up the others.
        let is_awaited = (is_awaited_elsewhere || !self.waiters.is_empty()) && !*is_settling;
        // Adds the time since the last call, if a writer has waited then.
        *awaited_for += now.since(awaited_since.unwrap_or(now));
        *awaited_since = if is_awaited { Some(now) } else { None };
        if is_awaited && awaited_for >= hold_max {
            sometimes(Situation::SlowHolderRevoked);
            let why = PageError::TooSlow(*hold_max);
            self.revoke(why);
        }
    }

    /// Ends each wait for which `error_for` has an error.
    pub fn refuse(&mut self, answers: &mut Answers, mut error_for: impl FnMut(&Waiter) -> Option<PageError>) {
        self.waiters.retain(|waiter| {
            let Some(error) = error_for(waiter) else { return true };
            answers.push((waiter.answer.clone(), Err(error)));
            false
        });
    }
}
