//! Requests between nodes: those of peers to this node, and those of this node to the leader.

use super::bootstrap;
use super::changes::Refusal;
use super::forwards::Known;
use super::io::{Lane, LeaderInfo};
use super::links::Sender;
use super::message::{Forward, ForwardOutcome, ForwardResponse, PeerMessage};
use super::node::{Asked, Node};
use super::reads::Asker;
use crate::machine::{BUILT_IN, MachineEntry, REGISTERS_WITHIN, ReadableCommands, SessionEntry};
use crate::mutants::mutant;
use crate::raft::{self, ProposeError, Raft, ReadId};
use crate::situations::{Situation, sometimes};
use crate::swim::NAME_BYTES_MAX;
use crate::{Index, Instant, NodeId, Run, RunHeader, RunKind};

impl Node {
    pub(super) fn on_peer_message(&mut self, sender: Sender, message: PeerMessage) {
        let from = sender.id;
        if let PeerMessage::Bootstrap(message) = message {
            let (had_leader, has_leader) = (self.has_had_a_leader(), self.leader.is_some());
            if let Some(bootstrap) = &mut self.bootstrap {
                bootstrap.set_has_leader(has_leader);
                if had_leader {
                    bootstrap.handle(self.now, bootstrap::Input::MajorityFormed);
                }
                bootstrap.handle(self.now, bootstrap::Input::Message { from, message });
            }
            return;
        }
        // Applications also talk without consensus, and before their cluster has formed.
        let is_foreign = sender.uuid.zip(self.uuid()).is_some_and(|(theirs, ours)| theirs != ours);
        if !is_foreign && let PeerMessage::Piece(piece) = message {
            return self.feed_messages(|messages, links| messages.on_piece(from, piece, links));
        }
        // All other messages belong to a cluster. Take them only from peers that have proved to be in the same cluster.
        let has_proven = sender.uuid.is_some() && sender.uuid == self.uuid() || mutant!(UuidNotCompared);
        if self.raft.is_none() || !has_proven {
            sometimes(Situation::UnprovenDropped);
            self.count_drop("a message of a peer that has not proven this cluster");
            return;
        }
        if self.is_being_renamed() || self.processes.is_superseded(sender) {
            return self.count_drop("a message from an outdated process, or to one");
        }
        match message {
            PeerMessage::Raft { group, message } if group == self.group => {
                self.feed_raft(raft::Input::Message { from, message });
            }
            PeerMessage::Forward(forward) if forward.run.group() == self.group => self.on_forward(sender, forward),
            PeerMessage::ForwardResponse(response) if response.group == self.group => self.on_forwarded(&response),
            PeerMessage::ReadIndex { group, id, by_lease } if group == self.group => {
                let asked = self.reads.confirm(Asker::Peer(from, id));
                let taken = asked.is_some_and(|asked| self.start_read(asked, by_lease));
                if !taken {
                    sometimes(Situation::ReadAskedElsewhere);
                    self.answer_read(from, id, None);
                }
            }
            PeerMessage::ReadIndexResponse { group, id, index } if group == self.group => {
                self.reads.answered(id, index);
            }
            PeerMessage::SnapshotOffer { group, baseline } if group == self.group => {
                self.on_snapshot_offer(from, baseline);
            }
            PeerMessage::SnapshotRequest { group, index, piece } if group == self.group => {
                self.on_snapshot_request(from, index, piece);
            }
            PeerMessage::SnapshotPiece { group, index, piece, of, bytes } if group == self.group => {
                self.on_snapshot_piece(from, index, piece, of, bytes);
            }
            PeerMessage::Change { group, change } if group == self.group => self.on_change(from, change),
            PeerMessage::ChangeRefused { group, change, reason, may_pass } if group == self.group => {
                self.on_change_refused(from, &change, &Refusal { reason, may_pass });
            }
            PeerMessage::Report(report) if report.group == self.group => self.on_report(from, report),
            _ => self.count_drop("a message of an unknown group, or out of place on its link"),
        }
    }

    /// Handles a forward: a peer's entries for the leader. They are appended at most once, and only in their term.
    fn on_forward(&mut self, sender: Sender, forward: Forward) {
        let Sender { id: from, generation, nonce, .. } = sender;
        let kind = forward.run.kind();
        self.forwards.forget_absent(|| {
            // Also keep the answers to configured nodes without a link, because they repeat their forwards later.
            let configured = self.raft.iter().flat_map(|raft| raft.configuration().nodes());
            configured.map(|node| node.id).chain(self.links.heard_from()).collect()
        });
        match self.forwards.look_up(from, nonce, &forward) {
            Known::No => {}
            Known::Yes(outcome) => {
                sometimes(Situation::ForwardTakenOnce);
                return self.answer_forward(from, forward.number, kind, outcome);
            }
            Known::Expired => return self.count_drop("an expired forward"),
        }
        // The state machines forget a node when it is removed. An entry after that would never be forgotten.
        let is_configured = self.raft.as_ref().is_some_and(|raft| raft.configuration().contains(from));
        let allowed = match kind {
            RunKind::Command => true,
            RunKind::Machine | RunKind::Session if !is_configured => false,
            RunKind::Machine => {
                let is_allowed = |entry: MachineEntry| {
                    let is_short = entry.name.len() <= NAME_BYTES_MAX;
                    entry.node == from && is_short && entry.readable.as_ref().is_none_or(ReadableCommands::is_allowed)
                };
                MachineEntry::decode(&forward.run.payload()).is_ok_and(is_allowed)
            }
            RunKind::Session => {
                SessionEntry::decode(&forward.run.payload()) == Ok(SessionEntry::Open { node: from, generation })
            }
            RunKind::Configuration | RunKind::Noop => false,
        };
        if !allowed {
            self.count_drop("a forward that its sender may not make");
            return;
        }
        let outcome = self.propose(forward.run.detached());
        if outcome != ForwardOutcome::Appended {
            sometimes(Situation::ForwardRefused);
        }
        self.forwards.note(from, forward.number, outcome);
        self.answer_forward(from, forward.number, kind, outcome);
    }

    fn answer_forward(&mut self, to: NodeId, number: u64, kind: RunKind, outcome: ForwardOutcome) {
        let response = ForwardResponse { group: self.group, number, kind, outcome };
        self.links.send(to, Lane::Control, &PeerMessage::ForwardResponse(response));
    }

    /// Handles the leader's answer to a forward. The leader may be this node.
    fn on_forwarded(&mut self, response: &ForwardResponse) {
        if response.kind == RunKind::Command {
            return self.proposals.answered(self.now, response.number, response.outcome);
        }
        let announced = self.unannounced.iter_mut().map(|(_, asked)| asked);
        let asked = announced.chain([&mut self.session_asked]).flatten();
        for asked in asked.filter(|asked| asked.forward == response.number) {
            asked.is_appended = response.outcome == ForwardOutcome::Appended;
        }
    }

    fn propose(&mut self, run: Run) -> ForwardOutcome {
        let header = run.header();
        // Check the leadership first. The other refusals also tell the sender that no earlier copy was appended, and
        // only the leader of this term knows that.
        let leads = |raft: &&mut Raft| raft.term() == header.term && raft.role() == raft::Role::Leader;
        let Some(raft) = self.raft.as_mut().filter(leads) else { return ForwardOutcome::NotLeading };
        // While its storage is full, this node refuses commands from peers, as it refuses its own.
        if header.kind == RunKind::Command && self.health.full.is_some() {
            return ForwardOutcome::Overloaded;
        }
        match raft.propose(self.now, run) {
            Ok(_) => ForwardOutcome::Appended,
            Err(ProposeError::Overloaded | ProposeError::TooLarge { .. }) => ForwardOutcome::Overloaded,
            Err(_) => ForwardOutcome::NotLeading,
        }
    }

    /// When [`Node::ask_leader`] must repeat a request. Both functions must use the same conditions. Otherwise the node
    /// would wake again and again for a deadline that `ask_leader` ignores.
    pub(super) fn next_ask(&self) -> Option<Instant> {
        self.leader.filter(|leader| self.reaches(leader.id))?;
        let session = self.session_asked.filter(|_| self.wants_session());
        let asked = self.unannounced.iter().filter_map(|(entry, asked)| Some((self.announces_from(entry)?, asked)));
        let announced = asked.map(|(from, asked)| asked.map_or(from, Asked::next));
        announced.chain(session.map(Asked::next)).min()
    }

    /// Commands need a session. The replicas must know this build before they get its commands.
    fn wants_session(&self) -> bool {
        self.proposals.wants_session() && self.is_announced()
    }

    /// Whether the log says which commands this build can read.
    pub(super) fn is_announced(&self) -> bool {
        self.unannounced.iter().all(|(entry, _)| entry.readable.is_none())
    }

    /// When this node may announce `entry`. Before it has caught up, the log may already say the same. It says that it
    /// lacks a machine only when the application had time to register it. The built-in machine comes first: if the
    /// process then crashes, nobody waits for the machines of its application.
    fn announces_from(&self, entry: &MachineEntry) -> Option<Instant> {
        let is_built_in = |entry: &MachineEntry| entry.name == BUILT_IN && entry.readable.is_some();
        if !is_built_in(entry) && self.unannounced.iter().any(|(other, _)| is_built_in(other)) {
            return None;
        }
        let caught_up = self.caught_up?;
        Some(if entry.readable.is_some() { caught_up } else { caught_up + REGISTERS_WITHIN })
    }

    pub(super) fn reaches(&self, leader: NodeId) -> bool {
        leader == self.identity.node || self.links.is_up(leader)
    }

    /// Sends everything that waits for the leader, or appends it if this node leads.
    pub(super) fn ask_leader(&mut self) {
        self.judge_progress();
        let Some(leader) = self.leader.filter(|leader| self.reaches(leader.id)) else { return };
        let own = leader.id == self.identity.node;
        let now = self.now;
        let is_due = |asked: Option<Asked>| asked.is_none_or(|asked| asked.next() <= now);
        if self.wants_session() && is_due(self.session_asked) {
            let entry = SessionEntry::Open { node: self.identity.node, generation: self.identity.generation };
            self.forward_entry(leader, RunKind::Session, entry.encode(), |node| &mut node.session_asked);
        }
        for at in 0..self.unannounced.len() {
            let (entry, asked) = &self.unannounced[at];
            if self.announces_from(entry).is_some_and(|from| from <= now) && is_due(*asked) {
                self.forward_entry(leader, RunKind::Machine, entry.encode(), |node| &mut node.unannounced[at].1);
            }
        }
        for (number, run) in self.proposals.runs_for(now, leader.term) {
            self.forward(leader, number, run);
        }
        if let Some(question) = self.reads.ask(now) {
            let by_lease = self.reads.allow_lease();
            if own {
                if let Some(id) = self.reads.confirm(Asker::Own(question)) {
                    self.start_read(id, by_lease);
                }
            } else {
                let group = self.group;
                self.links.send(leader.id, Lane::Control, &PeerMessage::ReadIndex { group, id: question, by_lease });
            }
        }
    }

    fn forward_entry(
        &mut self,
        leader: LeaderInfo,
        kind: RunKind,
        payload: bytes::Bytes,
        asked: impl FnOnce(&mut Node) -> &mut Option<Asked>,
    ) {
        let run = Run::single(RunHeader::unplaced(self.group, kind, leader.term), payload);
        let forward = self.proposals.next_forward();
        *asked(self) = Some(Asked { at: self.now, forward, is_appended: false });
        self.forward(leader, forward, run);
    }

    fn forward(&mut self, leader: LeaderInfo, number: u64, run: Run) {
        if leader.id == self.identity.node {
            let (kind, outcome) = (run.kind(), self.propose(run));
            self.on_forwarded(&ForwardResponse { group: self.group, number, kind, outcome });
        } else {
            let answered_below = self.proposals.answered_below().min(number);
            let forward = Forward { run, number, answered_below };
            self.links.send(leader.id, Lane::Log, &PeerMessage::Forward(forward));
        }
    }

    fn start_read(&mut self, id: u64, by_lease: bool) -> bool {
        let now = self.now;
        if by_lease && let Some(index) = self.raft.as_ref().and_then(|raft| raft.leased_index(now)) {
            sometimes(Situation::ReadByLease);
            self.on_read(id, Some(index));
            return true;
        }
        let taken = self.raft.as_mut().is_some_and(|raft| raft.read(now, ReadId(id)).is_ok());
        if !taken {
            self.reads.confirmed(id);
        }
        taken
    }

    pub(super) fn on_read(&mut self, id: u64, index: Option<Index>) {
        match self.reads.confirmed(id) {
            Some(Asker::Own(question)) => self.reads.answered(question, index),
            Some(Asker::Peer(peer, question)) => self.answer_read(peer, question, index),
            None => {}
        }
    }

    fn answer_read(&mut self, to: NodeId, id: u64, index: Option<Index>) {
        let group = self.group;
        self.links.send(to, Lane::Control, &PeerMessage::ReadIndexResponse { group, id, index });
    }
}
