//! Reduces the heartbeats to an idle learner to one per second. Such a learner is said to *rest*.
//!
//! Frequent heartbeats make elections quick, and a learner takes no part in them. Entries and commits still reach it at
//! once, and so does the first message of a new leader.
//!
//! In each second, the leader sends heartbeats at the full rate until the learner has answered one. So a lost message
//! does not cost a whole second. For the remainder, the leader assumes that the learner is in contact, and no other
//! timeout needs a special case. The assumption may be wrong, so a learner must answer a fresh heartbeat before it is
//! promoted to a voter.

use crate::base::timeouts::{LEARNER_REST, Timeouts};
use crate::{Index, Instant};

/// Whether one peer is resting, as its leader sees it.
#[derive(Debug, Default)]
pub(super) struct LearnerRest {
    period: Option<Period>,
    /// The peer does not get the present heartbeat.
    pub(super) is_skipped: bool,
    /// The silence of the peer counts only from this time.
    pub(super) excused_until: Instant,
}

/// One second of rest. It ends early if the commit index changes.
#[derive(Clone, Copy, Debug)]
struct Period {
    /// The answer to this round proves that the peer knows `commit`.
    round: u64,
    commit: Index,
    until: Instant,
}

impl LearnerRest {
    /// A heartbeat begins `round`, and the peer has `answered` an earlier one. It has all entries up to `commit`.
    pub(super) fn on_heartbeat(&mut self, now: Instant, round: u64, answered: u64, commit: Index, timeouts: &Timeouts) {
        self.period.take_if(|period| period.commit != commit || period.until <= now);
        let period = self.period.get_or_insert(Period { round, commit, until: now + LEARNER_REST });
        self.is_skipped = answered >= period.round;
        if self.is_skipped {
            // Count the skipped heartbeat as answered, at the time when the farthest peer's answer would arrive.
            self.excused_until = now + timeouts.last_answer();
        }
    }

    pub(super) fn end(&mut self) {
        self.period = None;
        self.is_skipped = false;
    }
}
