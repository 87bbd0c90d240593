//! The thread that writes and syncs the log. [`WriteQueue`] decides the next storage call, here and in the simulator.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::sync::{Arc, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use slimcluster_core::WriteQueue;
use slimcluster_core::node::io::Input;
use slimcluster_core::write_queue::Job;

use super::apply_thread::ends_within;
use super::event_loop::Clock;
use super::shared::Shared;
use crate::storage::StorageWriter;

/// Dropping `jobs` ends the thread after all queued jobs.
pub(super) struct WalThread {
    // This queue needs no limit, because the core limits the uncommitted bytes.
    jobs: Sender<Job>,
    thread: JoinHandle<()>,
}

impl WalThread {
    pub fn start(node_name: &str, writer: Box<dyn StorageWriter>, shared: Arc<Shared>) -> io::Result<Self> {
        let (jobs, waiting) = mpsc::channel();
        let (clock, queue) = (Clock::start(), WriteQueue::new(writer));
        let work = Work { queue, waiting, clock, shared: Arc::clone(&shared) };
        work.publish();
        let thread = spawn(format!("wal-{node_name}"), shared, move || work.run())?;
        Ok(WalThread { jobs, thread })
    }

    pub fn send(&self, job: Job) {
        // The send fails only if the storage panicked, which the thread has already reported.
        let _ = self.jobs.send(job);
    }

    /// Finishes the queued work and ends the thread, which releases the storage. Returns false if the disk does not
    /// answer in time. The thread then holds the storage until the disk answers.
    pub fn end(self) -> bool {
        drop(self.jobs);
        ends_within(END_WAIT_MAX, &self.thread)
    }
}

/// Starts a thread that works for the storage. A panic counts as a storage failure, so that the node does not hang.
pub(super) fn spawn(
    name: String,
    shared: Arc<Shared>,
    work: impl FnOnce() + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    std::thread::Builder::new().name(name).spawn(move || {
        // A panic may leave the state half changed, but that state is dropped with the thread.
        if let Err(panic) = catch_unwind(AssertUnwindSafe(work)) {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("without a message");
            shared.inbox.report(Input::StorageFailed(format!("it panicked: {text}")));
        }
    })
}

struct Work {
    queue: WriteQueue,
    waiting: Receiver<Job>,
    clock: Clock,
    shared: Arc<Shared>,
}

impl Work {
    fn run(mut self) {
        while self.gather() {
            let began = self.clock.now();
            let input = self.queue.step(began);
            if input.iter().any(|input| matches!(input, Input::Written(_))) {
                let (count, micros) = &self.shared.log_writes;
                count.fetch_add(1, Ordering::Relaxed);
                micros.fetch_add(self.clock.now().since(began).as_micros() as u64, Ordering::Relaxed);
            }
            self.publish();
            input.into_iter().for_each(|input| self.report(input));
        }
        let last = self.queue.close(self.clock.now());
        last.into_iter().for_each(|input| self.report(input));
    }

    /// Waits for work and takes all queued jobs. Returns false when no more jobs can come.
    fn gather(&mut self) -> bool {
        let first = match self.queue.poll_timeout() {
            Some(at) => self.waiting.recv_timeout(at.since(self.clock.now())),
            None => self.waiting.recv().map_err(RecvTimeoutError::from),
        };
        let is_over = matches!(first, Err(RecvTimeoutError::Disconnected));
        first.into_iter().chain(self.waiting.try_iter()).for_each(|job| self.queue.push(job));
        !is_over
    }

    fn publish(&self) {
        *self.shared.stored.lock().unwrap_or_else(PoisonError::into_inner) = self.queue.stored();
    }

    fn report(&self, input: Input) {
        match &input {
            Input::StorageFull(Some(why)) => tracing::warn!("new commands are refused: {why}"),
            Input::StorageFull(None) => tracing::info!("the storage has room again"),
            _ => {}
        }
        self.shared.inbox.report(input);
    }
}

// A working disk finishes the queued work in this time.
const END_WAIT_MAX: Duration = Duration::from_secs(3);
