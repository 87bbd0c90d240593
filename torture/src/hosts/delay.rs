//! Holds packets or syncs back. Their waits overlap, and their order stays.

use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

/// TCP keeps fewer packets in flight. Beyond this number, `push` waits.
const ITEMS_MAX: usize = 8_192;

pub struct Delay<T>(SyncSender<(Instant, T)>);

impl<T: Send + 'static> Delay<T> {
    pub fn new(deliver: impl Fn(T) + Send + 'static) -> Delay<T> {
        let (sender, items) = sync_channel::<(Instant, T)>(ITEMS_MAX);
        spawn_urgent(move || {
            for (due, item) in items {
                sleep(due.saturating_duration_since(Instant::now()));
                deliver(item);
            }
        });
        Delay(sender)
    }

    pub fn push(&self, item: T, time: Duration) {
        self.0.send((Instant::now() + time, item)).expect("the thread lives as long as its sender");
    }
}

/// The thread stands for hardware, so it should not wait for a processor behind the nodes.
pub fn spawn_urgent(work: impl FnOnce() + Send + 'static) {
    spawn(|| {
        // On Linux, this concerns one thread. If a container forbids it, the delays are only less exact.
        let _ = rustix::process::setpriority_process(None, -20);
        work();
    });
}
