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

/// Starts a thread that encodes and loads the application's states, which may be nested deeply.
pub(super) fn spawn_for_states(name: String, work: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    let chosen = std::env::var("RUST_MIN_STACK").ok().and_then(|bytes| bytes.parse::<usize>().ok());
    // `ulimit -v` and `ulimit -d` count a whole stack, so a larger one would take room from the data.
    let bytes = if Limits::restrict_addresses() {
        chosen.unwrap_or(USUAL_STACK_BYTES)
    } else {
        chosen.unwrap_or(0).max(STATE_STACK_BYTES)
    };
    std::thread::Builder::new().name(name).stack_size(bytes).spawn(move || {
        declare_stack(bytes);
        work();
    })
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
