//! The places at which the test in `interleavings` takes over: the clock, the sender, the arrival of commands, and the
//! waits of connections.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Condvar, Mutex};
use std::task::{Poll, Waker};
use std::time::Duration;

use slimcluster_pages::{Command, Instant, Pages};

use super::Replica;
use crate::base::address::Reads;
use crate::base::lock;

/// Tells whether a waiting thread has been woken.
pub(crate) type IsWoken = Box<dyn Fn() -> bool + Send>;
type OnWait = Box<dyn Fn(IsWoken)>;

thread_local! {
    static ON_WAIT: RefCell<Option<OnWait>> = const { RefCell::new(None) };
    static IS_CATCHING_UP: Cell<bool> = const { Cell::new(false) };
}

/// The databases that *lag*: they apply no command, as if none had arrived. Each has the connection that waits to catch
/// up, if there is one.
static LAGGING: Mutex<BTreeMap<usize, Option<Waker>>> = Mutex::new(BTreeMap::new());
static LAG_ENDED: Condvar = Condvar::new();

/// The lag of one database on one node.
#[derive(Clone, Copy)]
pub(crate) struct Lag(usize);

impl Lag {
    pub fn of(pages: &Pages) -> Self {
        Lag(std::ptr::from_ref(pages).addr())
    }

    pub fn begin(self) {
        lock(&LAGGING).insert(self.0, None);
    }

    pub fn end(self) {
        if let Some(Some(waker)) = lock(&LAGGING).remove(&self.0) {
            waker.wake();
        }
        LAG_ENDED.notify_all();
    }

    pub fn lasts(self) -> bool {
        lock(&LAGGING).contains_key(&self.0)
    }

    pub fn is_awaited(self) -> bool {
        lock(&LAGGING).get(&self.0).is_some_and(Option::is_some)
    }

    pub(super) fn block(self) {
        drop(LAG_ENDED.wait_while(lock(&LAGGING), |lagging| lagging.contains_key(&self.0)));
    }

    pub(super) async fn ended(self) {
        poll_fn(|context| match lock(&LAGGING).get_mut(&self.0) {
            Some(waker) => {
                *waker = Some(context.waker().clone());
                Poll::Pending
            }
            None => Poll::Ready(()),
        })
        .await;
    }
}

/// The time of a replica whose test has taken over, in microseconds. Its sender then sends nothing.
#[derive(Default)]
pub(super) struct ManualClock(AtomicU64);

impl ManualClock {
    pub fn now(&self) -> Option<Instant> {
        let micros = self.0.load(Ordering::SeqCst);
        if micros == 0 { None } else { Some(Instant::from_micros(micros)) }
    }
}

/// While this value exists, the thread waits for a linearizable read. That wait ends without the help of the test.
pub(super) struct CatchingUp;

impl CatchingUp {
    pub fn begin() -> Self {
        IS_CATCHING_UP.set(true);
        CatchingUp
    }
}

impl Drop for CatchingUp {
    fn drop(&mut self) {
        IS_CATCHING_UP.set(false);
    }
}

/// From now on, this thread calls `on_wait` before it blocks for the write lock or for the outcome of a commit.
pub(crate) fn report_waits(on_wait: impl Fn(IsWoken) + 'static) {
    ON_WAIT.set(Some(Box::new(on_wait)));
}

pub(super) fn before_wait(is_woken: IsWoken) {
    if !IS_CATCHING_UP.get() {
        let _ = ON_WAIT.try_with(|on_wait| on_wait.borrow().as_ref().map(|on_wait| on_wait(is_woken)));
    }
}

impl Replica {
    /// Stops the clock at this time, and ends the waits whose time is up.
    pub fn set_time(&self, now: Instant) {
        self.signals.manual_clock.0.store(now.as_micros(), Ordering::SeqCst);
        self.pages.poll_timeout();
    }

    /// Brings the command of any node into the log.
    pub fn append(&self, command: Command, hang: Duration) {
        self.background.block_on(self.machine.submit_within(hang, command)).expect("the log takes the command");
    }

    /// Whether this node has applied the whole log.
    pub fn has_caught_up(&self) -> bool {
        // Otherwise the first statement would wait for the start, and a lag would not notice that wait.
        self.background.block_on(self.wait_for_start(Reads::Linearizable));
        self.background.block_on(self.machine.catch_up(Reads::Linearizable)).is_ok()
    }
}
