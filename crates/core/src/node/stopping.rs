//! Decides which step of a graceful shutdown is due. `shutdown.rs` carries the steps out.
//!
//! 1. Wait until the leader tasks and the holders of locks have ended.
//! 2. If the majority depends on this voter, wait until the leader has promoted a learner.
//! 3. Wait for the outcomes of the open requests.
//! 4. Transfer the leadership, or at least resign.
//! 5. Wait until the writes are durable, the members have acknowledged the *goodbye* (the gossip that announces the
//!    stop), and the application's messages (`topics`) are sent.
//!
//! Each wait has a time limit, so that a hanging disk or peer cannot keep the process from ending.

use std::time::Duration;

use crate::Instant;
use crate::context::{Activity, Context};
use crate::group::Group;
use crate::io::Change;
use crate::peers::topics::Topics;

/// How long a stopping node waits for the outcomes of its application's requests before it gives up leadership.
const DRAIN_FOR: Duration = Duration::from_millis(1_000);
/// How long steps 3 to 5 may take together.
const STOP_WITHIN: Duration = Duration::from_millis(3_000);
/// The steps add up, and the driver ends the node by force after 5.5 s. So the waits of steps 2 and 3 end this long
/// after the beginning.
const WAITS_END_BY: Duration = Duration::from_millis(5_000);
/// The stop ends at this time in any case. The last 300 ms are for the resignation and the last writes.
const ENDS_BY: Duration = Duration::from_millis(5_300);

#[derive(Debug)]
pub(super) struct Stopping {
    began: Instant,
    /// [`DRAIN_FOR`] and [`STOP_WITHIN`] count from this time: the end of steps 1 and 2.
    waits_from: Instant,
    has_tried_transfer: bool,
    /// Step 2 was repeated after a failed leadership transfer.
    has_asked_again: bool,
    has_resigned: bool,
}

pub(super) enum StopStep {
    GiveVoteAway(Change),
    TransferLeadership,
    Resign,
    End,
}

impl Stopping {
    pub(super) fn new(now: Instant, group: &Group) -> Self {
        Stopping {
            began: now,
            waits_from: now,
            has_tried_transfer: false,
            has_asked_again: false,
            has_resigned: group.raft().is_none(),
        }
    }

    pub(super) fn deadline(&self, now: Instant) -> Instant {
        if self.drain_deadline() > now { self.drain_deadline() } else { self.end() }
    }

    fn drain_deadline(&self) -> Instant {
        (self.waits_from + DRAIN_FOR).min(self.began + WAITS_END_BY)
    }

    fn end(&self) -> Instant {
        (self.waits_from + STOP_WITHIN).min(self.began + ENDS_BY)
    }

    /// The step that the node must take before it asks again. `None`: it must wait.
    pub(super) fn next_step(
        &mut self,
        cx: &mut Context,
        group: &Group,
        topics: &Topics,
        has_ended_work: bool,
    ) -> Option<StopStep> {
        if has_ended_work && cx.activity() == Activity::FinishingWork {
            cx.set_activity(Activity::Stopping);
            if let Some(change) = group.change_before_stop(cx) {
                return Some(StopStep::GiveVoteAway(change));
            }
        }
        if !has_ended_work || group.is_giving_vote() && cx.now() < self.began + WAITS_END_BY {
            // Step 1 or 2 is still under way, so the time for the later steps has not begun.
            self.waits_from = cx.now();
            return None;
        }
        let has_waited = cx.now() >= self.drain_deadline();
        if !self.has_tried_transfer && (group.is_idle() || has_waited) {
            self.has_tried_transfer = true;
            return Some(StopStep::TransferLeadership);
        }
        if self.has_tried_transfer && !self.has_resigned && !group.is_transferring_leadership() {
            // The other voters may have begun to stop, too. Then only this leader can move their votes without a pause.
            let still_leads = group.leader().is_some_and(|leader| leader.id == cx.id());
            if still_leads
                && !self.has_asked_again
                && let Some(change) = group.change_before_stop(cx)
            {
                self.has_asked_again = true;
                self.has_tried_transfer = false;
                return Some(StopStep::GiveVoteAway(change));
            }
            self.has_resigned = true;
            return Some(StopStep::Resign);
        }
        let has_sent_all = topics.is_idle() || has_waited;
        let is_done =
            self.has_resigned && !cx.membership().awaits_goodbye() && has_sent_all && !cx.outbox().is_writing();
        (is_done || cx.now() >= self.end()).then_some(StopStep::End)
    }
}
