//! The locks of the application: who waits for one, and who holds one.

use std::collections::HashMap;
use std::sync::{Arc, PoisonError};

use slimcluster_core::coordination::{Fence, LockEvent, Reply};
use slimcluster_core::node::io::Refused;
use tokio::sync::oneshot;

use crate::driver::event_loop::Clock;
use crate::driver::inbox::Request;
use crate::driver::shared::Shared;
use crate::services::hold::Hold;

/// Why a caller got no lock.
#[derive(Clone, Debug)]
pub(crate) enum NoLock {
    Busy,
    /// There are too many callers in all queues.
    Full,
    Refused(Refused),
}

/// These maps need no limit, because the core limits the waiters in all queues.
#[derive(Default)]
pub(crate) struct Locks {
    waiting: HashMap<u64, oneshot::Sender<Result<Hold, NoLock>>>,
    holds: HashMap<u64, Hold>,
    leaving: HashMap<u64, oneshot::Sender<Result<(), Refused>>>,
}

impl Locks {
    pub fn acquire(&mut self, waiter: u64, answer: oneshot::Sender<Result<Hold, NoLock>>) {
        self.waiting.insert(waiter, answer);
    }

    pub fn release(&mut self, waiter: u64, answer: Option<oneshot::Sender<Result<(), Refused>>>) {
        self.waiting.remove(&waiter);
        self.end(waiter);
        self.leaving.extend(answer.map(|answer| (waiter, answer)));
    }

    /// Every send fails if the caller no longer waits. Then its waiter has also left the queue.
    pub fn on_event(&mut self, event: LockEvent, clock: Clock, shared: &Arc<Shared>) {
        match event {
            LockEvent::Granted { waiter, token, until } => {
                let Some(answer) = self.waiting.remove(&waiter) else { return };
                let (owner, _) = *shared.owner.lock().unwrap_or_else(PoisonError::into_inner);
                let hold = Hold::new(shared, (token, Fence::Lock { owner, waiter, token }), clock, until);
                self.holds.insert(waiter, hold.clone());
                let _ = answer.send(Ok(hold));
            }
            LockEvent::Held { until } => {
                for (waiter, _) in self.holds.iter().filter(|(_, hold)| !hold.extend(until)) {
                    // The caller has seen the end, which is final.
                    let _ = shared.inbox.push(Request::Release { waiter: *waiter, answer: None });
                }
            }
            LockEvent::Ending => self.holds.values().for_each(Hold::warn),
            LockEvent::GiveBack { waiter } => self.holds.get(&waiter).into_iter().for_each(Hold::warn),
            LockEvent::Lost { waiter } => self.end(waiter),
            LockEvent::Refused { waiter, why } => {
                let why = if why == Reply::Busy { NoLock::Busy } else { NoLock::Full };
                self.waiting.remove(&waiter).map(|answer| answer.send(Err(why)));
                self.leaving.remove(&waiter).map(|answer| answer.send(Ok(())));
            }
            LockEvent::Released { waiter } => {
                self.leaving.remove(&waiter).map(|answer| answer.send(Ok(())));
            }
        }
    }

    pub fn on_refused(&mut self, waiter: u64, refused: Refused) {
        self.end(waiter);
        self.waiting.remove(&waiter).map(|answer| answer.send(Err(NoLock::Refused(refused.clone()))));
        self.leaving.remove(&waiter).map(|answer| answer.send(Err(refused)));
    }

    fn end(&mut self, waiter: u64) {
        self.holds.remove(&waiter).iter().for_each(Hold::end);
    }
}

/// Without the event loop, nobody renews the holds. The next process of this node may use the locks at once.
impl Drop for Locks {
    fn drop(&mut self) {
        self.holds.values().for_each(Hold::end);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use slimcluster_core::Index;

    use super::*;
    use crate::driver::shared::tests::shared;

    /// The core forgets the waiter, and releases it soon.
    #[test]
    fn a_refused_waiter_is_no_longer_held() {
        let (shared, clock, mut locks) = (Arc::new(shared()), Clock::start(), Locks::default());
        let (answer, mut answered) = oneshot::channel();
        locks.acquire(1, answer);
        let until = clock.now() + Duration::from_millis(50);
        locks.on_event(LockEvent::Granted { waiter: 1, token: Index(7), until }, clock, &shared);
        let hold = answered.try_recv().unwrap().unwrap();
        locks.on_refused(1, Refused::Overloaded);
        // Another lock of this process is renewed.
        let until = clock.now() + Duration::from_secs(60);
        locks.on_event(LockEvent::Held { until }, clock, &shared);
        std::thread::sleep(Duration::from_millis(100));
        assert!(!hold.is_held(), "it is held for another minute");
    }
}
