//! Lists the network interfaces of this host, and finds out which of them other hosts can reach. The node needs that to
//! choose its advertised address, and to join a multicast group.

use std::io;
use std::net::{IpAddr, SocketAddr};

use super::address_wait::is_absent;

/// One address of a network interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Interface {
    pub name: String,
    pub address: IpAddr,
    pub index: u32,
    /// Whether the interface is connected, and leads to other hosts.
    pub leads_out: bool,
}

/// The addresses that a socket can use now, in the order of the system.
pub(crate) fn interfaces() -> io::Result<Vec<Interface>> {
    // A link-local IPv6 address needs its scope id, which addresses in messages do not carry.
    let is_usable = |ip: IpAddr| ip.is_ipv4() || !is_link_local(ip) && !is_absent(SocketAddr::new(ip, 0));
    let usable = if_addrs::get_if_addrs()?.into_iter().filter(|found| is_usable(found.ip()));
    let described = usable.map(|found| Interface {
        address: found.ip(),
        index: found.index.unwrap_or(0),
        leads_out: found.is_oper_up() && !is_local(found.ip()) && !is_virtual_bridge(&found.name),
        name: found.name,
    });
    Ok(described.collect())
}

/// Whether a host has this address even without a configured network.
pub(crate) fn is_local(ip: IpAddr) -> bool {
    ip.is_loopback() || is_link_local(ip)
}

fn is_link_local(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    }
}

/// Whether this is a bridge to the containers or virtual machines of this host. Only its name tells it from a bridge to
/// the network, such as `br0`.
fn is_virtual_bridge(name: &str) -> bool {
    let is_docker_id = |id: &str| id.len() == 12 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    name.strip_prefix("br-").is_some_and(is_docker_id)
        || VIRTUAL_BRIDGE_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

const VIRTUAL_BRIDGE_PREFIXES: [&str; 8] = ["docker", "podman", "cni", "virbr", "lxcbr", "lxdbr", "incusbr", "vboxnet"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bridge_to_the_network_is_not_one_for_guests() {
        assert!(["docker0", "br-3f2a9c01b7de", "virbr0", "cni-podman0"].into_iter().all(is_virtual_bridge));
        assert!(!["eth0", "br0", "br-lan", "vmbr0", "wg0"].into_iter().any(is_virtual_bridge));
    }
}
