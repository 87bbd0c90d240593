//! The etcd support of the CLI: the options with which an agent serves the etcd API, and `slimcluster import-etcd`.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use slimcluster::StartError;
use slimcluster::internal::unless_empty;
use slimcluster::settings;
use slimcluster_etcd::{Endpoint, ImportError, Imported, Server, ServerBuilder};

use crate::node::Failure;
use crate::values;

// The variables of the options below.
pub const ADDRESS: &str = "SLIMCLUSTER_ETCD";
pub const ADVERTISE: &str = "SLIMCLUSTER_ETCD_ADVERTISE";
pub const CERT: &str = "SLIMCLUSTER_ETCD_CERT";
pub const KEY: &str = "SLIMCLUSTER_ETCD_KEY";
pub const CLIENT_CA: &str = "SLIMCLUSTER_ETCD_CLIENT_CA";
pub const USER: &str = "SLIMCLUSTER_ETCD_USER";
pub const BYTES_MAX: &str = "SLIMCLUSTER_ETCD_BYTES_MAX";

#[derive(Args)]
#[command(next_help_heading = "Clients of etcd")]
pub struct EtcdOptions {
    /// Serves the etcd v3 API at this address, such as 127.0.0.1:2379.
    #[arg(long, value_name = "ADDRESS:PORT", env = unless_empty(ADDRESS), value_parser = settings::text)]
    etcd: Option<String>,
    /// The URL at which etcd clients reach this node, if it differs from the --etcd address.
    #[arg(long, value_name = "URL", env = unless_empty(ADVERTISE), requires = "etcd")]
    etcd_advertise: Option<String>,
    /// Enables TLS for etcd clients, with the certificate chain in this PEM file.
    #[arg(long, value_name = "FILE", env = unless_empty(CERT), value_parser = values::path())]
    #[arg(requires_all = ["etcd", "etcd_key"])]
    etcd_cert: Option<PathBuf>,
    /// The private key for --etcd-cert.
    #[arg(long, value_name = "FILE", env = unless_empty(KEY), value_parser = values::path())]
    #[arg(requires = "etcd_cert")]
    etcd_key: Option<PathBuf>,
    /// Requires etcd clients to present a certificate signed by a CA in this file (mutual TLS).
    #[arg(long, value_name = "FILE", env = unless_empty(CLIENT_CA), value_parser = values::path())]
    #[arg(requires = "etcd_cert")]
    etcd_client_ca: Option<PathBuf>,
    /// Requires etcd clients to log in with this user name and password. Prefer the environment variable, because other
    /// users of this host can see command lines.
    #[arg(long, value_name = "NAME:PASSWORD", env = unless_empty(USER), hide_env_values = true)]
    #[arg(requires = "etcd")]
    etcd_user: Option<String>,
    /// The memory limit for etcd keys, their history and leases; 1GiB by default.
    #[arg(long, value_name = "N", env = unless_empty(BYTES_MAX), value_parser = settings::bytes)]
    #[arg(requires = "etcd")]
    etcd_bytes_max: Option<u64>,
}

impl EtcdOptions {
    /// Opens the etcd port, if one is configured. A node that `requires_token` must not offer etcd without
    /// authentication.
    pub fn bind(self, requires_token: bool) -> Result<Option<Server>, StartError> {
        let Some(address) = self.etcd else { return Ok(None) };
        let mut builder = Server::builder(address);
        // Each `fold` calls the builder's method only if the option was given.
        builder = self.etcd_advertise.into_iter().fold(builder, ServerBuilder::advertise);
        builder = self.etcd_client_ca.into_iter().fold(builder, ServerBuilder::client_ca);
        builder = self.etcd_bytes_max.into_iter().fold(builder, ServerBuilder::bytes_max);
        if let Some((certificate, key)) = self.etcd_cert.zip(self.etcd_key) {
            builder = builder.tls(certificate, key);
        }
        if let Some(user) = &self.etcd_user {
            let missing = |remedy| StartError::Missing { variable: "the password in --etcd-user", remedy };
            let (name, password) = credentials(user).map_err(missing)?;
            builder = builder.user(name, password);
        }
        let server = builder.bind()?;
        if requires_token {
            server.check_authentication()?;
        }
        Ok(Some(server))
    }
}

#[derive(Args)]
pub struct ImportOptions {
    /// The source: the client URL of one etcd server.
    #[arg(long, value_name = "URL")]
    from: String,
    /// The CA certificate with which to verify the source's TLS certificate.
    #[arg(long, value_name = "FILE", value_parser = values::path())]
    from_cacert: Option<PathBuf>,
    /// The TLS client certificate to present to the source.
    #[arg(long, value_name = "FILE", value_parser = values::path(), requires = "from_key")]
    from_cert: Option<PathBuf>,
    /// The private key for --from-cert.
    #[arg(long, value_name = "FILE", value_parser = values::path(), requires = "from_cert")]
    from_key: Option<PathBuf>,
    /// The user name and password for the source. The user must be allowed to read all keys.
    #[arg(long, value_name = "NAME:PASSWORD", env = unless_empty("SLIMCLUSTER_ETCD_FROM_USER"), hide_env_values = true)]
    from_user: Option<String>,
    /// The destination: the URL at which one agent serves the etcd API. Its cluster must have no etcd keys yet.
    #[arg(long, value_name = "URL")]
    to: String,
    /// The CA certificate with which to verify the destination's TLS certificate.
    #[arg(long, value_name = "FILE", value_parser = values::path())]
    to_cacert: Option<PathBuf>,
    /// The TLS client certificate to present to the destination.
    #[arg(long, value_name = "FILE", value_parser = values::path(), requires = "to_key")]
    to_cert: Option<PathBuf>,
    /// The private key for --to-cert.
    #[arg(long, value_name = "FILE", value_parser = values::path(), requires = "to_cert")]
    to_key: Option<PathBuf>,
    /// The user name and password for the destination, as set by the agent's --etcd-user.
    #[arg(long, value_name = "NAME:PASSWORD", env = unless_empty(USER), hide_env_values = true)]
    to_user: Option<String>,
}

#[tokio::main]
pub async fn import(options: ImportOptions) -> Result<String, Failure> {
    let from =
        endpoint(&options.from, options.from_cacert, options.from_cert.zip(options.from_key), options.from_user)?;
    let to = endpoint(&options.to, options.to_cacert, options.to_cert.zip(options.to_key), options.to_user)?;
    let mut shown_at = Instant::now();
    let progress = |read, total| {
        if read == total || shown_at.elapsed() >= Duration::from_secs(1) {
            shown_at = Instant::now();
            eprintln!("{read} of {total} keys");
        }
    };
    let Imported { keys, leases, source_revision, missed_revisions, revision, .. } =
        slimcluster_etcd::import(&from, &to, progress).await.map_err(|error| Failure {
            reason: format!("{error}\nFor TLS and passwords, see `slimcluster import-etcd --help`."),
            is_unknown: matches!(error, ImportError::Unknown(_)),
        })?;
    if missed_revisions > 0 {
        eprintln!(
            "warning: etcd has reached revision {} meanwhile, and these changes are missing. To get them, stop its \
             writers, delete all keys of the cluster, and import again.",
            source_revision + missed_revisions
        );
    }
    Ok(format!(
        "revision {source_revision} is imported (keys: {keys}, leases: {leases}); the cluster continues at revision {revision}\n"
    ))
}

fn endpoint(
    url: &str,
    ca: Option<PathBuf>,
    identity: Option<(PathBuf, PathBuf)>,
    user: Option<String>,
) -> Result<Endpoint, String> {
    let mut endpoint = ca.into_iter().fold(Endpoint::new(url), Endpoint::ca);
    if let Some((certificate, key)) = identity {
        endpoint = endpoint.certificate(certificate, key);
    }
    if let Some((name, password)) = user.as_deref().map(credentials).transpose()? {
        endpoint = endpoint.user(name, password);
    }
    Ok(endpoint)
}

/// Splits `NAME:PASSWORD`. This is not a value parser of clap, because clap's error would show the password.
fn credentials(user: &str) -> Result<(&str, &str), String> {
    settings::clean(user).split_once(':').ok_or_else(|| "give the user as NAME:PASSWORD".to_owned())
}
