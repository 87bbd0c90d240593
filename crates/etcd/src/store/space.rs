//! Keeps the store within its size: compaction, and the alarm for no space.
//!
//! A compaction refuses older revisions at once, but frees them only after a grace. Running watches and the answers of
//! the latest transactions still read them.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use slimcluster::LogTime;

use super::machine::Store;
use crate::proto::Refusal;

// Invariant: floor <= compacted. `sweep` is `None` only if they are equal and everything below is freed.
#[derive(Clone, Serialize, Deserialize)]
pub struct Space {
    pub bytes_max: u64,
    /// The lowest revision that a new request may name. It is -1 at first, as in etcd.
    pub compacted: i64,
    /// The lowest revision that is still whole.
    pub floor: i64,
    /// The next floor, and when the freeing begins.
    sweep: Option<(LogTime, i64)>,
    /// The last revision of each recent minute with changes, and when it is old enough for an automatic compaction.
    minutes: VecDeque<(LogTime, i64)>,
    /// The store has refused a write, and has had little room ever since.
    is_full: bool,
    /// The members for which a client has raised the alarm.
    alarms: BTreeSet<u64>,
}

impl Default for Space {
    fn default() -> Self {
        Space {
            bytes_max: BYTES_MAX_DEFAULT,
            compacted: -1,
            floor: -1,
            sweep: Default::default(),
            minutes: Default::default(),
            is_full: Default::default(),
            alarms: Default::default(),
        }
    }
}

impl Space {
    /// The members with the alarm for no space. The member 0 stands for the store itself.
    pub fn alarms(&self) -> BTreeSet<u64> {
        self.alarms.iter().copied().chain(self.is_full.then_some(0)).collect()
    }

    pub fn has_freed(&self, revision: i64) -> bool {
        self.floor >= revision && self.sweep.is_none_or(|(_, next)| next > revision)
    }

    pub(super) fn set_alarm(&mut self, member: u64, is_raised: bool) -> Result<(), Refusal> {
        if !is_raised {
            self.alarms.remove(&member);
            self.is_full = false;
        } else if self.alarms.len() < ALARMS_MAX {
            self.alarms.insert(member);
        } else {
            return Err(Refusal::TooManyRequests);
        }
        Ok(())
    }

    pub(super) fn resize(&mut self, bytes_max: u64) {
        self.bytes_max = bytes_max;
        self.is_full = false;
    }

    pub(super) fn compact(&mut self, now: LogTime, revision: i64) {
        self.compacted = revision;
        self.minutes.retain(|(_, last)| *last > revision);
        self.sweep.get_or_insert((now + GRACE, revision));
    }

    pub(super) fn compact_at_once(&mut self, now: LogTime, revision: i64) {
        self.floor = revision;
        self.sweep = Some((now, revision));
        self.compact(now, revision);
    }

    pub(super) fn note(&mut self, now: LogTime, revision: i64) {
        match self.minutes.back_mut() {
            Some((old_at, last)) if now + HISTORY_MIN <= *old_at => *last = revision,
            _ => self.minutes.push_back((now + HISTORY_MIN + Duration::from_secs(60), revision)),
        }
        while self.minutes.get(1).is_some_and(|(old_at, _)| *old_at <= now) {
            self.minutes.pop_front();
        }
    }
}

impl Store {
    pub fn bytes(&self) -> u64 {
        self.keys.bytes() + self.leases.bytes()
    }

    pub(super) fn reserve(&mut self, bytes: u64) -> Result<(), Refusal> {
        if bytes == 0 {
            return Ok(());
        }
        let fits = self.bytes() + bytes <= self.space.bytes_max;
        self.space.is_full |= !fits && !self.has_room();
        if fits && !self.space.is_full && self.space.alarms.is_empty() { Ok(()) } else { Err(Refusal::NoSpace) }
    }

    pub(super) fn next_tidying(&self) -> Option<LogTime> {
        let ends_alarm = (self.space.is_full && self.has_room()).then_some(LogTime(0));
        ends_alarm.or(self.space.sweep.or(self.next_compaction()).map(|(at, _)| at))
    }

    pub(super) fn tidy(&mut self, now: LogTime) {
        let is_due = |(at, _): &(LogTime, i64)| *at <= now;
        if let Some((_, floor)) = self.space.sweep.filter(is_due) {
            self.space.floor = floor;
            if !(0..SWEEPS_PER_STEP).all(|_| self.keys.sweep(floor)) {
                self.space.sweep = (self.space.compacted > floor).then_some((now + GRACE, self.space.compacted));
            }
        } else if self.space.sweep.is_none()
            && let Some((_, revision)) = self.next_compaction().filter(is_due)
        {
            self.space.compact(now, revision);
        }
        self.space.is_full &= !self.has_room();
    }

    /// Old versions may take a quarter of the room that the present keys and the leases leave, and none in a full
    /// store.
    fn next_compaction(&self) -> Option<(LogTime, i64)> {
        let old = self.keys.bytes() - self.keys.present_bytes();
        let room = self.space.bytes_max.saturating_sub(self.bytes() - old);
        self.space.minutes.front().copied().filter(|_| old > if self.space.is_full { 0 } else { room / 4 })
    }

    fn has_room(&self) -> bool {
        self.bytes() < self.space.bytes_max - self.space.bytes_max / 50
    }
}

/// The tests of the library go up to a state of this size.
pub const BYTES_MAX_DEFAULT: u64 = 1 << 30;
/// Kubernetes compacts by itself, and needs up to ten minutes of history.
pub const HISTORY_MIN: Duration = Duration::from_secs(600);
const GRACE: Duration = Duration::from_secs(2);
/// Commands wait during a step, which takes a few milliseconds. Tests get many steps from few keys.
const SWEEPS_PER_STEP: usize = if cfg!(test) { 16 } else { 2_048 };
/// A cluster has at most this many nodes.
const ALARMS_MAX: usize = 64;
