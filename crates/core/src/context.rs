//! The state that a node shares with its Raft group: the time, the identity, the options, the links to peers, the
//! member list, the bootstrap, and the queue of outputs.
//!
//! The group gets a [`Context`] as an argument, so it can send messages and emit outputs without a reference to the
//! node.
//!
//! A *link* is a stream connection to a peer, and the *greeting* (`Hello`) is its handshake. The *host* is the driver
//! or the simulator, which carries out the outputs. Many methods here only pass a call on to a part, together with the
//! other parts that it needs.

use std::net::SocketAddr;

use bytes::Bytes;

use crate::base::mutants::mutant;
use crate::base::random::Random;
use crate::bootstrap::{self, Bootstrap, BootstrapOptions};
use crate::coordination::Owner;
use crate::io::options::NodeOptions;
use crate::io::outbox::Outbox;
use crate::io::warnings::Subject;
use crate::io::{Event, Lane, LinkId, Member, MemberState, Meta, Output};
use crate::log::format::FORMAT_MAX;
use crate::log::storage::{Identity, Phase};
use crate::members::Members;
use crate::peers::echoes::Echoes;
use crate::peers::links::{Contact, Links, Sender};
use crate::peers::releases::OlderPeers;
use crate::raft::Raft;
use crate::wire::message::{Findings, Hello, PROTOCOL, PeerMessage};
use crate::{ClusterUuid, Durability, Instant, NodeId, Nonce, swim};

/// The node owns this value, and lends it to the group.
pub(crate) struct Context {
    now: Instant,
    identity: Identity,
    options: NodeOptions,
    activity: Activity,
    /// Also knows which peers want to join. `None` if consensus is off or has stopped.
    bootstrap: Option<Bootstrap>,
    /// `Some` while a restored node must not name its cluster, because that would stop the nodes of the original
    /// cluster (`node/restore_check.rs`). Its greetings then have this bootstrap state.
    anonymous_hello: Option<bootstrap::Hello>,
    links: Links,
    /// The peers that may run a release with which this one cannot share a cluster.
    older_peers: OlderPeers,
    members: Members,
    outbox: Outbox,
}

/// How far a graceful shutdown has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Activity {
    Running,
    /// The node is stopping. Leader tasks and the holders of locks may still save their work.
    FinishingWork,
    /// The node is stopping, and takes no more requests.
    Stopping,
}

/// Queries.
impl Context {
    pub(crate) fn now(&self) -> Instant {
        self.now
    }

    pub(crate) fn identity(&self) -> &Identity {
        &self.identity
    }

    pub(crate) fn options(&self) -> &NodeOptions {
        &self.options
    }

    pub(crate) fn activity(&self) -> Activity {
        self.activity
    }

    pub(crate) fn bootstrap(&self) -> Option<&Bootstrap> {
        self.bootstrap.as_ref()
    }

    pub(crate) fn links(&self) -> &Links {
        &self.links
    }

    pub(crate) fn membership(&self) -> &Members {
        &self.members
    }

    pub(crate) fn outbox(&self) -> &Outbox {
        &self.outbox
    }

    pub(crate) fn id(&self) -> NodeId {
        self.identity.node
    }

    /// This process, as the owner of locks.
    pub(crate) fn owner(&self) -> Owner {
        Owner { node: self.identity.node, generation: self.identity.generation }
    }

    /// The cluster that this node is part of, or has met and waits to join.
    pub(crate) fn uuid(&self) -> Option<ClusterUuid> {
        uuid_of(&self.identity, self.bootstrap.as_ref())
    }

    /// Whether an earlier log may have given out the numbers of this one: the cluster was recovered or restored, or it
    /// was founded in memory, where it may be the successor of a lost one.
    pub(crate) fn may_follow_a_lost_log(&self) -> bool {
        let Identity { cluster_id, phase: Phase::Formed { uuid, founders }, .. } = &self.identity else { return false };
        let is_in_memory = founders.nodes().iter().all(|node| node.durability == Durability::Ephemeral);
        is_in_memory || uuid.succeeds(bootstrap::founding_uuid(cluster_id, founders))
    }

    /// The first number for requests to peers. Earlier processes used lower numbers, so answers to them match nothing.
    pub(crate) fn first_request_number(&self) -> u64 {
        let generation = if mutant!(NumbersBeginAgain) { 0 } else { self.identity.generation.0 };
        // The generation counts the process starts. 2^48 numbers last nine years at a million per second. The numbers
        // repeat after 65,536 starts, but no answer is that late.
        (generation << 48) + 1
    }

    /// Whether this node takes part in consensus without a data directory.
    pub(crate) fn is_in_memory(&self) -> bool {
        self.options.consensus.as_ref().is_some_and(|consensus| consensus.bootstrap.is_ephemeral())
    }

    /// Whether discovery is known to list every running node.
    pub(crate) fn is_discovery_complete(&self) -> bool {
        self.options.consensus.as_ref().is_some_and(|consensus| consensus.bootstrap.is_discovery_complete)
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.activity != Activity::Running
    }

    /// All members, including this node.
    pub(crate) fn members(&self) -> Vec<Member> {
        self.members.list(&self.options, &self.identity, self.now)
    }

    /// Whether this node can send to `node` now.
    pub(crate) fn can_send_to(&self, node: NodeId) -> bool {
        node == self.id() || self.links.is_up(node)
    }

    /// Whether `peer` has a link and seems alive. Asks SWIM too, because a paused process keeps its links for a while.
    pub(crate) fn is_in_contact(&self, peer: NodeId) -> bool {
        self.links.is_up(peer) && self.members.gossiped(peer).is_none_or(|member| member.state == MemberState::Alive)
    }

    /// The latest findings of a peer, or of this node.
    pub(crate) fn findings_of(&self, node: NodeId) -> Option<&Findings> {
        let echoes = &self.links.echoes;
        if node == self.id() { echoes.own_findings.as_ref() } else { echoes.findings_of(node) }
    }

    pub(crate) fn has_incompatible_release(&self, peer: NodeId) -> bool {
        self.older_peers.contains(peer)
    }
}

/// Messages for peers, and outputs for the host.
impl Context {
    /// Returns false if there is no link to the peer, or if its release does not know the message. The `lane` is one of
    /// the link's send queues.
    pub(crate) fn send(&mut self, to: NodeId, lane: Lane, message: &PeerMessage) -> bool {
        self.links.send(to, lane, message)
    }

    pub(crate) fn send_to_each(&mut self, peers: &[NodeId], lane: Lane, message: &PeerMessage) {
        self.links.send_to_each(peers, lane, message);
    }

    pub(crate) fn output(&mut self, output: Output) {
        self.outbox.push(output);
    }

    pub(crate) fn output_all(&mut self, outputs: impl IntoIterator<Item = Output>) {
        self.outbox.extend(outputs);
    }

    /// The keepalive pings, which also measure round trips and compare clocks.
    pub(crate) fn echoes_mut(&mut self) -> &mut Echoes {
        &mut self.links.echoes
    }

    pub(crate) fn outbox_mut(&mut self) -> &mut Outbox {
        &mut self.outbox
    }

    pub(crate) fn event(&mut self, event: Event) {
        self.outbox.event(event);
    }

    /// Counts an ignored input for the metrics.
    pub(crate) fn count_drop(&mut self, reason: impl Into<String>) {
        self.outbox.count_drop(reason);
    }

    pub(crate) fn warn(&mut self, text: String) {
        self.outbox.warn(text);
    }

    /// Warns with a rate limit for each `subject`. Use this for everything that a peer can cause.
    pub(crate) fn warn_of(&mut self, subject: Subject, text: String) {
        self.outbox.warn_of(self.now, subject, text);
    }
}

/// The life of the process. Only the node calls the methods from here on.
impl Context {
    pub(crate) fn new(options: NodeOptions, identity: Identity, rng: &mut Random, now: Instant) -> Self {
        // The pings of the links use the election timeout, or its default if consensus is off.
        let timing = options.consensus.as_ref().map(|consensus| consensus.raft.clone()).unwrap_or_default();
        Context {
            links: Links::new(options.codec, options.strangers_max, timing.election_timeout_max, rng.fork(1)),
            members: Members::new(&options, &identity, rng, now),
            older_peers: OlderPeers::default(),
            outbox: Outbox::default(),
            activity: Activity::Running,
            bootstrap: None,
            anonymous_hello: None,
            now,
            identity,
            options,
        }
    }

    /// The time never goes back.
    pub(crate) fn advance_to(&mut self, now: Instant) {
        self.now = self.now.max(now);
    }

    pub(crate) fn handle_timeout(&mut self) {
        self.members.handle_timeout(self.now, &self.links, &mut self.outbox);
        self.feed_bootstrap(bootstrap::Input::Timeout);
        self.links.handle_timeout(self.now);
    }

    pub(crate) fn set_activity(&mut self, activity: Activity) {
        self.activity = activity;
    }

    pub(crate) fn set_identity(&mut self, identity: Identity, nonce: Nonce) {
        self.identity = identity;
        self.options.nonce = nonce;
    }

    pub(crate) fn set_phase(&mut self, phase: Phase) {
        self.identity.phase = phase;
    }

    pub(crate) fn start_bootstrap(&mut self, options: BootstrapOptions, rng_seed: u64) {
        self.bootstrap = Some(Bootstrap::new(options, self.identity.clone(), rng_seed, self.now));
    }

    /// Later greetings name no cluster, and have this bootstrap state. `None` ends that.
    pub(crate) fn set_anonymous_hello(&mut self, hello: Option<bootstrap::Hello>) {
        self.anonymous_hello = hello;
    }

    pub(crate) fn end_bootstrap(&mut self) {
        self.bootstrap = None;
    }

    pub(crate) fn bootstrap_mut(&mut self) -> Option<&mut Bootstrap> {
        self.bootstrap.as_mut()
    }

    pub(crate) fn feed_bootstrap(&mut self, input: bootstrap::Input) {
        if let Some(bootstrap) = &mut self.bootstrap {
            bootstrap.handle(self.now, input);
        }
    }
}

/// Links.
impl Context {
    pub(crate) fn links_mut(&mut self) -> &mut Links {
        &mut self.links
    }

    pub(crate) fn learn_contact(&mut self, peer: NodeId, contact: Contact) {
        self.links.learn(self.now, peer, contact);
    }

    pub(crate) fn on_connected(&mut self, link: LinkId, raft: Option<&Raft>) {
        let own = hello(&self.options, &self.identity, self.bootstrap.as_ref(), self.anonymous_hello.as_ref(), raft);
        self.links.handle_connected(link, own);
    }

    /// Returns the message that this frame completes. A greeting is refused if `outdated_proof` shows that its sender
    /// runs on an old copy of its data directory.
    pub(crate) fn on_frame(
        &mut self,
        link: LinkId,
        bytes: &Bytes,
        raft: Option<&Raft>,
        outdated_proof: impl FnOnce(&Hello) -> Option<String>,
    ) -> Option<(Sender, PeerMessage)> {
        let own = || hello(&self.options, &self.identity, self.bootstrap.as_ref(), self.anonymous_hello.as_ref(), raft);
        let received = self.links.handle_frame(self.now, link, bytes, own, outdated_proof);
        if let Some((sender, _)) = &received {
            self.members.on_peer_message(self.now, sender.id);
            // A peer of this cluster may have a link although gossip misses it, for example because UDP is blocked.
            if sender.uuid.is_some() && sender.uuid == self.uuid() {
                self.members.maybe_look_for(self.now, sender.id, &mut self.links, &mut self.outbox);
            }
        }
        received
    }

    pub(crate) fn on_too_old(&mut self, peer: NodeId, reason: String) {
        self.older_peers.on_refused(peer);
        self.warn_of(Subject::Release, reason);
    }

    pub(crate) fn on_link_lost(&mut self, peer: NodeId) {
        self.members.on_link_lost(self.now, peer);
        self.feed_bootstrap(bootstrap::Input::PeerGone(peer));
    }

    pub(crate) fn flush_links(&mut self) {
        self.links.flush(&mut self.outbox);
    }

    pub(crate) fn restart_links(&mut self) {
        self.links.restart(self.now);
    }
}

/// Members.
impl Context {
    pub(crate) fn membership_mut(&mut self) -> &mut Members {
        &mut self.members
    }

    pub(crate) fn feed_swim(&mut self, input: swim::Input) {
        self.members.feed_swim(self.now, input);
    }

    pub(crate) fn add_addresses(&mut self, addresses: Vec<SocketAddr>) {
        self.members.add_addresses(self.now, addresses, &mut self.links);
    }

    /// Sends a gossip message, padded to `bytes_min`.
    pub(crate) fn send_datagram(&mut self, to: SocketAddr, message: &swim::Message, bytes_min: usize) {
        self.output(self.members.datagram(self.options.codec, &self.identity, to, message, bytes_min));
    }

    pub(crate) fn on_datagram(&mut self, from: SocketAddr, bytes: &Bytes) {
        if let Err(reason) = self.members.on_datagram(self.now, &self.identity, from, bytes) {
            self.count_drop(reason);
        }
    }

    /// Takes a datagram from the multicast group.
    pub(crate) fn on_announcement(&mut self, from: SocketAddr, bytes: &Bytes) {
        if let Err(reason) = self.members.on_announcement(self.now, &self.identity, from, bytes, &mut self.links) {
            self.count_drop(reason);
        }
    }

    /// `is_foreign`: the peer belongs to a separately bootstrapped cluster with the same cluster id.
    pub(crate) fn on_greeting(&mut self, hello: &Hello, is_foreign: bool) {
        self.older_peers.on_welcomed(hello.from);
        self.members.on_greeting(self.now, hello, is_foreign, &self.links);
    }

    pub(crate) fn report_unless_flapping(&mut self, event: Event) {
        self.outbox.extend(self.members.unless_flapping(self.now, event).map(Output::Event));
    }

    pub(crate) fn newly_removed(&mut self, raft: &Raft) -> Vec<Event> {
        self.members.newly_removed(raft, &self.options, &self.identity, self.now)
    }

    /// Publishes new metadata of this node to the other members.
    pub(crate) fn advertise(&mut self, meta: Meta) {
        self.options.meta = meta;
        self.members.advertise(self.now, &self.options.meta, &mut self.links);
    }

    /// Makes this node a member under its new identity.
    pub(crate) fn restart_membership(&mut self, cluster: Option<ClusterUuid>, rng: &mut Random) {
        self.members.rename(&self.options, &self.identity, cluster, rng, self.now);
    }

    /// Tells the members that this node stops: permanently if it `is_leaving`.
    pub(crate) fn say_goodbye(&mut self, is_leaving: bool) {
        self.members.say_goodbye(self.now, &self.options, is_leaving);
    }
}

/// The greeting of this node. The arguments are separate, because the links ask for it while they are borrowed.
fn hello(
    options: &NodeOptions,
    identity: &Identity,
    bootstrap: Option<&Bootstrap>,
    anonymous_hello: Option<&bootstrap::Hello>,
    raft: Option<&Raft>,
) -> Hello {
    Hello {
        cluster_id: identity.cluster_id.clone(),
        uuid: if anonymous_hello.is_some() { None } else { uuid_of(identity, bootstrap) },
        from: identity.node,
        to: None,
        name: options.name.clone(),
        address: options.address,
        generation: identity.generation,
        nonce: options.nonce,
        last: raft.map(Raft::last).unwrap_or_default(),
        meta: options.meta.clone(),
        bootstrap: anonymous_hello.cloned().or_else(|| bootstrap.map(Bootstrap::hello)),
        format_max: Some(FORMAT_MAX),
        protocol: PROTOCOL,
    }
}

fn uuid_of(identity: &Identity, bootstrap: Option<&Bootstrap>) -> Option<ClusterUuid> {
    match &identity.phase {
        Phase::Formed { uuid, .. } => Some(*uuid),
        _ => bootstrap.and_then(Bootstrap::uuid),
    }
}
