//! A *grant* is the lease behind a [`Hold`](crate::Hold): a deadline until which this process may act as the holder of
//! a lock, or as the leader that runs tasks.
//!
//! The event loop extends the deadline with each renewal. Any thread can compare it with the clock, so a holder notices
//! the expiry even if the event loop is stuck.
//!
//! Invariant: a grant that any thread has seen expired never becomes valid again. Both the extension and the expiry use
//! compare-and-swap on the deadline, so only one of them wins a race.
//!
//! A grant only moves forward, from `Held` through `Ending` (skipped at an expiry) to `Ended`.

use std::future::pending;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use slimcluster_core::coordination::Fence;
use slimcluster_core::{Index, Instant};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use crate::base::clock::Clock;

/// The lease of a lock, or of a leader's *tenure* (the time in which it may run leader tasks). Clones share it.
#[derive(Clone)]
pub(super) struct Grant {
    shared: Arc<SharedGrant>,
    /// Set if this handle stands for a child lease, and not for the whole grant.
    part: Option<Arc<Part>>,
    /// Whether a wait for the end has a timer for the deadline. See [`Grant::without_timer`].
    has_timer: bool,
}

/// A child lease, such as one job of a worker. It has its own fencing token, and may end before its parent.
struct Part {
    /// The fencing token.
    token: Index,
    has_ended: AtomicBool,
    ended: Notify,
    /// The parent, if that is a part too. Its end also ends this part.
    parent: Option<Arc<Part>>,
}

impl Part {
    fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::SeqCst) || self.parent.as_deref().is_some_and(Part::has_ended)
    }

    async fn ended(&self) {
        // Subscribe before the check below, so that an end in between is not missed.
        let ended = self.ended.notified();
        match &self.parent {
            _ if self.has_ended() => {}
            None => ended.await,
            Some(parent) => tokio::select! {
                () = ended => {}
                () = boxed_wait(parent) => {}
            },
        }
    }
}

/// A recursive `async fn` needs a box.
fn boxed_wait(part: &Part) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
    Box::pin(part.ended())
}

struct SharedGrant {
    token: Index,
    /// The condition that a command carries, so that the state machine can reject it if the hold is lost by then.
    fence: Fence,
    clock: Clock,
    /// When the hold ends, in microseconds of `clock`. 0 if it has ended.
    until: AtomicU64,
    stage: watch::Sender<GrantStage>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum GrantStage {
    Held,
    /// The holder should finish its work, because the node shuts down or another one should take over. The lease is
    /// still valid.
    Ending,
    Ended,
}

impl Grant {
    pub fn new(token: Index, fence: Fence, clock: Clock, until: Instant) -> Self {
        let until = AtomicU64::new(until.as_micros());
        let stage = watch::Sender::new(GrantStage::Held);
        Grant { shared: Arc::new(SharedGrant { token, fence, clock, until, stage }), part: None, has_timer: true }
    }

    pub fn part(&self, token: Index) -> Self {
        let part = Part { token, has_ended: AtomicBool::new(false), ended: Notify::new(), parent: self.part.clone() };
        Grant { shared: Arc::clone(&self.shared), part: Some(Arc::new(part)), has_timer: self.has_timer }
    }

    /// Returns a handle whose waits end only when the event loop ends the grant. The usual timer fires several times a
    /// second, which is too costly for thousands of idle waiters. This handle may only cover work that is harmless
    /// after the deadline, such as a sleep or a fenced write.
    pub fn without_timer(&self) -> Self {
        Grant { has_timer: false, ..self.clone() }
    }

    pub fn fence(&self) -> &Fence {
        &self.shared.fence
    }

    pub fn token(&self) -> Index {
        self.part.as_ref().map_or(self.shared.token, |part| part.token)
    }

    /// Moves the deadline. Returns `false` if the grant has already ended, which is final.
    pub fn extend(&self, until: Instant) -> bool {
        let seen = self.shared.until.load(Ordering::SeqCst);
        // If a holder sees the end at this moment, only one of the two changes succeeds.
        self.is_valid()
            && self.shared.until.compare_exchange(seen, until.as_micros(), Ordering::SeqCst, Ordering::SeqCst).is_ok()
    }

    /// Tells the holder to finish: [`Grant::lost`] returns, but the lease stays valid.
    pub fn ask_to_finish(&self) {
        self.enter(GrantStage::Ending);
    }

    pub fn end(&self) {
        // Ending a child lease leaves its parent and the deadline untouched.
        if let Some(part) = &self.part {
            part.has_ended.store(true, Ordering::SeqCst);
            return part.ended.notify_waiters();
        }
        self.shared.until.store(0, Ordering::SeqCst);
        self.enter(GrantStage::Ended);
    }

    fn enter(&self, next: GrantStage) {
        // The stage never goes back, and waiters are woken only if it has advanced.
        self.shared.stage.send_if_modified(|stage| std::mem::replace(stage, next.max(*stage)) < next);
    }

    /// Whether the lease is valid, and the holder has not been told to finish.
    pub fn is_held(&self) -> bool {
        *self.shared.stage.borrow() == GrantStage::Held && self.is_valid()
    }

    /// Whether work may go on. Unlike [`Grant::is_held`], this stays true while the holder finishes: after
    /// [`Grant::lost`], a task of a stopping node still has some seconds to end in order.
    pub fn is_valid(&self) -> bool {
        self.remaining().is_some() && !self.has_part_ended()
    }

    pub fn has_part_ended(&self) -> bool {
        self.part.as_deref().is_some_and(Part::has_ended)
    }

    /// The time until the deadline. The first thread that sees the expiry makes it final, so that a late extension
    /// cannot revive the grant.
    fn remaining(&self) -> Option<Duration> {
        let until = &self.shared.until;
        loop {
            let seen = until.load(Ordering::SeqCst);
            let now = self.shared.clock.now().as_micros();
            if now < seen {
                return Some(Duration::from_micros(seen - now));
            }
            // This fails if the hold became longer in the meantime.
            if until.compare_exchange(seen, 0, Ordering::SeqCst, Ordering::SeqCst).is_ok() {
                return None;
            }
        }
    }

    /// Waits until the hold is lost.
    pub async fn lost(&self) {
        let mut stage = self.shared.stage.subscribe();
        tokio::select! {
            _ = stage.wait_for(|stage| *stage > GrantStage::Held) => {}
            () = self.invalid() => {}
        }
    }

    /// Waits until the lease is no longer valid, so that all work must stop.
    pub async fn invalid(&self) {
        let part_ended = async {
            match &self.part {
                Some(part) => part.ended().await,
                None => pending().await,
            }
        };
        tokio::select! {
            () = part_ended => {}
            () = self.expired() => {}
        }
    }

    async fn expired(&self) {
        let mut stage = self.shared.stage.subscribe();
        while let Some(remaining) = self.remaining() {
            // `end` may come before the deadline, and the deadline may have been extended meanwhile.
            let ended = stage.wait_for(|stage| *stage == GrantStage::Ended);
            if self.has_timer {
                let _ = timeout(remaining, ended).await;
            } else {
                let _ = ended.await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Waker};

    use slimcluster_core::Term;

    use super::*;

    #[test]
    fn an_end_that_was_seen_is_final() {
        let clock = Clock::start();
        let grant = Grant::new(Index(7), Fence::Leader(Term(1)), clock, clock.now() + Duration::from_secs(60));
        assert!(grant.extend(clock.now()) && !grant.is_held());
        assert!(!grant.extend(clock.now() + Duration::from_secs(60)) && !grant.is_held());
    }

    /// This test has no runtime, so a timer would panic.
    #[test]
    fn a_wait_without_a_timer_ends_with_the_grant() {
        let clock = Clock::start();
        let grant = Grant::new(Index(7), Fence::Leader(Term(1)), clock, clock.now() + Duration::from_secs(3_600));
        let idle = grant.without_timer();
        let mut lost = Box::pin(idle.lost());
        let mut cx = Context::from_waker(Waker::noop());
        assert!(lost.as_mut().poll(&mut cx).is_pending());
        grant.end();
        assert!(lost.as_mut().poll(&mut cx).is_ready());
    }
}
