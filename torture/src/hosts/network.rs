//! One namespace for each node. This process carries the packets between them.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use super::command::run;
use super::delay::{Delay, spawn_urgent};
use super::firewall::Firewall;
use super::kernel;
use crate::{NODES, Result};

/// Jumbo frames, as within a cloud, leave this process fewer packets to carry.
const PACKET_BYTES_MAX: usize = 9_000;

struct Links {
    round_trips: [Duration; NODES],
    is_cut: [[bool; NODES]; NODES],
    firewall: Firewall,
}

pub fn create(nodes: usize) -> Result<()> {
    // `ip` keeps the names of namespaces in this folder. Other runs must not see ours.
    run("mount -t tmpfs tmpfs /run")?;
    let mut devices = Vec::new();
    for node in 0..nodes {
        run(&format!("ip netns add n{node}"))?;
        enter(node);
        devices.push(Arc::new(kernel::create_tun().map_err(|error| format!("/dev/net/tun: {error}"))?));
        run(&format!("ip -n n{node} address add {}/24 dev tun0", address(node)))?;
        run(&format!("ip -n n{node} link set tun0 mtu {PACKET_BYTES_MAX} up"))?;
        run(&format!("ip -n n{node} link set lo up"))?;
    }
    for node in 0..nodes {
        let devices = devices.clone();
        spawn_urgent(move || carry(node, &devices));
    }
    Ok(())
}

pub fn address(node: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 77, 0, 10 + node as u8)
}

/// A link has the longer round trip of its two nodes.
pub fn set_round_trip(node: usize, time: Duration) {
    links().round_trips[node] = time;
}

/// The packets vanish, and their sender gets no error.
pub fn cut(from: usize, to: usize) {
    links().is_cut[from][to] = true;
}

/// Ends all cuts.
pub fn heal() {
    links().is_cut = Default::default();
}

/// The present TCP connections between the node and its peers stay silent forever. New ones work.
pub fn forget_connections(node: usize) {
    links().firewall.forget(node);
}

/// The next sockets and children of this thread belong to the host of `node`.
pub fn enter(node: usize) {
    let namespace = File::open(format!("/run/netns/n{node}")).expect("the network exists");
    kernel::enter_network(&namespace).expect("root may enter it");
}

fn carry(from: usize, devices: &[Arc<File>]) {
    // A packet that the receiving kernel refuses is lost, as in any network.
    let towards = |device: Arc<File>| Delay::new(move |packet: Vec<u8>| drop((&*device).write(&packet)));
    let delays: Vec<_> = devices.iter().cloned().map(towards).collect();
    let mut buffer = [0; PACKET_BYTES_MAX];
    loop {
        let bytes = (&*devices[from]).read(&mut buffer).expect("the device stays");
        let packet = &buffer[..bytes];
        let is_for = |node: &usize| packet.get(16..20) == Some(&address(*node).octets()) && packet[0] >> 4 == 4;
        if let Some(to) = (0..devices.len()).find(is_for)
            && let Some(time) = travel_time(from, to, packet)
        {
            delays[to].push(packet.to_vec(), time);
        }
    }
}

fn travel_time(from: usize, to: usize, packet: &[u8]) -> Option<Duration> {
    let mut links = links();
    let arrives = !links.is_cut[from][to] && links.firewall.admits(from, to, packet);
    arrives.then(|| links.round_trips[from].max(links.round_trips[to]) / 2)
}

fn links() -> MutexGuard<'static, Links> {
    static LINKS: Mutex<Links> = Mutex::new(Links {
        round_trips: [Duration::ZERO; NODES],
        is_cut: [[false; NODES]; NODES],
        firewall: Firewall::EMPTY,
    });
    LINKS.lock().expect("no holder panics")
}
