//! The state machine by which new nodes agree on the first voters of their cluster, or join one that exists. A *set* is
//! the nodes that form the cluster together. A node *promises* a set by writing to disk that it will form no other one.
//! The parent module explains when a node promises a set, and when a set is dead.
//!
//! Each node states its phase to its peers as a `Claim`. After each input, `review` takes the next step of the phase.
//! An `Err` there is a problem that an operator must solve, and becomes a warning.

use std::collections::VecDeque;
use std::time::Duration;

use xxhash_rust::xxh3::xxh3_128;

use super::message::{Claim, Hello, Input, Message, Output, Unheard};
use super::options::BootstrapOptions;
use super::waiting::silent_seeds_text;
use crate::base::mutants::mutant;
use crate::base::random::Random;
use crate::base::situations::{Situation, sometimes, sometimes_if};
use crate::base::sorted::{VecMap, VecSet};
use crate::base::time::earliest;
use crate::log::configuration::{Configuration, ConfiguredNode, Standing};
use crate::log::storage::{Abandoned, Identity, Phase};
use crate::{ClusterUuid, Durability, Instant, NodeId};

/// The maximum number of given-up ids that a node remembers. All fit into one message. Only a cluster that never forms
/// needs more.
const ABANDONED_MAX: usize = 16;
/// A node with enough peers warns of silent seeds after this time. A dial takes at most as long.
const SILENCE_REPORTED_AFTER: Duration = Duration::from_secs(3);

/// A formed cluster to which this node has links.
pub(super) struct LinkedCluster {
    founders: Vec<NodeId>,
    /// How many of its nodes are linked.
    linked: usize,
}

// Invariant: `identity` is durable. While `writing` is `Some`, no new phase is decided.
#[derive(Clone, Debug)]
pub struct Bootstrap {
    pub(super) options: BootstrapOptions,
    pub(super) identity: Identity,
    /// The identity that is being written to disk.
    writing: Option<Identity>,
    rng: Random,
    now: Instant,
    /// The self-descriptions of directly linked peers. This map is limited, because the node limits its links.
    pub(super) peers: VecMap<NodeId, Hello>,
    /// In `Promised`: the members that are known to have promised the same set.
    pub(super) promised: VecSet<NodeId>,
    /// In `Promised`: the members without which the cluster cannot form, and since when each is missing.
    pub(super) missing: VecMap<NodeId, Instant>,
    /// Ids that their owners have given up, from sets that concern this node.
    abandoned_ids: VecSet<NodeId>,
    /// In `Fresh`: the set to promise, and since when it has not changed.
    pub(super) proposed_set: Option<(Configuration, Instant)>,
    /// The last set that all its members have seen, so that one of them may have promised it.
    agreed_before: Option<Configuration>,
    /// In `JoinOnly` with state in memory: since when no node of the cluster answers.
    alone_since: Option<Instant>,
    /// That silence has lasted for `options.release`, so this node is ready to forget the cluster.
    is_alone: bool,
    /// In `Formed`: a majority has formed the set, so this node ignores claims that the set was given up.
    majority_formed: bool,
    /// Another cluster with the same cluster id, and when this node last heard of it.
    other_cluster: Option<(ClusterUuid, Instant)>,
    /// The clusters that the seeds of this node belong to. `None` while the node waits for their answer.
    seed_clusters: Option<Vec<ClusterUuid>>,
    /// The node promises nothing while an answer is missing.
    unheard: Unheard,
    /// Until this time, the node promises nothing, so that a running cluster can find it.
    listens_until: Option<Instant>,
    resend_at: Instant,
    /// Rises with each change of this node's claim, so that peers can ignore outdated messages.
    revision: u64,
    is_leaving: bool,
    /// This process has said that it leaves. It may have taken that back.
    has_tried_to_leave: bool,
    /// The node knows a leader of the cluster.
    has_leader: bool,
    /// Why the cluster cannot form until an operator changes something.
    refused: Option<String>,
    outputs: VecDeque<Output>,
}

impl Bootstrap {
    pub fn new(options: BootstrapOptions, identity: Identity, rng_seed: u64, now: Instant) -> Self {
        sometimes_if(matches!(identity.phase, Phase::Promised(_)), Situation::PromiseResumed);
        let resend_at = now + options.resend;
        let listens = !options.listen_first.is_zero() && !mutant!(FoundedAtOnce);
        let mut bootstrap = Bootstrap {
            listens_until: if listens { Some(now + options.listen_first) } else { None },
            options,
            identity,
            writing: None,
            rng: Random::new(rng_seed),
            now,
            peers: VecMap::new(),
            promised: VecSet::new(),
            missing: VecMap::new(),
            abandoned_ids: VecSet::new(),
            proposed_set: None,
            agreed_before: None,
            alone_since: None,
            is_alone: false,
            majority_formed: false,
            other_cluster: None,
            seed_clusters: Some(Vec::new()),
            unheard: Unheard::None,
            resend_at,
            revision: 0,
            is_leaving: false,
            has_tried_to_leave: false,
            has_leader: false,
            refused: None,
            outputs: VecDeque::new(),
        };
        bootstrap.review();
        bootstrap
    }

    /// Several inputs may be handled before the outputs are drained.
    pub fn handle(&mut self, now: Instant, input: Input) {
        self.now = now;
        match input {
            Input::PeerHello { id, hello } => self.on_peer_hello(id, hello),
            Input::PeerGone(id) => drop(self.peers.remove(&id)),
            Input::Message { from, message } => self.on_message(from, message),
            Input::Seeded(clusters) => self.seed_clusters = clusters,
            Input::Unheard(unheard) => self.on_unheard(unheard),
            Input::MajorityFormed => self.majority_formed = true,
            Input::IdentityWritten => self.on_identity_written(),
            Input::Timeout => self.on_timeout(),
        }
        self.review();
    }

    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    pub(crate) fn has_outputs(&self) -> bool {
        !self.outputs.is_empty()
    }

    /// When to hand in [`Input::Timeout`]; possibly immediately.
    pub fn poll_timeout(&self) -> Option<Instant> {
        // This is the usual state: the cluster is formed and has a leader.
        if !self.repeats_state() && self.proposed_set.is_none() && self.missing.is_empty() && self.alone_since.is_none()
        {
            return None;
        }
        let may_write = self.writing.is_none();
        let agreed_set = self.proposed_set.as_ref().filter(|(set, _)| may_write && self.all_propose(set));
        let promise_at = agreed_set.map(|(_, since)| self.promise_at(*since));
        let missing_since = if may_write { self.missing.values().min() } else { None };
        let give_up_at = missing_since.map(|since| *since + self.options.release);
        let alone_at = if self.is_alone { None } else { self.alone_since.map(|since| since + self.options.release) };
        let resend_at = if self.repeats_state() && !self.peers.is_empty() { Some(self.resend_at) } else { None };
        let report_set_at = self.proposed_set.as_ref().and(self.listens_until);
        earliest([promise_at, report_set_at, give_up_at, alone_at, resend_at])
    }

    /// This node's description of itself, for its peers.
    pub fn hello(&self) -> Hello {
        let claim = match &self.identity.phase {
            // This node reports no set while it must not promise one. A peer would promise the set seconds earlier, and
            // if a node were replaced in between, both would be stuck until they give it up.
            Phase::Fresh if self.listens_until.is_some() || self.unheard != Unheard::None => {
                Claim::Fresh { sees: None }
            }
            Phase::Fresh => Claim::Fresh { sees: self.proposed_set.as_ref().map(|(set, _)| self.uuid_of(set)) },
            Phase::Promised(set) => Claim::Promised { uuid: self.uuid_of(set) },
            Phase::Formed { uuid, founders } => {
                let members = founders.nodes().iter().map(|node| node.id).collect();
                Claim::Formed { uuid: *uuid, members, is_final: self.is_final(founders) }
            }
            Phase::JoinOnly { uuid } => Claim::JoinOnly { uuid: *uuid, is_alone: self.is_alone },
        };
        Hello {
            name: self.options.name.clone(),
            node_count: self.options.node_count,
            may_vote: self.options.may_vote,
            is_leaving: self.is_leaving,
            durability: self.options.durability,
            placement: self.options.placement.clone(),
            revision: self.revision,
            claim,
        }
    }

    /// Tells all peers whether this node is about to leave its cluster.
    pub fn set_leaving(&mut self, is_leaving: bool) {
        self.has_tried_to_leave |= is_leaving;
        if std::mem::replace(&mut self.is_leaving, is_leaving) != is_leaving {
            self.revision += 1;
            self.broadcast();
        }
    }

    /// Only a node that knows a leader invites others. Otherwise nodes that keep their state in memory would hold each
    /// other in a cluster that is lost.
    pub fn set_has_leader(&mut self, has_leader: bool) {
        self.has_leader = has_leader;
    }

    /// Takes a new id and stays in the cluster, because the data directory was an old copy. Unlike `abandon_id`, this
    /// tells no other node that a promise was given up. Returns `None` while another write is under way.
    pub fn take_new_id(&mut self) -> Option<NodeId> {
        if self.writing.is_some() {
            return None;
        }
        let node = NodeId(self.rng.next_u128());
        let phase = match &self.identity.phase {
            Phase::Promised(_) => Phase::Fresh,
            phase => phase.clone(),
        };
        self.start_write(Identity { node, phase, ..self.identity.clone() });
        Some(node)
    }

    /// Gives up a cluster of which this node has no data, and waits under a new id to join the cluster `uuid`. Does
    /// nothing while another write is under way.
    pub fn join_anew(&mut self, uuid: ClusterUuid) {
        if self.writing.is_none() {
            let node = NodeId(self.rng.next_u128());
            self.start_write(Identity { node, phase: Phase::JoinOnly { uuid }, ..self.identity.clone() });
        }
    }

    /// Whether this node and its linked peers are enough to form a cluster, once all of them are fresh.
    pub fn could_found_anew(&self) -> bool {
        let counts = self.peers.values().map(|peer| peer.node_count).chain([self.options.node_count]);
        // A node that expects 0 nodes only joins, so it cannot be a founder.
        let counts = counts.filter(|count| *count > 0);
        counts.clone().max().is_some_and(|needed| counts.count() >= needed)
    }

    /// Whether this new node has links to all nodes that a new cluster needs.
    pub fn has_enough_nodes(&self) -> bool {
        self.proposed_set.is_some()
    }

    /// How many linked peers belong to no cluster yet.
    pub fn newcomers(&self) -> usize {
        self.peers.values().filter(|peer| !matches!(peer.claim, Claim::Formed { .. })).count()
    }

    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// The cluster that this node is part of, or waits to join. `None` if there is none, or if it no longer answers.
    pub fn uuid(&self) -> Option<ClusterUuid> {
        match self.identity.phase {
            Phase::Formed { uuid, .. } => Some(uuid),
            Phase::JoinOnly { uuid } if !self.is_alone => Some(uuid),
            _ => None,
        }
    }

    /// Why the cluster cannot form until a person changes something.
    pub(super) fn refused(&self) -> Option<&str> {
        self.refused.as_deref()
    }

    fn on_unheard(&mut self, unheard: Unheard) {
        let had_heard_all = std::mem::replace(&mut self.unheard, unheard) == Unheard::None;
        // The claim of this node reports its set only while no answer is missing.
        if had_heard_all != (self.unheard == Unheard::None) && self.proposed_set.is_some() {
            self.revision += 1;
            self.broadcast();
        }
    }

    fn on_peer_hello(&mut self, id: NodeId, hello: Hello) {
        if id == self.identity.node {
            return;
        }
        // One uuid *succeeds* another if its cluster was recovered or restored from that one.
        if let (Some(ours), Claim::Formed { uuid, .. }) = (self.uuid(), &hello.claim)
            && *uuid != ours
            && !uuid.succeeds(ours)
        {
            // `peers` holds no node of another cluster, so note here that the other cluster exists.
            if !ours.succeeds(*uuid) {
                self.other_cluster = Some((*uuid, self.now));
            }
            return;
        }
        self.peers.insert(id, hello);
        // The handshake may have described an earlier state of this node, so send the current one.
        self.send_state(id);
    }

    fn on_message(&mut self, from: NodeId, message: Message) {
        let Some(known) = self.peers.get_mut(&from) else {
            return;
        };
        match message {
            Message::Hello(hello) => {
                if hello.revision >= known.revision {
                    *known = hello;
                }
                // A formed node sends nothing without a question, so answer peers that are still asking.
                let claim = known.claim.clone();
                match (&self.identity.phase, claim) {
                    (Phase::Formed { .. }, Claim::Fresh { .. } | Claim::Promised { .. }) => {
                        self.send(from, Message::Hello(self.hello()));
                    }
                    (Phase::Formed { uuid, founders }, Claim::JoinOnly { uuid: theirs, .. })
                        if *uuid == theirs && self.has_leader =>
                    {
                        self.send(from, Message::Invitation(founders.clone()));
                    }
                    _ => {}
                }
            }
            Message::Promises { uuid, promised } => self.on_promises(from, uuid, &promised),
            Message::Abandoned(abandoned) => self.on_abandoned(&abandoned),
            Message::Invitation(founders) => self.on_invitation(founders),
        }
    }

    fn on_promises(&mut self, from: NodeId, uuid: ClusterUuid, promised: &[NodeId]) {
        let Phase::Promised(set) = &self.identity.phase else {
            return;
        };
        if self.uuid_of(set) != uuid {
            return;
        }
        self.promised.extend(promised.iter().copied().filter(|id| set.contains(*id)));
        // Pass on promises that the peer does not know. Two nodes that know the same promises stop sending.
        if self.promised.iter().any(|id| !promised.contains(id)) {
            self.send(from, self.promises(uuid));
        }
    }

    fn on_abandoned(&mut self, abandoned: &[Abandoned]) {
        let own = self.identity.node;
        for Abandoned { node, set } in abandoned {
            // Ignore claims that this node's own id was given up. They come from another process that runs on a copy of
            // its data directory.
            if *node != own && self.relevant_sets().any(|members| members.contains(node)) {
                self.abandoned_ids.insert(*node);
            }
            // This node is in the abandoned set, but has promised nothing. It takes a new id too, so that the set can
            // never form.
            let is_fresh = self.writing.is_none() && self.identity.phase == Phase::Fresh;
            if is_fresh && set.contains(&own) && self.formed_peers().is_empty() {
                sometimes(Situation::IdGivenUpForAnother);
                // The list is empty, because the old id had promised no set.
                self.abandon_id(Vec::new());
            }
        }
    }

    /// Joins the cluster. The state machines of this node begin with the founders' configuration, like all others.
    fn on_invitation(&mut self, founders: Configuration) {
        if let Phase::JoinOnly { uuid } = self.identity.phase
            && self.writing.is_none()
            && (self.uuid_of(&founders) == uuid || uuid.succeeds(self.uuid_of(&founders)))
        {
            sometimes(Situation::Joined);
            self.write(Phase::Formed { uuid, founders });
        }
    }

    fn on_identity_written(&mut self) {
        let Some(identity) = self.writing.take() else {
            return;
        };
        let has_new_id = identity.node != self.identity.node;
        self.identity = identity;
        self.revision += 1;
        self.promised.clear();
        self.missing.clear();
        self.proposed_set = None;
        self.alone_since = None;
        self.is_alone = false;
        if has_new_id {
            self.peers.clear();
            self.outputs.push_back(Output::NewIdentity(self.identity.clone()));
            return;
        }
        if let Phase::Formed { uuid, founders } = &self.identity.phase {
            self.outputs.push_back(Output::Formed { uuid: *uuid, founders: founders.clone() });
        }
        // Earlier messages of the peers count for the new phase too.
        self.review();
        self.broadcast();
    }

    fn on_timeout(&mut self) {
        // The initial wait for a running cluster is over, so this node now reports its set.
        if self.listens_until.take_if(|until| *until <= self.now).is_some() && self.proposed_set.is_some() {
            self.revision += 1;
            self.broadcast();
        }
        if self.repeats_state() && self.now >= self.resend_at {
            self.resend_at = self.now + self.options.resend;
            self.broadcast();
        }
        if self.writing.is_some() {
            return;
        }
        if let Some((set, since)) = &self.proposed_set
            && self.now >= self.promise_at(*since)
            && self.all_propose(set)
        {
            sometimes(Situation::Promised);
            let phase = Phase::Promised(set.clone());
            if mutant!(PromiseSaidEarly) {
                let durable = std::mem::replace(&mut self.identity.phase, phase.clone());
                self.broadcast();
                self.identity.phase = durable;
            }
            self.write(phase);
        } else if self.missing.values().any(|since| self.now.since(*since) >= self.options.release)
            && let Phase::Promised(set) = &self.identity.phase
        {
            sometimes(Situation::PromiseGivenUp);
            let members = set.nodes().iter().map(|node| node.id).collect();
            mutant!(SecondPromise => return self.write(Phase::Fresh));
            self.abandon_id(members);
        } else if self.alone_since.is_some_and(|since| self.now.since(since) >= self.options.release) && !self.is_alone
        {
            self.is_alone = true;
            self.revision += 1;
            self.broadcast();
        }
    }

    fn promise_at(&self, unchanged_since: Instant) -> Instant {
        self.listens_until.unwrap_or_default().max(unchanged_since + self.options.settle_for())
    }

    /// Takes the next step of the current phase, unless that depends on a deadline.
    fn review(&mut self) {
        if self.writing.is_some() {
            return;
        }
        let review = match self.identity.phase.clone() {
            Phase::Fresh => self.review_fresh(),
            Phase::Promised(set) => self.review_promised(&set),
            Phase::Formed { uuid, founders } => self.review_formed(uuid, &founders),
            Phase::JoinOnly { uuid } => self.review_join_only(uuid),
        };
        let refused = review.err();
        if refused != self.refused {
            self.refused.clone_from(&refused);
            self.outputs.extend(refused.map(Output::Warning));
        }
    }

    fn review_fresh(&mut self) -> Result<(), String> {
        let before = self.proposed_set.take();
        let result = self.look_for_set(&before);
        if before.map(|(set, _)| set) != self.proposed_set.as_ref().map(|(set, _)| set.clone()) {
            self.revision += 1;
            self.broadcast();
        }
        result
    }

    /// Joins a cluster that exists, or else sets `proposed_set` if enough nodes are there. `before` is its last value.
    fn look_for_set(&mut self, before: &Option<(Configuration, Instant)>) -> Result<(), String> {
        if !self.formed_peers().is_empty() {
            let Some((uuid, LinkedCluster { founders, linked })) = self.cluster_to_join()? else { return Ok(()) };
            if founders.contains(&self.identity.node) {
                return Err(format!(
                    "this node is a member of cluster {uuid}, but its data directory is an old copy from before that \
                     cluster formed. Delete the directory, so that this node starts under a new identity"
                ));
            }
            // A node with a disk never leaves `JoinOnly`. If the members give the set up, it would wait forever.
            let is_final = |peer: &Hello| matches!(peer.claim, Claim::Formed { is_final: true, .. });
            if linked > founders.len() / 2 || self.peers.values().any(is_final) {
                sometimes(Situation::JoinOnly);
                self.write(Phase::JoinOnly { uuid });
            }
            return Ok(());
        }
        let nodes = self.eligible()?;
        if nodes.len() < self.options.node_count.max(1) {
            return Ok(());
        }
        // The set of an earlier promise could still elect a leader, so a new set might become a second cluster.
        if self.unresolved_promise().is_some() {
            sometimes(Situation::PromiseStoodInTheWay);
            return Ok(());
        }
        let set = Configuration::new(nodes).map_err(|error| error.to_string())?;
        // Keep a set that a peer has already promised, even if other nodes would be chosen now.
        if let Some((seen, _)) = before.as_ref().filter(|(seen, _)| self.all_propose(seen)) {
            self.agreed_before = Some(seen.clone());
        }
        let set = self.agreed_before.clone().filter(|seen| self.is_partly_promised(seen)).unwrap_or(set);
        // The wait before a promise begins anew whenever the set changes.
        let unchanged = before.as_ref().filter(|(settled, _)| *settled == set);
        let since = unchanged.map_or(self.now, |(_, since)| *since);
        self.proposed_set = Some((set, since));
        match &self.unheard {
            Unheard::Seeds(silent) if self.now.since(since) >= SILENCE_REPORTED_AFTER => {
                sometimes(Situation::SilentSeedAwaited);
                Err(silent_seeds_text(silent))
            }
            _ => Ok(()),
        }
    }

    /// Whether a peer has promised `set`, and all other members still can. A surplus node that comes in this moment
    /// must not change the set, because that peer would wait for 30 s.
    fn is_partly_promised(&self, set: &Configuration) -> bool {
        let promised = Claim::Promised { uuid: self.uuid_of(set) };
        let can_promise = |peer: &Hello| peer.claim == promised || matches!(peer.claim, Claim::Fresh { .. });
        self.peers.values().any(|peer| peer.claim == promised)
            && set
                .nodes()
                .iter()
                .all(|it| it.id == self.identity.node || self.peers.get(&it.id).is_some_and(can_promise))
    }

    /// The linked cluster that the seeds belong to, or any linked cluster if they belong to none. Another cluster may
    /// call first, because one of its members had the address of this node.
    pub(super) fn cluster_to_join(&self) -> Result<Option<(ClusterUuid, LinkedCluster)>, String> {
        let Some(seed_clusters) = &self.seed_clusters else { return Ok(None) };
        let mut formed = self.formed_peers();
        if let Some(first) = seed_clusters.first() {
            if let Some(other) = seed_clusters.iter().find(|other| other.is_foreign_to(*first)) {
                return Err(two_clusters(&self.identity.cluster_id, [first.min(other), first.max(other)].into_iter()));
            }
            // A *foreign* cluster was bootstrapped separately, unlike a recovered version of the same one.
            formed.retain(|uuid, _| !uuid.is_foreign_to(*first));
        }
        if formed.len() > 1 {
            return Err(two_clusters(&self.identity.cluster_id, formed.keys()));
        }
        Ok(formed.pop_first())
    }

    /// Whether all members of `set` report that they would form exactly this set. Otherwise two groups could promise
    /// and give up sets in turns, forever. A surplus node only reports the set, so that no promise waits for it.
    fn all_propose(&self, set: &Configuration) -> bool {
        let uuid = self.uuid_of(set);
        // With surplus nodes, two sets need not share a member. So a set waits while an outsider may form another one.
        // Its members still report it, because only that makes the outsider give up.
        let has_rival =
            self.peers.iter().any(|(id, peer)| matches!(peer.claim, Claim::Promised { .. }) && !set.contains(*id));
        set.contains(self.identity.node)
            && !has_rival
            && self.unheard == Unheard::None
            && set.nodes().iter().filter(|node| node.id != self.identity.node).all(|node| {
                match self.peers.get(&node.id).map(|peer| &peer.claim) {
                    Some(Claim::Fresh { sees }) => *sees == Some(uuid),
                    Some(Claim::Promised { uuid: theirs }) => *theirs == uuid,
                    _ => false,
                }
            })
    }

    /// The nodes that could form the cluster now. Fails when a person must change something first.
    fn eligible(&self) -> Result<Vec<ConfiguredNode>, String> {
        let options = &self.options;
        if options.node_count == 0 {
            return Ok(Vec::new());
        }
        let mut nodes = vec![self.configured(self.identity.node, &options.name)];
        if !options.admits(&options.name) {
            return Err(format!(
                "this node is named {:?}, which is not among the initial names: correct its name or \
                 SLIMCLUSTER_INITIAL_NAMES",
                options.name
            ));
        }
        for (id, peer) in self.peers.iter() {
            let may_form = matches!(peer.claim, Claim::Fresh { .. } | Claim::Promised { .. }) && peer.node_count > 0;
            if !may_form || !options.admits(&peer.name) {
                continue;
            }
            if let Some(other) = nodes.iter().find(|node| node.name == peer.name) {
                return Err(format!(
                    "nodes {:?} and {id:?} are both named {:?}: give each its own name (SLIMCLUSTER_NAME)",
                    other.id, peer.name
                ));
            }
            if peer.node_count != options.node_count {
                return Err(format!(
                    "{} expects {} nodes, {} expects {}: give all the same number (SLIMCLUSTER_NODES)",
                    options.name, options.node_count, peer.name, peer.node_count
                ));
            }
            if peer.durability != options.durability {
                return Err(format!(
                    "{} and {} differ in durability ({:?}, {:?}): give all the same storage (SLIMCLUSTER_DATA)",
                    options.name, peer.name, options.durability, peer.durability
                ));
            }
            nodes.push(self.configured(*id, &peer.name));
        }
        nodes.sort_by(|a, b| a.name.cmp(&b.name));
        // All nodes that see each other choose the same founders. The others join later.
        nodes.truncate(options.node_count);
        Ok(nodes)
    }

    fn review_promised(&mut self, set: &Configuration) -> Result<(), String> {
        let own = self.identity.node;
        let uuid = self.uuid_of(set);
        self.promised.insert(own);
        for node in set.nodes().iter().filter(|node| node.id != own) {
            // An id promises only once. So a member cannot complete this set if it has promised another one, or would
            // now promise another one.
            let is_present = match self.peers.get(&node.id).map(|peer| &peer.claim) {
                Some(Claim::Fresh { sees }) => sees.is_none_or(|theirs| theirs == uuid),
                Some(Claim::Promised { uuid: theirs }) if *theirs == uuid => {
                    self.promised.insert(node.id);
                    true
                }
                Some(Claim::Formed { uuid: theirs, .. }) if *theirs == uuid => {
                    sometimes(Situation::FormedOnTheWordOfAnother);
                    // A node forms the cluster only once it knows the promises of all members.
                    self.promised.extend(set.nodes().iter().map(|node| node.id));
                    true
                }
                _ => false,
            };
            if is_present {
                self.missing.remove(&node.id);
            } else {
                self.missing.get_or_insert_with(node.id, || self.now);
            }
        }
        self.check_single(uuid)?;
        // All members have promised the set, so the cluster exists.
        if self.promised.len() + usize::from(mutant!(PromiseMissing)) >= set.nodes().len() {
            self.write(Phase::Formed { uuid, founders: set.clone() });
        }
        Ok(())
    }

    fn review_formed(&mut self, uuid: ClusterUuid, founders: &Configuration) -> Result<(), String> {
        let members: Vec<NodeId> = founders.nodes().iter().map(|node| node.id).collect();
        if self.is_dead(&members) && !self.is_final(founders) {
            self.abandon_id(members);
            return Ok(());
        }
        self.check_single(uuid)
    }

    /// Whether the cluster with these founders can no longer be given up. A node joins only after that.
    fn is_final(&self, founders: &Configuration) -> bool {
        self.majority_formed || !founders.contains(self.identity.node)
    }

    /// A node with a disk waits for its cluster forever. Nodes in memory start afresh once enough of them have lost it.
    fn review_join_only(&mut self, uuid: ClusterUuid) -> Result<(), String> {
        // New nodes often meet the last survivor before the operator recovers the cluster from it.
        if let Some(uuid) = self.formed_peers().into_keys().find(|other| other.succeeds(uuid)) {
            self.write(Phase::JoinOnly { uuid });
            return Ok(());
        }
        if !self.options.is_ephemeral() {
            return self.check_single(uuid);
        }
        if self.formed_peers().contains_key(&uuid) {
            self.alone_since = None;
            if std::mem::take(&mut self.is_alone) {
                self.revision += 1;
                self.broadcast();
            }
            return self.check_single(uuid);
        }
        self.alone_since.get_or_insert(self.now);
        let forgets = |peer: &Hello| match peer.claim {
            Claim::Fresh { .. } | Claim::Promised { .. } => true,
            Claim::JoinOnly { is_alone, .. } => is_alone,
            Claim::Formed { .. } => false,
        };
        let agreeing = self.peers.values().filter(|peer| peer.durability == Durability::Ephemeral && forgets(peer));
        // The other nodes may have formed a new cluster already.
        // The 1 is this node.
        let is_over = 1 + agreeing.count() >= self.options.node_count || !self.formed_peers().is_empty();
        if self.is_alone && is_over {
            self.write(Phase::Fresh);
        }
        Ok(())
    }

    /// The clusters of directly linked peers.
    pub(super) fn formed_peers(&self) -> VecMap<ClusterUuid, LinkedCluster> {
        let mut formed: VecMap<ClusterUuid, LinkedCluster> = VecMap::new();
        for peer in self.peers.values() {
            if let Claim::Formed { uuid, members, .. } = &peer.claim {
                formed.get_or_insert_with(*uuid, || LinkedCluster { founders: members.clone(), linked: 0 }).linked += 1;
            }
        }
        let uuids: Vec<ClusterUuid> = formed.keys().copied().collect();
        // A cluster that was replaced by a recovery or a restore no longer counts.
        formed.retain(|uuid, _| !uuids.iter().any(|other| other.succeeds(*uuid)));
        formed
    }

    /// Fails if another cluster with the same cluster id is linked, or was heard of within `options.release`.
    fn check_single(&self, uuid: ClusterUuid) -> Result<(), String> {
        let heard =
            self.other_cluster.filter(|(_, at)| self.now.since(*at) < self.options.release).map(|(other, _)| other);
        let uuids: VecSet<ClusterUuid> = self.formed_peers().into_keys().chain(heard).chain([uuid]).collect();
        if uuids.len() > 1 { Err(two_clusters(&self.identity.cluster_id, uuids.iter())) } else { Ok(()) }
    }

    /// The last promise that this node gave up, unless its set is dead. The sets of earlier promises are always dead.
    /// In memory, a crash erases a promise anyway, and a member that has crashed can never give it up.
    pub(super) fn unresolved_promise(&self) -> Option<&Abandoned> {
        let last = self.identity.abandoned.iter().rev().find(|abandoned| !abandoned.set.is_empty());
        last.filter(|abandoned| !self.is_dead(&abandoned.set) && !self.options.is_ephemeral())
    }

    /// A set is dead when at least half of its ids were given up, because the other ids are no majority.
    fn is_dead(&self, members: &[NodeId]) -> bool {
        self.given_up(members) >= members.len().div_ceil(2)
    }

    pub(super) fn given_up(&self, members: &[NodeId]) -> usize {
        let own = |id: &NodeId| self.identity.abandoned.iter().any(|abandoned| abandoned.node == *id);
        members.iter().filter(|id| self.abandoned_ids.contains(id) || own(id)).count()
    }

    /// The sets whose end matters to this node: its current one and those that it gave up.
    fn relevant_sets(&self) -> impl Iterator<Item = Vec<NodeId>> + '_ {
        let current = match &self.identity.phase {
            Phase::Promised(set) | Phase::Formed { founders: set, .. } => Some(set),
            Phase::Fresh | Phase::JoinOnly { .. } => None,
        };
        let current = current.map(|set| set.nodes().iter().map(|node| node.id).collect());
        current.into_iter().chain(self.identity.abandoned.iter().map(|abandoned| abandoned.set.clone()))
    }

    fn configured(&self, id: NodeId, name: &str) -> ConfiguredNode {
        let durability = self.options.durability;
        ConfiguredNode { id, name: name.to_owned(), durability, standing: Standing::Voter }
    }

    pub(super) fn uuid_of(&self, set: &Configuration) -> ClusterUuid {
        founding_uuid(&self.identity.cluster_id, set)
    }

    fn write(&mut self, phase: Phase) {
        let identity = Identity { phase, ..self.identity.clone() };
        self.start_write(identity);
    }

    /// Takes a new id. `set` is the set that the old id had promised, or empty.
    fn abandon_id(&mut self, set: Vec<NodeId>) {
        let mut abandoned = self.identity.abandoned.clone();
        abandoned.push(Abandoned { node: self.identity.node, set });
        if abandoned.len() > ABANDONED_MAX {
            // Keep the last promise, because it prevents this node from promising again too early.
            let last = abandoned.iter().rposition(|abandoned| !abandoned.set.is_empty());
            // Remove the oldest id, or the second oldest if the oldest has that promise.
            abandoned.remove(usize::from(last == Some(0)));
        }
        let node = NodeId(self.rng.next_u128());
        self.start_write(Identity { node, phase: Phase::Fresh, abandoned, ..self.identity.clone() });
    }

    fn start_write(&mut self, identity: Identity) {
        self.writing = Some(identity.clone());
        self.outputs.push_back(Output::WriteIdentity(identity));
    }

    pub(super) fn gives_up_its_id(&self) -> bool {
        self.writing.as_ref().is_some_and(|identity| identity.node != self.identity.node)
    }

    /// The directly linked nodes of this cluster, which may not be in its configuration yet.
    pub fn formed_with(&self) -> impl Iterator<Item = (NodeId, &Hello)> {
        let own = self.uuid();
        let is_ours = move |hello: &Hello| matches!(hello.claim, Claim::Formed { uuid, .. } if Some(uuid) == own);
        self.peers.iter().filter(move |(_, hello)| is_ours(hello)).map(|(id, hello)| (*id, hello))
    }

    /// Whether this node repeats its state without being asked. A formed node does so while it knows no leader. For
    /// example, it may wait until the leader lets it join again. After an attempt to leave, it always does so: no peer
    /// confirms that it stays, and a leader that has missed this would never give it a vote.
    fn repeats_state(&self) -> bool {
        !matches!(self.identity.phase, Phase::Formed { .. }) || !self.has_leader || self.has_tried_to_leave
    }

    fn broadcast(&mut self) {
        let ids: Vec<NodeId> = self.peers.keys().copied().collect();
        ids.into_iter().for_each(|id| self.send_state(id));
    }

    fn send_state(&mut self, to: NodeId) {
        self.send(to, Message::Hello(self.hello()));
        if let Phase::Promised(set) = &self.identity.phase {
            self.send(to, self.promises(self.uuid_of(set)));
        }
        if !self.identity.abandoned.is_empty() {
            self.send(to, Message::Abandoned(self.identity.abandoned.clone()));
        }
    }

    fn promises(&self, uuid: ClusterUuid) -> Message {
        Message::Promises { uuid, promised: self.promised.iter().copied().collect() }
    }

    fn send(&mut self, to: NodeId, message: Message) {
        self.outputs.push_back(Output::Send { to, message });
    }
}

/// The uuid is a hash, so that all nodes find the same one without a coordinator.
pub fn founding_uuid(cluster_id: &str, founders: &Configuration) -> ClusterUuid {
    let id = cluster_id.as_bytes();
    ClusterUuid(xxh3_128(&[&(id.len() as u64).to_le_bytes(), id, &founders.encode()[..]].concat()))
}

fn two_clusters<'a>(cluster_id: &str, uuids: impl Iterator<Item = &'a ClusterUuid>) -> String {
    let uuids: Vec<String> = uuids.map(ClusterUuid::to_string).collect();
    format!(
        "there are several clusters named {cluster_id:?}: {}. The nodes of each stay apart; a new node joins neither. \
         Correct the seeds, and give each cluster its own name",
        uuids.join(" and ")
    )
}
