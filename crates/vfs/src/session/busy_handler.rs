//! Turns the sleeps of SQLite's busy handler into waiting time in the queue of the write lock.
//!
//! After `SQLITE_BUSY`, SQLite sleeps and tries again until its `busy_timeout` is used up. A VFS is not told that
//! timeout. But SQLite sleeps through the VFS, on the same thread, exactly if it will try again. So the VFS skips that
//! sleep, and the session adds its length to the time that the retry may wait in the queue, where it keeps its place.

use std::cell::Cell;
use std::time::Duration;

#[derive(Clone, Copy, PartialEq, Eq)]
enum BusyHandler {
    Idle,
    /// The VFS has answered `BUSY`, so the next sleep is that of the busy handler.
    Expected,
    /// A sleep of this length was skipped.
    HasDeferred(Duration),
}

thread_local! {
    static HANDLER: Cell<BusyHandler> = const { Cell::new(BusyHandler::Idle) };
}

/// This thread has just answered `BUSY`.
pub(super) fn expect_sleep() {
    HANDLER.set(BusyHandler::Expected);
}

/// SQLite wants to sleep. Returns false if this is not its busy handler, so that the thread must really sleep.
pub(crate) fn defer_sleep(time: Duration) -> bool {
    let is_expected = HANDLER.get() == BusyHandler::Expected;
    HANDLER.set(if is_expected { BusyHandler::HasDeferred(time) } else { BusyHandler::Idle });
    is_expected
}

/// The skipped sleep, if the present request for a lock follows one.
pub(super) fn take_deferred_sleep() -> Option<Duration> {
    if let BusyHandler::HasDeferred(time) = HANDLER.replace(BusyHandler::Idle) { Some(time) } else { None }
}
