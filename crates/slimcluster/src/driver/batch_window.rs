//! Adaptive batching: delays the application's requests briefly, so that more of them share one Raft batch.
//!
//! Each batch costs messages and an fsync on every node, as much as ten HTTP requests do. Callers that were answered
//! together often send their next requests at once, some microseconds apart. So after it has answered n callers, the
//! event loop opens a *window*: requests stay in the inbox until n callers wait again, or for at most 2 ms. The loop
//! goes on with its other work meanwhile. A single caller never waits, and neither does `submit_all` or a lease read.
//! On systems other than Linux, the timer counts whole milliseconds (`timer.rs`), so the wait can reach 3 ms.
//!
//! On a slow disk, the callers can split into two groups that alternate forever, so that each waits for the fsync of
//! the other. To merge them, the window stays open while the commands of a group that returns quickly are in flight.
//! New commands wait for that group, and then all go into one batch.
//!
//! A *turn* is one iteration of the event loop. `Taken` counts the callers whose requests that turn took from the inbox
//! (`callers`), and those that it left there (`left`). `Answered` counts the callers that got their results in it. A
//! `Threshold` tells the inbox how many callers to collect before it wakes the loop.

use std::time::Duration;

use slimcluster_core::Instant;

use super::answers::Answered;
use super::inbox::{Taken, Threshold};

/// The window closes at this many callers. A larger batch gains more from an early start than from further commands.
const CALLERS_MAX: usize = 512;
/// The longest window, unless a group is in flight.
const WAIT_MAX: Duration = Duration::from_millis(2);
/// The window lasts at most this long for each expected caller, so a few callers wait only briefly.
const WAIT_PER_EXPECTED: Duration = Duration::from_micros(40);
/// The expected callers may never return. So the window begins with this length, and grows by `WAIT_PER_ARRIVED` for
/// each caller that has really arrived, in this window or in the last one.
const WAIT_FOR_FIRST: Duration = Duration::from_micros(300);
const WAIT_PER_ARRIVED: Duration = Duration::from_micros(100);
/// The smallest group that others wait for. Fewer callers may arrive together by chance.
const GROUP_MIN: usize = 8;
/// New commands wait for a group in flight for at most this many fsync times: for the previous fsync, for that of the
/// group, and for the peers.
const IN_FLIGHT_SYNCS_MAX: u32 = 3;
const IN_FLIGHT_MAX: Duration = Duration::from_millis(50);

/// The state of the current window.
#[derive(Default)]
pub(super) struct BatchWindow {
    began: Instant,
    /// The callers that wait in the inbox, and those that may still come back.
    expected: usize,
    /// The callers that the loop has taken since `began`.
    taken: usize,
    /// The callers that have arrived during the last wait.
    arrived_before: usize,
    /// Whether several readers were answered together. Reads then wait for the window, too.
    expects_reads: bool,
    /// Set while the commands of a group are in flight. New commands wait for that group, at most until this time.
    group_in_flight_until: Option<Instant>,
}

impl BatchWindow {
    /// Runs after each iteration of the event loop. Returns how many callers the inbox should collect, and when the
    /// window ends. Returns `None` if no request should wait. `sync` is the duration of the last fsync.
    pub fn after_turn(
        &mut self,
        now: Instant,
        taken: Taken,
        answered: Answered,
        sync: Duration,
    ) -> Option<(Threshold, Instant)> {
        // The callers that have sent requests in this window.
        let group = self.taken + taken.callers;
        // All expected callers, or all but one, have sent their next commands.
        let has_group_returned = self.expected > 1 && self.expected < taken.callers + 2 && !self.expects_reads;
        // Waiting for a group pays only if it returns in much less time than an fsync takes.
        let is_quick = (GROUP_MIN..CALLERS_MAX).contains(&group) && now.since(self.began) < sync / 2;
        // The commands of this group are now in flight. Hold new commands back until the group has its answers.
        if self.group_in_flight_until.is_none() && has_group_returned && is_quick {
            let group_in_flight_until = Some(now + IN_FLIGHT_MAX.min(IN_FLIGHT_SYNCS_MAX * sync));
            *self = BatchWindow { group_in_flight_until, arrived_before: group, ..BatchWindow::default() };
        }
        let Some(until) = self.group_in_flight_until else { return self.wait_for_answered(now, taken, answered) };
        // The next batch should have the callers that are held in the inbox, and each caller that gets its answer now.
        self.expected = self.expected.max(taken.left) + answered.commands;
        if now >= until {
            *self = BatchWindow::default();
            // The longest wait for a group is over, so release the held commands.
            return None;
        }
        if answered.has_pending_commands {
            // The group is still in flight, so hold the new commands back.
            return Some((Threshold { callers: CALLERS_MAX, is_for_reads: false }, until));
        }
        // The group has its answers. Open a usual window for it; `expected` already counts its callers.
        self.group_in_flight_until = None;
        self.began = now;
        self.wait_for_answered(now, Taken { callers: 0, ..taken }, Answered { commands: 0, ..answered })
    }

    /// The usual window: waits for the callers that were just answered.
    fn wait_for_answered(&mut self, now: Instant, taken: Taken, answered: Answered) -> Option<(Threshold, Instant)> {
        // A window is open only while at least two callers are expected, because one alone forms no batch.
        let was_waiting = self.expected > 1;
        self.expected = self.expected.saturating_sub(taken.callers);
        self.taken += taken.callers;
        // The callers have returned, or the time is up: close this window, and begin the next one.
        if self.expected < 2 || self.end(taken.left) <= now {
            // Remember how many callers have really come. `end` allows the next window more time for each of them.
            let arrived_before = if was_waiting { self.taken + taken.left } else { self.arrived_before };
            *self = BatchWindow { began: now, arrived_before, ..BatchWindow::default() };
            if taken.left > 0 {
                // These requests have waited for a whole window. Release them, or steady answers would starve them.
                return None;
            }
        }
        self.expected += answered.commands + answered.reads;
        self.expects_reads |= answered.reads > 1;
        let threshold = Threshold { callers: self.expected.min(CALLERS_MAX), is_for_reads: self.expects_reads };
        (self.expected > 1).then(|| (threshold, self.end(taken.left)))
    }

    /// When the window closes. `waiting` is the number of callers in the inbox.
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
    fn turn(
        batch_window: &mut BatchWindow,
        micros: u64,
        [callers, left, commands]: [usize; 3],
    ) -> Option<(usize, u64)> {
        let answered = Answered { commands, ..Answered::default() };
        let (threshold, end) =
            batch_window.after_turn(Instant::from_micros(micros), Taken { callers, left }, answered, Duration::ZERO)?;
        Some((threshold.callers, end.as_micros()))
    }

    #[test]
    fn a_single_caller_never_waits() {
        let mut batch_window = BatchWindow::default();
        for micros in 0..10 {
            assert_eq!(turn(&mut batch_window, micros, [0, 0, 1]), None);
        }
    }

    #[test]
    fn the_wait_ends_when_all_callers_are_back() {
        let mut batch_window = BatchWindow::default();
        assert_eq!(turn(&mut batch_window, 0, [0, 0, 4]), Some((4, 160)));
        assert_eq!(turn(&mut batch_window, 10, [0, 2, 3]), Some((7, 280)));
        assert_eq!(turn(&mut batch_window, 20, [7, 0, 0]), None);
    }

    #[test]
    fn the_wait_is_long_only_if_the_callers_have_come_back_the_last_time() {
        let mut batch_window = BatchWindow::default();
        assert_eq!(turn(&mut batch_window, 0, [0, 0, 64]), Some((64, 300)));
        assert_eq!(turn(&mut batch_window, 300, [0, 1, 0]), Some((64, 400)));
        assert_eq!(turn(&mut batch_window, 400, [0, 1, 0]), None);
        assert_eq!(turn(&mut batch_window, 1_000, [1, 0, 64]), Some((64, 1_400)));
        assert_eq!(turn(&mut batch_window, 1_300, [64, 0, 0]), None);
        assert_eq!(turn(&mut batch_window, 2_000, [0, 0, 64]), Some((64, 4_000)));
    }

    #[test]
    fn steady_answers_and_arrivals_hold_no_request_beyond_the_limit() {
        let mut batch_window = BatchWindow::default();
        let released = (0..100).find(|step| turn(&mut batch_window, 100 * *step as u64, [0, 5 * step, 50]).is_none());
        assert_eq!(released, Some(20));
    }

    #[test]
    fn two_groups_join_on_a_slow_disk() {
        for (sync_micros, last_answer, expected) in [
            (2_000, 4_000, [Some(60), Some(CALLERS_MAX), Some(CALLERS_MAX), Some(64)]),
            (2_000, 6_200, [Some(60), Some(CALLERS_MAX), Some(CALLERS_MAX), None]),
            (300, 4_000, [Some(60), None, Some(4), None]),
        ] {
            let mut batch_window = BatchWindow::default();
            let turns = [(0, 0, 0, 60), (200, 60, 0, 0), (2_000, 0, 0, 4), (last_answer, 0, 4, 60)];
            let thresholds = turns.map(|(micros, callers, left, commands)| {
                let answered = Answered { commands, reads: 0, has_pending_commands: micros < last_answer };
                let (now, sync) = (Instant::from_micros(micros), Duration::from_micros(sync_micros));
                Some(batch_window.after_turn(now, Taken { callers, left }, answered, sync)?.0.callers)
            });
            assert_eq!(thresholds, expected, "{sync_micros}, {last_answer}");
        }
    }

    #[test]
    fn one_reader_does_not_wait_for_many_writers() {
        let mut batch_window = BatchWindow::default();
        let holds_reads = [1, 1, 2].map(|reads| {
            let wait = batch_window.after_turn(
                Instant::ZERO,
                Taken::default(),
                Answered { commands: 64, reads, has_pending_commands: false },
                Duration::ZERO,
            );
            wait.unwrap().0.is_for_reads
        });
        assert_eq!(holds_reads, [false, false, true]);
    }
}
