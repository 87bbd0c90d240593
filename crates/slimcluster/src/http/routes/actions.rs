//! `POST /admin/slimcluster/TABLE/ACTION?name=ROW`: runs an operator's action on a queue, a database or the backups.
//!
//! An extension crate, such as `slimcluster-queue`, shows its objects as the rows of a table in `GET /cluster`, and may
//! register actions for them. This route streams the request body to that crate, and its response back.

use std::convert::Infallible;
use std::future::pending;
use std::io;

use axum::body::Body;
use axum::response::{IntoResponse, Response, Result};
use futures_util::{StreamExt as _, stream};
use http::StatusCode;
use tokio::sync::mpsc;

use crate::Cluster;
use crate::base::excerpt::Excerpt;
use crate::http::answers;
use crate::metrics::{Action, ActionAnswer};

/// Without the last header, nginx would hold the lines of a long answer back.
const HEADERS: [(&str, &str); 2] = [("content-type", "application/x-ndjson"), ("x-accel-buffering", "no")];

/// Runs the action `name` on the object `row` of `table`.
pub(super) async fn act(cluster: Cluster, table: String, name: String, row: String, body: Body) -> Result<Response> {
    let unknown = format!("this node has no {} {}: GET /cluster lists the tables", Excerpt(&table), Excerpt(&row));
    let (pieces, received) = mpsc::channel(1);
    let answering = cluster.act(&table, Action { name, row, body: received });
    let answering = answering.ok_or_else(|| answers::refused(StatusCode::NOT_FOUND, unknown))?;
    let pass_body = async {
        let mut body = body.into_data_stream();
        while let Some(piece) = body.next().await {
            let has_failed = piece.is_err();
            if pieces.send(piece.map_err(io::Error::other)).await.is_err() || has_failed {
                break;
            }
        }
        drop(pieces);
        // Never end, so that the `select!` below waits for the action's response.
        pending().await
    };
    let answer = tokio::select! {
        answer = answering => answer?,
        never = pass_body => never,
    };
    Ok(response(&cluster, answer))
}

fn response(cluster: &Cluster, answer: ActionAnswer) -> Response {
    match answer {
        ActionAnswer::Whole(lines) => (HEADERS, lines).into_response(),
        ActionAnswer::Streamed(mut pieces) => {
            // A stream may be endless, so end it when the node stops.
            let pieces = stream::poll_fn(move |cx| pieces.poll_recv(cx)).take_until(cluster.stopping());
            (HEADERS, Body::from_stream(pieces.map(Ok::<_, Infallible>))).into_response()
        }
        ActionAnswer::Running(text) => answers::text(StatusCode::ACCEPTED, text),
    }
}
