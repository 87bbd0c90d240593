//! Chat rooms. Each room lives in the memory of one node, its owner, and the other nodes forward to it.
//!
//! The listeners of a room all hear the same order. A room keeps no history, so nothing moves with it.
//!
//! ```sh
//! websocat ws://127.0.0.1:8081/rooms/lobby                 # in another terminal; prints: hello
//! curl -d hello http://127.0.0.1:8081/rooms/lobby/say      # {"owner":"n1","token":7}
//! ```
//!
//! A text has up to 64 KiB, and a room keeps no history. The WebSocket closes when the room moves or the node stops;
//! connect again then.

use std::collections::HashMap;
use std::process::ExitCode;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::extract::ws::{CloseFrame, Message, Utf8Bytes, WebSocket, close_code};
use axum::extract::{DefaultBodyLimit, Path, State, WebSocketUpgrade};
use axum::{Json, Router, response::Response, routing::get, routing::post};
use serde_json::{Value, json};
use slimcluster::{Cluster, Shard, http::path_param};
use slimcluster_options::{Options, Program};
use tokio::sync::broadcast::{self, Receiver, Sender};

/// All nodes must agree on this number. It is far above the number of nodes, so that the rooms spread evenly.
const SHARDS: u32 = 64;
const TEXT_BYTES_MAX: usize = 64 * 1024;
/// A listener that is further behind is closed.
const BEHIND_MAX: usize = 256;

/// The rooms of this node that have listeners.
#[derive(Clone, Default)]
struct Rooms(Arc<Mutex<HashMap<String, Sender<Utf8Bytes>>>>);

impl Rooms {
    fn lock(&self) -> MutexGuard<'_, HashMap<String, Sender<Utf8Bytes>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn join(&self, name: String) -> Receiver<Utf8Bytes> {
        let mut rooms = self.lock();
        // Forget the empty rooms whenever the map would grow.
        if rooms.len() == rooms.capacity() {
            rooms.retain(|_, room| room.receiver_count() > 0);
        }
        rooms.entry(name).or_insert_with(|| broadcast::channel(BEHIND_MAX).0).subscribe()
    }
}

async fn say(
    State((cluster, rooms)): State<(Cluster, Rooms)>,
    Path(name): Path<String>,
    shard: Shard,
    text: String,
) -> slimcluster::Result<Json<Value>> {
    // The room may have moved while the text arrived. Then `run` does nothing, and the answer is 503.
    shard.run(async { rooms.lock().get(&name).map(|room| room.send(text.into())) }).await?;
    Ok(Json(json!({ "owner": cluster.node_name(), "token": shard.fencing_token() })))
}

async fn listen(
    State((cluster, rooms)): State<(Cluster, Rooms)>,
    Path(name): Path<String>,
    shard: Shard,
    upgrade: WebSocketUpgrade,
) -> Response {
    // Join before the answer, so that the client hears everything that is said after its handshake.
    let room = rooms.join(name);
    let upgrade = upgrade.max_message_size(TEXT_BYTES_MAX).max_frame_size(TEXT_BYTES_MAX).read_buffer_size(1024);
    upgrade.on_upgrade(async move |mut socket| {
        let (code, reason) = tokio::select! {
            biased;
            () = cluster.stopping() => (close_code::RESTART, "this node stops"),
            () = shard.lost() => (close_code::RESTART, "the room has moved"),
            () = relay(room, &mut socket) => (close_code::AGAIN, "the listener is too slow"),
        };
        let goodbye = socket.send(Message::Close(Some(CloseFrame { code, reason: reason.into() })));
        // The client may be gone, or read nothing.
        let _ = tokio::time::timeout(Duration::from_secs(1), goodbye).await;
    })
}

/// Returns when the client is gone or too far behind.
async fn relay(mut room: Receiver<Utf8Bytes>, socket: &mut WebSocket) {
    loop {
        let goes_on = tokio::select! {
            text = room.recv() => match text {
                Ok(text) => socket.send(Message::Text(text)).await.is_ok(),
                Err(_) => false,
            },
            // Reading answers the pings of the client, and notices its end.
            message = socket.recv() => matches!(message, Some(Ok(_))),
        };
        if !goes_on {
            return;
        }
    }
}

#[tokio::main]
async fn serve(options: Options) -> slimcluster::Result<()> {
    let cluster = options.builder()?.start().await?;
    let shards = cluster.shards("rooms", SHARDS)?;
    let app = Router::new()
        .route("/rooms/{name}", get(listen))
        .route("/rooms/{name}/say", post(say).layer(DefaultBodyLimit::max(TEXT_BYTES_MAX)))
        .route_layer(shards.delegate_to_owner(|request| path_param(request, "name")))
        .merge(cluster.ops_router())
        .merge(cluster.admin_router())
        .with_state((cluster.clone(), Rooms::default()));
    cluster.serve(options.http, app).await
}

fn main() -> ExitCode {
    let program = Program {
        name: "rooms",
        about: "Chat rooms, each of which lives on one node",
        first_steps: "slimcluster dev -- rooms    three nodes\nrooms --help                every option of one node\n",
    };
    slimcluster_options::run(program, serve)
}
