//! The leader's knowledge of a peer's log, and what it may send to the peer now.
//!
//! In the mode *probe*, the leader looks for the last entry that both logs share, with one message per heartbeat or
//! answer. In the mode *replicate*, it sends more entries before earlier ones are acknowledged. The unacknowledged
//! messages are the *window*, whose size is limited.
//!
//! A *round* is one numbered heartbeat, whose number the peer repeats in its answers.

use std::collections::VecDeque;
use std::time::Duration;

use super::learner_rest::LearnerRest;
use super::message::Fitness;
use super::options::Options;
use crate::base::mutants::mutant;
use crate::base::situations::{Situation, sometimes};
use crate::{Index, Instant};

// Invariant: match_index < next_index. The window has, in order, the entries between these two indices.
#[derive(Debug)]
pub(super) struct Progress {
    /// Up to this index, the peer's log is durable and equal to the leader's. The index never decreases within a term.
    match_index: Index,
    next_index: Index,
    /// The first index in the leader's log.
    first_index: Index,
    mode: Mode,
    /// When the peer last answered in this term.
    contact: Instant,
    /// Up to this index, entries have arrived at the peer, durable or not.
    received: Index,
    /// When `received` last rose.
    received_at: Instant,
    /// The latest round of messages that the peer has answered.
    round: u64,
    /// The highest round that was sent to the peer.
    round_sent: u64,
    /// The commit index that the peer will have once it has received everything that was sent to it.
    commit_sent: Index,
    /// How often the window was considered lost since the peer last had all entries. Each loss doubles the next wait.
    windows_lost: u32,
    /// How well the peer could lead, by its own report.
    pub(super) fitness: Fitness,
    /// The peer belongs to the first quorum that has answered the last round. Rounds for reads go only to such peers.
    pub(super) is_in_fastest_quorum: bool,
    /// Until this time, the peer certainly refuses other candidates. Lease reads rely on that.
    pub(super) promised_until: Instant,
    /// Whether the peer is an idle learner that skips heartbeats.
    pub(super) rest: LearnerRest,
}

#[derive(Debug)]
enum Mode {
    Probe {
        /// A probe is under way, so the next one must wait for an answer or a heartbeat.
        is_paused: bool,
        /// The entries that were sent with a probe. They need not be sent again if a probe succeeds.
        carried: Option<Inflight>,
    },
    Replicate(Inflights),
}

/// The window: messages that are not acknowledged, oldest first.
#[derive(Debug, Default)]
struct Inflights {
    messages: VecDeque<Inflight>,
    bytes: usize,
}

#[derive(Debug)]
struct Inflight {
    last: Index,
    bytes: usize,
    sent: Instant,
}

/// Which messages the leader may send to a peer now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Allowance {
    Nothing,
    /// One message. If its entries must be fetched from storage, it is sent without them.
    Probe,
    Entries,
}

impl Progress {
    /// Begins with a probe at the end of the leader's log.
    pub(super) fn new(next_index: Index, first_index: Index, now: Instant) -> Self {
        Progress {
            match_index: Index(0),
            next_index,
            first_index,
            mode: Mode::PROBE,
            contact: now,
            received: Index(0),
            received_at: now,
            round: 0,
            round_sent: 0,
            commit_sent: Index(0),
            windows_lost: 0,
            fitness: Fitness::Fit,
            is_in_fastest_quorum: true,
            promised_until: Instant::ZERO,
            rest: LearnerRest::default(),
        }
    }

    pub(super) fn match_index(&self) -> Index {
        self.match_index
    }

    pub(super) fn next_index(&self) -> Index {
        self.next_index
    }

    /// When the peer last answered. An idle learner also counts as in contact while its heartbeats are skipped.
    pub(super) fn contact(&self) -> Instant {
        self.contact.max(self.rest.excused_until)
    }

    pub(super) fn round(&self) -> u64 {
        self.round
    }

    pub(super) fn is_replicating(&self) -> bool {
        matches!(self.mode, Mode::Replicate(_))
    }

    pub(super) fn allowance(&self, options: &Options) -> Allowance {
        match &self.mode {
            Mode::Probe { is_paused: true, .. } => Allowance::Nothing,
            Mode::Probe { is_paused: false, .. } => Allowance::Probe,
            Mode::Replicate(window) if window.is_full(options) => Allowance::Nothing,
            Mode::Replicate(_) => Allowance::Entries,
        }
    }

    /// Whether the leader still has to send this round, or a commit index that the peer can use.
    pub(super) fn needs_heartbeat(&self, round: u64, commit: Index) -> bool {
        (self.round_sent < round && !self.rest.is_skipped)
            || (self.is_replicating() && self.commit_sent < commit.min(self.sent_through()))
    }

    /// Up to here, the leader's entries are in the peer's log or were sent. The peer cannot use a higher commit index.
    pub(super) fn sent_through(&self) -> Index {
        if self.is_replicating() { self.next_index.prev() } else { self.match_index }
    }

    /// Records a sent message. `last` is its last entry, if it has any.
    pub(super) fn sent(&mut self, last: Option<Index>, bytes: usize, round: u64, commit: Index, now: Instant) {
        self.round_sent = self.round_sent.max(round);
        self.commit_sent = self.commit_sent.max(commit);
        let Some(last) = last else { return };
        let message = Inflight { last, bytes, sent: now };
        match &mut self.mode {
            Mode::Probe { carried, .. } => *carried = Some(message),
            Mode::Replicate(window) => {
                window.push(message);
                self.next_index = last.next();
            }
        }
    }

    /// No further probe is sent until a response or the next heartbeat.
    pub(super) fn pause(&mut self) {
        if let Mode::Probe { is_paused, .. } = &mut self.mode {
            *is_paused = true;
        }
    }

    /// Whether a probe has carried entries. They may still be on their way, so further probes carry none.
    pub(super) fn has_probed_with_entries(&self) -> bool {
        matches!(self.mode, Mode::Probe { carried: Some(_), .. })
    }

    /// Allows the next probe. Entries that have not arrived within `timeout` count as lost. Entries that have arrived
    /// are not sent again, because they only wait for the peer's disk.
    ///
    /// The timeout doubles after each loss, because entries may be late instead of lost: 1 MiB takes 840 ms at 10
    /// Mbit/s. Otherwise copies would fill the link's queue until the link is closed.
    pub(super) fn on_heartbeat(&mut self, now: Instant, timeout: Duration) {
        match &mut self.mode {
            Mode::Probe { is_paused, .. } => *is_paused = false,
            Mode::Replicate(window) => {
                // The wait for the oldest missing message begins anew whenever other entries arrive.
                let missing = window.messages.iter().find(|message| message.last > self.received);
                let Some(oldest) = missing.map(|message| message.sent.max(self.received_at)) else {
                    self.windows_lost = 0;
                    return;
                };
                if now - oldest >= timeout * (1 << self.windows_lost.min(5)) {
                    self.windows_lost += 1;
                    sometimes(Situation::WindowTakenForLost);
                    self.probe();
                }
            }
        }
    }

    /// The leader's log now starts at `first_index`. If the peer needs earlier entries, the next probe finds out.
    pub(super) fn on_log_compacted(&mut self, first_index: Index) {
        self.first_index = first_index;
        if self.next_index < first_index {
            self.next_index = first_index;
            self.mode = Mode::PROBE;
            self.commit_sent = Index(0);
        }
    }

    /// Returns to probes, because messages may be lost. All entries that are not acknowledged are sent again.
    pub(super) fn probe(&mut self) {
        if self.is_replicating() {
            self.next_index = self.match_index.next().max(self.first_index);
        }
        self.mode = Mode::PROBE;
        self.commit_sent = Index(0);
        self.rest.end();
    }

    /// Notes an answer of this term. `received` may fall, because a peer's restart loses entries that were not durable.
    pub(super) fn on_answer(&mut self, now: Instant, round: u64, received: Index) {
        self.contact = now;
        if round >= self.round {
            // Only answers of the latest round count here, because an older one may have been overtaken.
            self.received_at = if received > self.received { now } else { self.received_at };
            self.round = round;
            self.received = received;
        }
    }

    /// The peer has acknowledged the entries up to `index`.
    pub(super) fn advance(&mut self, index: Index) {
        self.match_index = self.match_index.max(index);
        match &mut self.mode {
            Mode::Replicate(window) => window.acknowledge(index),
            // If the peer has the entry before `next_index`, the probe has succeeded.
            Mode::Probe { carried, .. } if self.match_index >= self.next_index.prev() => {
                let mut window = Inflights::default();
                if let Some(message) = carried.take_if(|message| message.last > self.match_index) {
                    self.next_index = message.last.next();
                    window.push(message);
                }
                self.mode = Mode::Replicate(window);
            }
            Mode::Probe { .. } => {}
        }
        self.next_index = self.next_index.max(self.match_index.next());
    }

    /// The peer refused a message, because its log has no matching entry at `rejected`. Tries `candidate` next. Returns
    /// false if the refusal is late, or if the missing entry was sent less than `timeout` ago and may still arrive.
    pub(super) fn back_off(&mut self, rejected: Index, candidate: Index, now: Instant, timeout: Duration) -> bool {
        // Never search before the start of the log. A peer that lacks earlier entries needs a snapshot.
        let lowest =
            if mutant!(LateRefusalBelieved) { self.first_index } else { self.match_index.next().max(self.first_index) };
        if rejected < lowest {
            return false;
        }
        let next_index = candidate.clamp(lowest, rejected);
        // While probing, only the refusal of the present probe counts. While replicating, a refusal at or beyond
        // `next_index` concerns a message from before the last step back.
        let is_premature_or_late = match &self.mode {
            Mode::Probe { .. } => rejected != self.next_index.prev(),
            Mode::Replicate(window) => {
                let missing = window.messages.iter().find(|message| message.last >= next_index);
                rejected >= self.next_index || missing.is_some_and(|message| now - message.sent < timeout)
            }
        };
        if is_premature_or_late {
            return false;
        }
        self.next_index = next_index;
        self.mode = Mode::PROBE;
        self.commit_sent = Index(0);
        true
    }

    pub(super) fn is_consistent(&self, last: Index) -> bool {
        let is_ordered = self.match_index < self.next_index && self.next_index <= last.next();
        is_ordered
            && match &self.mode {
                Mode::Probe { .. } => true,
                Mode::Replicate(window) => {
                    let ends = || window.messages.iter().map(|message| message.last);
                    ends().next().is_none_or(|oldest| oldest > self.match_index)
                        && ends().next_back().unwrap_or(self.match_index) == self.next_index.prev()
                        && window.bytes == window.messages.iter().map(|message| message.bytes).sum::<usize>()
                }
            }
    }
}

impl Mode {
    const PROBE: Mode = Mode::Probe { is_paused: false, carried: None };
}

impl Inflights {
    fn is_full(&self, options: &Options) -> bool {
        self.messages.len() >= options.inflight_messages_max || self.bytes >= options.inflight_bytes_max
    }

    fn push(&mut self, message: Inflight) {
        self.bytes += message.bytes;
        self.messages.push_back(message);
    }

    fn acknowledge(&mut self, index: Index) {
        while let Some(oldest) = self.messages.front()
            && oldest.last <= index
        {
            self.bytes -= oldest.bytes;
            self.messages.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Instant {
        Instant::from_micros(millis * 1000)
    }

    /// A peer that matches up to 10, with the messages 11..=13 and 14..=16 in flight.
    fn replicating() -> Progress {
        let mut progress = Progress::new(Index(11), Index(1), at(0));
        progress.advance(Index(10));
        progress.sent(Some(Index(13)), 100, 1, Index(10), at(1));
        progress.sent(Some(Index(16)), 100, 1, Index(10), at(2));
        progress
    }

    #[test]
    fn a_probe_is_sent_once_until_a_heartbeat_or_an_answer() {
        let options = Options::lan();
        let mut progress = Progress::new(Index(11), Index(1), at(0));
        assert_eq!(progress.allowance(&options), Allowance::Probe);
        progress.pause();
        assert_eq!(progress.allowance(&options), Allowance::Nothing);
        progress.on_heartbeat(at(50), Duration::from_millis(200));
        assert_eq!(progress.allowance(&options), Allowance::Probe);
        progress.advance(Index(10));
        assert_eq!(progress.allowance(&options), Allowance::Entries);
        assert!(progress.is_consistent(Index(10)));
    }

    #[test]
    fn what_a_probe_carried_is_not_sent_again() {
        let mut progress = Progress::new(Index(11), Index(1), at(0));
        progress.sent(Some(Index(14)), 100, 1, Index(10), at(0));
        progress.pause();
        progress.advance(Index(10));
        assert_eq!((progress.is_replicating(), progress.next_index()), (true, Index(15)));
        assert!(progress.is_consistent(Index(14)));
        progress.advance(Index(14));
        assert!(progress.is_consistent(Index(14)));
    }

    #[test]
    fn the_window_is_bounded_by_messages_and_by_bytes() {
        let progress = replicating();
        let allowance = |messages, bytes| {
            let options = Options { inflight_messages_max: messages, inflight_bytes_max: bytes, ..Options::lan() };
            progress.allowance(&options)
        };
        assert_eq!(allowance(3, 201), Allowance::Entries);
        assert_eq!(allowance(2, 201), Allowance::Nothing);
        assert_eq!(allowance(3, 200), Allowance::Nothing);
    }

    #[test]
    fn acknowledgements_open_the_window_and_never_go_back() {
        let mut progress = replicating();
        progress.advance(Index(13));
        assert!(progress.is_consistent(Index(16)));
        progress.advance(Index(11));
        assert_eq!((progress.match_index(), progress.next_index()), (Index(13), Index(17)));
        progress.advance(Index(16));
        assert!(progress.is_consistent(Index(16)));
    }

    #[test]
    fn late_refusals_change_nothing() {
        let mut progress = replicating();
        let mut back_off = |rejected, candidate| {
            let is_believed = progress.back_off(Index(rejected), Index(candidate), at(60), Duration::from_millis(50));
            assert!(progress.is_consistent(Index(16)));
            (is_believed, progress.is_replicating(), progress.next_index())
        };
        // The first refused entry is already acknowledged, and the second was never sent.
        assert_eq!(back_off(10, 3), (false, true, Index(17)));
        assert_eq!(back_off(40, 3), (false, true, Index(17)));
        // A message was lost, and the peer's log ends at 12.
        assert_eq!(back_off(13, 13), (true, false, Index(13)));
        // Another refusal because of the same lost message changes nothing.
        assert_eq!(back_off(16, 13), (false, false, Index(13)));
    }

    #[test]
    fn a_message_that_was_overtaken_is_not_sent_again() {
        let mut progress = replicating();
        let mut back_off = |millis| progress.back_off(Index(13), Index(11), at(millis), Duration::from_millis(50));
        assert!(!back_off(3));
        assert!(!back_off(50));
        assert!(back_off(51));
    }

    #[test]
    fn a_refusal_brings_one_probe() {
        let mut progress = Progress::new(Index(2), Index(1), at(0));
        progress.pause();
        assert!(progress.back_off(Index(1), Index(9), at(0), Duration::ZERO));
        assert_eq!(progress.allowance(&Options::lan()), Allowance::Probe);
        progress.pause();
        assert!(!progress.back_off(Index(1), Index(1), at(0), Duration::ZERO));
        assert_eq!(progress.allowance(&Options::lan()), Allowance::Nothing);
    }

    #[test]
    fn entries_that_do_not_arrive_are_sent_again() {
        let timeout = Duration::from_millis(200);
        let mut progress = replicating();
        progress.on_heartbeat(at(150), timeout);
        assert!(progress.is_replicating());
        progress.on_answer(at(160), 2, Index(13));
        progress.advance(Index(13));
        progress.on_heartbeat(at(350), timeout);
        assert!(progress.is_replicating());
        progress.on_heartbeat(at(360), timeout);
        assert_eq!((progress.is_replicating(), progress.next_index()), (false, Index(14)));
        assert!(progress.is_consistent(Index(16)));
    }

    #[test]
    fn a_slow_link_gets_more_time_after_each_window_that_was_taken_for_lost() {
        let mut progress = replicating();
        let timeout = Duration::from_millis(200);
        let waited = |progress: &mut Progress| {
            progress.advance(Index(10));
            progress.sent(Some(Index(13)), 100, 1, Index(10), at(0));
            let mut is_lost = |millis: &u64| {
                progress.on_heartbeat(at(*millis), timeout);
                !progress.is_replicating()
            };
            (50..).step_by(50).find(|millis| is_lost(millis)).unwrap()
        };
        assert_eq!([0; 7].map(|_| waited(&mut progress)), [250, 400, 800, 1_600, 3_200, 6_400, 6_400]);
        // Once the peer has all entries, the timeout is as short as before.
        progress.advance(Index(10));
        progress.on_heartbeat(at(7_000), timeout);
        assert_eq!(waited(&mut progress), 200);
    }

    /// A peer may come back with a complete log, so the search must not start from the beginning.
    #[test]
    fn a_new_connection_does_not_move_a_probe_back() {
        let mut progress = Progress::new(Index(1_000), Index(1), at(0));
        progress.probe();
        assert_eq!(progress.next_index(), Index(1_000));
        progress.advance(Index(999));
        progress.probe();
        assert_eq!((progress.next_index(), progress.is_replicating()), (Index(1_000), false));
    }

    #[test]
    fn what_waits_for_a_slow_disk_is_not_sent_again() {
        let mut progress = replicating();
        progress.on_answer(at(5), 2, Index(16));
        for seconds in 1..=30 {
            progress.on_heartbeat(at(seconds * 1_000), Duration::from_millis(200));
            assert!(progress.is_replicating(), "after {seconds} s");
        }
        // The peer has restarted, and its disk held none of these entries.
        progress.on_answer(at(30_010), 3, Index(10));
        progress.on_heartbeat(at(30_050), Duration::from_millis(200));
        assert_eq!((progress.is_replicating(), progress.next_index()), (false, Index(11)));
    }

    /// The peer may answer a heartbeat while the entries are still on their way to it.
    #[test]
    fn a_probe_with_entries_is_sent_once() {
        let mut progress = Progress::new(Index(11), Index(1), at(0));
        assert!(!progress.has_probed_with_entries());
        progress.sent(Some(Index(13)), 100, 1, Index(10), at(1));
        progress.on_heartbeat(at(50), Duration::from_millis(200));
        progress.on_answer(at(51), 1, Index(0));
        assert!(progress.has_probed_with_entries());
        progress.advance(Index(10));
        assert_eq!(progress.next_index(), Index(14));
    }
}
