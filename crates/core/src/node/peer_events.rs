//! Handles the events of links (stream connections to peers) and of the member list (SWIM).
//!
//! A message reaches the Raft group only if the greeting of its link has named this node's cluster. Gossip only
//! supplies addresses, and hints that the leader is gone.
//!
//! A *generation* counts the starts of a node, and reveals a process that runs on an old copy of its data directory.
//! *Topics* carry the messages between applications, in *pieces*.

use std::net::SocketAddr;

use bytes::Bytes;

use super::contacts;
use super::node::Node;
use super::other_clusters;
use crate::base::mutants::mutant;
use crate::base::situations::{Situation, sometimes};
use crate::bootstrap::Bootstrap;
use crate::io::warnings::Subject;
use crate::io::{Event, LinkId, Meta, Output};
use crate::members::equal_names;
use crate::peers::links::{Contact, LinkEvent, Links, Sender};
use crate::peers::topics::Topics;
use crate::wire::message::{Hello, PeerMessage};
use crate::{ClusterUuid, swim};

/// Links and peers.
impl Node {
    pub(super) fn on_frame(&mut self, link: LinkId, bytes: &Bytes) {
        // All parts must know the end of an old link before this frame can bring up a new one.
        self.take_link_events();
        let cx = &mut self.cx;
        let raft = self.group.raft();
        let uuid = cx.uuid();
        // A node whose consensus has stopped still knows the generations of its peers.
        let is_member = raft.is_some() || self.group.has_failed();
        // This closure returns the evidence that a greeting comes from an old copy of a data directory, if any.
        let outdated_proof = |hello: &Hello| self.generations.outdated_proof(hello, uuid, raft).filter(|_| is_member);
        // Do this now: a heartbeat must reach Raft before `end_turn` checks the election timeout.
        if let Some((sender, message)) = cx.on_frame(link, bytes, raft, outdated_proof) {
            self.on_peer_message(sender, message);
        }
        self.take_link_events();
    }

    pub(super) fn take_link_events(&mut self) {
        while let Some(event) = self.cx.links_mut().poll_event() {
            self.on_link_event(event);
        }
    }

    fn on_link_event(&mut self, event: LinkEvent) {
        let now = self.cx.now();
        let cx = &mut self.cx;
        match event {
            // `Up` and `Down` concern the link on which this node sends. It receives on the *inbound* link.
            LinkEvent::Up(hello) => {
                self.on_greeting(&hello);
                self.topics.flush(hello.from, self.cx.links_mut());
                self.group.on_link_up(now, hello.from);
                self.pass_greeting_to_bootstrap(&hello);
            }
            LinkEvent::InboundUp(hello) => {
                self.on_greeting(&hello);
                if self.cx.links().is_up(hello.from) {
                    self.pass_greeting_to_bootstrap(&hello);
                }
            }
            LinkEvent::Down(peer) => {
                // The greeting is forgotten with the link.
                self.group.remember_zone(cx, peer);
                cx.on_link_lost(peer);
                self.topics.on_outbound_lost(peer);
                self.group.on_link_lost(now, peer);
            }
            LinkEvent::InboundDown(peer) => {
                self.topics.on_inbound_lost(peer, cx.links_mut());
                self.update_link_targets();
            }
            LinkEvent::Unreachable(peer) => {
                // Warn if gossip still hears the peer, because a firewall then probably blocks its TCP port.
                cx.membership().closed_port(peer).into_iter().for_each(|text| cx.warn_of(Subject::Refused, text));
            }
            // Flow control allows more of the application's messages on the link.
            LinkEvent::WindowOpened(peer) => self.topics.flush(peer, cx.links_mut()),
            LinkEvent::Warning(subject, text) => cx.warn_of(subject, text),
            LinkEvent::TooOld(peer, reason) => cx.on_too_old(peer, reason),
            LinkEvent::Outdated(proof) => self.on_outdated(&proof),
        }
    }

    fn on_greeting(&mut self, hello: &Hello) {
        self.restore_check.iter_mut().for_each(|restore_check| restore_check.on_greeting(hello));
        // True for the first greeting of a new process.
        if self.generations.note(hello, self.cx.uuid(), self.group.raft()) {
            self.group.on_peer_restarted(self.cx.now(), hello.from, hello.last);
        }
        // If the peer's cluster was recovered or restored from this one, it replaces this one.
        if let Some(end) = other_clusters::yield_to_recovered(&self.cx, &self.group, hello) {
            self.on_cluster_ended(end);
        }
        other_clusters::consult_seeds(&mut self.cx);
        // A *foreign* cluster has the same cluster id, but was bootstrapped separately.
        let foreign = other_clusters::foreign_cluster(&self.cx, hello);
        self.cx.on_greeting(hello, foreign.is_some());
        if let Some(cluster) = foreign {
            self.on_other_cluster(hello.address, cluster);
        }
        self.update_link_targets();
        self.remember_peers();
    }

    fn on_peer_message(&mut self, sender: Sender, message: PeerMessage) {
        let from = sender.id;
        let uuid = self.cx.uuid();
        let is_foreign = sender.uuid.zip(uuid).is_some_and(|(theirs, ours)| theirs != ours);
        let has_proven = sender.uuid.is_some() && sender.uuid == uuid || mutant!(UuidNotCompared);
        match (message, self.group.raft()) {
            (PeerMessage::Bootstrap(message), _) => self.on_bootstrap_message(from, message),
            // Applications also talk without consensus, and before their cluster has formed.
            (PeerMessage::Piece(piece), _) if !is_foreign => {
                self.feed_topics(|topics, links| topics.on_piece(from, piece, links));
            }
            // All other messages belong to a cluster. Raft may have a new id, while the links still have the old one.
            (_, Some(raft)) if has_proven && (raft.id() != self.cx.id() || self.generations.is_superseded(sender)) => {
                self.cx.count_drop("a message from an outdated process, or to one");
            }
            (message, Some(_)) if has_proven => {
                self.group.on_message(&mut self.cx, sender, message);
                // The message may have ordered this node to leave, or refused its request to leave.
                self.take_departures();
            }
            _ => {
                sometimes(Situation::UnprovenDropped);
                self.cx.count_drop("a message of a peer that has not proven this cluster");
            }
        }
    }

    /// A peer has proved that this process runs on an old copy of its data directory.
    fn on_outdated(&mut self, proof: &str) {
        mutant!(OutdatedIdKept => return);
        let Some(id) = self.cx.bootstrap_mut().and_then(Bootstrap::take_new_id) else { return };
        sometimes(Situation::OutdatedIdGivenUp);
        self.group.rename(self.cx.now(), id);
        self.repair.on_copied(proof, self.cx.outbox_mut());
    }

    /// Passes an input to the topics. The first message to a peer or from it may need a new link.
    pub(super) fn feed_topics(&mut self, feed: impl FnOnce(&mut Topics, &mut Links)) {
        let targets = self.topics.target_count();
        feed(&mut self.topics, self.cx.links_mut());
        if self.topics.target_count() != targets {
            self.update_link_targets();
        }
    }

    pub(super) fn update_link_targets(&mut self) {
        contacts::update_link_targets(&mut self.cx, &self.group, &self.topics, self.affiliation.recovered());
    }

    pub(super) fn remember_peers(&mut self) {
        // A restored node must not save the peers of the original cluster. They would lead it there again after the
        // operator has removed them from its seeds.
        if self.restore_check.is_none() {
            self.saved_peers.update(&mut self.cx, &self.group, &self.generations);
        }
    }
}

/// Members.
impl Node {
    pub(super) fn on_discovered(&mut self, mut addresses: Vec<SocketAddr>) {
        let cx = &mut self.cx;
        self.majority_loss.note_listed(cx, &addresses);
        self.silent_seeds.on_discovered(cx, &addresses);
        self.restore_check.iter_mut().for_each(|restore_check| restore_check.on_discovered(cx.now(), &addresses));
        // SWIM recognises its own address by itself.
        addresses.retain(|address| cx.membership().swim().is_some() || *address != cx.options().address);
        cx.add_addresses(addresses);
    }

    pub(super) fn on_swim_output(&mut self, output: swim::Output) {
        let cx = &mut self.cx;
        match output {
            swim::Output::Send { to, message, bytes_min } => cx.send_datagram(to, &message, bytes_min),
            swim::Output::Discover => cx.output(Output::Discover),
            swim::Output::GoodbyeAcknowledged => cx.membership_mut().on_goodbye_acknowledged(),
            swim::Output::Foreigner { address, cluster } => self.on_other_cluster(address, cluster),
            // Gossip says that this member belongs to a recovered version of this cluster. Its greeting must confirm
            // that.
            swim::Output::Successor(member) => {
                if self.affiliation.note_recovered(member) {
                    self.update_link_targets();
                }
            }
            swim::Output::Event(event) => self.on_swim_event(event.into()),
        }
    }

    fn on_swim_event(&mut self, event: Event) {
        let cx = &mut self.cx;
        if let Event::Joined(member) | Event::StatusChanged(member) | Event::AddressChanged(member) = &event
            && member.id != cx.id()
        {
            let contact = Contact { name: member.name.clone(), address: member.address, generation: member.generation };
            cx.learn_contact(member.id, contact);
        }
        match &event {
            Event::Left(member) | Event::Failed(member) | Event::Suspected(member) => {
                self.group.on_member_gone(cx.now(), member.id);
            }
            Event::StatusChanged(member) if member.restarting => self.group.on_member_gone(cx.now(), member.id),
            Event::Joined(member) => {
                equal_names(&cx.members(), member).into_iter().for_each(|text| cx.warn_of(Subject::Name, text));
            }
            _ => {}
        }
        self.on_member_event(event);
        self.remember_peers();
    }

    pub(super) fn on_member_event(&mut self, event: Event) {
        // Gossip may still speak of a node that the log has removed. Such events are hidden.
        if let Some(event) = self.cx.membership_mut().unless_removed(event) {
            self.pass_on_member_event(event);
        }
    }

    fn pass_on_member_event(&mut self, event: Event) {
        let cx = &mut self.cx;
        if let Event::Joined(member) | Event::AddressChanged(member) = &event {
            self.majority_loss.note_arrival(cx, member);
        }
        if let Some(member) = event.member() {
            self.topics.on_member(member, cx.links_mut());
        }
        // The application gets the event, unless the member keeps changing between alive and suspect.
        cx.report_unless_flapping(event);
        self.update_link_targets();
    }

    pub(super) fn report_removed_members(&mut self) {
        // Until this node has caught up, its configuration may be an old one.
        if !self.group.has_caught_up() {
            return;
        }
        let Some(raft) = self.group.raft() else { return };
        for event in self.cx.newly_removed(raft) {
            self.pass_on_member_event(event);
        }
    }

    fn on_other_cluster(&mut self, address: SocketAddr, cluster: ClusterUuid) {
        if let Some(problem) = other_clusters::other_cluster_problem(&self.cx, address, cluster) {
            self.majority_loss.note_foreign(address);
            self.group.warn_of_problem(&mut self.cx, Subject::Namesake, problem);
        }
    }

    pub(super) fn advertise(&mut self, meta: Meta) {
        let consensus = self.cx.options().consensus.is_some() && !self.group.has_failed();
        self.cx.advertise(Meta { consensus, ..meta });
    }
}
