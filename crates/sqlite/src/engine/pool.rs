//! The threads that run queries. Each has a connection of its own, and ends when it has no work.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, RwLock};
use std::task::{Context, Poll};
use std::time::Duration;

use slimcluster::disk::DiskError;
use tokio::sync::{Semaphore, oneshot};

use super::fault::Fault;
use super::reader::Reader;

/// Streams and backups may take half of the threads.
const THREADS_MAX: usize = 16;
const LONG_JOBS_MAX: usize = THREADS_MAX / 2;
const WAITING_MAX: usize = 16_384;
/// SQLite compiles nested SQL recursively, without a limit. Only the used part takes memory.
const STACK_BYTES: usize = 256 << 20;
const IDLE_MAX: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub(crate) struct Pool(Arc<Shared>);

struct Shared {
    queue: Mutex<Queue>,
    has_jobs: Condvar,
    long_jobs: Arc<Semaphore>,
    /// Each query holds this lock, so that the files are not replaced under it.
    source: RwLock<Source>,
    counts: Arc<Counts>,
}

#[derive(Default)]
struct Queue {
    jobs: VecDeque<Job>,
    threads: usize,
    /// The threads that sleep, and those of them that were told to wake up.
    idle: usize,
    woken: usize,
}

type Job = Box<dyn FnOnce(Result<&mut Reader, Fault>) + Send>;

#[derive(Default)]
struct Source {
    /// `None` while the database is closed.
    path: Option<PathBuf>,
    /// How often it was opened.
    opened: u64,
}

#[derive(Default)]
pub(super) struct Counts {
    /// Rises before and after each batch, so it is odd during one.
    pub(super) commits: AtomicU64,
    /// A query ends when this changes.
    pub(super) evictions: AtomicU64,
}

/// The result of a job.
pub(crate) struct Pending<T>(oneshot::Receiver<Result<T, Fault>>);

impl<T> Future for Pending<T> {
    type Output = Result<T, Fault>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(cx).map(|result| result.unwrap_or_else(|_| Err(busy("the query has panicked"))))
    }
}

pub(super) fn busy(reason: &str) -> Fault {
    Fault::Node(DiskError::Full(reason.to_owned()))
}

impl Default for Pool {
    fn default() -> Self {
        let (queue, has_jobs, source, counts) = Default::default();
        Pool(Arc::new(Shared { queue, has_jobs, long_jobs: Arc::new(Semaphore::new(LONG_JOBS_MAX)), source, counts }))
    }
}

/// The calls of the writer.
impl Pool {
    pub(super) fn open(&self, path: PathBuf) {
        let mut source = self.0.source.write().unwrap_or_else(PoisonError::into_inner);
        *source = Source { path: Some(path), opened: source.opened + 1 };
    }

    /// Ends all queries, and waits for that.
    pub(super) fn close(&self) {
        loop {
            self.end_queries();
            match self.0.source.try_write() {
                Ok(mut source) => return source.path = None,
                Err(std::sync::TryLockError::Poisoned(source)) => return source.into_inner().path = None,
                Err(std::sync::TryLockError::WouldBlock) => std::thread::sleep(Duration::from_millis(1)),
            }
        }
    }

    pub(super) fn end_queries(&self) {
        self.0.counts.evictions.fetch_add(1, Ordering::SeqCst);
    }

    pub(super) fn committing<T>(&self, batch: impl FnOnce() -> T) -> T {
        self.0.counts.commits.fetch_add(1, Ordering::SeqCst);
        let result = batch();
        self.0.counts.commits.fetch_add(1, Ordering::SeqCst);
        result
    }
}

impl Pool {
    pub fn is_open(&self) -> bool {
        self.0.source.try_read().is_ok_and(|source| source.path.is_some())
    }

    pub fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut Reader) -> Result<T, Fault> + Send + 'static,
    ) -> Pending<T> {
        let (answer, pending) = oneshot::channel();
        self.push(Box::new(move |reader| {
            if !answer.is_closed() {
                // The send fails if the caller no longer waits.
                let _ = answer.send(reader.and_then(job));
            }
        }));
        Pending(pending)
    }

    /// Like [`Pool::run`], for a job that may keep its thread for long.
    pub fn run_long<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut Reader) -> Result<T, Fault> + Send + 'static,
    ) -> Result<Pending<T>, Fault> {
        let permit = Arc::clone(&self.0.long_jobs).try_acquire_owned();
        let permit = permit.map_err(|_| busy("eight streams and backups are open: finish or drop one"))?;
        Ok(self.run(move |reader| {
            let _permit = permit;
            job(reader)
        }))
    }

    fn push(&self, job: Job) {
        let mut queue = self.0.queue();
        if queue.jobs.len() >= WAITING_MAX {
            drop(queue);
            return job(Err(busy("too many queries are waiting")));
        }
        queue.jobs.push_back(job);
        self.0.call_thread(queue);
    }
}

impl Shared {
    /// Makes sure that one thread is on its way to the queue. That thread calls the next one if jobs are left. So no
    /// job waits behind a slow one, and a burst of quick jobs costs few wake-ups.
    fn call_thread(self: &Arc<Self>, mut queue: MutexGuard<'_, Queue>) {
        if queue.woken > 0 || queue.jobs.is_empty() {
            return;
        }
        if queue.idle > 0 {
            queue.woken = 1;
            drop(queue);
            self.has_jobs.notify_one();
        } else if queue.threads < THREADS_MAX {
            let shared = Arc::clone(self);
            match std::thread::Builder::new()
                .name("sqlite-query".to_owned())
                .stack_size(STACK_BYTES)
                .spawn(move || shared.work())
            {
                Ok(_) => (queue.threads, queue.idle, queue.woken) = (queue.threads + 1, 1, 1),
                Err(_) if queue.threads > 0 => {}
                Err(_) => queue.jobs.drain(..).for_each(|job| job(Err(busy("no thread can be started")))),
            }
        }
    }

    fn work(self: Arc<Self>) {
        let mut reader: Option<(u64, Reader)> = None;
        // A new thread begins as one that was woken.
        let (mut queue, mut has_timed_out) = (self.queue(), false);
        loop {
            (queue.idle, queue.woken) = (queue.idle - 1, 0);
            if has_timed_out && queue.jobs.is_empty() {
                queue.threads -= 1;
                return;
            }
            while let Some(job) = queue.jobs.pop_front() {
                let has_more = !queue.jobs.is_empty();
                self.call_thread(queue);
                self.run(&mut reader, job, has_more);
                queue = self.queue();
                if queue.jobs.is_empty() && reader.as_ref().is_some_and(|(_, reader)| reader.is_in_transaction()) {
                    drop(queue);
                    reader.take_if(|(_, reader)| reader.end().is_err());
                    queue = self.queue();
                }
            }
            queue.idle += 1;
            let waited = self.has_jobs.wait_timeout(queue, IDLE_MAX).unwrap_or_else(PoisonError::into_inner);
            (queue, has_timed_out) = (waited.0, waited.1.timed_out());
        }
    }

    fn run(&self, reader: &mut Option<(u64, Reader)>, job: Job, has_more: bool) {
        let source = self.source.read().unwrap_or_else(PoisonError::into_inner);
        reader.take_if(|(opened, _)| *opened != source.opened || source.path.is_none());
        let Some(path) = &source.path else { return job(Err(busy("its file is closed or being replaced"))) };
        let opened =
            reader.take().map_or_else(|| Reader::open(path, Arc::clone(&self.counts)), |(_, reader)| Ok(reader));
        match opened.and_then(|mut opened| opened.prepare(has_more).map(|()| opened)) {
            Ok(mut opened) => {
                // A job may call code of the user. After a panic, its connection is given up.
                let run = std::panic::AssertUnwindSafe(|| job(Ok(&mut opened)));
                *reader = std::panic::catch_unwind(run).ok().map(|()| (source.opened, opened));
            }
            Err(fault) => job(Err(fault)),
        }
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
