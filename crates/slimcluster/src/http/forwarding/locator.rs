//! The trait [`Locator`], which finds the node that must handle a request (the *target*). The forwarding layers (tower
//! middleware) for the leader and for shard owners differ only in their locator.
//!
//! The functions below use a locator to notice that a request or a stream to a target must be given up.

use std::time::Duration;

use futures_util::future::BoxFuture;
use http::{Extensions, HeaderValue};
use slimcluster_core::NodeId;
use slimcluster_core::io::LinkHealth;
use tokio::sync::watch;
use tokio::time::sleep;

/// Finds the node that must handle the requests of a key. All answers come from memory.
pub(super) trait Locator: Send + Sync + 'static {
    /// The word for that node in messages: `leader` or `owner`.
    fn role(&self) -> &'static str;
    fn locate(&self, key: &str) -> Location;
    /// Decides whether this node accepts a request that another node has forwarded. `addressee` is its header
    /// `slimcluster-to`. `key` is `None` if the layer does not select the request.
    fn check_forwarded(&self, addressee: &HeaderValue, key: Option<&str>) -> Verdict;
    /// Whether the streams that `target` still has open for `key` must end.
    fn is_outdated(&self, key: &str, target: &Target) -> bool;
    /// The health of this node's own link (its connection for Raft and gossip) to `node`.
    fn link(&self, node: NodeId) -> LinkHealth;
    /// Returns a receiver whose value changes when `locate` may have another answer.
    fn changes(&self) -> watch::Receiver<u64>;
    /// Ends when this node begins to stop.
    fn stopping(&self) -> BoxFuture<'static, ()>;
}

/// Where a request must be handled.
pub(super) enum Location {
    Here(HandlerContext),
    There(Target),
    /// No node can be asked now, for this reason.
    Unavailable(String),
    /// This node has stopped, so it learns nothing any more.
    NodeStopped,
}

/// The result of [`Locator::check_forwarded`].
pub(super) enum Verdict {
    /// The handler may run. `echo` names this node in the answer.
    Accepted {
        context: HandlerContext,
        echo: HeaderValue,
    },
    Refused,
    /// The request is for another layer of this router.
    ForOtherLayer,
}

/// The values that accompany a request which this node handles, such as the shard of its key.
#[derive(Default)]
pub(super) struct HandlerContext {
    /// The handler finds these in its request.
    pub extensions: Extensions,
    /// This value lives until the handler has returned, and delays a graceful move of the shard meanwhile.
    pub guard: Option<Box<dyn Send>>,
}

/// Another node that must handle a request.
pub(super) struct Target {
    pub node: NodeId,
    /// `HOST:PORT` of its HTTP server.
    pub authority: String,
    /// The value of the request header `slimcluster-to`, which names the target.
    pub addressee: HeaderValue,
    /// The value that the response header `slimcluster-from` must have.
    pub echo: HeaderValue,
}

/// Waits until an endless response of `target` must end, and returns the reason. After this node has begun to shut
/// down, the response may continue for `shutdown_grace`.
pub(super) async fn end_of_stream(
    locator: &dyn Locator,
    key: &str,
    target: &Target,
    shutdown_grace: Duration,
) -> String {
    let outdated = async {
        let mut changes = locator.changes();
        while !locator.is_outdated(key, target) {
            next_change(&mut changes).await;
        }
        sleep(OUTDATED_STREAM_GRACE).await;
    };
    let stopped = async {
        locator.stopping().await;
        sleep(shutdown_grace).await;
    };
    tokio::select! {
        () = outdated => format!("{} is no longer the {}", target.authority, locator.role()),
        () = stopped => "the node that forwards the stream stops".to_owned(),
    }
}

/// Whether `target` has lost its role, and its host does not answer. A former leader that lives may finish its work.
pub(super) fn has_vanished(locator: &dyn Locator, key: &str, target: &Target) -> bool {
    locator.link(target.node).is_silent
        && !matches!(locator.locate(key), Location::There(now) if now.node == target.node)
}

/// Waits until `is_true` has held for half a second. A single check could mislead: this process may itself have been
/// paused, while the response waits unread in its socket.
pub(super) async fn wait_until_stable(is_true: impl Fn() -> bool) {
    let mut polls = 0;
    while polls < POLLS_IN_A_ROW {
        sleep(POLL_INTERVAL).await;
        polls = if is_true() { polls + 1 } else { 0 };
    }
}

/// Waits forever if nothing can change any more.
pub(super) async fn next_change(changes: &mut watch::Receiver<u64>) {
    if changes.changed().await.is_err() {
        std::future::pending().await
    }
}

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const POLLS_IN_A_ROW: u32 = 3;
/// The delay before an outdated stream is closed. A handler that ends its stream when its node loses the shard
/// (`Hold::lost`) is faster than this, so its last message still arrives.
const OUTDATED_STREAM_GRACE: Duration = Duration::from_secs(1);
