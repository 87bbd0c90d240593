//! The parts of a node that it lends to its group.

use crate::coordination::Owner;
use crate::mutants::mutant;
use crate::node::bootstrap::{self, Bootstrap};
use crate::node::io::{Member, MemberState};
use crate::node::members::Members;
use crate::node::options::NodeOptions;
use crate::node::outbox::Outbox;
use crate::node::peers::links::Links;
use crate::node::peers::releases::OlderPeers;
use crate::node::warnings::Subject;
use crate::storage::{Identity, Phase};
use crate::{ClusterUuid, Instant, NodeId};

/// The group sends on `links` and adds to `outbox`. Only the node changes the other fields.
pub(crate) struct Context {
    pub(crate) now: Instant,
    pub(crate) identity: Identity,
    pub(crate) options: NodeOptions,
    pub(crate) activity: Activity,
    /// Also knows which peers want to join. `None` if consensus is off or has stopped.
    pub(crate) bootstrap: Option<Bootstrap>,
    pub(crate) links: Links,
    pub(crate) older: OlderPeers,
    pub(crate) members: Members,
    pub(crate) outbox: Outbox,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Activity {
    Runs,
    /// The node is stopping. Leader tasks and the holders of locks may still save their work.
    EndsWork,
    /// The node is stopping, and takes no more requests.
    Stops,
}

impl Context {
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

    /// Whether the cluster was ever recovered or restored.
    pub(super) fn was_recovered(&self) -> bool {
        let Identity { cluster_id, phase: Phase::Formed { uuid, founders }, .. } = &self.identity else { return false };
        uuid.succeeds(bootstrap::founding_uuid(cluster_id, founders))
    }

    /// The first number for requests to peers. Earlier processes used lower numbers, so answers to them match nothing.
    pub(crate) fn first_number(&self) -> u64 {
        let generation = if mutant!(NumbersBeginAgain) { 0 } else { self.identity.generation.0 };
        // 2^48 numbers last nine years at a million per second. The numbers repeat after 65,536 process starts, but no
        // answer is that late.
        (generation << 48) + 1
    }

    pub(crate) fn is_in_memory(&self) -> bool {
        self.options.consensus.as_ref().is_some_and(|consensus| consensus.bootstrap.is_ephemeral())
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.activity != Activity::Runs
    }

    /// All members, including this node.
    pub(crate) fn members(&self) -> Vec<Member> {
        self.members.list(&self.options, &self.identity, self.now)
    }

    pub(crate) fn reaches(&self, node: NodeId) -> bool {
        node == self.id() || self.links.is_up(node)
    }

    /// Asks SWIM too, because a paused process keeps its links for a while.
    pub(crate) fn is_in_contact(&self, peer: NodeId) -> bool {
        self.links.is_up(peer) && self.members.gossiped(peer).is_none_or(|member| member.state == MemberState::Alive)
    }

    pub(crate) fn warn_of(&mut self, subject: Subject, text: String) {
        self.outbox.warn_of(self.now, subject, text);
    }

    pub(crate) fn feed_bootstrap(&mut self, input: bootstrap::Input) {
        if let Some(bootstrap) = &mut self.bootstrap {
            bootstrap.handle(self.now, input);
        }
    }
}

pub(crate) fn uuid_of(identity: &Identity, bootstrap: Option<&Bootstrap>) -> Option<ClusterUuid> {
    match &identity.phase {
        Phase::Formed { uuid, .. } => Some(*uuid),
        _ => bootstrap.and_then(Bootstrap::uuid),
    }
}
