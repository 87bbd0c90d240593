//! Starts a node. The order of the steps ensures that a failed start leaves nothing behind.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::time::{Duration, SystemTime};

use rand::TryRng;
use rand::rngs::SysRng;
use slimcluster_core::coordination::{Holder, Observer, Owner};
use slimcluster_core::machine::{BUILT_IN, Host};
use slimcluster_core::node::bootstrap::BootstrapOptions;
use slimcluster_core::node::io::{MemberState, Meta};
use slimcluster_core::node::{ConsensusOptions, Membership as CoreMembership, Node, NodeOptions, ProposalOptions};
use slimcluster_core::storage::{Identity, LogSummary, Phase, Recovered};
use slimcluster_core::types::StoreId;
use slimcluster_core::wire::Codec;
use slimcluster_core::{Durability, Generation, HardState, Instant, NodeId, Nonce, raft};
use slimcluster_seal::{DATAGRAM_OVERHEAD, Keyring};
use tokio::sync::oneshot;

use super::disk::read_thread::ReadThread;
use super::disk::wal_thread::WalThread;
use super::event_loop::{Arrivals, EventLoop, Io, Workers};
use super::group::apply_thread::ApplyThread;
use super::inbox::Request;
use super::net::address::advertised;
use super::net::gate::Gate;
use super::publish::Publisher;
use super::shared::{Shared, SharedParts, View};
use crate::cluster::Cluster;
use crate::descriptors;
use crate::discovery::{Discover, Seeds};
use crate::error::StartError;
use crate::serialization::Serialization;
use crate::services::keys::watchers::Watchers;
use crate::services::locks::on_loop::Locks;
use crate::settings::consensus::Raft;
use crate::settings::membership::{Membership, StaticMembers};
use crate::signals::Signals;
use crate::spawn::spawn_local;
use crate::status::{Member, Stage, Status, tags_of};
use crate::storage::{OpenOptions, Opened, Storage};
use crate::transport::{BindOptions, Endpoint, Transport};

pub(crate) struct StartOptions {
    pub cluster_id: String,
    /// The id without the spaces or quotes that its variable has. The storage may have this one.
    pub tidy_cluster_id: Option<String>,
    pub node_name: String,
    pub transport: Arc<dyn Transport>,
    pub advertise: Option<String>,
    pub meta: Meta,
    pub ring: Keyring,
    pub requires_token: Option<bool>,
    pub allow_insecure: bool,
    pub serialization: Serialization,
    pub storage: Option<Arc<dyn Storage>>,
    pub membership: Membership,
    pub consensus: Option<Raft>,
    pub seeds: Seeds,
    pub discovery: Vec<Arc<dyn Discover>>,
    pub request_timeout: Duration,
    pub handle_signals: bool,
    pub stable_identity: bool,
}

/// Starts a node on its own thread, which sends back the only handle. If the caller no longer waits, the handle is
/// dropped, and that stops the node.
pub(crate) async fn start(options: StartOptions) -> Result<Cluster, StartError> {
    let (report, started) = oneshot::channel();
    let name = format!("node-{}", options.node_name);
    std::thread::Builder::new().name(name).spawn(move || run(options, report)).map_err(StartError::Thread)?;
    match started.await {
        Ok(result) => result,
        Err(_) => Err(StartError::State("the node's thread ended while it started".to_owned())),
    }
}

fn run(options: StartOptions, report: oneshot::Sender<Result<Cluster, StartError>>) {
    // `ended` is dropped last, even if this thread panics, so that no caller waits forever for a node that has ended.
    let ended = Ended::default();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        // Custom sources of addresses may resolve names on these threads.
        .max_blocking_threads(8)
        // Unlike a `LocalSet`, this runtime needs no system call to wake its own tasks.
        .build_local(tokio::runtime::LocalOptions::default());
    let runtime = match runtime {
        Ok(runtime) => runtime,
        Err(error) => return drop(report.send(Err(StartError::Thread(error)))),
    };
    runtime.block_on(async {
        match open(options).await {
            Ok(event_loop) => {
                let shared = Arc::clone(&event_loop.shared);
                drop(report.send(Ok(Cluster::new(Arc::clone(&shared)))));
                ended.0.replace(Some(Arc::clone(&shared)));
                // Run the loop as a task, so that socket tasks that were woken earlier also run earlier.
                if spawn_local(event_loop.run()).await.is_err() {
                    // A custom transport runs on this thread, and may panic.
                    let reason = "the node's event loop panicked";
                    tracing::error!(node = shared.node_name, "{reason}");
                    Publisher::new(shared).stopped(reason, None);
                }
            }
            // The send fails if the caller no longer waits.
            Err(error) => drop(report.send(Err(error))),
        }
    });
    // Dropping the tasks releases their sockets. That must happen before `ended` reports the end.
    runtime.shutdown_background();
}

/// Reports on drop that the node has ended.
#[derive(Default)]
struct Ended(RefCell<Option<Arc<Shared>>>);

impl Drop for Ended {
    fn drop(&mut self) {
        if let Some(shared) = self.0.take() {
            shared.inbox.close();
            // The hold and the budgets refer to `shared`.
            shared.tenure.send_replace(None);
            shared.budgets.lock().unwrap_or_else(PoisonError::into_inner).clear();
            shared.watchers.close();
            shared.topics.close();
            shared.end_events();
            shared.stopped.send_replace(true);
        }
    }
}

async fn open(mut options: StartOptions) -> Result<EventLoop, StartError> {
    let (recovered, storage) = match (&options.consensus, &options.storage) {
        (Some(_), Some(storage)) => {
            let ids = OpenOptions {
                cluster_id: options.cluster_id.clone(),
                node: NodeId(random_u128()?),
                store: StoreId(random_u128()?),
            };
            // Verifying a large store takes seconds, and a silent start looks like a hang.
            tracing::info!(node = options.node_name, "reading the storage: {}", storage.describe());
            let Opened { recovered, writer, reader, snapshots } = storage.open(&ids).or_else(|error| {
                let Some(cluster_id) = options.tidy_cluster_id.take() else { return Err(error) };
                options.cluster_id.clone_from(&cluster_id);
                storage.open(&OpenOptions { cluster_id, ..ids }).map_err(|_| error)
            })?;
            (recovered, Some((writer, reader, snapshots, storage.describe())))
        }
        _ => (nothing_recovered(&options.cluster_id)?, None),
    };
    if let Some(tidy) = &options.tidy_cluster_id {
        let typed = &options.cluster_id;
        let text =
            format!("SLIMCLUSTER_CLUSTER {typed:?} has spaces or quotes, so this node is not in the cluster {tidy:?}");
        tracing::warn!(node = options.node_name, "{text}: remove them, unless all nodes have them");
    }
    // A list with `none` and a key accepts plaintext explicitly, like `allow_insecure()`.
    let has_key = options.ring.keys().next().is_some();
    let endpoint = options.transport.bind(BindOptions::new(has_key, options.allow_insecure)).await?;
    let sources = sources(&options);
    let address = advertised(options.advertise.as_deref(), endpoint.address, &sources).await?;
    say_what_runs(&options, &endpoint, address);

    let (own, generation) = (recovered.identity.node, recovered.identity.generation);
    let shared = Arc::new(make_shared(&options, own, address));
    let clock = shared.pulse.clock;
    let node_options = node_options(&options, &endpoint, address)?;
    let node = Node::new(node_options, recovered, random_u64()?, Instant::ZERO).map_err(StartError::State)?;
    let workers = match storage {
        Some((writer, reader, snapshots, storage)) => {
            let snapshot_after = options.consensus.as_ref().map_or(u64::MAX, |raft| raft.snapshot_after);
            let mut host = Host::new(own, generation, Arc::clone(&snapshots), snapshot_after);
            let owner = Owner { node: own, generation };
            let observer = Observer::register(&mut host, owner);
            let observer = observer.map_err(|error| StartError::State(error.to_string()))?;
            shared.attach(BUILT_IN, observer.machine());
            spawn_local(Watchers::run(Arc::clone(&shared), observer.machine()));
            let election_timeout = options.consensus.as_ref().map(|raft| raft.options.election_timeout_max);
            let lasts = Holder::lasts(election_timeout.unwrap_or_default());
            *shared.owner.lock().unwrap_or_else(PoisonError::into_inner) = (owner, lasts);
            Some(Workers {
                wal: WalThread::start(&options.node_name, writer, Arc::clone(&shared)).map_err(StartError::Thread)?,
                read: ReadThread::start(&options.node_name, reader, Arc::clone(&snapshots), Arc::clone(&shared))
                    .map_err(StartError::Thread)?,
                apply: ApplyThread::start(&options.node_name, host, observer, Arc::clone(&shared))
                    .map_err(StartError::Thread)?,
                snapshots,
                storage,
            })
        }
        None => None,
    };
    if options.handle_signals {
        stop_on_signals(&shared)?;
    }
    let gate = Gate::new(options.ring.clone()).map_err(StartError::Thread)?;
    let io = Io::new(endpoint, gate, sources, Arrivals::new(Arc::clone(&shared)));
    Ok(EventLoop { node, clock, shared, io, workers, locks: Locks::default() })
}

/// A node without consensus keeps nothing. It gets a new identity at each start.
fn nothing_recovered(cluster_id: &str) -> Result<Recovered, StartError> {
    Ok(Recovered {
        identity: Identity {
            node: NodeId(random_u128()?),
            store: StoreId(random_u128()?),
            cluster_id: cluster_id.to_owned(),
            generation: Generation(1),
            phase: Phase::Fresh,
            abandoned: Vec::new(),
        },
        hard_state: HardState::default(),
        log: LogSummary::default(),
        tail: Vec::new(),
        snapshots: Vec::new(),
        damaged: Vec::new(),
        peers: Vec::new(),
    })
}

fn node_options(options: &StartOptions, endpoint: &Endpoint, address: SocketAddr) -> Result<NodeOptions, StartError> {
    let membership = match &options.membership {
        Membership::Swim(swim) => {
            let mut swim = swim.options.clone();
            if options.ring.keys().next().is_some() {
                swim.datagram_bytes_max -= DATAGRAM_OVERHEAD;
            }
            CoreMembership::Swim(swim)
        }
        Membership::Static(_) => CoreMembership::Static,
    };
    Ok(NodeOptions {
        name: options.node_name.clone(),
        address,
        meta: options.meta.clone(),
        codec: match options.serialization {
            Serialization::Protobuf => Codec::Protobuf,
            Serialization::Json => Codec::Json,
        },
        nonce: Nonce(random_u64()?),
        membership,
        announce: endpoint.multicast.is_some(),
        strangers_max: descriptors::strangers_max(),
        consensus: match (&options.consensus, &options.storage) {
            (Some(raft), Some(storage)) => {
                let has_discovery = !sources(options).is_empty() || endpoint.multicast.is_some();
                Some(consensus_options(options, raft, storage.durability(), has_discovery))
            }
            _ => None,
        },
        // Data in memory does not come back.
        returns: options.stable_identity
            && options.storage.as_ref().is_none_or(|storage| storage.durability() == Durability::Fsync),
        restart_within: RESTART_WITHIN,
    })
}

fn consensus_options(
    options: &StartOptions,
    raft: &Raft,
    durability: Durability,
    has_discovery: bool,
) -> ConsensusOptions {
    let bootstrap =
        BootstrapOptions::new(options.node_name.clone(), if raft.may_found { raft.node_count } else { 0 }, durability);
    ConsensusOptions {
        raft: raft::Options {
            lease_drift: raft.lease_drift.map(|drift| (drift * 1e6).ceil() as u32),
            ..raft.options.clone()
        },
        bootstrap: BootstrapOptions {
            initial_names: raft.initial_names.clone(),
            has_discovery,
            may_vote: raft.may_vote,
            ..bootstrap
        },
        replace_after: raft.replace_after,
        proposals: ProposalOptions {
            submit_deadline: options.request_timeout,
            leader_wait: options.request_timeout.mul_f64(LEADER_WAIT_SHARE),
            ..ProposalOptions::default()
        },
    }
}

fn sources(options: &StartOptions) -> Vec<Arc<dyn Discover>> {
    let mut sources: Vec<Arc<dyn Discover>> = Vec::new();
    if !options.seeds.addresses().is_empty() {
        sources.push(Arc::new(options.seeds.clone()));
    }
    if let Membership::Static(StaticMembers { addresses }) = &options.membership {
        sources.push(Arc::new(Seeds::new(addresses.iter().cloned())));
    }
    sources.extend(options.discovery.iter().cloned());
    sources
}

fn make_shared(options: &StartOptions, own: NodeId, address: SocketAddr) -> Shared {
    let started = SystemTime::now();
    let self_node = Member {
        id: own,
        name: options.node_name.clone(),
        address,
        http: options.meta.http.clone(),
        tags: tags_of(&options.meta),
        state: MemberState::Alive,
        restarting: false,
        is_self: true,
        joined_at: started,
        last_seen: started,
    };
    let key = options.ring.sealing().map(|key| key.name().to_string());
    let status = Status { key, ..Status::in_stage(Stage::Forming { waiting: "starting".to_owned() }) };
    let parts = SharedParts {
        cluster_id: options.cluster_id.clone(),
        node_name: options.node_name.clone(),
        ring: options.ring.clone(),
        requires_token: options.requires_token,
        meta: options.meta.clone(),
        consensus: options.consensus.is_some(),
        has_leases: options.consensus.as_ref().is_some_and(|raft| raft.lease_drift.is_some()),
        serialization: options.serialization,
        request_timeout: options.request_timeout,
        started,
        handle_signals: options.handle_signals,
    };
    let members = Arc::new([self_node.clone()]);
    let (dropped, configuration, revision_base) = Default::default();
    Shared::new(parts, View { own, status, members, self_node, dropped, configuration, revision_base })
}

fn say_what_runs(options: &StartOptions, endpoint: &Endpoint, address: SocketAddr) {
    let node = options.node_name.as_str();
    let bound = endpoint.address;
    match options.ring.sealing() {
        Some(key) if options.ring.accepts_plaintext() => {
            tracing::warn!(
                node,
                "key {} is in use, but `none` in the list of keys lets nodes without a key in",
                key.name()
            );
        }
        Some(key) => {
            let others: String =
                options.ring.keys().skip(1).map(|key| format!(", and key {} is accepted", key.name())).collect();
            tracing::info!(node, "key {} is in use{others}", key.name());
        }
        None if options.ring.keys().next().is_some() => {
            tracing::warn!(node, "messages are not encrypted, because `none` is the first in the list of keys");
        }
        None if !bound.ip().is_loopback() => {
            tracing::warn!(
                node,
                "other hosts reach {bound} without encryption or proof of identity, as allow_insecure() accepts"
            );
        }
        None => {}
    }
    let cluster = &options.cluster_id;
    tracing::info!(node, "node of cluster {cluster:?}: bound to {bound}, advertised as {address}");
    if let (Some(_), Some(storage)) = (&options.consensus, &options.storage) {
        tracing::info!(node, "its state is kept in {}", storage.describe());
    }
    for source in sources(options) {
        tracing::info!(node, "looking for members by {}", source.describe());
    }
    if let Some(multicast) = &endpoint.multicast {
        tracing::info!(node, "looking for members by multicast group {}", multicast.describe());
    }
}

fn stop_on_signals(shared: &Arc<Shared>) -> Result<(), StartError> {
    let (shared, mut signals) = (Arc::clone(shared), Signals::listen().map_err(StartError::Thread)?);
    spawn_local(async move {
        loop {
            let signal = signals.next().await;
            if !shared.signals_taken.load(Ordering::SeqCst) {
                tracing::info!(node = shared.node_name, "{signal}: stopping");
                // The push fails only if the node has already stopped.
                let _ = shared.inbox.push(Request::Shutdown);
            }
        }
    });
    Ok(())
}

fn random_u64() -> Result<u64, StartError> {
    SysRng.try_next_u64().map_err(|error| StartError::State(format!("the system gives no random numbers: {error}")))
}

fn random_u128() -> Result<u128, StartError> {
    Ok(u128::from(random_u64()?) << 64 | u128::from(random_u64()?))
}

// After an orderly stop, the other members wait this long before they declare the node dead.
const RESTART_WITHIN: Duration = Duration::from_secs(60);
// A command that finds no leader within this share of the request timeout fails as not committed. The rest of the time
// is for the leader's answer.
const LEADER_WAIT_SHARE: f64 = 0.8;
