//! The group's part in a graceful shutdown. `node/stopping.rs` decides when each step is due.
//!
//! The node first ends its leader tasks and releases its locks. If the majority depends on its vote, it then lets the
//! leader promote a learner. At last it transfers the leadership, and fails the requests that are still open.

use super::configuration;
use super::group::Group;
use crate::Instant;
use crate::context::Context;
use crate::io::Output;
use crate::log::proposal::Refused;
use crate::raft;
use crate::wire::message::Change;

/// The steps of a stop, in their order.
impl Group {
    /// Refuses the open requests for locks, and asks the application to release the locks that it holds.
    pub(crate) fn stop_locks(&mut self, cx: &mut Context) {
        for waiter in self.locks.holder.stop(cx.now()) {
            cx.output(Output::LockRefused { waiter, refused: Refused::ShuttingDown });
        }
    }

    /// Returns false while leader tasks run or locks are held. Both get the same 3 s.
    pub(crate) fn end_work(&mut self, cx: &mut Context) -> bool {
        let has_ended_tenure = self.tenures.end(cx, &mut self.state);
        self.locks.holder.has_ended(cx.now()) && has_ended_tenure
    }

    /// The change of the voters that this node must ask for before it stops, if any.
    pub(crate) fn change_before_stop(&self, cx: &Context) -> Option<Change> {
        configuration::change_before_stop(cx, &self.state)
    }

    pub(crate) fn give_vote_away(&mut self, cx: &Context, change: Change) {
        self.changes.give_vote_away(cx, &self.state, change);
    }

    /// Whether this node still waits for the change of [`Group::give_vote_away`].
    pub(crate) fn is_giving_vote(&self) -> bool {
        self.changes.is_giving_vote()
    }

    /// Whether no command and no read waits for its outcome.
    pub(crate) fn is_idle(&self) -> bool {
        self.proposals.is_idle() && self.first_commands.poll_timeout().is_none() && self.reads.is_idle()
    }

    pub(crate) fn transfer_leadership_before_stop(&mut self, now: Instant) {
        if !self.transfers.begin(&self.state) {
            // No transfer is possible. An empty entry still records the log time, from which the next leader continues.
            self.state.tick(now);
        }
    }

    pub(crate) fn is_transferring_leadership(&self) -> bool {
        self.transfers.is_under_way()
    }

    pub(crate) fn resign(&mut self, now: Instant) {
        // With `is_final`, this node also never starts an election again.
        self.state.feed(now, raft::Input::Resign { is_final: true });
    }

    /// Ends all open requests. If the cluster has no majority after this stop, warns which nodes its next start needs.
    pub(crate) fn shut_down(&mut self, cx: &mut Context) {
        self.end_commands(&Refused::ShuttingDown);
        self.reads.shut_down(&Refused::ShuttingDown);
        self.changes.shut_down(cx, &self.state);
        configuration::next_start_warning(cx, &self.state).into_iter().for_each(|needs| cx.warn(needs));
    }
}
