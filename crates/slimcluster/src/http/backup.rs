//! `GET /admin/backup`: the node saves its state, and sends it piece by piece.

use std::time::Duration;

use axum::body::Body;
use axum::response::{IntoResponse, Response, Result};
use futures_util::stream;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use slimcluster_wal::backup::encode;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::answers::not_applied;
use crate::operations::Saved;
use crate::{Cluster, ReplicateError};

/// Enough for some gigabytes on a slow disk.
const SAVED_WITHIN: Duration = Duration::from_secs(300);

pub(super) async fn backup(cluster: Cluster) -> Result<Response> {
    if !cluster.has_consensus() {
        return Err(not_applied(ReplicateError::NoConsensus).into());
    }
    // The backup must contain every write that was acknowledged before the request.
    cluster.catch_up().await?;
    let saved = timeout(SAVED_WITHIN, cluster.saved()).await;
    let saved = saved.map_err(|_| not_applied("this node cannot save its state now; its log says why"))?;
    let Saved { head, snapshot, images } = saved.map_err(not_applied)?;
    let opened = spawn_blocking(move || encode(&head, snapshot, images)).await;
    let (bytes, frames) = opened.map_err(not_applied)?.map_err(not_applied)?;
    let frames = stream::unfold(frames, |mut frames| async {
        spawn_blocking(move || Some((frames.next()?, frames))).await.ok().flatten()
    });
    let headers = [(CONTENT_TYPE, "application/octet-stream".to_owned()), (CONTENT_LENGTH, bytes.to_string())];
    Ok((headers, Body::from_stream(frames)).into_response())
}
