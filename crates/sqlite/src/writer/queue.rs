//! The queue of this process's write calls, and the watchdog of the writer thread.
//!
//! ```text
//! push ─► waiting ─ take ─► running ─ seal ─► owned by the thread ─► answered
//!            ▲                 │                      │
//!            └─────────────────┴── put_back: certainly not committed
//! ```
//!
//! The thread runs several calls as one *batch*, and *seals* it before the commit. The watchdog is an async task. It
//! fails *waiting* calls at their timeout, which is safe because no batch has them. If a *running* call hangs, for
//! example in a typed command's own code, it replaces the thread, because a thread cannot be killed. The old thread
//! then fails to seal its batch, and so can never commit it. After the seal, only the thread answers a call.
//!
//! One mutex guards the whole [`State`]. The writer thread does not hold it while it runs a call or commits.

use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use slimcluster::disk::{DiskError, OnDisk};
use slimcluster::{ProblemKind, Refused, Stage, SubmitError};
use slimcluster_pages::{Connection, PageError};
use slimcluster_vfs::direct::{Attached, DirectFile};
use tokio::sync::{Notify, oneshot};
use tokio::time::sleep;

use super::batch;
use super::call::{Call, CallOptions, Task};
use crate::machine::{Done, LocalState, Machine, PAGES};
use crate::sql::limits::{self, Caller as _, STACK_BYTES};
use crate::{Error, Result, lock};

/// A call of any size is admitted while the waiting calls take less memory than this.
const WAITING_BYTES_MAX: usize = 64 << 20;
const ADMISSION_RETRY_INTERVAL: Duration = Duration::from_millis(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A call that has not ended this long after its limit is in the user's code, or in one long step of SQLite.
const GRACE: Duration = Duration::from_secs(1);
/// The limit for the working thread plus the replaced ones that still hang.
const THREADS_MAX: usize = 8;

pub(crate) struct WriteQueue {
    pub(super) machine: OnDisk<Machine>,
    pub(super) local: Arc<LocalState>,
    attached: Attached,
    state: Mutex<State>,
    wake_thread: Condvar,
    wake_watchdog: Notify,
}

/// The calls that wait for a commit, for the health check.
pub(crate) struct Backlog {
    /// How long calls have been here without any commit.
    pub age: Duration,
    /// Whether one of them is running.
    pub is_running: bool,
}

#[derive(Default)]
struct State {
    waiting: VecDeque<Arc<Call>>,
    waiting_bytes: usize,
    /// The batch before its commit. Its last call began at `running_since`.
    running: Vec<Arc<Call>>,
    running_since: Option<Instant>,
    /// The file handle of the current writer thread, if there is one.
    file: Option<DirectFile>,
    /// The number of the current writer thread. A thread with another number has been replaced.
    thread: u64,
    /// The number of live threads, including replaced ones.
    threads: usize,
    /// The writer thread waits on `wake_thread`.
    is_asleep: bool,
    /// The watchdog is polling, so a new call need not wake it.
    is_watched: bool,
    is_closed: bool,
    /// Since when calls have been here without any commit.
    busy_since: Option<Instant>,
    /// Why the last batch has failed.
    failure: Option<PageError>,
}

impl WriteQueue {
    pub fn new(machine: OnDisk<Machine>, local: Arc<LocalState>, attached: Attached) -> Arc<Self> {
        Arc::new(WriteQueue {
            machine,
            local,
            attached,
            state: Default::default(),
            wake_thread: Default::default(),
            wake_watchdog: Default::default(),
        })
    }

    /// Queues a call, and waits for its result. Dropping the future cancels the call, unless it has already run.
    pub async fn call(self: &Arc<Self>, task: Task, options: &CallOptions) -> Result<Done> {
        let (answer, answered) = oneshot::channel();
        let call = Arc::new(Call::new(task, options, self.machine.cluster().request_timeout(), answer));
        while let Err(reason) = self.push(&call) {
            if reason != Refused::Overloaded || call.began.elapsed() >= options.within {
                return Err(refused(reason));
            }
            Box::pin(sleep(ADMISSION_RETRY_INTERVAL)).await;
        }
        // Keep no reference. If the thread panics and drops the call, the channel then closes and ends the wait.
        drop(call);
        answered.await.unwrap_or(Err(SubmitError::NodeStopped.into()))
    }

    /// Returns `None` if no call has waited since the last commit.
    pub fn backlog(&self) -> Option<Backlog> {
        let state = lock(&self.state);
        Some(Backlog { age: state.busy_since?.elapsed(), is_running: state.running_since.is_some() })
    }

    /// The watchdog. It polls only while calls wait or run.
    pub async fn watch(self: &Arc<Self>) {
        loop {
            self.wake_watchdog.notified().await;
            while self.poll(Instant::now()) {
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    pub fn close(&self) {
        let mut state = lock(&self.state);
        state.is_closed = true;
        state.dismiss_thread();
        state.end_waits(|_| Some(refused(Refused::ShuttingDown)));
        self.wake_thread.notify_all();
    }

    fn push(self: &Arc<Self>, call: &Arc<Call>) -> Result<(), Refused> {
        let mut state = lock(&self.state);
        if state.is_closed {
            return Err(Refused::ShuttingDown);
        }
        if state.waiting_bytes >= WAITING_BYTES_MAX {
            return Err(Refused::Overloaded);
        }
        state.waiting_bytes += call.bytes;
        state.waiting.push_back(Arc::clone(call));
        self.start_thread(&mut state);
        if !std::mem::replace(&mut state.is_watched, true) {
            self.wake_watchdog.notify_one();
        }
        if std::mem::take(&mut state.is_asleep) {
            drop(state);
            self.wake_thread.notify_all();
        }
        Ok(())
    }

    /// One round of the watchdog. Returns false if nothing is left to watch.
    fn poll(self: &Arc<Self>, now: Instant) -> bool {
        let mut state = lock(&self.state);
        // Only the last call of the batch is running. The earlier ones have finished, and go back to the queue.
        if let (Some(call), Some(since)) = (state.running.last(), state.running_since)
            && now.saturating_duration_since(since) > call.hangs_after().saturating_add(GRACE)
        {
            call.answer(Err(limits::too_slow(call.time_max).into()));
            state.dismiss_thread();
            if state.threads >= THREADS_MAX {
                let name = self.machine.name();
                // No further thread may start. This reports `NeedsRestart`, which fails the liveness probe.
                slimcluster::internal::report_stuck(
                    &self.machine,
                    format!("{THREADS_MAX} writes to {name:?} hang in their code"),
                );
            }
        }
        self.end_late_waits(&mut state, now);
        self.start_thread(&mut state);
        if state.file.is_none() && state.waiting.is_empty() {
            state.busy_since = None;
        }
        // Keep polling while calls wait, or while the writer thread is busy.
        state.is_watched = !state.waiting.is_empty() || (state.file.is_some() && !state.is_asleep);
        state.is_watched
    }

    /// Fails the waiting calls that have timed out, and drops those whose callers no longer wait.
    fn end_late_waits(&self, state: &mut State, now: Instant) {
        let failure = state.failure.clone();
        // This node is refusing writes because it is slow, which lasts for seconds at least. Fail the calls now, so
        // that their callers can go to another node.
        // Large calls, such as migrations, are exempt from the refusal.
        let is_too_slow_to_write =
            failure == Some(PageError::slow_copy()) && self.attached.pages().figures().is_refusing;
        let mut error = None;
        state.end_waits(|call| {
            let is_over = is_too_slow_to_write && !call.is_large || call.is_late(now) || call.has_stopped_waiting();
            // Compute the error once, and only if a call needs it.
            is_over.then(|| error.get_or_insert_with(|| refused(self.timeout_reason(failure.as_ref()))).clone())
        });
    }

    /// The most likely reason why a call could not run, for its error.
    fn timeout_reason(&self, failure: Option<&PageError>) -> Refused {
        let status = self.machine.cluster().status();
        if let Stage::Stopped { reason } = status.stage {
            return Refused::Failed { reason };
        }
        let why_files_are_unusable = self.attached.pages().trouble();
        match why_files_are_unusable {
            Some(PageError::Disk(DiskError::Damaged(reason)) | PageError::Unavailable(reason)) => {
                return Refused::StateUnusable { reason };
            }
            Some(PageError::Disk(DiskError::Failed(reason))) => return Refused::Failed { reason },
            _ => {}
        }
        // The nodes whose builds cannot apply a commit of database pages.
        let nodes = slimcluster::internal::nodes_without(&self.machine, PAGES);
        match failure {
            _ if status.leader.is_none() => {
                Refused::NoLeader { reason: status.waiting().unwrap_or("no leader is known").to_owned() }
            }
            _ if !nodes.is_empty() => Refused::Unreadable { nodes },
            Some(error) if *error == PageError::slow_copy() => Refused::SlowWriter,
            Some(PageError::Unavailable(reason) | PageError::Unknown(reason)) => {
                Refused::NoLeader { reason: reason.clone() }
            }
            // No other cause is known, so the call has probably waited too long behind other writes.
            _ => Refused::Overloaded,
        }
    }

    /// Starts a writer thread if calls wait and there is none. After a failure, the watchdog tries again.
    fn start_thread(self: &Arc<Self>, state: &mut State) {
        if state.file.is_some() || state.waiting.is_empty() || state.threads >= THREADS_MAX {
            return;
        }
        let file = self.attached.open();
        let queue = Arc::clone(self);
        let number = state.thread;
        let own = file.clone();
        let builder = std::thread::Builder::new().name("sqlite-write".to_owned()).stack_size(STACK_BYTES);
        if builder.spawn(move || batch::run(&Worker { queue, number }, own)).is_ok() {
            state.file = Some(file);
            state.threads += 1;
        }
    }
}

impl State {
    /// Replaces the writer thread. It can no longer commit its unsealed batch, so those calls go back to the queue.
    fn dismiss_thread(&mut self) {
        // Release the write lock only if the thread is running a call. At other times it may block inside the file
        // handle, and this would block too.
        if let (Some(file), Some(_)) = (self.file.take(), self.running_since.take()) {
            file.with(Connection::release);
        }
        self.thread += 1;
        let running = std::mem::take(&mut self.running);
        self.put_back(running);
    }

    fn put_back(&mut self, calls: Vec<Arc<Call>>) {
        // Go backward, so that the calls keep their order at the front of the queue.
        for call in calls.into_iter().rev().filter(|call| !call.has_stopped_waiting()) {
            self.waiting_bytes += call.bytes;
            self.waiting.push_front(call);
        }
    }

    /// Answers and removes each waiting call for which `error_for` has an error.
    fn end_waits(&mut self, mut error_for: impl FnMut(&Call) -> Option<Error>) {
        self.waiting.retain(|call| error_for(call).map(|error| call.answer(Err(error))).is_none());
        self.waiting_bytes = self.waiting.iter().map(|call| call.bytes).sum();
    }
}

/// The queue as one thread sees it. A thread that was replaced gets nothing.
pub(super) struct Worker {
    pub queue: Arc<WriteQueue>,
    number: u64,
}

impl Worker {
    /// Whether the next call is *large*: a migration, an import or a script.
    pub fn is_next_large(&self) -> bool {
        lock(&self.queue.state).waiting.front().is_some_and(|call| call.is_large)
    }

    /// Returns false if the thread must end.
    pub fn wait_for_calls(&self) -> bool {
        let mut state = lock(&self.queue.state);
        while state.thread == self.number {
            if !state.waiting.is_empty() {
                state.busy_since.get_or_insert_with(Instant::now);
                return true;
            }
            state.busy_since = None;
            state.is_asleep = true;
            state = self.queue.wake_thread.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
        false
    }

    /// Moves the next call into the batch, if it `fits`.
    pub fn take(&self, fits: impl FnOnce(&Call) -> bool) -> Option<Arc<Call>> {
        let mut state = self.lock_if_current()?;
        // Skip calls whose caller has gone. They would be cancelled at their first statement, which aborts the whole
        // batch.
        while state.waiting.front().is_some_and(|call| call.has_stopped_waiting()) {
            state.waiting_bytes -= state.waiting.pop_front()?.bytes;
        }
        if !fits(state.waiting.front()?) {
            return None;
        }
        let call = state.waiting.pop_front()?;
        state.waiting_bytes -= call.bytes;
        state.running.push(Arc::clone(&call));
        state.running_since = Some(Instant::now());
        Some(call)
    }

    /// Closes the batch. From now on, only this thread answers its calls. Returns `None` if the thread was replaced.
    pub fn seal(&self) -> Option<Vec<Arc<Call>>> {
        let mut state = self.lock_if_current()?;
        state.running_since = None;
        Some(std::mem::take(&mut state.running))
    }

    /// Returns `None` if this thread was replaced.
    fn lock_if_current(&self) -> Option<MutexGuard<'_, State>> {
        let state = lock(&self.queue.state);
        if state.thread == self.number { Some(state) } else { None }
    }

    pub fn on_committed(&self) {
        let mut state = lock(&self.queue.state);
        state.busy_since = None;
        state.failure = None;
    }

    /// Returns calls to the front of the queue. They must certainly not be committed.
    pub fn put_back(&self, calls: Vec<Arc<Call>>, failure: Option<PageError>) {
        let mut state = lock(&self.queue.state);
        state.put_back(calls);
        state.failure = failure;
        if state.is_closed {
            state.end_waits(|_| Some(refused(Refused::ShuttingDown)));
        }
        self.queue.end_late_waits(&mut state, Instant::now());
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        let mut state = lock(&self.queue.state);
        // A hanging thread has ended, so a new one can start. Clear the problem that the watchdog has reported.
        if state.threads == THREADS_MAX && state.file.is_none() {
            self.queue.machine.report_problem(ProblemKind::NeedsRestart, None);
        }
        state.threads -= 1;
        // A thread that ends without being replaced has panicked.
        if state.thread == self.number {
            state.dismiss_thread();
        }
    }
}

pub(super) fn refused(reason: Refused) -> Error {
    SubmitError::from(reason).into()
}
