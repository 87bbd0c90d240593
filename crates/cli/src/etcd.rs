//! The etcd support of the CLI: the options with which an agent serves the etcd API, and `slimcluster import-etcd`.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::{Arg, Args};
use slimcluster::StartError;
use slimcluster::internal::unless_empty;
use slimcluster::settings::{self, Variable};
use slimcluster_etcd::{Endpoint, ImportError, Imported, Server, ServerBuilder};
use slimcluster_options::Options;
use slimcluster_options::internal::{filled_argument, lookup};

use crate::node::Failure;
use crate::values;

pub const ADDRESS: Variable<String> = Variable::new(
    "SLIMCLUSTER_ETCD",
    "Serves the etcd v3 API at this address, such as 127.0.0.1:2379.",
    settings::text,
)
.shown_as("ADDRESS:PORT");
pub const ADVERTISE: Variable<String> = Variable::new(
    "SLIMCLUSTER_ETCD_ADVERTISE",
    "The URL at which etcd clients reach this node, if it differs from the --etcd address.",
    as_given,
)
.shown_as("URL");
pub const CERT: Variable<PathBuf> =
    file("SLIMCLUSTER_ETCD_CERT", "Enables TLS for etcd clients, with the certificate chain in this PEM file.");
pub const KEY: Variable<PathBuf> = file("SLIMCLUSTER_ETCD_KEY", "The private key for --etcd-cert.");
pub const CLIENT_CA: Variable<PathBuf> = file(
    "SLIMCLUSTER_ETCD_CLIENT_CA",
    "Requires etcd clients to present a certificate signed by a CA in this file (mutual TLS).",
);
pub const USER: Variable<String> = Variable::new(
    "SLIMCLUSTER_ETCD_USER",
    "Requires etcd clients to log in with this user name and password. Prefer the environment variable, because other \
     users of this host can see command lines.",
    as_given,
)
.shown_as("NAME:PASSWORD");
pub const BYTES_MAX: Variable<u64> = Variable::new(
    "SLIMCLUSTER_ETCD_BYTES_MAX",
    "The memory limit for etcd keys, their history and leases; 1GiB by default.",
    settings::bytes,
)
.shown_as("N");

const fn file(name: &'static str, help: &'static str) -> Variable<PathBuf> {
    Variable::new(name, help, |text| settings::path(text)).shown_as("FILE")
}

fn as_given(text: &str) -> Result<String, String> {
    Ok(text.to_owned())
}

pub fn arguments() -> [Arg; 7] {
    [
        filled_argument(&ADDRESS),
        filled_argument(&ADVERTISE).requires("etcd"),
        filled_argument(&CERT).requires_all(["etcd", "etcd_key"]),
        filled_argument(&KEY).hide_env_values(true).requires("etcd_cert"),
        filled_argument(&CLIENT_CA).requires("etcd_cert"),
        filled_argument(&USER).hide_env_values(true).requires("etcd"),
        filled_argument(&BYTES_MAX).requires("etcd"),
    ]
    .map(|argument| argument.help_heading("Clients of etcd"))
}

/// Opens the etcd port, if one is configured. A node that `requires_token` must not offer etcd without authentication.
pub fn bind(options: &Options, requires_token: bool) -> Result<Option<Server>, StartError> {
    let lookup = lookup(options);
    let Some(address) = ADDRESS.read(lookup)? else { return Ok(None) };
    // The usual error for a wrong path would print the key.
    if let Some(file) = [CERT, KEY].iter().find(|file| lookup(file.name).is_some_and(|it| it.contains("PRIVATE KEY"))) {
        let (value, problem) = ("a private key".to_owned(), "give the path of its file".to_owned());
        return Err(StartError::Option { option: file.name, value, problem });
    }
    let mut builder = Server::builder(address);
    // Each `fold` calls the builder's method only if the option was given.
    builder = ADVERTISE.read(lookup)?.into_iter().fold(builder, ServerBuilder::advertise);
    builder = CLIENT_CA.read(lookup)?.into_iter().fold(builder, ServerBuilder::client_ca);
    builder = BYTES_MAX.read(lookup)?.into_iter().fold(builder, ServerBuilder::bytes_max);
    if let Some((certificate, key)) = CERT.read(lookup)?.zip(KEY.read(lookup)?) {
        builder = builder.tls(certificate, key);
    }
    if let Some(user) = USER.read(lookup)? {
        let missing = |remedy| StartError::Missing { variable: "the password in --etcd-user", remedy };
        let (name, password) = credentials(&user).map_err(missing)?;
        builder = builder.user(name, password);
    }
    let server = builder.bind()?;
    if requires_token {
        server.check_authentication()?;
    }
    Ok(Some(server))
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
    #[arg(long, value_name = "NAME:PASSWORD", env = unless_empty(USER.name), hide_env_values = true)]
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
