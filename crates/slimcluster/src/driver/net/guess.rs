//! Guesses the address of a node that is bound to all addresses of its host.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::time::{sleep, timeout};

use super::resolve::ANSWER_WAIT_MAX;
use crate::discovery::{Discover, SLOW_ANSWER};
use crate::transport::interfaces::{interfaces, is_local};

const ASK_EVERY: Duration = Duration::from_millis(100);

pub(super) struct Guess {
    pub ip: IpAddr,
    /// Whether another address may be the right one.
    pub is_doubtful: bool,
    /// Whether the network of the other nodes seems to be missing.
    pub is_early: bool,
}

/// Prefers the address from which the system reaches a seed, and then one that leads to other hosts.
pub(super) async fn guess(bound: SocketAddr, sources: &[Arc<dyn Discover>]) -> Guess {
    let certain = |ip| Guess { ip, is_doubtful: false, is_early: false };
    let began = Instant::now();
    let Routes { loopback, lacks_route, lacks_names, .. } = loop {
        let routes = Routes::to_seeds(bound, sources).await;
        if let Some(ip) = routes.outward {
            return certain(ip);
        }
        // A slow answer may lack the names that are still being resolved.
        if !(SLOW_ANSWER..ANSWER_WAIT_MAX).contains(&began.elapsed()) {
            break routes;
        }
        sleep(ASK_EVERY).await;
    };
    // Many hosts have a loopback address for their own name, so this counts only if no seed can be on another host.
    if let Some(ip) = loopback.filter(|_| !lacks_route && !lacks_names) {
        return certain(ip);
    }
    let mut usable = interfaces().unwrap_or_default();
    usable.retain(|interface| !interface.address.is_loopback() && serves(bound, interface.address));
    let best = usable.iter().min_by_key(|interface| (!interface.leads_out, interface.address.is_ipv6()));
    let is_early = lacks_route || lacks_names && !best.is_some_and(|best| best.leads_out);
    let ip = best.map(|best| best.address).or(loopback).unwrap_or(Ipv4Addr::LOCALHOST.into());
    Guess { ip, is_doubtful: is_early || usable.len() > 1, is_early }
}

/// The addresses from which this host reaches its seeds.
#[derive(Default)]
struct Routes {
    outward: Option<IpAddr>,
    loopback: Option<IpAddr>,
    lacks_route: bool,
    lacks_names: bool,
}

impl Routes {
    /// Stops at the first seed that is reached over a network.
    async fn to_seeds(bound: SocketAddr, sources: &[Arc<dyn Discover>]) -> Self {
        let mut routes = Routes::default();
        for source in sources {
            let found = timeout(ANSWER_WAIT_MAX, source.discover()).await.unwrap_or(Ok(Vec::new()));
            routes.lacks_names |= found.is_err() || source.has_unresolved_names();
            for seed in found.unwrap_or_default().into_iter().filter(|seed| serves(bound, seed.ip())) {
                match local_address_towards(seed) {
                    Some(ip) if ip.is_loopback() => routes.loopback = Some(ip),
                    Some(ip) => return Routes { outward: Some(ip), ..routes },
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
    // While the proper address is not ready, the system offers one that the seed cannot answer.
    let is_stand_in = is_local(ip) && !is_local(to.ip()) && !to.ip().is_unspecified();
    (!ip.is_unspecified() && !is_stand_in).then_some(ip)
}
