//! Starts the threads that call the storage or load states, and waits for the end of a thread with a timeout.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use slimcluster_core::io::Input;
use slimcluster_core::machine::declare_stack;

use super::shared::Shared;
use crate::memory::Limits;

/// A level of a nested state takes a few KiB without the optimiser, and less than 1 KiB with it. Only the part of a
/// stack that was used takes memory.
const STATE_STACK_BYTES: usize = if cfg!(debug_assertions) { 32 << 20 } else { 8 << 20 };
/// The default of the standard library.
const USUAL_STACK_BYTES: usize = 2 << 20;
/// `ulimit -v` and `ulimit -d` count a whole stack, which takes room from the data. With this divisor, the two stacks
/// of a node take less than 1 % of the limit.
const LIMIT_PER_STACK: u64 = 256;

/// Starts a thread that encodes and loads the application's states, which may be nested deeply.
pub(super) fn spawn_for_states(name: String, work: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    let chosen = std::env::var("RUST_MIN_STACK").ok().and_then(|bytes| bytes.parse::<usize>().ok());
    let bytes = state_stack_bytes(chosen, Limits::of_addresses());
    std::thread::Builder::new().name(name).stack_size(bytes).spawn(move || {
        declare_stack(bytes);
        work();
    })
}

fn state_stack_bytes(chosen: Option<usize>, address_limit: Option<u64>) -> usize {
    let affordable = address_limit.map_or(usize::MAX, |limit| (limit / LIMIT_PER_STACK) as usize);
    let usual = chosen.unwrap_or(USUAL_STACK_BYTES);
    // The guard against an overflow reserves a part of the stack. The eighth leaves a state its usual room beside that.
    affordable.min(STATE_STACK_BYTES).max(usual.saturating_add(usual / 8))
}

/// Starts a thread that works for the storage. A panic counts as a storage failure, so that the node does not hang.
pub(super) fn spawn_for_storage(
    name: String,
    shared: Arc<Shared>,
    work: impl FnOnce() + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    std::thread::Builder::new().name(name).spawn(move || {
        // A panic may leave the state half changed, but the node writes nothing after a storage failure.
        if let Err(panic) = catch_unwind(AssertUnwindSafe(work)) {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("without a message");
            shared.inbox.report(Input::StorageFailed(format!("it panicked: {text}")));
        }
    })
}

/// Whether the thread ends within `wait`. It polls, because `JoinHandle::join` has no timeout.
pub(super) fn ends_within(wait: Duration, thread: &JoinHandle<()>) -> bool {
    let deadline = Instant::now() + wait;
    while !thread.is_finished() && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(1));
    }
    thread.is_finished()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_tight_limit_of_addresses_shrinks_the_stack() {
        for (chosen, limit, expected) in [
            (None, None, STATE_STACK_BYTES),
            (None, Some(8 << 30), STATE_STACK_BYTES),
            (None, Some(1 << 30), 4 << 20),
            (None, Some(300 << 20), 2_304 << 10),
            (Some(64 << 20), Some(300 << 20), 72 << 20),
        ] {
            assert_eq!(state_stack_bytes(chosen, limit), expected, "{chosen:?} under {limit:?}");
        }
    }
}
