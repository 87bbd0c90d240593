//! The environment variables of a node, which [`Cluster::from_env`](crate::Cluster::from_env) reads. Each constant
//! stands for the variable of its name with `SLIMCLUSTER_` in front.
//!
//! The texts are also the help of the command line, on which `SLIMCLUSTER_NO_VOTE` is the option `--no-vote`.
//!
//! The start of a node checks more than these parsers. A variable whose limits depend on another one, such as
//! [`HEARTBEAT_INTERVAL`], is plain text here.

use std::net::SocketAddr;
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use super::{Variable, timing, values};

/// Makes each documentation comment the help of its variable, too.
macro_rules! variables {
    ($($(#[doc = $help:literal])+ $constant:ident: $value:ty = $name:literal, $parser:expr $(, $more:ident($text:expr))*;)*) => {$(
        $(#[doc = $help])+
        pub const $constant: Variable<$value> = Variable::new($name, concat!($($help),+), $parser)$(.$more($text))*;
    )*};
}

// The first word is the default.
const TRANSPORTS: &[&str] = &["tcp", "quic"];
const SERIALIZATIONS: &[&str] = &["protobuf", "json"];
pub(super) const BIND_DEFAULT: &str = "127.0.0.1";
const PORT_TEXT: &str = "60001";
pub(super) const PORT_DEFAULT: u16 = match u16::from_str_radix(PORT_TEXT, 10) {
    Ok(port) => port,
    Err(_) => panic!("the default port is no number"),
};

variables! {
    /// The id of the cluster to form or join: a name that you choose, the same on all nodes.
    CLUSTER: String = "SLIMCLUSTER_CLUSTER", values::text, shown_as("ID");
    /// The name of this node, unique in its cluster; the host name by default.
    NAME: String = "SLIMCLUSTER_NAME", values::text, shown_as("NAME");
    /// A name for this version of the program, such as 1.4.2. `slimcluster status` and the dashboard show it.
    BUILD: String = "SLIMCLUSTER_BUILD", values::text, shown_as("NAME");
    /// The availability zone of this node. The leader spreads the voters over the zones.
    ZONE: String = "SLIMCLUSTER_ZONE", values::text, shown_as("NAME");
    /// The number of nodes that bootstrap a new cluster. The cluster forms once this many nodes have found each other.
    NODES: usize = "SLIMCLUSTER_NODES", values::nodes, shown_as("COUNT");
    /// The data directory, in which this node stores its identity, Raft log and state across restarts.
    DATA: PathBuf = "SLIMCLUSTER_DATA", |text| values::path(text), shown_as("DIR");
    /// Keeps this node's data in memory only; do not pass --data. Before a graceful shutdown, the node passes its vote
    /// to another node.
    EPHEMERAL: bool = "SLIMCLUSTER_EPHEMERAL", values::flag;
    /// The addresses that this node contacts to find its cluster. Host names are resolved again at every attempt. The
    /// list may include this node's own address.
    SEEDS: String = "SLIMCLUSTER_SEEDS", values::text, shown_as("HOST:PORT,...");
    /// Promises that the seeds always resolve to all running nodes.
    SEEDS_COMPLETE: bool = "SLIMCLUSTER_SEEDS_COMPLETE", values::flag;
    /// Lets empty nodes bootstrap a cluster although a seed's address is silent. If a cluster runs there, this makes a
    /// second one.
    IGNORE_SILENT_SEEDS: bool = "SLIMCLUSTER_IGNORE_SILENT_SEEDS", values::flag;
    /// The names of the nodes that form the cluster. All other nodes only join it.
    INITIAL_NAMES: String = "SLIMCLUSTER_INITIAL_NAMES", values::text;
    /// With `false`, the node never returns with its disk, so it gives its vote away before it stops.
    STABLE_IDENTITY: bool = "SLIMCLUSTER_STABLE_IDENTITY", values::flag;
    /// A multicast group through which nodes on the same network discover each other; the default port is 60000.
    MULTICAST: String = "SLIMCLUSTER_MULTICAST", values::text, shown_as("GROUP[:PORT]");
    /// The address to listen on for other nodes.
    BIND: String = "SLIMCLUSTER_BIND", without_port, shown_as("ADDRESS"), or(BIND_DEFAULT);
    /// The port to listen on for other nodes.
    PORT: u16 = "SLIMCLUSTER_PORT", values::port, shown_as("PORT"), or(PORT_TEXT);
    /// The transport between nodes, which must be the same on all nodes: tcp uses --port with both UDP and TCP, quic
    /// only with UDP.
    TRANSPORT: String = "SLIMCLUSTER_TRANSPORT", |text| values::word(text, TRANSPORTS),
        shown_as("TRANSPORT"), one_of(TRANSPORTS), or(TRANSPORTS[0]);
    /// The host at which other nodes reach this node, if it differs from the --bind address.
    ADVERTISE: String = "SLIMCLUSTER_ADVERTISE", values::text, shown_as("HOST");
    /// The address on which this node's HTTP server listens.
    HTTP: SocketAddr = "SLIMCLUSTER_HTTP", values::address, shown_as("ADDRESS:PORT"), or("127.0.0.1:8081");
    /// The address of a separate port for the health checks, the status and the metrics, which need no API token there.
    OPS: SocketAddr = "SLIMCLUSTER_OPS", values::address;
    /// The `HOST:PORT` at which other nodes reach this node's HTTP server, if the host maps its ports.
    ADVERTISE_HTTP: String = "SLIMCLUSTER_ADVERTISE_HTTP", values::text;
    /// At a stop, `/readyz` fails for this time, such as 2s, before the HTTP port closes.
    STOP_DELAY: Duration = "SLIMCLUSTER_STOP_DELAY", stop_delay;
    /// A stop first waits this long, such as 60s, for the running jobs of the queues.
    JOB_GRACE_PERIOD: Duration = "SLIMCLUSTER_JOB_GRACE_PERIOD", values::duration;
    /// The secret key of the cluster or, during a key rotation, a list of keys.
    KEY: String = "SLIMCLUSTER_KEY", values::text;
    /// A file that contains the cluster key.
    KEY_FILE: PathBuf = "SLIMCLUSTER_KEY_FILE", |text| values::path(text);
    /// With `false`, the status and the metrics are open to all, and HTTP clients on this host need no API token for
    /// the data. A proxy on this host can look like such a client, so it is unsafe behind one.
    REQUIRE_TOKEN: bool = "SLIMCLUSTER_REQUIRE_TOKEN", values::flag, shown_as("BOOL");
    /// The encoding of messages between the nodes.
    SERIALIZATION: String = "SLIMCLUSTER_SERIALIZATION", |text| values::word(text, SERIALIZATIONS),
        shown_as("SERIALIZATION"), one_of(SERIALIZATIONS), or(SERIALIZATIONS[0]);
    /// Only joins an existing cluster, and never bootstraps a new one.
    JOIN: bool = "SLIMCLUSTER_JOIN", values::flag;
    /// Joins an existing cluster as a permanent learner: a node that receives all data but never votes.
    NO_VOTE: bool = "SLIMCLUSTER_NO_VOTE", values::flag;
    /// The Raft election timeout: a node starts an election after hearing from no leader for a random time between this
    /// value and twice this value; 200ms by default. Also accepts a range, such as 1s..3s.
    ELECTION_TIMEOUT: Range<Duration> = "SLIMCLUSTER_ELECTION_TIMEOUT", timing::election_timeout, shown_as("TIME");
    /// How often the Raft leader sends heartbeats; 50ms by default.
    HEARTBEAT_INTERVAL: String = "SLIMCLUSTER_HEARTBEAT_INTERVAL", values::text, shown_as("TIME");
    /// How often this node's failure detector (SWIM) probes another node; 1s by default.
    PROBE_INTERVAL: Duration = "SLIMCLUSTER_PROBE_INTERVAL", timing::probe_interval, shown_as("TIME");
    /// How long this node waits for the response to a probe before it asks other nodes to probe, too; half of
    /// --probe-interval by default.
    PROBE_TIMEOUT: String = "SLIMCLUSTER_PROBE_TIMEOUT", values::text, shown_as("TIME");
    /// The number of probe intervals after which a node that is suspected of having failed is declared dead; 5 by
    /// default.
    SUSPICION_MULT: u32 = "SLIMCLUSTER_SUSPICION_MULT", timing::suspicion_mult, shown_as("N");
    /// Takes a snapshot when the Raft log has grown by this many bytes, or by the size of the last snapshot if that is
    /// larger. The option's maximum is 256MiB. The default is 64MiB to 128MiB, depending on the size of the state.
    SNAPSHOT_BYTES: u64 = "SLIMCLUSTER_SNAPSHOT_BYTES", values::bytes, shown_as("N");
    /// The memory limit of this process, such as 2GiB; the container's limit by default.
    MEMORY_LIMIT: u64 = "SLIMCLUSTER_MEMORY_LIMIT", values::memory, shown_as("N");
    /// The size of the cache of all SQL databases, such as 1GiB; an eighth of the memory limit by default, or 64MiB
    /// without one.
    SQL_CACHE: u64 = "SLIMCLUSTER_SQL_CACHE", values::memory;
    /// Replaces a voter with another node after the voter has been unreachable for this time; 60s by default. A new
    /// node with the same name replaces the voter after 10s, or after this time if it is shorter.
    REPLACE_AFTER: Duration = "SLIMCLUSTER_REPLACE_AFTER", values::duration, shown_as("SECONDS");
    /// Enables lease reads, which save a round trip by relying on clocks. The value is the maximum clock drift as a
    /// fraction: with 0.1, no node's clock may run more than 10% fast or slow.
    LEASES: f64 = "SLIMCLUSTER_LEASES", values::share, shown_as("DRIFT");
}

/// These count for every node of the process, also for one that the program describes with the builder.
pub(super) const OF_PROCESS: [&str; 9] = [
    BUILD.name,
    IGNORE_SILENT_SEEDS.name,
    KEY.name,
    KEY_FILE.name,
    MEMORY_LIMIT.name,
    OPS.name,
    REQUIRE_TOKEN.name,
    SQL_CACHE.name,
    ZONE.name,
];

/// The requests under way need the rest of the five seconds that a server has for its stop.
const STOP_DELAY_MAX: Duration = Duration::from_secs(4);

fn stop_delay(text: &str) -> Result<Duration, String> {
    match values::duration(text)? {
        delay if delay <= STOP_DELAY_MAX => Ok(delay),
        _ => Err(format!(
            "give at most {STOP_DELAY_MAX:?}. For a slower balancer, run `slimcluster drain` before the stop"
        )),
    }
}

/// Parses a host, and refuses `HOST:PORT` or a URL. The colons of a bare IPv6 address are allowed.
fn without_port(text: &str) -> Result<String, String> {
    let text = values::clean(text);
    let is_host = |host: &str| !host.contains(':') || host.ends_with(']');
    if text.contains("://") || text.rsplit_once(':').is_some_and(|(host, _)| is_host(host)) {
        return Err("give only the host here, and the port in SLIMCLUSTER_PORT".to_owned());
    }
    Ok(text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bound_host_has_no_port() {
        for host in ["n1", "10.0.0.1", "::", "::1", "[::1]", "fd00::1:80", "fe80::1%eth0"] {
            assert_eq!(without_port(host).as_deref(), Ok(host));
        }
        for wrong in ["n1:80", "10.0.0.1:80", ":80", "[::1]:80", "tcp://n1:80"] {
            assert!(without_port(wrong).is_err(), "{wrong}");
        }
    }
}
