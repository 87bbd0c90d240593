//! `Cluster`, the application's handle of a running node, with its basic methods: read the members and the status, and
//! stop the node.
//!
//! The methods either read the state that the node's event loop has published (`Shared`), or send it a request through
//! its inbox. Other files add further methods to `Cluster`, such as those for locks and keys.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use slimcluster_core::swim::TagError;
use slimcluster_core::{NodeId, WallTime};

use crate::base::time::Time;
use crate::driver::{Request, Shared, StopPhase};
#[cfg(feature = "http")]
use crate::http::{Cancellations, Probes, Tokens};
use crate::log;
use crate::services::Services;
use crate::settings::builder::check_http;
use crate::status::events::Events;
use crate::status::{HttpServer, Leader, Member, SERVER_TAG, Status, announce_http};

/// A running node of a cluster. Clones are cheap, and refer to the same node.
///
/// The node stops after [`Cluster::shutdown`], SIGTERM or Ctrl-C, or when all clones are dropped, and everything that
/// was made with them, such as a [`Replicated`](crate::Replicated).
///
/// ```
/// # use slimcluster::prelude::*;
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), slimcluster::BoxError> {
/// # let test = slimcluster::testing::TestCluster::start(2, |_| async { Ok(()) }).await?;
/// # let (cluster, other_node) = (test.node(0), test.node(1));
/// let mut events = cluster.events();
/// other_node.tag("zone", "east")?;
/// while let Some(event) = events.next().await {
///     if let EventKind::MetaChanged(member) = event.kind && member.tags.contains_key("zone") {
///         println!("{} is in the zone {}", member.name, member.tags["zone"]);
///         break;
///     }
/// }
/// assert_eq!(cluster.members_with("zone", "east").len(), 1);
/// # Ok(())
/// # }
/// ```
///
/// # Serve HTTP
///
/// Most programs end `main` with `cluster.serve(address, app.merge(cluster.ops_router()))`. All of these but
/// `serve_with` need the feature `http`, which is on by default.
///
/// | You want to | Call |
/// |---|---|
/// | serve an axum router until the node stops | [`serve`](Cluster::serve) |
/// | do that on a listener that you have bound | [`serve_on`](Cluster::serve_on) |
/// | do that after a long setup, and answer probes meanwhile | [`serve_app`](Cluster::serve_app) |
/// | run another server, such as actix-web or tonic | [`serve_with`](Cluster::serve_with) |
/// | give operators a port of their own, in the background | [`serve_ops`](Cluster::serve_ops) |
/// | answer probes while an extension delays the start | [`serve_ops_during`](Cluster::serve_ops_during) |
/// | add the routes that only show things: the next three, and `/commands` | [`ops_router`](Cluster::ops_router) |
/// | add only `/livez` and `/readyz` | [`health_router`](Cluster::health_router) |
/// | add only `/metrics` | [`metrics_router`](Cluster::metrics_router) |
/// | add only the dashboard, and `/cluster` for `slimcluster status` | [`page_router`](Cluster::page_router) |
/// | let operators change the cluster, under `/admin` | [`admin_router`](Cluster::admin_router) |
/// | offer keys and locks to other languages, under `/v1` | [`api_router`](Cluster::api_router) |
/// | do that with further routes of your own | [`api_router_with`](Cluster::api_router_with) |
///
/// # Effects on your process
///
/// The library changes no `ulimit`, environment variable or `tracing` subscriber. It has these effects:
///
/// * **Signals.** The handlers for SIGTERM and SIGINT stay installed. SIGPIPE keeps its action, and no socket of the
///   library raises it.
/// * **Threads.** A node keeps up to nine, and each database two. Others come and go with the work. Backups keep up to
///   11, and log shipping 11 more. The HTTP server runs on your tokio runtime.
/// * **Panics.** The library sets no hook. It catches the panics of state machines, tasks and jobs, unless you build
///   with `panic = "abort"`.
/// * **File descriptors.** The HTTP server closes client connections to keep a quarter of `ulimit -n` free, at most
///   256.
/// * **Heap.** Near the memory limit, and after checking a large snapshot, a node calls glibc's `malloc_trim`, which
///   blocks allocations briefly.
/// * **stderr.** A few notices at the start bypass your subscriber.
/// * **SQLite's globals.** The first `attach` of a database initialises SQLite, so call `sqlite3_config` earlier. It
///   wraps SQLite's allocator, and registers five VFSs and an auto-extension, which ignore your other databases. A
///   `Database` of release 0.1.2 also hooks `localtime`.
/// * **SQLite's page caches.** A write with `RETURNING` outside a transaction empties those of all connections, if
///   SQLite has `SQLITE_ENABLE_MEMORY_MANAGEMENT`.
/// * **SQLite's error log.** The self-tests of the first `attach` write to it, such as "misuse" and "constraint failed:
///   t.a". So does each such `RETURNING` write: a notice (code 27) with `slimcluster_flush`. Retries add a line too, as
///   after a change of the schema.
#[derive(Clone)]
pub struct Cluster {
    handle: Arc<Handle>,
}

struct Handle {
    shared: Arc<Shared>,
    /// The built-in services: locks, keys, tasks and messages.
    services: Arc<Services>,
    /// The API tokens that the HTTP routes accept. They are derived from the cluster keys.
    #[cfg(feature = "http")]
    tokens: Arc<Tokens>,
    /// For forwarded HTTP requests: the health of the other nodes' servers, and the connections to them.
    #[cfg(feature = "http")]
    probes: Arc<Probes>,
    /// The forwarded HTTP requests that other nodes have cancelled lately.
    #[cfg(feature = "http")]
    cancellations: Arc<Cancellations>,
    /// Whether dropping this handle stops the node. It is false for the handles of [`Cluster::unowned`].
    is_owner: bool,
}

impl Drop for Handle {
    fn drop(&mut self) {
        if self.is_owner {
            // The push fails only if the node has already stopped.
            let _ = self.shared.inbox().push(Request::Shutdown);
        }
    }
}

impl Cluster {
    pub(crate) fn new(shared: Arc<Shared>, services: Arc<Services>) -> Self {
        let handle = Handle {
            #[cfg(feature = "http")]
            tokens: Arc::new(Tokens::new(&shared.settings().ring)),
            #[cfg(feature = "http")]
            probes: Arc::default(),
            #[cfg(feature = "http")]
            cancellations: Arc::default(),
            shared,
            services,
            is_owner: true,
        };
        Cluster { handle: Arc::new(handle) }
    }

    pub(crate) fn services(&self) -> &Services {
        &self.handle.services
    }

    #[cfg(feature = "http")]
    pub(crate) fn tokens(&self) -> &Tokens {
        &self.handle.tokens
    }

    #[cfg(feature = "http")]
    pub(crate) fn probes(&self) -> &Probes {
        &self.handle.probes
    }

    #[cfg(feature = "http")]
    pub(crate) fn cancellations(&self) -> &Cancellations {
        &self.handle.cancellations
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.handle.shared
    }

    /// The clock of schedules and rate limits, which a test cluster can advance.
    pub(crate) fn time(&self) -> &Arc<Time> {
        &self.shared().settings().time
    }
}

/// # This node
impl Cluster {
    /// The id that all nodes of the cluster share.
    pub fn cluster_id(&self) -> &str {
        &self.shared().settings().cluster_id
    }

    /// The id of this node: random, and stored with its data. It can change until the cluster has formed, and after an
    /// [`IdentityClash`](crate::EventKind::IdentityClash).
    pub fn node_id(&self) -> NodeId {
        self.shared().view().own
    }

    /// The name of this node, for people.
    pub fn node_name(&self) -> &str {
        &self.shared().settings().node_name
    }

    /// Whether this node takes part in consensus.
    pub fn has_consensus(&self) -> bool {
        self.shared().settings().has_consensus()
    }

    /// The [`request_timeout`](crate::ClusterBuilder::request_timeout) of this node.
    pub fn request_timeout(&self) -> Duration {
        self.shared().settings().request_timeout.now()
    }

    /// The wall clock of this node. A test cluster can advance it.
    pub fn wall_time(&self) -> WallTime {
        self.time().wall()
    }

    /// This node as a member.
    pub fn self_node(&self) -> Member {
        self.shared().view().self_node.clone()
    }

    /// Adds or changes a [tag](crate::ClusterBuilder::tag) of this node until it stops. An empty value removes the
    /// tag. The members, also this one, see the change within about a second.
    ///
    /// SlimCluster sets tags whose names begin with `slimcluster.` itself. For example, `slimcluster.build` carries
    /// `Member::build`, the name of the node's build. `slimcluster.ops` carries `Member::ops`, the address of the
    /// node's separate HTTP port for operators. `slimcluster.etcd` carries the URL at which the node serves etcd
    /// clients.
    ///
    /// # Errors
    /// The tag has a forbidden character, or all tags would exceed 256 bytes. Nothing changed.
    pub fn tag(&self, name: &str, value: &str) -> Result<(), TagError> {
        self.shared().advertise(|meta| {
            // The application's tags have priority. So remove the internal tag about the HTTP server first, and add it
            // again if it still fits.
            let server = HttpServer::of(meta);
            // Without that tag, other nodes would stop encrypting the requests that they forward.
            if server == Some(HttpServer::Sealed) {
                return meta.tags.set(name, value);
            }
            let result = meta.tags.set(SERVER_TAG, "").and_then(|()| meta.tags.set(name, value));
            if let Some(server) = server {
                announce_http(meta, server);
            }
            result
        })
    }

    /// Changes the advertised address of this node's HTTP server: `HOST:PORT`, or `None` without a server. An invalid
    /// address is ignored, with a warning.
    pub fn advertise_http(&self, address: Option<String>) {
        if let Some(Err(error)) = address.as_deref().map(check_http) {
            return log!(WARN, node = self.node_name(), "{error}");
        }
        self.shared().advertise(|meta| {
            // The new address leads to a server of the program, so withdraw what the tag has said about the old one.
            if std::mem::replace(&mut meta.http, address) != meta.http {
                announce_http(meta, HttpServer::Custom);
            }
        });
    }
}

/// # Members and the leader
impl Cluster {
    /// All members that this node knows, sorted by name.
    pub fn members(&self) -> Vec<Member> {
        self.shared().view().members.to_vec()
    }

    /// All members except this node, sorted by name.
    pub fn other_members(&self) -> Vec<Member> {
        self.shared().view().members.iter().filter(|member| !member.is_self).cloned().collect()
    }

    /// The members with this tag that are alive or only suspected, sorted by name. This node may be among them.
    /// A member that has stopped for a restart is left out until it is back.
    pub fn members_with(&self, name: &str, value: &str) -> Vec<Member> {
        let has_tag = |member: &Member| member.tags.get(name).is_some_and(|tag| tag == value);
        let is_meant = |member: &&Member| member.is_present() && !member.restarting && has_tag(member);
        self.shared().view().members.iter().filter(is_meant).cloned().collect()
    }

    /// The member with this id. Unlike [`Cluster::members`], this also knows a voter or a learner that has a link to
    /// this node while UDP is blocked, and calls it alive.
    pub fn member(&self, id: NodeId) -> Option<Member> {
        self.shared().view().peer(id).cloned()
    }

    /// The leader, or `None` if this node knows none.
    pub fn leader(&self) -> Option<Leader> {
        self.shared().view().status.leader.clone()
    }

    /// Whether this node believes that it leads. The other nodes may already have elected another leader.
    pub fn is_leader(&self) -> bool {
        self.shared().view().status.leader.as_ref().is_some_and(|leader| leader.is_self)
    }
}

/// # Status and events
impl Cluster {
    /// The current status of this node.
    pub fn status(&self) -> Status {
        self.shared().status()
    }

    /// Watches the status for changes.
    pub fn watch_status(&self) -> StatusWatch {
        StatusWatch { changes: self.shared().watch_changes(), shared: Arc::clone(self.shared()) }
    }

    /// Subscribes to the events from now on.
    pub fn events(&self) -> Events {
        self.shared().subscribe()
    }

    /// How many messages this node has refused since its start, for each reason.
    pub fn dropped(&self) -> Vec<(String, u64)> {
        self.shared().view().dropped.to_vec()
    }
}

/// # Stop the node
impl Cluster {
    /// Stops the node and waits for its end, at most ten seconds. A leader gives up its leadership first. The other
    /// nodes expect this one to return, unless its storage is [`Memory`](crate::Memory). If the disk does not answer in
    /// time, [`Cluster::status`] says that this process still holds the storage.
    ///
    /// If the leader fails while a stopping voter needs a learner to take its vote, that voter waits for a new leader:
    /// 2 s by default, and up to 5 s with a longer election timeout. If no leader answers in that time, the node stops
    /// while it is still a voter.
    ///
    /// A server in [`Cluster::serve_with`] finishes its requests first, which may take five seconds more. A
    /// [`job_grace_period`](crate::ClusterBuilder::job_grace_period) comes before all of that.
    ///
    /// # Cancel safety
    /// Once the future was polled, dropping it does not end the stop.
    pub async fn shutdown(&self) {
        self.shared().request_stop();
        self.stopped().await;
    }

    /// Waits until an orderly stop begins, or the node has ended. A stop begins with SIGTERM, Ctrl-C or
    /// [`Cluster::shutdown`], when the node has left the cluster, and when its last handle is dropped.
    ///
    /// Use it to end streams and other long answers, which would delay the stop. The future borrows nothing and does
    /// not keep the node running, so it fits `take_until` of a stream and `with_graceful_shutdown` of a server.
    ///
    /// The node does not wait for such a server unless it runs in [`Cluster::serve_with`].
    pub fn stopping(&self) -> impl Future<Output = ()> + Send + use<> {
        // In this phase of the shutdown, the application's servers are asked to end.
        self.shared().stop().reached(StopPhase::ServersEnd)
    }

    /// Waits until the node has stopped, and its addresses and storage are free.
    pub async fn stopped(&self) {
        self.shared().stop().reached(StopPhase::Ended).await;
    }

    /// Whether the node has stopped.
    pub fn is_stopped(&self) -> bool {
        self.shared().stop().has_reached(StopPhase::Ended)
    }

    /// Whether this node has a cluster key, and [trusts no client](crate::ClusterBuilder::require_token) for its
    /// address. A server of an extension must then authenticate its clients, too.
    pub fn requires_token(&self) -> bool {
        let settings = self.shared().settings();
        settings.has_key() && settings.requires_token != Some(false)
    }

    /// Stops the node without telling the other nodes, like a crash. For tests. Waits like [`Cluster::shutdown`].
    pub async fn abort(&self) {
        let _ = self.shared().inbox().push(Request::Abort);
        self.stopped().await;
    }

    /// Returns a handle that does not keep the node running, for a task in the background.
    #[must_use]
    #[doc(alias = "weak")]
    pub fn unowned(&self) -> Self {
        if !self.handle.is_owner {
            return self.clone();
        }
        let handle = Handle {
            shared: Arc::clone(&self.handle.shared),
            services: Arc::clone(&self.handle.services),
            #[cfg(feature = "http")]
            tokens: Arc::clone(&self.handle.tokens),
            #[cfg(feature = "http")]
            probes: Arc::clone(&self.handle.probes),
            #[cfg(feature = "http")]
            cancellations: Arc::clone(&self.handle.cancellations),
            is_owner: false,
        };
        Cluster { handle: Arc::new(handle) }
    }
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cluster").field("cluster_id", &self.cluster_id()).field("node", &self.node_name()).finish()
    }
}

/// Watches the status of a node.
#[derive(Clone)]
pub struct StatusWatch {
    changes: tokio::sync::watch::Receiver<u64>,
    shared: Arc<Shared>,
}

impl StatusWatch {
    /// The current status.
    pub fn current(&self) -> Status {
        self.shared.status()
    }

    /// Waits for the next change. Returns `None` once the node has stopped. Changes of log positions do not count.
    ///
    /// # Cancel safety
    /// Dropping the future loses no change.
    pub async fn changed(&mut self) -> Option<Status> {
        if self.shared.stop().has_reached(StopPhase::Ended) {
            return None;
        }
        tokio::select! {
            changed = self.changes.changed() => changed.ok().map(|()| self.shared.status()),
            () = self.shared.stop().reached(StopPhase::Ended) => None,
        }
    }

    /// Waits until `condition` holds, and returns the status. Returns `None` if the node stops first.
    ///
    /// # Cancel safety
    /// Dropping the future has no effect.
    pub async fn wait_for(&mut self, mut condition: impl FnMut(&Status) -> bool) -> Option<Status> {
        self.changes.mark_unchanged();
        let mut status = self.current();
        // This begins as true, so that a condition that holds at once does not count as a wait.
        let mut was_ready = true;
        while !condition(&status) {
            was_ready = status.ready;
            status = self.changed().await?;
        }
        // The program has waited for the cluster. A state machine that it attaches from now on causes a warning.
        if status.ready && !was_ready {
            self.shared.late_attach().on_waited();
        }
        Some(status)
    }
}

impl fmt::Debug for StatusWatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("StatusWatch").field(&self.current()).finish()
    }
}
