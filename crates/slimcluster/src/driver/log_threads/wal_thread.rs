//! The thread that appends to the write-ahead log (WAL) and fsyncs it.
//!
//! All writes that arrive during one fsync go into the next one (group commit). [`WriteQueue`] decides the next storage
//! call, here and in the simulator. Each result goes to the event loop through the inbox.
//!
//! If the storage [is quick](StorageWriter::is_quick), as in memory, and this thread is idle, the event loop does the
//! write itself. That saves two wake-ups.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use slimcluster_core::WriteQueue;
use slimcluster_core::io::Input;
use slimcluster_core::io::write_queue::Job;

use crate::base::clock::Clock;
use crate::driver::shared::Shared;
use crate::driver::threads::{ends_within, spawn_for_storage};
use crate::log;
use crate::storage::StorageWriter;

/// Dropping `jobs` ends the thread after all queued jobs.
pub(in crate::driver) struct WalThread {
    // This queue needs no limit, because the core limits the uncommitted bytes.
    // `None` only wakes the thread.
    jobs: Sender<Option<Job>>,
    /// Set if the storage is quick, so that the event loop may write by itself.
    inline: Option<Arc<SharedWriter>>,
    /// How many jobs are in the channel, and not yet in the queue.
    sent: Arc<AtomicUsize>,
    thread: JoinHandle<()>,
}

impl WalThread {
    pub fn start(node_name: &str, writer: Box<dyn StorageWriter>, shared: Arc<Shared>) -> io::Result<Self> {
        let (jobs, waiting) = mpsc::channel();
        let is_quick = writer.is_quick();
        let sent = Arc::default();
        let clock = Clock::start();
        let queue = Mutex::new(WriteQueue::new(writer));
        let work = Arc::new(SharedWriter { queue, sent: Arc::clone(&sent), clock, shared: Arc::clone(&shared) });
        work.publish(&work.queue());
        let inline = is_quick.then(|| Arc::clone(&work));
        let thread = spawn_for_storage(format!("wal-{node_name}"), shared, move || work.run(&waiting))?;
        Ok(WalThread { jobs, inline, sent, thread })
    }

    pub fn send(&self, job: Job) {
        // Write on the caller's thread only if no earlier job is in the channel or in the queue. Otherwise this write
        // could overtake it. `poll_timeout` is `None` if the queue has no work at all.
        if let (Job::Write(_), Some(work), 0) = (&job, &self.inline, self.sent.load(Ordering::SeqCst))
            && let Ok(mut queue) = work.queue.try_lock()
            && queue.poll_timeout().is_none()
        {
            queue.push(job);
            // The first step writes, and the second one finds out whether the storage is full.
            (0..2).for_each(|_| work.step(&mut queue));
            if queue.poll_timeout().is_some() {
                // The queue has work left for later, so the thread must wake up to learn of its deadline.
                self.wake(None);
            }
        } else {
            self.sent.fetch_add(1, Ordering::SeqCst);
            self.wake(Some(job));
        }
    }

    fn wake(&self, job: Option<Job>) {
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

/// The state that the WAL thread shares with the event loop.
struct SharedWriter {
    queue: Mutex<WriteQueue>,
    /// How many jobs are on their way to `queue`. A later write must not overtake them.
    sent: Arc<AtomicUsize>,
    clock: Clock,
    shared: Arc<Shared>,
}

impl SharedWriter {
    fn run(&self, waiting: &Receiver<Option<Job>>) {
        loop {
            // Wait for a job, but only until the queue has work of its own. That is at once if writes are waiting.
            let due = self.queue().poll_timeout();
            let first = match due {
                Some(at) => waiting.recv_timeout(at.since(self.clock.now())),
                None => waiting.recv().map_err(RecvTimeoutError::from),
            };
            let mut queue = self.queue();
            if matches!(first, Err(RecvTimeoutError::Disconnected)) {
                // The node is stopping. Finish the queued writes, and report their results.
                return queue.close(self.clock.now()).into_iter().for_each(|input| self.report(input));
            }
            // Take all waiting jobs, so that their writes share one fsync. `flatten` skips the mere wake-ups.
            for job in first.into_iter().chain(waiting.try_iter()).flatten() {
                queue.push(job);
                self.sent.fetch_sub(1, Ordering::SeqCst);
            }
            self.step(&mut queue);
        }
    }

    /// Reports under the lock of the queue, so that the acknowledgements of both threads stay in order.
    fn step(&self, queue: &mut WriteQueue) {
        let began = self.clock.now();
        // A step makes the next call of the storage, and returns its result for the core, if there is one.
        let input = queue.step(began);
        if matches!(input, Some(Input::Written(_))) {
            // Record the duration of this write and its fsync, for the metrics.
            self.shared.syncs.add(self.clock.now().since(began), 1);
        }
        self.publish(queue);
        input.into_iter().for_each(|input| self.report(input));
    }

    fn queue(&self) -> MutexGuard<'_, WriteQueue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Updates the size of the storage and the error of its background check, for the status.
    fn publish(&self, queue: &WriteQueue) {
        *self.shared.stored.lock().unwrap_or_else(PoisonError::into_inner) = queue.stored();
        *self.shared.verify_error.lock().unwrap_or_else(PoisonError::into_inner) =
            queue.verify_error().map(str::to_owned);
    }

    fn report(&self, input: Input) {
        match &input {
            Input::StorageFull(Some(why)) => log!(WARN, "new commands are refused: {why}"),
            Input::StorageFull(None) => log!(INFO, "the storage has room again, so new commands are accepted"),
            _ => {}
        }
        self.shared.inbox.report(input);
    }
}

// A working disk finishes the queued work in this time.
const END_WAIT_MAX: Duration = Duration::from_secs(3);
