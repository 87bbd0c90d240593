//! Decides when an unhealthy leader transfers the leadership by itself, for example because its disk is full or slow.
//!
//! The column "may lead" in `health/condition.rs` says which causes call for that. Each transfer interrupts the writes,
//! and the next leader may do no better. So a cause must last, a suitable successor must exist, and attempts are rare.

use std::time::Duration;

use super::successor;
use super::transfer::LeadershipTransfers;
use crate::Instant;
use crate::base::mutants::mutant;
use crate::base::situations::{Situation, sometimes};
use crate::context::Context;
use crate::group::state::State;
use crate::health::{Cause, Condition, Leads};
use crate::raft::Raft;

#[derive(Debug, Default)]
pub(crate) struct StepDownPolicy {
    /// Since when this node has been unable to lead.
    unable_since: Option<Instant>,
    /// When this node last began a transfer because it was slow.
    yielded_at: Option<Instant>,
    /// The earliest time for the next transfer because of a wrong date.
    next_for_date: Instant,
}

impl StepDownPolicy {
    /// Begins a transfer if the condition of this node calls for one.
    pub(crate) fn consider(
        &mut self,
        cx: &mut Context,
        state: &mut State,
        condition: Condition,
        transfers: &mut LeadershipTransfers,
    ) {
        let Some(raft) = &state.raft else { return };
        // With a cause that forbids leading (`Leads::No`), any voter that can take over will do as the successor.
        if let Some(cause) = self.lasting_inability(cx.now(), raft, condition) {
            // A leader with a full disk still serves reads. So it leaves only if the others can commit without it.
            // Otherwise its successor might not even commit its first entry.
            let can_go = if state.is_full() { raft.is_dispensable() } else { raft.has_successor() };
            // `Resting` is the cooldown after this node's last attempt.
            if can_go && !condition.has(Cause::Resting) {
                sometimes(Situation::UnfitLeaderHandedOver);
                state.stepped_down_at = Some(cx.now());
                transfers.begin(state);
                warn_of_transfer(cx, cause);
            }
        }
        // With these causes, a transfer helps only if the successor is better in the same respect.
        match condition.causes_with(Leads::UnlessBetter).next() {
            None => {}
            Some(_) if transfers.is_under_way() => {}
            Some(Cause::WrongDate) => self.yield_to_right_date(cx, raft, transfers),
            Some(_) => self.yield_to_quicker(cx, state, transfers),
        }
    }

    /// Whether this node has lately transferred the leadership because it was slow, and was slow only while it led. No
    /// other slow leader then chooses it, so the leadership does not go round in a circle if the load makes each leader
    /// slow.
    pub(crate) fn has_yielded(&self, now: Instant) -> bool {
        self.yielded_at.is_some_and(|at| now < at + YIELDED_FOR) && !mutant!(YieldForgotten)
    }

    /// A cause that has kept this node from leading for an election timeout. Shorter trouble costs less than a
    /// transfer.
    fn lasting_inability(&mut self, now: Instant, raft: &Raft, condition: Condition) -> Option<Cause> {
        let cause = condition.causes_with(Leads::No).find(|cause| *cause != Cause::DiskStuck);
        self.unable_since = if cause.is_some() { self.unable_since.or(Some(now)) } else { None };
        if self.unable_since.is_some_and(|since| now.since(since) >= raft.timeouts().election_max) {
            return cause;
        }
        // `DiskStuck` needs no further wait, because it is only reported after an election timeout.
        condition.causes_with(Leads::No).find(|cause| *cause == Cause::DiskStuck)
    }

    fn yield_to_right_date(&mut self, cx: &mut Context, raft: &Raft, transfers: &mut LeadershipTransfers) {
        mutant!(WrongDateLeads => return);
        if cx.now() >= self.next_for_date
            && let Some(successor) = successor::with_right_date(cx, raft)
        {
            self.next_for_date = cx.now() + raft.timeouts().between_transfers();
            // The usual check would refuse a slow or drained successor, which is still better than a wrong date.
            transfers.begin_unchecked(raft, cx.id(), successor);
            warn_of_transfer(cx, Cause::WrongDate);
        }
    }

    fn yield_to_quicker(&mut self, cx: &mut Context, state: &State, transfers: &mut LeadershipTransfers) {
        if self.yielded_at.is_some_and(|at| cx.now() < at + YIELD_AGAIN_AFTER) || mutant!(SlowLeaderStays) {
            return;
        }
        if !state.leads() {
            // This node is still slow, so the leadership was not the cause.
            self.yielded_at = None;
        } else if let Some(successor) = state.raft.as_ref().and_then(|raft| successor::much_quicker(cx, raft))
            && transfers.begin_for(cx, state, cx.id(), successor).is_ok()
        {
            self.yielded_at = Some(cx.now());
            warn_of_transfer(cx, Cause::Slow);
        }
    }
}

fn warn_of_transfer(cx: &mut Context, cause: Cause) {
    let reason = match cause {
        Cause::StorageFull => "its storage is full",
        Cause::Halted => "a state machine has halted",
        Cause::ApplyStuck => "it has stopped applying commands",
        Cause::DiskStuck => "its disk is much slower than those of the other voters",
        Cause::Damaged => "one of its old files is damaged",
        Cause::WrongDate => "its clock differs from those of most voters",
        // The node is slow. The text blames its disk, its processor or its links.
        _ => &cx.links().echoes.own.slowest_part(),
    };
    cx.warn(format!("this node hands the leadership over, because {reason}"));
}

/// After a transfer because of slowness, other slow leaders do not choose this node for this time.
const YIELDED_FOR: Duration = Duration::from_secs(3_600);
/// Long enough for the verdict `Slow` to end, if the leadership was its cause.
const YIELD_AGAIN_AFTER: Duration = Duration::from_secs(30);
