//! Decides when the host takes a [sample](crate::machine::sample): a digest of each state, which the nodes compare to
//! detect divergence. All nodes must take their samples at the same log index.
//!
//! This needs no message and no entry, because all nodes see the same log times. After a change, a sample is due at the
//! next multiple of a *period*: the host stops before the first entry from that time on. If no such entry comes, the
//! state is already final for that time, and a timer ends the wait. Without a change, nothing is due.
//!
//! Each node chooses its period by the cost of its last sample. Periods are powers of two, so two nodes with different
//! periods still meet at each multiple of the longer one.

use std::sync::Arc;
use std::time::Duration;

use super::Host;
use crate::machine::builds::LIBRARY;
use crate::machine::sample::{NewSample, SMALL_BYTES_MAX, Sampled};
use crate::machine::snapshot::Source;
use crate::sorted::VecSet;
use crate::{Index, Instant, LogTime};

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
    /// The machines that were too large for the last sample.
    large: VecSet<String>,
    /// Relates log time to this node's clock, for the timer.
    clock: ClockReading,
    /// No periodic sample begins before this time. A node that replays its log passes many periods in a moment, and
    /// must not take a sample in each.
    earliest_next: Instant,
    /// The number of samples that have begun and not ended.
    unfinished: usize,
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

    #[inline]
    pub(super) fn on_change(&mut self, machine: &str, index: Index, log_time: LogTime) {
        if self.period.is_some() && is_sampled(machine) {
            self.changed_at = index;
            self.plan(log_time);
        }
    }

    /// All digests may have changed: the states were restored, or their encoding has changed.
    pub(super) fn on_all_changed(&mut self, index: Index, log_time: LogTime) {
        self.changed_at = index;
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

    /// Lets the next sample try the large states again, because they may have shrunk. The host calls this at each
    /// snapshot, which costs more than that attempt.
    pub(super) fn forget_sizes(&mut self) {
        self.large.clear();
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
        let ClockReading { log_time, reached } = self.sampling.clock;
        // With queued entries, their log times decide when the sample is due, and no timer is needed.
        if !self.queue.is_empty() {
            return None;
        }
        let due = self.sampling.due()?;
        Some(reached + due.since(log_time) + ENTRIES_ARRIVE_WITHIN)
    }

    #[inline]
    pub fn is_sample_due(&self, now: Instant) -> bool {
        self.has_stopped_for_sample() || self.sample_timeout().is_some_and(|timeout| timeout <= now)
    }

    /// Takes a sample if one is due. This encodes the states that offer no cheap copy.
    /// [`Host::end_sample`] takes the result.
    pub fn begin_sample(&mut self, now: Instant) -> Option<NewSample> {
        let due = self.sampling.due()?;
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
        if is_busy || is_too_early {
            if is_planned {
                sampling.plan(reached);
            }
            return None;
        }
        sampling.unfinished += 1;
        // Half a period, so that the sample of the next period is not too early even if this one was late.
        sampling.earliest_next = now + sampling.period.unwrap_or_default() / 2;
        Some(self.sample(is_requested))
    }

    /// Captures the states of the sampled machines. A machine that the application has not registered yet is left out.
    fn sample(&self, is_requested: bool) -> NewSample {
        let Sampling { changed_at, program, large, .. } = &self.sampling;
        let bytes_max = if is_requested { usize::MAX } else { SMALL_BYTES_MAX };
        let mut sample = NewSample::new(*changed_at, self.replicated.applied, *program, bytes_max);
        for (id, source) in self.sources().iter() {
            let name = self.name_of(*id);
            if let Source::Machine(machine) = source
                && is_sampled(name)
                && (is_requested || !large.contains(&name.to_owned()))
            {
                sample.add(name, Arc::clone(machine));
            }
        }
        sample
    }

    /// `cost` is the processor time of the sample on all threads.
    pub fn end_sample(&mut self, sampled: &Sampled, cost: Duration) {
        let sampling = &mut self.sampling;
        sampling.unfinished -= 1;
        for name in &sampled.too_large {
            sampling.large.insert(name.clone());
        }
        // Adapt the period only to a usual sample. The next periodic samples skip large states, and so cost less.
        if !sampled.is_requested && sampled.too_large.is_empty() {
            let seconds = (cost * PERIOD_PER_COST).as_secs_f64().ceil() as u64;
            sampling.period = Some(Duration::from_secs(seconds.next_power_of_two()).max(PERIOD_MIN));
        }
    }
}
