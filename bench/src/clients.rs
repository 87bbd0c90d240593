//! Clients outside the cluster. They use HTTP for SlimCluster and openraft, and gRPC for etcd.

use std::net::SocketAddr;

use bytes::Bytes;
use http::Method;
use http::uri::PathAndQuery;
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic_prost::ProstCodec;

use crate::load::{Client, Put};

type Error = Box<dyn std::error::Error + Send + Sync>;

pub enum Outside {
    Http(Http),
    Etcd(Etcd),
}

impl Client for Outside {
    async fn put(&mut self, put: Put) -> Result<(), String> {
        match self {
            Outside::Http(client) => client.put(put).await,
            Outside::Etcd(client) => client.put(put).await,
        }
    }

    async fn get(&mut self, key: u32) -> Result<(), String> {
        match self {
            Outside::Http(client) => client.get(key).await,
            Outside::Etcd(client) => client.get(key).await,
        }
    }
}

pub struct Http(SendRequest<Full<Bytes>>);

impl Http {
    pub async fn connect(address: SocketAddr) -> Result<Http, Box<dyn std::error::Error>> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let (client, connection) = http1::handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        Ok(Http(client))
    }

    /// Returns the body of the answer. Any status except 200 is an error.
    pub async fn call(&mut self, method: Method, path: &str, body: Bytes) -> Result<Bytes, Error> {
        self.send(http::Request::builder().method(method).uri(path), body).await
    }

    pub async fn post_json(&mut self, path: &str, body: Bytes) -> Result<Bytes, Error> {
        self.send(http::Request::post(path).header("content-type", "application/json"), body).await
    }

    async fn send(&mut self, request: http::request::Builder, body: Bytes) -> Result<Bytes, Error> {
        self.0.ready().await?;
        let response = self.0.send_request(request.header("host", "localhost").body(Full::new(body))?).await?;
        let status = response.status();
        let answer = response.into_body().collect().await?.to_bytes();
        if status.is_success() {
            Ok(answer)
        } else {
            Err(format!("{status}: {}", String::from_utf8_lossy(&answer)).into())
        }
    }
}

impl Client for Http {
    async fn put(&mut self, put: Put) -> Result<(), String> {
        let path = format!("/{}", put.key);
        self.call(Method::POST, &path, put.value).await.map(drop).map_err(|error| error.to_string())
    }

    async fn get(&mut self, key: u32) -> Result<(), String> {
        self.call(Method::GET, &format!("/{key}"), Bytes::new()).await.map(drop).map_err(|error| error.to_string())
    }
}

#[derive(Clone)]
pub struct Etcd(Grpc<Channel>);

#[derive(Clone, PartialEq, prost::Message)]
struct PutRequest {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "bytes", tag = "2")]
    value: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
struct RangeRequest {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
}

/// The benchmark ignores the fields of this answer.
#[derive(Clone, PartialEq, prost::Message)]
struct Response {}

#[derive(Clone, PartialEq, prost::Message)]
struct StatusRequest {}

#[derive(Clone, PartialEq, prost::Message)]
struct StatusResponse {
    #[prost(message, tag = "1")]
    header: Option<ResponseHeader>,
    #[prost(uint64, tag = "4")]
    leader: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct ResponseHeader {
    #[prost(uint64, tag = "2")]
    member_id: u64,
}

impl Etcd {
    pub async fn connect(address: String) -> Result<Etcd, tonic::transport::Error> {
        Ok(Etcd(Grpc::new(Endpoint::from_shared(address)?.tcp_nodelay(true).connect().await?)))
    }

    pub async fn is_leader(&mut self) -> Result<bool, String> {
        let status: StatusResponse = self.call("/etcdserverpb.Maintenance/Status", StatusRequest {}).await?;
        Ok(status.header.is_some_and(|header| header.member_id == status.leader))
    }

    async fn call<Q, A>(&mut self, method: &'static str, request: Q) -> Result<A, String>
    where
        Q: prost::Message + 'static,
        A: prost::Message + Default + 'static,
    {
        self.0.ready().await.map_err(|error| error.to_string())?;
        let (request, codec) = (tonic::Request::new(request), ProstCodec::<Q, A>::default());
        let response = self.0.unary(request, PathAndQuery::from_static(method), codec).await;
        response.map(tonic::Response::into_inner).map_err(|error| error.to_string())
    }
}

impl Client for Etcd {
    async fn put(&mut self, put: Put) -> Result<(), String> {
        let request = PutRequest { key: put.key.to_string().into_bytes(), value: put.value };
        self.call("/etcdserverpb.KV/Put", request).await.map(|Response {}| ())
    }

    async fn get(&mut self, key: u32) -> Result<(), String> {
        let request = RangeRequest { key: key.to_string().into_bytes() };
        self.call("/etcdserverpb.KV/Range", request).await.map(|Response {}| ())
    }
}
