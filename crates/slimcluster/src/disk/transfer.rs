//! Carries the pieces of an image between two nodes, as requests on a topic. The core decides what they hold.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use prost::Message as _;
use slimcluster_core::machine::disk::{Fetch, Fetched, PieceRequest, PieceResponse};
use slimcluster_core::snapshots::PIECE_BYTES;
use slimcluster_wal::MachineFiles;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::pace::Pace;
use crate::driver::DiskThread;
use crate::spawn::boxed;
use crate::{Cluster, Index, MessageError, NodeId, Receiving, log};

const PIECE_WITHIN: Duration = Duration::from_secs(5);
/// A peer needs a moment to make an image. After this time without one, the next peer is asked.
const IMAGE_WITHIN: Duration = Duration::from_secs(2);
/// That time doubles with each round, for peers that answer. Otherwise a slow image could expire unused each time.
const DOUBLINGS_MAX: u32 = 5;
/// One round must not take long, although a cluster may have thousands of members without a log.
const SOURCES_MAX: usize = 64;
const ASK_EVERY: Duration = Duration::from_millis(50);
const PAUSE_AFTER_ERROR: Duration = Duration::from_secs(5);
/// The part of an image waits this long for its transfer to continue. Then it is deleted.
const PART_KEPT_FOR: Duration = Duration::from_secs(600);

/// A number that no other process has.
pub(super) fn nonce(cluster: &Cluster) -> u64 {
    RandomState::new().hash_one(cluster.node_id())
}

/// The members that may have an image, the best one first. The leader has the most work, so it comes after the other
/// nodes of the log. But a node without a log knows only the founders, so it asks all other members, too.
fn sources(cluster: &Cluster) -> Vec<NodeId> {
    let view = cluster.shared().view.load();
    let others = view.members.iter().filter(|member| !member.is_self && member.is_present() && !member.restarting);
    let mut sources: Vec<NodeId> = others.map(|member| member.id).collect();
    let leads = |id: NodeId| view.status.leader.as_ref().is_some_and(|leader| leader.id == id);
    sources.sort_by_key(|id| (!view.configuration.contains(*id) && !leads(*id), leads(*id)));
    sources.truncate(SOURCES_MAX);
    sources
}

/// Answers the requests of other nodes, and fetches an image whenever this node needs one.
pub(super) fn start(
    cluster: &Cluster,
    name: &str,
    thread: &Arc<DiskThread>,
    files: MachineFiles,
) -> Result<(), MessageError> {
    let topic = format!("slimcluster/image/{name}");
    let clock = cluster.shared().pulse.clock;
    let backlog = Arc::clone(&thread.backlog);
    let unserved = Arc::clone(&thread.unserved);
    // The node owns the handler, so the handler must not own the node.
    let shared = Arc::downgrade(cluster.shared());
    let pace = Arc::new(Mutex::new(Pace::default()));
    cluster.answer(&topic, move |peer, bytes| {
        let backlog = Arc::clone(&backlog);
        let pace = Arc::clone(&pace);
        let commit = Index(shared.upgrade().map_or(0, |shared| shared.commit_index.load(Ordering::Relaxed)));
        let serve = move || Some(backlog.serve(clock.now(), &PieceRequest::decode(bytes).ok()?).encode_to_vec());
        let unserved = Arc::clone(&unserved);
        async move {
            let response = spawn_blocking(serve).await.ok().flatten().unwrap_or_default();
            unserved.fetch_add(response.is_empty().into(), Ordering::Relaxed);
            let pace = || pace.lock().unwrap_or_else(PoisonError::into_inner);
            let pause = pace().pause(Instant::now(), peer, commit);
            if let Some(pause) = pause {
                sleep(pause).await;
                pace().resume(Instant::now(), peer);
            }
            response
        }
    })?;
    let receiver =
        Receiver { cluster: cluster.unowned(), name: name.to_owned(), topic, thread: Arc::clone(thread), files };
    tokio::spawn(boxed(async move {
        tokio::select! {
            () = receiver.run() => {}
            () = receiver.cluster.stopped() => {}
        }
    }));
    Ok(())
}

struct Receiver {
    cluster: Cluster,
    name: String,
    topic: String,
    thread: Arc<DiskThread>,
    files: MachineFiles,
}

impl Receiver {
    async fn run(&self) {
        loop {
            if timeout(PART_KEPT_FOR, self.thread.needs_image.notified()).await.is_err() {
                let mut part = self.files.incoming();
                let _ = spawn_blocking(move || part.discard()).await;
                continue;
            }
            let result = self.fetch().await;
            self.show(
                None,
                result.as_ref().err().map(|error| format!("The state of another node is not stored: {error}")),
            );
            if result.is_err() {
                sleep(PAUSE_AFTER_ERROR).await;
            }
        }
    }

    /// Returns when this node needs no image any more.
    async fn fetch(&self) -> Result<(), String> {
        let mut fetch = Fetch::new(Arc::clone(&self.thread.backlog), Box::new(self.files.incoming()), PIECE_BYTES);
        let mut response = PieceResponse::default();
        let mut source = Source::new();
        let node = self.cluster.node_name();
        let began = Instant::now();
        let mut sent = 0;
        loop {
            let step = move || {
                let fetched = fetch.on_response(&response);
                let next = fetched.and_then(|fetched| Ok((fetched, fetch.request()?)));
                next.map(|(fetched, request)| (fetch, fetched, request)).map_err(|error| error.to_string())
            };
            let (fetched, request);
            (fetch, fetched, request) = spawn_blocking(step).await.map_err(|error| error.to_string())??;
            match fetched {
                Fetched::Piece { index, bytes, of } => {
                    source.on_piece();
                    self.show(Some(Receiving { index, bytes, of }), None);
                }
                Fetched::Whole => {
                    let name = &self.name;
                    let took = began.elapsed();
                    log!(INFO, node, "the state of {name:?} has arrived, in {sent} bytes and {took:.1?}");
                }
                Fetched::Nothing if request.is_some() => sleep(ASK_EVERY * source.patience).await,
                Fetched::Nothing => {}
            }
            let Some(request) = request else { return Ok(()) };
            let peer = source.choose(|| sources(&self.cluster));
            if source.has_asked_all {
                self.show(None, Some("No other node has given it so far".to_owned()));
            }
            let answer = match peer {
                Some(peer) => self.cluster.request(peer, &self.topic, request.encode_to_vec(), PIECE_WITHIN).await.ok(),
                None => None,
            };
            if answer.is_some() {
                source.on_answer();
            }
            sent += answer.as_ref().map_or(0, |answer| answer.len());
            response = answer.and_then(|answer| PieceResponse::decode(answer).ok()).unwrap_or_default();
        }
    }

    fn show(&self, receiving: Option<Receiving>, hindrance: Option<String>) {
        let mut health = self.thread.health();
        health.receiving = receiving;
        health.hindrance = hindrance;
    }
}

/// The peer that is asked, and those that come after it.
struct Source {
    peer: Option<NodeId>,
    next: Vec<NodeId>,
    /// When the turn of the peer began, or its last piece came.
    since: Option<Instant>,
    /// The factor for [`IMAGE_WITHIN`] and [`ASK_EVERY`].
    patience: u32,
    /// How often this node has begun with the first peer since the last piece.
    rounds: u32,
    has_asked_all: bool,
}

impl Source {
    fn new() -> Self {
        Source { peer: None, next: Vec::new(), since: None, patience: 1, rounds: 0, has_asked_all: false }
    }

    fn on_answer(&mut self) {
        self.patience = 1 << self.rounds.saturating_sub(1).min(DOUBLINGS_MAX);
    }

    fn begin_wait(&mut self) {
        self.since = Some(Instant::now());
        self.patience = 1;
    }

    fn on_piece(&mut self) {
        self.begin_wait();
        self.rounds = 0;
        self.has_asked_all = false;
    }

    fn choose(&mut self, peers: impl FnOnce() -> Vec<NodeId>) -> Option<NodeId> {
        if self.since.is_none_or(|since| since.elapsed() >= IMAGE_WITHIN * self.patience) {
            if self.next.is_empty() {
                self.next = peers().into_iter().rev().collect();
                self.rounds += 1;
                self.has_asked_all = self.rounds > 1;
            }
            self.peer = self.next.pop();
            self.begin_wait();
        }
        self.peer
    }
}
