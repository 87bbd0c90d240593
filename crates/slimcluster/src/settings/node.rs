//! The settings of one node, with their defaults. [`ClusterBuilder`](crate::ClusterBuilder) explains each of them.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use slimcluster_core::swim::Meta;
use slimcluster_seal::Keyring;

use super::consensus::Raft;
use super::membership::{Membership, Swim};
use super::request_timeout::{REQUEST_TIMEOUT_DEFAULT, RequestTimeout};
use super::serialization::Serialization;
use super::variables::PORT_DEFAULT;
use crate::base::time::Time;
use crate::discovery::{Discover, Seeds};
use crate::storage::Storage;
use crate::transport::{IpTransport, Transport};

/// The builder fills this value, the start reads it, and the running node keeps it.
#[derive(Clone)]
pub(crate) struct Settings {
    pub cluster_id: String,
    /// Set if `SLIMCLUSTER_CLUSTER` has spaces or quotes around it: the id without them. The storage may have been
    /// created with either form.
    pub trimmed_cluster_id: Option<String>,
    pub node_name: String,
    pub data_directory: Option<PathBuf>,
    pub advertise: Option<String>,
    /// The HTTP address and the tags at the start. The application may advertise others later.
    pub meta: Meta,
    /// The value of `SLIMCLUSTER_HTTP`.
    pub http: Option<String>,
    /// The value of `SLIMCLUSTER_OPS`.
    pub ops: Option<SocketAddr>,
    /// An operator has said that the advertised HTTP address leads to that server, although its port may differ.
    pub is_http_mapped: bool,
    /// For this long after the begin of a stop, the node is not ready, but its servers take requests.
    pub stop_delay: Duration,
    /// How long a requested stop waits for running jobs before it begins.
    pub job_grace_period: Duration,
    /// A variable has a backup key, but the program has no extension that reads it.
    pub lacks_backups: bool,
    /// The cluster keys. The first one encrypts, and all are accepted.
    pub ring: Keyring,
    /// Only `Some(false)` lets any client in without an API token. `Some(true)` also demands a cluster key.
    pub requires_token: Option<bool>,
    pub allow_insecure: bool,
    pub serialization: Serialization,
    pub membership: Membership,
    pub consensus: Option<Raft>,
    pub seeds: Seeds,
    pub are_seeds_complete: bool,
    pub ignores_silent_seeds: bool,
    pub request_timeout: RequestTimeout,
    pub memory_limit: Option<u64>,
    pub sql_cache: Option<u64>,
    pub handle_signals: bool,
    pub stable_identity: bool,
    pub zone: Option<String>,
    /// The clock of schedules and rate limits, which a test cluster can advance.
    pub time: Arc<Time>,
}

/// The parts that an application can replace. They may own resources, so a stopped node must not keep them, as it keeps
/// its [`Settings`].
#[derive(Clone)]
pub(crate) struct PlugIns {
    pub transport: Arc<dyn Transport>,
    pub storage: Option<Arc<dyn Storage>>,
    pub discovery: Vec<Arc<dyn Discover>>,
}

impl Settings {
    pub fn new(cluster_id: String) -> Self {
        Settings {
            cluster_id,
            trimmed_cluster_id: None,
            node_name: String::new(),
            data_directory: None,
            advertise: None,
            meta: Meta::default(),
            http: None,
            ops: None,
            lacks_backups: false,
            ring: Keyring::plaintext(),
            requires_token: None,
            is_http_mapped: false,
            stop_delay: Duration::ZERO,
            job_grace_period: Duration::ZERO,
            allow_insecure: false,
            serialization: Serialization::default(),
            membership: Membership::Swim(Swim::lan()),
            consensus: None,
            seeds: Seeds::new([] as [String; 0]),
            are_seeds_complete: false,
            ignores_silent_seeds: false,
            request_timeout: RequestTimeout::Fixed(REQUEST_TIMEOUT_DEFAULT),
            memory_limit: None,
            sql_cache: None,
            handle_signals: true,
            stable_identity: true,
            zone: None,
            time: Arc::default(),
        }
    }

    pub fn has_consensus(&self) -> bool {
        self.consensus.is_some()
    }

    pub fn has_leases(&self) -> bool {
        self.consensus.as_ref().is_some_and(|raft| raft.lease_drift.is_some())
    }

    pub fn has_key(&self) -> bool {
        self.ring.keys().next().is_some()
    }

    /// The name of the key with which this node encrypts.
    pub fn key_name(&self) -> Option<String> {
        self.ring.sealing().map(|key| key.name().to_string())
    }
}

impl Default for PlugIns {
    fn default() -> Self {
        PlugIns { transport: Arc::new(IpTransport::port(PORT_DEFAULT)), storage: None, discovery: Vec::new() }
    }
}
