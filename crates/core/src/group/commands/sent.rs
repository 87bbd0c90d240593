//! Tracks the unanswered *forwards*, the messages with commands for the leader, and decides when one counts as lost.
//!
//! A lost forward is sent again under the same number, so that the leader can recognise the copy (`received.rs`).

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use super::received::UNANSWERED_MAX;
use crate::base::invariant::{Broken, CHECKED_ITEMS_MAX, require};
use crate::{Instant, Term};

/// A forward counts as lost after this time without any answer. The leader answers without waiting for its disk.
const LOST_AFTER: Duration = Duration::from_millis(1_000);
/// No new forward is sent if its number would be this far above the oldest unanswered one. The leader remembers twice
/// as many forwards, so it recognises every forward that may be repeated.
const AHEAD_MAX: u64 = UNANSWERED_MAX as u64 / 2;

#[derive(Debug)]
pub(super) struct Forwarded {
    pub(super) term: Term,
    /// The numbers of its commands. A repeated copy leaves out commands that already have an outcome.
    pub(super) commands: RangeInclusive<u64>,
    /// The forward was sent more than once.
    pub(super) is_repeated: bool,
    bytes: usize,
    first_sent: Instant,
    last_sent: Instant,
    is_lost: bool,
}

// Invariant: `bytes` is the sum over those `forwards` that are not lost.
#[derive(Debug)]
pub(super) struct SentForwards {
    forwards: BTreeMap<u64, Forwarded>,
    bytes: usize,
    next_number: u64,
    /// The time of the last answer from the leader.
    answered_at: Instant,
    /// When the newest answered forward was first sent. Links keep the order, so all earlier forwards have arrived or
    /// are lost.
    newest_answered_sent_at: Instant,
    /// How often this link was silent for too long in this term. Each silence doubles the time that forwards may wait,
    /// up to 4 s, because the link may just be slow, and copies make it slower.
    silences: u32,
}

impl SentForwards {
    pub(super) fn new(first_number: u64) -> Self {
        SentForwards {
            forwards: BTreeMap::new(),
            bytes: 0,
            next_number: first_number,
            answered_at: Instant::ZERO,
            newest_answered_sent_at: Instant::ZERO,
            silences: 0,
        }
    }

    pub(super) fn next_number(&mut self) -> u64 {
        self.next_number += 1;
        self.next_number - 1
    }

    /// The number that the next forward will get.
    pub(super) fn upcoming(&self) -> u64 {
        self.next_number
    }

    /// The lowest number that still waits for an answer.
    pub(super) fn lowest(&self) -> u64 {
        self.forwards.first_key_value().map_or(self.next_number, |(number, _)| *number)
    }

    /// The bytes of all forwards that may still be on their way.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn is_far_ahead(&self) -> bool {
        self.next_number - self.lowest() >= AHEAD_MAX
    }

    pub(super) fn send(&mut self, now: Instant, term: Term, commands: RangeInclusive<u64>, bytes: usize) -> u64 {
        let number = self.next_number();
        let first_sent = now;
        let last_sent = now;
        let is_lost = false;
        let is_repeated = false;
        let forwarded = Forwarded { term, commands, bytes, first_sent, last_sent, is_lost, is_repeated };
        self.forwards.insert(number, forwarded);
        self.bytes += bytes;
        number
    }

    /// The lost forwards of this term, with the numbers of their commands.
    pub(super) fn lost(&self, term: Term) -> Vec<(u64, RangeInclusive<u64>)> {
        let lost = self.forwards.iter().filter(|(_, forwarded)| forwarded.is_lost && forwarded.term == term);
        lost.map(|(number, forwarded)| (*number, forwarded.commands.clone())).collect()
    }

    pub(super) fn send_again(&mut self, now: Instant, number: u64) {
        if let Some(forwarded) = self.forwards.get_mut(&number) {
            forwarded.is_lost = false;
            forwarded.is_repeated = true;
            forwarded.last_sent = now;
            self.bytes += forwarded.bytes;
        }
    }

    pub(super) fn answered(&mut self, now: Instant, number: u64) -> Option<Forwarded> {
        let forwarded = self.forget(number)?;
        self.answered_at = now;
        self.newest_answered_sent_at = self.newest_answered_sent_at.max(forwarded.first_sent);
        Some(forwarded)
    }

    pub(super) fn forget(&mut self, number: u64) -> Option<Forwarded> {
        let forwarded = self.forwards.remove(&number)?;
        self.bytes -= if forwarded.is_lost { 0 } else { forwarded.bytes };
        Some(forwarded)
    }

    /// Marks all forwards as lost, because the link is gone. Returns their numbers.
    pub(super) fn lose_all(&mut self) -> Vec<u64> {
        self.silences = 0;
        self.lose(|_| true)
    }

    /// Marks forwards as lost if they have waited too long for an answer.
    ///
    /// The link may be slow, so each answer gives more time to the forwards that were sent after the answered one. A
    /// forward that was sent before the answered one gets no more time.
    pub(super) fn lose_silent(&mut self, now: Instant) -> Vec<u64> {
        let newest_answered_sent_at = self.newest_answered_sent_at;
        let answered_at = self.answered_at;
        let timeout = LOST_AFTER * (1 << self.silences.min(2));
        let mut is_silent = false;
        let lost = self.lose(|forwarded| {
            if forwarded.last_sent < newest_answered_sent_at {
                return now.since(forwarded.last_sent) >= LOST_AFTER;
            }
            let is_lost = now.since(forwarded.last_sent.max(answered_at)) >= timeout;
            is_silent |= is_lost;
            is_lost
        });
        self.silences += u32::from(is_silent);
        lost
    }

    fn lose(&mut self, mut is_lost: impl FnMut(&Forwarded) -> bool) -> Vec<u64> {
        let mut lost = Vec::new();
        for (number, forwarded) in self.forwards.iter_mut().filter(|(_, forwarded)| !forwarded.is_lost) {
            if is_lost(forwarded) {
                forwarded.is_lost = true;
                self.bytes -= forwarded.bytes;
                lost.push(*number);
            }
        }
        lost
    }

    /// Forgets the lost forwards whose commands `are_done`.
    pub(super) fn forget_done(&mut self, are_done: impl Fn(RangeInclusive<u64>) -> bool) {
        self.forwards.retain(|_, forwarded| !(forwarded.is_lost && are_done(forwarded.commands.clone())));
    }

    /// Forgets the forwards of terms before `term`. Forwards have rising numbers, and their terms rise with them.
    pub(super) fn end_terms_before(&mut self, term: Term) {
        self.silences = 0;
        while let Some((&oldest, _)) = self.forwards.first_key_value().filter(|(_, oldest)| oldest.term < term) {
            self.forget(oldest);
        }
    }

    pub(super) fn clear(&mut self) {
        self.forwards.clear();
        self.bytes = 0;
    }

    pub(super) fn check(&self) -> Result<(), Broken> {
        let under_way = self.forwards.values().filter(|forwarded| !forwarded.is_lost).map(|forwarded| forwarded.bytes);
        let holds = self.forwards.len() > CHECKED_ITEMS_MAX || self.bytes == under_way.sum::<usize>();
        require(holds, "the forwards count the bytes that are under way")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forward_that_is_counted_twice_is_found() {
        let mut forwards = SentForwards::new(1);
        let number = forwards.send(Instant::ZERO, Term(1), 1..=1, 10);
        forwards.lose_all();
        forwards.send_again(Instant::ZERO, number);
        assert_eq!(forwards.check(), Ok(()));
        forwards.send_again(Instant::ZERO, number);
        assert!(forwards.check().is_err());
    }
}
