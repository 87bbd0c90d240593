//! Transfers an on-disk state to a node whose own copy is missing, damaged or too old.
//!
//! The sender makes an *image*: a copy of the whole state. The receiver pulls it piece by piece, with requests on a
//! message topic, and tries one peer after the other. The core's `Fetch` and `Backlog::serve` decide what the requests
//! and the responses contain. This file only does the I/O, and chooses the peer.
//!
//! The *backlog* is the machine's queue of commands, which also keeps the image on offer. The *replica* applies those
//! commands, and imports a received image.

use std::hash::{BuildHasher as _, RandomState};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use prost::Message as _;
use slimcluster_core::log::snapshots::PIECE_BYTES;
use slimcluster_core::machine::disk::{Fetch, Fetched, PieceRequest, PieceResponse};
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::throttle::TransferThrottle;
use super::{Bookmark, comparison};
use crate::base::spawn::boxed;
use crate::driver::{DiskRunner, Exchange};
use crate::{Cluster, Index, NodeId, Receiving, log};

/// The name of a machine follows.
const TOPICS: &str = "slimcluster/image/";

/// The timeout of one request.
const PIECE_TIMEOUT: Duration = Duration::from_secs(5);
/// A peer needs a moment to make an image. After this time without one, the next peer is asked.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);
/// For peers that answer, `PEER_TIMEOUT` doubles with each round through all peers, at most this often. Otherwise a
/// peer that is slow to make its image would be abandoned each time.
const DOUBLINGS_MAX: u32 = 5;
/// The most peers in one round. A cluster may have thousands of members without a log, and a round must not take long.
const SOURCES_MAX: usize = 64;
/// The pause before a peer that has no image yet is asked again.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// The pause grows from here, because a node may fetch thousands of small images.
const FIRST_RETRY_AFTER: Duration = Duration::from_millis(2);
const PAUSE_AFTER_ERROR: Duration = Duration::from_secs(5);
/// A partly received image is kept this long, so that its transfer can resume. Then it is deleted.
const PARTIAL_IMAGE_KEPT_FOR: Duration = Duration::from_secs(600);

/// A number that no other process has.
pub(super) fn nonce(cluster: &Cluster) -> u64 {
    // `RandomState` has random keys, so the hash also differs between two starts of one node.
    RandomState::new().hash_one(cluster.node_id())
}

/// The members that may have an image, the best one first: followers and learners, then the busy leader, then all
/// others. The others count because a node without a log knows only the initial voters.
fn sources(cluster: &Cluster) -> Vec<NodeId> {
    let view = cluster.shared().view();
    let others = view.members.iter().filter(|member| !member.is_self && member.is_present() && !member.restarting);
    let mut sources: Vec<NodeId> = others.map(|member| member.id).collect();
    let leads = |id: NodeId| view.status.leader.as_ref().is_some_and(|leader| leader.id == id);
    // `false` sorts first. So the members without a log come last, and the leader just before them.
    sources.sort_by_key(|id| (!view.configuration.contains(*id) && !leads(*id), leads(*id)));
    sources.truncate(SOURCES_MAX);
    sources
}

/// Answers the requests of other nodes about any machine.
pub(super) fn answer(cluster: &Cluster) {
    let clock = cluster.shared().clock();
    // The node owns the handler, so the handler must not own the node.
    let shared = Arc::downgrade(cluster.shared());
    let throttle = Arc::new(Mutex::new(TransferThrottle::default()));
    cluster.answer_in_folder(TOPICS, move |peer, name, bytes| {
        let shared = shared.upgrade();
        let runner = shared.as_ref().and_then(|shared| shared.disks().get(name));
        let request = PieceRequest::decode(bytes).ok();
        let removed = shared
            .as_ref()
            .zip(request.as_ref())
            .and_then(|(shared, request)| shared.disks().backlogs().answer_if_removed(name, request));
        let throttle = Arc::clone(&throttle);
        // The throttle slows the transfer down only while the commit index moves.
        let commit = Index(shared.map_or(0, |shared| shared.commit_index()));
        async move {
            if let Some(response) = removed {
                return response.encode_to_vec();
            }
            let (Some(runner), Some(request)) = (runner, request) else { return Vec::new() };
            let backlog = Arc::clone(&runner.backlog);
            let serve = move || backlog.serve(|| clock.now(), &request).encode_to_vec();
            let response = spawn_blocking(serve).await.unwrap_or_default();
            // An empty response means that no image is available. An export that holds the only image watches this
            // count, and gives way.
            runner.unserved_requests.fetch_add(response.is_empty().into(), Ordering::Relaxed);
            let throttle = || throttle.lock().unwrap_or_else(PoisonError::into_inner);
            let pause = throttle().pause(Instant::now(), peer, commit);
            if let Some(pause) = pause {
                sleep(pause).await;
                throttle().resume(Instant::now(), peer);
            }
            response
        }
    });
}

/// Starts the transfers of one machine, and sends its bookmarks.
pub(super) struct Peers {
    cluster: Cluster,
    runtime: Handle,
    similar_file: fn(&Path) -> Option<PathBuf>,
    /// When the file of an interrupted transfer is deleted.
    discard_at: Option<Instant>,
}

impl Peers {
    pub fn new(cluster: &Cluster, runtime: Handle, similar_file: fn(&Path) -> Option<PathBuf>) -> Self {
        let discard_at = Some(Instant::now() + PARTIAL_IMAGE_KEPT_FOR);
        Peers { cluster: cluster.unowned(), runtime, similar_file, discard_at }
    }
}

impl Exchange for Peers {
    fn on_upkeep(&mut self, runner: &Arc<DiskRunner>, bookmark: Bookmark) {
        comparison::send(&self.cluster, runner, bookmark);
        if runner.is_fetching.load(Ordering::SeqCst) {
            self.discard_at = Some(Instant::now() + PARTIAL_IMAGE_KEPT_FOR);
        } else if self.discard_at.take_if(|at| *at <= Instant::now()).is_some() {
            runner.files.incoming().discard();
        }
    }

    fn fetch_image(&mut self, runner: &Arc<DiskRunner>) {
        self.discard_at = Some(Instant::now() + PARTIAL_IMAGE_KEPT_FOR);
        let fetcher = ImageFetcher {
            cluster: self.cluster.clone(),
            topic: format!("{TOPICS}{}", runner.name),
            runner: Arc::clone(runner),
            similar_file: self.similar_file,
        };
        self.runtime.spawn(boxed(async move {
            tokio::select! {
                () = fetcher.run() => {}
                () = fetcher.cluster.stopped() => {}
            }
        }));
    }
}

/// The task that fetches an image.
struct ImageFetcher {
    cluster: Cluster,
    topic: String,
    runner: Arc<DiskRunner>,
    similar_file: fn(&Path) -> Option<PathBuf>,
}

impl ImageFetcher {
    /// The runner starts another task if it still needs an image after this one.
    async fn run(&self) {
        let turn = self.cluster.shared().disks().fetching.acquire().await;
        let result = self.fetch().await;
        drop(turn);
        match result {
            Ok(()) if self.runner.backlog.wanted().is_some() => {}
            Ok(()) => self.set_status(None, None),
            Err(error) => {
                self.set_status(None, Some(format!("The state of another node is not stored: {error}")));
                sleep(PAUSE_AFTER_ERROR).await;
            }
        }
        self.runner.is_fetching.store(false, Ordering::SeqCst);
        self.runner.wake();
    }

    /// Returns when this node needs no image any more, or when no peer has one and other machines may wait.
    async fn fetch(&self) -> Result<(), String> {
        let (files, similar_file) = (self.runner.files.clone(), self.similar_file);
        let incoming = spawn_blocking(move || files.incoming().with_similar(similar_file(files.folder())));
        // A panic in the machine's code only loses the similar file.
        let incoming = incoming.await.unwrap_or_else(|_| self.runner.files.incoming());
        let mut fetch = Fetch::new(Arc::clone(&self.runner.backlog), Box::new(incoming), PIECE_BYTES);
        let clock = self.cluster.shared().clock();
        // An empty response means "no image". The first step ignores it, and only makes the first request.
        let mut response = PieceResponse::default();
        let mut rotation = PeerRotation::new();
        let node = self.cluster.node_name();
        let began = Instant::now();
        // The bytes that the peers have sent, for the log line.
        let mut sent = 0;
        let mut pause = Duration::ZERO;
        loop {
            // Store the last response, and get the next request. That writes to disk, so it runs on a blocking thread.
            let step = move || {
                let fetched = fetch.on_response(|| clock.now(), &response);
                let next = fetched.and_then(|fetched| Ok((fetched, fetch.request(|| clock.now())?)));
                next.map(|(fetched, request)| (fetch, fetched, request)).map_err(|error| error.to_string())
            };
            let (fetched, request);
            (fetch, fetched, request) = spawn_blocking(step).await.map_err(|error| error.to_string())??;
            match fetched {
                Fetched::Piece { index, bytes, of } => {
                    rotation.on_piece();
                    self.set_status(Some(Receiving { index, bytes, of }), None);
                }
                // The file is complete, and the replica imports it now.
                Fetched::Whole => {
                    let name = &self.runner.name;
                    let took = began.elapsed();
                    log!(INFO, node, "the state of {name:?} has arrived, in {sent} bytes and {took:.1?}");
                }
                // The peer has not answered, or has no image yet. Pause, unless this node no longer needs one.
                Fetched::Nothing if request.is_some() => {
                    sleep(pause.min(RETRY_INTERVAL) * rotation.backoff_factor).await;
                    pause = (2 * pause + FIRST_RETRY_AFTER).min(RETRY_INTERVAL);
                }
                Fetched::Nothing => {}
            }
            let Some(request) = request else { return Ok(()) };
            let peer = rotation.choose(|| sources(&self.cluster));
            if rotation.has_asked_all {
                self.set_status(None, Some("No other node has given it so far".to_owned()));
                if self.cluster.shared().disks().fetching.available_permits() == 0 {
                    return Ok(());
                }
            }
            let answer = match peer {
                Some(peer) => {
                    self.cluster.request(peer, &self.topic, request.encode_to_vec(), PIECE_TIMEOUT).await.ok()
                }
                None => None,
            };
            if answer.is_some() {
                rotation.on_answer();
            }
            sent += answer.as_ref().map_or(0, |answer| answer.len());
            response = answer.and_then(|answer| PieceResponse::decode(answer).ok()).unwrap_or_default();
        }
    }

    /// Shows the progress of the transfer, or the reason why it is stuck, in the node's status.
    fn set_status(&self, receiving: Option<Receiving>, transfer_obstacle: Option<String>) {
        self.runner.change_health(self.cluster.shared(), |health| {
            health.receiving = receiving;
            health.transfer_obstacle = transfer_obstacle;
        });
    }
}

/// Chooses the peer to ask: the same one while it delivers pieces, and the next one after a timeout.
struct PeerRotation {
    peer: Option<NodeId>,
    /// The peers that are left in this round, the next one last.
    next: Vec<NodeId>,
    /// When this peer was first asked, or its last piece came.
    since: Option<Instant>,
    /// The factor for [`PEER_TIMEOUT`] and [`RETRY_INTERVAL`].
    backoff_factor: u32,
    /// How often this node has begun with the first peer since the last piece.
    rounds: u32,
    /// Whether a whole round has passed without a piece.
    has_asked_all: bool,
}

impl PeerRotation {
    fn new() -> Self {
        PeerRotation { peer: None, next: Vec::new(), since: None, backoff_factor: 1, rounds: 0, has_asked_all: false }
    }

    /// The peer is alive, and may only need more time for its image. So give it the longer timeout of this round.
    fn on_answer(&mut self) {
        // The factor is 1 in the first round, 2 in the second, 4 in the third, and so on.
        self.backoff_factor = 1 << self.rounds.saturating_sub(1).min(DOUBLINGS_MAX);
    }

    fn begin_wait(&mut self) {
        self.since = Some(Instant::now());
        self.backoff_factor = 1;
    }

    fn on_piece(&mut self) {
        self.begin_wait();
        self.rounds = 0;
        self.has_asked_all = false;
    }

    fn choose(&mut self, peers: impl FnOnce() -> Vec<NodeId>) -> Option<NodeId> {
        if self.since.is_none_or(|since| since.elapsed() >= PEER_TIMEOUT * self.backoff_factor) {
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
