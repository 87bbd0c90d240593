//! Decides when the host takes a [sample](crate::machine::checks::sample): a digest of each state, which the nodes
//! compare to detect divergence. All nodes must take their samples at the same log index.
//!
//! This needs no message and no entry, because all nodes see the same log times. After a change, a sample is due at the
//! next multiple of a *period*: the host stops before the first entry from that time on. If no such entry comes, the
//! state is already final for that time, and a timer ends the wait. Without a change, nothing is due.
//!
//! Each node chooses its period by the cost of its last sample. Periods are powers of two, so two nodes with different
//! periods still meet at each multiple of the longer one.
//!
//! A sample encodes only the machines that have changed, and repeats the digests of the others. If the changed ones are
//! too large together, some wait for a later sample. The log index shuffles their order, so all nodes choose the same
//! machines, and each machine gets its turn.

use std::time::Duration;

use super::host::Host;
use super::snapshot::Source;
use crate::base::random::Random;
use crate::base::sorted::VecMap;
use crate::machine::builds::builds::LIBRARY;
use crate::machine::checks::reproduction::{Doubt, Doubts};
use crate::machine::checks::sample::{NewSample, SMALL_BYTES_MAX, Sampled, SampledMachine, StateDigest};
use crate::{Index, Instant, LogTime, MachineId};

const PERIOD_MIN: Duration = Duration::from_secs(2);
/// The period is at least this many times the cost of a sample. So samples take at most 1 % of one processor.
const PERIOD_PER_COST: u32 = 100;
/// The entries before a log time usually arrive within this time.
const ENTRIES_ARRIVE_WITHIN: Duration = Duration::from_millis(500);
/// A request for a sample reaches all nodes within this time.
const REQUEST_ARRIVES_WITHIN: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Sampling {
    /// `None` for a host that takes no samples.
    period: Option<Duration>,
    /// Tells this program from other builds of it.
    program: u64,
    /// The last entry that has changed a sampled machine, as far as this process knows.
    changed_at: Index,
    /// The log time of the next periodic sample.
    planned: Option<LogTime>,
    /// The log time at which an operator wants a sample of all states, including the large ones.
    requested: Option<LogTime>,
    machines: VecMap<MachineId, LastSample>,
    /// The digests that a sample must try to reproduce.
    doubts: Doubts,
    /// Relates log time to this node's clock, for the timer.
    clock: ClockReading,
    /// No periodic sample begins before this time. A node that replays its log passes many periods in a moment, and
    /// must not take a sample in each.
    earliest_next: Instant,
    last_begun: Instant,
    /// The number of samples that have begun and not ended.
    unfinished: usize,
}

/// The findings of the last sample that has encoded a machine.
#[derive(Default)]
struct LastSample {
    /// The machine has not changed since then.
    is_current: bool,
    is_too_large: bool,
    bytes: usize,
    digest: Option<StateDigest>,
}

impl LastSample {
    fn can_be_repeated(&self, doubt: Option<Doubt>) -> bool {
        let lacks_test = match (&self.digest, doubt) {
            (Some(digest), Some(doubt)) => digest.ordered.is_some() && !digest.reproduced.answers(doubt),
            _ => false,
        };
        self.is_current && !lacks_test
    }
}

/// The latest log time, and when the host reached it.
#[derive(Clone, Copy, Default)]
struct ClockReading {
    log_time: LogTime,
    /// The time of this node's monotonic clock.
    reached: Instant,
}

impl Sampling {
    #[inline]
    pub(super) fn is_due_before(&self, log_time: LogTime) -> bool {
        self.due().is_some_and(|due| due <= log_time)
    }

    /// The earlier of the planned and the requested time.
    #[inline]
    fn due(&self) -> Option<LogTime> {
        self.planned.zip(self.requested).map(|(a, b)| a.min(b)).or(self.planned).or(self.requested)
    }

    /// When the wait for entries ends, and for which log time.
    fn timer(&self) -> Option<(Instant, LogTime)> {
        let ClockReading { log_time, reached } = self.clock;
        let timeout = |due: LogTime| reached + due.since(log_time) + ENTRIES_ARRIVE_WITHIN;
        // In an idle cluster, the planned time may be long past.
        let planned = self.planned.map(|due| (timeout(due).max(self.earliest_next), due));
        planned.into_iter().chain(self.requested.map(|due| (timeout(due), due))).min()
    }

    #[inline]
    pub(super) fn on_change(&mut self, id: MachineId, machine: &str, index: Index, log_time: LogTime) {
        if self.period.is_some() && is_sampled(machine) {
            self.machines.get_or_default(id).is_current = false;
            self.changed_at = index;
            self.plan(log_time);
        }
    }

    /// All digests may have changed: the states were restored, or their encoding has changed.
    pub(super) fn on_all_changed(&mut self, index: Index, log_time: LogTime) {
        self.changed_at = index;
        self.machines.values_mut().for_each(|last| last.is_current = false);
        self.planned = None;
        self.plan(log_time);
    }

    /// Plans a sample at the next multiple of the period, unless one is planned.
    pub(super) fn plan(&mut self, after: LogTime) {
        if let (None, Some(period)) = (self.planned, self.period) {
            // At the end of log time, no sample is due. Otherwise the host would stop before the same entry forever.
            self.planned = after.0.saturating_add(1).checked_next_multiple_of(period.as_micros() as u64).map(LogTime);
        }
    }

    /// Waits half a period, so that the sample of the next period is not too early even if the last one was late.
    fn delay_next(&mut self) {
        self.earliest_next = self.last_begun + self.period.unwrap_or_default() / 2;
    }

    /// Lets the next sample try the large states again, because they may have shrunk. The host calls this at each
    /// snapshot, which costs more than that attempt.
    pub(super) fn forget_sizes(&mut self) {
        self.machines.values_mut().for_each(|last| last.is_too_large = false);
    }
}

/// The library's own machines are not sampled. The simulator checks them, and lease renewals change one of them all the
/// time.
fn is_sampled(machine: &str) -> bool {
    !machine.starts_with(LIBRARY)
}

impl Host {
    /// From now on, [`Host::step`] stops where a sample is due, until [`Host::begin_sample`] is called. Two builds of
    /// the application must differ in `program`.
    pub fn take_samples(&mut self, program: u64) {
        self.sampling.period = Some(PERIOD_MIN);
        self.sampling.program = program;
    }

    /// Call this after each step.
    pub fn note_time(&mut self, now: Instant) {
        if self.sampling.clock.log_time != self.log_time() {
            self.sampling.clock = ClockReading { log_time: self.log_time(), reached: now };
        }
    }

    /// The states of the sampled machines are the same from this entry up to the applied one.
    pub fn changed_at(&self) -> Index {
        self.sampling.changed_at
    }

    /// Asks for a sample of all states, whatever their size. Without `at`, it chooses a time that the other nodes can
    /// still be told. Returns the time.
    pub fn request_sample(&mut self, now: Instant, at: Option<LogTime>) -> LogTime {
        // Estimate the present log time: the last known one, plus the time since then on this node's clock.
        let ClockReading { log_time, reached } = self.sampling.clock;
        *self.sampling.requested.insert(at.unwrap_or(log_time + now.since(reached) + REQUEST_ARRIVES_WITHIN))
    }

    /// Takes the result of [`StateComparison::doubts`](crate::machine::StateComparison::doubts), whenever it changes.
    pub fn set_doubts(&mut self, doubts: Doubts) {
        if !doubts.is_empty() {
            self.sampling.plan(self.log_time());
        }
        self.sampling.doubts = doubts;
    }

    /// Whether a sample is planned or requested.
    #[inline]
    pub fn awaits_sample(&self) -> bool {
        self.sampling.due().is_some()
    }

    /// Whether the next entry waits for [`Host::begin_sample`].
    pub fn has_stopped_for_sample(&self) -> bool {
        self.queue.front().is_some_and(|run| self.sampling.is_due_before(run.header().log_time))
    }

    /// When to call [`Host::begin_sample`] if no entry comes.
    pub fn sample_timeout(&self) -> Option<Instant> {
        // With queued entries, their log times decide when the sample is due, and no timer is needed.
        if !self.queue.is_empty() {
            return None;
        }
        self.sampling.timer().map(|(timeout, _)| timeout)
    }

    #[inline]
    pub fn is_sample_due(&self, now: Instant) -> bool {
        self.has_stopped_for_sample() || self.sample_timeout().is_some_and(|timeout| timeout <= now)
    }

    /// Takes a sample if one is due. This encodes the states that offer no cheap copy.
    /// [`Host::end_sample`] takes the result.
    pub fn begin_sample(&mut self, now: Instant) -> Option<NewSample> {
        let (_, due) = self.sampling.timer()?;
        if !self.is_sample_due(now) {
            return None;
        }
        // The log time that has come: that of the next entry, or the due time itself if the timer has ended the wait.
        let reached = self.queue.front().map_or(due, |run| run.header().log_time);
        let sampling = &mut self.sampling;
        let is_requested = sampling.requested.take_if(|at| *at <= reached).is_some();
        let is_planned = sampling.planned.take_if(|at| *at <= reached).is_some();
        // Skip a sample that would not match those of the other nodes: a deadline of the next entry has already run, or
        // a panic may have left a state half changed.
        if self.deadlines_run_through > self.replicated.applied || self.halted.is_some() {
            return None;
        }
        // The thread that finishes samples may be busy with a snapshot. One request may wait behind a planned sample.
        let is_busy = sampling.unfinished > usize::from(is_requested);
        let is_too_early = !is_requested && now < sampling.earliest_next;
        if is_busy {
            sampling.earliest_next = sampling.earliest_next.max(now + PERIOD_MIN / 2);
        }
        if is_busy || is_too_early {
            if is_planned {
                sampling.plan(reached);
            }
            return None;
        }
        sampling.unfinished += 1;
        sampling.last_begun = now;
        sampling.delay_next();
        Some(self.sample(is_requested, reached))
    }

    /// Captures the states of the sampled machines. A machine that the application has not registered yet is left out.
    fn sample(&mut self, is_requested: bool, reached: LogTime) -> NewSample {
        let applied = self.replicated.applied;
        let bytes_max = if is_requested { usize::MAX } else { SMALL_BYTES_MAX };
        let mut new = NewSample::new(self.sampling.changed_at, applied, self.sampling.program, bytes_max);
        let mut sources: Vec<_> = self.sources().into_iter().collect();
        if !is_requested {
            Random::new(applied.0).shuffle(&mut sources);
        }
        for (id, source) in sources {
            let name = self.name_of(id).to_owned();
            let (Source::Machine(machine), true) = (source, is_sampled(&name)) else { continue };
            let doubt = self.sampling.doubts.get(&name).copied();
            let last = self.sampling.machines.get_or_default(id);
            if !machine.has_background_checks() {
                new.sample.unchecked.push(name);
            } else if !is_requested && last.can_be_repeated(doubt) {
                new.sample.states.extend(last.digest.clone());
            } else if is_requested || !last.is_too_large {
                last.is_current = new.add(SampledMachine { id, name, machine, doubt }, &mut last.bytes);
                if !last.is_current {
                    self.sampling.plan(reached);
                }
            }
        }
        new
    }

    /// `cost` is the processor time of the sample on all threads. Samples must end in the order in which they began.
    pub fn end_sample(&mut self, sampled: &Sampled, cost: Duration) {
        let sampling = &mut self.sampling;
        sampling.unfinished -= 1;
        for (id, digest) in &sampled.encoded {
            let last = sampling.machines.get_or_default(*id);
            last.digest.clone_from(digest);
            last.is_too_large |= sampled.too_large.contains(id);
        }
        // Adapt the period only to a usual sample. The next periodic samples skip large states, and so cost less.
        if !sampled.is_requested && sampled.too_large.is_empty() {
            let seconds = (cost * PERIOD_PER_COST).as_secs_f64().ceil() as u64;
            sampling.period = Some(Duration::from_secs(seconds.next_power_of_two()).max(PERIOD_MIN));
            // The next sample may be planned already, by a shorter period. The apply thread sleeps until then, so it
            // may only be delayed.
            if let Some(planned) = sampling.planned.take() {
                sampling.plan(LogTime(planned.0 - 1));
            }
            sampling.delay_next();
        }
    }
}
