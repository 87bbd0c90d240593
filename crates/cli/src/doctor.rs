//! Checks what this machine and its network offer to a node. Each problem comes with its remedy.

use std::io::Write as _;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, ToSocketAddrs as _, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant, SystemTime};

use clap::Args;
use rustix::process::{Resource, getrlimit};
use serde_json::{Value, json};
use slimcluster::settings::{self, unless_empty};
use slimcluster_wal::file_system::{Caveat, caveat};

use crate::node::Node;
use crate::text::printable;
use crate::values;

/// Each HTTP connection needs a file, and so do the log and the links to the other nodes.
const FILES_MIN: u64 = 4_096;
const SYNCS: usize = 50;
/// A node waits for a sync of its disk with each write.
const SYNC_MAX: Duration = Duration::from_millis(10);
/// The longest datagrams of a node, with the headers of IPv6.
const MTU_MIN: u32 = 1_280;
const ECHO_WITHIN: Duration = Duration::from_millis(500);
/// The date in an answer has whole seconds, and the answer takes some time.
const CLOCKS_APART_MAX: Duration = Duration::from_secs(3);
const BIND: &str = "127.0.0.1";
const HTTP: &str = "127.0.0.1:8081";

/// Give the options that the node will have. They are read from its environment variables, too.
#[derive(Args)]
pub struct Patient {
    /// The data directory of the node.
    #[arg(long, value_name = "DIR", env = unless_empty("SLIMCLUSTER_DATA"), value_parser = values::path())]
    data: Option<PathBuf>,
    /// The address to listen on for other nodes.
    #[arg(long, value_name = "ADDRESS", env = unless_empty("SLIMCLUSTER_BIND"), default_value = BIND)]
    bind: String,
    /// The port to listen on for other nodes, UDP and TCP.
    #[arg(long, env = unless_empty("SLIMCLUSTER_PORT"), default_value_t = 60_001, value_parser = settings::port)]
    port: u16,
    /// The address of the HTTP server.
    #[arg(long, value_name = "ADDRESS:PORT", env = unless_empty("SLIMCLUSTER_HTTP"), default_value = HTTP)]
    http: String,
    /// Addresses of other nodes.
    #[arg(long, value_name = "HOST:PORT,...", env = unless_empty("SLIMCLUSTER_SEEDS"))]
    seeds: Vec<String>,
    /// The multicast group of the nodes, if they use one.
    #[arg(long, value_name = "GROUP[:PORT]", env = unless_empty("SLIMCLUSTER_MULTICAST"))]
    multicast: Option<String>,
    /// Prints JSON, for scripts.
    #[arg(long)]
    json: bool,
    /// A node that runs already. Its clock is compared with the one of this machine.
    #[command(flatten)]
    node: Node,
}

/// An empty value counts as missing, as it does for a node.
fn given(text: &str) -> Option<&str> {
    Some(settings::clean(text)).filter(|text| !text.is_empty())
}

/// A good result, or the problem with its remedy.
type Finding = Result<String, String>;

pub fn examine(patient: &Patient) -> ExitCode {
    let directory = patient.data.clone().unwrap_or_else(std::env::temp_dir);
    let mut findings = vec![
        ("open files", open_files()),
        ("disk", disk(&directory)),
        ("ports", ports(given(&patient.bind).unwrap_or(BIND), patient.port)),
        ("http", http(given(&patient.http).unwrap_or(HTTP))),
        ("clock", clock(&patient.node)),
    ];
    findings.extend(patient.seeds.iter().flat_map(|seeds| settings::list(seeds)).map(|seed| ("seed", seen(seed))));
    findings.extend(caveat(nearest(&directory)).map(|caveat| {
        let text = format!("{}: {caveat}", directory.display());
        ("disk", if matches!(caveat, Caveat::LocalLock(_)) { Err(text) } else { Ok(text) })
    }));
    findings.extend(patient.multicast.as_deref().and_then(given).map(|group| ("multicast", multicast(group))));
    let rows = findings.iter().map(|(what, finding @ (Ok(text) | Err(text)))| (what, finding.is_ok(), text));
    if patient.json {
        let rows: Value = rows.map(|(what, is_ok, text)| json!({ "check": what, "ok": is_ok, "text": text })).collect();
        println!("{rows}");
    } else {
        for (what, is_ok, text) in rows {
            println!("{:<5}  {what:<10}  {}", if is_ok { "ok" } else { "WRONG" }, printable(text));
        }
    }
    if findings.iter().all(|(_, finding)| finding.is_ok()) { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn open_files() -> Finding {
    let Some(limit) = getrlimit(Resource::Nofile).current else { return Ok("any number".to_owned()) };
    let found = format!("a process may open {limit} files");
    let remedy = format!("{found}, and a busy service needs more: run `ulimit -n 65536` before you start it");
    if limit < FILES_MIN { Err(remedy) } else { Ok(found) }
}

fn disk(directory: &Path) -> Finding {
    let shown = directory.display();
    let times =
        sync_times(directory).map_err(|error| format!("{shown}: {error}; give a directory that can be written"))?;
    let (median, slowest) = (times[times.len() / 2], times[times.len() - 1]);
    let found = format!("a sync in {shown} takes {median:.1?}, the slowest of {SYNCS} took {slowest:.1?}");
    let remedy = format!("{found}: take a faster disk, or one that no other program uses");
    if median > SYNC_MAX { Err(remedy) } else { Ok(found) }
}

/// The node creates its directory itself, with its own permissions. The nearest parent is on the same disk.
fn nearest(directory: &Path) -> &Path {
    directory.ancestors().find(|path| path.exists()).unwrap_or(Path::new("."))
}

fn sync_times(directory: &Path) -> std::io::Result<Vec<Duration>> {
    let mut file = tempfile::NamedTempFile::new_in(nearest(directory))?;
    let timed = (0..SYNCS).map(|_| {
        let begin = Instant::now();
        file.write_all(&[0; 4_096])?;
        file.as_file().sync_data()?;
        Ok(begin.elapsed())
    });
    let mut times = timed.collect::<std::io::Result<Vec<Duration>>>()?;
    times.sort_unstable();
    Ok(times)
}

fn http(address: &str) -> Finding {
    let wrong = |error| format!("{address} cannot be bound: {error}; stop the program that uses it, or give --http");
    TcpListener::bind(address).map(|_| format!("{address} is free")).map_err(wrong)
}

fn ports(host: &str, port: u16) -> Finding {
    let address = (host.trim_matches(['[', ']']), port).to_socket_addrs().ok().and_then(|mut all| all.next());
    let address = address.ok_or_else(|| format!("{host} does not resolve: give --bind an address of this host"))?;
    let bound = TcpListener::bind(address).and_then(|_listener| UdpSocket::bind(address));
    let wrong = |error| format!("{address} cannot be bound: {error}; stop the program that uses it, or give --port");
    bound.map(|_| format!("{address} is free for TCP and UDP")).map_err(wrong)
}

fn clock(node: &Node) -> Finding {
    let answer = match node.open("GET", "/livez", b"", Some(Duration::from_secs(3))) {
        Ok(answer) => answer,
        Err(_) => return Ok(format!("not compared, because no node answers at {}", node.url())),
    };
    let date = answer.headers().get("date").and_then(|date| httpdate::parse_http_date(date.to_str().ok()?).ok());
    let Some(date) = date else { return Ok(format!("not compared, because {} tells no date", node.url())) };
    let now = SystemTime::now();
    let apart = now.duration_since(date).unwrap_or_else(|earlier| earlier.duration());
    let found = format!("{apart:.0?} apart from {}", node.url());
    let remedy = format!("{found}, so schedules run at the wrong time: let NTP set the clocks");
    if apart > CLOCKS_APART_MAX { Err(remedy) } else { Ok(found) }
}

/// Whether a name can be resolved, and whether long datagrams fit on the way.
fn seen(seed: &str) -> Finding {
    let wrong = |error| format!("{seed}: {error}; give HOST:PORT, and check the name with `getent hosts`");
    let addresses: Vec<SocketAddr> = seed.to_socket_addrs().map_err(wrong)?.collect();
    let Some(address) = addresses.first() else { return Err(format!("{seed} has no address")) };
    let found =
        format!("{seed} resolves to {}", addresses.iter().map(SocketAddr::to_string).collect::<Vec<_>>().join(", "));
    match mtu(*address) {
        Some(mtu) if mtu < MTU_MIN => Err(format!(
            "{found}, but packets have up to {mtu} bytes there: set the MTU of the network to {MTU_MIN} or more"
        )),
        _ => Ok(found),
    }
}

/// The longest packet on the way to this address, as far as the system knows.
#[cfg(target_os = "linux")]
fn mtu(address: SocketAddr) -> Option<u32> {
    let any: IpAddr =
        if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { std::net::Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(address).ok()?;
    let ask = if address.is_ipv4() { rustix::net::sockopt::ip_mtu } else { rustix::net::sockopt::ipv6_mtu };
    ask(socket).ok()
}

#[cfg(not(target_os = "linux"))]
fn mtu(_: SocketAddr) -> Option<u32> {
    None
}

/// Sends a datagram to the group, and waits for it.
fn multicast(text: &str) -> Finding {
    // The port does not matter here.
    let group = text.parse().map(|group: SocketAddr| group.ip()).or_else(|_| text.trim_matches(['[', ']']).parse());
    let Some(group) = group.ok().filter(IpAddr::is_multicast) else {
        return Err(format!("{text} is no multicast group: give one such as 239.1.1.1 or ff02::1"));
    };
    let heard = || {
        let socket = UdpSocket::bind(if group.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })?;
        match group {
            IpAddr::V4(group) => socket.join_multicast_v4(&group, &Ipv4Addr::UNSPECIFIED)?,
            IpAddr::V6(group) => socket.join_multicast_v6(&group, 0)?,
        }
        socket.set_read_timeout(Some(ECHO_WITHIN))?;
        let word = format!("slimcluster doctor {}", std::process::id());
        socket.send_to(word.as_bytes(), (group, socket.local_addr()?.port()))?;
        socket.recv_from(&mut [0; 64])
    };
    let wrong = |error| format!("{group} does not work here: {error}; give --seeds instead, as in most containers");
    heard().map(|_| format!("this machine hears what it sends to {group}")).map_err(wrong)
}
