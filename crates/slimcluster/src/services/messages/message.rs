//! The item of a subscription, and the errors of messages.

use bytes::Bytes;
use slimcluster_core::NodeId;
use slimcluster_core::peers::topics::MEMBERS_MAX;
use slimcluster_core::wire::message::{BYTES_MAX, TOPIC_BYTES_MAX, Unanswered};

use crate::driver::Refusal;

/// An item of a [`Subscription`](crate::Subscription).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// A member has sent a message.
    Heard {
        /// The sender.
        from: NodeId,
        /// The message.
        bytes: Bytes,
    },
    /// Messages of a member may be lost, so a cache should empty itself. A connection broke, a queue was full, or the
    /// member has stopped, or has only now met this node.
    ///
    /// `Missed` is delivered on all topics, not only on the topic of a lost message.
    ///
    /// It can be late. Subscribers get `Missed` about 7 s after a network failure, and again when the network recovers.
    /// If TCP is blocked between two nodes but UDP works, `Missed` arrives only with the first successful connection,
    /// and the sender's log output names the blocked port.
    Missed {
        /// The sender.
        from: NodeId,
    },
}

/// Why a message was not sent, or a request has no answer.
///
/// Except after `Unanswered`, the call had no effect: it sent no message and registered no handler.
///
/// The HTTP status is 413 for `TooLarge`, and 503 for `UnknownMember`, `Overloaded` and `ShuttingDown`. `Unanswered`
/// has the status of its reason, and the other variants have 500.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MessageError {
    /// The topic is empty or too long.
    #[error("the topic {topic:?} is refused: give it 1 to {TOPIC_BYTES_MAX} bytes")]
    Topic {
        /// The topic.
        topic: String,
    },
    /// The topic has a handler already.
    #[error("the topic {topic:?} has a handler already: call answer(..) once for each topic")]
    InUse {
        /// The topic.
        topic: String,
    },
    /// The message is too large.
    #[error("a message of {bytes} bytes is refused: send at most {BYTES_MAX} at a time")]
    TooLarge {
        /// The size of the message.
        bytes: usize,
    },
    /// This node knows no such member, or the member is dead or has left.
    #[error("{id} is no living member: choose one from members()")]
    UnknownMember {
        /// The id that was given.
        id: NodeId,
    },
    /// The cluster is too large for a connection between each two members.
    #[error("the cluster has {members} members, and messages work with at most {MEMBERS_MAX}")]
    TooManyMembers {
        /// The number of living members.
        members: usize,
    },
    /// `ulimit -n` is too low to connect to all nodes. The error names the required value.
    #[error("messages between {members} members need more open files: start the process with `ulimit -n {files}`")]
    TooFewFiles {
        /// The number of living members.
        members: usize,
        /// The lowest limit of open files that is enough.
        files: usize,
    },
    /// Too many messages and commands are waiting on this node. Try again.
    #[error("too many messages and commands wait in this node: try again")]
    Overloaded,
    /// The node has stopped.
    #[error("the node is stopping")]
    ShuttingDown,
    /// A request has no answer.
    #[error("{member} gave no answer on the topic {topic:?}: {reason}")]
    Unanswered {
        /// The name of the member.
        member: String,
        /// The topic.
        topic: String,
        /// The reason, which also says whether the handler may have run.
        reason: Unanswered,
    },
}

impl From<Refusal> for MessageError {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Overloaded => MessageError::Overloaded,
            Refusal::Stopped => MessageError::ShuttingDown,
        }
    }
}
