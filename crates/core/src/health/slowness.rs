//! Decides whether this node is much slower than a quorum of the others (rule 58).
//!
//! A node estimates its write latency as the sum of its disk latency, one network round trip, and its waits for a CPU
//! (`pace`). It compares the result with the latency at which the other voters could commit without it: with three
//! voters, that of the slower of the other two.
//!
//! The verdict moves the leadership, SQL writes and jobs. That changes the load, and so the next measurements.
//! Hysteresis keeps it from flapping: it ends at a lower limit than it begins, and each change must first last for
//! seconds.
//!
//! If a slow leader is fast again within 30 s after it has transferred the leadership, the load of leading may have
//! made it slow. In that case, no slow leader chooses that node as its successor for an hour, so the leadership does
//! not keep circulating under high load (`group/leadership/step_down.rs`).

use std::time::Duration;

use crate::Instant;

#[derive(Debug, Default)]
pub(crate) struct SlownessDetector {
    is_slow: bool,
    /// Since when the figures have contradicted the verdict.
    contradicted_since: Option<Instant>,
    /// When the figures last exceeded the upper limit.
    seemed_slow: Instant,
}

impl SlownessDetector {
    /// Returns the verdict. A write costs `own` on this node, and `others` on the quickest quorum without it. `timeout`
    /// is the longest election timeout.
    pub(crate) fn judge(&mut self, now: Instant, timeout: Duration, own: Duration, others: Option<Duration>) -> bool {
        let Some(others) = others else {
            // The others need this node, so it cannot leave any work to them.
            return self.decide(false);
        };
        // A factor alone would make 1 ms slow beside 0.2 ms, which no user notices. The margins are 50 and 25 ms.
        let exceeds = |factor: u32, margin: Duration| own >= (others * factor).max(others + margin);
        // The upper limit is four times the cost of the others, and the lower limit three times.
        let seems_slow = exceeds(4, timeout / 8);
        let seems_quick = !exceeds(3, timeout / 16);
        // A node that stays between the limits for this long counts as quick again.
        let fades = timeout * if self.is_slow { EVIDENCE_COUNTS_TIMEOUTS } else { SUSPICION_TIMEOUTS };
        if seems_slow {
            self.seemed_slow = now;
        } else if !seems_quick && now.since(self.seemed_slow) < fades {
            // Between the limits, nothing changes. But one bad moment must not mark a node whose usual place is there.
            return self.is_slow;
        }
        // The figures contradict the verdict, but not for long enough yet.
        if seems_slow != self.is_slow
            && now.since(*self.contradicted_since.get_or_insert(now)) < timeout * LASTS_TIMEOUTS
        {
            return self.is_slow;
        }
        self.decide(seems_slow)
    }

    fn decide(&mut self, is_slow: bool) -> bool {
        self.contradicted_since = None;
        self.is_slow = is_slow;
        is_slow
    }
}

// These times are multiples of the longest election timeout, by default 400 ms.
/// A verdict changes only after its reason has lasted this long. The figures of the peers are up to 1 s older than our
/// own, so a load that slows all nodes at once looks like our fault at first.
const LASTS_TIMEOUTS: u32 = 8;
/// A node that is not slow yet stops being suspected after this time below the upper limit.
const SUSPICION_TIMEOUTS: u32 = 3;
/// A slow moment counts against a node for at most this time.
pub(crate) const EVIDENCE_COUNTS_TIMEOUTS: u32 = 25;
