//! One group as a value: it takes what the node hands in, and passes the results of each part to the others.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use smallvec::SmallVec;

use super::commands::{self, FirstCommands, Origin, Proposals, ReceivedForwards, Registration};
use super::configuration::{self, Changes, Departure};
use super::leadership::{Abdication, LeadershipTransfers, Tenures, TransferStep};
use super::odd_nodes::OddNodes;
use super::questions::Reader;
use super::readiness;
use super::reads::Reads;
use super::snapshots::{Healing, KeptSnapshots, SnapshotReceiver, SnapshotSender};
use super::state::State;
use crate::context::Context;
use crate::coordination::{Client, Holder, LockRequest};
use crate::format::FORMAT_CONVERTED;
use crate::health::{Cause, Condition, Health, Problem, ProblemKind};
use crate::io::{Event, Lane, Output, RequestId, Role, Stage, Status};
use crate::machine::{Applied, CODEC_FENCED, Waiting};
use crate::mutants::mutant;
use crate::peers::links::Sender;
use crate::peers::message::{Change, ChangeRefusal, Forward, ForwardResponse, PROTOCOL_OF_LEARNERS, PeerMessage};
use crate::proposal::{Commands, Outcome, Refused};
use crate::raft::{self, LeaderInfo, Raft, ReadMark, RecoveredLog};
use crate::snapshots::Received;
use crate::storage::{Baseline, Fetched, LatentDamage, StorageError, Write};
use crate::time::earliest;
use crate::warnings::Subject;
use crate::{
    CommandId, GroupId, Index, Instant, LogId, LogTime, NodeId, Run, RunHeader, RunKind, Term, WallTime, WriteSeq,
};

/// One node's part in one Raft log. The group exists before its cluster has formed, so that requests can wait in it.
pub(crate) struct Group {
    state: State,
    proposals: Proposals,
    first_commands: FirstCommands,
    registration: Registration,
    odd_nodes: OddNodes,
    received: ReceivedForwards,
    locks: Client,
    reads: Reads,
    snapshots: KeptSnapshots,
    healing: Healing,
    sender: SnapshotSender,
    receiver: SnapshotReceiver,
    changes: Changes,
    tenures: Tenures,
    transfers: LeadershipTransfers,
    abdication: Abdication,
    health: Health,
}

/// A change in the group on which the node must act, before the group continues.
pub(crate) enum GroupEvent {
    LeaderChanged(Option<LeaderInfo>),
    ConfigurationChanged,
    /// An invariant of Raft is broken.
    Fatal(String),
}

/// The beginning and the end.
impl Group {
    /// `snapshots` are those in the storage.
    pub(crate) fn new(id: GroupId, cx: &Context, snapshots: Vec<Baseline>) -> Self {
        let consensus = cx.options().consensus.as_ref();
        let proposals = consensus.map(|consensus| consensus.proposals).unwrap_or_default();
        let election_timeout = consensus.map(|consensus| consensus.raft.election_timeout_max).unwrap_or_default();
        Group {
            state: State::new(id),
            proposals: Proposals::new(proposals, id, cx.first_number()),
            first_commands: FirstCommands::default(),
            registration: Registration::default(),
            odd_nodes: OddNodes::default(),
            received: ReceivedForwards::default(),
            locks: Client::new(cx.owner(), election_timeout),
            reads: Reads::new(proposals.leader_wait, cx.first_number()),
            snapshots: KeptSnapshots::new(snapshots),
            healing: Healing::default(),
            sender: SnapshotSender::new(id),
            receiver: SnapshotReceiver::default(),
            changes: Changes::default(),
            tenures: Tenures::default(),
            transfers: LeadershipTransfers::default(),
            abdication: Abdication::default(),
            health: Health::default(),
        }
    }

    /// Starts Raft with this log. The host needs [`Output::Restore`] before the first output of Raft.
    pub(crate) fn start(&mut self, cx: &Context, log: RecoveredLog, rng_seed: u64) -> Result<(), String> {
        let Some(consensus) = &cx.options().consensus else { return Ok(()) };
        self.state.applied = log.log.base().index;
        let raft = Raft::new(consensus.raft.clone(), cx.id(), self.state.id, log, rng_seed, cx.now());
        self.state.raft = Some(raft.map_err(|fatal| fatal.to_string())?);
        Ok(())
    }

    /// The log comes from an earlier process, which may have made promises.
    pub(crate) fn on_restarted(&mut self, now: Instant) {
        mutant!(PromiseForgottenAtStart skips self.state.feed(now, raft::Input::Restarted));
    }

    pub(crate) fn rename(&mut self, now: Instant, id: NodeId) {
        self.state.feed(now, raft::Input::Renamed(id));
    }

    /// Ends Raft. The group can be started again, and open requests wait for that.
    pub(crate) fn end(&mut self, now: Instant) -> Option<GroupEvent> {
        self.state.raft = None;
        self.health.on_raft_ended();
        self.state.leader.is_some().then(|| self.on_leader_changed(now, None))
    }

    /// Ends Raft for the rest of this process, and refuses all requests.
    pub(crate) fn fail(&mut self, cx: &mut Context, reason: String) {
        self.state.raft = None;
        self.health.on_raft_ended();
        self.state.leader = None;
        self.state.caught_up = None;
        self.health.on_leader_changed();
        self.end_commands(&Refused::Failed);
        self.reads.shut_down(&Refused::Failed);
        cx.event(Event::LeaderChanged(None));
        cx.event(Event::ConsensusStopped(reason.clone()));
        self.state.failure = Some(reason);
    }

    fn end_commands(&mut self, reason: &Refused) {
        self.first_commands.shut_down(&mut self.proposals, reason);
        self.proposals.shut_down(reason);
    }
}

/// Requests of the application.
impl Group {
    pub(crate) fn submit(&mut self, cx: &Context, request: RequestId, commands: Commands) {
        let origin = Origin::Application(request);
        if let Some(raft) = &mut self.state.raft {
            raft.on_own_command(cx.now());
        }
        let older = &self.state.builds.without_fences;
        let is_too_new = commands.kind().codec == CODEC_FENCED && !older.is_empty();
        match readiness::refusal(cx, &self.state).or_else(|| is_too_new.then(|| Refused::Unreadable(older.clone()))) {
            Some(refused) => self.proposals.refuse(origin, &commands, refused),
            None => self.first_commands.submit(cx, &mut self.proposals, origin, commands),
        }
    }

    pub(crate) fn raise_format(&mut self, cx: &mut Context, version: u32) {
        let leader = self.state.reachable_leader(cx).filter(|_| self.registration.is_announced());
        if let Some((leader, entry)) = leader.zip(self.state.builds.raising_entry(cx.id(), version)) {
            let run = Run::single(RunHeader::unplaced(self.state.id, RunKind::Machine, leader.term), entry.encode());
            let number = self.proposals.next_forward();
            self.forward(cx, leader.id, number, run);
        }
    }

    pub(crate) fn resubmit(&mut self, now: Instant, request: RequestId, id: CommandId) {
        self.proposals.resubmit(now, Origin::Application(request), id);
    }

    pub(crate) fn read(&mut self, cx: &mut Context, request: RequestId, by_lease: bool) {
        match self.refusal_unless_full(cx) {
            Some(refused) => cx.output(Output::ReadReady { request, index: Err(refused) }),
            None => self.reads.read(cx.now(), Reader::Application(request), by_lease),
        }
    }

    pub(crate) fn read_mark(&self, cx: &Context) -> ReadMark {
        let mut mark = self.raft().map(Raft::read_mark).unwrap_or_default();
        if mark.leased_until > cx.now() && self.refusal_unless_full(cx).is_some() {
            mark.leased_until = Instant::ZERO;
        }
        mark
    }

    pub(crate) fn acquire(&mut self, cx: &mut Context, waiter: u64, request: LockRequest) {
        match cx.is_stopping().then_some(Refused::ShuttingDown).or_else(|| readiness::refusal(cx, &self.state)) {
            Some(refused) => cx.output(Output::LockRefused { waiter, refused }),
            None => self.locks.holder.acquire(cx.now(), waiter, request),
        }
    }

    pub(crate) fn locks(&mut self) -> &mut Holder {
        &mut self.locks.holder
    }

    pub(crate) fn tenures(&mut self) -> &mut Tenures {
        &mut self.tenures
    }

    pub(crate) fn change(&mut self, cx: &mut Context, request: RequestId, change: Change) {
        self.changes.request(cx, &self.state, request, change);
    }

    pub(crate) fn leave(&mut self, cx: &Context, request: Option<RequestId>) {
        self.changes.leave(cx, &self.state, request);
    }

    pub(crate) fn drain(&mut self, request: RequestId) {
        self.transfers.drain(&self.state, request);
    }

    /// Reads and the renewals of locks continue although the disk of this node is full.
    fn refusal_unless_full(&self, cx: &Context) -> Option<Refused> {
        readiness::refusal(cx, &self.state).filter(|refused| *refused != Refused::Overloaded)
    }
}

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

    pub(crate) fn on_link_up(&mut self, now: Instant, peer: NodeId, protocol: u32) {
        self.health.look_now();
        self.state.feed(now, raft::Input::PeerConnected(peer));
        if protocol >= PROTOCOL_OF_LEARNERS {
            self.state.feed(now, raft::Input::PeerMayRest(peer));
        }
    }

    pub(crate) fn on_link_lost(&mut self, now: Instant, peer: NodeId) {
        self.health.look_now();
        self.state.feed(now, raft::Input::PeerDisconnected(peer));
        if self.state.is_led_by(peer) {
            self.state.feed(now, raft::Input::LeaderGone(peer));
            self.proposals.link_lost();
            self.reads.reset();
        }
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
    fn on_forward_response(&mut self, now: Instant, response: &ForwardResponse) {
        match response.kind {
            RunKind::Command => self.proposals.answered(now, response.number, response.outcome),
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

    pub(crate) fn on_verified(&mut self, damage: Option<LatentDamage>) {
        self.healing.found = damage;
        self.health.look_now();
    }

    /// `why` is `None` if the storage has space again.
    pub(crate) fn on_storage_full(&mut self, now: Instant, why: Option<String>) {
        self.state.full = why;
        self.health.look_now();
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
            // A machine that has just been registered knows nothing yet.
            state.told_durable = builds.has_disks.then_some(Index(0));
            state.awaits_base = builds.is_empty && cx.was_recovered();
            self.first_commands.on_builds(cx.id(), &builds);
            self.odd_nodes.on_builds(cx.now(), &builds);
            state.builds = builds;
        }
        state.feed(cx.now(), raft::Input::Applied(applied.through));
        self.tenures.on_applied(applied.opened);
        self.locks.on_machines(&applied.machines);
        if let Some(entries) = applied.unannounced {
            self.registration.on_unannounced(entries);
        }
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
        if let Some(term) = state.raft.as_ref().and_then(|raft| raft.term_at(state.applied)) {
            self.proposals.settle(term);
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

/// Time.
impl Group {
    pub(crate) fn set_wall_time(&mut self, cx: &mut Context, wall: WallTime) {
        if let Some(raft) = &mut self.state.raft {
            raft.set_wall_time(self.health.agree_on_date(cx, raft, wall));
        }
    }

    pub(crate) fn pretend_date(&mut self, wall: WallTime) {
        self.state.raft.iter_mut().for_each(|raft| raft.set_wall_time(wall));
    }

    pub(crate) fn skip_to(&mut self, now: Instant, time: LogTime) {
        self.state.raft.iter_mut().for_each(|raft| raft.skip_to(now, time));
    }

    pub(crate) fn poll_timeout(&self, cx: &Context) -> Option<Instant> {
        earliest([
            self.state.raft.as_ref().and_then(Raft::poll_timeout),
            self.state.next_tick(),
            self.proposals.poll_timeout(),
            self.first_commands.poll_timeout(),
            self.registration.poll_timeout(cx, &self.state, &self.proposals),
            self.locks.holder.poll_timeout(),
            self.reads.poll_timeout(),
            self.snapshots.poll_timeout(),
            self.changes.poll_timeout(cx, &self.state),
            self.tenures.poll_timeout(cx.now(), &self.state),
        ])
    }

    pub(crate) fn set_request_timeout(&mut self, now: Instant, timeout: Duration, leader_wait: Duration) {
        self.proposals.set_timeout(now, timeout, leader_wait);
        self.reads.set_leader_wait(now, leader_wait);
    }

    pub(crate) fn handle_timeout(&mut self, now: Instant) {
        self.state.feed(now, raft::Input::Timeout);
        self.proposals.handle_timeout(now);
        self.reads.handle_timeout(now);
        self.locks.holder.handle_timeout(now);
    }

    /// Returns true if it was time for that. Then the node must take the departures, and call [`Group::reconcile`].
    pub(crate) fn follow_up_changes(&mut self, cx: &mut Context) -> bool {
        self.changes.begin_reads(cx.now(), &mut self.reads);
        self.changes.follow_up(cx, &mut self.state, &mut self.transfers)
    }

    pub(crate) fn poll_departure(&mut self) -> Option<Departure> {
        self.changes.poll_departure()
    }

    pub(crate) fn reconcile(&mut self, cx: &Context) {
        self.changes.reconcile(cx, &mut self.state, &mut self.transfers);
    }

    /// Gives the log an entry for a deadline, and demands a snapshot if the storage needs one.
    pub(crate) fn look_after_log(&mut self, cx: &mut Context) {
        if self.state.next_tick().is_some_and(|at| at <= cx.now()) {
            self.state.tick(cx.now());
        }
        self.snapshots.handle_timeout(cx, &self.state);
    }
}

/// The end of a turn.
impl Group {
    /// Whether [`Group::poll_event`] has anything to do.
    pub(crate) fn has_work(&self) -> bool {
        self.raft().is_some_and(Raft::has_work)
    }

    /// Carries out the outputs of Raft, up to the next one that concerns the node.
    pub(crate) fn poll_event(&mut self, cx: &mut Context) -> Option<GroupEvent> {
        let group = self.state.id;
        loop {
            let raft = self.state.raft.as_mut()?;
            match raft.poll_output()? {
                raft::Output::Send { to, message } => {
                    let mut peers = SmallVec::<[NodeId; 4]>::from_slice(&[to]);
                    while let Some(peer) = raft.poll_copy(&message) {
                        peers.push(peer);
                    }
                    cx.send_to_each(&peers, lane_of(&message), &PeerMessage::Raft { group, message });
                }
                raft::Output::Write { seq, hard_state, begins_after, runs } => {
                    self.health.on_write(cx.now(), seq);
                    cx.outbox_mut().write_for_raft(Write {
                        seq,
                        group,
                        identity: None,
                        hard_state,
                        begins_after,
                        runs,
                    });
                }
                raft::Output::Fetch { first, last, bytes_max } => {
                    cx.output(Output::Fetch { group, first, last, bytes_max });
                }
                raft::Output::Apply(runs) => cx.output(Output::Apply(runs)),
                raft::Output::OfferSnapshot { to } => self.sender.offer(cx, &self.snapshots, to),
                raft::Output::ReadReady { id, index } => self.reads.on_confirmed(cx, &self.state, id, Some(index)),
                raft::Output::ReadFailed { id } => self.reads.on_confirmed(cx, &self.state, id, None),
                raft::Output::LeaderChanged(leader) => return Some(self.on_leader_changed(cx.now(), leader)),
                raft::Output::ConfigurationChanged => return Some(GroupEvent::ConfigurationChanged),
                raft::Output::Fatal(fatal) => return Some(GroupEvent::Fatal(fatal.to_string())),
            }
        }
    }

    /// All open requests must be repeated, because only the previous leader got them.
    fn on_leader_changed(&mut self, now: Instant, leader: Option<LeaderInfo>) -> GroupEvent {
        self.state.leader = leader;
        self.state.caught_up = None;
        self.changes.on_leader_changed(now);
        self.health.on_leader_changed();
        if let Some(leader) = leader.filter(|_| mutant!(EarlierCopyForgotten)) {
            self.proposals.settle(leader.term);
        }
        self.proposals.resume();
        self.reads.reset();
        self.registration.on_leader_changed();
        GroupEvent::LeaderChanged(leader)
    }

    /// Passes on lock events, outcomes and confirmed reads. Returns true if the locks have made new commands.
    pub(crate) fn give_answers(&mut self, cx: &mut Context) -> bool {
        while let Some(event) = self.locks.holder.poll_event() {
            cx.output(Output::Lock(event));
        }
        self.first_commands.release(cx, &self.state, &mut self.proposals);
        let mut has_commands = false;
        while let Some((number, proposal)) = self.locks.poll_proposal() {
            has_commands = true;
            // A stuck node would never learn of its grants. Without its renewals, its locks go to other nodes.
            let is_stuck = self.health.condition().has(Cause::ApplyStuck);
            match self.refusal_unless_full(cx).or(is_stuck.then_some(Refused::Overloaded)).map_or(proposal, Err) {
                Ok(proposal) => self.proposals.submit(cx.now(), Origin::Locks(number), proposal),
                Err(refused) => self.on_outcomes(cx, Origin::Locks(number), vec![Outcome::NotCommitted(refused)]),
            }
        }
        while let Some((origin, outcomes)) = self.proposals.poll_answer() {
            self.on_outcomes(cx, origin, outcomes);
        }
        self.reads.flush(cx.outbox_mut());
        while let Some((request, index)) = self.reads.poll_answer_for_change() {
            self.changes.on_read(cx.now(), request, index);
        }
        has_commands
    }

    fn on_outcomes(&mut self, cx: &mut Context, origin: Origin, outcomes: Vec<Outcome>) {
        match origin {
            Origin::Application(request) => {
                for outcome in &outcomes {
                    if let Outcome::NotCommitted(refused) = outcome {
                        self.health.recent.note_refusal(
                            cx.now(),
                            self.state.raft.as_ref(),
                            self.state.is_full(),
                            refused,
                        );
                    }
                }
                cx.output(Output::Submitted { request, outcomes });
            }
            Origin::Locks(first) => {
                for (number, outcome) in (first..).zip(outcomes) {
                    if let Some((waiter, refused)) = self.locks.on_outcome(cx.now(), number, outcome) {
                        cx.output(Output::LockRefused { waiter, refused });
                    }
                }
            }
        }
    }

    /// Sends everything that waits for the leader, or appends it if this node leads. Returns false if nothing went out.
    pub(crate) fn ask_leader(&mut self, cx: &mut Context) -> bool {
        self.state.judge_progress(cx.now());
        let Some(leader) = self.state.reachable_leader(cx) else { return false };
        let mut has_asked = false;
        while let Some((number, kind, payload)) = self.registration.poll_entry(cx, &self.state, &mut self.proposals) {
            let run = Run::single(RunHeader::unplaced(self.state.id, kind, leader.term), payload);
            self.forward(cx, leader.id, number, run);
            has_asked = true;
        }
        for (number, run) in self.proposals.runs_for(cx.now(), leader.term) {
            self.forward(cx, leader.id, number, run);
            has_asked = true;
        }
        self.reads.ask_leader(cx, &mut self.state, leader.id) || has_asked
    }

    fn forward(&mut self, cx: &mut Context, leader: NodeId, number: u64, run: Run) {
        let forward = Forward { run, number, answered_below: self.proposals.answered_below().min(number) };
        if let Some(response) = commands::forward(cx, &mut self.state, leader, forward) {
            self.on_forward_response(cx.now(), &response);
        }
    }

    pub(crate) fn keep_snapshot(&mut self, cx: &mut Context) {
        let now = cx.now();
        self.snapshots.maybe_keep(cx, &self.state, |index| self.sender.is_sending(index, now));
        if let Some(freed) = self.snapshots.maybe_free_log(cx, &mut self.state) {
            self.sender.forget_before(freed);
        }
    }

    /// Entries after the commit index may still be replaced, so they do not count.
    pub(crate) fn tell_durable(&mut self, cx: &mut Context) {
        let (Some(told), Some(raft)) = (&mut self.state.told_durable, &self.state.raft) else { return };
        let durable = raft.durable_index().min(raft.commit_index());
        if std::mem::replace(told, durable) < durable {
            cx.output(Output::Durable(durable));
        }
    }

    pub(crate) fn look_after_leadership(&mut self, cx: &mut Context) {
        let is_ending = cx.is_stopping() || self.transfers.is_under_way();
        self.observe(cx);
        // Leader tasks read the clock of their own node. A late clean-up is better than one that is years ahead.
        let may_begin = !self.health.condition().has(Cause::WrongDate) || mutant!(WrongDateLeads);
        self.tenures.update(cx, &mut self.state, may_begin, is_ending);
        self.abdication.consider(cx, &mut self.state, self.health.condition(), &mut self.transfers);
    }

    fn observe(&mut self, cx: &Context) {
        self.health.observe(cx.now(), &self.state.observation(cx, self.registration.is_announced()));
    }

    /// Returns true if the step has outputs. The node must take them, and call again.
    pub(crate) fn step_leadership_transfer(&mut self, cx: &mut Context) -> bool {
        if !self.transfers.has_work() {
            return false;
        }
        let step = self.transfers.step(cx, &mut self.state, &mut self.tenures);
        // The node now rests or has withdrawn, and must not win the election that follows.
        self.observe(cx);
        match step {
            TransferStep::None => return false,
            TransferStep::Taken => {}
            TransferStep::Failed { asker, successor } => {
                let reason = "it has not caught up within an election timeout".to_owned();
                let refusal = ChangeRefusal { reason, may_pass: false };
                self.changes.refuse(cx, &self.state, asker, Change::Lead(successor), refusal);
            }
        }
        true
    }

    /// Tells Raft how well this node is suited to lead. Returns true if that has changed.
    pub(crate) fn update_fitness(&mut self, cx: &Context) -> bool {
        let fitness = self.health.condition().fitness();
        let has_changed = self.raft().is_some_and(|raft| raft.fitness() != fitness);
        if has_changed {
            self.state.feed(cx.now(), raft::Input::Fitness(fitness));
        }
        has_changed
    }

    pub(crate) fn is_health_due(&self, cx: &Context) -> bool {
        self.health.is_due(cx.now(), || self.is_ready(cx))
    }

    pub(crate) fn judge_health(&mut self, cx: &mut Context) {
        self.healing.look(cx, &mut self.state, &mut self.snapshots);
        self.odd_nodes.correct_log(cx.now(), &mut self.state);
        if let Some(raft) = &mut self.state.raft {
            self.health.measure_paces(cx, raft, self.abdication.has_yielded(cx.now()));
        }
        self.locks.holder.allow_for(self.state.timeouts().delays.commit());
        let seen = self.state.observation(cx, self.registration.is_announced());
        self.health.look(cx, &seen, &self.odd_nodes.problems);
    }

    pub(crate) fn warn_of_problem(&mut self, cx: &mut Context, subject: Subject, problem: Problem) {
        cx.warn_of(subject, problem.to_string());
        self.health.recent.note(cx.now(), problem.kind, || problem.text);
    }
}

/// The steps of a stop, in their order.
impl Group {
    /// Refuses the waiters, and asks the application for the locks that it holds.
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

    pub(crate) fn change_before_stop(&self, cx: &Context) -> Option<Change> {
        configuration::change_before_stop(cx, &self.state)
    }

    pub(crate) fn give_vote_away(&mut self, cx: &Context, change: Change) {
        self.changes.give_vote_away(cx, &self.state, change);
    }

    pub(crate) fn is_giving_vote(&self) -> bool {
        self.changes.is_giving_vote()
    }

    /// Whether no command and no read waits for its outcome.
    pub(crate) fn is_idle(&self) -> bool {
        self.proposals.is_idle() && self.first_commands.poll_timeout().is_none() && self.reads.is_idle()
    }

    pub(crate) fn transfer_leadership_before_stop(&mut self, now: Instant) {
        if !self.transfers.begin(&self.state) {
            self.state.tick(now);
        }
    }

    pub(crate) fn is_transferring_leadership(&self) -> bool {
        self.transfers.is_under_way()
    }

    pub(crate) fn resign(&mut self, now: Instant) {
        self.state.feed(now, raft::Input::Resign { is_final: true });
    }

    /// Ends all open requests, and says what the next start needs.
    pub(crate) fn shut_down(&mut self, cx: &mut Context) {
        self.end_commands(&Refused::ShuttingDown);
        self.reads.shut_down(&Refused::ShuttingDown);
        self.changes.shut_down(cx, &self.state);
        configuration::needs_of_next_start(cx, &self.state).into_iter().for_each(|needs| cx.warn(needs));
    }
}

/// Questions.
impl Group {
    pub(crate) fn id(&self) -> GroupId {
        self.state.id
    }

    pub(crate) fn raft(&self) -> Option<&Raft> {
        self.state.raft.as_ref()
    }

    pub(crate) fn leader(&self) -> Option<LeaderInfo> {
        self.state.leader
    }

    pub(crate) fn condition(&self) -> Condition {
        self.health.condition()
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.state.failure.is_some()
    }

    pub(crate) fn has_caught_up(&self) -> bool {
        self.state.caught_up.is_some()
    }

    /// An entry after the founding proves that a leader was elected, so a majority has formed the cluster.
    pub(crate) fn has_had_a_leader(&self) -> bool {
        self.raft().is_some_and(|raft| raft.last().index > Index(1))
    }

    /// Whether this node has more than the founding of its cluster, or is about to get a snapshot.
    pub(crate) fn has_data(&self) -> bool {
        self.has_had_a_leader() || self.snapshots.newest().is_some() || self.receiver.is_receiving()
    }

    pub(crate) fn newest_snapshot(&self) -> Option<&Baseline> {
        self.snapshots.newest()
    }

    /// The version that a peer must read to follow the log of this node.
    pub(crate) fn format_needed(&self) -> u32 {
        if self.raft().is_some_and(Raft::has_postcard_entries) { FORMAT_CONVERTED } else { self.state.format.version() }
    }

    /// The node gives its `stage` if it is not for the group to say, and its latest report about `damage`.
    pub(crate) fn status(&self, cx: &Context, stage: Option<Stage>, damage: Option<Arc<str>>) -> Status {
        let raft = self.raft();
        Status {
            role: raft.map_or(Role::None, readiness::role_of),
            term: raft.map_or(Term(0), Raft::term),
            leader: self.state.leader,
            commit: raft.map_or(Index(0), Raft::commit_index),
            applied: self.state.applied,
            ready: self.is_ready(cx),
            stage: stage.unwrap_or_else(|| readiness::stage(cx, &self.state)),
            uuid: cx.uuid(),
            configured_at: raft.map(Raft::configured_at).unwrap_or_default(),
            outlook: self.changes.outlook(),
            receiving: self.receiver.progress(),
            damage: self.healing.report.clone().or(damage),
            condition: self.health.condition(),
            problems: self.health.problems(),
            tolerates: self.health.tolerates(),
            critical_zones: self.health.critical_zones(),
            leader_age: self.health.leader_age(),
            links: cx.links().echoes.health(),
        }
    }

    fn is_ready(&self, cx: &Context) -> bool {
        readiness::is_ready(cx, &self.state, self.registration.is_announced())
    }
}

fn lane_of(message: &raft::Message) -> Lane {
    match message {
        raft::Message::AppendEntries(append) if !append.runs.is_empty() => Lane::Log,
        // The successor needs all entries before it asks for votes.
        raft::Message::Resign(_) => Lane::Log,
        _ => Lane::Control,
    }
}
