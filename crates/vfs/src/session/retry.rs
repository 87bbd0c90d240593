//! Turns the sleeps of SQLite's busy handler into time in the queue of the write lock.
//!
//! A VFS is not told the `busy_timeout`. But after `BUSY`, SQLite sleeps on the same thread exactly if it will try
//! again.

use std::cell::Cell;
use std::time::Duration;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Handler {
    Idle,
    Expected,
    HasDeferred(Duration),
}

thread_local! {
    static HANDLER: Cell<Handler> = const { Cell::new(Handler::Idle) };
}

/// This thread has just answered `BUSY`.
pub(super) fn expect_sleep() {
    HANDLER.set(Handler::Expected);
}

/// Returns false if the thread must really sleep.
pub(crate) fn defer_sleep(time: Duration) -> bool {
    let is_expected = HANDLER.get() == Handler::Expected;
    HANDLER.set(if is_expected { Handler::HasDeferred(time) } else { Handler::Idle });
    is_expected
}

pub(super) fn take_deferred_sleep() -> Option<Duration> {
    if let Handler::HasDeferred(time) = HANDLER.replace(Handler::Idle) { Some(time) } else { None }
}
