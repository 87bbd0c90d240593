//! Starts the threads that call the storage, and waits for the end of a thread with a timeout.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use slimcluster_core::io::Input;

use super::shared::Shared;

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
