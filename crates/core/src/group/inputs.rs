//! Passes the inputs of a group to the part that handles them: messages of peers, and results of the storage and of
//! the state machine host. The outputs follow at the end of the turn (`turn.rs`).

use bytes::Bytes;

use super::commands;
use super::group::Group;
use crate::context::Context;
use crate::health::Causes;
use crate::health::{Problem, ProblemKind};
use crate::io::warnings::Subject;
use crate::log::proposal::Refused;
use crate::log::snapshots::Received;
use crate::log::storage::{Baseline, Fetched, LatentDamage, StorageError};
use crate::machine::{Applied, Waiting};
use crate::peers::links::Sender;
use crate::raft;
use crate::wire::message::{ChangeRefusal, ForwardResponse, PeerMessage};
use crate::{Index, Instant, LogId, NodeId, RunKind, WriteSeq};

/// Messages and events of peers.
impl Group {
    /// Takes a message from a peer that has proved to be in the same cluster.
    pub(crate) fn on_message(&mut self, cx: &mut Context, sender: Sender, message: PeerMessage) {
        let from = sender.id;
        let state = &mut self.state;
        match message {
            PeerMessage::Raft { group, message } if group == state.id => {
                state.feed(cx.now(), raft::Input::Message { from, message });
            }
            PeerMessage::Forward(forward) if forward.run.group() == state.id => {
                commands::on_forward(cx, state, &mut self.received, sender, forward);
            }
            PeerMessage::ForwardResponse(response) if response.group == state.id => {
                self.on_forward_response(cx.now(), &response);
            }
            PeerMessage::ReadIndex { group, question } if group == state.id => {
                self.reads.on_question(cx, state, from, question);
            }
            PeerMessage::ReadIndexResponse { group, id, index } if group == state.id => {
                self.reads.answered(cx.now(), id, index)
            }
            PeerMessage::SnapshotOffer { group, baseline } if group == state.id => {
                self.receiver.on_offer(cx, state, from, baseline);
            }
            PeerMessage::SnapshotRequest { group, index, piece } if group == state.id => {
                self.sender.on_request(cx, state, from, index, piece);
            }
            PeerMessage::SnapshotPiece { group, index, piece, of, bytes } if group == state.id => {
                self.receiver.on_piece(cx, from, index, piece, of, bytes);
            }
            PeerMessage::Change { group, change } if group == state.id => {
                self.changes.on_request(cx, state, &mut self.transfers, from, change);
            }
            PeerMessage::ChangeRefused { group, change, reason, may_pass } if group == state.id => {
                self.changes.on_refused(cx, state, from, &change, &ChangeRefusal { reason, may_pass });
            }
            PeerMessage::Report(report) if report.group == state.id => self.health.on_report(cx.now(), from, report),
            _ => cx.count_drop("a message of an unknown group, or out of place on its link"),
        }
    }

    pub(crate) fn on_link_up(&mut self, now: Instant, peer: NodeId) {
        // The links affect the health of the cluster, so check it in this turn.
        self.health.poll_soon();
        self.state.feed(now, raft::Input::PeerConnected(peer));
    }

    pub(crate) fn on_link_lost(&mut self, now: Instant, peer: NodeId) {
        self.health.poll_soon();
        self.state.feed(now, raft::Input::PeerDisconnected(peer));
        if self.state.is_led_by(peer) {
            self.state.feed(now, raft::Input::LeaderGone(peer));
            // Unanswered commands and reads may be lost with the link, so both must be sent again.
            self.proposals.link_lost();
            self.reads.reset();
        }
    }

    pub(crate) fn remember_zone(&mut self, cx: &Context, peer: NodeId) {
        self.changes.last_zones.remember(cx, &self.state, peer);
    }

    pub(crate) fn set_host_causes(&mut self, causes: Causes) {
        self.health.host_causes = causes;
    }

    /// A new process of `peer` has greeted this node. Its log ends at `last`.
    pub(crate) fn on_peer_restarted(&mut self, now: Instant, peer: NodeId, last: LogId) {
        self.state.feed(now, raft::Input::PeerRestarted { peer, last });
    }

    /// A hint from gossip. It only shortens this node's own wait before an election.
    pub(crate) fn on_member_gone(&mut self, now: Instant, member: NodeId) {
        if self.state.is_led_by(member) {
            self.state.feed(now, raft::Input::LeaderGone(member));
        }
    }

    /// Handles the leader's answer to a forward. The leader may be this node.
    pub(super) fn on_forward_response(&mut self, now: Instant, response: &ForwardResponse) {
        match response.kind {
            RunKind::Command => self.proposals.answered(now, response.number, response.outcome),
            // All other forwards open a session, or announce a build.
            _ => self.registration.on_answer(response.number, response.outcome),
        }
    }
}

/// Results of the storage and the state machines.
impl Group {
    pub(crate) fn on_written(&mut self, now: Instant, seq: WriteSeq) {
        self.health.on_written(now, seq);
        self.state.feed(now, raft::Input::Written(seq));
    }

    pub(crate) fn on_fetched(&mut self, now: Instant, fetched: Fetched) {
        self.state.feed(now, raft::Input::Fetched(fetched));
    }

    /// The result of the storage's background check of its old files.
    pub(crate) fn on_verified(&mut self, damage: Option<LatentDamage>) {
        self.healing.found = damage;
        self.health.poll_soon();
    }

    /// `why` is `None` if the storage has space again.
    pub(crate) fn on_storage_full(&mut self, now: Instant, why: Option<String>) {
        self.state.full = why;
        self.health.poll_soon();
        self.snapshots.on_storage_changed(now, &self.state);
    }

    pub(crate) fn on_applied(&mut self, cx: &Context, applied: Applied) {
        let state = &mut self.state;
        state.applied = state.applied.max(applied.through);
        state.deadline = applied.deadline;
        state.format = applied.format;
        state.waiting = applied.waiting;
        state.has_disk_trouble = applied.has_disk_trouble;
        if let Some(builds) = applied.builds {
            // An on-disk state machine may just have been attached, so the durable index must be reported again.
            state.reported_durable = builds.has_disks.then_some(Index(0));
            // After a lost log, the first announcement chooses the offset of new ids and fencing tokens (rule 50).
            state.awaits_recovery_base = builds.is_empty && cx.may_follow_a_lost_log();
            self.first_commands.on_builds(cx.id(), &builds);
            self.incompatible_nodes.on_builds(cx.now(), &builds);
            state.builds = builds;
        }
        state.feed(cx.now(), raft::Input::Applied(applied.through));
        let earlier_tenure = applied.opened;
        self.tenures.on_applied(earlier_tenure);
        // The locks need the id of the built-in state machine, to which their commands go.
        self.locks.on_machines(&applied.machines);
        // The log does not say yet which commands of these state machines this build can read.
        if let Some(entries) = applied.unannounced {
            self.registration.on_unannounced(entries);
        }
        // A snapshot has replaced the entries in which the session of this process was closed.
        if applied.has_lost_session {
            self.proposals.lose_session();
        }
        self.proposals.on_outcomes(applied.outcomes);
        // Handle outcomes first, because they may belong to the previous session.
        if let Some(session) = applied.closed {
            self.proposals.closed(session);
        }
        if let Some(session) = applied.session {
            self.proposals.opened(session);
            self.registration.on_session_opened();
        }
        // Commands that went to earlier leaders and still have no outcome can now be sent again safely.
        if let Some(term) = state.raft.as_ref().and_then(|raft| raft.term_at(state.applied)) {
            self.proposals.on_term_applied(term);
        }
        if let Some(Waiting::Halted(_)) = state.waiting {
            // This process will never learn the other outcomes.
            self.end_commands(&Refused::Failed);
        }
    }

    pub(crate) fn on_snapshot_taken(&mut self, cx: &mut Context, taken: Result<Baseline, String>) {
        match taken {
            Ok(baseline) => self.snapshots.on_taken(&self.state, baseline),
            Err(reason) => {
                self.receiver.on_failed();
                self.snapshots.on_failed(cx.now(), &self.state);
                self.warn_of_problem(cx, Subject::Snapshot, Problem::new(ProblemKind::SnapshotFailed, reason));
            }
        }
    }

    pub(crate) fn on_loading_state(&mut self, is_loading: bool) {
        self.health.on_loading_state(is_loading);
    }

    pub(crate) fn on_snapshot_kept(&mut self, cx: &mut Context, baseline: Baseline) {
        self.health.recent.forget(ProblemKind::SnapshotFailed);
        self.receiver.on_kept(&baseline);
        self.snapshots.on_kept(cx, &mut self.state, baseline);
    }

    pub(crate) fn on_piece_read(
        &mut self,
        cx: &mut Context,
        to: NodeId,
        index: Index,
        piece: u64,
        read: Result<(Bytes, u64), StorageError>,
    ) {
        self.sender.on_piece_read(cx, &mut self.snapshots, to, index, piece, read);
    }

    pub(crate) fn on_piece_stored(&mut self, cx: &mut Context, index: Index, stored: Result<Received, String>) {
        self.receiver.on_stored(cx, &self.state, index, stored);
    }
}
