//! `GET /admin/backup`: exports this node's replicated state, and streams it as a backup file for
//! `slimcluster restore`.

use axum::body::Body;
use axum::response::{IntoResponse, Response, Result};
use futures_util::stream;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use tokio::task::spawn_blocking;

use crate::http::answers::not_applied;
use crate::{Cluster, Error};

pub(super) async fn backup(cluster: Cluster) -> Result<Response> {
    let export = cluster.export().await.map_err(|error| match error {
        Error::Read(error) => error.into_response(),
        error => not_applied(error),
    })?;
    let bytes = export.bytes;
    // The file consists of sections, each of which yields its bytes in pieces (frames).
    let frames = export.into_sections().into_iter().flatten();
    // Reading the next frame may block on the disk, so it must not run on the runtime's own threads.
    let frames = stream::unfold(frames, |mut frames| async {
        spawn_blocking(move || Some((frames.next()?, frames))).await.ok().flatten()
    });
    let headers = [(CONTENT_TYPE, "application/octet-stream".to_owned()), (CONTENT_LENGTH, bytes.to_string())];
    Ok((headers, Body::from_stream(frames)).into_response())
}
