//! TLS from files that may be replaced while the server runs.

use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use slimcluster::StartError;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{RootCertStore, ServerConfig};

use super::builder::refused;
use crate::pem;

pub struct Tls {
    files: TlsFiles,
    stamps: Stamps,
    acceptor: TlsAcceptor,
    /// The last attempt to read the files has failed, and the log says so.
    has_warned: bool,
}

pub struct TlsFiles {
    pub certificate: PathBuf,
    pub key: PathBuf,
    pub client_ca: Option<PathBuf>,
}

/// The inode and the date of each file. Some tools give all files the same date.
type Stamps = [Option<(u64, SystemTime)>; 3];

impl Tls {
    pub fn new(files: TlsFiles) -> Result<Self, StartError> {
        Ok(Tls { stamps: files.stamps(), acceptor: files.load()?, files, has_warned: false })
    }

    /// Keeps the old files in use while the new ones do not fit, as between the writes of certificate and key.
    pub fn acceptor(&mut self) -> TlsAcceptor {
        let stamps = self.files.stamps();
        if stamps != self.stamps {
            match self.files.load() {
                Ok(acceptor) => (self.stamps, self.acceptor, self.has_warned) = (stamps, acceptor, false),
                Err(_) if self.has_warned => {}
                Err(error) => {
                    tracing::warn!("the port for etcd keeps its old certificates: {error}");
                    self.has_warned = true;
                }
            }
        }
        self.acceptor.clone()
    }
}

impl TlsFiles {
    fn stamps(&self) -> Stamps {
        [Some(&self.certificate), Some(&self.key), self.client_ca.as_ref()]
            .map(|file| file?.metadata().and_then(|found| Ok((found.ino(), found.modified()?))).ok())
    }

    fn load(&self) -> Result<TlsAcceptor, StartError> {
        #[allow(deprecated, reason = "ring has no post-quantum key exchange, but a program may install a provider")]
        let provider = CryptoProvider::get_default().cloned().unwrap_or_else(|| ring::default_provider().into());
        let verifier = match &self.client_ca {
            None => WebPkiClientVerifier::no_client_auth(),
            Some(file) => {
                let (mut roots, wrong) = (RootCertStore::empty(), |why| refused("the client CA", file.display(), why));
                roots.add_parsable_certificates(pem::certificates(file).map_err(wrong)?);
                let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), Arc::clone(&provider));
                verifier.build().map_err(|error| wrong(format!("{error}; give the certificate of an authority")))?
            }
        };
        let wrong = |why| refused("the certificate", self.certificate.display(), why);
        let chain = pem::certificates(&self.certificate).map_err(wrong)?;
        let key = pem::key(&self.key).map_err(|why| refused("the private key", self.key.display(), why))?;
        let mut config = (ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions())
            .and_then(|builder| builder.with_client_cert_verifier(verifier).with_single_cert(chain, key))
            .map_err(|error| wrong(format!("{error}; give a certificate of X.509 version 3, and its own key")))?;
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(Arc::new(config).into())
    }
}
