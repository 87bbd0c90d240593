//! A service and a minimal HTTP client.

use std::io;
use std::net::SocketAddr;

use crate::common::{Command, Counter};
use axum::extract::State;
use axum::{Json, Router, routing};
use slimcluster::prelude::*;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// The leader handles `POST /add`, and names itself in the answer. Any node handles `GET /value`.
pub async fn app(cluster: &Cluster) -> Router {
    let count = cluster.replicate::<Counter>("count").await.unwrap();
    let delegate = cluster.delegate_to_leader(|request| request.method() == "POST");
    Router::new()
        .route("/add", routing::post(add).layer(delegate))
        .route("/value", routing::get(value))
        .merge(cluster.ops_router())
        .merge(cluster.admin_router())
        .with_state(count)
}

async fn add(State(count): State<Replicated<Counter>>) -> slimcluster::Result<String> {
    let name = count.cluster().node_name().to_owned();
    Ok(format!("{} {name}", count.submit(Command::Add(1)).await?))
}

async fn value(State(count): State<Replicated<Counter>>) -> slimcluster::Result<Json<i64>> {
    Ok(Json(count.read(|count| count.value).await?))
}

#[derive(Debug)]
pub struct Answer {
    pub status: u16,
    pub head: String,
    pub body: String,
}

pub async fn call(to: SocketAddr, method: &str, path: &str) -> io::Result<Answer> {
    let mut stream = TcpStream::connect(to).await?;
    let request = format!("{method} {path} HTTP/1.1\r\nhost: test\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut bytes = Vec::new();
    stream.read_to_end(&mut bytes).await?;
    let text = String::from_utf8_lossy(&bytes);
    let (head, body) = text.split_once("\r\n\r\n").ok_or(io::ErrorKind::UnexpectedEof)?;
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).ok_or(io::ErrorKind::InvalidData)?;
    Ok(Answer { status, head: head.to_ascii_lowercase(), body: body.to_owned() })
}
