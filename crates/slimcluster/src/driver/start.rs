//! Starts a node: creates its thread and runtime, opens the storage, binds the transport, starts the worker threads,
//! and runs the event loop.
//!
//! The order of the steps ensures that a failed start leaves no thread, socket or lock behind.
//!
//! The *core* (`Node`) is the pure Raft and SWIM logic, and its `Host` owns the state machines. The *plug-ins* are the
//! transport, the storage and the discovery sources. The *hooks* connect the built-in services, such as locks. A node
//! is *fresh* until it has begun to form or join a cluster, and it may *found* one if it may take part in a bootstrap.
//! Its *generation* counts its starts.

use std::cell::RefCell;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use slimcluster_core::base::types::StoreId;
use slimcluster_core::bootstrap::BootstrapOptions;
use slimcluster_core::log::storage::{Identity, LogSummary, Phase, Recovered};
use slimcluster_core::machine::Host;
use slimcluster_core::node::{ConsensusOptions, Membership as CoreMembership, Node, NodeOptions, ProposalOptions};
use slimcluster_core::wire::Codec;
use slimcluster_core::{Durability, Generation, HardState, Instant, NodeId, Nonce, raft};
use slimcluster_seal::DATAGRAM_OVERHEAD;
use tokio::sync::oneshot;

use super::arrivals::Arrivals;
use super::event_loop::EventLoop;
use super::group::{Store, Workers};
use super::hooks::Hooks;
use super::memory_watch;
use super::net::{Encryption, Network, advertised, check_seeds};
use super::publish::Publisher;
use super::shared::Shared;
use super::stop::{StopPhase, stop_after_jobs, stop_after_servers};
use crate::base::spawn::spawn_local;
use crate::discovery::{Discover, Seeds};
use crate::error::StartError;
use crate::log;
use crate::os::descriptors;
use crate::os::signals::Signals;
use crate::settings::consensus::Raft;
use crate::settings::membership::{Membership, StaticMembers};
use crate::settings::serialization::Serialization;
use crate::settings::{PlugIns, Settings};
use crate::storage::{OpenOptions, Opened, random_u64, random_u128};
use crate::transport::{BindOptions, Endpoint};

/// Starts a node on its own thread, which sends back the only handle. If the caller no longer waits, the handle is
/// dropped, and that stops the node.
pub(crate) async fn start<T: Send + 'static>(
    settings: Settings,
    plug_ins: PlugIns,
    hooks: Arc<impl Hooks>,
    handle: impl FnOnce(Arc<Shared>) -> T + Send + 'static,
) -> Result<T, StartError> {
    let (report, started) = oneshot::channel();
    let thread = std::thread::Builder::new().name(format!("node-{}", settings.node_name));
    let report = move |opened: Result<_, _>| {
        // A program may exit at once after a failed start, so write the waiting log lines first.
        crate::logging::flush();
        // The send fails if the caller no longer waits.
        drop(report.send(opened.map(handle)));
    };
    thread.spawn(move || run(settings, plug_ins, hooks, report)).map_err(StartError::Thread)?;
    match started.await {
        Ok(result) => result,
        Err(_) => Err(StartError::State(
            "the node's thread ended while it started; the panic message has the cause".to_owned(),
        )),
    }
}

/// The main function of the node's thread. It calls `report` once, with the result of the start.
fn run(
    settings: Settings,
    plug_ins: PlugIns,
    hooks: Arc<impl Hooks>,
    report: impl FnOnce(Result<Arc<Shared>, StartError>),
) {
    // `ended` is dropped last, even if this thread panics, so that no caller waits forever for a node that has ended.
    let ended = EndGuard { shared: RefCell::default(), hooks: Arc::clone(&hooks) };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        // Custom sources of addresses may resolve names on these threads.
        .max_blocking_threads(8)
        .build();
    let runtime = match runtime {
        Ok(runtime) => runtime,
        Err(error) => return report(Err(StartError::Thread(error))),
    };
    // A task may use the runtime while it is dropped, also after a panic.
    let entered = runtime.enter();
    // A `LocalRuntime` would require tokio 1.51. Since 1.50, a `LocalSet` also wakes its tasks without a system call.
    let tasks = tokio::task::LocalSet::new();
    // With this guard, a plug-in can call `spawn_local` also in a task of `tokio::spawn`, which runs outside the set.
    let in_set = tasks.enter();
    tasks.block_on(&runtime, async {
        match open(settings, plug_ins, Arc::clone(&hooks)).await {
            Ok(event_loop) => {
                let shared = Arc::clone(&event_loop.shared);
                let mut services = hooks.on_loop(event_loop.arrivals.clone());
                let publisher = event_loop.publish_first_view(&mut services);
                report(Ok(Arc::clone(&shared)));
                ended.shared.replace(Some(Arc::clone(&shared)));
                // Run the loop as a task, so that socket tasks that were woken earlier also run earlier.
                if spawn_local(event_loop.run(publisher, services)).await.is_err() {
                    // A custom transport runs on this thread, and may panic.
                    let reason = "the node's event loop panicked";
                    log!(ERROR, node = shared.settings.node_name, "{reason}");
                    // Publish a last status, because the loop could not. `None`: no storage is known to hang.
                    Publisher::new(shared).stopped(reason, None);
                }
            }
            Err(error) => report(Err(error)),
        }
    });
    // Dropping the tasks releases their sockets. That must happen before `ended` reports the end.
    drop(in_set);
    drop(tasks);
    drop(entered);
    runtime.shutdown_background();
}

/// Reports on drop that the node has ended.
struct EndGuard<H: Hooks> {
    /// `None` if the start has failed.
    shared: RefCell<Option<Arc<Shared>>>,
    hooks: Arc<H>,
}

impl<H: Hooks> Drop for EndGuard<H> {
    fn drop(&mut self) {
        if let Some(shared) = self.shared.take() {
            // After a panic, the event loop may have skipped these steps. Repeating them does no harm.
            shared.stop.advance_to(StopPhase::NodeEnds);
            shared.inbox.close();
            shared.disks.stop();
            self.hooks.close();
            shared.end_events();
            crate::logging::flush();
            shared.stop.advance_to(StopPhase::Ended);
            shared.wake_watchers();
        }
    }
}

/// Opens the storage and the transport, and assembles the event loop.
async fn open<H: Hooks>(
    mut settings: Settings,
    plug_ins: PlugIns,
    hooks: Arc<H>,
) -> Result<EventLoop<H::Observer>, StartError> {
    let (recovered, store) = match (&settings.consensus, &plug_ins.storage) {
        (Some(_), Some(storage)) => {
            // The storage uses these random ids only if it is new.
            let ids = OpenOptions {
                cluster_id: settings.cluster_id.clone(),
                node: NodeId(random_u128()?),
                store: StoreId(random_u128()?),
            };
            // Verifying a large store takes seconds, and a silent start looks like a hang.
            log!(INFO, node = settings.node_name, "reading the storage: {}", storage.describe());
            let Opened { recovered, writer, reader, snapshots } = storage.open(&ids).or_else(|error| {
                // The variable with the cluster id has spaces or quotes, and the storage may have been created without
                // them. So try the trimmed id, too.
                let Some(cluster_id) = settings.trimmed_cluster_id.take() else { return Err(error) };
                settings.cluster_id.clone_from(&cluster_id);
                storage.open(&OpenOptions { cluster_id, ..ids }).map_err(|_| error)
            })?;
            (
                recovered,
                Some(Store {
                    writer,
                    reader,
                    snapshots,
                    description: storage.describe(),
                    durability: storage.durability(),
                }),
            )
        }
        _ => (fresh_state(&settings.cluster_id)?, None),
    };
    if let Some(trimmed) = &settings.trimmed_cluster_id {
        let typed = &settings.cluster_id;
        let text = format!(
            "SLIMCLUSTER_CLUSTER {typed:?} has spaces or quotes, so this node is not in the cluster {trimmed:?}"
        );
        log!(WARN, node = settings.node_name, "{text}: remove them, unless all nodes have them");
    }
    let sources = sources(&settings, &plug_ins);
    // Only a new node that needs others depends on discovery. A node with a cluster has stored its peers, and a single
    // node needs none.
    let is_fresh = recovered.identity.phase == Phase::Fresh;
    let needs_others = settings.consensus.as_ref().is_some_and(|raft| raft.node_count > 1 || !raft.may_found);
    // A list of keys that includes `none` counts as a key here: it accepts plaintext explicitly, like
    // `allow_insecure()`.
    let mut options = BindOptions::new(settings.has_key(), settings.allow_insecure);
    // With this flag, a multicast group of the wrong IP version fails the start, instead of causing a warning.
    options.depends_on_multicast = needs_others && is_fresh && sources.is_empty();
    let endpoint = plug_ins.transport.bind(options).await?;
    let address = advertised(settings.advertise.as_deref(), endpoint.address, &sources).await?;
    // If the seeds are the only way to find the others, refuse addresses that cannot work with any of them.
    if needs_others && is_fresh && sources.len() == 1 && endpoint.multicast.is_none() {
        check_seeds(&settings.seeds, endpoint.address, address).await?;
    }
    log_startup_settings(&settings, &plug_ins, &endpoint, address);

    let own = recovered.identity.node;
    let generation = recovered.identity.generation;
    let node_options = node_options(&settings, &plug_ins, &endpoint, address)?;
    let shared = Arc::new(Shared::new(settings, own, address));
    let settings = &shared.settings;
    let clock = shared.clock();
    // The random number seeds the core's generator. The node's clock has just started, so the time is zero.
    let node = Node::new(node_options, recovered, random_u64()?, Instant::ZERO).map_err(StartError::State)?;
    let workers = match store {
        Some(store) => {
            memory_watch::start(&shared, store.durability).map_err(StartError::Thread)?;
            // The log bytes between two snapshots. A log in memory gets less under a memory limit.
            let snapshot_after = settings.consensus.as_ref().map_or(u64::MAX, |raft| raft.snapshot_after);
            let snapshot_after = snapshot_after.min(memory_watch::snapshot_after_max(&shared, store.durability));
            let mut host = Host::new(own, generation, Arc::clone(&store.snapshots), snapshot_after);
            host.share_backlogs(Arc::clone(shared.disks.backlogs()));
            // On a disk, that interval may grow with the state, up to `snapshot_spacing`.
            if let Some(raft) = settings.consensus.as_ref().filter(|_| store.durability != Durability::Ephemeral) {
                host.space_snapshots_up_to(raft.snapshot_spacing);
            }
            let observer = hooks.observer(&shared, &mut host, own, generation);
            let observer = observer.map_err(|error| StartError::State(error.to_string()))?;
            Some(Workers::start(store, host, observer, &shared).map_err(StartError::Thread)?)
        }
        None => None,
    };
    if settings.handle_signals {
        stop_on_signals(&shared)?;
    }
    // These tasks sleep until a stop is requested, and then let the application's jobs and servers end before the node.
    spawn_local(stop_after_jobs(Arc::clone(&shared)));
    spawn_local(stop_after_servers(Arc::clone(&shared)));
    let encryption = Encryption::new(settings.ring.clone()).map_err(StartError::Thread)?;
    let arrivals = Arrivals::new(Arc::clone(&shared));
    let network = Network::start(endpoint, encryption, sources, &arrivals);
    Ok(EventLoop { node, clock, shared, arrivals, network, workers })
}

/// A node without consensus keeps nothing. It gets a new identity at each start.
fn fresh_state(cluster_id: &str) -> Result<Recovered, StartError> {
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

fn node_options(
    settings: &Settings,
    plug_ins: &PlugIns,
    endpoint: &Endpoint,
    address: SocketAddr,
) -> Result<NodeOptions, StartError> {
    let membership = match &settings.membership {
        Membership::Swim(swim) => {
            let mut swim = swim.options.clone();
            if settings.has_key() {
                // Leave room for the bytes that the encryption adds.
                swim.datagram_bytes_max -= DATAGRAM_OVERHEAD;
            }
            CoreMembership::Swim(swim)
        }
        Membership::Static(_) => CoreMembership::Static,
    };
    Ok(NodeOptions {
        name: settings.node_name.clone(),
        address,
        meta: settings.meta.clone(),
        codec: match settings.serialization {
            Serialization::Protobuf => Codec::Protobuf,
            Serialization::Json => Codec::Json,
        },
        // A random number for this process, which tells it from a copy with the same id.
        nonce: Nonce(random_u64()?),
        membership,
        announce: endpoint.multicast.is_some(),
        // The limit for connections with nodes that are neither voters nor learners.
        strangers_max: descriptors::strangers_max(),
        consensus: match (&settings.consensus, &plug_ins.storage) {
            (Some(raft), Some(storage)) => {
                let has_discovery = !sources(settings, plug_ins).is_empty() || endpoint.multicast.is_some();
                Some(consensus_options(settings, raft, storage.durability(), has_discovery, address))
            }
            _ => None,
        },
        // Whether the node comes back with its data after a stop. Data in memory does not come back.
        returns: settings.stable_identity
            && plug_ins.storage.as_ref().is_none_or(|storage| storage.durability() == Durability::Fsync),
        restart_within: RESTART_WITHIN,
        zone: settings.zone.clone(),
    })
}

fn consensus_options(
    settings: &Settings,
    raft: &Raft,
    durability: Durability,
    has_discovery: bool,
    address: SocketAddr,
) -> ConsensusOptions {
    // A new node first listens for a running cluster, so that it does not bootstrap a second one. Tests and trials on
    // localhost skip that wait.
    let is_localhost = address.ip() == Ipv4Addr::LOCALHOST || address.ip() == Ipv6Addr::LOCALHOST;
    let listen_first = match &settings.membership {
        _ if is_localhost || !has_discovery => Duration::ZERO,
        // A running cluster that has this node as a seed contacts it within this time.
        Membership::Swim(swim) => swim.options.finds_seed_within(),
        // A static list names all nodes, so this node finds a running cluster itself.
        Membership::Static(_) => Duration::ZERO,
    };
    // A count of 0 makes the node only join.
    let bootstrap =
        BootstrapOptions::new(settings.node_name.clone(), if raft.may_found { raft.node_count } else { 0 }, durability);
    ConsensusOptions {
        raft: raft::Options {
            // The core counts the drift in parts per million.
            lease_drift: raft.lease_drift.map(|drift| (drift * 1e6).ceil() as u32),
            ..raft.options.clone()
        },
        bootstrap: BootstrapOptions {
            initial_names: raft.initial_names.clone(),
            has_discovery,
            is_discovery_complete: settings.are_seeds_complete,
            ignores_silent_seeds: settings.ignores_silent_seeds,
            listen_first,
            may_vote: raft.may_vote,
            // Unlike the count above, this one is also set on a node that only joins.
            voters_asked: raft.node_count,
            ..bootstrap
        },
        replace_after: raft.replace_after,
        proposals: ProposalOptions {
            submit_deadline: settings.request_timeout.now(),
            leader_wait: settings.request_timeout.now().mul_f64(LEADER_WAIT_SHARE),
            ..ProposalOptions::default()
        },
    }
}

/// All discovery sources: the seeds, the static members, and those of the application.
fn sources(settings: &Settings, plug_ins: &PlugIns) -> Vec<Arc<dyn Discover>> {
    let mut sources: Vec<Arc<dyn Discover>> = Vec::new();
    if !settings.seeds.addresses().is_empty() {
        sources.push(Arc::new(settings.seeds.clone()));
    }
    if let Membership::Static(StaticMembers { addresses }) = &settings.membership {
        sources.push(Arc::new(Seeds::new(addresses.iter().cloned())));
    }
    sources.extend(plug_ins.discovery.iter().cloned());
    sources
}

fn log_startup_settings(settings: &Settings, plug_ins: &PlugIns, endpoint: &Endpoint, address: SocketAddr) {
    let node = settings.node_name.as_str();
    let bound = endpoint.address;
    match settings.ring.sealing() {
        Some(key) if settings.ring.accepts_plaintext() => {
            log!(
                WARN,
                node,
                "key {} is in use, but `none` in the list of keys lets nodes without a key in; remove `none` once all \
                 nodes have the key",
                key.name()
            );
        }
        Some(key) => {
            let others: String =
                settings.ring.keys().skip(1).map(|key| format!(", and key {} is accepted", key.name())).collect();
            log!(INFO, node, "key {} is in use{others}", key.name());
        }
        None if settings.has_key() => {
            log!(WARN, node, "messages are not encrypted, because `none` is the first in the list of keys");
        }
        None if !bound.ip().is_loopback() => {
            log!(
                WARN,
                node,
                "other hosts reach {bound} without encryption or proof of identity, as allow_insecure() accepts: set \
                 SLIMCLUSTER_KEY unless you trust this network"
            );
        }
        None => {}
    }
    let cluster = &settings.cluster_id;
    log!(INFO, node, "node of cluster {cluster:?}: bound to {bound}, advertised as {address}");
    if let (Some(_), Some(storage)) = (&settings.consensus, &plug_ins.storage) {
        log!(INFO, node, "its state is kept in {}", storage.describe());
    }
    for source in sources(settings, plug_ins) {
        log!(INFO, node, "looking for members by {}", source.describe());
    }
    if let Some(multicast) = &endpoint.multicast {
        log!(INFO, node, "looking for members by multicast group {}", multicast.describe());
    }
}

fn stop_on_signals(shared: &Arc<Shared>) -> Result<(), StartError> {
    let shared = Arc::clone(shared);
    let mut signals = Signals::listen().map_err(StartError::Thread)?;
    spawn_local(async move {
        let mut is_first = true;
        loop {
            let signal = signals.next().await;
            log!(INFO, node = shared.settings.node_name, "{signal}: stopping");
            // A second signal ends the wait for the running jobs.
            if std::mem::take(&mut is_first) { shared.request_stop() } else { shared.begin_stop() }
        }
    });
    Ok(())
}

// After an orderly stop, the other members wait this long before they declare the node dead.
const RESTART_WITHIN: Duration = Duration::from_secs(60);
// A command that finds no leader within this share of the request timeout fails as not committed. The rest of the time
// is for the leader's answer.
pub(super) const LEADER_WAIT_SHARE: f64 = 0.8;
