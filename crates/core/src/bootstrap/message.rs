//! The messages of the bootstrap, and the inputs and outputs of [`super::Bootstrap`].
//!
//! A *set* is the nodes that form a new cluster together. A node *promises* a set by writing to disk that it will form
//! no other one. The parent module describes the protocol.

use std::net::SocketAddr;

use crate::log::configuration::Configuration;
use crate::log::storage::{Abandoned, Identity};
use crate::swim::is_plain;
use crate::{ClusterUuid, Durability, NodeId};

/// How a node describes itself in the handshake of a link, based on its durable state.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Hello {
    pub name: String,
    /// How many nodes the sender expects; 0 if it only joins clusters that exist.
    pub node_count: usize,
    /// The sender may become a voter of the cluster that it joins.
    pub may_vote: bool,
    /// The sender is about to leave, so its cluster must not let it in again.
    pub is_leaving: bool,
    pub durability: Durability,
    /// `None` from a peer that is too old to join (`peers/releases.rs`).
    pub placement: Option<Placement>,
    /// Rises with every change within one process, so that an older hello never replaces a newer one.
    pub revision: u64,
    pub claim: Claim,
}

/// The settings by which a leader compares nodes as voters.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Placement {
    /// The nodes of one zone may fail together. The name satisfies [`is_zone`].
    pub zone: Option<String>,
    /// The node comes back with its data after a stop, because its disk persists.
    pub returns: bool,
}

pub const ZONE_BYTES_MAX: usize = 64;

/// Whether `name` may be that of a zone. Lists of zones are written with commas.
pub fn is_zone(name: &str) -> bool {
    !name.is_empty() && !name.contains(',') && is_plain(name, ZONE_BYTES_MAX)
}

/// How far a node has come in forming or joining a cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[doc(alias = "phase")]
pub enum Claim {
    /// The node has promised nothing and has met no formed cluster.
    Fresh {
        /// The hash of the nodes with which it could form a cluster now, if there are enough.
        sees: Option<ClusterUuid>,
    },
    Promised {
        /// The hash of the nodes with which it has promised to form a cluster.
        uuid: ClusterUuid,
    },
    /// The node is part of a cluster. This also proves that all `members` have promised to form it.
    Formed {
        uuid: ClusterUuid,
        /// The nodes that formed the cluster, sorted.
        members: Vec<NodeId>,
        /// A majority has formed the cluster. Before that, its members may still give it up.
        is_final: bool,
    },
    /// The node has met a formed cluster that it is not part of.
    JoinOnly {
        uuid: ClusterUuid,
        /// The node keeps its state in memory, and no node of that cluster has answered for the release time (30 s).
        is_alone: bool,
    },
}

/// A message on a link whose handshake is complete. Messages may be lost, doubled or reordered.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Message {
    Hello(Hello),
    /// Members that are known to have promised the set with this hash.
    Promises {
        uuid: ClusterUuid,
        /// These members, sorted.
        promised: Vec<NodeId>,
    },
    /// Ids that the sender gave up, each with the set that it had promised.
    Abandoned(Vec<Abandoned>),
    /// The first configuration of the sender's cluster, which has had a leader. The receiver may join the cluster.
    Invitation(Configuration),
}

/// The answers without which a new node cannot rule out that its cluster exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unheard {
    None,
    /// The addresses of the seeds are not known yet.
    Discovery,
    Seeds(Vec<SocketAddr>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// This node has a link to the peer, which has described itself. A new link with the same peer repeats this input.
    PeerHello {
        id: NodeId,
        /// The peer's own description.
        hello: Hello,
    },
    PeerGone(NodeId),
    Message {
        from: NodeId,
        message: Message,
    },
    /// The clusters that the seeds of this node belong to. `None`: no seed has answered yet.
    Seeded(Option<Vec<ClusterUuid>>),
    Unheard(Unheard),
    /// This node's cluster has had a leader. Only formed nodes vote, so a majority has formed the set.
    MajorityFormed,
    /// The last [`Output::WriteIdentity`] is durable.
    IdentityWritten,
    /// The deadline has passed. An early or late timeout is harmless.
    Timeout,
}

/// The node executes the outputs in the order of polling.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    Send {
        to: NodeId,
        message: Message,
    },
    /// Replace the identity file; answer with [`Input::IdentityWritten`]. There is only one such write at a time.
    WriteIdentity(Identity),
    /// This node durably belongs to the cluster, as a founder or because it joins. A restart does not repeat this
    /// output.
    Formed {
        uuid: ClusterUuid,
        /// The first configuration: entry 1 of term 1, committed.
        founders: Configuration,
    },
    /// This node durably has a new id, because its cluster could not form. Links and consensus start again.
    NewIdentity(Identity),
    /// Why the cluster cannot form until a person changes something. Each reason is reported once while it lasts.
    Warning(String),
}
