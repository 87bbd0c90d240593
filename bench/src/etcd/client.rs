//! A gRPC client of etcd's protocol. It uses HTTP/2 directly, because it shares the processor with the servers.

use std::net::SocketAddr;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use http::{HeaderMap, HeaderValue, Uri, header};
use prost::Message;
use tokio::net::TcpStream;

use super::messages::{PutRequest, StatusResponse};
use crate::load::{Client, Put};

/// A message begins with a flag for compression and four bytes of length.
const PREFIX_BYTES: usize = 5;
/// The window of etcd's own client grows to this size.
const WINDOW_BYTES: u32 = 16 << 20;

/// Clones share one connection.
#[derive(Clone)]
pub struct Etcd(SendRequest<Bytes>);

pub struct Answers {
    body: RecvStream,
    /// A stream of requests is cancelled when this is dropped.
    _requests: SendStream<Bytes>,
    buffer: BytesMut,
}

impl Etcd {
    pub async fn connect(address: SocketAddr) -> Result<Etcd, Box<dyn std::error::Error>> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let mut builder = h2::client::Builder::new();
        builder.initial_window_size(WINDOW_BYTES).initial_connection_window_size(WINDOW_BYTES);
        let (client, connection) = builder.handshake(stream).await?;
        tokio::spawn(connection);
        Ok(Etcd(client))
    }

    pub async fn is_leader(&mut self) -> Result<bool, String> {
        let status: StatusResponse = self.call("http://localhost/etcdserverpb.Maintenance/Status", ()).await?;
        Ok(status.leader != 0 && status.header.is_some_and(|header| header.member_id == status.leader))
    }

    pub async fn call<A: Message + Default>(&mut self, uri: &'static str, request: impl Message) -> Result<A, String> {
        let (response, mut requests) = self.open(uri).await?;
        requests.send_data(frame(request), true).map_err(text)?;
        let mut answers = Answers::of(response, requests).await?;
        match (answers.next().await?, answers.next::<()>().await?) {
            (Some(answer), None) => Ok(answer),
            _ => Err(format!("{uri} did not send exactly one answer")),
        }
    }

    /// Sends the first request of a stream.
    pub async fn stream(&mut self, uri: &'static str, request: impl Message) -> Result<Answers, String> {
        let (response, mut requests) = self.open(uri).await?;
        requests.send_data(frame(request), false).map_err(text)?;
        Answers::of(response, requests).await
    }

    async fn open(&mut self, uri: &'static str) -> Result<(ResponseFuture, SendStream<Bytes>), String> {
        std::future::poll_fn(|context| self.0.poll_ready(context)).await.map_err(text)?;
        let request = http::Request::post(Uri::from_static(uri))
            .header(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"))
            .header(header::TE, HeaderValue::from_static("trailers"));
        self.0.send_request(request.body(()).map_err(text)?, false).map_err(text)
    }
}

impl Client for Etcd {
    async fn put(&mut self, put: Put) -> Result<(), String> {
        let request = PutRequest { key: put.key.to_string(), value: put.value };
        self.call("http://localhost/etcdserverpb.KV/Put", request).await
    }
}

impl Answers {
    async fn of(response: ResponseFuture, _requests: SendStream<Bytes>) -> Result<Answers, String> {
        let (head, body) = response.await.map_err(text)?.into_parts();
        // A call that fails at once has its status in the headers.
        check_status(&head.headers)?;
        Ok(Answers { body, _requests, buffer: BytesMut::new() })
    }

    /// Returns `None` at the end of a successful call.
    pub async fn next<A: Message + Default>(&mut self) -> Result<Option<A>, String> {
        loop {
            let end = self.buffer.get(1..PREFIX_BYTES).map(|mut length| PREFIX_BYTES + length.get_u32() as usize);
            if let Some(end) = end.filter(|end| *end <= self.buffer.len()) {
                return A::decode(self.buffer.split_to(end).freeze().slice(PREFIX_BYTES..)).map(Some).map_err(text);
            }
            let Some(data) = self.body.data().await.transpose().map_err(text)? else {
                let trailers = self.body.trailers().await.map_err(text)?.ok_or("a call has ended without a status")?;
                return check_status(&trailers).map(|()| None);
            };
            self.body.flow_control().release_capacity(data.len()).map_err(text)?;
            self.buffer.extend_from_slice(&data);
        }
    }
}

fn frame(message: impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut frame = Vec::with_capacity(PREFIX_BYTES + length);
    frame.put_u8(0);
    frame.put_u32(length as u32);
    message.encode(&mut frame).expect("a vector grows");
    frame.into()
}

fn check_status(headers: &HeaderMap) -> Result<(), String> {
    match headers.get("grpc-status") {
        Some(code) if code != "0" => Err(format!("a call has failed: {headers:?}")),
        _ => Ok(()),
    }
}

fn text(error: impl std::error::Error) -> String {
    error.to_string()
}
