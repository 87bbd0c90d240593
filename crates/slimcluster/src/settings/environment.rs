//! Builds a `ClusterBuilder` from the `SLIMCLUSTER_*` environment variables, for `Cluster::from_env`.
//!
//! The values come from a lookup function, so a command line can supply them, too. `variables.rs` declares them.

use std::cell::RefCell;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;

use slimcluster_core::swim::{NAME_BYTES_MAX, is_plain};

use super::builder::{ClusterBuilder, check_http};
use super::consensus::Raft;
use super::deployment::Deployment;
use super::known_variables::{BACKUP, BACKUP_KEYS};

use super::serialization::Serialization;
use super::variables::*;
use super::{development, timing, values};
use crate::error::StartError;
use crate::log;
use crate::storage::{Memory, Wal};
use crate::transport::IpTransport;

/// Gives the value of a variable by its name.
pub(super) type Lookup<'a> = &'a dyn Fn(&'static str) -> Option<String>;

pub(crate) fn builder_from(variable: impl Fn(&'static str) -> Option<String>) -> Result<ClusterBuilder, StartError> {
    build_from_variables(&variable, None)
}

pub(crate) fn builder_from_env() -> Result<ClusterBuilder, StartError> {
    match development::data() {
        Some(data) => build_from_variables(&development::variable, Some(data)),
        None => build_from_variables(&values::variable, None).map_err(|mut error| {
            // This is the first required variable, so the error names it if nothing is set. Explain how to try a node.
            if let StartError::Missing { variable, remedy } = &mut error
                && *variable == NODES.name
            {
                remedy.push_str(development::HINT);
            }
            error
        }),
    }
}

/// `development_data` is the data directory of a program that runs under `cargo run` without any variable.
fn build_from_variables(variable: Lookup<'_>, development_data: Option<PathBuf>) -> Result<ClusterBuilder, StartError> {
    let is_set = |name| variable(name).is_some_and(|text| !values::clean(&text).is_empty());
    let (wants_backups, has_backup_key) = (is_set(BACKUP), BACKUP_KEYS.into_iter().any(is_set));
    // Record each variable that has a value, so that the node can warn about those that nothing reads.
    let read_names = RefCell::new(Vec::new());
    let variable: Lookup<'_> = &|name| variable(name).inspect(|_| read_names.borrow_mut().push(name));
    let remedy = "give tcp, or quic to a program that calls slimcluster_quic::from_env()";
    // This only checks the value. `slimcluster_quic` handles `quic` itself, and passes `tcp` on to this function.
    TRANSPORT.read_with(variable, |text| values::word(text, &["tcp"]).map_err(|_| remedy.to_owned()))?;
    let nodes = NODES.read(variable)?;
    let joins = JOIN.read(variable)?.unwrap_or_default();
    let never_votes = NO_VOTE.read(variable)?.unwrap_or_default();
    let seeds = SEEDS.read(variable)?.unwrap_or_default();
    let seeds = values::list(&seeds);
    let transport = IpTransport::from_variables(variable)?;
    // A node that forms a cluster by itself needs no way to find others.
    let is_alone = nodes == Some(1) && !joins && !never_votes;
    let finds_others = !seeds.is_empty() || MULTICAST.read(variable)?.is_some();
    let trimmed = CLUSTER.read(variable)?.unwrap_or_default();
    let data = DATA.read(variable)?;
    let is_ephemeral = EPHEMERAL.read(variable)?.unwrap_or_default();
    let is_http_mapped = ADVERTISE_HTTP.read(variable)?.is_some();
    let stop_delay = STOP_DELAY.read(variable)?.unwrap_or_default();
    let is_development = development_data.is_some();
    require([
        (NODES.name, nodes.is_some(), "give the number of nodes that form the cluster"),
        (
            SEEDS.name,
            finds_others || is_alone,
            "how are the other nodes found? Give addresses of some, or a group in SLIMCLUSTER_MULTICAST",
        ),
        (CLUSTER.name, !trimmed.is_empty(), "give the cluster a name that all its nodes share"),
        (
            DATA.name,
            data.is_some() || is_ephemeral || is_development,
            "give a directory, or turn on SLIMCLUSTER_EPHEMERAL to keep nothing",
        ),
    ])?;

    let mut raft = timing::of_raft(variable, Raft::nodes(nodes.unwrap_or_default()))?;
    if let Some(bytes) = SNAPSHOT_BYTES.read(variable)? {
        raft = raft.snapshot_after(bytes);
    }
    if let Some(time) = REPLACE_AFTER.read(variable)? {
        raft = raft.replace_after(time);
    }
    if let Some(drift) = LEASES.read(variable)? {
        raft = raft.leases(drift);
    }

    // Release 0.1.1 kept spaces and single quotes, and its data directories have that name.
    let cluster = variable(CLUSTER.name).filter(|typed| is_plain(typed, NAME_BYTES_MAX));
    let cluster = cluster.unwrap_or_else(|| trimmed.clone());
    let mut builder = ClusterBuilder::new(cluster)
        .transport(transport)
        .membership(timing::of_swim(variable)?)
        .consensus(raft.clone())
        .seeds(seeds)
        .with_variables(variable)?;
    builder = match data.clone().or(development_data) {
        Some(data) if !is_ephemeral => builder.storage(Wal::at(data)),
        _ => builder.storage(Memory),
    };
    if let Some(bytes) = MEMORY_LIMIT.read(variable)? {
        builder = builder.memory_limit(bytes);
    }
    if let Some(bytes) = SQL_CACHE.read(variable)? {
        builder = builder.sql_cache(bytes);
    }
    if let Some(time) = JOB_GRACE_PERIOD.read(variable)? {
        builder = builder.job_grace_period(time);
    }
    if let Some(name) = NAME.read(variable)? {
        builder = builder.node_name(name);
    }
    if let Some(name) = BUILD.read(variable)? {
        builder = builder.build_from(BUILD.name, name);
    }
    if let Some(name) = ZONE.read(variable)? {
        builder = builder.zone_from(ZONE.name, name);
    }
    if let Some(required) = REQUIRE_TOKEN.read(variable)? {
        builder = builder.require_token(required);
    }
    if let Some(stable) = STABLE_IDENTITY.read(variable)? {
        builder = builder.stable_identity(stable);
    }
    if let Some(complete) = SEEDS_COMPLETE.read(variable)? {
        builder = builder.seeds_complete(complete);
    }
    if SERIALIZATION.read(variable)?.as_deref() == Some("json") {
        builder = builder.serialization(Serialization::Json);
    }
    let http = HTTP.read_with(variable, values::text)?;
    // These values are applied again at the start, so that later calls of the builder cannot undo them.
    let deployment = Deployment {
        cluster: trimmed,
        data,
        http,
        is_http_mapped,
        stop_delay,
        is_ephemeral,
        joins,
        never_votes,
        raft,
        initial_names: INITIAL_NAMES.read_with(variable, |text| initial_names(text, nodes.unwrap_or_default()))?,
        wants_backups,
        has_backup_key,
        is_development,
    };
    Ok(advertised(variable, builder)?.of_variables(deployment, read_names.take()))
}

/// Warns of a node name that contains an unexpanded variable or a comment. The bootstrap refuses equal names anyway.
pub(super) fn warn_of_template_leftover(node: &str) {
    if let Some(problem) = values::template_leftover(node) {
        log!(WARN, node, "{NAME} {node:?} counts as it stands, although {problem}: check its value");
    }
}

impl IpTransport {
    /// Reads `SLIMCLUSTER_BIND`, `SLIMCLUSTER_PORT` and `SLIMCLUSTER_MULTICAST`, for transports that build on this one.
    ///
    /// # Errors
    /// Like [`Cluster::from_env`](crate::Cluster::from_env).
    pub fn from_variables(variable: impl Fn(&'static str) -> Option<String>) -> Result<Self, StartError> {
        let variable = &variable;
        let group = MULTICAST.read(variable)?.map(|text| multicast(&text)).transpose()?;
        let port = PORT.read(variable)?.unwrap_or(PORT_DEFAULT);
        let host = BIND.read(variable)?.unwrap_or(BIND_DEFAULT.to_owned());
        let transport = IpTransport::port(port).bind(host);
        Ok(match group {
            Some(group) => transport.multicast_on(group.ip(), group.port()),
            None => transport,
        })
    }
}

/// Advertises the host at which other nodes reach this one, if it is not the bound address.
fn advertised(variable: Lookup<'_>, builder: ClusterBuilder) -> Result<ClusterBuilder, StartError> {
    let host = ADVERTISE.read(variable)?;
    let builder = match &host {
        Some(host) => builder.advertise(host),
        None => builder,
    };
    if let Some(http) = ADVERTISE_HTTP.read(variable)? {
        let http = http.strip_prefix("http://").unwrap_or(&http).trim_end_matches('/');
        let remedy = "give the HOST:PORT at which other nodes reach this HTTP server, without TLS";
        // Refuse the usual mistakes: the bound address, the argument of `docker -p`, and an unexpanded variable.
        let is_no_host =
            |host: &str| ["0.0.0.0", "[::]"].contains(&host) || host.parse::<u16>().is_ok() || host.contains('$');
        if check_http(http).is_err() || http.rsplit_once(':').is_none_or(|(host, _)| is_no_host(host)) {
            return Err(StartError::option(ADVERTISE_HTTP.name, http, remedy));
        }
        return Ok(builder.advertise_http(http));
    }
    // An HTTP server that listens on all addresses is advertised at the same host as the node, with its own port.
    let Some(host) = host else { return Ok(builder) };
    let http = HTTP.read(variable)?;
    let Some(http) = http.filter(|http| http.ip().is_unspecified()) else { return Ok(builder) };
    let advertised = with_port(&host, http.port());
    // `with_port` puts an IPv6 address into brackets.
    if http.is_ipv4() && advertised.starts_with('[') {
        let remedy = format!("this serves only IPv4, but {host} is advertised: give [::]:{}", http.port());
        return Err(StartError::option(HTTP.name, http, remedy));
    }
    Ok(builder.advertise_http(advertised))
}

fn initial_names(text: &str, nodes: usize) -> Result<Vec<String>, String> {
    let mut names: Vec<String> = values::list(text).into_iter().map(str::to_owned).collect();
    names.sort();
    names.dedup();
    if names.len() == nodes {
        Ok(names)
    } else {
        Err(format!("give {nodes} different names, as SLIMCLUSTER_NODES says. A formed cluster needs none"))
    }
}

/// Adds a port to `HOST`, or replaces the port of `HOST:PORT`.
fn with_port(address: &str, port: u16) -> String {
    match address.trim_matches(['[', ']']).parse::<Ipv6Addr>() {
        Ok(ip) => format!("[{ip}]:{port}"),
        Err(_) => format!("{}:{port}", address.rsplit_once(':').map_or(address, |(host, _)| host)),
    }
}

/// Reports all missing variables at once, one on each line. Each item has the name of a variable, whether its
/// requirement is met, and the remedy.
fn require(settings: [(&'static str, bool, &str); 4]) -> Result<(), StartError> {
    let missing = settings.into_iter().filter(|(_, is_met, _)| !is_met);
    // Build the error from the last variable backwards. So it names the first one, and its remedy lists the others.
    missing.rfold(Ok(()), |later, (variable, _, remedy)| {
        let later = later.err().map(|error| format!("\n{error}")).unwrap_or_default();
        Err(StartError::Missing { variable, remedy: format!("{remedy}{later}") })
    })
}

fn multicast(text: &str) -> Result<SocketAddr, StartError> {
    let wrong = || {
        let remedy = "give a multicast group such as 239.1.1.1 or ff02::1, perhaps with a port";
        StartError::option(MULTICAST.name, text, remedy)
    };
    let bare = text.trim_matches(['[', ']']);
    let address = text.parse().ok().or_else(|| Some(SocketAddr::new(bare.parse::<IpAddr>().ok()?, MULTICAST_PORT)));
    address.filter(|group: &SocketAddr| group.ip().is_multicast()).ok_or_else(wrong)
}

/// The default port of multicast announcements, shared by all nodes of a host.
const MULTICAST_PORT: u16 = 60_000;

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(variables: &[(&str, &str)]) -> String {
        let found =
            |name: &str| variables.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned());
        builder_from(found).map_or_else(|error| format!("{error:?}"), |_| String::new())
    }

    #[test]
    fn a_node_is_described_by_its_environment() {
        let mut variables = vec![("SLIMCLUSTER_CLUSTER", "c"), ("SLIMCLUSTER_NODES", "3"), ("SLIMCLUSTER_DATA", "d")];
        assert!(problem(&variables).contains("how are the other nodes found?"));
        variables.push(("SLIMCLUSTER_SEEDS", "n1:1, n2:1,"));
        assert_eq!(problem(&variables), "");
        for wrong in [
            ("SLIMCLUSTER_PORT", "70000"),
            ("SLIMCLUSTER_JOIN", "perhaps"),
            ("SLIMCLUSTER_MULTICAST", "127.0.0.1"),
            ("SLIMCLUSTER_SERIALIZATION", "xml"),
            ("SLIMCLUSTER_TRANSPORT", "quic"),
        ] {
            let reason = problem(&[&variables[..], &[wrong]].concat());
            assert!(reason.contains(wrong.0) && reason.contains(wrong.1), "{wrong:?}: {reason}");
        }
        let on_ipv6 = |http| {
            problem(&[&variables[..], &[("SLIMCLUSTER_ADVERTISE", "fd00::1"), ("SLIMCLUSTER_HTTP", http)]].concat())
        };
        assert!(on_ipv6("0.0.0.0:8081").contains("give [::]:8081") && on_ipv6("[::]:8081").is_empty());
        for missing in 0..3 {
            let (name, _) = variables[missing];
            let others: Vec<_> = variables.iter().copied().filter(|(other, _)| *other != name).collect();
            assert!(problem(&others).contains(name), "{name}");
            assert_eq!(problem(&others).lines().count(), 1);
        }
        assert!(variables.iter().all(|(name, _)| problem(&[]).contains(&format!("{name} is not set"))));
    }

    #[test]
    fn the_http_port_replaces_an_advertised_port() {
        assert_eq!(["n1", "n1:7"].map(|address| with_port(address, 80)), ["n1:80"; 2]);
        assert_eq!(["::1", "[::1]", "[::1]:7"].map(|address| with_port(address, 80)), ["[::1]:80"; 3]);
    }

    #[test]
    fn multicast_groups() {
        for (text, expected) in [
            ("239.1.1.1", "239.1.1.1:60000"),
            ("239.1.1.1:1234", "239.1.1.1:1234"),
            ("ff02::1", "[ff02::1]:60000"),
            ("[ff02::1]", "[ff02::1]:60000"),
            ("[ff02::1]:1234", "[ff02::1]:1234"),
        ] {
            assert_eq!(multicast(text).unwrap(), expected.parse().unwrap());
        }
        assert!(multicast("group").is_err());
    }
}
