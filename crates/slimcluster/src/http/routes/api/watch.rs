//! A watch on keys over HTTP, as server-sent events.
//!
//! A client continues with the last id that it has got. So each id must describe the client's copy of the keys at that
//! point of the stream. The id 0 stands for a copy with gaps: all changes repair it, or `compacted` replaces it.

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
use crate::excerpt::Excerpt;
use crate::http::input::{Invalid, Parameters};
use crate::http::server::streams::{self, Closing, Slot, notice};
use crate::{Change, Cluster, Entry, Watch};

const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
/// A watcher learns this often how far it has come. Proxies end a connection that is silent for a minute.
const TELL_EVERY: Duration = Duration::from_secs(15);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Wanted {
    #[serde(default)]
    prefix: String,
    from: Option<String>,
    /// Each id also names the cluster: `REVISION@UUID`.
    #[serde(default)]
    full_ids: bool,
}

pub(super) async fn watch(
    State(cluster): State<Cluster>,
    Parameters(Wanted { prefix, from, full_ids }): Parameters<Wanted>,
    headers: HeaderMap,
    closing: Closing,
) -> Result<Response> {
    let wrong = |from: &str| Invalid(format!("from={} is refused: give a revision, or the last id", Excerpt(from)));
    let from = from.as_deref().map(|from| read_id(from).ok_or_else(|| wrong(from))).transpose()?;
    let slot = Slot::take().map_err(|reason| streams::refused(&headers, reason))?;
    // A browser that connects again sends the last id, beside the old address. No cluster has an unreadable id.
    let last = headers.get(LAST_EVENT_ID).filter(|id| !id.is_empty());
    let last = last.map(|id| id.to_str().ok().and_then(read_id).unwrap_or((0, Some(""))));
    if let (None, Some((revision, None))) = (last, from) {
        check_revision(&cluster, revision).await?;
    }
    let mut changes = cluster.kv().watch(&prefix);
    let start = last.or(from);
    if let Some((revision, origin)) = start {
        changes = changes.from(revision);
        if let Some(uuid) = origin {
            changes = changes.only_in(uuid);
        }
    }
    let told = start.map(|(revision, _)| revision);
    let is_list = start.is_none();
    let watcher = Watcher { cluster, changes, full_ids, is_list, told, closing, _slot: slot };
    Ok(streams::events(stream::unfold(watcher, |mut watcher| async { Some((watcher.next().await?, watcher)) })))
}

/// Reads `REVISION` or `REVISION@UUID`.
fn read_id(id: &str) -> Option<(u64, Option<&str>)> {
    let (revision, uuid) = id.split_once('@').map_or((id, None), |(revision, uuid)| (revision, Some(uuid)));
    Some((revision.parse().ok()?, uuid))
}

/// Refuses a revision of the future. If this node cannot tell now, the stream begins, and tells the client later.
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
    /// The present keys are under way. Their revisions say nothing about how far the watch has come.
    is_list: bool,
    /// The id that the client has.
    told: Option<u64>,
    closing: Closing,
    _slot: Slot,
}

impl Watcher {
    async fn next(&mut self) -> Option<Event> {
        let change = tokio::select! {
            change = timeout(TELL_EVERY, self.changes.next()) => change,
            () = self.closing.wait() => return None,
            () = self.cluster.stopping() => return None,
        };
        let Ok(change) = change else {
            let is_confirmed = self.changes.is_confirmed();
            let event = Event::default();
            return Some(if is_confirmed { self.with_id(event, self.changes.revision()) } else { event.comment("") });
        };
        let (event, revision) = match change? {
            Change::Put(Entry { key, value, revision }) => (changed("put", &key, json_of(&value), revision), revision),
            Change::Delete { key, revision } => (changed("delete", &key, Value::Null, revision), revision),
            Change::Expire { key, revision } => (changed("expire", &key, Value::Null, revision), revision),
            Change::Compacted => {
                self.is_list = true;
                self.told = None;
                (notice("compacted", None), 0)
            }
            Change::Stale { reason } => return Some(notice("stale", Some(reason))),
            Change::Current => return Some(notice("current", None)),
        };
        let whole = self.changes.revision();
        let id = if self.is_list { Some(whole) } else { Some(revision).filter(|revision| *revision <= whole) };
        Some(match id {
            Some(revision) if id > self.told => self.with_id(event, revision),
            _ => event,
        })
    }

    fn with_id(&mut self, event: Event, revision: u64) -> Event {
        self.told = Some(revision);
        self.is_list = self.is_list && revision == 0;
        match self.cluster.shared().view.load().status.uuid.filter(|_| self.full_ids) {
            Some(uuid) => event.id(format!("{revision}@{uuid}")),
            None => event.id(revision.to_string()),
        }
    }
}

fn changed(name: &str, key: &str, value: Value, revision: u64) -> Event {
    Event::default().event(name).data(json!({ "key": key, "value": value, "revision": revision }).to_string())
}
