//! One namespace for each node, on one bridge.

use super::command::run;
use crate::{NODES, Result};

pub fn create() -> Result<()> {
    // `ip` keeps the names of namespaces in this folder. Other runs must not see ours.
    run("mount -t tmpfs tmpfs /run")?;
    run("ip link add switch up type bridge")?;
    for node in 0..NODES {
        run(&format!("ip netns add n{node}"))?;
        run(&format!("ip link add port{node} up master switch type veth peer name eth0 netns n{node}"))?;
        run(&format!("ip -n n{node} address add {}/24 dev eth0", address(node)))?;
        run(&format!("ip -n n{node} link set eth0 up"))?;
        run(&format!("ip -n n{node} link set lo up"))?;
    }
    Ok(())
}

pub fn address(node: usize) -> String {
    format!("10.77.0.{}", 10 + node)
}

/// Packets to a hardware address that no host has vanish, and their sender gets no error.
pub fn cut(from: usize, to: usize) -> Result<()> {
    run(&format!("ip -n n{from} neighbour replace {} lladdr 02:00:00:00:00:01 dev eth0 nud permanent", address(to)))
}

pub fn heal() -> Result<()> {
    (0..NODES).try_for_each(|node| run(&format!("ip -n n{node} neighbour flush dev eth0 nud permanent")))
}

/// The next sockets and children of this thread belong to the host of `node`.
#[cfg(target_os = "linux")]
pub fn enter(node: usize) {
    use std::os::fd::AsFd as _;
    let namespace = std::fs::File::open(format!("/run/netns/n{node}")).expect("the network exists");
    rustix::thread::move_into_link_name_space(namespace.as_fd(), None).expect("root may enter it");
}

#[cfg(not(target_os = "linux"))]
pub fn enter(_: usize) {
    unreachable!("the torture starts only on Linux");
}
