//! The questions that delegation asks about the cluster. The layers for the leader and for owners differ only here.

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
    fn locate(&self, key: &str) -> Place;
    /// Judges a request that another node has sent. `key` is `None` if the layer does not select the request.
    fn judge(&self, addressee: &HeaderValue, key: Option<&str>) -> Verdict;
    /// Whether the streams that `target` still has open for `key` must end.
    fn is_outdated(&self, key: &str, target: &Target) -> bool;
    fn link(&self, node: NodeId) -> LinkHealth;
    /// Returns a receiver whose value changes when `locate` may have another answer.
    fn changes(&self) -> watch::Receiver<u64>;
    /// Ends when this node begins to stop.
    fn stopping(&self) -> BoxFuture<'static, ()>;
}

pub(super) enum Place {
    Here(Pass),
    There(Target),
    /// No node can be asked now, for this reason.
    NotYet(String),
    /// This node has stopped, so it learns nothing any more.
    Never,
}

pub(super) enum Verdict {
    /// The handler may run. `echo` names this node in the answer.
    Accepted {
        pass: Pass,
        echo: HeaderValue,
    },
    Refused,
    /// The request is for another layer of this router.
    Foreign,
}

/// The things that go with a request that this node handles.
#[derive(Default)]
pub(super) struct Pass {
    /// The handler finds these in its request.
    pub extensions: Extensions,
    /// This value lives until the handler has returned.
    pub guard: Option<Box<dyn Send>>,
}

/// Another node that must handle a request.
pub(super) struct Target {
    pub node: NodeId,
    /// `HOST:PORT` of its HTTP server.
    pub authority: String,
    /// The request names the node by this value, and the answer must have `echo`.
    pub addressee: HeaderValue,
    pub echo: HeaderValue,
}

/// Waits until an endless answer of `target` must end, and returns the reason. After the begin of a stop, the answer
/// gets the time `at_stop`.
pub(super) async fn end_of_stream(locator: &dyn Locator, key: &str, target: &Target, at_stop: Duration) -> String {
    let outdated = async {
        let mut changes = locator.changes();
        while !locator.is_outdated(key, target) {
            next_change(&mut changes).await;
        }
        sleep(LAST_WORDS).await;
    };
    let stopped = async {
        locator.stopping().await;
        sleep(at_stop).await;
    };
    tokio::select! {
        () = outdated => format!("{} is no longer the {}", target.authority, locator.role()),
        () = stopped => "the node that forwards the stream stops".to_owned(),
    }
}

/// Whether `target` has lost its role, and its host does not answer. A former leader that lives may finish its work.
pub(super) fn has_vanished(locator: &dyn Locator, key: &str, target: &Target) -> bool {
    locator.link(target.node).is_silent && !matches!(locator.locate(key), Place::There(now) if now.node == target.node)
}

/// Waits until `is_true` has held for half a second. This node may itself have stood still, with the answer unread.
pub(super) async fn lasting(is_true: impl Fn() -> bool) {
    let mut looks = 0;
    while looks < LOOKS_IN_A_ROW {
        sleep(LOOK_EVERY).await;
        looks = if is_true() { looks + 1 } else { 0 };
    }
}

/// Waits forever if nothing can change any more.
pub(super) async fn next_change(changes: &mut watch::Receiver<u64>) {
    if changes.changed().await.is_err() {
        std::future::pending().await
    }
}

const LOOK_EVERY: Duration = Duration::from_millis(250);
const LOOKS_IN_A_ROW: u32 = 3;
/// A handler that ends its stream after `lost()` is faster than this, so its last message arrives.
const LAST_WORDS: Duration = Duration::from_secs(1);
