//! Keeps the store within its size limit, by compaction and by the alarm `NOSPACE`.
//!
//! A compaction discards old versions in two phases:
//!
//! 1. `compacted` rises at once, so new requests for older revisions are refused.
//! 2. After a grace period, `floor` rises, and the *sweep* frees the versions in small steps. The grace period lets
//!    running watches and the responses of the latest transactions still read them.
//!
//! Clients can request a compaction. The store also compacts by itself when old versions take too much room, but then
//! keeps at least `HISTORY_MIN` of history.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use slimcluster::LogTime;

use super::machine::Store;
use crate::proto::Refusal;

/// Snapshots store these field names.
///
/// Invariant: floor <= compacted. `sweep` is `None` only if they are equal and everything below is freed.
#[derive(Clone, Serialize, Deserialize)]
pub struct Space {
    pub bytes_max: u64,
    /// The lowest revision that a new request may name. It is -1 at first, as in etcd.
    pub compacted: i64,
    /// The lowest revision that can still be read completely.
    pub floor: i64,
    /// The pending or running sweep: the time at which it begins, and the floor that it sets.
    sweep: Option<(LogTime, i64)>,
    /// The candidates for an automatic compaction, one for each recent minute with changes: the time at which that
    /// minute is old enough, and its last revision.
    minutes: VecDeque<(LogTime, i64)>,
    /// The store has refused a write, and at least 98 % of it has been in use ever since.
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

    /// Whether the sweep has freed all versions that a compaction at `revision` discards.
    pub fn has_freed(&self, revision: i64) -> bool {
        // `floor` rises when a sweep begins, so a sweep for this revision or an earlier one must also be over.
        self.floor >= revision && self.sweep.is_none_or(|(_, next)| next > revision)
    }

    pub(super) fn set_alarm(&mut self, member: u64, is_raised: bool) -> Result<(), Refusal> {
        if !is_raised {
            // Clearing any alarm also clears that of the store. The next write that does not fit raises it again.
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

    /// Phase 1 of a compaction. A sweep that is pending already keeps its floor, and `reclaim_space` starts the next.
    pub(super) fn compact(&mut self, now: LogTime, revision: i64) {
        self.compacted = revision;
        // A candidate at or below this revision would free nothing more.
        self.minutes.retain(|(_, last)| *last > revision);
        self.sweep.get_or_insert((now + GRACE, revision));
    }

    /// Compacts without a grace period.
    pub(super) fn compact_at_once(&mut self, now: LogTime, revision: i64) {
        self.floor = revision;
        self.sweep = Some((now, revision));
        self.compact(now, revision);
    }

    /// Records a new revision in `minutes`.
    pub(super) fn record_revision(&mut self, now: LogTime, revision: i64) {
        // An entry collects the revisions of the 60 s after its first one. It is old enough once the last of these can
        // be `HISTORY_MIN` old.
        match self.minutes.back_mut() {
            Some((old_at, last)) if now + HISTORY_MIN <= *old_at => *last = revision,
            _ => self.minutes.push_back((now + HISTORY_MIN + Duration::from_secs(60), revision)),
        }
        // Of the minutes that are old enough, only the latest one is needed.
        while self.minutes.get(1).is_some_and(|(old_at, _)| *old_at <= now) {
            self.minutes.pop_front();
        }
    }
}

impl Store {
    pub fn bytes(&self) -> u64 {
        self.keys.bytes() + self.leases.bytes()
    }

    /// Checks that `bytes` more fit, and that no alarm is raised. A nearly full store raises its own alarm here.
    pub(super) fn check_space(&mut self, bytes: u64) -> Result<(), Refusal> {
        // A transaction without puts must work in a full store, so that clients can delete keys.
        if bytes == 0 {
            return Ok(());
        }
        let fits = self.bytes() + bytes <= self.space.bytes_max;
        // One large write that does not fit raises no alarm while smaller ones still have room.
        self.space.is_full |= !fits && !self.has_room();
        if fits && !self.space.is_full && self.space.alarms.is_empty() { Ok(()) } else { Err(Refusal::NoSpace) }
    }

    /// When `reclaim_space` has work: at once to clear the alarm, or else at the next sweep or automatic compaction.
    pub(super) fn next_space_deadline(&self) -> Option<LogTime> {
        if self.space.is_full && self.has_room() {
            // A deadline in the past is due at once.
            return Some(LogTime(0));
        }
        self.space.sweep.or(self.next_compaction()).map(|(at, _)| at)
    }

    /// Does one step of a due sweep, or starts a due automatic compaction. Clears the alarm if there is room again.
    pub(super) fn reclaim_space(&mut self, now: LogTime) {
        let is_due = |(at, _): &(LogTime, i64)| *at <= now;
        if let Some((_, floor)) = self.space.sweep.filter(is_due) {
            self.space.floor = floor;
            // `Keys::sweep` frees one change, and returns false if none is left.
            let is_finished = !(0..SWEEPS_PER_STEP).all(|_| self.keys.sweep(floor));
            if is_finished {
                // A compaction that came during this sweep gets its own sweep, with its own grace period.
                self.space.sweep = (self.space.compacted > floor).then_some((now + GRACE, self.space.compacted));
            }
        } else if self.space.sweep.is_none()
            && let Some((_, revision)) = self.next_compaction().filter(is_due)
        {
            self.space.compact(now, revision);
        }
        self.space.is_full &= !self.has_room();
    }

    /// The time and the revision of the next automatic compaction, if old versions take too much room. They may take a
    /// quarter of the room that the current keys and the leases leave, and none in a full store.
    fn next_compaction(&self) -> Option<(LogTime, i64)> {
        let old = self.keys.bytes() - self.keys.present_bytes();
        let room = self.space.bytes_max.saturating_sub(self.bytes() - old);
        let old_max = if self.space.is_full { 0 } else { room / 4 };
        if old > old_max { self.space.minutes.front().copied() } else { None }
    }

    /// Whether more than 2 % of the store is free.
    fn has_room(&self) -> bool {
        self.bytes() < self.space.bytes_max - self.space.bytes_max / 50
    }
}

/// 1 GiB, which is the largest state that the library's tests cover.
pub const BYTES_MAX_DEFAULT: u64 = 1 << 30;
/// An automatic compaction keeps this much history. Kubernetes compacts by itself, and needs up to ten minutes.
pub const HISTORY_MIN: Duration = Duration::from_secs(600);
/// The time between a compaction and its sweep.
const GRACE: Duration = Duration::from_secs(2);
/// Commands wait during a step, which takes a few milliseconds. Tests use small steps, to get many from few keys.
const SWEEPS_PER_STEP: usize = if cfg!(test) { 16 } else { 2_048 };
/// A cluster has at most this many nodes.
const ALARMS_MAX: usize = 64;
