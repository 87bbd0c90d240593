//! Guesses the address to advertise, for a node that is bound to all addresses of its host (`0.0.0.0` or `::`).
//!
//! The best guess is the source address from which the system would reach a seed. Otherwise the node takes the address
//! of an interface that leads to other hosts, and as a last resort the loopback address.
//!
//! The `sources` are the discovery sources, which yield the addresses of the seeds. An interface *leads out* if it is
//! connected to other hosts.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::time::{sleep, timeout};

use super::resolve::ANSWER_WAIT_MAX;
use crate::discovery::{Discover, SLOW_ANSWER};
use crate::transport::interfaces::{interfaces, is_local};

const ASK_EVERY: Duration = Duration::from_millis(100);

pub(super) struct AddressGuess {
    pub ip: IpAddr,
    /// Whether another address may be the right one.
    pub is_ambiguous: bool,
    /// Whether the network of the other nodes seems to be missing.
    pub lacks_network: bool,
}

/// Prefers the address from which the system reaches a seed, and then one that leads to other hosts.
pub(super) async fn guess(bound: SocketAddr, sources: &[Arc<dyn Discover>]) -> AddressGuess {
    let certain = |ip| AddressGuess { ip, is_ambiguous: false, lacks_network: false };
    let began = Instant::now();
    let SeedRoutes { loopback, lacks_route, lacks_names, .. } = loop {
        let routes = SeedRoutes::to_seeds(bound, sources).await;
        if let Some(ip) = routes.outward {
            return certain(ip);
        }
        // Discovery returns a partial result after `SLOW_ANSWER`, while some names are still being resolved. Ask again
        // in that case, until `ANSWER_WAIT_MAX` has passed.
        if !(SLOW_ANSWER..ANSWER_WAIT_MAX).contains(&began.elapsed()) {
            break routes;
        }
        sleep(ASK_EVERY).await;
    };
    // The name of a host often resolves to loopback on that host. So trust a loopback seed only if all other seeds were
    // resolved and are local, too.
    if let Some(ip) = loopback.filter(|_| !lacks_route && !lacks_names) {
        return certain(ip);
    }
    let mut usable = interfaces().unwrap_or_default();
    usable.retain(|interface| !interface.address.is_loopback() && serves(bound, interface.address));
    // Prefer an interface that leads out, and then IPv4.
    let best = usable.iter().min_by_key(|interface| (!interface.leads_out, interface.address.is_ipv6()));
    // An unresolved name alone may be a seed that has not started yet. It shows a missing network only if no interface
    // leads out.
    let lacks_network = lacks_route || lacks_names && !best.is_some_and(|best| best.leads_out);
    let ip = best.map(|best| best.address).or(loopback).unwrap_or(Ipv4Addr::LOCALHOST.into());
    AddressGuess { ip, is_ambiguous: lacks_network || usable.len() > 1, lacks_network }
}

/// The addresses from which this host reaches its seeds.
#[derive(Default)]
struct SeedRoutes {
    /// The source address towards a seed that is reached over a network.
    outward: Option<IpAddr>,
    /// The source address towards a seed on loopback.
    loopback: Option<IpAddr>,
    /// The host has no route to some seed.
    lacks_route: bool,
    /// Some seed names did not resolve.
    lacks_names: bool,
}

impl SeedRoutes {
    /// Stops at the first seed that is reached over a network.
    async fn to_seeds(bound: SocketAddr, sources: &[Arc<dyn Discover>]) -> Self {
        let mut routes = SeedRoutes::default();
        for source in sources {
            let found = timeout(ANSWER_WAIT_MAX, source.discover()).await.unwrap_or(Ok(Vec::new()));
            routes.lacks_names |= found.is_err() || source.has_unresolved_names();
            for seed in found.unwrap_or_default().into_iter().filter(|seed| serves(bound, seed.ip())) {
                match local_address_towards(seed) {
                    Some(ip) if ip.is_loopback() => routes.loopback = Some(ip),
                    Some(ip) => return SeedRoutes { outward: Some(ip), ..routes },
                    // `localhost` may name `::1` on a host without IPv6.
                    None => routes.lacks_route |= !seed.ip().is_loopback(),
                }
            }
        }
        routes
    }
}

/// Whether a socket at `bound` has the IP version of `ip`.
pub(super) fn serves(bound: SocketAddr, ip: IpAddr) -> bool {
    bound.is_ipv4() == ip.is_ipv4() || bound.ip() == Ipv6Addr::UNSPECIFIED
}

/// The local address from which the system would reach `to`. Connecting a UDP socket sends nothing.
pub(super) fn local_address_towards(to: SocketAddr) -> Option<IpAddr> {
    let any: IpAddr = if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(to).ok()?;
    let ip = socket.local_addr().ok()?.ip();
    // Before the network is configured, the system offers a loopback or link-local source address, which a remote seed
    // cannot answer. `is_local` is true for those two kinds.
    let is_fallback = is_local(ip) && !is_local(to.ip()) && !to.ip().is_unspecified();
    (!ip.is_unspecified() && !is_fallback).then_some(ip)
}
