//! The length of a leader's *tenure*: how long it may run the application's leader tasks after it has sent a heartbeat
//! that a quorum acknowledged (rule 27).
//!
//! The length grows with the round trips. The next leader must wait until the old tenure is over, and learns its length
//! from the log. So a greater length applies only once its entry is committed.

use std::time::Duration;

use crate::Index;

#[derive(Debug)]
pub(super) struct TenureLength {
    in_force: Duration,
    /// An uncommitted entry that states a greater length.
    announced: Option<(Index, Duration)>,
}

impl TenureLength {
    pub(super) fn new(needed: Duration) -> Self {
        TenureLength { in_force: needed, announced: None }
    }

    pub(super) fn in_force(&self) -> Duration {
        self.in_force
    }

    /// Returns a greater length if one is needed. The leader must state it in the entry at `next`.
    pub(super) fn announce(&mut self, needed: Duration, next: Index) -> Option<Duration> {
        // Ignore growth of up to one eighth. Otherwise jitter would fill the log with such entries.
        if self.announced.is_some() || needed <= self.in_force + self.in_force / 8 {
            return None;
        }
        self.announced = Some((next, needed));
        Some(needed)
    }

    pub(super) fn on_commit(&mut self, commit: Index) {
        if let Some((_, length)) = self.announced.take_if(|(index, _)| *index <= commit) {
            self.in_force = length;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::timeouts::{Delays, Timeouts};
    use crate::raft::Options;

    #[test]
    fn a_greater_length_counts_once_its_entry_is_committed() {
        let ms = Duration::from_millis;
        let needed = |round_trip| {
            Timeouts { delays: Delays { round_trip, ..Delays::default() }, ..Options::lan().timeouts() }.tenure()
        };
        let mut length = TenureLength::new(needed(ms(1)));
        assert_eq!(length.announce(needed(ms(85)), Index(7)), None);
        assert_eq!(length.announce(needed(ms(125)), Index(7)), Some(ms(600)));
        assert_eq!(length.announce(needed(ms(500)), Index(8)), None);
        length.on_commit(Index(6));
        assert_eq!(length.in_force(), ms(400));
        length.on_commit(Index(7));
        assert_eq!(length.in_force(), ms(600));
        assert_eq!(length.announce(needed(ms(1)), Index(8)), None);
        assert_eq!(length.announce(needed(ms(500)), Index(8)), Some(ms(2_100)));
    }
}
