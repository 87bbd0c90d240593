//! `Member`, `Leader` and `Status`.
//!
//! `io::Meta` is what a member gossips about itself: its HTTP address and its tags. The types in `io` are those of the
//! core, which this file converts into the public ones.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use serde::{Serialize, Serializer};
use slimcluster_core::io;
use slimcluster_core::{ClusterUuid, Index, NodeId, Term};

use super::versions::MachineVersions;
use super::{Condition, MemberState, Problem, Receiving, Role, Stage, StoredLog, StoredSnapshot};

/// A member of the cluster, as this node sees it.
///
/// It serializes with the names of its fields. The id is hexadecimal text, the state a word such as `alive`, and each
/// time a date of RFC 3339.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Member {
    /// The id of the member. It stays the same after restarts and changes of address.
    #[serde(serialize_with = "as_text")]
    pub id: NodeId,
    /// The name of the member, for people.
    pub name: String,
    /// The address at which other nodes reach the member.
    pub address: SocketAddr,
    /// Host and port of the member's HTTP server, if it has one.
    pub http: Option<String>,
    /// Host and port of the member's routes for operators, if they have a port of their own.
    pub ops: Option<String>,
    /// The [name of the member's build](crate::ClusterBuilder::build_name), if it has one.
    pub build: Option<String>,
    /// The names and values with which the member describes itself; see [`tag`](crate::ClusterBuilder::tag).
    pub tags: BTreeMap<String, String>,
    /// Whether the member is alive.
    pub state: MemberState,
    /// Whether the member has announced that it is restarting.
    pub restarting: bool,
    /// Whether the member is this node.
    pub is_self: bool,
    /// When this node first saw the member. Earlier runs of this node do not count.
    #[serde(serialize_with = "as_date")]
    pub joined_at: SystemTime,
    /// When the member was last known to answer.
    #[serde(serialize_with = "as_date")]
    pub last_seen: SystemTime,
    /// The kind of its HTTP server. `None` until the node serves HTTP.
    #[serde(skip)]
    pub(crate) server: Option<HttpServer>,
}

impl Member {
    /// `own` is the id of this node, and `started` its start time, from which the instants of the core count.
    pub(crate) fn new(member: io::Member, own: NodeId, started: SystemTime) -> Self {
        let at = |instant: slimcluster_core::Instant| started + Duration::from_micros(instant.as_micros());
        Member {
            is_self: member.id == own,
            joined_at: at(member.joined_at),
            last_seen: at(member.last_seen),
            ops: tag_of(&member.meta, OPS_TAG),
            server: HttpServer::of(&member.meta),
            build: build_of(&member.meta),
            tags: tags_of(&member.meta),
            id: member.id,
            name: member.name,
            address: member.address,
            http: member.meta.http,
            state: member.state,
            restarting: member.restarting,
        }
    }

    /// Whether the member is alive or only suspected. Such members can get messages.
    pub fn is_present(&self) -> bool {
        matches!(self.state, MemberState::Alive | MemberState::Suspect)
    }
}

/// JavaScript would round a number of 128 bits.
fn as_text<S: Serializer>(id: &NodeId, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(id)
}

fn as_date<S: Serializer>(time: &SystemTime, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&jiff::Timestamp::try_from(*time).map_err(serde::ser::Error::custom)?)
}

impl From<&Member> for NodeId {
    fn from(member: &Member) -> Self {
        member.id
    }
}

// These fields of a member are gossiped as reserved tags, because nodes of earlier releases pass tags on, but would
// drop new fields.
pub(crate) const BUILD_TAG: &str = "slimcluster.build";
/// The address of the routes for operators.
pub(crate) const OPS_TAG: &str = "slimcluster.ops";
/// A node has this tag while its memory is full.
pub(crate) const MEMORY_TAG: &str = "slimcluster.memory";
/// The kind of the HTTP server; see `HttpServer`.
pub(crate) const SERVER_TAG: &str = "slimcluster.http";

/// The kind of server at the advertised HTTP address of a member. The numbers travel in [`SERVER_TAG`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum HttpServer {
    /// A server of the program, or none yet.
    Custom = 1,
    /// The server of `Cluster::serve`. Other nodes can probe it to verify that the address leads to the right node.
    Plain = 2,
    /// Like `Plain`, and it also accepts forwarded requests on encrypted connections through the cluster port.
    Sealed = 3,
}

impl HttpServer {
    pub fn of(meta: &io::Meta) -> Option<HttpServer> {
        let number: u8 = tag_of(meta, SERVER_TAG)?.parse().ok()?;
        [HttpServer::Custom, HttpServer::Plain, HttpServer::Sealed].into_iter().find(|kind| *kind as u8 == number)
    }
}

/// Advertises the kind of this node's HTTP server in a tag. If the application's tags leave no room for it, peers treat
/// this node like one of an older release.
pub(crate) fn announce_http(meta: &mut io::Meta, server: HttpServer) {
    // Without an HTTP address, the empty value removes the tag.
    let value = if meta.http.is_some() { (server as u8).to_string() } else { String::new() };
    if let Err(error) = meta.tags.set(SERVER_TAG, &value) {
        crate::log!(
            WARN,
            "other nodes forward requests to this one unchecked, and in plain HTTP: {error}; use fewer or shorter \
             tags on this node"
        );
    }
}

/// The tags of the application.
pub(crate) fn tags_of(meta: &io::Meta) -> BTreeMap<String, String> {
    let tags = meta.tags.iter().filter(|(name, _)| ![BUILD_TAG, MEMORY_TAG, OPS_TAG, SERVER_TAG].contains(name));
    tags.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

pub(crate) fn build_of(meta: &io::Meta) -> Option<String> {
    tag_of(meta, BUILD_TAG)
}

fn tag_of(meta: &io::Meta, wanted: &str) -> Option<String> {
    meta.tags.iter().find(|(name, _)| *name == wanted).map(|(_, value)| value.to_owned())
}

pub(crate) fn state_name(state: MemberState) -> &'static str {
    match state {
        MemberState::Alive => "alive",
        MemberState::Suspect => "suspect",
        MemberState::Dead => "dead",
        MemberState::Left => "left",
    }
}

/// The leader, as far as this node knows. The other nodes may already have elected another one. So use
/// [`Replicated`](crate::Replicated) for anything that must not happen twice.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Leader {
    /// The id of the leader.
    pub id: NodeId,
    /// The name of the leader, or its id in hexadecimal if this node does not know the name yet.
    pub name: String,
    /// The term in which this leader was elected. Each election begins a new term.
    pub term: Term,
    /// Host and port of the leader's HTTP server, if it has one.
    pub http: Option<String>,
    /// Whether the leader is this node.
    pub is_self: bool,
    /// When this leader was elected, by the clock of this node. Until the leader has said that, it is when this node
    /// learned of the leader.
    pub since: SystemTime,
}

/// The status of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Status {
    /// Whether the node works, or what it waits for.
    pub stage: Stage,
    /// Every reason why this node cannot take a write, or why the cluster is at risk. A healthy node has none.
    pub problems: Vec<Problem>,
    /// The work that this node should take now.
    pub condition: Condition,
    /// How many more voters may fail. Only voters that could complete a commit now count. `None` until a leader has
    /// said it.
    ///
    /// The leader computes this number, and sends it to all nodes. A voter counts if it responds to the leader, stores
    /// each log entry within 2 s, and has no full disk, corrupt file or halted state machine. The 2 s are extended if
    /// the whole cluster is slow.
    ///
    /// The connections between the voters count too, because the remaining voters must elect a leader. If two voters
    /// cannot reach each other, three voters tolerate no failure, and five tolerate one. The nodes then report
    /// `voters_unlinked`, and a zone may become critical. A missing connection counts after 7 s, or after about 30 s
    /// with an election timeout of 2 s.
    ///
    /// A cluster that is configured to have a single voter tolerates no failure. That is not a health problem.
    pub tolerates: Option<usize>,
    /// The [zones](crate::ClusterBuilder::zone) whose loss would stop the cluster now, sorted. The list is empty if the
    /// cluster survives the loss of any one zone. A voter without a zone counts as lost with each of them.
    ///
    /// `None` until a leader has said it, and if no voter has a zone.
    pub critical_zones: Option<Vec<String>>,
    /// The role of the node in Raft.
    pub role: Role,
    /// The current Raft term. Each election begins a new term. The term is 0 if Raft is off.
    pub term: Term,
    /// The leader, if this node knows one.
    pub leader: Option<Leader>,
    /// The id of the cluster, once it has formed.
    pub uuid: Option<ClusterUuid>,
    /// The names of the nodes whose votes count. The list is empty until the cluster has formed.
    pub voters: Vec<String>,
    /// The names of the nodes that have all data but no vote. A learner may take the place of a lost voter.
    pub learners: Vec<String>,
    /// How many voters the leader keeps. With 0, it leaves the voters alone.
    pub voters_wanted: usize,
    /// The next change of the voters or learners, or what the leader waits for. Only the leader knows.
    pub next_change: Option<String>,
    /// The log position up to which commands are known to be stored on a majority.
    pub commit_index: Index,
    /// The log position up to which this node has applied the commands.
    pub applied_index: Index,
    /// Whether this node has caught up with the cluster since it started.
    pub ready: bool,
    /// The log that this node has stored.
    pub log: StoredLog,
    /// The newest saved state of this node. The node deletes the log before the previous one.
    pub snapshot: Option<StoredSnapshot>,
    /// The saved state that this node gets from the leader, because it was away for long. The progress may be 500 ms
    /// old.
    pub receiving: Option<Receiving>,
    /// The damage that this node has found in its data since its start, and what it has done about it.
    ///
    /// A running node continuously rereads its log and snapshots. It reads about 256 KiB per second, so a pass over
    /// 1 GiB takes 70 minutes.
    ///
    /// A running node repairs a corrupt log or snapshot by writing a new snapshot, with these limits:
    ///
    /// * If the repair happens on an upgraded node during a deployment, the new snapshot can prevent a rollback to the
    ///   old build of your program, like any other snapshot.
    /// * If a node cannot read log entries that it has not applied yet, it stops with an error. It repairs itself at
    ///   its next start.
    /// * Corruption in unused parts of a file is not reported. For example, the file `hardstate` stores the node's Raft
    ///   term and vote in two alternating slots, and the older slot counts as unused.
    pub damage: Option<String>,
    /// The name of the key with which this node encrypts its messages. `None` if it has no key.
    pub key: Option<String>,
    /// The names of the keys that this node accepts, and `none` if it accepts plaintext. During a change of the key,
    /// this shows which step the node has taken.
    pub keys_accepted: Vec<String>,
    /// The names of the keys that other nodes have used in the last minute, and `none` if they have sent plaintext.
    /// During a change of the key, the old one can go when no node hears it any more.
    pub keys_heard: Vec<String>,
    /// The [name of this node's build](crate::ClusterBuilder::build_name). [`Member::build`] has those of the others.
    pub build: Option<String>,
    /// The versions of each state machine of the application, sorted by name, as far as this node has applied the log.
    pub machines: Vec<MachineVersions>,
}

impl Status {
    /// The status of a node that knows no cluster.
    pub(crate) fn in_stage(stage: Stage) -> Self {
        Status {
            problems: Problem::of_stage(&stage).into_iter().collect(),
            stage,
            condition: Condition(Default::default()),
            tolerates: None,
            critical_zones: None,
            role: Role::None,
            term: Term(0),
            leader: None,
            uuid: None,
            voters: Vec::new(),
            learners: Vec::new(),
            voters_wanted: 0,
            next_change: None,
            commit_index: Index(0),
            applied_index: Index(0),
            ready: false,
            log: StoredLog::default(),
            snapshot: None,
            receiving: None,
            damage: None,
            key: None,
            keys_accepted: Vec::new(),
            keys_heard: Vec::new(),
            build: None,
            machines: Vec::new(),
        }
    }

    /// The reason why the node waits or has stopped. `None` if it works.
    pub fn waiting(&self) -> Option<&str> {
        match &self.stage {
            Stage::Forming { waiting } | Stage::WaitingForLeader { waiting } | Stage::WaitingForMachine { waiting } => {
                Some(waiting)
            }
            Stage::Stopped { reason } => Some(reason),
            Stage::Working => None,
        }
    }

    pub(crate) fn why_no_leader(&self) -> String {
        let other = match self.ready {
            true => "the leader or a majority did not answer",
            false => "this node has not caught up with the leader yet",
        };
        self.waiting().unwrap_or(other).to_owned()
    }
}
