//! Lease reads (thesis 6.4.1, rule 27): the leader confirms a read by its clock instead of a round of messages.
//!
//! Each answer of a voter promises that it will help to elect no other leader for some time. The promise began after
//! the leader sent the round. While the promises of a quorum last, no other leader can exist. Only the leader's
//! own resignation ends them early.

use std::time::Duration;

use super::leader::Leader;
use super::state::State;
use crate::base::mutants::mutant;
use crate::log::quorum;
use crate::{Index, Instant, NodeId};

const MILLION: u32 = 1_000_000;

impl Leader {
    /// The index for a read, if this leader has a lease at `now`.
    pub(super) fn leased_index(&self, state: &State, now: Instant) -> Option<Index> {
        // Before its first commit, a leader may not know everything that is committed.
        let has_committed_noop = state.commit() >= self.noop_index || mutant!(LeaseBeforeOwnCommit);
        (has_committed_noop && now < self.leased_until(state)).then(|| state.commit())
    }

    /// The end of the lease: until this time, a quorum has promised not to vote for another node.
    pub(super) fn leased_until(&self, state: &State) -> Instant {
        if state.options.lease_drift.is_none() {
            return Instant::ZERO;
        }
        // The latest time that the promises of a quorum reach. The leader's own promise lasts as long as it leads.
        quorum::highest(state.log.configuration(), |id: NodeId| {
            if id == state.id || mutant!(LeaseWithoutEnd) {
                return Instant::from_micros(u64::MAX);
            }
            self.peers.get(&id).map_or(Instant::ZERO, |peer| peer.promised_until)
        })
    }
}

/// How long a promise certainly lasts by the leader's clock, even if that is slow and the voter's is fast. `drift` is
/// the largest error of a clock, in parts per million.
pub(super) fn safe_duration(promise: Duration, drift: u32) -> Duration {
    let drift = if mutant!(LeaseWithoutDrift) { 0 } else { drift };
    // A margin of one eighth allows for clocks with a coarse resolution.
    (promise - promise / 8) * (MILLION - drift) / (MILLION + drift)
}
