//! The schedule of future events, and the clocks of a simulated machine.
//!
//! Each machine has a monotonic clock and a wall clock. The monotonic clock runs at its own rate, may have coarse
//! ticks, may freeze and may jump forward, but never goes back. The wall clock may be wrong by any amount and jumps
//! both ways. A restart of the process changes neither of them.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use slimcluster_core::base::random::Random;

const MILLION: u64 = 1_000_000;
/// The true wall time when a world begins: 15 June 2025, in microseconds since the Unix epoch.
const WALL_TIME: u64 = 1_750_000_000 * MILLION;
/// Virtual time is in microseconds.
pub const SECOND: u64 = 1_000_000;
pub const MILLISECOND: u64 = 1_000;
/// Later than the end of any run.
pub const FOREVER: u64 = 1 << 60;
/// The largest error of a clock's speed, in parts per million.
pub const DRIFT_MAX: u64 = 200_000;

/// Times are microseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Clock {
    /// The speed of the monotonic clock. A million is the speed of virtual time.
    rate: u64,
    /// The size of a tick of the monotonic clock.
    grain: u64,
    /// At virtual time `since.0` the monotonic clock showed `since.1`, before rounding to a tick.
    since: (u64, u64),
    is_frozen: bool,
    wall_offset: i64,
}

impl Clock {
    /// Draws how wrong the clocks are. The arguments limit the errors; `drift` is in parts per million.
    pub fn new(rng: &mut Random, drift: u64, grain: u64, wall_apart: u64) -> Self {
        let drift = drift.min(DRIFT_MAX);
        Clock {
            rate: MILLION - drift + rng.below(2 * drift + 1),
            grain: 1 + rng.below(grain.max(1)),
            since: (0, rng.below(3_600 * MILLION)),
            is_frozen: false,
            wall_offset: signed(rng, wall_apart),
        }
    }

    pub fn shows(&self, now: u64) -> u64 {
        let shows = self.exact(now);
        shows - shows % self.grain
    }

    /// The first virtual time at which the monotonic clock shows at least `time`. `None` if it is frozen below `time`.
    pub fn world_time(&self, time: u64) -> Option<u64> {
        let step = time.div_ceil(self.grain) * self.grain;
        match step.checked_sub(self.since.1) {
            None | Some(0) => Some(self.since.0),
            Some(_) if self.is_frozen => None,
            Some(ahead) => Some(self.since.0.saturating_add(ahead.saturating_mul(MILLION).div_ceil(self.rate))),
        }
    }

    pub fn jump(&mut self, now: u64, by: u64) {
        self.since = (now, self.exact(now) + by);
    }

    /// Whether the monotonic clock has neither jumped nor frozen in the last `time`.
    pub fn was_steady(&self, now: u64, time: u64) -> bool {
        !self.is_frozen && (self.since.0 == 0 || self.since.0 + time <= now)
    }

    pub fn freeze(&mut self, now: u64, is_frozen: bool) {
        self.since = (now, self.exact(now));
        self.is_frozen = is_frozen;
    }

    /// The reading of the wall clock, in microseconds since the Unix epoch.
    pub fn wall(&self, now: u64) -> u64 {
        (WALL_TIME + now).saturating_add_signed(self.wall_offset)
    }

    /// Sets the wall clock as if it had shown `date` when the world began.
    pub fn set_date(&mut self, date: u64) {
        self.wall_offset = date.wrapping_sub(WALL_TIME) as i64;
    }

    /// Whether the wall clock is right.
    pub fn shows_the_date(&self) -> bool {
        self.wall_offset == 0
    }

    /// Moves the wall clock forward or back by up to `by`. Returns whether it went back.
    pub fn jump_wall(&mut self, rng: &mut Random, by: u64) -> bool {
        let by = signed(rng, by);
        self.wall_offset = self.wall_offset.saturating_add(by);
        by < 0
    }

    fn exact(&self, now: u64) -> u64 {
        let (then, showed) = self.since;
        if self.is_frozen { showed } else { showed + now.saturating_sub(then) * self.rate / MILLION }
    }
}

fn signed(rng: &mut Random, range: u64) -> i64 {
    let size = i64::try_from(rng.below(range.saturating_add(1))).unwrap_or(i64::MAX);
    if rng.chance(1, 2) { size } else { -size }
}

/// Future events in order of time. Events of the same moment come in the order in which they were planned.
///
/// Events are large, so they stay in `things`. The heap moves only one number for each, which compares fast.
#[derive(Debug)]
pub struct Schedule<T> {
    /// From the highest bits: the time, a sequence number, and the index in `things`.
    heap: BinaryHeap<Reverse<u128>>,
    things: Vec<Option<T>>,
    /// Free indices of `things`. Invariant: `heap` holds each used index exactly once.
    empty: Vec<usize>,
    planned: u64,
}

/// The bits for the index of an event. The other 40 bits of that half number more events than any run has.
const PLACE_BITS: u32 = 24;

impl<T> Default for Schedule<T> {
    fn default() -> Self {
        Schedule { heap: BinaryHeap::new(), things: Vec::new(), empty: Vec::new(), planned: 0 }
    }
}

impl<T> Schedule<T> {
    pub fn push(&mut self, at: u64, thing: T) {
        self.planned += 1;
        let place = self.empty.pop().unwrap_or_else(|| {
            self.things.push(None);
            self.things.len() - 1
        });
        self.things[place] = Some(thing);
        assert!(place >> PLACE_BITS == 0, "{place} events are planned at the same time");
        self.heap.push(Reverse(u128::from(at) << 64 | u128::from(self.planned << PLACE_BITS | place as u64)));
    }

    pub fn is_empty(&self) -> bool {
        self.heap.is_empty()
    }

    /// Removes and returns the next event, unless it comes after `until`.
    pub fn pop(&mut self, until: u64) -> Option<(u64, T)> {
        let &Reverse(key) = self.heap.peek()?;
        let at = (key >> 64) as u64;
        let place = key as usize & ((1 << PLACE_BITS) - 1);
        if at > until {
            return None;
        }
        self.heap.pop();
        self.empty.push(place);
        Some((at, self.things[place].take()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn things_happen_in_order_of_time_and_then_of_planning() {
        let mut schedule = Schedule::default();
        for (at, thing) in [(5, "c"), (3, "a"), (5, "d"), (3, "b")] {
            schedule.push(at, thing);
        }
        assert_eq!((schedule.pop(2), schedule.pop(3)), (None, Some((3, "a"))));
        schedule.push(4, "between");
        let rest: Vec<_> = std::iter::from_fn(|| schedule.pop(9)).collect();
        assert_eq!(rest, [(3, "b"), (4, "between"), (5, "c"), (5, "d")]);
        assert_eq!((schedule.things.len(), schedule.empty.len()), (4, 4));
    }

    #[test]
    fn a_deadline_is_met_at_the_first_moment_that_shows_it() {
        let mut rng = Random::new(1);
        for _ in 0..1_000 {
            let mut clock = Clock::new(&mut rng, 200_000, 10_000, 0);
            if rng.chance(1, 2) {
                clock.jump(5, rng.below(1_000_000_000));
            }
            let due = clock.shows(10) + rng.below(1_000_000);
            let at = clock.world_time(due).unwrap();
            assert!(clock.shows(at.max(10)) >= due, "{clock:?}: {due} at {at}");
            assert!(at <= 10 || clock.shows(at - 1) < due, "{clock:?}: {due} before {at}");
        }
    }

    #[test]
    fn a_clock_jumps_stands_still_and_never_goes_back() {
        let mut clock = Clock::new(&mut Random::new(2), 200_000, 1, 0);
        let before = clock.shows(1_000);
        clock.jump(1_000, 77);
        assert_eq!(clock.shows(1_000), before + 77);
        clock.freeze(2_000, true);
        let frozen = clock.shows(2_000);
        assert_eq!((clock.shows(9_000), clock.world_time(frozen + 1)), (frozen, None));
        clock.freeze(9_000, false);
        assert_eq!(clock.shows(9_000), frozen);
        assert!(clock.shows(10_000) > frozen);
    }

    #[test]
    fn the_wall_clock_goes_back_as_well() {
        let mut rng = Random::new(3);
        let mut clock = Clock::new(&mut rng, 0, 1, 0);
        assert_eq!(clock.wall(5), WALL_TIME + 5);
        while !clock.jump_wall(&mut rng, 1_000_000) {}
        assert_ne!(clock.wall(5), WALL_TIME + 5);
    }
}
