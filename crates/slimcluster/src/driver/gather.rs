//! Lets callers that got their answers together come back together.
//!
//! Such callers often send their next requests at once, some microseconds apart. Each batch costs messages and a sync
//! on every node, as much as ten HTTP requests do. So the first requests stay in the inbox while more keep arriving.
//! The loop goes on with its other work meanwhile. A single caller never waits.
//!
//! On a slow disk, two such groups would take turns forever, and each would wait for the sync of the other. So while a
//! group is away that comes back quickly, new commands wait for it, and all go on together.

use std::time::Duration;

use slimcluster_core::Instant;

use super::answers::Answered;
use super::inbox::{Taken, Threshold};

/// A larger batch gains more from an early start than from further commands.
const CALLERS_MAX: usize = 512;
const WAIT_MAX: Duration = Duration::from_millis(2);
/// Few callers get little time.
const WAIT_PER_EXPECTED: Duration = Duration::from_micros(40);
/// The callers may never come back. So only arrivals, in this wait and the last one, extend this time.
const WAIT_FOR_FIRST: Duration = Duration::from_micros(300);
const WAIT_PER_ARRIVED: Duration = Duration::from_micros(100);
/// Fewer callers may seem to come back by chance.
const GROUP_MIN: usize = 8;
/// A group may wait for the sync before its own, and then for the peers.
const SYNCS_AWAY_MAX: u32 = 3;
const AWAY_MAX: Duration = Duration::from_millis(50);

#[derive(Default)]
pub(super) struct Gather {
    began: Instant,
    /// The callers that wait in the inbox, and those that may still come back.
    expected: usize,
    /// The callers that the loop has taken since `began`.
    taken: usize,
    /// The callers that have arrived during the last wait.
    arrived_before: usize,
    expects_reads: bool,
    /// A group is away, and new commands wait for it until then.
    away_until: Option<Instant>,
}

impl Gather {
    /// Returns what the inbox should wait for, and when to ask again. `sync` is the time of the last sync.
    pub fn after_turn(
        &mut self,
        now: Instant,
        taken: Taken,
        answered: Answered,
        sync: Duration,
    ) -> Option<(Threshold, Instant)> {
        let group = self.taken + taken.callers;
        let is_back = self.expected > 1 && self.expected < taken.callers + 2 && !self.expects_reads;
        let is_quick = (GROUP_MIN..CALLERS_MAX).contains(&group) && now.since(self.began) < sync / 2;
        if self.away_until.is_none() && is_back && is_quick {
            let away_until = Some(now + AWAY_MAX.min(SYNCS_AWAY_MAX * sync));
            *self = Gather { away_until, arrived_before: group, ..Gather::default() };
        }
        let Some(until) = self.away_until else { return self.wait_for_answered(now, taken, answered) };
        self.expected = self.expected.max(taken.left) + answered.commands;
        if now >= until {
            *self = Gather::default();
            return None;
        }
        if answered.are_more_due {
            return Some((Threshold { callers: CALLERS_MAX, is_for_reads: false }, until));
        }
        self.away_until = None;
        self.began = now;
        self.wait_for_answered(now, Taken { callers: 0, ..taken }, Answered { commands: 0, ..answered })
    }

    fn wait_for_answered(&mut self, now: Instant, taken: Taken, answered: Answered) -> Option<(Threshold, Instant)> {
        let was_waiting = self.expected > 1;
        self.expected = self.expected.saturating_sub(taken.callers);
        self.taken += taken.callers;
        if self.expected < 2 || self.end(taken.left) <= now {
            let arrived_before = if was_waiting { self.taken + taken.left } else { self.arrived_before };
            *self = Gather { began: now, arrived_before, ..Gather::default() };
            if taken.left > 0 {
                // New answers must not make these requests wait again.
                return None;
            }
        }
        self.expected += answered.commands + answered.reads;
        self.expects_reads |= answered.reads > 1;
        let threshold = Threshold { callers: self.expected.min(CALLERS_MAX), is_for_reads: self.expects_reads };
        (self.expected > 1).then(|| (threshold, self.end(taken.left)))
    }

    fn end(&self, waiting: usize) -> Instant {
        let expected = (self.taken + self.expected).min(CALLERS_MAX) as u32;
        let arrived = (self.taken + waiting + self.arrived_before).min(CALLERS_MAX) as u32;
        self.began + WAIT_MAX.min(WAIT_PER_EXPECTED * expected).min(WAIT_FOR_FIRST + WAIT_PER_ARRIVED * arrived)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the callers to wait for, and the end of the wait in microseconds.
    fn turn(gather: &mut Gather, micros: u64, [callers, left, commands]: [usize; 3]) -> Option<(usize, u64)> {
        let answered = Answered { commands, ..Answered::default() };
        let (threshold, end) =
            gather.after_turn(Instant::from_micros(micros), Taken { callers, left }, answered, Duration::ZERO)?;
        Some((threshold.callers, end.as_micros()))
    }

    #[test]
    fn a_single_caller_never_waits() {
        let mut gather = Gather::default();
        for micros in 0..10 {
            assert_eq!(turn(&mut gather, micros, [0, 0, 1]), None);
        }
    }

    #[test]
    fn the_wait_ends_when_all_callers_are_back() {
        let mut gather = Gather::default();
        assert_eq!(turn(&mut gather, 0, [0, 0, 4]), Some((4, 160)));
        assert_eq!(turn(&mut gather, 10, [0, 2, 3]), Some((7, 280)));
        assert_eq!(turn(&mut gather, 20, [7, 0, 0]), None);
    }

    #[test]
    fn the_wait_is_long_only_if_the_callers_have_come_back_the_last_time() {
        let mut gather = Gather::default();
        assert_eq!(turn(&mut gather, 0, [0, 0, 64]), Some((64, 300)));
        assert_eq!(turn(&mut gather, 300, [0, 1, 0]), Some((64, 400)));
        assert_eq!(turn(&mut gather, 400, [0, 1, 0]), None);
        assert_eq!(turn(&mut gather, 1_000, [1, 0, 64]), Some((64, 1_400)));
        assert_eq!(turn(&mut gather, 1_300, [64, 0, 0]), None);
        assert_eq!(turn(&mut gather, 2_000, [0, 0, 64]), Some((64, 4_000)));
    }

    #[test]
    fn steady_answers_and_arrivals_hold_no_request_beyond_the_limit() {
        let mut gather = Gather::default();
        let released = (0..100).find(|step| turn(&mut gather, 100 * *step as u64, [0, 5 * step, 50]).is_none());
        assert_eq!(released, Some(20));
    }

    #[test]
    fn two_groups_join_on_a_slow_disk() {
        for (sync_micros, last_answer, expected) in [
            (2_000, 4_000, [Some(60), Some(CALLERS_MAX), Some(CALLERS_MAX), Some(64)]),
            (2_000, 6_200, [Some(60), Some(CALLERS_MAX), Some(CALLERS_MAX), None]),
            (300, 4_000, [Some(60), None, Some(4), None]),
        ] {
            let mut gather = Gather::default();
            let turns = [(0, 0, 0, 60), (200, 60, 0, 0), (2_000, 0, 0, 4), (last_answer, 0, 4, 60)];
            let thresholds = turns.map(|(micros, callers, left, commands)| {
                let answered = Answered { commands, reads: 0, are_more_due: micros < last_answer };
                let (now, sync) = (Instant::from_micros(micros), Duration::from_micros(sync_micros));
                Some(gather.after_turn(now, Taken { callers, left }, answered, sync)?.0.callers)
            });
            assert_eq!(thresholds, expected, "{sync_micros}, {last_answer}");
        }
    }

    #[test]
    fn one_reader_does_not_wait_for_many_writers() {
        let mut gather = Gather::default();
        let holds_reads = [1, 1, 2].map(|reads| {
            let wait = gather.after_turn(
                Instant::ZERO,
                Taken::default(),
                Answered { commands: 64, reads, are_more_due: false },
                Duration::ZERO,
            );
            wait.unwrap().0.is_for_reads
        });
        assert_eq!(holds_reads, [false, false, true]);
    }
}
