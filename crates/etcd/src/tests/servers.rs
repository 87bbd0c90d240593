//! Running nodes, a real etcd, and one client for both.

use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use http::uri::PathAndQuery;
use http_body_util::{BodyExt as _, Full};
use hyper_util::rt::TokioIo;
use prost::Message;
use serde_json::Value;
use slimcluster::Cluster;
use slimcluster::testing::TestCluster;
use slimcluster_harness::{Process, eventually, free_address};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tonic::{Request, Status, Streaming};
use tonic_prost::ProstCodec;

use crate::import::client::Client;
use crate::proto::*;
use crate::{Endpoint, Server, ServerBuilder};

pub const RANGE: &str = "/etcdserverpb.KV/Range";
pub const PUT: &str = "/etcdserverpb.KV/Put";
pub const DELETE: &str = "/etcdserverpb.KV/DeleteRange";
pub const TXN: &str = "/etcdserverpb.KV/Txn";
pub const COMPACT: &str = "/etcdserverpb.KV/Compact";
pub const WATCH: &str = "/etcdserverpb.Watch/Watch";
pub const GRANT: &str = "/etcdserverpb.Lease/LeaseGrant";
pub const REVOKE: &str = "/etcdserverpb.Lease/LeaseRevoke";
pub const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
pub const TIME_TO_LIVE: &str = "/etcdserverpb.Lease/LeaseTimeToLive";
pub const ALARM: &str = "/etcdserverpb.Maintenance/Alarm";

pub async fn nodes(count: usize) -> TestCluster<Port> {
    nodes_with(count, |builder| builder).await
}

pub async fn nodes_with(count: usize, settings: fn(ServerBuilder) -> ServerBuilder) -> TestCluster<Port> {
    let setup = move |cluster| async move { Ok(Port::at(serve(&cluster, settings)).await) };
    TestCluster::start(count, setup).await.unwrap()
}

pub async fn nodes_without_servers(count: usize) -> TestCluster<()> {
    TestCluster::start(count, |_| async { Ok(()) }).await.unwrap()
}

pub fn serve(cluster: &Cluster, settings: impl FnOnce(ServerBuilder) -> ServerBuilder) -> SocketAddr {
    let server = settings(Server::builder("127.0.0.1:0")).bind().unwrap();
    let (address, cluster) = (server.address(), cluster.clone());
    tokio::spawn(async move { server.serve(&cluster).await });
    address
}

/// Generous timeout: only a hang exceeds it.
const PATIENCE: Duration = Duration::from_secs(60);

pub async fn soon<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(PATIENCE, work).await.expect("an end within a minute")
}

pub async fn until(condition: impl AsyncFn() -> bool) {
    eventually(PATIENCE, "a condition", condition).await;
}

pub struct Etcd {
    _process: Process,
    _data: tempfile::TempDir,
}

impl Etcd {
    /// Returns `None` if etcd is not installed.
    pub async fn start() -> Option<(Etcd, Port)> {
        let (etcd, address) = Etcd::start_with("http", &[]).await?;
        Some((etcd, Port::at(address).await))
    }

    pub async fn start_with(scheme: &str, options: &[String]) -> Option<(Etcd, SocketAddr)> {
        let (data, address) = (tempfile::tempdir().unwrap(), free_address());
        let (url, mut command) = (format!("{scheme}://{address}"), Command::new("etcd"));
        command.args(["--listen-client-urls", &url, "--advertise-client-urls", &url]).args(options);
        command.args(["--listen-peer-urls", "http://127.0.0.1:0"]).current_dir(&data).stderr(Stdio::null());
        let Ok(process) = Process::start(&mut command) else {
            slimcluster_harness::leave_out("etcd");
            return None;
        };
        let etcd = Etcd { _process: process, _data: data };
        until(async || TcpStream::connect(address).await.is_ok()).await;
        Some((etcd, address))
    }
}

#[derive(Clone)]
pub struct Port {
    pub address: SocketAddr,
    pub client: Client,
}

impl Port {
    pub async fn at(address: SocketAddr) -> Port {
        Port { address, client: Endpoint::new(address).connect().await.unwrap() }
    }

    /// Returns the revision, or the text of the error.
    pub async fn send(&self, path: &'static str, request: impl Message + 'static) -> Result<i64, String> {
        let done: Done = self.client.call(path, request).await.map_err(|status| status.message().to_owned())?;
        Ok(done.header.unwrap().revision)
    }

    pub async fn all(&self) -> Vec<KeyValue> {
        self.client.call::<RangeResponse>(RANGE, everything()).await.unwrap().kvs
    }

    /// The stream asks for a leader, like those of Kubernetes.
    pub async fn open<Q: Message + 'static, R: Message + Default + 'static>(
        &self,
        path: &'static str,
        first: Q,
    ) -> Duplex<Q, R> {
        let ((requests, mut queued), mut grpc) = (mpsc::unbounded_channel(), self.client.grpc.clone());
        requests.send(first).unwrap();
        let mut request = Request::new(stream::poll_fn(move |cx| queued.poll_recv(cx)));
        request.metadata_mut().insert("hasleader", "true".parse().unwrap());
        grpc.ready().await.unwrap();
        let responses = soon(grpc.streaming(request, PathAndQuery::from_static(path), ProstCodec::new())).await;
        Duplex { requests, responses: responses.unwrap().into_inner() }
    }

    pub async fn watch_all(&self, options: WatchCreateRequest) -> Duplex<WatchRequest, WatchResponse> {
        let all = WatchCreateRequest { key: "\0".into(), range_end: "\0".into(), ..options };
        let mut watch: Duplex<_, WatchResponse> = self.open(WATCH, create(all)).await;
        assert!(watch.next().await.unwrap().created);
        watch
    }

    pub async fn post(&self, path: &str, body: &str) -> (u16, Value) {
        self.exchange(http::Request::post(path), body).await
    }

    pub async fn exchange(&self, head: http::request::Builder, body: &str) -> (u16, Value) {
        let (status, text) = self.exchange_text(head, body).await;
        (status, text.parse().unwrap())
    }

    pub async fn get(&self, path: &str) -> (u16, String) {
        self.exchange_text(http::Request::get(path), "").await
    }

    async fn exchange_text(&self, head: http::request::Builder, body: &str) -> (u16, String) {
        let stream = TokioIo::new(TcpStream::connect(self.address).await.unwrap());
        let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await.unwrap();
        tokio::spawn(connection);
        let request = head.header("host", "localhost").body(Full::<Bytes>::from(body.to_owned()));
        let (head, body) = soon(sender.send_request(request.unwrap())).await.unwrap().into_parts();
        (head.status.as_u16(), String::from_utf8(body.collect().await.unwrap().to_bytes().into()).unwrap())
    }
}

pub struct Duplex<Q, R> {
    pub requests: mpsc::UnboundedSender<Q>,
    responses: Streaming<R>,
}

impl<Q, R> Duplex<Q, R> {
    pub async fn next(&mut self) -> Result<R, Status> {
        soon(self.responses.message()).await.map(|response| response.expect("an open stream"))
    }
}

pub fn refused<T>(refusal: Refusal) -> Result<T, String> {
    Err(Status::from(refusal).message().to_owned())
}

pub fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> PutRequest {
    PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() }
}

pub fn all_of(operations: impl IntoIterator<Item = RequestOp>) -> TxnRequest {
    TxnRequest { success: operations.into_iter().collect(), ..TxnRequest::default() }
}

pub fn nested(txn: TxnRequest) -> RequestOp {
    RequestOp { request_txn: Some(Box::new(txn)), ..RequestOp::default() }
}

pub fn everything() -> RangeRequest {
    RangeRequest { key: "\0".into(), range_end: "\0".into(), ..RangeRequest::default() }
}

pub fn delete_all() -> DeleteRangeRequest {
    DeleteRangeRequest { key: "\0".into(), range_end: "\0".into(), prev_kv: false }
}

pub fn create(request: WatchCreateRequest) -> WatchRequest {
    WatchRequest { create_request: Some(request), ..WatchRequest::default() }
}

pub fn cancel(watch_id: i64) -> WatchRequest {
    WatchRequest { cancel_request: Some(WatchCancelRequest { watch_id }), ..WatchRequest::default() }
}

pub fn progress() -> WatchRequest {
    WatchRequest { progress_request: Some(Empty {}), ..WatchRequest::default() }
}
