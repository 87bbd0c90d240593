//! The settings of the etcd server. [`ServerBuilder::bind`] validates them, and opens the port.

use std::fmt::{self, Display};
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::path::PathBuf;

use slimcluster::{StartError, settings};
use socket2::{Domain, Socket, Type};

use super::listener::Server;
use super::tls::{Tls, TlsFiles};
use crate::store::BYTES_MAX_DEFAULT;

/// The settings of a [`Server`]. Give all nodes the same user, password and size.
///
/// An address beyond loopback requires [`tls`](Self::tls), and [`client_ca`](Self::client_ca) or [`user`](Self::user).
/// A node with a cluster key needs one of the last two [also on loopback](Server::check_authentication).
#[must_use]
pub struct ServerBuilder {
    address: String,
    /// The URL to advertise.
    url: Option<String>,
    /// The files of the server's certificate chain and of its private key.
    identity: Option<(PathBuf, PathBuf)>,
    client_ca: Option<PathBuf>,
    /// The name and the password.
    user: Option<(String, String)>,
    bytes_max: u64,
}

impl ServerBuilder {
    pub(super) fn new(address: String) -> Self {
        ServerBuilder { address, url: None, identity: None, client_ca: None, user: None, bytes_max: BYTES_MAX_DEFAULT }
    }

    /// Sets the URL of this node in the list of members, such as `https://n1.example.org:2379`. The default is the
    /// bound address. For `0.0.0.0`, it has the host at which other nodes reach this one.
    pub fn advertise(mut self, url: impl Into<String>) -> Self {
        self.url = Some(url.into());
        self
    }

    /// Speaks TLS, with a certificate chain and a key from PEM files. New connections notice a change of the files.
    pub fn tls(mut self, certificate: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        self.identity = Some((certificate.into(), key.into()));
        self
    }

    /// Admits only clients with a certificate of an authority in this PEM file, or with one of the file itself.
    /// Requires [`tls`](Self::tls).
    pub fn client_ca(mut self, file: impl Into<PathBuf>) -> Self {
        self.client_ca = Some(file.into());
        self
    }

    /// Admits only clients that log in as this user. The user may do everything.
    pub fn user(mut self, name: impl Into<String>, password: impl Into<String>) -> Self {
        self.user = Some((name.into(), password.into()));
        self
    }

    /// Sets the memory for keys, history and leases: 1 MiB to 8 GiB, and 1 GiB by default. The server that has started
    /// last decides for the whole cluster.
    pub fn bytes_max(mut self, bytes: u64) -> Self {
        self.bytes_max = bytes;
        self
    }

    /// Checks the settings and binds the address. You can call it before the node starts.
    ///
    /// # Errors
    /// A setting or a file is wrong, or the address is in use. An address beyond loopback is also refused without TLS
    /// and client authentication. Nothing is bound.
    pub fn bind(self) -> Result<Server, StartError> {
        let unusable = |problem| StartError::Address { address: self.address.clone(), problem };
        let address = self.resolve().map_err(unusable)?;
        let is_protected = self.identity.is_some() && (self.client_ca.is_some() || self.user.is_some());
        // `to_canonical` makes an IPv4 address in IPv6 notation, such as `::ffff:127.0.0.1`, count as loopback, too.
        if !is_protected && !address.ip().to_canonical().is_loopback() {
            return Err(unusable(UNPROTECTED.to_owned()));
        }
        if !(1 << 20..=8 << 30).contains(&self.bytes_max) {
            return Err(refused("the size of etcd's store", self.bytes_max, "give 1 MiB to 8 GiB"));
        }
        if let Some((name, _)) = self.user.as_ref().filter(|(name, password)| name.is_empty() || password.is_empty()) {
            return Err(refused("the user of etcd", name, "give a name and a password that are not empty"));
        }
        let url = self.url.as_deref().map(|url| checked_url(url, self.scheme())).transpose()?;
        let has_client_ca = self.client_ca.is_some();
        let tls = match (self.identity, self.client_ca) {
            (Some((certificate, key)), client_ca) => Some(Tls::new(TlsFiles { certificate, key, client_ca })?),
            (None, Some(file)) => {
                return Err(refused(
                    "the client CA",
                    file.display(),
                    "it requires TLS, so give a certificate and a key for the server, too",
                ));
            }
            (None, None) => None,
        };
        let (listener, address) = listen(address)
            .map_err(|error| unusable(format!("{error}; give an address of this host and a port that is free")))?;
        Ok(Server { listener, address, url, tls, has_client_ca, user: self.user, bytes_max: self.bytes_max })
    }

    fn scheme(&self) -> &'static str {
        if self.identity.is_some() { "https://" } else { "http://" }
    }

    /// Resolves the address, and prefers IPv4. It also accepts a URL, as etcd's `--listen-client-urls` does.
    /// `settings::clean` removes spaces and quotes around the text.
    fn resolve(&self) -> Result<SocketAddr, String> {
        let text = settings::clean(&self.address);
        let text = text.strip_prefix(self.scheme()).unwrap_or(text).trim_end_matches('/');
        // A list of URLs gets the error below, which asks for one address.
        if text.contains("://") && !text.contains(',') {
            return Err(
                "the URL does not match the TLS settings; use https:// with a certificate, and http:// without one"
                    .to_owned(),
            );
        }
        let found = text.to_socket_addrs().into_iter().flatten().min_by_key(SocketAddr::is_ipv6);
        found.ok_or_else(|| "give one IP address and a port, such as 127.0.0.1:2379".to_owned())
    }
}

/// The password stays out of logs.
impl fmt::Debug for ServerBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServerBuilder").field("address", &self.address).finish_non_exhaustive()
    }
}

/// Validates the URL to advertise. `scheme` is added if it has none.
fn checked_url(given: &str, scheme: &str) -> Result<String, StartError> {
    let text = settings::clean(given).trim_end_matches('/');
    let url = if text.contains("://") { text.to_owned() } else { format!("{scheme}{text}") };
    // Clients dial this URL, so it needs a port and a real host, not the wildcard address of a listener.
    let is_valid = url.parse::<http::Uri>().is_ok_and(|uri| {
        matches!(uri.scheme_str(), Some("http" | "https"))
            && uri.host().is_some_and(|host| !["", "0.0.0.0", "[::]"].contains(&host))
            && uri.port_u16().is_some()
            && uri.path() == "/"
    });
    let remedy = "give one URL that clients can reach, such as https://n1.example.org:2379";
    // These characters would mean a list, credentials, a query or a fragment.
    if is_valid && !url.contains([',', '@', '?', '#']) {
        Ok(url)
    } else {
        Err(refused("the URL for etcd", given, remedy))
    }
}

fn listen(address: SocketAddr) -> std::io::Result<(std::net::TcpListener, SocketAddr)> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    crate::os::allow_restart(&socket)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    let listener = std::net::TcpListener::from(socket);
    listener.local_addr().map(|address| (listener, address))
}

fn refused(option: &'static str, value: impl Display, problem: impl Display) -> StartError {
    StartError::Option { option, value: value.to_string(), problem: problem.to_string() }
}

/// The listen backlog is large, because all clients of a failed node reconnect at the same time.
const BACKLOG: i32 = 4_096;
const UNPROTECTED: &str = "other hosts could read and change the keys of etcd; give --etcd-cert and --etcd-key, and \
    --etcd-client-ca or --etcd-user (in Rust: tls, and client_ca or user), or use 127.0.0.1";
