//! The messages of SWIM, the failure detector. Each datagram has one [`Body`], and piggybacks gossip about members. The
//! module `wire` encodes them. A *question* is a message that expects an answer.

use std::net::SocketAddr;

use super::Update;
use crate::{ClusterUuid, Generation, NodeId};

/// Identifies a question; the answer repeats it. It is random, so only a node that has seen the question can answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Seq(pub u64);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    pub body: Body,
    /// The most urgent update comes first.
    pub updates: Vec<Update>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    /// Asks whether a node is there. The answer is `Ack`, or `Gone` if the receiver is not the target.
    Ping {
        seq: Seq,
        /// The expected node, and the number of its process start. `None` accepts any node at this address.
        target: Option<(NodeId, Generation)>,
    },
    /// The sender is alive. If the `Ack` answers a `PingReq`, the target of that request is alive too.
    Ack {
        /// The number of the ping or ping request.
        seq: Seq,
    },
    /// Asks the receiver to ping `target` at the address in the receiver's table. So nobody can direct pings elsewhere.
    PingReq {
        /// The `Ack` repeats this number.
        seq: Seq,
        target: NodeId,
    },
    /// The ping has reached another node, or another process start of its target.
    Gone {
        /// The number of the ping.
        seq: Seq,
    },
    /// Tells the receiver that the sender belongs to another cluster, in answer to a question. The receiver forgets the
    /// sender.
    Apart {
        cluster: ClusterUuid,
        /// The version of the sender's record, the data that it publishes about itself. A later record overrules this
        /// message.
        version: u64,
    },
    /// Carries only updates, and gets no answer.
    Gossip,
    /// Asks for a page of the member table. Each request gets one datagram, so the asker sets the pace.
    SyncRequest {
        seq: Seq,
        /// The last id that the asker has; `None` for the first page.
        after: Option<NodeId>,
    },
    /// A page of the member table, in the order of ids. The entries are the updates of the message.
    SyncResponse {
        seq: Seq,
        /// Ask for the page after this id; `None` on the last page.
        next: Option<NodeId>,
        /// The source address of the request, as the receiver saw it.
        observed: SocketAddr,
    },
}
