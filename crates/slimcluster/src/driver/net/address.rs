//! Determines the advertised address: the one at which other nodes reach this node.
//!
//! It is the configured address if there is one, or else the bound address. A node that is bound to all interfaces must
//! guess, with `address_guess.rs`. The start waits up to 30 s for a name or a network that does not exist yet.

use std::net::{IpAddr, SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use super::address_guess::guess;
use crate::discovery::Discover;
use crate::error::StartError;
use crate::log;
use crate::transport::address_wait::{ADDRESS_WAIT_MAX, AddressWait, Missing};

/// The address at which other nodes reach this one. `advertise` is the setting, and `sources` yield the seeds.
pub(in crate::driver) async fn advertised(
    advertise: Option<&str>,
    bound: SocketAddr,
    sources: &[Arc<dyn Discover>],
) -> Result<SocketAddr, StartError> {
    advertised_within(ADDRESS_WAIT_MAX, advertise, bound, sources).await
}

/// Like [`advertised`], but waits at most `time` for a missing name or network.
pub(super) async fn advertised_within(
    time: Duration,
    advertise: Option<&str>,
    bound: SocketAddr,
    sources: &[Arc<dyn Discover>],
) -> Result<SocketAddr, StartError> {
    let mut wait = AddressWait::new(time);
    if let Some(advertise) = advertise {
        // The host name to wait for, without its port.
        let name = if advertise.contains(':') { Missing::name_in(advertise) } else { Missing::Name(advertise) };
        let address = loop {
            let found = resolve_advertise(advertise, bound).await;
            // `waits_for` pauses before the next attempt, and returns false once the time is up.
            if found.is_ok() || !wait.waits_for(name).await {
                break found?[0];
            }
        };
        return why_unserved(address, bound).map_or(Ok(address), |why| Err(StartError::address(advertise, why)));
    }
    if !bound.ip().is_unspecified() {
        return Ok(bound);
    }
    loop {
        let guess = guess(bound, sources).await;
        // The host has no network towards its seeds yet, as before DHCP has answered. Pause, and guess again.
        if guess.lacks_network && wait.waits_for(Missing::Network).await {
            continue;
        }
        if guess.is_ambiguous {
            log!(
                WARN,
                "bound to every interface, and no seed tells which address others reach: advertising {}; set the \
                 advertised address if that is wrong",
                guess.ip
            );
        }
        return Ok(SocketAddr::new(guess.ip, bound.port()));
    }
}

/// Returns at least one address, and the best one first.
pub(super) async fn resolve_advertise(advertise: &str, bound: SocketAddr) -> Result<Vec<SocketAddr>, StartError> {
    // An IP address or a name without a port gets the port of the bound socket.
    let bare = advertise.trim_start_matches('[').trim_end_matches(']');
    if let Ok(ip) = bare.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(ip, bound.port())]);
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
    (!usable.is_empty()).then_some(usable).ok_or_else(|| {
        StartError::address(
            advertise,
            "the advertised name has no address that others could reach; call .advertise(..) with one that has",
        )
    })
}

/// Explains why connections to `advertised` cannot reach the socket at `bound`. It reports only the certain cases,
/// because the address of another host may lead here through NAT or a proxy.
fn why_unserved(advertised: SocketAddr, bound: SocketAddr) -> Option<String> {
    let ip = advertised.ip().to_canonical();
    let own = bound.ip().to_canonical();
    // A socket at `::` is dual-stack, so it accepts IPv4, too.
    let serves_both = own.is_ipv6() && own.is_unspecified();
    let is_local = || if_addrs::get_if_addrs().unwrap_or_default().iter().any(|interface| interface.ip() == ip);
    let is_other_ip_with_same_port =
        ip != own && !own.is_unspecified() && !ip.is_loopback() && advertised.port() == bound.port();
    // In the second case, a successful test bind proves that no proxy listens at the advertised address.
    let why = if ip.is_ipv4() != own.is_ipv4() && !serves_both {
        "has another IP version"
    } else if is_other_ip_with_same_port && is_local() && TcpListener::bind(advertised).is_ok() {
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
