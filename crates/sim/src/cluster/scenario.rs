//! The interface between a cluster and the code that drives it.

use bytes::Bytes;
use slimcluster_core::io::{Input, Output, RequestId};
use slimcluster_core::log::storage::Identity;
use slimcluster_core::machine::{Applied, Host};
use slimcluster_core::wire::message::PeerMessage;
use slimcluster_core::{NodeId, Term};

use super::Cluster;
use super::network::{Arrival, Endpoint};
use crate::checkers::Verdict;

/// Everything around the nodes: their application, their supervisor and their operator.
pub trait Scenario: Sized + 'static {
    /// The scenario's data about one place.
    type Notes: Default;
    /// The application in one process.
    type App;

    /// Registers the state machines of a process that starts.
    fn new_app(cluster: &mut Cluster<Self>, at: Endpoint, host: &mut Host, own: &Identity)
    -> Result<Self::App, String>;

    /// Sees each output before the cluster carries it out. The scenario must answer `Discover`, and end the process
    /// after `Stopped`.
    fn on_output(cluster: &mut Cluster<Self>, at: Endpoint, output: &Output) -> Verdict;

    fn on_moment(cluster: &mut Cluster<Self>, at: Endpoint, moment: Moment<'_>) -> Verdict;
}

/// A moment in the life of a process, apart from its outputs.
pub enum Moment<'a> {
    /// A packet arrives. The receiver, or the sender of a datagram, may be an endpoint outside all places.
    Arrives {
        arrival: &'a Arrival,
        is_from_outside: bool,
    },
    /// The node has handled its input, and its outputs follow.
    InputHandled,
    Elected(NodeId, Term),
    /// A step of the event loop is over. The process may have crashed in it.
    Stepped,
    /// A datagram leaves, with its seal.
    SendsDatagram(&'a Bytes),
    /// A message of a handshake leaves.
    SendsOpening(&'a Bytes),
    /// A frame leaves. Long messages are not decoded.
    SendsFrame {
        frame: &'a Bytes,
        message: Option<&'a PeerMessage>,
        to: Option<Endpoint>,
    },
    /// The log thread has a result for the node.
    Logged(&'a Input),
    /// The store has kept a snapshot that the log does not reach yet.
    SnapshotAhead,
    /// The host has stored a piece of a snapshot, and more will follow.
    SnapshotIncomplete,
    /// The apply thread begins a slice.
    Applies,
    /// The apply thread has a result for the node.
    Applied(&'a Applied),
    /// The replica has reached the index of this read.
    Readable(RequestId),
    /// The process is about to end.
    Ends,
    /// A planned crash has ended the process.
    Crashed,
}
