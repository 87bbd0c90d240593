//! A small client of etcd.

use std::error::Error;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use http::uri::PathAndQuery;
use prost::Message;
use slimcluster::{BoxError, settings};
use tonic::client::Grpc;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Identity};
use tonic::{Code, Request, Status};
use tonic_prost::ProstCodec;

use crate::pem;
use crate::proto::{AuthenticateRequest, AuthenticateResponse};

/// One server of etcd or SlimCluster, with the credentials for it.
#[derive(Clone)]
#[must_use]
pub struct Endpoint {
    pub(super) url: String,
    ca: Option<PathBuf>,
    identity: Option<(PathBuf, PathBuf)>,
    user: Option<AuthenticateRequest>,
}

impl Endpoint {
    /// Takes a URL such as `https://etcd-1:2379`, or only a host and a port.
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
        let authority = self.url.strip_prefix(scheme).unwrap_or(&self.url);
        if authority.contains(',') {
            return Err("give the URL of only one server".into());
        }
        if authority.contains("://") || self.identity.is_some() && self.ca.is_none() {
            return Err("give https:// with the file of a CA, or http:// without certificates".into());
        }
        let mut endpoint = Channel::from_shared(format!("{scheme}{authority}"))?;
        if let Some(ca) = &self.ca {
            let read = |file: &PathBuf| pem::text(file).map_err(|why| format!("{}: {why}", file.display()));
            let mut tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(read(ca)?));
            if let Some((certificate, key)) = &self.identity {
                tls = tls.identity(Identity::from_pem(read(certificate)?, read(key)?));
            }
            endpoint = endpoint.tls_config(tls)?;
        }
        let grpc = Grpc::new(endpoint.connect_timeout(CONNECTING_MAX).connect().await?);
        let mut client = Client { grpc: grpc.max_decoding_message_size(usize::MAX), token: None };
        if let Some(user) = self.user.clone() {
            match client.call("/etcdserverpb.Auth/Authenticate", user).await {
                Ok(AuthenticateResponse { token, .. }) => client.token = Some(token.parse()?),
                // The server needs no password.
                Err(status) if status.code() == Code::FailedPrecondition => {}
                Err(status) => return Err(status.into()),
            }
        }
        Ok(client)
    }
}

/// The password stays out of logs.
impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Endpoint").field("url", &self.url).finish_non_exhaustive()
    }
}

#[derive(Clone)]
pub struct Client {
    pub grpc: Grpc<Channel>,
    token: Option<AsciiMetadataValue>,
}

impl Client {
    pub async fn call<R: Message + Default + 'static>(
        &self,
        path: &'static str,
        request: impl Message + 'static,
    ) -> Result<R, Status> {
        let (mut grpc, mut request) = (self.grpc.clone(), Request::new(request));
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.clone());
        }
        let call = async {
            grpc.ready().await.map_err(|error| Status::from_error(error.into()))?;
            Ok(grpc.unary(request, PathAndQuery::from_static(path), ProstCodec::new()).await?.into_inner())
        };
        tokio::time::timeout(CALL_MAX, call).await.unwrap_or_else(|_| Err(Status::unavailable("it does not answer")))
    }
}

/// tonic names the reason only in the sources of its errors.
pub(super) fn explain(error: &(dyn Error + 'static)) -> String {
    let chain = std::iter::successors(Some(error), |&error| error.source());
    let text =
        |error: &(dyn Error + 'static)| error.downcast_ref().map_or(error.to_string(), |it| Status::message(it).into());
    let mut reasons: Vec<String> = chain.map(text).collect();
    reasons.dedup();
    reasons.join(": ")
}

const CONNECTING_MAX: Duration = Duration::from_secs(10);
const CALL_MAX: Duration = Duration::from_secs(60);
