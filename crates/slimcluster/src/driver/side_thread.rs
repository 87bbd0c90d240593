//! A background worker thread with a bounded queue. It takes CPU work that grows with the number of clients off the
//! event loop, so that clients cannot delay a heartbeat.
//!
//! Tokio's blocking pool would not do: a name server that does not answer can occupy all its threads.

use std::io;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Mutex, PoisonError};

use tokio::sync::oneshot;

type Job = Box<dyn FnOnce() + Send>;

/// The thread starts with the first job, because most nodes never have one. It ends when this value is dropped.
pub(crate) struct SideThread {
    name: &'static str,
    jobs: Mutex<Option<SyncSender<Job>>>,
}

/// The length of the queue. It is rarely reached: each peer has at most 12 handshakes under way in each direction, and
/// the watchers of keys queue one job at a time.
const JOBS_MAX: usize = 2_048;

impl SideThread {
    pub fn new(name: &'static str) -> Self {
        SideThread { name, jobs: Mutex::default() }
    }

    /// Runs `work` after the earlier jobs, unless the caller has given up by then. Fails if the system gives no thread,
    /// or if too many jobs wait.
    pub async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
        let (answer, result) = oneshot::channel();
        self.push(Box::new(move || {
            if !answer.is_closed() {
                let _ = answer.send(work());
            }
        }))?;
        result.await.map_err(|_| io::Error::other(format!("the thread for {} has panicked", self.name)))
    }

    fn push(&self, job: Job) -> io::Result<()> {
        let mut jobs = self.jobs.lock().unwrap_or_else(PoisonError::into_inner);
        let sender = match &*jobs {
            Some(sender) => sender,
            None => {
                let (sender, waiting) = sync_channel::<Job>(JOBS_MAX);
                std::thread::Builder::new()
                    .name(self.name.to_owned())
                    .spawn(|| waiting.into_iter().for_each(|job| job()))?;
                jobs.insert(sender)
            }
        };
        sender
            .try_send(job)
            .map_err(|_| io::Error::other(format!("the thread for {} is overloaded or has ended", self.name)))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_job_blocks_no_caller_and_is_skipped_once_its_caller_has_gone() {
        let thread = SideThread::new("tests");
        let (release, released) = std::sync::mpsc::channel();
        let mut first = Box::pin(thread.run(move || released.recv()));
        assert!(first.as_mut().now_or_never().is_none());
        assert!(thread.run(|| panic!("nobody waits for this job")).now_or_never().is_none());
        release.send(7).unwrap();
        assert_eq!(first.await.unwrap(), Ok(7));
        assert_eq!(thread.run(|| std::thread::current().name().map(str::to_owned)).await.unwrap().unwrap(), "tests");
    }
}
