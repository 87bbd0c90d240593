//! The right to do something that only one process may do at a time.

use std::fmt;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;

use slimcluster_core::coordination::Fence;
use slimcluster_core::{Index, Instant};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::driver::{Clock, Shared};

/// The right to run a task that only one process may run at a time. Clones are cheap.
///
/// The cluster may give the right to another process, for example because this one was cut off. Then the hold is lost
/// and never comes back. Check this where it matters: with [`Hold::run`], [`Hold::is_held`] or [`Hold::lost`].
///
/// A process that stands still cannot check anything, and a request that was sent cannot be taken back. So pass
/// [`Hold::fencing_token`] to systems that can refuse old tokens.
#[derive(Clone)]
pub struct Hold {
    shared: Arc<SharedHold>,
}

struct SharedHold {
    node: Arc<Shared>,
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

/// The hold was lost before the work was done.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("another process may continue this work: the hold is lost")]
pub struct Lost;

impl Hold {
    pub(crate) fn new(node: &Arc<Shared>, (token, fence): (Index, Fence), clock: Clock, until: Instant) -> Self {
        let (until, stage) = (AtomicU64::new(until.as_micros()), watch::Sender::new(Stage::Held));
        Hold { shared: Arc::new(SharedHold { node: Arc::clone(node), token, fence, clock, until, stage }) }
    }

    pub(crate) fn node(&self) -> &Arc<Shared> {
        &self.shared.node
    }

    pub(crate) fn fence(&self) -> &Fence {
        &self.shared.fence
    }

    pub(crate) fn token(&self) -> Index {
        self.shared.token
    }

    /// Returns false if the hold has ended. That is final.
    pub(crate) fn extend(&self, until: Instant) -> bool {
        let seen = self.shared.until.load(Ordering::SeqCst);
        // If a holder sees the end at this moment, only one of the two changes succeeds.
        self.is_valid()
            && self.shared.until.compare_exchange(seen, until.as_micros(), Ordering::SeqCst, Ordering::SeqCst).is_ok()
    }

    /// Tells the holder to end soon.
    pub(crate) fn warn(&self) {
        self.enter(Stage::Ending);
    }

    pub(crate) fn end(&self) {
        self.shared.until.store(0, Ordering::SeqCst);
        self.enter(Stage::Ended);
    }

    fn enter(&self, next: Stage) {
        self.shared.stage.send_if_modified(|stage| std::mem::replace(stage, next.max(*stage)) < next);
    }

    /// A number that is higher than those of all earlier holders. A system that remembers the highest number can refuse
    /// an earlier holder that does not know yet that it has lost its hold.
    pub fn fencing_token(&self) -> u64 {
        self.shared.token.0
    }

    /// Whether the hold is not lost yet.
    pub fn is_held(&self) -> bool {
        *self.shared.stage.borrow() == Stage::Held && self.is_valid()
    }

    /// Whether work may go on. After [`Hold::lost`], a task of a stopping node still has some seconds to end in order.
    pub(crate) fn is_valid(&self) -> bool {
        self.left().is_some()
    }

    /// The time until the end. The first one who sees the end makes it final, so that nobody sees the hold come back.
    fn left(&self) -> Option<Duration> {
        let until = &self.shared.until;
        loop {
            let (seen, now) = (until.load(Ordering::SeqCst), self.shared.clock.now().as_micros());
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

    async fn invalid(&self) {
        let mut stage = self.shared.stage.subscribe();
        while let Some(left) = self.left() {
            // The end may come earlier than planned.
            let _ = timeout(left, stage.wait_for(|stage| *stage == Stage::Ended)).await;
        }
    }

    /// Waits for this time, or until the hold is lost.
    ///
    /// # Errors
    /// The hold is lost.
    pub async fn sleep(&self, time: Duration) -> Result<(), Lost> {
        self.run(tokio::time::sleep(time)).await
    }

    /// Runs `work` while the hold lasts. If the hold is lost, `work` is dropped where it waits.
    ///
    /// # Errors
    /// The hold is lost. A part of the work may be done.
    pub async fn run<T>(&self, work: impl Future<Output = T>) -> Result<T, Lost> {
        self.guard(work, self.lost(), Hold::is_held).await.ok_or(Lost)
    }

    /// Like [`Hold::run`], but gives a task of a stopping node time to end in order.
    pub(crate) async fn run_to_the_end<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        self.guard(work, self.invalid(), Hold::is_valid).await
    }

    /// Checks `may_go_on` before each step, because the process may have stood still since the last one.
    async fn guard<T>(
        &self,
        work: impl Future<Output = T>,
        end: impl Future<Output = ()>,
        may_go_on: impl Fn(&Hold) -> bool,
    ) -> Option<T> {
        let (mut work, mut end) = (pin!(work), pin!(end));
        poll_fn(|cx| {
            if !may_go_on(self) || end.as_mut().poll(cx).is_ready() {
                return Poll::Ready(None);
            }
            work.as_mut().poll(cx).map(Some)
        })
        .await
    }
}

impl fmt::Debug for Hold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hold").field("fencing_token", &self.shared.token).field("is_held", &self.is_held()).finish()
    }
}

#[cfg(test)]
mod tests {
    use slimcluster_core::Term;

    use super::*;
    use crate::driver::shared;

    #[test]
    fn an_end_that_was_seen_is_final() {
        let clock = Clock::start();
        let (node, fence) = (Arc::new(shared()), Fence::Leader(Term(1)));
        let hold = Hold::new(&node, (Index(7), fence), clock, clock.now() + Duration::from_secs(60));
        assert!(hold.extend(clock.now()) && !hold.is_held());
        assert!(!hold.extend(clock.now() + Duration::from_secs(60)) && !hold.is_held());
    }

    /// Another process may begin at once, so nothing of the work may live on.
    #[tokio::test]
    async fn work_is_dropped_as_soon_as_its_hold_ends() {
        let clock = Clock::start();
        let until = clock.now() + Duration::from_secs(60);
        let hold = Hold::new(&Arc::new(shared()), (Index(7), Fence::Leader(Term(1))), clock, until);
        let held = hold.clone();
        let work = tokio::spawn(async move { held.run_to_the_end(std::future::pending::<()>()).await });
        tokio::task::yield_now().await;
        hold.end();
        assert_eq!(timeout(Duration::from_secs(10), work).await.unwrap().unwrap(), None);
    }
}
