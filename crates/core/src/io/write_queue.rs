//! Decides which storage call comes next, and when.
//!
//! All writes that arrive during a call become the next batch (group commit), unless they are very long. The simulator
//! and the driver's log thread both use a [`WriteQueue`]: they push the work, and call [`WriteQueue::step`] when
//! [`WriteQueue::poll_timeout`] says so. Each step makes at most one blocking call of the [`StorageWriter`].
//!
//! Between batches, the queue does the housekeeping: it makes snapshots permanent, compacts the log, saves the
//! addresses of the peers, and verifies old files. A storage that reports `Full` has not failed, so the same call is
//! repeated later.

use std::time::Duration;

use crate::base::mutants::mutant;
use crate::io::Input;
use crate::log::storage::{Baseline, KnownPeer, LatentDamage, StorageError, StorageWriter, Stored, Write};
use crate::{Instant, Run};

/// Work for the storage. Each variant carries out the output of the same name.
#[derive(Clone, Debug)]
pub enum Job {
    Write(Write),
    KeepSnapshot(Baseline),
    FreeLog(Baseline),
    RememberPeers(Vec<KnownPeer>),
    GiveUpDamaged,
}

/// The writing half of a storage, with the work that waits for it.
pub struct WriteQueue {
    writer: Box<dyn StorageWriter>,
    /// The batch to write next. If the storage is full, the same batch is tried again.
    batch: Vec<Write>,
    // This queue is limited, because the core limits its uncommitted bytes.
    queued: Vec<Write>,
    peers: Option<Vec<KnownPeer>>,
    /// The snapshot that must be made permanent.
    snapshot: Option<Baseline>,
    /// The log must be compacted up to this snapshot.
    free_until: Option<Baseline>,
    /// The cluster no longer needs this node's corrupt data, so the storage must set it aside.
    must_give_up_damaged: bool,
    /// [`StorageWriter::prepare`] is due, after an acknowledged batch or to look for space.
    needs_prepare: bool,
    /// The core was told that the storage is full.
    is_full: bool,
    has_failed: bool,
    /// The earliest time of the next write, so that a full disk is not tried again immediately.
    write_at: Instant,
    /// The same for snapshots, log compaction, saved peers and damaged stores.
    housekeeping_at: Instant,
    /// When the log counts as idle, or a full storage is checked for space again.
    idle_at: Instant,
    /// When to check the next part of the old files for corruption. `None` for a storage in memory, and after `close`.
    verify_at: Option<Instant>,
    /// The core was told of this damage.
    damage: Option<LatentDamage>,
    verify_error: Option<String>,
}

#[derive(Clone, Copy)]
enum Task {
    Write,
    KeepSnapshot,
    FreeLog,
    RememberPeers,
    GiveUpDamaged,
    Verify,
    Prepare,
    Idle,
}

impl WriteQueue {
    pub fn new(writer: Box<dyn StorageWriter>) -> Self {
        let verifies = !writer.is_quick() && !mutant!(OldFilesNotVerified);
        WriteQueue {
            writer,
            batch: Vec::new(),
            queued: Vec::new(),
            peers: None,
            snapshot: None,
            free_until: None,
            must_give_up_damaged: false,
            needs_prepare: false,
            is_full: false,
            has_failed: false,
            write_at: Instant::ZERO,
            housekeeping_at: Instant::ZERO,
            idle_at: Instant::ZERO + IDLE,
            verify_at: if verifies { Some(Instant::ZERO + VERIFY_EVERY) } else { None },
            damage: None,
            verify_error: None,
        }
    }

    pub fn push(&mut self, job: Job) {
        match job {
            Job::Write(write) => self.queued.push(write),
            // Only the newest list and the newest snapshot matter.
            Job::RememberPeers(peers) => self.peers = Some(peers),
            Job::KeepSnapshot(baseline) => {
                if self.snapshot.as_ref().is_none_or(|newest| newest.last <= baseline.last) {
                    self.snapshot = Some(baseline);
                }
            }
            Job::FreeLog(baseline) => self.free_until = Some(baseline),
            Job::GiveUpDamaged => self.must_give_up_damaged = true,
        }
    }

    pub fn unwritten(&self) -> impl Iterator<Item = &Write> {
        self.batch.iter().chain(&self.queued)
    }

    pub fn stored(&self) -> Stored {
        self.writer.stored()
    }

    /// Why the last call of [`StorageWriter::verify`] could not do its work.
    pub fn verify_error(&self) -> Option<&str> {
        self.verify_error.as_deref()
    }

    /// When to call [`WriteQueue::step`] if no work arrives before. A time in the past means immediately.
    pub fn poll_timeout(&self) -> Option<Instant> {
        self.tasks().map(|(at, _)| at).min()
    }

    /// Makes the next call that is due, if any. Returns the resulting input for the node.
    pub fn step(&mut self, now: Instant) -> Option<Input> {
        let (_, task) = self.tasks().find(|(at, _)| *at <= now)?;
        self.perform(task, now).unwrap_or_else(|error| {
            // After a failure the storage must not be used any more.
            self.has_failed = true;
            Some(Input::StorageFailed(error.to_string()))
        })
    }

    /// Like [`WriteQueue::finish`], for a node that stops. A second pass, at the time when the log counts as idle, lets
    /// the storage mark its end.
    pub fn close(&mut self, now: Instant) -> Vec<Input> {
        self.verify_at = None;
        [self.finish(now), self.finish(now + IDLE)].concat()
    }

    /// Does everything that is due, without waiting for space on a full disk.
    pub fn finish(&mut self, now: Instant) -> Vec<Input> {
        let mut inputs = Vec::new();
        while self.poll_timeout().is_some_and(|at| at <= now) {
            inputs.extend(self.step(now));
        }
        inputs
    }

    /// The calls to make, each with its earliest time. If several are due, the first one in the list comes first.
    fn tasks(&self) -> impl Iterator<Item = (Instant, Task)> {
        let writes = !self.batch.is_empty() || !self.queued.is_empty();
        // Do other work after a batch, or when there is nothing to write. So neither waits long. If the storage is
        // full, this work may make room for the batch.
        let is_between_batches = self.needs_prepare || !writes || self.is_full;
        // A batch that waits for space may be partly written, which would look like corruption.
        let verifies = self.verify_at.is_some() && self.batch.is_empty();
        let tasks = [
            (self.snapshot.is_some() && is_between_batches, self.housekeeping_at, Task::KeepSnapshot),
            (self.free_until.is_some() && is_between_batches, self.housekeeping_at, Task::FreeLog),
            (self.peers.is_some() && is_between_batches, self.housekeeping_at, Task::RememberPeers),
            (self.must_give_up_damaged && is_between_batches, self.housekeeping_at, Task::GiveUpDamaged),
            (verifies && is_between_batches, self.verify_at.unwrap_or_default(), Task::Verify),
            (self.needs_prepare, Instant::ZERO, Task::Prepare),
            (writes, self.write_at, Task::Write),
            (!writes && (self.is_full || self.writer.needs_idle()), self.idle_at, Task::Idle),
        ];
        let has_failed = self.has_failed;
        tasks.into_iter().filter(move |(is_wanted, ..)| *is_wanted && !has_failed).map(|(_, at, task)| (at, task))
    }

    fn perform(&mut self, task: Task, now: Instant) -> Result<Option<Input>, StorageError> {
        match task {
            Task::Write => {
                // After a snapshot from the leader, a write discards the whole old log. That may free the space that
                // the batch waits for, so write both together.
                if self.queued.iter().any(|write| write.begins_after.is_some()) {
                    self.batch.append(&mut self.queued);
                }
                if self.batch.is_empty() {
                    let mut bytes = 0;
                    let is_over = |write: &Write| {
                        bytes += write.runs.iter().map(Run::payload_bytes).sum::<usize>();
                        bytes > BATCH_BYTES_MAX
                    };
                    // A batch has at least one write, even if that alone exceeds the limit.
                    let end = self.queued.iter().position(is_over).unwrap_or(self.queued.len()).max(1);
                    self.batch.extend(self.queued.drain(..end));
                }
                let result = self.writer.write(&self.batch);
                if let Err(StorageError::Full(_)) = result {
                    self.write_at = now + FULL_RETRY;
                    return self.check_full(result, now);
                }
                result?;
                let last = self.batch.last().map(|write| write.seq);
                self.batch.clear();
                self.needs_prepare = true;
                Ok(last.map(Input::Written))
            }
            Task::KeepSnapshot => {
                let Some(baseline) = self.snapshot.take() else { return Ok(None) };
                Ok(match self.writer.keep_snapshot(&baseline) {
                    Ok(()) => Some(Input::SnapshotKept(baseline)),
                    Err(StorageError::Full(_)) => {
                        self.snapshot = Some(baseline);
                        self.housekeeping_at = now + FULL_RETRY;
                        None
                    }
                    // A lost snapshot does no harm. If the whole storage has failed, the next write says so.
                    Err(error) => Some(Input::SnapshotTaken(Err(error.to_string()))),
                })
            }
            Task::FreeLog => {
                let Some(baseline) = self.free_until.take() else { return Ok(None) };
                match self.writer.free_log(&baseline) {
                    // There is more to free, after a pause for writes.
                    Ok(true) => (self.free_until, self.housekeeping_at) = (Some(baseline), now + FREE_PAUSE),
                    Err(StorageError::Full(_)) => {
                        self.free_until = Some(baseline);
                        self.housekeeping_at = now + FULL_RETRY;
                    }
                    result => {
                        result?;
                        if self.damage.is_some() {
                            // The damaged file is probably deleted now. A leader that learns this soon need not
                            // transfer its leadership.
                            self.verify_at = Some(now);
                        }
                    }
                }
                Ok(None)
            }
            Task::RememberPeers => {
                match self.writer.remember_peers(self.peers.as_deref().unwrap_or_default()) {
                    Err(StorageError::Full(_)) => self.housekeeping_at = now + FULL_RETRY,
                    result => {
                        result?;
                        self.peers = None;
                    }
                }
                Ok(None)
            }
            Task::GiveUpDamaged => match self.writer.give_up_damaged() {
                Err(StorageError::Full(_)) => {
                    self.housekeeping_at = now + FULL_RETRY;
                    Ok(None)
                }
                result => {
                    self.must_give_up_damaged = false;
                    result.map(|()| Some(Input::DamagedGivenUp))
                }
            },
            Task::Verify => Ok(self.verify(now)),
            Task::Prepare => {
                self.needs_prepare = false;
                let result = self.writer.prepare();
                self.check_full(result, now)
            }
            Task::Idle => {
                // A full storage may have space again. `prepare` finds out.
                self.needs_prepare = self.is_full;
                // Finish the log even if the storage is full. The empty last batch needs almost no space. Waiting may
                // not help, because a log at its size limit stays full until a snapshot covers it.
                let result = if self.writer.needs_idle() { self.writer.idle() } else { Ok(()) };
                self.check_full(result, now)
            }
        }
    }

    fn verify(&mut self, now: Instant) -> Option<Input> {
        self.verify_at = Some(now + VERIFY_EVERY);
        self.verify_error = None;
        match self.writer.verify() {
            Ok(damage) if damage != self.damage => {
                self.damage.clone_from(&damage);
                return Some(Input::Verified(damage));
            }
            Ok(_) | Err(StorageError::Full(_)) => {}
            Err(error) => {
                // A background check must not stop a node whose writes work. If the whole storage has failed, as after
                // a failed fsync, `prepare` or the next write says so.
                self.verify_error = Some(error.to_string());
                self.needs_prepare = true;
            }
        }
        None
    }

    /// Checks after a call whether the storage is full. Returns an input for the core if this has changed.
    fn check_full(&mut self, result: Result<(), StorageError>, now: Instant) -> Result<Option<Input>, StorageError> {
        let full = match result {
            Err(StorageError::Full(why)) => Some(why),
            result => {
                result?;
                self.writer.full()
            }
        };
        self.idle_at = now + if full.is_some() { FULL_RETRY } else { IDLE };
        let has_changed = self.is_full != full.is_some();
        self.is_full = full.is_some();
        Ok(has_changed.then_some(Input::StorageFull(full)))
    }
}

// The most bytes of one batch, because a storage may have a copy of the whole batch in memory.
const BATCH_BYTES_MAX: usize = 2 << 20;
// After this time an idle log gets an empty batch. Without it, damage to the last data looks like a torn write.
const IDLE: Duration = Duration::from_millis(100);
// Between two deletions of old segments, commits continue.
const FREE_PAUSE: Duration = Duration::from_millis(20);
// Our own WAL verifies so much per call that a GiB takes about an hour. That is far more often than disks fail.
const VERIFY_EVERY: Duration = Duration::from_secs(1);
const FULL_RETRY: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use super::*;
    use crate::{GroupId, RunHeader, RunKind, Term, WriteSeq};

    #[derive(Clone, Default)]
    struct Scripted(Arc<Mutex<Script>>);

    #[derive(Default)]
    struct Script {
        calls: Vec<String>,
        /// The error for writes and lists of peers.
        refusal: Option<StorageError>,
        full: bool,
        is_open: bool,
        /// There is no space even for the empty batch at the end.
        cannot_end: bool,
        /// Only such a storage is verified.
        has_device: bool,
        damage: Option<LatentDamage>,
        verify_error: Option<StorageError>,
    }

    impl Scripted {
        fn set(&self, change: impl FnOnce(&mut Script)) {
            change(&mut self.0.lock().unwrap());
        }

        fn calls(&self) -> Vec<String> {
            std::mem::take(&mut self.0.lock().unwrap().calls)
        }

        fn call(&self, name: String) -> Result<(), StorageError> {
            let mut script = self.0.lock().unwrap();
            script.calls.push(name);
            script.refusal.clone().map_or(Ok(()), Err)
        }
    }

    impl StorageWriter for Scripted {
        fn write(&mut self, batch: &[Write]) -> Result<(), StorageError> {
            self.call(format!("write {:?}", batch.iter().map(|write| write.seq.0).collect::<Vec<_>>()))?;
            self.set(|script| script.is_open = true);
            Ok(())
        }

        fn prepare(&mut self) -> Result<(), StorageError> {
            self.set(|script| script.calls.push("prepare".to_owned()));
            Ok(())
        }

        fn is_quick(&self) -> bool {
            !self.0.lock().unwrap().has_device
        }

        fn verify(&mut self) -> Result<Option<LatentDamage>, StorageError> {
            let script = self.0.lock().unwrap();
            script.verify_error.clone().map_or(Ok(script.damage.clone()), Err)
        }

        fn needs_idle(&self) -> bool {
            self.0.lock().unwrap().is_open
        }

        fn idle(&mut self) -> Result<(), StorageError> {
            self.set(|script| {
                script.calls.push("idle".to_owned());
                script.is_open = script.cannot_end;
            });
            Ok(())
        }

        fn full(&self) -> Option<String> {
            self.0.lock().unwrap().full.then(|| "no space".to_owned())
        }

        fn stored(&self) -> Stored {
            Stored::default()
        }

        fn keep_snapshot(&mut self, baseline: &Baseline) -> Result<(), StorageError> {
            self.call(format!("snapshot at {}", baseline.last.index))
        }

        fn free_log(&mut self, baseline: &Baseline) -> Result<bool, StorageError> {
            self.call(format!("free until {}", baseline.last.index)).map(|()| false)
        }

        fn remember_peers(&mut self, peers: &[KnownPeer]) -> Result<(), StorageError> {
            self.call(format!("{} peers", peers.len()))
        }
    }

    fn queue() -> (Scripted, WriteQueue) {
        let storage = Scripted::default();
        (storage.clone(), WriteQueue::new(Box::new(storage)))
    }

    fn write(seq: u64) -> Job {
        let seq = WriteSeq(seq);
        Job::Write(Write {
            seq,
            group: GroupId::DEFAULT,
            identity: None,
            hard_state: None,
            begins_after: None,
            runs: Vec::new(),
        })
    }

    fn at(millis: u64) -> Instant {
        Instant::from_micros(millis * 1_000)
    }

    fn told(inputs: Vec<Input>) -> Vec<String> {
        inputs.iter().map(|input| format!("{input:?}")).collect()
    }

    fn full() -> Option<StorageError> {
        Some(StorageError::Full("no space".to_owned()))
    }

    const FULL: &str = "StorageFull(Some(\"no space\"))";

    #[test]
    fn what_waits_is_one_batch_and_its_end_is_written_when_nothing_follows() {
        let (storage, mut queue) = queue();
        assert_eq!(queue.poll_timeout(), None);
        [write(1), Job::RememberPeers(Vec::new()), write(2)].into_iter().for_each(|job| queue.push(job));
        assert_eq!(told(queue.step(at(5)).into_iter().collect()), ["Written(2)"], "told before anything else is done");
        queue.push(write(3));
        assert_eq!(told(queue.finish(at(10))), ["Written(3)"]);
        assert_eq!(storage.calls(), ["write [1, 2]", "0 peers", "prepare", "write [3]", "prepare"]);
        assert_eq!(queue.poll_timeout(), Some(at(110)));
        assert!(queue.finish(at(109)).is_empty() && storage.calls().is_empty());
        assert!(queue.finish(at(110)).is_empty());
        assert_eq!(storage.calls(), ["idle"]);
        assert_eq!(queue.poll_timeout(), None);
    }

    #[test]
    fn a_batch_has_a_limit_but_takes_a_write_of_any_length() {
        let (storage, mut queue) = queue();
        for (seq, bytes) in [(1, BATCH_BYTES_MAX + 1), (2, BATCH_BYTES_MAX - 1), (3, 1), (4, 1)] {
            let Job::Write(mut write) = write(seq) else { panic!() };
            let header = RunHeader::unplaced(GroupId::DEFAULT, RunKind::Command, Term(1));
            write.runs.push(Run::single(header, vec![0; bytes].into()));
            queue.push(Job::Write(write));
        }
        assert_eq!(told(queue.finish(at(0))), ["Written(1)", "Written(3)", "Written(4)"]);
        let calls = ["write [1]", "prepare", "write [2, 3]", "prepare", "write [4]", "prepare"];
        assert_eq!(storage.calls(), calls);
    }

    #[test]
    fn a_batch_without_space_is_tried_again_as_it_is() {
        let (storage, mut queue) = queue();
        storage.set(|script| script.refusal = full());
        queue.push(write(1));
        assert_eq!(told(queue.finish(at(0))), [FULL]);
        queue.push(write(2));
        assert_eq!(queue.poll_timeout(), Some(at(1_000)), "what comes behind it does not hurry it");
        assert!(queue.finish(at(1_000)).is_empty(), "nothing is told twice");
        storage.set(|script| script.refusal = None);
        assert_eq!(told(queue.finish(at(2_000))), ["Written(1)", "StorageFull(None)", "Written(2)"]);
        assert_eq!(storage.calls(), ["write [1]", "write [1]", "write [1]", "prepare", "write [2]", "prepare"]);
    }

    /// The new beginning makes the old entries void, so the storage can delete them.
    #[test]
    fn a_new_beginning_of_the_log_does_not_wait_behind_a_batch_without_space() {
        let (storage, mut queue) = queue();
        storage.set(|script| script.refusal = full());
        queue.push(write(1));
        queue.finish(at(0));
        let Job::Write(beginning) = write(2) else { panic!() };
        queue.push(Job::Write(Write { begins_after: Some(Box::default()), ..beginning }));
        queue.finish(at(1_000));
        assert_eq!(storage.calls(), ["write [1]", "write [1, 2]"]);
    }

    #[test]
    fn the_newest_list_of_peers_is_kept_once_there_is_space() {
        let (storage, mut queue) = queue();
        storage.set(|script| script.refusal = full());
        queue.push(Job::RememberPeers(Vec::new()));
        assert!(queue.finish(at(0)).is_empty(), "commands need no room for it");
        storage.set(|script| script.refusal = None);
        let address = "127.0.0.1:1".parse().unwrap();
        let (generation, nonce) = (crate::Generation(1), crate::Nonce(1));
        let peer = KnownPeer { id: crate::NodeId(1), name: "n1".to_owned(), address, generation, nonce };
        queue.push(Job::RememberPeers(vec![peer]));
        queue.finish(at(1_000));
        assert_eq!(storage.calls(), ["0 peers", "1 peers"]);
    }

    #[test]
    fn a_full_log_is_retried_once_a_second() {
        let (storage, mut queue) = queue();
        queue.push(write(1));
        queue.finish(at(0));
        storage.set(|script| (script.full, script.cannot_end) = (true, true));
        assert_eq!(told(queue.finish(at(100))), [FULL], "the core hears of it before it sends more");
        assert_eq!(queue.poll_timeout(), Some(at(1_100)), "the next look is a second away, not 100 ms");
        storage.set(|script| (script.full, script.cannot_end) = (false, false));
        assert_eq!(told(queue.finish(at(1_100))), ["StorageFull(None)"]);
        assert_eq!(storage.calls(), ["write [1]", "prepare", "idle", "idle", "prepare"]);
        assert_eq!(queue.poll_timeout(), None);
    }

    #[test]
    fn a_full_storage_still_ends_its_log_and_looks_for_space() {
        let (storage, mut queue) = queue();
        storage.set(|script| script.full = true);
        queue.push(write(1));
        assert_eq!(told(queue.finish(at(0))), ["Written(1)", FULL]);
        queue.finish(at(1_000));
        queue.finish(at(2_000));
        assert_eq!(storage.calls(), ["write [1]", "prepare", "idle", "prepare", "prepare"]);
    }

    #[test]
    fn the_files_are_verified_once_a_second_and_each_change_is_told_once() {
        let storage = Scripted::default();
        storage.set(|script| {
            (script.has_device, script.damage) = (true, Some(LatentDamage::new("a bit", crate::Index(7))))
        });
        let mut queue = WriteQueue::new(Box::new(storage.clone()));
        assert_eq!([999, 1_000, 2_000].map(|millis| queue.finish(at(millis)).len()), [0, 1, 0]);
        assert_eq!(queue.poll_timeout(), Some(at(3_000)));
        storage.set(|script| script.damage = None);
        assert_eq!(told(queue.finish(at(3_000))), ["Verified(None)"]);
    }

    #[test]
    fn a_failed_verification_is_reported_and_repeated_while_writes_continue() {
        let storage = Scripted::default();
        storage.set(|script| {
            (script.has_device, script.verify_error) = (true, Some(StorageError::Failed("no access".to_owned())))
        });
        let mut queue = WriteQueue::new(Box::new(storage.clone()));
        assert!(queue.finish(at(1_000)).is_empty());
        assert_eq!((queue.verify_error(), storage.calls()), (Some("no access"), vec!["prepare".to_owned()]));
        queue.push(write(1));
        assert_eq!(told(queue.finish(at(1_500))), ["Written(1)"]);
        storage.set(|script| script.verify_error = None);
        queue.finish(at(2_000));
        assert_eq!(queue.verify_error(), None);
    }

    #[test]
    fn nothing_is_asked_of_a_storage_that_has_failed() {
        let (storage, mut queue) = queue();
        storage.set(|script| script.refusal = Some(StorageError::Failed("a bad sector".to_owned())));
        queue.push(write(1));
        assert_eq!(told(queue.finish(at(0))), ["StorageFailed(\"a bad sector\")"]);
        queue.push(write(2));
        assert_eq!(queue.poll_timeout(), None);
        assert!(queue.finish(at(9_000)).is_empty());
        assert_eq!(storage.calls(), ["write [1]"]);
    }
}
