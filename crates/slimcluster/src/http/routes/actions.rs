//! `POST /admin/slimcluster/TABLE/ACTION?name=ROW`: brings a request to the crate that shows this row.

use std::convert::Infallible;
use std::future::pending;
use std::io;

use axum::body::Body;
use axum::response::{IntoResponse, Response, Result};
use futures_util::{StreamExt as _, stream};
use http::StatusCode;
use tokio::sync::mpsc;

use crate::Cluster;
use crate::excerpt::Excerpt;
use crate::http::answers;
use crate::metrics::{Action, ActionAnswer};

/// Without the last header, nginx would hold the lines of a long answer back.
const HEADERS: [(&str, &str); 2] = [("content-type", "application/x-ndjson"), ("x-accel-buffering", "no")];

pub(super) async fn act(cluster: Cluster, table: String, name: String, row: String, body: Body) -> Result<Response> {
    let unknown = format!("this node has no {} {}: GET /cluster lists the tables", Excerpt(&table), Excerpt(&row));
    let (pieces, received) = mpsc::channel(1);
    let answering = cluster.act(&table, Action { name, row, body: received });
    let answering = answering.ok_or_else(|| answers::refused(StatusCode::NOT_FOUND, unknown))?;
    let pass_body = async {
        let mut body = body.into_data_stream();
        while let Some(piece) = body.next().await {
            let is_cut = piece.is_err();
            if pieces.send(piece.map_err(io::Error::other)).await.is_err() || is_cut {
                break;
            }
        }
        drop(pieces);
        pending().await
    };
    let answer = tokio::select! {
        answer = answering => answer?,
        never = pass_body => never,
    };
    let body = match answer {
        ActionAnswer::Whole(lines) => Body::from(lines),
        ActionAnswer::Streamed(mut pieces) => {
            let pieces = stream::poll_fn(move |cx| pieces.poll_recv(cx)).take_until(cluster.stopping());
            Body::from_stream(pieces.map(Ok::<_, Infallible>))
        }
    };
    Ok((HEADERS, body).into_response())
}
