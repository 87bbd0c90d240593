//! `GET /admin/backup`: the node saves its state, and sends the snapshot piece by piece.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::response::{IntoResponse, Response, Result};
use futures_util::stream;
use http::header::CONTENT_TYPE;
use slimcluster_wal::backup::{Head, encode};
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::answers::not_applied;
use crate::driver::Request;
use crate::storage::SnapshotStore;
use crate::{Cluster, Index};

/// Enough for some gigabytes on a slow disk.
const SAVED_WITHIN: Duration = Duration::from_secs(300);
const LOOK_EVERY: Duration = Duration::from_millis(250);

pub(super) async fn backup(cluster: Cluster) -> Result<Response> {
    // After a read, this node has applied every write that was acknowledged before the request.
    cluster.coordination().map_err(not_applied)?.read(|_| ()).await?;
    let saved = timeout(SAVED_WITHIN, save(&cluster, cluster.status().applied_index)).await.ok().flatten();
    let (head, store) = saved.ok_or_else(|| not_applied("this node cannot save its state now; its log says why"))?;
    let opened = spawn_blocking(move || encode(&head, store.open(head.baseline.last.index)?)).await;
    let frames = opened.map_err(not_applied)?.map_err(not_applied)?;
    let frames = stream::unfold(frames, |mut frames| async {
        spawn_blocking(move || Some((frames.next()?, frames))).await.ok().flatten()
    });
    Ok(([(CONTENT_TYPE, "application/octet-stream")], Body::from_stream(frames)).into_response())
}

/// Waits for a snapshot that covers `wanted`. Returns `None` if the node stops.
async fn save(cluster: &Cluster, wanted: Index) -> Option<(Head, Arc<dyn SnapshotStore>)> {
    loop {
        let (answer, newest) = oneshot::channel();
        cluster.shared().inbox.push(Request::Backup { answer }).ok()?;
        if let Some(newest) = newest.await.ok().filter(|(head, _)| head.baseline.last.index >= wanted) {
            return Some(newest);
        }
        // Ask again each time, because an older snapshot that is still being written fulfils the request.
        cluster.shared().inbox.push(Request::TakeSnapshot).ok()?;
        sleep(LOOK_EVERY).await;
    }
}
