//! The time for which this process may do something alone. The event loop extends it, and any thread can see its end.

use std::future::pending;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use slimcluster_core::coordination::Fence;
use slimcluster_core::{Index, Instant};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use crate::driver::Clock;

/// The state behind a [`Hold`](crate::Hold): a lock, or the tenure of a leader. Clones share it.
#[derive(Clone)]
pub(super) struct Grant {
    shared: Arc<SharedGrant>,
    part: Option<Arc<Part>>,
}

/// A part of a grant has its own token, and may end earlier.
struct Part {
    token: Index,
    has_ended: AtomicBool,
    ended: Notify,
    /// A part of a part also ends with that one.
    outer: Option<Arc<Part>>,
}

impl Part {
    fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::SeqCst) || self.outer.as_deref().is_some_and(Part::has_ended)
    }

    async fn ended(&self) {
        let ended = self.ended.notified();
        match &self.outer {
            _ if self.has_ended() => {}
            None => ended.await,
            Some(outer) => tokio::select! {
                () = ended => {}
                () = boxed_wait(outer) => {}
            },
        }
    }
}

fn boxed_wait(part: &Part) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
    Box::pin(part.ended())
}

struct SharedGrant {
    token: Index,
    /// How the log can tell whether the hold is lost.
    fence: Fence,
    clock: Clock,
    /// When the hold ends, in microseconds of `clock`. 0 if it has ended.
    until: AtomicU64,
    stage: watch::Sender<Stage>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Held,
    /// The hold ends soon, because the node stops, or another one should take over.
    Ending,
    Ended,
}

impl Grant {
    pub fn new(token: Index, fence: Fence, clock: Clock, until: Instant) -> Self {
        let until = AtomicU64::new(until.as_micros());
        let stage = watch::Sender::new(Stage::Held);
        Grant { shared: Arc::new(SharedGrant { token, fence, clock, until, stage }), part: None }
    }

    pub fn part(&self, token: Index) -> Self {
        let part = Part { token, has_ended: AtomicBool::new(false), ended: Notify::new(), outer: self.part.clone() };
        Grant { shared: Arc::clone(&self.shared), part: Some(Arc::new(part)) }
    }

    pub fn fence(&self) -> &Fence {
        &self.shared.fence
    }

    pub fn token(&self) -> Index {
        self.part.as_ref().map_or(self.shared.token, |part| part.token)
    }

    /// Returns false if the hold has ended. That is final.
    pub fn extend(&self, until: Instant) -> bool {
        let seen = self.shared.until.load(Ordering::SeqCst);
        // If a holder sees the end at this moment, only one of the two changes succeeds.
        self.is_valid()
            && self.shared.until.compare_exchange(seen, until.as_micros(), Ordering::SeqCst, Ordering::SeqCst).is_ok()
    }

    /// Tells the holder to end soon.
    pub fn warn(&self) {
        self.enter(Stage::Ending);
    }

    pub fn end(&self) {
        if let Some(part) = &self.part {
            part.has_ended.store(true, Ordering::SeqCst);
            return part.ended.notify_waiters();
        }
        self.shared.until.store(0, Ordering::SeqCst);
        self.enter(Stage::Ended);
    }

    fn enter(&self, next: Stage) {
        self.shared.stage.send_if_modified(|stage| std::mem::replace(stage, next.max(*stage)) < next);
    }

    pub fn is_held(&self) -> bool {
        *self.shared.stage.borrow() == Stage::Held && self.is_valid()
    }

    /// Whether work may go on. After [`Grant::lost`], a task of a stopping node still has some seconds to end in order.
    pub fn is_valid(&self) -> bool {
        self.left().is_some() && !self.has_part_ended()
    }

    pub fn has_part_ended(&self) -> bool {
        self.part.as_deref().is_some_and(Part::has_ended)
    }

    /// The time until the end. The first one who sees the end makes it final, so that nobody sees the hold come back.
    fn left(&self) -> Option<Duration> {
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
            _ = stage.wait_for(|stage| *stage > Stage::Held) => {}
            () = self.invalid() => {}
        }
    }

    /// Waits until no work may go on.
    pub async fn invalid(&self) {
        let part_ended = async {
            match &self.part {
                Some(part) => part.ended().await,
                None => pending().await,
            }
        };
        tokio::select! {
            () = part_ended => {}
            () = self.time_is_over() => {}
        }
    }

    async fn time_is_over(&self) {
        let mut stage = self.shared.stage.subscribe();
        while let Some(left) = self.left() {
            // The end may come earlier than planned.
            let _ = timeout(left, stage.wait_for(|stage| *stage == Stage::Ended)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use slimcluster_core::Term;

    use super::*;

    #[test]
    fn an_end_that_was_seen_is_final() {
        let clock = Clock::start();
        let grant = Grant::new(Index(7), Fence::Leader(Term(1)), clock, clock.now() + Duration::from_secs(60));
        assert!(grant.extend(clock.now()) && !grant.is_held());
        assert!(!grant.extend(clock.now() + Duration::from_secs(60)) && !grant.is_held());
    }
}
