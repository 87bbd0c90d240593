//! Finds the address that a node advertises, and checks that the bound socket serves it.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::time::{sleep, timeout};

use super::resolve::ANSWER_WAIT_MAX;
use crate::discovery::{Discover, SLOW_ANSWER};
use crate::error::StartError;

const ASK_EVERY: Duration = Duration::from_millis(100);

/// The address at which other nodes reach this one.
pub(in crate::driver) async fn advertised(
    advertise: Option<&str>,
    bound: SocketAddr,
    sources: &[Arc<dyn Discover>],
) -> Result<SocketAddr, StartError> {
    if let Some(advertise) = advertise {
        let address = resolve_advertise(advertise, bound).await?;
        return why_unserved(address, bound).map_or(Ok(address), |why| Err(StartError::address(advertise, why)));
    }
    if !bound.ip().is_unspecified() {
        return Ok(bound);
    }
    // Ask the system which of its addresses it would use to reach a seed. Many hosts have a loopback address for their
    // own name, so this counts only if no seed is on another host.
    let (mut loopback, began) = (None, Instant::now());
    loop {
        for source in sources {
            let found = timeout(ANSWER_WAIT_MAX, source.discover()).await;
            for seed in found.ok().and_then(Result::ok).unwrap_or_default() {
                match local_address_towards(seed).filter(|ip| bound.is_ipv6() || ip.is_ipv4()) {
                    Some(ip) if ip.is_loopback() => loopback = Some(ip),
                    Some(ip) => return Ok(SocketAddr::new(ip, bound.port())),
                    None => {}
                }
            }
        }
        // A slow answer may lack the names that are still being resolved.
        if !(SLOW_ANSWER..ANSWER_WAIT_MAX).contains(&began.elapsed()) {
            break;
        }
        sleep(ASK_EVERY).await;
    }
    if let Some(ip) = loopback {
        return Ok(SocketAddr::new(ip, bound.port()));
    }
    let any = if_addrs::get_if_addrs().unwrap_or_default().into_iter().map(|interface| interface.ip());
    let mut usable: Vec<IpAddr> = any
        .filter(|ip| !ip.is_loopback() && (ip.is_ipv4() || bound.is_ipv6()))
        .filter(|ip| !matches!(ip, IpAddr::V6(v6) if v6.is_unicast_link_local()))
        .collect();
    usable.sort_by_key(IpAddr::is_ipv6);
    let ip = usable.first().copied().unwrap_or(Ipv4Addr::LOCALHOST.into());
    if usable.len() > 1 {
        tracing::warn!(
            "bound to every interface, and no seed tells which address others reach: advertising {ip}; \
             call .advertise(..) if that is wrong"
        );
    }
    Ok(SocketAddr::new(ip, bound.port()))
}

async fn resolve_advertise(advertise: &str, bound: SocketAddr) -> Result<SocketAddr, StartError> {
    let bare = advertise.trim_start_matches('[').trim_end_matches(']');
    if let Ok(ip) = bare.parse::<IpAddr>() {
        return Ok(SocketAddr::new(ip, bound.port()));
    }
    let with_port =
        if advertise.contains(':') { advertise.to_owned() } else { format!("{advertise}:{}", bound.port()) };
    let found = tokio::net::lookup_host(&with_port).await.map_err(|error| {
        StartError::address(
            advertise,
            format!("the advertised name does not resolve ({error}); call .advertise(..) with one that does"),
        )
    })?;
    let usable = |address: &SocketAddr| !address.ip().is_unspecified() && !address.ip().is_multicast();
    let mut usable: Vec<SocketAddr> = found.filter(usable).collect();
    // Prefer the IP version of the bound address.
    usable.sort_by_key(|address| address.is_ipv4() != bound.is_ipv4());
    usable.first().copied().ok_or_else(|| {
        StartError::address(
            advertise,
            "the advertised name has no address that others could reach; call .advertise(..) with one that has",
        )
    })
}

/// The local address from which the system would reach `to`. Connecting a UDP socket sends nothing.
fn local_address_towards(to: SocketAddr) -> Option<IpAddr> {
    let from: SocketAddr =
        if to.is_ipv4() { (Ipv4Addr::UNSPECIFIED, 0).into() } else { (std::net::Ipv6Addr::UNSPECIFIED, 0).into() };
    let socket = UdpSocket::bind(from).ok()?;
    socket.connect(to).ok()?;
    let ip = socket.local_addr().ok()?.ip();
    (!ip.is_unspecified()).then_some(ip)
}

/// An address of another host may lead here through NAT or a proxy, so only the certain cases have a reason.
fn why_unserved(advertised: SocketAddr, bound: SocketAddr) -> Option<String> {
    let (ip, own) = (advertised.ip().to_canonical(), bound.ip().to_canonical());
    let serves_both = own.is_ipv6() && own.is_unspecified();
    let is_local = || if_addrs::get_if_addrs().unwrap_or_default().iter().any(|interface| interface.ip() == ip);
    let is_beside = ip != own && !own.is_unspecified() && !ip.is_loopback() && advertised.port() == bound.port();
    let why = if ip.is_ipv4() != own.is_ipv4() && !serves_both {
        "has another IP version"
    } else if is_beside && is_local() && TcpListener::bind(advertised).is_ok() {
        "is another address of this host, where nothing listens"
    } else {
        return None;
    };
    Some(format!(
        "the node is bound to {bound}, and the advertised address {why}; bind {ip}, or :: for all addresses \
         (SLIMCLUSTER_BIND)"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bound_socket_must_serve_the_advertised_address() {
        let is_served = |advertised: &str, bound: &str| {
            why_unserved(advertised.parse().expect("an address"), bound.parse().expect("an address")).is_none()
        };
        assert!(!is_served("[fd00::1]:7", "0.0.0.0:7") && !is_served("192.0.2.1:7", "[fd00::1]:7"));
        assert!(is_served("[fd00::1]:7", "[::]:7") && is_served("192.0.2.1:7", "[::]:7"));
        assert!(is_served("192.0.2.1:7", "127.0.0.1:7"), "a tunnel may lead here");
        for ip in if_addrs::get_if_addrs().expect("the interfaces").iter().map(|interface| interface.ip()) {
            assert!(ip.is_loopback() || !is_served(&SocketAddr::new(ip, 0).to_string(), "127.0.0.1:0"), "{ip}");
        }
    }
}
