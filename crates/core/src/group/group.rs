//! The [`Group`]: one node's part in a Raft log, with the commands, reads, locks and snapshots that depend on it.
//!
//! This file has its parts, its start and end, the requests of the application, and its status. `inputs.rs`, `turn.rs`
//! and `shutdown.rs` have the other methods.

use std::sync::Arc;

use super::commands::{FirstCommands, Origin, Proposals, ReceivedForwards, Registration};
use super::configuration::Changes;
use super::incompatible_nodes::IncompatibleNodes;
use super::leadership::{LeadershipTransfers, StepDownPolicy, Tenures};
use super::monitor::Health;
use super::questions::Reader;
use super::readiness;
use super::reads::Reads;
use super::snapshots::{DamageHealer, KeptSnapshots, SnapshotReceiver, SnapshotSender};
use super::state::State;
use crate::base::invariant::Broken;
use crate::base::mutants::mutant;
use crate::context::Context;
use crate::coordination::{Client, Holder, LockRequest};
use crate::health::Condition;
use crate::io::{Event, Output, RequestId, Role, Stage, Status};
use crate::log::proposal::{Commands, Refused};
use crate::log::storage::Baseline;
use crate::machine::CODEC_FENCED;
use crate::raft::{self, LeaderInfo, Raft, ReadMark, RecoveredLog};
use crate::wire::message::Change;
use crate::{CommandId, GroupId, Index, Instant, NodeId, Run, RunHeader, RunKind, Term};

/// One node's part in one Raft log. The group exists before its cluster has formed, so that requests can wait in it.
pub(crate) struct Group {
    pub(super) state: State,
    /// The commands of this process that have no outcome yet.
    pub(super) proposals: Proposals,
    /// Commands that wait until the other nodes have attached their state machine.
    pub(super) first_commands: FirstCommands,
    /// Opens the session of this process, and announces which commands its build can read.
    pub(super) registration: Registration,
    pub(super) incompatible_nodes: IncompatibleNodes,
    /// As leader: the answers to commands from peers, so that a repeated message is not appended twice.
    pub(super) received: ReceivedForwards,
    pub(super) locks: Client,
    pub(super) reads: Reads,
    pub(super) snapshots: KeptSnapshots,
    /// Replaces corrupt files by a new snapshot.
    pub(super) healing: DamageHealer,
    pub(super) sender: SnapshotSender,
    pub(super) receiver: SnapshotReceiver,
    /// Changes of the voters and learners.
    pub(super) changes: Changes,
    /// Decides when this node may run leader tasks.
    pub(super) tenures: Tenures,
    pub(super) transfers: LeadershipTransfers,
    pub(super) step_down: StepDownPolicy,
    pub(super) health: Health,
}

/// A change in the group on which the node must act, before the group continues.
pub(crate) enum GroupEvent {
    LeaderChanged(Option<LeaderInfo>),
    ConfigurationChanged,
    /// An invariant of Raft is broken.
    Fatal(String),
}

/// Start and end.
impl Group {
    /// `snapshots` are those in the storage.
    pub(crate) fn new(id: GroupId, cx: &Context, snapshots: Vec<Baseline>) -> Self {
        let consensus = cx.options().consensus.as_ref();
        let proposals = consensus.map(|consensus| consensus.proposals).unwrap_or_default();
        let election_timeout = consensus.map(|consensus| consensus.raft.election_timeout_max).unwrap_or_default();
        Group {
            state: State::new(id),
            proposals: Proposals::new(proposals, id, cx.first_request_number()),
            first_commands: FirstCommands::default(),
            registration: Registration::default(),
            incompatible_nodes: IncompatibleNodes::default(),
            received: ReceivedForwards::default(),
            locks: Client::new(cx.owner(), election_timeout),
            reads: Reads::new(proposals.leader_wait, cx.first_request_number()),
            snapshots: KeptSnapshots::new(snapshots),
            healing: DamageHealer::default(),
            sender: SnapshotSender::new(id),
            receiver: SnapshotReceiver::default(),
            changes: Changes::default(),
            tenures: Tenures::default(),
            transfers: LeadershipTransfers::default(),
            step_down: StepDownPolicy::default(),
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

    /// The log comes from an earlier process, which may have promised a leader not to vote for others for a while.
    pub(crate) fn on_restarted(&mut self, now: Instant) {
        mutant!(PromiseForgottenAtStart skips self.state.feed(now, raft::Input::Restarted));
    }

    /// Continues with the same log under a new node id.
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
        self.state.caught_up_at = None;
        self.health.on_leader_changed();
        self.end_commands(&Refused::Failed);
        self.reads.shut_down(&Refused::Failed);
        cx.event(Event::LeaderChanged(None));
        cx.event(Event::ConsensusStopped(reason.clone()));
        self.state.failure = Some(reason);
    }

    pub(super) fn end_commands(&mut self, reason: &Refused) {
        self.first_commands.shut_down(&mut self.proposals, reason);
        self.proposals.shut_down(reason);
    }
}

/// Requests of the application.
impl Group {
    pub(crate) fn submit(&mut self, cx: &Context, request: RequestId, commands: Commands) {
        let origin = Origin::Application(request);
        if let Some(raft) = &mut self.state.raft {
            // A leader then lets a new commit index wait briefly, because the next command may carry it to the peers.
            raft.on_own_command(cx.now());
        }
        // A command through a hold carries a fencing token, which older releases cannot decode.
        let older_nodes = &self.state.builds.without_fences;
        let is_too_new = commands.kind().codec == CODEC_FENCED && !older_nodes.is_empty();
        let unreadable = || if is_too_new { Some(Refused::Unreadable(older_nodes.clone())) } else { None };
        match readiness::refusal(cx, &self.state).or_else(unreadable) {
            Some(refused) => self.proposals.refuse(origin, &commands, refused),
            None => self.first_commands.submit(cx, &mut self.proposals, origin, commands),
        }
    }

    /// Asks the leader to raise the format version of the log, if all nodes can read it.
    pub(crate) fn raise_format(&mut self, cx: &mut Context, version: u32) {
        // The request is a copy of this node's announcement of its build, so the log must have that one first.
        if !self.registration.is_announced() {
            return;
        }
        let leader = self.state.reachable_leader(cx);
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

    /// The facts by which the driver can serve reads without the event loop. A node that refuses reads offers no lease.
    pub(crate) fn read_mark(&self, cx: &Context) -> ReadMark {
        let mut mark = self.raft().map(Raft::read_mark).unwrap_or_default();
        if mark.leased_until > cx.now() && self.refusal_unless_full(cx).is_some() {
            mark.leased_until = Instant::ZERO;
        }
        mark
    }

    /// Asks for a lock. `waiter` identifies this request.
    pub(crate) fn acquire(&mut self, cx: &mut Context, waiter: u64, request: LockRequest) {
        let refusal = if cx.is_stopping() { Some(Refused::ShuttingDown) } else { readiness::refusal(cx, &self.state) };
        match refusal {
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

    /// Gives up the leadership, because an operator takes this node out of service.
    pub(crate) fn drain(&mut self, request: RequestId) {
        self.transfers.drain(&self.state, request);
    }

    /// Reads and the renewals of locks continue although the disk of this node is full.
    pub(super) fn refusal_unless_full(&self, cx: &Context) -> Option<Refused> {
        readiness::refusal(cx, &self.state).filter(|refused| *refused != Refused::Overloaded)
    }
}

/// Status.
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

    /// Raft checks its own invariants.
    pub(crate) fn check(&self) -> Result<(), Broken> {
        self.proposals.check()
    }

    pub(crate) fn has_caught_up(&self) -> bool {
        self.state.caught_up_at.is_some()
    }

    /// An entry after the first configuration proves that a leader was elected, so a majority has formed the cluster.
    pub(crate) fn has_had_a_leader(&self) -> bool {
        self.raft().is_some_and(|raft| raft.last().index > Index(1))
    }

    /// Whether this node has more than the first configuration of its cluster, or is about to get a snapshot.
    pub(crate) fn has_data(&self) -> bool {
        self.has_had_a_leader() || self.snapshots.newest().is_some() || self.receiver.is_receiving()
    }

    pub(crate) fn newest_snapshot(&self) -> Option<&Baseline> {
        self.snapshots.newest()
    }

    /// The node passes a `stage` that overrides the group's own, for example during bootstrap, and its latest report
    /// about `damage`.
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

    pub(super) fn is_ready(&self, cx: &Context) -> bool {
        readiness::is_ready(cx, &self.state, self.registration.is_announced())
    }
}
