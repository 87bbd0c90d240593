//! The options of a node, as the driver or the simulator passes them to the core.
//!
//! A *link* is a stream connection to a peer. The *configuration* is the list of voters and learners.

use std::net::SocketAddr;
use std::time::Duration;

use crate::bootstrap::{BootstrapOptions, Placement};
use crate::io::Meta;
use crate::wire::Codec;
use crate::{Nonce, raft, swim};

#[derive(Clone, Debug)]
pub struct NodeOptions {
    /// The name of the node, unique in its cluster.
    pub name: String,
    /// The address where other nodes dial this one.
    pub address: SocketAddr,
    /// Metadata for other nodes. The node itself sets its field `consensus`, which says whether it takes part in Raft.
    pub meta: Meta,
    /// The encoding for sending. A node reads every encoding.
    pub codec: Codec,
    /// A random number for each process start. It distinguishes two processes that use the same identity.
    pub nonce: Nonce,
    pub membership: Membership,
    /// Announce this node on the multicast group.
    pub announce: bool,
    /// Limits the links with nodes outside the configuration, because each link takes a file descriptor. The limit
    /// applies separately to accepted links before their handshake, to other accepted links, and to dialled links.
    /// Nodes of the configuration are always let in and dialled.
    pub strangers_max: usize,
    /// Without these options, the node takes no part in consensus.
    pub consensus: Option<ConsensusOptions>,
    /// Whether this node comes back with its data after a stop. If not, it asks to be replaced as a voter before it
    /// stops.
    pub returns: bool,
    /// A node that stops and comes back announces that it will be back within this time.
    pub restart_within: Duration,
    /// The failure domain of this node, such as an availability zone. The leader spreads the voters over the zones.
    pub zone: Option<String>,
}

impl NodeOptions {
    /// The settings by which the leader ranks this node as a voter.
    pub(crate) fn placement(&self) -> Placement {
        Placement { zone: self.zone.clone(), returns: self.returns }
    }
}

/// How a node learns which other nodes exist.
#[derive(Clone, Debug)]
pub enum Membership {
    Swim(swim::Options),
    /// Discovery returns a static list of addresses. A member counts as alive while it has a link.
    Static,
}

#[derive(Clone, Debug)]
pub struct ConsensusOptions {
    pub raft: raft::Options,
    pub bootstrap: BootstrapOptions,
    pub proposals: ProposalOptions,
    /// Another node takes the place of a voter that is silent for this time.
    pub replace_after: Duration,
}

/// The limits for submitted commands that have no outcome yet.
#[derive(Clone, Copy, Debug)]
pub struct ProposalOptions {
    /// A command has its outcome within this time, or is reported as unknown.
    pub submit_deadline: Duration,
    /// A command that could not be sent to any leader is reported as not committed after this time.
    pub leader_wait: Duration,
    pub command_bytes_max: usize,
    /// The most bytes of commands in flight. Commands with an unknown outcome are forgotten if new ones need the room.
    pub pending_bytes_max: usize,
    /// Further messages with commands for the leader wait while this many bytes are unanswered. So the queue of a slow
    /// link stays short.
    pub forwarded_bytes_max: usize,
}

impl Default for ProposalOptions {
    fn default() -> Self {
        ProposalOptions {
            submit_deadline: Duration::from_secs(5),
            leader_wait: Duration::from_secs(3),
            // 1.25 MiB, like `entry_bytes_max` of Raft.
            command_bytes_max: 1_310_720,
            pending_bytes_max: 64 * 1024 * 1024,
            forwarded_bytes_max: 4 * 1024 * 1024,
        }
    }
}
