//! A minimal gRPC client for the etcd protocol. The import uses it for both the source etcd and the target cluster.
//!
//! [`Endpoint`] has the URL and the credentials. Its `connect` sets up TLS, logs in, and returns a [`Client`].

use std::error::Error;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use http::Uri;
use http::uri::PathAndQuery;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use prost::Message;
use slimcluster::internal::NoSigpipeStream;
use slimcluster::{BoxError, settings};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::ServerName;
use tonic::client::Grpc;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};
use tonic_prost::ProstCodec;
use tower::ServiceExt as _;

use crate::proto::{AuthenticateRequest, AuthenticateResponse};
use crate::tls;

/// One server of etcd or SlimCluster, with the credentials for it.
#[derive(Clone)]
#[must_use]
pub struct Endpoint {
    pub(super) url: String,
    ca: Option<PathBuf>,
    /// The files of the client certificate and of its private key.
    identity: Option<(PathBuf, PathBuf)>,
    user: Option<AuthenticateRequest>,
}

impl Endpoint {
    /// Takes a URL such as `https://etcd-1:2379`, or only a host and a port. Spaces and quotes around it are ignored.
    pub fn new(url: impl fmt::Display) -> Self {
        Endpoint { url: settings::clean(&url.to_string()).to_owned(), ca: None, identity: None, user: None }
    }

    /// Speaks TLS, and trusts the authorities in this PEM file.
    pub fn ca(mut self, file: impl Into<PathBuf>) -> Self {
        self.ca = Some(file.into());
        self
    }

    /// Shows a client certificate from PEM files. Requires [`ca`](Self::ca).
    pub fn certificate(mut self, certificate: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        self.identity = Some((certificate.into(), key.into()));
        self
    }

    /// Logs in as this user.
    pub fn user(mut self, name: impl Into<String>, password: impl Into<String>) -> Self {
        self.user = Some(AuthenticateRequest { name: name.into(), password: password.into() });
        self
    }

    pub(crate) async fn connect(&self) -> Result<Client, BoxError> {
        let scheme = if self.ca.is_some() { "https://" } else { "http://" };
        // The scheme is optional. If the URL has the wrong one, it stays in `address`, and is refused below.
        let address = self.url.strip_prefix(scheme).unwrap_or(&self.url);
        if address.contains(',') {
            return Err("the URL is a list: give the URL of only one server".into());
        }
        let has_other_scheme = address.contains("://");
        let has_certificate_without_ca = self.identity.is_some() && self.ca.is_none();
        if has_other_scheme || has_certificate_without_ca {
            return Err(
                "the URL does not match the TLS settings: use https:// with a CA file, or http:// without any \
                certificate file"
                    .into(),
            );
        }
        let url: Uri = format!("{scheme}{address}").parse()?;
        // The channel gets an `http` URL even with TLS. For `https`, tonic would add its own TLS on top of ours.
        let endpoint = Channel::from_shared(format!("http://{address}"))?.origin(url.clone());
        let endpoint = endpoint.connect_timeout(CONNECT_TIMEOUT);
        let grpc = Grpc::new(match &self.ca {
            Some(ca) => {
                let identity = self.identity.as_ref().map(|(certificate, key)| (&**certificate, &**key));
                let tls = TlsConnector::from(Arc::new(tls::client_config(ca, identity)?));
                endpoint
                    .connect_with_connector(tower::service_fn(move |_| connect_tls(tls.clone(), url.clone())))
                    .await?
            }
            None => {
                // This connector divides the timeout among the addresses of a name, so a silent one does not take all.
                let mut tcp = HttpConnector::new();
                tcp.set_nodelay(true);
                tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
                let wrap = |stream: TokioIo<TcpStream>| TokioIo::new(NoSigpipeStream::new(stream.into_inner()));
                endpoint.connect_with_connector(tcp.map_response(wrap)).await?
            }
        });
        // A page of keys may exceed tonic's default limit of 4 MiB.
        let mut client = Client { grpc: grpc.max_decoding_message_size(usize::MAX), token: None };
        if let Some(user) = self.user.clone() {
            match client.call("/etcdserverpb.Auth/Authenticate", user).await {
                Ok(AuthenticateResponse { token, .. }) => client.token = Some(token.parse()?),
                // The server has authentication disabled, so calls need no token.
                Err(status) if status.code() == Code::FailedPrecondition => {}
                Err(status) => return Err(status.into()),
            }
        }
        Ok(client)
    }
}

/// Opens a TLS connection. An error names the cause of a failed handshake.
async fn connect_tls(tls: TlsConnector, url: Uri) -> Result<TokioIo<TlsStream<NoSigpipeStream>>, BoxError> {
    // A URL has an IPv6 address in brackets.
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    let name = ServerName::try_from(host.to_owned())?;
    let connect = || async {
        let stream = TcpStream::connect((host, url.port_u16().unwrap_or(443))).await?;
        stream.set_nodelay(true)?;
        tls.connect(name.clone(), NoSigpipeStream::new(stream)).await
    };
    // An I/O error may wrap an error of rustls, for which `explain` gives the cause and the remedy.
    let cause = |error: io::Error| error.downcast().map_or_else(|it| it.to_string(), |it| tls::explain(&it));
    // In TLS 1.3, a server refuses our certificate only after the handshake, and tonic would report just a broken pipe.
    // So a throwaway connection first reads one byte, which reveals the server's TLS alert.
    let mut probe = connect().await.map_err(cause)?;
    // The greeting makes an HTTP/2 server answer. If the write fails, the read below has the better error.
    let _ = probe.write_all(HTTP2_GREETING).await;
    probe.read_u8().await.map_err(cause)?;
    Ok(TokioIo::new(connect().await.map_err(cause)?))
}

/// The password stays out of logs.
impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Endpoint").field("url", &self.url).finish_non_exhaustive()
    }
}

/// A connection to one server.
#[derive(Clone)]
pub struct Client {
    pub grpc: Grpc<Channel>,
    /// The auth token from the login. Each call sends it.
    token: Option<AsciiMetadataValue>,
}

impl Client {
    /// Makes one unary call. `path` is the gRPC method, such as `/etcdserverpb.KV/Range`.
    pub async fn call<R: Message + Default + 'static>(
        &self,
        path: &'static str,
        request: impl Message + 'static,
    ) -> Result<R, Status> {
        let mut grpc = self.grpc.clone();
        let mut request = Request::new(request);
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.clone());
        }
        let call = async {
            grpc.ready().await.map_err(|error| Status::from_error(error.into()))?;
            Ok(grpc.unary(request, PathAndQuery::from_static(path), ProstCodec::new()).await?.into_inner())
        };
        tokio::time::timeout(CALL_TIMEOUT, call).await.unwrap_or_else(|_| {
            Err(Status::unavailable("the server has not answered in time: check that it runs and has a leader"))
        })
    }
}

/// Joins the texts of an error and all its sources, because tonic names the real cause only in the sources.
pub fn explain(error: &(dyn Error + 'static)) -> String {
    let chain = std::iter::successors(Some(error), |&error| error.source());
    let text =
        |error: &(dyn Error + 'static)| error.downcast_ref().map_or(error.to_string(), |it| Status::message(it).into());
    let mut reasons: Vec<String> = chain.map(text).collect();
    reasons.dedup();
    reasons.join(": ")
}

/// The first bytes of an HTTP/2 client: the connection preface, and an empty SETTINGS frame.
pub const HTTP2_GREETING: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const CALL_TIMEOUT: Duration = Duration::from_secs(60);
