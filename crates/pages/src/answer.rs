//! A one-shot channel for the result that a connection waits for: the write lock, or the outcome of a commit.
//!
//! It needs no async runtime, so it works on a driver's thread and in the simulator.

use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

use crate::PageError;

pub(crate) type Outcome = Result<(), PageError>;

/// One clone gives the outcome, and another one waits for it, once.
#[derive(Clone, Default)]
pub(crate) struct Answer(Arc<Mutex<Slot>>);

#[derive(Default)]
struct Slot {
    outcome: Option<Outcome>,
    waker: Option<Waker>,
}

impl Answer {
    /// An answer that is ready at once.
    pub fn given(outcome: Outcome) -> Self {
        Answer(Arc::new(Mutex::new(Slot { outcome: Some(outcome), waker: None })))
    }

    pub fn give(&self, outcome: Outcome) {
        let Slot { waker, .. } = std::mem::replace(&mut *lock(&self.0), Slot { outcome: Some(outcome), waker: None });
        waker.into_iter().for_each(Waker::wake);
    }

    pub async fn wait(&self) -> Outcome {
        poll_fn(|cx| {
            // One swap takes the outcome, if there is one, and leaves the waker for `give`.
            let waiting = Slot { outcome: None, waker: Some(cx.waker().clone()) };
            let Slot { outcome, .. } = std::mem::replace(&mut *lock(&self.0), waiting);
            outcome.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

/// Locks a mutex, and ignores poisoning. No code of the user runs under a lock of this crate, so none can panic there.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
