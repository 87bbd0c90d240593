//! Refuses the start if the bound or advertised address cannot work with any seed.
//!
//! An example is a node that is bound to loopback, while all its seeds are on other hosts. It would start, and wait for
//! the others forever.

use std::net::SocketAddr;
use std::time::Duration;

use super::address_guess::serves;
use crate::discovery::{Discover as _, Seeds};
use crate::error::StartError;
use crate::transport::address_wait::is_absent;

/// A slow name server must not delay the start. The node warns if a later answer does not fit.
const ANSWER_WITHIN: Duration = Duration::from_millis(250);

pub(in crate::driver) async fn check_seeds(
    seeds: &Seeds,
    bound: SocketAddr,
    advertised: SocketAddr,
) -> Result<(), StartError> {
    let Ok(Ok(found)) = tokio::time::timeout(ANSWER_WITHIN, seeds.discover()).await else { return Ok(()) };
    match why_none_works(&found, bound, advertised) {
        // A seed whose name has not resolved yet may still work, so the node starts in that case.
        Some(why) if !seeds.has_unresolved_names() => {
            Err(StartError::option("seeds", seeds.addresses().join(","), why))
        }
        _ => Ok(()),
    }
}

/// The reason and the remedy, if there are seeds and each of them is out of reach.
pub(super) fn why_none_works(seeds: &[SocketAddr], bound: SocketAddr, advertised: SocketAddr) -> Option<String> {
    // One reachable seed makes this `None`. Otherwise the reason of the first seed stands for all.
    let reasons: Option<Vec<String>> = seeds.iter().map(|seed| why_unreachable(*seed, bound, advertised)).collect();
    reasons?.into_iter().next()
}

fn why_unreachable(seed: SocketAddr, bound: SocketAddr, advertised: SocketAddr) -> Option<String> {
    let ip = seed.ip().to_canonical();
    // Another node of this host may be listed with the host's network address. If such a seed has this node's port, it
    // means this node itself, so it does not count. `is_absent` is true for an address that this host does not have.
    let is_on_this_host = || ip.is_loopback() || ip.is_unspecified() || seed.port() != bound.port() && !is_absent(seed);
    // `serves` checks that the bound socket has the IP version of the seed.
    if bound.ip().is_loopback() && !is_on_this_host() {
        Some(format!("the node is bound to {bound}, so it cannot reach {seed}; bind :: (SLIMCLUSTER_BIND), with a key"))
    } else if !serves(bound, ip) {
        Some(format!("the node is bound to {bound}, and {seed} has another IP version; bind :: (SLIMCLUSTER_BIND)"))
    } else if advertised.ip().is_loopback() && !is_on_this_host() {
        Some(format!(
            "the node advertises {advertised}, which {seed} cannot reach; advertise an address of their network \
             (SLIMCLUSTER_ADVERTISE)"
        ))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_certain_mistakes_are_refused() {
        let cases = [
            ("127.0.0.1:1", "127.0.0.1:1", "192.0.2.1:1 192.0.2.2:1", Some("cannot reach 192.0.2.1:1")),
            ("127.0.0.1:1", "127.0.0.1:1", "192.0.2.1:1 127.0.0.1:2", None),
            ("127.0.0.1:1", "127.0.0.1:1", "", None),
            ("0.0.0.0:1", "192.0.2.9:1", "[2001:db8::1]:1", Some("another IP version")),
            ("0.0.0.0:1", "192.0.2.9:1", "[2001:db8::1]:1 192.0.2.1:1", None),
            ("[::]:1", "192.0.2.9:1", "[2001:db8::1]:1", None),
            ("[::]:1", "127.0.1.1:1", "192.0.2.1:1", Some("SLIMCLUSTER_ADVERTISE")),
        ];
        for (bound, advertised, seeds, expected) in cases {
            let seeds: Vec<_> = seeds.split_whitespace().map(|seed| seed.parse().unwrap()).collect();
            let why = why_none_works(&seeds, bound.parse().unwrap(), advertised.parse().unwrap());
            assert_eq!(why.is_some(), expected.is_some(), "{seeds:?}: {why:?}");
            assert!(why.unwrap_or_default().contains(expected.unwrap_or_default()), "{seeds:?}");
        }
    }
}
