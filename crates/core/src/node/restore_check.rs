//! Keeps a restore from stopping a cluster that still works (rule 46).
//!
//! A restored cluster has a new uuid, and each node of the original cluster stops at the first greeting with it. So a
//! restored node first checks whether the original cluster has a leader. If so, the restored node stops instead.
//!
//! During the check, the node greets without a uuid, and runs neither Raft nor the bootstrap. It pretends to be a new
//! node that wants to join, because every release answers that: a member sends an invitation exactly if it knows a
//! leader. The node never accepts the invitation, and writes nothing to its store.

use std::net::SocketAddr;
use std::time::Duration;

use crate::base::sorted::VecMap;
use crate::bootstrap::{self, Claim};
use crate::context::Context;
use crate::io::Lane;
use crate::io::options::ConsensusOptions;
use crate::log::recovery;
use crate::log::recovery::REFUSAL_FILE;
use crate::raft::RecoveredLog;
use crate::wire::message::{Hello, PeerMessage};
use crate::{ClusterUuid, Instant, NodeId};

const ASK_EVERY: Duration = Duration::from_millis(100);
/// A seed has this time to answer, and a cluster without a leader to elect one. Slow settings lengthen both.
const WAIT_MIN: Duration = Duration::from_secs(3);
/// A DNS lookup may take 5 s, and so may the next announcement of a multicast group.
const FOUND_WITHIN: Duration = Duration::from_secs(6);
/// The original cluster counts as leaderless after this many election timeouts.
const ELECTIONS_AWAITED: u32 = 3;
/// An operator restores several nodes within this time. A cluster that was restored earlier is in production.
const SIBLINGS_WITHIN_SECONDS: u64 = 600;

pub(super) struct RestoreCheck {
    own: ClusterUuid,
    /// The cluster that has made the backup.
    original: ClusterUuid,
    /// The bootstrap part of this node's greeting.
    claim: bootstrap::Hello,
    /// Raft begins with this log.
    log: RecoveredLog,
    seeds_wait: Duration,
    leader_wait: Duration,
    has_seeds: bool,
    /// The check lasts at least until this time, so that discovery can find the original cluster.
    listens_until: Instant,
    /// This map is limited, because the node limits its links.
    original_members: VecMap<NodeId, OriginalMember>,
    /// `None` once the check has found a leader.
    next_poll: Option<Instant>,
}

/// A linked member of the original cluster.
struct OriginalMember {
    name: String,
    address: SocketAddr,
    uuid: ClusterUuid,
    /// Since when links in both directions carry questions and answers.
    answers_since: Option<Instant>,
}

impl RestoreCheck {
    /// The original cluster, if the node with this log must ask for it. Without discovery, it has no seeds to ask.
    pub(super) fn original_cluster(
        cx: &Context,
        options: &ConsensusOptions,
        log: &RecoveredLog,
    ) -> Option<ClusterUuid> {
        if options.bootstrap.has_discovery { recovery::original_in(log.hard_state, cx.uuid()?) } else { None }
    }

    pub(super) fn begin(
        cx: &mut Context,
        options: &ConsensusOptions,
        original: ClusterUuid,
        log: RecoveredLog,
    ) -> Self {
        let own = cx.uuid().unwrap_or(original);
        // The `claim` is the node's bootstrap phase, as peers see it. With `node_count` 0, it founds no cluster.
        let claim = bootstrap::Hello {
            name: options.bootstrap.name.clone(),
            node_count: 0,
            may_vote: false,
            is_leaving: false,
            durability: options.bootstrap.durability,
            placement: None,
            revision: 0,
            // Empty nodes found no cluster of their own while a peer has promised another one.
            claim: Claim::Promised { uuid: own },
        };
        cx.set_anonymous_hello(Some(claim.clone()));
        let seeds_wait = WAIT_MIN.max(options.bootstrap.listen_first);
        RestoreCheck {
            own,
            original,
            claim,
            log,
            seeds_wait,
            leader_wait: WAIT_MIN.max(options.raft.election_timeout_max * ELECTIONS_AWAITED),
            has_seeds: false,
            listens_until: cx.now() + FOUND_WITHIN.max(seeds_wait),
            original_members: VecMap::new(),
            next_poll: Some(cx.now() + ASK_EVERY),
        }
    }

    pub(super) fn on_discovered(&mut self, now: Instant, addresses: &[SocketAddr]) {
        // Discovery has found the first seeds, so only they need time to answer now.
        if !addresses.is_empty() && !std::mem::replace(&mut self.has_seeds, true) {
            self.listens_until = now + self.seeds_wait;
        }
    }

    pub(super) fn on_greeting(&mut self, hello: &Hello) {
        let claim = hello.bootstrap.as_ref().map(|peer| &peer.claim);
        match claim {
            // The peer says that it is a member of the cluster `uuid`.
            Some(&Claim::Formed { uuid, .. }) if self.is_original(uuid) => {
                let Hello { name, address, .. } = hello;
                let member = || OriginalMember { name: name.clone(), address: *address, uuid, answers_since: None };
                self.original_members.get_or_insert_with(hello.from, member);
            }
            _ => drop(self.original_members.remove(&hello.from)),
        }
    }

    /// Returns the reason why this node must stop, if the message proves a leader.
    pub(super) fn on_message(&mut self, cx: &Context, from: NodeId, message: &bootstrap::Message) -> Option<String> {
        let OriginalMember { name, address, answers_since, .. } = self.original_members.get_mut(&from)?;
        if !matches!(message, bootstrap::Message::Invitation(_)) {
            if cx.links().is_up(from) {
                answers_since.get_or_insert(cx.now());
            }
            return None;
        }
        self.next_poll = None;
        Some(format!(
            "this node was restored from a backup, but the original cluster still works: {name} at {address} has a \
             leader. To try a backup, restore it with --replace, --as and another cluster name. To replace that \
             cluster, stop its nodes, delete the file {REFUSAL_FILE} in the data directory of this node, and start \
             it again"
        ))
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.next_poll
    }

    /// Repeats the question. Returns true if no leader was found, so that the node may start.
    pub(super) fn handle_timeout(&mut self, cx: &mut Context) -> bool {
        let now = cx.now();
        if self.next_poll.is_none_or(|at| at > now) {
            return false;
        }
        self.next_poll = Some(now + ASK_EVERY);
        // Keep the members that still have a link in either direction.
        self.original_members.retain(|id, _| cx.links().is_up(*id) || cx.links().proven_greeting(*id).is_some());
        for (id, member) in self.original_members.iter() {
            // This is the state of a node that waits for an invitation.
            let claim = Claim::JoinOnly { uuid: member.uuid, is_alone: false };
            let question = bootstrap::Message::Hello(bootstrap::Hello { claim, ..self.claim.clone() });
            cx.send(*id, Lane::Control, &PeerMessage::Bootstrap(question));
        }
        // A member that cannot answer may have a leader, and would still stop at the next greeting.
        let lacks_leader =
            |member: &OriginalMember| member.answers_since.is_some_and(|at| now.since(at) >= self.leader_wait);
        now >= self.listens_until && self.original_members.values().all(lacks_leader)
    }

    /// The stage of the node, for people.
    pub(super) fn waiting(&self) -> String {
        let text = "this node was restored, and first asks whether the original cluster still works";
        match self.original_members.values().find(|member| member.answers_since.is_none()) {
            Some(OriginalMember { name, address, .. }) => format!(
                "{text}. Its node {name} at {address} runs, but has not answered: stop it, or let both nodes connect \
                 to each other"
            ),
            None => text.to_owned(),
        }
    }

    /// Ends the check, and returns the log for Raft. New links then name the restored cluster.
    pub(super) fn end(self, cx: &mut Context) -> RecoveredLog {
        cx.set_anonymous_hello(None);
        cx.restart_links();
        self.log
    }

    /// Whether this node would stop that cluster. A *sibling*, which the operator has restored at about the same time,
    /// does not count.
    fn is_original(&self, theirs: ClusterUuid) -> bool {
        // One uuid *succeeds* another if it was recovered or restored later from the same founding cluster.
        let is_sibling = theirs.succeeds(self.original) && self.own.seconds_after(theirs) <= SIBLINGS_WITHIN_SECONDS;
        self.own.succeeds(theirs) && !is_sibling
    }
}
