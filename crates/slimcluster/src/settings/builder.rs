//! `ClusterBuilder`, which collects the settings of a node, and validates them at its start.
//!
//! Some settings fall back to environment variables here. `environment.rs` builds a whole builder from variables.
//!
//! The *plug-ins* are the replaceable parts: transport, storage and discovery. To *found* a cluster is to take part in
//! its bootstrap. `settings.meta` is what the node gossips about itself: its HTTP address and its tags.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use slimcluster_core::Durability;
use slimcluster_core::bootstrap::{ZONE_BYTES_MAX, is_zone};
use slimcluster_core::swim::{HTTP_BYTES_MAX, TAGS_BYTES_MAX, Tags, is_plain};
use slimcluster_seal::Keyring;

use super::consensus::Raft;
use super::deployment::Deployment;
use super::environment;
use super::extension::{Extension, Extensions};
use super::key_source::KeySource;
use super::known_variables::{BACKUP, BACKUP_KEYS, KnownVariables};
use super::membership::Membership;
use super::naming::Naming;
use super::node::{PlugIns, Settings};
use super::request_timeout::RequestTimeout;
use super::serialization::Serialization;
use super::variables::{BUILD, IGNORE_SILENT_SEEDS, JOIN, KEY, MEMORY_LIMIT, OPS, REQUIRE_TOKEN, SQL_CACHE, ZONE};
use super::{slips, values};
use crate::discovery::{Discover, Seeds, check_address_text};
use crate::error::{StartError, check_cluster_id, check_text};
use crate::status::BUILD_TAG;
use crate::status::{HttpServer, announce_http};
use crate::storage::Storage;
use crate::transport::Transport;

/// Describes a node. Create the builder with [`Cluster::builder`](crate::Cluster::builder), set the options, and call
/// [`ClusterBuilder::start`].
///
/// ```no_run
/// # use slimcluster::prelude::*;
/// # async fn example() -> slimcluster::Result<()> {
/// let cluster = Cluster::builder("shop") // the same on every node
///     .node_name("n1") // unique
///     .transport(IpTransport::port(60_001).bind("0.0.0.0")) // for the other nodes, UDP and TCP
///     .key_file("/run/secrets/shop-key") // the same on every node; or set SLIMCLUSTER_KEY
///     .seeds(["n1.internal:60001", "n2.internal:60001"]) // some nodes to ask first
///     .consensus(Raft::nodes(3)) // how many nodes form the cluster
///     .storage(Wal::at("/var/lib/shop"))
///     .start()
///     .await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
#[must_use = "nothing runs before start()"]
pub struct ClusterBuilder {
    settings: Settings,
    plug_ins: PlugIns,
    pub(crate) extensions: Extensions,
    /// The variables that the node or an extension reads. Any other `SLIMCLUSTER_` variable causes a warning.
    known_variables: KnownVariables,
    /// Set by `forbid_founding`, to the data directory at that call (which may be `None`). `finish` enforces both, so
    /// that no later call of the builder can undo them.
    only_joins_in: Option<Option<PathBuf>>,
    /// The operator's variables that later calls of the builder must not undo. `None` unless the options come from
    /// variables.
    deployment: Option<Deployment>,
    // These five enter `settings` at the start, because reading or checking them can fail.
    node_name: Option<String>,
    /// The method or variable that has named the build, and the name.
    build: Option<(&'static str, String)>,
    /// The same for the zone.
    zone: Option<(&'static str, String)>,
    tags: Vec<(String, String)>,
    key: Option<KeySource>,
}

impl ClusterBuilder {
    pub(crate) fn new(cluster_id: String) -> Self {
        let settings = Settings::new(cluster_id);
        let plug_ins = PlugIns::default();
        ClusterBuilder {
            settings,
            plug_ins,
            extensions: Extensions::default(),
            known_variables: KnownVariables::default(),
            only_joins_in: None,
            deployment: None,
            node_name: None,
            build: None,
            zone: None,
            tags: Vec::new(),
            key: None,
        }
    }

    /// Gives the node the clock of a test cluster, lets its HTTP clients in, and ignores the developer's variables.
    #[cfg(feature = "testing")]
    pub(crate) fn in_test(mut self, time: Arc<crate::base::time::Time>) -> Self {
        self.settings.time = time;
        self.known_variables.covers_all = true;
        self.settings.requires_token.get_or_insert(false);
        self
    }

    #[cfg(feature = "testing")]
    pub(crate) fn varying_request_timeout(mut self, timeout: RequestTimeout) -> Self {
        self.settings.request_timeout = timeout;
        self
    }

    /// Records that the settings come from environment variables. `names` are the variables that were read.
    pub(super) fn of_variables(mut self, deployment: Deployment, names: Vec<&'static str>) -> Self {
        self.known_variables.names = names;
        ClusterBuilder { deployment: Some(deployment), ..self }
    }

    /// Takes the variables that have no method.
    pub(super) fn with_variables(mut self, variable: environment::Lookup<'_>) -> Result<Self, StartError> {
        self.settings.ops = OPS.read(variable)?;
        self.settings.ignores_silent_seeds = IGNORE_SILENT_SEEDS.read(variable)?.unwrap_or_default();
        Ok(self)
    }

    /// The name of this node. It must be unique in the cluster. Default: the host name.
    ///
    /// A node that starts on its data directory under a new name is renamed, and keeps its role in the cluster.
    pub fn node_name(mut self, name: impl Into<String>) -> Self {
        self.node_name = Some(name.into());
        self
    }

    /// The name of this program's build, such as `env!("CARGO_PKG_VERSION")` or a commit. The other members see it as
    /// [`Member::build`](crate::Member::build), and so do `slimcluster status` and the dashboard.
    ///
    /// The name has at most 64 bytes, and contains no commas or quotes. It takes its length and 19 bytes of the
    /// [tags](ClusterBuilder::tag). Default: the environment variable `SLIMCLUSTER_BUILD`, or none.
    pub fn build_name(self, name: impl Into<String>) -> Self {
        self.build_from("build_name", name.into())
    }

    /// Like `build_name`. An error about the name blames `origin`.
    pub(super) fn build_from(self, origin: &'static str, name: String) -> Self {
        ClusterBuilder { build: Some((origin, name)), ..self }
    }

    /// The availability zone of this node, or any other group of nodes that may fail together, such as a rack. The
    /// leader spreads the votes over the zones, and [`Status::critical_zones`](crate::Status::critical_zones) says
    /// whether the cluster would survive the loss of each.
    ///
    /// The name has 1 to 64 bytes, and contains no commas or quotes. Default: the environment variable
    /// `SLIMCLUSTER_ZONE`, or none.
    pub fn zone(self, name: impl Into<String>) -> Self {
        self.zone_from("zone", name.into())
    }

    /// Like `zone`. An error about the name blames `origin`.
    pub(super) fn zone_from(self, origin: &'static str, name: String) -> Self {
        ClusterBuilder { zone: Some((origin, name)), ..self }
    }

    /// The transport carries the messages between nodes. Default: `IpTransport::port(60001)`, on loopback only.
    pub fn transport(mut self, transport: impl Transport) -> Self {
        self.plug_ins.transport = Arc::new(transport);
        self
    }

    /// The `HOST` or `HOST:PORT` at which other nodes reach this node, if it differs from the bound address (NAT).
    ///
    /// Without this setting, a node that binds all addresses (`0.0.0.0` or `::`) advertises the first of these that is
    /// available:
    ///
    /// 1. The local address from which the host reaches a seed.
    /// 2. The address of the first connected network interface. Bridges for containers and virtual machines, such as
    ///    `docker0`, are considered last.
    ///
    /// # An address that is known too late
    ///
    /// A node cannot change its advertised address while it runs. If it learns the correct address too late, it stops
    /// with `Error::Failed`, and uses that address after a supervisor such as systemd has restarted it. This happens in
    /// three cases:
    ///
    /// * The node started without a network, and the network came up before the node became ready.
    /// * The host has several networks, the seeds' DNS name became resolvable only after the node had started, and no
    ///   other node can reach the address that the node chose.
    /// * The advertised host name resolved to another host at startup, for example from a stale DNS cache, and begins
    ///   to resolve to this host within ten minutes.
    pub fn advertise(mut self, address: impl Into<String>) -> Self {
        self.settings.advertise = Some(address.into());
        self
    }

    /// The address of this node's HTTP server, `HOST:PORT`. Other nodes forward requests to it while this node leads.
    pub fn advertise_http(mut self, address: impl Into<String>) -> Self {
        self.settings.meta.http = Some(address.into());
        self
    }

    /// Describes this node to the others, for example with `tag("cache", "warm")`; see
    /// [`Cluster::members_with`](crate::Cluster::members_with). All tags have at most 256 bytes, written as
    /// `cache=warm,rack=7`, and contain no commas or quotes.
    pub fn tag(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.tags.push((name.into(), value.into()));
        self
    }

    /// The secret key of the cluster: 64 hexadecimal digits, the same on every node. `slimcluster key` prints one. With
    /// a key, all messages between the nodes are encrypted, and a node without the key is no member.
    ///
    /// Default: the environment variable `SLIMCLUSTER_KEY`, or the file that `SLIMCLUSTER_KEY_FILE` names. Without any
    /// of these, the node listens on loopback only.
    ///
    /// # Change the key
    /// The setting may also be a list. The first key encrypts, and all keys are accepted. `none` stands for messages
    /// without a key. So a running cluster changes its key in three rolling restarts: `OLD,NEW`, then `NEW,OLD`, then
    /// `NEW`. It gets its first key by `none,KEY`, then `KEY,none`, then `KEY`. Before the
    /// third step, `GET /cluster` must show the new `key` on every node, and the old one in no `keys_heard`.
    pub fn key(mut self, key: impl Into<String>) -> Self {
        self.key = Some(KeySource::Text(".key(..)", key.into()));
        self
    }

    /// Like [`ClusterBuilder::key`], but reads the key from a file when the node starts.
    pub fn key_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.key = Some(KeySource::File(path.into()));
        self
    }

    /// With `false`, the status and the metrics are open to all, and HTTP clients on this host need no API token for
    /// `/v1`. Without a cluster key, they need none for `/admin` either. This is unsafe if a proxy or a sidecar runs on
    /// this host, because remote clients can then look local. With `true`, the node refuses to start without a key.
    ///
    /// Default: the environment variable `SLIMCLUSTER_REQUIRE_TOKEN`. Without either, all clients need a token.
    pub fn require_token(mut self, required: bool) -> Self {
        self.settings.requires_token = Some(required);
        self
    }

    /// Allows addresses that other hosts can reach, although the node has no key. Use it only in a network that you
    /// trust.
    pub fn allow_insecure(mut self) -> Self {
        self.settings.allow_insecure = true;
        self
    }

    /// The format of messages: [`Protobuf`](crate::Protobuf), the default, or the readable [`Json`](crate::Json).
    pub fn serialization(mut self, serialization: impl Into<Serialization>) -> Self {
        self.settings.serialization = serialization.into();
        self
    }

    /// Where the node keeps its data: `Wal::at("directory")`, or `Memory`. Required with consensus, otherwise unused.
    pub fn storage(mut self, storage: impl Storage) -> Self {
        self.plug_ins.storage = Some(Arc::new(storage));
        self
    }

    /// How the node knows the other members. Default: [`Swim::lan`](crate::Swim::lan).
    pub fn membership(mut self, membership: impl Into<Membership>) -> Self {
        self.settings.membership = membership.into();
        self
    }

    /// Adds a leader and replicated state. Without consensus, the cluster has only members and events.
    pub fn consensus(mut self, raft: Raft) -> Self {
        self.settings.consensus = Some(raft);
        self
    }

    /// Looks for other members at these addresses, each `HOST:PORT`. Each search resolves the host names again. This
    /// node's own address may be in the list.
    ///
    /// If a seed's DNS name does not resolve, the node uses the address to which the name last resolved, and the other
    /// seeds.
    pub fn seeds<A: Into<String>>(mut self, addresses: impl IntoIterator<Item = A>) -> Self {
        let all = self.settings.seeds.addresses().iter().cloned().chain(addresses.into_iter().map(Into::into));
        self.settings.seeds = Seeds::new(all.collect::<Vec<_>>());
        self
    }

    /// Promises that the seeds always resolve to all running nodes, also to those that are cut off. A cluster in memory
    /// then counts a voter as ended once its address is dropped. A false promise can cause a split brain.
    ///
    /// Default: no. In Kubernetes, the promise holds for a headless Service with `publishNotReadyAddresses`.
    pub fn seeds_complete(mut self, complete: bool) -> Self {
        self.settings.are_seeds_complete = complete;
        self
    }

    /// Adds another source of addresses, besides the seeds.
    pub fn discovery(mut self, source: impl Discover) -> Self {
        self.plug_ins.discovery.push(Arc::new(source));
        self
    }

    /// How long a submit or a read may take before it fails. Default: 5 s.
    pub fn request_timeout(mut self, timeout: Duration) -> Self {
        self.settings.request_timeout = RequestTimeout::Fixed(timeout);
        self
    }

    /// Whether SIGTERM and Ctrl-C stop only the node, not the process. Default: yes. If so, `main` must wait for
    /// [`Cluster::stopped`](crate::Cluster::stopped) and return. After the last node of the process has stopped, both
    /// signals end the process again. So say no if your program handles them itself.
    pub fn handle_signals(mut self, handle: bool) -> Self {
        self.settings.handle_signals = handle;
        self
    }

    /// How long a shutdown first waits for the running jobs of `slimcluster-queue`. Default: not at all.
    ///
    /// Meanwhile, workers take no new job, and the rest of the node works as before. The usual shutdown begins when
    /// the jobs have ended, after this time, or at a second signal. So add this time to that of your platform, which
    /// kills a process that takes too long to stop.
    pub fn job_grace_period(mut self, time: Duration) -> Self {
        self.settings.job_grace_period = time;
        self
    }

    /// Whether this node comes back with its data after a stop. Default: yes, unless its storage is
    /// [`Memory`](crate::Memory). A voter that does not come back gives its vote to another node before it stops. Use
    /// `false` for nodes without a disk or a name of their own, such as those of a Kubernetes Deployment.
    pub fn stable_identity(mut self, stable: bool) -> Self {
        self.settings.stable_identity = stable;
        self
    }

    /// The memory that this process may use, in bytes. Near it, the cluster
    /// [refuses new data](crate::Cluster::check_memory). It has an effect only on Linux, and with consensus.
    ///
    /// The setting overrides all detected limits. With a very large value, the node never considers itself short of
    /// memory, and risks an OOM kill.
    ///
    /// A voter that is full announces that in its tags, for which it needs 24 free bytes. To free memory, a full node
    /// also compacts the revision history of the etcd API, keeping the last ten minutes. A restarted node treats all
    /// existing revisions as new, so it frees nothing this way in its first ten minutes.
    ///
    /// Default: the environment variable `SLIMCLUSTER_MEMORY_LIMIT`, or the limits of the container and of `ulimit`.
    pub fn memory_limit(mut self, bytes: u64) -> Self {
        self.settings.memory_limit = Some(bytes);
        self
    }

    /// The size of the cache that all SQL databases of this process share, in bytes. Queries are fastest if it holds
    /// the databases. It takes its memory as it fills, and shrinks when the process nears its memory limit.
    ///
    /// The process fixes this size when it opens its first database, so a limit that is raised later does not enlarge
    /// it. The size never exceeds the memory of the host or the container.
    ///
    /// Default: the environment variable `SLIMCLUSTER_SQL_CACHE`, or an eighth of the
    /// [memory limit](ClusterBuilder::memory_limit), or 64 MiB without one.
    pub fn sql_cache(mut self, bytes: u64) -> Self {
        self.settings.sql_cache = Some(bytes);
        self
    }

    /// Adds an [`Extension`]. Extensions take each step in the order of these calls.
    pub fn with(mut self, extension: impl Extension) -> Self {
        self.known_variables.names.extend(extension.variables());
        let extension: Arc<dyn Extension> = Arc::new(extension);
        self.extensions.to_start.push_back(Arc::clone(&extension));
        self.extensions.to_attach.push(extension);
        self
    }

    /// Whether start errors should name the builder's methods or the environment variables.
    pub(crate) fn naming(&self) -> Naming {
        match self.deployment {
            Some(_) => Naming::Variables { advertise: self.settings.advertise.clone() },
            None => Naming::Methods,
        }
    }

    /// Checks and completes the settings.
    pub(crate) fn finish(mut self) -> Result<(Settings, PlugIns), StartError> {
        if let Some(directory) = self.only_joins_in.take() {
            if directory != self.wal_directory() {
                let remedy = "the backups would restore into another data directory: add the backup extension after \
                              the extension that changes the storage";
                return Err(StartError::option("storage", self.wal_directory().unwrap_or_default().display(), remedy));
            }
            self.forbid_founding();
        }
        let deployment = self.deployment.take();
        let known_variables = std::mem::take(&mut self.known_variables);
        self.settings.data_directory = self.wal_directory().and_then(|path| std::path::absolute(path).ok());
        let (mut settings, plug_ins) = self.validated()?;
        if !known_variables.covers_all {
            settings.ops = settings.ops.or(OPS.read(values::variable)?);
            settings.ignores_silent_seeds |= IGNORE_SILENT_SEEDS.read(values::variable)?.unwrap_or_default();
        }
        let unread = known_variables.unread();
        // The variables for backups do not apply to a node in memory that the program has configured itself, such as a
        // second node in the process.
        let is_durable = plug_ins.storage.as_ref().is_some_and(|it| it.durability() != Durability::Ephemeral);
        if (is_durable || deployment.is_some()) && settings.has_consensus() && !known_variables.covers(BACKUP) {
            if deployment.as_ref().is_some_and(|it| it.wants_backups) {
                return Err(slips::without_backups(BACKUP));
            }
            slips::check_no_backup_is_expected(&unread)?;
            settings.lacks_backups = deployment.as_ref().is_some_and(|it| it.has_backup_key)
                || unread.iter().any(|variable| BACKUP_KEYS.contains(&&*variable.name));
        }
        slips::check_spelling(&unread, &settings)?;
        if let Some(deployment) = deployment {
            // Apply the operator's variables again, in case the program has overwritten them.
            let only_joins = deployment.joins || deployment.never_votes;
            deployment.enforce(&mut settings, &plug_ins)?;
            if !only_joins {
                slips::check_cluster_name(&settings, &plug_ins)?;
            }
            environment::warn_of_template_leftover(&settings.node_name);
        } else {
            slips::heed_unread(&unread, &mut settings, &plug_ins)?;
        }
        unread.iter().filter(|variable| variable.name != JOIN.name).for_each(|it| it.warn(&settings.node_name));
        Ok((settings, plug_ins))
    }

    fn validated(self) -> Result<(Settings, PlugIns), StartError> {
        let mut settings = self.settings;
        let plug_ins = self.plug_ins;
        check_cluster_id(&settings.cluster_id)?;
        settings.node_name = match self.node_name {
            Some(name) => name,
            None => values::host_name().ok_or_else(|| {
                StartError::option("node_name", "", "this host has no name that could be read; call .node_name(..)")
            })?,
        };
        check_text("node_name", &settings.node_name, "give each node of the cluster a name of its own")?;
        plug_ins.transport.validate()?;
        settings.membership.validate()?;
        settings.seeds.validate()?;
        if let Some(raft) = &settings.consensus {
            raft.validate(&settings.node_name)?;
            if plug_ins.storage.is_none() {
                return Err(StartError::option(
                    "storage",
                    "none",
                    "consensus needs storage: call .storage(Wal::at(directory)), or .storage(Memory) to keep nothing",
                ));
            }
        }
        if plug_ins.discovery.len() > DISCOVERY_MAX {
            return Err(StartError::option(
                "discovery",
                plug_ins.discovery.len(),
                format!("at most {DISCOVERY_MAX} sources"),
            ));
        }
        if let Some(advertise) = &settings.advertise {
            check_advertise(advertise)?;
        }
        if let Some(http) = &settings.meta.http {
            check_http(http)?;
        }
        if !(REQUEST_TIMEOUT_MIN..=REQUEST_TIMEOUT_MAX).contains(&settings.request_timeout.now()) {
            return Err(StartError::option(
                "request_timeout",
                format!("{:?}", settings.request_timeout),
                format!("it must be between {REQUEST_TIMEOUT_MIN:?} and {REQUEST_TIMEOUT_MAX:?}"),
            ));
        }
        self.tags.iter().try_for_each(|(name, value)| settings.meta.tags.set(name, value))?;
        if let Some((origin, name)) = self.build.or(BUILD.read(values::variable)?.map(|name| (BUILD.name, name))) {
            add_build(&mut settings.meta.tags, &name).map_err(|problem| StartError::option(origin, name, problem))?;
        }
        let zone = self.zone.or(ZONE.read(values::variable)?.map(|name| (ZONE.name, name)));
        settings.zone = zone.map(|(origin, name)| checked_zone(origin, name)).transpose()?;
        // Until `Cluster::serve` says otherwise, the tags describe the HTTP server as one of the program.
        announce_http(&mut settings.meta, HttpServer::Custom);
        // For the key and the following settings, a value of the builder has priority over the environment variable.
        let key = self.key.map_or_else(KeySource::from_environment, |key| Ok(Some(key)))?;
        settings.ring = key.map_or_else(|| Ok(Keyring::plaintext()), KeySource::read)?;
        settings.requires_token =
            settings.requires_token.map_or_else(|| REQUIRE_TOKEN.read(values::variable), |given| Ok(Some(given)))?;
        if settings.requires_token == Some(true) && !settings.has_key() {
            return Err(StartError::option(
                REQUIRE_TOKEN.name,
                true,
                format!("the API token is derived from the cluster key: set {KEY}, too"),
            ));
        }
        settings.memory_limit = match settings.memory_limit {
            Some(bytes) => Some(
                values::checked_memory_size(bytes)
                    .map_err(|problem| StartError::option("memory_limit", bytes, problem))?,
            ),
            None => MEMORY_LIMIT.read(values::variable)?,
        };
        settings.sql_cache = match settings.sql_cache {
            Some(bytes) => Some(
                values::checked_memory_size(bytes)
                    .map_err(|problem| StartError::option("sql_cache", bytes, problem))?,
            ),
            None => SQL_CACHE.read(values::variable)?,
        };
        // Gossip tells the other members whether this node takes part in consensus.
        settings.meta.consensus = settings.has_consensus();
        Ok((settings, plug_ins))
    }
}

/// For an extension that restores a cluster instead of founding a new one.
impl ClusterBuilder {
    /// The [`Storage::wal_directory`] of a node with consensus.
    pub fn wal_directory(&self) -> Option<PathBuf> {
        self.settings.consensus.as_ref().and(self.plug_ins.storage.as_ref()?.wal_directory()).map(PathBuf::from)
    }

    /// Lets the node only join. Returns the number of nodes with which it would have founded a cluster, if any.
    #[doc(alias = "forbid_bootstrap")]
    pub fn forbid_founding(&mut self) -> Option<usize> {
        self.only_joins_in = Some(self.wal_directory());
        let only_joins = self.deployment.as_ref().is_some_and(|given| given.joins || given.never_votes);
        let raft = self.settings.consensus.as_mut()?;
        // `take` clears the flag, and returns its old value. The operator's variables clear it only in `finish`, so
        // they need a check of their own here.
        (std::mem::take(&mut raft.may_found) && !only_joins).then_some(raft.node_count)
    }
}

impl fmt::Debug for ClusterBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterBuilder")
            .field("cluster_id", &self.settings.cluster_id)
            .field("node_name", &self.node_name)
            .finish_non_exhaustive()
    }
}

fn checked_zone(origin: &'static str, name: String) -> Result<String, StartError> {
    if is_zone(&name) {
        return Ok(name);
    }
    let remedy = format!("give 1 to {ZONE_BYTES_MAX} bytes, without commas, quotes, backslashes or control characters");
    Err(StartError::option(origin, name, remedy))
}

/// Adds the name of the build to the gossiped tags.
fn add_build(tags: &mut Tags, name: &str) -> Result<(), String> {
    if name.contains(',') || !is_plain(name, BUILD_BYTES_MAX) {
        return Err(format!(
            "give at most {BUILD_BYTES_MAX} bytes, without commas, quotes, backslashes or control characters"
        ));
    }
    let no_room = format!("the build and the tags share {TAGS_BYTES_MAX} bytes; use a shorter name, or fewer tags");
    tags.set(BUILD_TAG, name).map_err(|_| no_room)
}

pub(crate) fn check_http(address: &str) -> Result<(), StartError> {
    check_address_text("advertise_http", address)?;
    if is_plain(address, HTTP_BYTES_MAX) {
        return Ok(());
    }
    Err(StartError::option("advertise_http", address, format!("give HOST:PORT of at most {HTTP_BYTES_MAX} bytes")))
}

/// An IPv6 address such as `::1` contains colons, but no port.
fn check_advertise(advertise: &str) -> Result<(), StartError> {
    let bare = advertise.trim_start_matches('[').trim_end_matches(']');
    let problem = match bare.parse::<std::net::IpAddr>() {
        Ok(ip) if ip.is_unspecified() || ip.is_multicast() => {
            "nobody can reach a node there; give an address of this host"
        }
        Ok(_) => return Ok(()),
        Err(_) if advertise.contains(':') => return check_address_text("advertise", advertise),
        Err(_) if advertise.is_empty() || advertise.len() > 255 || advertise.contains(char::is_whitespace) => {
            "give HOST or HOST:PORT as other nodes reach this one"
        }
        Err(_) => return Ok(()),
    };
    Err(StartError::option("advertise", advertise, problem))
}

/// Enough for a version and the hash of a commit.
const BUILD_BYTES_MAX: usize = 64;
const DISCOVERY_MAX: usize = 16;
const REQUEST_TIMEOUT_MIN: Duration = Duration::from_millis(10);
const REQUEST_TIMEOUT_MAX: Duration = Duration::from_secs(3600);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{IpTransport, Memory, StaticMembers};

    fn builder() -> ClusterBuilder {
        ClusterBuilder::new("c".to_owned()).node_name("n1")
    }

    fn problem(builder: ClusterBuilder) -> String {
        builder.validated().err().expect("refused").to_string()
    }

    #[test]
    fn absurd_options_are_refused_with_one_sentence_that_names_them() {
        assert!(builder().validated().is_ok());
        assert!(problem(ClusterBuilder::new(String::new())).contains("cluster id \"\" is refused: it is empty"));
        assert!(problem(ClusterBuilder::new("x".repeat(200))).contains("200 bytes"));
        assert!(problem(builder().node_name("a\nb")).contains("control characters"));
        assert!(problem(builder().seeds(["n1"])).contains("seeds \"n1\" is refused"));
        assert!(problem(builder().membership(StaticMembers::new(["x"]))).contains("StaticMembers \"x\""));
        assert!(problem(builder().consensus(Raft::nodes(3))).contains("Wal::at"));
        assert!(builder().consensus(Raft::nodes(3)).storage(Memory).validated().is_ok());
        assert!(problem(builder().consensus(Raft::nodes(0)).storage(Memory)).contains("Raft::nodes \"0\""));
        assert!(problem(builder().advertise("0.0.0.0")).contains("advertise \"0.0.0.0\""));
        assert!(problem(builder().advertise("host:0")).contains("advertise \"host:0\""));
        assert!(builder().advertise("[::1]").validated().is_ok());
        assert!(problem(builder().advertise_http("8080")).contains("HOST:PORT"));
        assert!(problem(builder().build_name("1,2")).contains("build_name \"1,2\" is refused: give at most 64 bytes"));
        assert!(problem(builder().build_name("x".repeat(65))).contains("at most 64 bytes"));
        assert!(problem(builder().build_name("1.2").tag("a", "x".repeat(240))).contains("share 256 bytes"));
        for zone in ["", "a,b", &"x".repeat(65)] {
            assert!(problem(builder().zone(zone)).contains("is refused: give 1 to 64 bytes"), "{zone}");
        }
        assert!(problem(builder().sql_cache(512)).contains("sql_cache \"512\" is refused: give at least"));
        assert!(problem(builder().memory_limit(512)).contains("memory_limit \"512\" is refused: give at least"));
        assert!(problem(builder().request_timeout(Duration::ZERO)).contains("request_timeout"));
        assert!(problem(builder().transport(IpTransport::port(1).bind(""))).contains("bind"));
        assert!(problem(builder().transport(IpTransport::port(1).multicast([10, 0, 0, 1]))).contains("multicast"));
    }

    #[test]
    fn a_text_that_is_no_key_is_refused_with_its_source_and_without_the_text() {
        let secret = "1".repeat(63);
        let refused = problem(builder().key(&secret));
        assert!(refused.starts_with("the key from .key(..) is refused: a key has 64"), "{refused}");
        assert!(!refused.contains(&secret), "{refused}");
        let missing = std::fs::read("/no/such/file").unwrap_err();
        let refusal = format!("the file /no/such/file is refused: {missing}");
        assert!(problem(builder().key_file("/no/such/file")).contains(&refusal));
        let file = tempfile::NamedTempFile::new().unwrap();
        assert!(problem(builder().key_file(file.path())).contains("it is empty"));
        std::fs::write(file.path(), format!(" {secret}1\n")).unwrap();
        assert!(builder().key_file(file.path()).validated().is_ok());
    }
}
