//! Delays the syncs of a host. The real sync follows the delay, so a power loss in between drops the writes.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::scope;
use std::time::Duration;

use super::delay::{Delay, spawn_urgent};
use super::kernel;
use crate::{NODES, Result};

static DELAY_MICROS: [AtomicU64; NODES] = [const { AtomicU64::new(0) }; NODES];
static COUNTS: [AtomicU64; NODES] = [const { AtomicU64::new(0) }; NODES];

pub fn set_delay(node: usize, time: Duration) {
    DELAY_MICROS[node].store(time.as_micros() as u64, Relaxed);
}

pub fn count(node: usize) -> u64 {
    COUNTS[node].load(Relaxed)
}

/// The syncs of `work`, and of the processes that it starts, get the delay of `node`.
pub fn delayed<T: Send>(node: usize, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    let (sender, receiver) = std::sync::mpsc::sync_channel(1);
    // This thread starts outside of the filter. Otherwise it would wait for its own end.
    spawn_urgent(move || {
        let Ok(listener) = receiver.recv().map(Arc::new) else { return };
        let releaser = Arc::clone(&listener);
        let delay = Delay::new(move |id| kernel::release_sync(&releaser, id));
        while let Some(id) = kernel::next_sync(&listener) {
            COUNTS[node].fetch_add(1, Relaxed);
            delay.push(id, Duration::from_micros(DELAY_MICROS[node].load(Relaxed)));
        }
    });
    let filtered = || {
        sender
            .send(kernel::hold_syncs().map_err(|error| format!("slow syncs need seccomp of Linux 5.19: {error}"))?)?;
        work()
    };
    // A thread never loses its filter.
    scope(|scope| scope.spawn(filtered).join().expect("the work does not panic"))
}
