//! The result that one connection waits for. It needs no runtime.

use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

use crate::PageError;

pub(crate) type Outcome = Result<(), PageError>;

#[derive(Clone, Default)]
pub(crate) struct Answer(Arc<Mutex<(Option<Outcome>, Option<Waker>)>>);

impl Answer {
    pub fn given(outcome: Outcome) -> Self {
        Answer(Arc::new(Mutex::new((Some(outcome), None))))
    }

    pub fn give(&self, outcome: Outcome) {
        let (_, waker) = std::mem::replace(&mut *lock(&self.0), (Some(outcome), None));
        waker.into_iter().for_each(Waker::wake);
    }

    pub async fn wait(&self) -> Outcome {
        poll_fn(|cx| {
            let (outcome, _) = std::mem::replace(&mut *lock(&self.0), (None, Some(cx.waker().clone())));
            outcome.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

/// No code of the user runs under a lock of this crate.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
