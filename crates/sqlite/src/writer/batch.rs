//! The loop of the writer thread, which implements group commit. It takes the write lock, runs waiting calls until the
//! *batch* is full, commits their changes together, and only then answers the callers.

use std::sync::Arc;
use std::time::{Duration, Instant};

use slimcluster::disk::OnDisk;
use slimcluster_pages::{Kind, PageError};
use slimcluster_vfs::direct::DirectFile;

use super::call::Call;
use super::commit;
use super::queue::{Worker, refused};
use super::session::{BatchAborted, Session};
use crate::events::{EVENTS_BYTES_MAX, Events};
use crate::machine::{Done, Machine, Note};
use crate::{Error, Result};

/// A batch takes no further call after this time, because its first callers and the other nodes are waiting.
const TIME_MAX: Duration = Duration::from_millis(10);
/// A batch takes no further call after this many changed blocks (the units in which the file is replicated). A commit
/// of more than 256 needs several log entries.
const BLOCKS_MAX: usize = 224;
/// The same for the size of its events, which travel in the *note* of the commit: extra bytes beside the changed pages.
const NOTE_BYTES_MAX: usize = EVENTS_BYTES_MAX / 16;
/// The wait for the write lock is interrupted after this time, to check whether any call still waits.
const LOCK_WAIT: Duration = Duration::from_secs(4);
/// The pause after a failed attempt to get the write lock.
const PAUSE: Duration = Duration::from_millis(20);

#[derive(Default)]
struct Batch {
    results: Vec<Result<Done>>,
    events: Vec<Events>,
    note_bytes: usize,
    /// A commit has only one fence, so all fenced calls of a batch must have the same.
    fence: Option<Fence>,
}

/// Makes a commit apply only while a hold lasts; see `Database::fenced`.
struct Fence {
    encoded: Option<Vec<u8>>,
    /// A handle that submits its commands with this fence.
    machine: OnDisk<Machine>,
}

pub(super) fn run(worker: &Worker, file: DirectFile) {
    let mut session = Session::new(file.clone(), Arc::clone(&worker.queue.local));
    while worker.wait_for_calls() {
        // A *large* call is a migration, an import or a script. It has a batch of its own, and even a slow node accepts
        // it.
        let is_reusable = match session.begin(LOCK_WAIT, worker.is_next_large()) {
            Ok(()) => run_batch(worker, &mut session, &file),
            Err(error) => {
                // No call was taken yet. This only notes the failure, which explains the timeouts of the waiting calls.
                worker.put_back(Vec::new(), Some(error));
                std::thread::sleep(PAUSE);
                // Nothing has run, so the connection stays usable.
                true
            }
        };
        session.end(is_reusable);
    }
}

/// Returns whether the connection can be reused, which requires that all changes it has seen are committed.
fn run_batch(worker: &Worker, session: &mut Session, file: &DirectFile) -> bool {
    let filled = fill(worker, session, file);
    // Sealing takes the calls over from the queue. If the queue's watchdog has replaced this thread because it hung,
    // its calls are back in the queue, and it must not commit them.
    let Some(calls) = worker.seal() else { return false };
    let Batch { results, events, fence, .. } = match filled {
        Ok(_) if calls.is_empty() => return true,
        Ok(batch) => batch,
        Err(BatchAborted(error)) => {
            // The last call may have left partial changes. It gets the error, and the others run again in a new batch.
            calls.last().inspect(|culprit| culprit.answer(Err(error)));
            // `put_back` skips the call that was just answered. `None` says that the cluster has caused no failure.
            worker.put_back(calls, None);
            return false;
        }
    };
    let note = if events.is_empty() { Vec::new() } else { Note::Events(events).encode() };
    // With a fence, the commit applies only while that hold lasts.
    let machine = fence.map_or_else(|| worker.queue.machine.clone(), |fence| fence.machine);
    let sent = calls.clone();
    // `Hidden` keeps other transactions from seeing the commit while it is pending, because the log may still reject
    // it, for example for its fence. The closure submits it to the Raft log, and `commit` blocks until the log has
    // decided.
    match file.commit(Kind::Hidden, calls.len(), note, |command| commit::submit(machine, command, sent)) {
        Ok(()) => {
            worker.on_committed();
            calls.iter().zip(results).for_each(|(call, result)| call.answer(result));
            return true;
        }
        // The commit may still be applied, so these calls must not run again.
        Err(PageError::Unknown(_)) => commit::answer_unknown_outcome(&worker.queue.machine, &calls),
        // A batch ends with the call that makes it large. Running that one again would not help.
        Err(error @ PageError::NoRoom { .. }) => {
            calls.last().inspect(|culprit| culprit.answer(Err(Error::Unavailable(error.to_string()))));
            worker.put_back(calls, None);
        }
        // Any other error proves that the commit was not applied, so the calls run again.
        Err(error) => worker.put_back(calls, Some(error)),
    }
    false
}

/// Runs waiting calls until the batch is full, or the next call does not fit.
fn fill(worker: &Worker, session: &mut Session, file: &DirectFile) -> Result<Batch, BatchAborted> {
    let machine = &worker.queue.machine;
    let began = Instant::now();
    let mut batch = Batch::default();
    while let Some(call) = worker.take(|call| batch.fits(machine, call)) {
        let result = match batch.add_fence(machine, &call) {
            Ok(()) => session.run(&call, machine.cluster().wall_time())?,
            Err(lost) => Err(lost),
        };
        batch.results.push(result.map(|(done, events)| {
            if let Some((events, bytes)) = events {
                batch.events.push(events);
                batch.note_bytes += bytes;
            }
            done
        }));
        let is_full = batch.note_bytes >= NOTE_BYTES_MAX || file.with(|it| it.written()) >= BLOCKS_MAX;
        if call.is_large || is_full || began.elapsed() >= TIME_MAX {
            break;
        }
    }
    Ok(batch)
}

impl Batch {
    fn fits(&self, machine: &OnDisk<Machine>, call: &Call) -> bool {
        match (&call.hold, &self.fence) {
            _ if call.is_large => self.results.is_empty(),
            (Some(hold), Some(fence)) => machine.fenced(hold).fence().as_ref() == Ok(&fence.encoded),
            _ => true,
        }
    }

    /// Makes the call's hold, if it has one, the fence of the batch. Fails the call at once if that hold is lost.
    fn add_fence(&mut self, machine: &OnDisk<Machine>, call: &Call) -> Result<()> {
        if let Some(fenced) = call.hold.as_ref().map(|hold| machine.fenced(hold)) {
            let encoded = fenced.fence().map_err(refused).inspect_err(|lost| call.answer(Err(lost.clone())))?;
            self.fence = Some(Fence { encoded, machine: fenced });
        }
        Ok(())
    }
}
