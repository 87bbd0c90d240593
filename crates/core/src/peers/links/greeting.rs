//! The handshake of a link, called the *greeting*: the dialling node sends `Hello`, and gets `Welcome` or `Refused`.
//!
//! Each side checks the cluster id, the node id and the protocol version of the other one. No other message counts
//! before that, so a reused address or a copied data directory cannot pass for a member of the cluster.

use super::address_book::Contact;
use super::table::{Link, LinkEvent, LinkState, Links};
use crate::Instant;
use crate::base::mutants::mutant;
use crate::base::situations::{Situation, sometimes, sometimes_if};
use crate::io::warnings::Subject;
use crate::io::{Lane, LinkId};
use crate::peers::releases;
use crate::wire::Assembler;
use crate::wire::message::{Hello, PROTOCOL_MIN, PeerMessage, Refusal};

impl Links {
    pub(super) fn on_hello(&mut self, now: Instant, link: LinkId, hello: Hello, own: Hello) {
        if let Err(rejection) = check_greeting(&hello, &own) {
            if let Some(reason) = self.report_rejection(rejection, &hello, &own) {
                let refusal = Refusal { cluster_id: own.cluster_id, reason, outdated: None };
                self.send_on(link, Lane::Control, &PeerMessage::Refused(refusal));
            }
            self.close(link);
            return;
        }
        if hello.to.is_some_and(|to| to != own.from) {
            sometimes(Situation::AddressOfAnother);
            let reason = format!("this address now belongs to node {} ({})", own.from, own.name);
            self.send_on(
                link,
                Lane::Control,
                &PeerMessage::Refused(Refusal { cluster_id: own.cluster_id, reason, outdated: None }),
            );
            self.close(link);
            return;
        }
        // A peer dials only one link at a time, so its earlier ones are dead.
        let stale: Vec<LinkId> = self
            .links
            .iter()
            .filter(|(_, l)| matches!(&l.state, LinkState::Inbound { hello: other, .. } if other.from == hello.from))
            .map(|(id, _)| *id)
            .collect();
        for id in stale {
            sometimes(Situation::LinkReplaced);
            self.close(id);
        }
        // The links of peers that are neither voters nor learners are limited (`limits.rs`).
        if !self.has_room_for(now, hello.from) {
            self.close(link);
            return;
        }
        self.send_on(link, Lane::Control, &PeerMessage::Welcome(Box::new(own.clone())));
        // The nonce is the random id of a process, so another one shows that the peer has restarted.
        let has_other_nonce =
            |link: &Link| matches!(link.state, LinkState::Outbound { nonce, .. } if nonce != hello.nonce);
        let restarted =
            self.outbound.get(&hello.from).copied().filter(|id| self.links.get(id).is_some_and(has_other_nonce));
        if let Some(id) = restarted {
            sometimes(Situation::LinkToAnEarlierProcess);
            self.close(id); // It leads to an earlier process of the peer.
        }
        self.record_greeting(now, &hello, &own);
        self.book.retry_now(now, hello.from);
        if let Some(entry) = self.links.get_mut(&link) {
            entry.state = LinkState::Inbound {
                hello: Box::new(hello.clone()),
                since: now,
                answered: now,
                bytes_since: 0,
                window_used: 0,
            };
            // Before the greeting, the assembler accepts only short messages.
            entry.assembler = Assembler::default();
            entry.deadline = None;
        }
        self.events.push_back(LinkEvent::InboundUp(Box::new(hello)));
    }

    /// Refuses a peer that runs on an old copy of its data directory. `proof` says how that shows.
    pub(super) fn refuse_outdated(&mut self, now: Instant, link: LinkId, hello: &Hello, proof: String) {
        let Hello { name, address, .. } = hello;
        self.warn(
            Subject::Identity,
            format!("{name} at {address} is refused, because its data directory was copied or restored: {proof}"),
        );
        let refusal = Refusal { cluster_id: hello.cluster_id.clone(), reason: proof, outdated: Some(hello.nonce) };
        self.send_on(link, Lane::Control, &PeerMessage::Refused(refusal));
        self.pause_after_failure(now, link);
        self.close(link);
    }

    pub(super) fn on_welcome(&mut self, now: Instant, link: LinkId, hello: Hello, own: &Hello) {
        if let Err(rejection) = check_greeting(&hello, own) {
            self.report_rejection(rejection, &hello, own);
            self.note_outcome_of_dial(link, true);
            self.pause_after_wrong_peer(now, link);
            self.close(link);
            return;
        }
        let Some(Link { state: LinkState::Dialling { to, expected, .. }, .. }) = self.links.get(&link) else {
            return;
        };
        let to = *to;
        self.book.set_declined(to, false);
        let is_other_node = expected.is_some_and(|expected| expected != hello.from);
        // If this is a listed address, such as a seed, note its node. It is not dialled while that node has a link.
        if let Some(owner) = self.book.addresses.get_mut(&to) {
            *owner = Some(hello.from);
        }
        if is_other_node || self.outbound.contains_key(&hello.from) {
            sometimes_if(!is_other_node, Situation::SecondWay);
            // This is another node than expected, or a second address of a peer that already has a link.
            self.record_greeting(now, &hello, own);
            self.pause_after_wrong_peer(now, link);
            self.close(link);
            return;
        }
        self.record_greeting(now, &hello, own);
        self.book.on_reached(hello.from, to);
        self.outbound.insert(hello.from, link);
        if let Some(entry) = self.links.get_mut(&link) {
            entry.state = LinkState::Outbound { peer: hello.from, nonce: hello.nonce, to, window_used: 0 };
            entry.deadline = None;
        }
        // An older peer has this link only for the bootstrap, and might close it at a ping.
        if hello.protocol >= PROTOCOL_MIN {
            self.echoes.on_link_up(now, hello.from);
            // A node that has just booted must know the date of its voters before they can elect it.
            self.send_on(link, Lane::Control, &PeerMessage::Echo(now));
        }
        self.events.push_back(LinkEvent::Up(Box::new(hello)));
    }

    pub(super) fn on_refused(&mut self, now: Instant, link: LinkId, refusal: &Refusal) {
        if let Some(&Link { state: LinkState::Dialling { to, expected, .. }, .. }) = self.links.get(&link) {
            let text = format!("{to} (cluster {:?}) refuses this node: {}", refusal.cluster_id, refusal.reason);
            self.warn(Subject::Refused, text);
            // A node that is only not the expected one has not said whether it has a cluster.
            self.book.set_declined(to, expected.is_none());
        }
        self.pause_after_wrong_peer(now, link);
        self.close(link);
    }

    /// Notes what a proven peer says about itself. A peer of another cluster with the same cluster id gets a link too,
    /// but only its bootstrap messages count. They may show this node that its own cluster can never elect a leader.
    fn record_greeting(&mut self, now: Instant, hello: &Hello, own: &Hello) {
        // `succeeds`: this node's cluster was recovered or restored from that of the peer.
        if own.uuid.zip(hello.uuid).is_some_and(|(ours, theirs)| ours.succeeds(theirs)) {
            let Hello { name, address, .. } = hello;
            let text = format!(
                "node {name} at {address} knows this cluster from before its recovery; its data is refused. \
                 Stop that node, move its data directory aside, and start it again"
            );
            self.warn(Subject::Namesake, text);
        }
        let contact = Contact { name: hello.name.clone(), address: hello.address, generation: hello.generation };
        // A greeting counts even if gossip has reported a higher generation.
        self.book.set_contact(now, hello.from, contact, self.is_up(hello.from));
    }

    /// Warns about a rejected greeting. Returns the reason to send to the peer, if any.
    fn report_rejection(&mut self, rejection: Rejection, hello: &Hello, own: &Hello) -> Option<String> {
        match rejection {
            Rejection::OwnProcess => None,
            Rejection::OtherClusterId => {
                let text = format!(
                    "a node of cluster {:?} at {} speaks to this node of cluster {:?}; it is ignored. Check the seeds \
                     and the cluster id of both nodes",
                    hello.cluster_id, hello.address, own.cluster_id
                );
                self.warn(Subject::OtherCluster, text);
                Some(format!("it belongs to cluster {:?}, not to {:?}", own.cluster_id, hello.cluster_id))
            }
            Rejection::SameNodeId => {
                let text = format!(
                    "another process at {} runs with this node's identity {}: was its data directory copied?",
                    hello.address, own.from
                );
                self.warn(Subject::Identity, text);
                Some(format!("node {} is already running elsewhere: was its data directory copied?", own.from))
            }
            Rejection::TooOld(reason) => {
                self.events.push_back(LinkEvent::TooOld(hello.from, reason.clone()));
                Some(reason)
            }
        }
    }
}

enum Rejection {
    /// This node dialled itself. That is harmless: the seeds may include its own address.
    OwnProcess,
    OtherClusterId,
    /// Another process uses this node's identity.
    SameNodeId,
    /// The release of the peer is too old.
    TooOld(String),
}

fn check_greeting(hello: &Hello, own: &Hello) -> Result<(), Rejection> {
    if hello.cluster_id != own.cluster_id && !mutant!(ClusterIdNotCompared) {
        return Err(Rejection::OtherClusterId);
    }
    if hello.from == own.from {
        return Err(if hello.nonce == own.nonce { Rejection::OwnProcess } else { Rejection::SameNodeId });
    }
    releases::too_old(hello, own).map(Rejection::TooOld).map_or(Ok(()), Err)
}
