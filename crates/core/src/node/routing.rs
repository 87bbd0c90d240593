//! Passes the outputs of each part of a node to the parts that need them.

use super::bootstrap::{self, Bootstrap};
use super::io::{Event, Lane, LeaderInfo, Member, MemberState, Output};
use super::links::{Contact, LinkEvent};
use super::message::{Hello, PeerMessage};
use super::node::{Node, SNAPSHOTS, Source};
use super::roster::Roster;
use super::warnings::Subject;
use crate::format::LogFormat;
use crate::mutants::mutant;
use crate::raft::{self, Configuration, Raft, RecoveredLog};
use crate::sorted::VecSet;
use crate::storage::{KnownPeer, Phase, Write};
use crate::swim::{self, Swim};
use crate::wire::{Envelope, cluster_tag, encode_datagram};
use crate::{ClusterUuid, HardState, NodeId, Nonce, Term, WriteSeq};

/// The most peers that are saved on disk. `update_targets` uses the same limit for peers outside the configuration.
const PEERS_MAX: usize = 64;

impl Node {
    /// Passes outputs on between the parts until no part has more.
    pub(super) fn settle(&mut self) {
        self.consult_seeds();
        self.drain_parts();
        self.ask_leader();
        self.drain_parts();
        self.keep_snapshot();
        self.look_after_repair();
        self.look_after_tenure();
        self.look_after_succession();
        self.state_cluster();
        self.look_after_health();
        self.go_on_stopping();
    }

    /// A snapshot counts only once the log is durable up to its last entry, because a restart needs both.
    fn keep_snapshot(&mut self) {
        let durable = self.raft.as_ref().map(Raft::durable_index).unwrap_or_default();
        let older = self.kept.front().filter(|_| self.kept.len() == SNAPSHOTS);
        // The storage would delete the older snapshot. A peer may still need it, and the log after it.
        let is_needed =
            older.is_some_and(|older| self.transfers.is_sending(older.last.index, self.now)) && !self.is_full();
        if let Some(baseline) = self.snapshot.take_if(|baseline| baseline.last.index <= durable && !is_needed) {
            self.outputs.push_back(Output::KeepSnapshot(baseline));
        }
        // The log after the older of two snapshots stays, so that a damaged snapshot costs nothing. If the storage is
        // full, only the log after the newest one stays. The same holds until no Postcard command is left.
        let has_postcard =
            matches!(self.format, LogFormat::Converted { at } if older.is_none_or(|older| older.last.index < at));
        let covered = if self.is_full() || has_postcard { self.kept.back() } else { older };
        if let Some(covered) = covered
            && self.raft.as_mut().is_some_and(|raft| raft.forget(covered))
        {
            self.transfers.forget_before(covered.last.index);
            self.outputs.push_back(Output::FreeLog(covered.clone()));
        }
    }

    pub(super) fn drain_parts(&mut self) {
        loop {
            let before = self.outputs.len();
            let mut busy = false;
            busy |= self.take_link_events();
            while let Some(output) = self.swim.as_mut().and_then(Swim::poll_output) {
                busy = true;
                self.on_swim_output(output);
            }
            let events = self.roster.as_mut().map(Roster::take_events).unwrap_or_default();
            events.into_iter().for_each(|event| self.on_member_event(event));
            while let Some(output) = self.bootstrap.as_mut().and_then(Bootstrap::poll_output) {
                busy = true;
                self.on_bootstrap_output(output);
            }
            while let Some(output) = self.raft.as_mut().and_then(Raft::poll_output) {
                busy = true;
                self.on_raft_output(output);
            }
            while let Some(output) = self.links.poll_output() {
                self.outputs.push_back(output);
            }
            busy |= self.drain_holder();
            while let Some((request, outcome)) = self.proposals.poll_answer() {
                self.on_submitted(request, outcome);
            }
            self.outputs.extend(self.reads.take_outputs());
            self.outputs.extend(std::iter::from_fn(|| self.messages.poll_output()).map(Output::Message));
            if !busy && self.outputs.len() == before {
                return;
            }
        }
    }

    /// Returns false if there were no events.
    pub(super) fn take_link_events(&mut self) -> bool {
        let mut any = false;
        while let Some(event) = self.links.poll_event() {
            any = true;
            self.on_link_event(event);
        }
        any
    }

    fn on_link_event(&mut self, event: LinkEvent) {
        let now = self.now;
        match event {
            LinkEvent::Up(hello) => {
                self.probe_release(&hello);
                self.meet(&hello);
                self.messages.flush(hello.from, &mut self.links);
                self.health.look_now();
                self.feed_raft(raft::Input::PeerConnected(hello.from));
                if let (Some(bootstrap), Some(peer)) = (&mut self.bootstrap, &hello.bootstrap) {
                    bootstrap.handle(now, bootstrap::Input::PeerHello { id: hello.from, hello: peer.clone() });
                }
            }
            LinkEvent::Heard(hello) => {
                self.meet(&hello);
                if self.links.is_up(hello.from)
                    && let (Some(bootstrap), Some(peer)) = (&mut self.bootstrap, &hello.bootstrap)
                {
                    bootstrap.handle(now, bootstrap::Input::PeerHello { id: hello.from, hello: peer.clone() });
                }
            }
            LinkEvent::Down(peer) => {
                self.on_probed_link_lost(peer);
                self.health.look_now();
                if let Some(roster) = &mut self.roster {
                    roster.lost(now, peer);
                }
                self.messages.on_outbound_lost(peer);
                self.feed_raft(raft::Input::PeerDisconnected(peer));
                if let Some(bootstrap) = &mut self.bootstrap {
                    bootstrap.handle(now, bootstrap::Input::PeerGone(peer));
                }
                if self.leader.is_some_and(|leader| leader.id == peer) {
                    self.feed_raft(raft::Input::LeaderGone(peer));
                    self.proposals.link_lost();
                    self.reads.reset();
                }
            }
            LinkEvent::Unheard(peer) => {
                self.messages.on_inbound_lost(peer, &mut self.links);
                self.update_targets();
            }
            LinkEvent::Unreachable(peer) => self.warn_of_closed_port(peer),
            LinkEvent::Room(peer) => self.messages.flush(peer, &mut self.links),
            LinkEvent::Message(sender, message) => {
                if let Some(roster) = &mut self.roster {
                    roster.seen(now, sender.id);
                }
                self.on_peer_message(sender, *message);
            }
            LinkEvent::Warning(subject, text) => self.warn_of(subject, text),
            LinkEvent::TooOld(peer, reason) => self.on_too_old(peer, reason),
            LinkEvent::Outdated(proof) => self.on_outdated(&proof),
        }
    }

    fn meet(&mut self, hello: &Hello) {
        self.note_process(hello);
        self.yield_to_recovered(hello);
        self.consult_seeds();
        let foreign = hello.uuid.filter(|_| self.is_foreigner(hello));
        match (&mut self.roster, foreign) {
            (Some(roster), None) => roster.heard(self.now, hello, || self.links.linked()),
            (Some(roster), Some(_)) => roster.forget(hello.from),
            (None, _) => {}
        }
        if let Some(cluster) = foreign {
            self.on_foreigner(hello.address, cluster);
        }
        self.update_targets();
        self.remember_peers();
    }

    fn on_swim_output(&mut self, output: swim::Output) {
        match output {
            swim::Output::Send { to, message, bytes_min } => {
                let envelope = Envelope {
                    cluster_tag: cluster_tag(&self.identity.cluster_id),
                    sender: self.identity.node,
                    generation: self.swim.as_ref().map_or(self.identity.generation, Swim::generation),
                };
                let bytes = encode_datagram(self.options.codec, &envelope, &message, bytes_min);
                self.outputs.push_back(Output::Datagram { to, bytes });
            }
            swim::Output::Discover => self.outputs.push_back(Output::Discover),
            swim::Output::GoodbyeAcknowledged => {
                if let Some(stopping) = &mut self.stopping {
                    stopping.said_goodbye = true;
                }
            }
            swim::Output::Foreigner { address, cluster } => self.on_foreigner(address, cluster),
            swim::Output::Successor(member) => self.on_successor(member),
            swim::Output::Event(event) => self.on_swim_event(event),
        }
    }

    fn on_swim_event(&mut self, event: swim::Event) {
        let event = Event::from(event);
        let gone = match &event {
            Event::Left(member) | Event::Failed(member) | Event::Suspected(member) => Some(member.id),
            Event::StatusChanged(member) if member.restarting => Some(member.id),
            _ => None,
        };
        if let Event::Joined(member) | Event::StatusChanged(member) | Event::AddressChanged(member) = &event
            && member.id != self.identity.node
        {
            let contact = Contact { name: member.name.clone(), address: member.address, generation: member.generation };
            self.links.learn(self.now, member.id, contact);
        }
        if let Some(gone) = gone.filter(|gone| self.leader.is_some_and(|leader| leader.id == *gone)) {
            self.feed_raft(raft::Input::LeaderGone(gone)); // A hint: it only shortens this node's own wait.
        }
        if let Event::Joined(joined) = &event {
            self.warn_of_equal_names(joined);
        }
        self.on_member_event(event);
        self.remember_peers();
    }

    pub(super) fn on_member_event(&mut self, event: Event) {
        let Some(event) = self.removed.filter(event) else { return };
        if let Event::Joined(member) | Event::AddressChanged(member) = &event {
            self.note_arrival(member.address);
        }
        if let Some(member) = event.member() {
            self.messages.on_member(member, &mut self.links);
        }
        self.outputs.extend(self.flaps.damp(self.now, event).map(Output::Event));
        self.update_targets();
    }

    fn warn_of_closed_port(&mut self, peer: NodeId) {
        let member = self.swim.as_ref().and_then(|swim| swim.member(peer));
        if let Some(Member { name, address, state: MemberState::Alive, restarting: false, .. }) = member {
            let text = format!(
                "{name} is alive, but accepts no connection at {address}: open TCP port {}, and give all nodes the same transport",
                address.port()
            );
            self.warn_of(Subject::Refused, text);
        }
    }

    fn warn_of_equal_names(&mut self, joined: &Member) {
        // After a restart with an empty disk, a node has another id at the same address.
        let is_equal = |other: &Member| {
            (other.name == joined.name && other.address != joined.address)
                && (other.state == MemberState::Alive && !other.restarting)
        };
        if let Some(other) = self.members().into_iter().find(is_equal) {
            let text = format!(
                "two members are named {:?}, at {} and at {}: give each node its own name, unless one replaces the other",
                joined.name, other.address, joined.address
            );
            self.warn_of(Subject::Name, text);
        }
    }

    pub(super) fn on_bootstrap_output(&mut self, output: bootstrap::Output) {
        match output {
            bootstrap::Output::Send { to, message } => {
                self.links.send(to, Lane::Control, &PeerMessage::Bootstrap(message));
            }
            bootstrap::Output::WriteIdentity(identity) => {
                if !matches!(identity.phase, Phase::Formed { .. }) {
                    self.end_membership();
                }
                let write = Write {
                    seq: WriteSeq(0),
                    group: self.group,
                    identity: Some(identity),
                    hard_state: None,
                    begins_after: None,
                    runs: Vec::new(),
                };
                self.write(write, Source::Identity);
            }
            bootstrap::Output::Formed { uuid, founders } => self.on_formed(uuid, founders),
            bootstrap::Output::NewIdentity(identity) => {
                let (node, generation) = (identity.node, identity.generation);
                self.identity = identity;
                // A late refusal of the old id must not hit the new one.
                self.options.nonce = Nonce(self.rng.next());
                self.locks.rename(&self.identity);
                self.outputs.push_back(Output::Renamed { node, generation });
                self.links.restart(self.now);
                self.start_swim();
                if let Some(swim) = self.swim.as_mut().filter(|_| self.identity.phase != Phase::Fresh) {
                    // A node without seeds knows only these addresses.
                    swim.handle(
                        self.now,
                        swim::Input::Discovered(self.remembered.iter().map(|peer| peer.address).collect()),
                    );
                }
                self.update_targets();
            }
            bootstrap::Output::Warning(text) => self.warn_of(Subject::Forming, text),
        }
    }

    /// This node gives up its id. It has no entry after the founding, so no data is lost. Consensus stops immediately,
    /// because its later writes would belong to the new id.
    fn end_membership(&mut self) {
        self.raft = None;
        if self.leader.is_some() {
            self.on_leader_changed(None);
        }
    }

    /// Repeats all open requests for reads, sessions and machine ids, because only the previous leader got them.
    fn on_leader_changed(&mut self, leader: Option<LeaderInfo>) {
        self.leader = leader;
        self.caught_up = None;
        self.changes.next_look = Some(self.now);
        self.watch_for_loss();
        self.health.on_leader_changed();
        if let Some(leader) = leader.filter(|_| mutant!(EarlierCopyForgotten)) {
            self.proposals.settle(leader.term);
        }
        self.proposals.resume();
        self.reads.reset();
        self.session_asked = None;
        self.unannounced.iter_mut().for_each(|(_, asked)| *asked = None);
        self.update_targets();
        self.outputs.push_back(Output::Event(Event::LeaderChanged(leader)));
    }

    fn on_formed(&mut self, uuid: ClusterUuid, founders: Configuration) {
        self.identity.phase = Phase::Formed { uuid, founders };
        let log = self.identity.phase.founding_log(self.group);
        let hard_state = HardState { term: Term(1), vote: None };
        let state = log.baseline().clone();
        let log = RecoveredLog { hard_state, log, tail: Vec::new(), applied: state.last.index };
        if let Err(reason) = self.start_raft(log, state) {
            self.fail(reason);
            return;
        }
        // Replace the earlier links: their greetings did not name a cluster yet.
        self.links.restart(self.now);
        self.outputs.push_back(Output::Event(Event::Formed(uuid)));
        self.update_targets();
        self.remember_peers();
    }

    fn on_raft_output(&mut self, output: raft::Output) {
        match output {
            raft::Output::Send { to, message } => {
                let lane = match &message {
                    raft::Message::AppendEntries(append) if !append.runs.is_empty() => Lane::Log,
                    // The successor needs all entries before it asks for votes.
                    raft::Message::Resign(_) => Lane::Log,
                    _ => Lane::Control,
                };
                self.links.send(to, lane, &PeerMessage::Raft { group: self.group, message });
            }
            raft::Output::Write { seq, hard_state, begins_after, runs } => {
                let write =
                    Write { seq: WriteSeq(0), group: self.group, identity: None, hard_state, begins_after, runs };
                self.write(write, Source::Raft(seq));
            }
            raft::Output::Fetch { first, last, bytes_max } => {
                self.outputs.push_back(Output::Fetch { group: self.group, first, last, bytes_max });
            }
            raft::Output::Apply(runs) => self.outputs.push_back(Output::Apply(runs)),
            raft::Output::OfferSnapshot { to } => self.offer_snapshot(to),
            raft::Output::ReadReady { id, index } => self.on_read(id.0, Some(index)),
            raft::Output::ReadFailed { id } => self.on_read(id.0, None),
            raft::Output::LeaderChanged(leader) => self.on_leader_changed(leader),
            raft::Output::ConfigurationChanged => {
                self.update_targets();
                self.remember_peers();
            }
            raft::Output::Fatal(fatal) => self.fail(fatal.to_string()),
        }
    }

    fn write(&mut self, mut write: Write, source: Source) {
        self.last_write = self.last_write.next();
        write.seq = self.last_write;
        self.writes.push_back((self.last_write, source));
        self.outputs.push_back(Output::Write(write));
    }

    /// Links are needed to the nodes of the configuration, and to peers that dialled this node, because they need
    /// answers. While no leader is known, this node also needs links to members that may know the leader. With a static
    /// list, linked members keep their links. An application that sends messages needs links to all members.
    pub(super) fn update_targets(&mut self) {
        let configuration = self.raft.iter().flat_map(|raft| raft.configuration().nodes());
        let configured: VecSet<NodeId> = configuration.map(|node| node.id).collect();
        let mut targets: VecSet<NodeId> = self.links.heard_from().take(PEERS_MAX).collect();
        targets.extend(configured.iter().copied().chain(self.belonging.successor.filter(|_| self.raft.is_some())));
        // One link stays free for a node that wants to join.
        targets.extend(self.messages.targets(self.options.strangers_max.saturating_sub(1)));
        if let (Some(swim), None, Some(_)) = (&self.swim, self.leader, &self.options.consensus) {
            let present = |m: &Member| matches!(m.state, MemberState::Alive | MemberState::Suspect);
            let members = swim.members().filter(|m| m.meta.consensus && present(m));
            targets.extend(members.map(|m| m.id).take(PEERS_MAX));
        }
        if let Some(roster) = &self.roster {
            // A member without a link is found by the addresses of the list, or dials this node.
            targets.extend(roster.members().map(|member| member.id).filter(|id| self.links.is_up(*id)));
        }
        targets.remove(&self.identity.node);
        self.links.set_targets(targets, configured);
    }

    fn remember_peers(&mut self) {
        // After consensus has stopped, the configuration is unknown. The next start needs all saved generations.
        if self.options.consensus.is_none() || self.failure.is_some() {
            return;
        }
        // Once a cluster exists, save only its configured nodes. Before that, save the peers that this node reached.
        // Strangers must not take their place, cause writes, or add unproven addresses.
        let is_needed = |id: NodeId| match &self.raft {
            Some(raft) => raft.configuration().contains(id),
            None => self.links.is_up(id),
        };
        let known = self.links.contacts().iter().filter(|(id, _)| **id != self.identity.node && is_needed(**id));
        let peers: Vec<KnownPeer> = known
            .map(|(&id, contact)| {
                let (generation, nonce) = self.processes.latest(id).unwrap_or((contact.generation, Nonce(0)));
                KnownPeer { id, name: contact.name.clone(), address: contact.address, generation, nonce }
            })
            .take(PEERS_MAX)
            .collect();
        if peers != self.remembered {
            self.remembered = peers.clone();
            self.outputs.push_back(Output::RememberPeers(peers));
        }
    }
}
