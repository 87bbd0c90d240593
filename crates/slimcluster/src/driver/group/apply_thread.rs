//! The apply thread, which applies committed log entries, so that a slow state machine never delays a heartbeat.
//!
//! The core's `Host` owns all state machines of the node. This file runs it in *slices* of about 1 ms, and publishes
//! the replies after each slice. Readers wait during a slice, because it locks the state. The size of a slice is based
//! on the duration of earlier commands, so readers wait longer when slow commands follow fast ones.
//!
//! A second thread, the snapshot thread, runs the jobs of `snapshot_jobs.rs`. It writes a snapshot if all state
//! machines offer a frozen copy of their state; otherwise the apply thread writes it. It also verifies each snapshot,
//! and finishes the *samples*: the digests of the states, which the nodes compare to detect diverging replicas.
//!
//! The event loop can apply a few commands itself (*inline*), which saves two wake-ups. It does so only if all state
//! machines are `INLINE` (they promise to be quick), no reader is active, no earlier job waits, and the work fits into
//! one slice. The mutex around the `Applier` ensures that only one thread applies at a time.
//!
//! The *core* is the pure Raft logic on the event loop. A *run* is a batch of log entries, and a *baseline* describes
//! the last entry that a snapshot covers. The *observer* lets the built-in services, such as locks, react to applied
//! entries.

use std::collections::BTreeMap;
use std::io;
use std::panic::resume_unwind;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender, TryRecvError};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use bytes::Bytes;
use slimcluster_core::io::Input;
use slimcluster_core::log::format::LogFormat;
use slimcluster_core::log::storage::Baseline;
use slimcluster_core::machine::{Applied, Budget, CommandStatus, Doubts, Finding, Host, Machine, Waiting};
use slimcluster_core::{CommandId, Generation, Index, LogTime, NodeId, Run};
use tokio::sync::oneshot;

use super::snapshot_jobs::{EarlierChecks, SnapshotJob, SnapshotJobResult};
use crate::base::clock::Clock;
use crate::driver::hooks::ApplyObserver;
use crate::driver::known_format::KnownFormat;
use crate::driver::shared::{AppliedState, Shared};
use crate::driver::threads::{ends_within, spawn_for_states};
use crate::log;
use crate::os::time::thread_time;

/// Work for the apply thread.
pub(super) enum Job {
    /// Load the state that a snapshot has saved.
    Restore(Baseline),
    /// Apply these committed entries.
    Apply(Vec<Run>),
    /// Only wakes the thread: a snapshot or a sample is due, or an on-disk state machine has made progress that the
    /// host may wait for.
    Wake,
    /// Take a snapshot now; see [`Host::demand_snapshot`].
    TakeSnapshot {
        damaged: Option<Index>,
    },
    /// Store a piece of the leader's snapshot; see [`Host::receive`].
    Receive(Index, Option<(u64, Bytes)>),
    /// Attach a state machine under this name.
    Register(String, Box<dyn Machine>),
    /// The node gave up an attempt to form a cluster, and took a new id. The generation counts its process starts.
    ChangeOwner(NodeId, Generation),
    CommandStatus(CommandId, oneshot::Sender<CommandStatus>),
    /// Take a sample at this log time; see [`Host::request_sample`].
    Sample(Option<LogTime>, oneshot::Sender<LogTime>),
    /// See [`Host::set_doubts`].
    Doubts(Doubts),
    /// End now, even if jobs are queued.
    End,
}

pub(super) struct ApplyThread<O> {
    // This queue needs no limit, because the core limits the bytes that wait to be applied.
    jobs: Sender<Job>,
    work: Arc<SharedApplier<O>>,
    thread: JoinHandle<()>,
}

impl<O: ApplyObserver> ApplyThread<O> {
    pub fn start(node_name: &str, host: Host, observer: O, shared: Arc<Shared>) -> io::Result<Self> {
        let (jobs, queue) = mpsc::channel();
        // The speed of the machines is unknown, so the first slice has one entry. `step` then adapts the size.
        let applier = Applier { host, observer, entries_max: 1, warned_at: None };
        let work = Arc::new(SharedApplier { applier: Mutex::new(applier), queued: AtomicUsize::new(0), shared });
        // This queue needs no limit, because the host begins only one snapshot and two samples at a time.
        let (snapshot_jobs, snapshot_queue) = mpsc::channel::<SnapshotJob>();
        let on_thread = Arc::clone(&work);
        let writer = spawn_for_states(format!("snapshot-{node_name}"), move || {
            let mut earlier = EarlierChecks::default();
            for work in snapshot_queue {
                on_thread.on_finished(work.finish(&on_thread.shared, &mut earlier));
            }
        })?;
        let on_thread = Arc::clone(&work);
        let thread = spawn_for_states(format!("apply-{node_name}"), move || {
            on_thread.run(&queue, &snapshot_jobs);
            // Closing the queue ends the snapshot thread after its remaining jobs.
            drop(snapshot_jobs);
            if let Err(panic) = writer.join() {
                resume_unwind(panic);
            }
        })?;
        Ok(ApplyThread { jobs, work, thread })
    }

    pub fn send(&self, job: Job) {
        // A mere wake-up does not count, because it has no work that later entries could overtake.
        self.work.queued.fetch_add(usize::from(!matches!(job, Job::Wake)), Ordering::SeqCst);
        // The send cannot fail, because the thread runs until it gets [`Job::End`].
        let _ = self.jobs.send(job);
    }

    /// Returns a function with which the threads of on-disk state machines wake the apply thread.
    pub fn waker(&self) -> Box<dyn Fn() + Send + Sync> {
        let jobs = self.jobs.clone();
        Box::new(move || drop(jobs.send(Job::Wake)))
    }

    /// Applies committed log entries on the calling thread if that is quick, or else on the apply thread.
    pub fn apply(&self, runs: Vec<Run>) {
        if let Some(job) = self.work.apply_inline(runs) {
            self.send(job);
        }
    }

    /// Ends both threads: after the current slice, and after the current piece of a snapshot, because the storage is
    /// closed. A state machine that does not return within 1 s is left running.
    pub fn end(self) {
        let _ = self.jobs.send(Job::End);
        if !ends_within(END_WAIT_MAX, &self.thread) {
            log!(
                WARN,
                "a state machine still applies a command or writes its state; its thread is left to itself. The node \
                 stops without it. If this repeats, look for a call that blocks in that state machine"
            );
        } else if self.thread.join().is_err() {
            log!(ERROR, "the apply thread panicked: the panic message above has the cause; please report it as a bug");
        }
    }
}

/// The state that the apply thread, the snapshot thread and the event loop share.
struct SharedApplier<O> {
    applier: Mutex<Applier<O>>,
    /// The number of unfinished jobs. The event loop applies inline only at 0, so that its entries overtake no job.
    queued: AtomicUsize,
    shared: Arc<Shared>,
}

struct Applier<O> {
    host: Host,
    observer: O,
    /// How many entries take about 1 ms, estimated from the last slice.
    entries_max: usize,
    /// When the last warning about a slow inline `apply` was logged.
    warned_at: Option<Instant>,
}

impl<O: ApplyObserver> SharedApplier<O> {
    /// The main loop of the apply thread: runs all queued jobs, applies one slice, and repeats.
    fn run(&self, queue: &Receiver<Job>, snapshot_jobs: &Sender<SnapshotJob>) {
        let clock = self.shared.clock();
        let mut wait = Duration::MAX;
        loop {
            // This blocks only when nothing is left to apply.
            let mut next = match queue.recv_timeout(wait) {
                Ok(job) => Some(job),
                Err(RecvTimeoutError::Timeout) => None,
                Err(RecvTimeoutError::Disconnected) => return,
            };
            wait = loop {
                while let Some(job) = next {
                    if self.run_job(job) {
                        return;
                    }
                    next = match queue.try_recv() {
                        Ok(job) => Some(job),
                        Err(TryRecvError::Empty) => None,
                        Err(TryRecvError::Disconnected) => return,
                    };
                }
                self.take_snapshot(snapshot_jobs);
                // Publish under the lock, or else the event loop could apply and publish later entries first.
                let mut applier = self.applier();
                applier.take_sample(clock, snapshot_jobs);
                match applier.step(clock) {
                    Some(applied) => self.publish(&mut applier, applied),
                    // The next entry must wait for a sample. Go round again, so that `take_sample` takes it.
                    None if applier.host.has_stopped_for_sample() => {}
                    // No entry can be applied now. Sleep until the next job comes, or until a sample is due.
                    None => break applier.host.sample_timeout().map_or(Duration::MAX, |at| at.since(clock.now())),
                }
                drop(applier);
                next = queue.try_recv().ok();
            };
        }
    }

    /// Begins a snapshot if one is due, and gives the rest of its work to the snapshot thread.
    fn take_snapshot(&self, snapshot_jobs: &Sender<SnapshotJob>) {
        let mut applier = self.applier();
        // Report the snapshots that have waited for on-disk state machines, and no longer do.
        while let Some(unblocked) = applier.host.poll_disks() {
            self.shared.inbox.report(unblocked.into());
        }
        let snapshot = applier.host.begin_snapshot();
        if snapshot.is_some() {
            // An older build may be unable to load this snapshot, so the status may have to rule out a rollback.
            self.shared.change_versions(|known| known.note_snapshot(self.shared.view.load().own));
        }
        let work = match snapshot {
            // Frozen copies do not change, so the snapshot thread can write them while commands go on.
            Some(snapshot) if snapshot.is_frozen() => SnapshotJob::Write(snapshot),
            // The lock keeps the event loop from applying commands meanwhile.
            Some(snapshot) => SnapshotJob::ReadBack(snapshot.write()),
            None => return,
        };
        // The send cannot fail, because the other thread runs until `snapshot_jobs` is dropped.
        let _ = snapshot_jobs.send(work);
    }

    /// Runs on the snapshot thread, and reports the result of a job to the host.
    fn on_finished(&self, (finished, findings): (SnapshotJobResult, Vec<Finding>)) {
        let Applier { host, observer, .. } = &mut *self.applier();
        match finished {
            SnapshotJobResult::Snapshot(written) => {
                // `None` if a newer snapshot has replaced this one, or if an on-disk state machine must sync first. In
                // the latter case, `take_snapshot` reports it later.
                if let Some(taken) = host.end_snapshot(written) {
                    self.shared.inbox.report(Input::SnapshotTaken(taken));
                }
                if host.is_snapshot_due() {
                    // This wakes the apply thread, which begins the next snapshot.
                    self.shared.disks.wake_host();
                }
            }
            SnapshotJobResult::Sample { sampled, cost } => {
                // The host adapts the period of the samples to their processor time.
                host.end_sample(&sampled, cost);
                observer.on_sample(sampled.sample, sampled.is_requested);
            }
        }
        findings.iter().for_each(|finding| observer.on_checked(&self.shared, finding));
    }

    /// Does one job. Returns true for [`Job::End`].
    fn run_job(&self, job: Job) -> bool {
        let mut applier = self.applier();
        match job {
            Job::Restore(baseline) => self.load_state(|| applier.restore(baseline)),
            Job::Apply(runs) => applier.host.apply(runs),
            // This job only wakes the thread.
            Job::Wake => return false,
            Job::TakeSnapshot { damaged } => applier.host.demand_snapshot(damaged),
            Job::Receive(index, piece) => {
                let received = applier.host.receive(index, piece);
                self.shared.inbox.report(Input::Received { index, received });
            }
            Job::Register(name, machine) => self.load_state(|| applier.register(name, machine)),
            Job::ChangeOwner(node, generation) => {
                applier.host.change_owner(node, generation);
                applier.observer.change_owner(node, generation);
            }
            // The send fails if the caller no longer waits.
            Job::CommandStatus(id, answer) => drop(answer.send(applier.host.command_status(id))),
            Job::Sample(at, answer) => {
                let _ = answer.send(applier.host.request_sample(self.shared.clock().now(), at));
            }
            Job::Doubts(doubts) => applier.host.set_doubts(doubts),
            Job::End => return true,
        }
        // The job has loaded a snapshot. Show the versions of its state machines in the status.
        if let Some(machines) = applier.host.in_snapshot.take() {
            self.shared.change_versions(|known| known.note_loaded(self.shared.view.load().own, machines));
        }
        self.queued.fetch_sub(1, Ordering::SeqCst);
        false
    }

    fn load_state(&self, load: impl FnOnce()) {
        self.shared.inbox.report(Input::LoadingState(true));
        load();
        self.shared.inbox.report(Input::LoadingState(false));
    }

    /// Applies the runs on the event loop's thread. Returns the work that could take too long there.
    fn apply_inline(&self, runs: Vec<Run>) -> Option<Job> {
        if self.queued.load(Ordering::SeqCst) > 0 {
            return Some(Job::Apply(runs));
        }
        // Do not wait for a reader, because it may lock a state machine for long. New readers wait until this slice
        // ends.
        let Ok(_no_readers) = self.shared.readers.try_write() else { return Some(Job::Apply(runs)) };
        let Ok(mut applier) = self.applier.try_lock() else { return Some(Job::Apply(runs)) };
        if !applier.host.is_inline() || !applier.fits_slice(&runs) {
            return Some(Job::Apply(runs));
        }
        // If a sample was already planned, the apply thread already sleeps with a timeout for it.
        let had_timer = applier.host.awaits_sample();
        applier.host.apply(runs);
        let mut began = Instant::now();
        while let Some(applied) = applier.step(self.shared.clock()) {
            let took = began.elapsed();
            self.publish(&mut applier, applied);
            if took > INLINE_TIME_MAX && applier.warned_at.is_none_or(|at| at.elapsed() >= WARN_EVERY) {
                applier.warned_at = Some(Instant::now());
                self.warn_of_slow_apply(took);
            }
            began = Instant::now();
        }
        let host = &applier.host;
        // Only the apply thread keeps the timer for samples, and begins snapshots. So wake it if either is needed.
        let needs_timer = host.awaits_sample() && !had_timer;
        (host.is_snapshot_due() || host.has_stopped_for_sample() || needs_timer).then_some(Job::Wake)
    }

    fn warn_of_slow_apply(&self, took: Duration) {
        // The application cannot change the state machines of the library, and those on disk have their own threads.

        let is_application_machine = |name: &String| {
            !name.starts_with(slimcluster_core::machine::LIBRARY) && self.shared.disks.get(name).is_none()
        };
        let attached = self.shared.attached.lock().unwrap_or_else(PoisonError::into_inner);
        let has_application_machine = attached.keys().any(is_application_machine);
        drop(attached);
        if has_application_machine {
            log!(
                WARN,
                node = self.shared.settings.node_name,
                "an INLINE state machine held up this node for {} ms, which can cause elections: if its apply is slow, \
                 set INLINE = false",
                took.as_millis()
            );
        }
    }

    fn applier(&self) -> MutexGuard<'_, Applier<O>> {
        // The host catches panics of user code, so its state is valid even after a panic.
        self.applier.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes the result of a slice visible: first to readers, and then to the core.
    fn publish(&self, applier: &mut Applier<O>, mut applied: Applied) {
        // A node has announced its build in the log: which log formats and which state machine versions it can read.
        if let Some(builds) = &mut applied.builds {
            self.shared.format.store(Arc::new(KnownFormat::of(builds)));
            self.shared.change_versions(|known| known.update(std::mem::take(&mut builds.versions)));
        }
        let published = self.shared.applied.borrow().index;
        // Log the conversion only if it has just happened. At the first slice, it comes from a snapshot, and is old.
        if let LogFormat::Converted { at } = applied.format
            && (Index(1)..at).contains(&published)
        {
            let node = &self.shared.settings.node_name;
            log!(INFO, node, "entry {at} has converted the data of release 0.1.0; older builds cannot open it");
        }
        // The built-in services act before and after readers can see the slice; see `ApplyObserver`.
        applier.observer.before_publish(&self.shared);
        // A halted state machine, as after a panic in `apply`, applies nothing more. Its callers must not wait for it.
        let halted = match &applied.waiting {
            Some(Waiting::Halted(reason)) => Some(reason.as_str().into()),
            _ => None,
        };
        let has_halted = halted.is_some();
        self.shared.applied.send_replace(AppliedState {
            index: applied.through,
            changed_at: applier.host.changed_at(),
            deadline: applied.deadline,
            halted,
        });
        if has_halted {
            self.shared.wake_watchers();
        }
        applier.observer.after_publish(published);
        let machines = applied.machines.clone();
        let left_to_catalog = std::mem::take(&mut applied.left_to_catalog);
        self.shared.inbox.report(Input::Applied(applied));
        if !machines.is_empty() || !left_to_catalog.is_empty() {
            // Publish new machine ids only after the report to the core. A caller that finds an id here submits at
            // once, and the core must know the id by then.
            self.shared.machines.send_modify(|known: &mut BTreeMap<_, _>| {
                known.extend(machines);
                for name in &left_to_catalog {
                    known.remove(name);
                }
            });
            self.shared.announce_change();
        }
    }
}

impl<O> Applier<O> {
    fn restore(&mut self, baseline: Baseline) {
        if let Err(error) = self.host.restore(baseline) {
            log!(ERROR, "the state cannot be restored: {error}");
        }
    }

    fn register(&mut self, name: String, machine: Box<dyn Machine>) {
        if let Err(error) = self.host.register(name.clone(), machine) {
            log!(ERROR, "the machine {name:?} was not attached: {error}");
        }
    }

    fn fits_slice(&self, runs: &[Run]) -> bool {
        let entries: u64 = runs.iter().map(Run::count).sum();
        let bytes: usize = runs.iter().map(Run::encoded_len).sum();
        entries <= self.entries_max as u64 && bytes <= SLICE_BYTES_MAX
    }

    fn take_sample(&mut self, clock: Clock, snapshot_jobs: &Sender<SnapshotJob>) {
        let now = clock.now();
        // Reading the processor time is a system call, so it must not come before each slice.
        if self.host.is_sample_due(now) {
            let began = thread_time();
            if let Some(sample) = self.host.begin_sample(now) {
                let _ = snapshot_jobs.send(SnapshotJob::Sample { sample, cost: thread_time().saturating_sub(began) });
            }
        }
    }

    /// Applies one slice, and adapts the size of the next one to the measured speed.
    fn step(&mut self, clock: Clock) -> Option<Applied> {
        let begin = clock.now();
        let before = self.host.applied();
        let applied = self.host.step(Budget { entries_max: self.entries_max, bytes_max: SLICE_BYTES_MAX });
        let end = clock.now();
        // The host relates the log time to the clock, so that it can time a sample while no entries come.
        self.host.note_time(end);
        // The clock counts microseconds, and a quick slice takes less.
        let took = end.since(begin).max(Duration::from_micros(1));
        let count = self.host.applied().0 - before.0;
        if count > 0 {
            // A slice with an announcement ends with a description of all state machines. With a thousand databases,
            // that alone takes longer than `SLICE`. So enough entries must share it, or each would pay for its own.
            let described = applied.as_ref().and_then(|it| it.builds.as_ref()).map_or(0, |it| it.versions.len());
            let entries_min = (described / DESCRIBED_PER_ENTRY).clamp(1, SLICE_ENTRIES_MAX);
            // The number of entries that would take one `SLICE` at this speed.
            let of_slice = u128::from(count) * SLICE.as_nanos() / took.as_nanos();
            self.entries_max = usize::try_from(of_slice).unwrap_or(usize::MAX).clamp(entries_min, SLICE_ENTRIES_MAX);
        }
        applied
    }
}

// After each slice, the apply thread publishes the replies and takes new commands.
const SLICE: Duration = Duration::from_millis(1);
const SLICE_ENTRIES_MAX: usize = 4096;
/// Each entry of a slice pays for the description of at most this many state machines.
const DESCRIBED_PER_ENTRY: usize = 8;
const SLICE_BYTES_MAX: usize = 4 << 20;
/// A slice on the event loop may take this long without a warning. On a busy machine, quick slices take some ms, too.
const INLINE_TIME_MAX: Duration = Duration::from_millis(25);
const WARN_EVERY: Duration = Duration::from_secs(10);
const END_WAIT_MAX: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use slimcluster_core::log::snapshots::MemorySnapshots;
    use slimcluster_core::machine::{
        CODEC_MESSAGE_PACK, Codec as _, MachineEntry, MessagePack, Sample, SessionEntry, Typed,
    };
    use slimcluster_core::{
        Block, GroupId, Index, LogId, LogTime, MachineId, RunHeader, RunKind, SessionId, Term, WallTime,
    };

    use super::*;
    use crate::driver::shared::tests::shared;
    use crate::{ApplyContext, StateMachine};

    #[derive(Default, serde::Serialize, serde::Deserialize)]
    struct Sum(u64);

    impl StateMachine for Sum {
        type Command = u64;
        type Reply = u64;
        const INLINE: bool = true;

        fn apply(&mut self, _: &ApplyContext, command: u64) -> u64 {
            self.0 += command;
            self.0
        }
    }

    struct Nobody;

    impl ApplyObserver for Nobody {
        fn change_owner(&mut self, _: NodeId, _: Generation) {}
        fn before_publish(&mut self, _: &Shared) {}
        fn after_publish(&mut self, _: Index) {}
        fn on_checked(&mut self, _: &Shared, _: &Finding) {}
        fn on_sample(&mut self, _: Sample, _: bool) {}
    }

    const OWNER: NodeId = NodeId(1);
    const GENERATION: Generation = Generation(1);

    fn header(kind: RunKind, first: u64) -> RunHeader {
        RunHeader {
            group: GroupId::DEFAULT,
            kind,
            codec: if kind == RunKind::Command { CODEC_MESSAGE_PACK } else { 0 },
            command_version: 1,
            term: Term(1),
            first: Index(first),
            machine: MachineId(2),
            log_time: LogTime(first),
            wall_time: WallTime(first),
            chain: 0,
        }
    }

    /// Entries 2 and 3: the machine's name and a session.
    fn beginning() -> Vec<Run> {
        let open = SessionEntry::Open { node: OWNER, generation: GENERATION }.encode();
        let readable = Some(Typed::<Sum>::new().readable());
        let name = MachineEntry { name: "sum".to_owned(), node: OWNER, readable, format: None }.encode();
        vec![Run::single(header(RunKind::Machine, 2), name), Run::single(header(RunKind::Session, 3), open)]
    }

    /// Commands that add 1, starting at entry `first`.
    fn ones(first: u64, count: u32) -> Vec<Run> {
        let one: Bytes = MessagePack.encode(&1u64).unwrap();
        let block = Block { session: SessionId(3), first_number: first, count, acked_below: 1 };
        let commands = (0..count).map(|_| &one[..]);
        vec![Run::commands(header(RunKind::Command, first), vec![block], commands).unwrap()]
    }

    #[test]
    fn many_announcements_share_a_slice() {
        let mut host = Host::new(OWNER, GENERATION, Arc::new(MemorySnapshots::default()), u64::MAX);
        host.restore(Baseline { last: LogId::new(Term(1), Index(1)), ..Baseline::default() }).unwrap();
        let announce = |index| {
            let readable = Some(Typed::<Sum>::new().readable());
            let entry = MachineEntry { name: format!("tenant-{index}"), node: OWNER, readable, format: None };
            Run::single(header(RunKind::Machine, index), entry.encode())
        };
        host.apply((2..1_002).map(announce).collect());
        let mut applier = Applier { host, observer: Nobody, entries_max: 1, warned_at: None };
        let slices = std::iter::from_fn(|| applier.step(Clock::start())).count();
        // From 16 machines on, each slice adds at least an eighth, however slow the machine is.
        assert!(slices < 70 && applier.host.applied() == Index(1_001), "{slices}");
    }

    #[test]
    fn the_event_loop_applies_what_it_can_finish_at_once() {
        let sum = Typed::<Sum>::new();
        let mut host = Host::new(OWNER, GENERATION, Arc::new(MemorySnapshots::default()), u64::MAX);
        host.restore(Baseline { last: LogId::new(Term(1), Index(1)), ..Baseline::default() }).unwrap();
        host.register("sum", Box::new(sum.clone())).unwrap();
        let applier = Applier { host, observer: Nobody, entries_max: 2, warned_at: None };
        let work =
            SharedApplier { applier: Mutex::new(applier), queued: AtomicUsize::new(0), shared: Arc::new(shared()) };
        let total = || sum.read(|sum| sum.0).unwrap();

        assert!(work.apply_inline(beginning()).is_none());
        work.applier().entries_max = 10;
        assert!(work.apply_inline(ones(4, 10)).is_none());
        assert_eq!(total(), 10);
        let replay = work.apply_inline(ones(14, 100_000)).expect("a replay is for the thread");
        assert_eq!(total(), 10);

        work.run_job(replay);
        work.applier().step(Clock::start()).unwrap();
        // The apply thread has begun the replay, and is between two slices.
        let begun = total();
        assert!(begun > 10 && begun < 100_010, "{begun}");
        assert!(work.apply_inline(ones(100_014, 1)).is_some(), "the rest of a replay is for the thread, too");
        assert_eq!(total(), begun);
    }
}
