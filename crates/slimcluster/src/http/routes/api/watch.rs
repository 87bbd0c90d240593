//! `GET /v1/watch`: streams the changes of keys as server-sent events.
//!
//! An event id is `REVISION@UUID`, because a revision means nothing in another cluster. A client that reconnects
//! resumes after the last id that it has received, so an id is sent only when the client has all changes up to that
//! revision. During the initial list of keys, the revision is 0. Resuming from 0 replays all changes, or begins again
//! with the event `compacted`, which says that changes are missing and that the current keys follow.

use std::time::Duration;

use axum::extract::State;
use axum::response::sse::Event;
use axum::response::{Response, Result};
use futures_util::stream;
use http::{HeaderMap, HeaderName};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::keys::json_of;
use crate::base::excerpt::Excerpt;
use crate::http::input::{Invalid, Parameters};
use crate::http::server::streams::{self, ShutdownSignal, StreamSlot, notice};
use crate::{Change, Cluster, Entry, Watch};

const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
/// An idle watch gets its current revision or a comment this often. Proxies close a connection that is idle for a
/// minute.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);

/// The query of a watch.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct WatchQuery {
    #[serde(default)]
    prefix: String,
    /// The event id after which the watch resumes.
    from: Option<String>,
    /// With `false`, an id is the bare revision.
    full_ids: Option<bool>,
}

pub(super) async fn watch(
    State(cluster): State<Cluster>,
    Parameters(WatchQuery { prefix, from, full_ids }): Parameters<WatchQuery>,
    headers: HeaderMap,
    closing: ShutdownSignal,
) -> Result<Response> {
    let wrong = |from: &str| Invalid(format!("from={} is refused: give a revision, or the last id", Excerpt(from)));
    let from = from.as_deref().map(|from| read_id(from).ok_or_else(|| wrong(from))).transpose()?;
    // Each watch occupies a connection, so their number is limited. A browser gets the refusal as an event.
    let slot = StreamSlot::take().map_err(|reason| streams::refused(&headers, reason))?;
    // A browser reconnects to the same URL, and adds `Last-Event-ID`, which therefore overrides `from`. An unreadable
    // id gets an empty cluster uuid. That matches no cluster, so the watch begins with `compacted`.
    let last = headers.get(LAST_EVENT_ID).filter(|id| !id.is_empty());
    let last = last.map(|id| id.to_str().ok().and_then(read_id).unwrap_or((0, Some(""))));
    // Check only a bare revision in `from`. With a uuid, or after a reconnect, a wrong one leads to `compacted`
    // instead.
    if let (None, Some((revision, None))) = (last, from) {
        check_revision(&cluster, revision).await?;
    }
    let mut changes = cluster.kv().watch(&prefix);
    let start = last.or(from);
    if let Some((revision, origin)) = start {
        changes = changes.from(revision);
        if let Some(uuid) = origin {
            // If this cluster has another uuid, the revision means nothing here, and the watch begins with `compacted`.
            changes = changes.only_in(uuid);
        }
    }
    let last_sent_id = start.map(|(revision, _)| revision);
    let is_listing = start.is_none();
    let full_ids = full_ids.unwrap_or(true);
    let watcher = Watcher { cluster, changes, full_ids, is_listing, last_sent_id, closing, _slot: slot };
    Ok(streams::events(stream::unfold(watcher, |mut watcher| async { Some((watcher.next().await?, watcher)) })))
}

/// Reads `REVISION` or `REVISION@UUID`.
fn read_id(id: &str) -> Option<(u64, Option<&str>)> {
    let (revision, uuid) = id.split_once('@').map_or((id, None), |(revision, uuid)| (revision, Some(uuid)));
    Some((revision.parse().ok()?, uuid))
}

/// Refuses a revision that is higher than the current one. If this node cannot check that now, the stream begins
/// anyway.
async fn check_revision(cluster: &Cluster, from: u64) -> Result<(), Invalid> {
    match cluster.kv().present_revision().await {
        Some(present) if from > present => {
            Err(Invalid(format!("from={from} is refused: the present revision is {present}; begin without `from`")))
        }
        _ => Ok(()),
    }
}

struct Watcher {
    cluster: Cluster,
    changes: Watch,
    full_ids: bool,
    /// The initial list of keys is being sent. It is in the order of the keys, so their revisions cannot be event ids.
    is_listing: bool,
    /// The last event id that the client has received.
    last_sent_id: Option<u64>,
    closing: ShutdownSignal,
    /// Counts towards the server's limit of long-lived responses.
    _slot: StreamSlot,
}

impl Watcher {
    async fn next(&mut self) -> Option<Event> {
        let change = tokio::select! {
            change = timeout(KEEPALIVE_INTERVAL, self.changes.next()) => change,
            () = self.closing.wait() => return None,
            () = self.cluster.stopping() => return None,
        };
        // Nothing has changed for a while: send a keepalive, with the current revision if this node is known to be up
        // to date.
        let Ok(change) = change else {
            let is_confirmed = self.changes.is_confirmed();
            let event = Event::default();
            return Some(if is_confirmed { self.with_id(event, self.changes.revision()) } else { event.comment("") });
        };
        let (event, revision) = match change? {
            Change::Put(Entry { key, value, revision }) => {
                (change_event("put", &key, json_of(&value), revision), revision)
            }
            Change::Delete { key, revision } => (change_event("delete", &key, Value::Null, revision), revision),
            Change::Expire { key, revision } => (change_event("expire", &key, Value::Null, revision), revision),
            Change::Compacted => {
                // Changes are missing, so the current keys follow. Start over with the id 0, as for the initial list.
                self.is_listing = true;
                self.last_sent_id = None;
                (notice("compacted", None), 0)
            }
            // This node has lost contact with the majority (`Stale`), or has caught up again (`Current`).
            Change::Stale { reason } => return Some(notice("stale", Some(reason))),
            Change::Current => return Some(notice("current", None)),
        };
        // One write may change several keys under the same revision. Only its last event gets the id, so that a client
        // which reconnects in between misses none of them. All changes up to `complete_revision` have been returned.
        let complete_revision = self.changes.revision();
        let id = if self.is_listing {
            Some(complete_revision)
        } else {
            Some(revision).filter(|revision| *revision <= complete_revision)
        };
        Some(match id {
            Some(revision) if id > self.last_sent_id => self.with_id(event, revision),
            _ => event,
        })
    }

    fn with_id(&mut self, event: Event, revision: u64) -> Event {
        self.last_sent_id = Some(revision);
        // The watch reports the revision 0 until the list is complete, so the first higher id ends the listing.
        self.is_listing = self.is_listing && revision == 0;
        match self.cluster.shared().view().status.uuid {
            Some(uuid) if self.full_ids => event.id(format!("{revision}@{uuid}")),
            _ => event.id(revision.to_string()),
        }
    }
}

fn change_event(name: &str, key: &str, value: Value, revision: u64) -> Event {
    Event::default().event(name).data(json!({ "key": key, "value": value, "revision": revision }).to_string())
}
