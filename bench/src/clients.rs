//! An HTTP client outside the cluster.

use std::net::SocketAddr;

use bytes::Bytes;
use http::Method;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

use crate::load::{Client, Put};

type Error = Box<dyn std::error::Error + Send + Sync>;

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

    /// Returns the body of a response that does not end.
    pub async fn stream(&mut self, path: &str) -> Result<Incoming, Error> {
        self.0.ready().await?;
        let request = http::Request::get(path).header("host", "localhost").body(Full::default())?;
        Ok(self.0.send_request(request).await?.into_body())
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
}
