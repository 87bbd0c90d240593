//! TLS from files that may be replaced while the server runs.

use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use slimcluster::{StartError, log};
use tokio_rustls::TlsAcceptor;

use crate::tls::server_config;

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
                    log!(WARN, "the port for etcd keeps its old certificates: {error}");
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
        Ok(Arc::new(server_config(&self.certificate, &self.key, self.client_ca.as_deref())?).into())
    }
}
