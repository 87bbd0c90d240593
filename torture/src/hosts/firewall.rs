//! A table of TCP connections. The packets of a forgotten one vanish, and neither end gets an error.

use std::collections::BTreeSet;

const TCP: u8 = 6;
const SYN: u8 = 2;

/// Each connection has two ends, which are a node and a port. The number of ports bounds the table.
pub struct Firewall(BTreeSet<[(usize, [u8; 2]); 2]>);

impl Firewall {
    pub const EMPTY: Firewall = Firewall(BTreeSet::new());

    /// `packet` begins with a whole IPv4 header.
    pub fn admits(&mut self, from: usize, to: usize, packet: &[u8]) -> bool {
        if packet[9] != TCP {
            return true;
        }
        let header_bytes = usize::from(packet[0] & 0xf) * 4;
        let Some(tcp) = packet.get(header_bytes..header_bytes + 20) else { return false };
        let mut ends = [(from, [tcp[0], tcp[1]]), (to, [tcp[2], tcp[3]])];
        ends.sort_unstable();
        if tcp[13] & SYN != 0 {
            self.0.insert(ends);
        }
        self.0.contains(&ends)
    }

    pub fn forget(&mut self, node: usize) {
        self.0.retain(|ends| ends.iter().all(|end| end.0 != node));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn packet(protocol: u8, from_port: u8, to_port: u8, flags: u8) -> [u8; 40] {
        let mut bytes = [0; 40];
        for (offset, value) in [(0, 0x45), (9, protocol), (21, from_port), (23, to_port), (33, flags)] {
            bytes[offset] = value;
        }
        bytes
    }

    #[test]
    fn only_the_old_connections_of_the_node_fall_silent() {
        let mut firewall = Firewall::EMPTY;
        assert!(firewall.admits(0, 1, &packet(TCP, 7, 80, SYN)));
        assert!(firewall.admits(2, 1, &packet(TCP, 7, 80, SYN)));
        firewall.forget(0);
        assert!(firewall.admits(0, 1, &packet(TCP, 8, 80, SYN)));
        assert!(!firewall.admits(0, 1, &packet(TCP, 7, 80, 0)));
        assert!(!firewall.admits(1, 0, &packet(TCP, 80, 7, 0)));
        assert!(firewall.admits(1, 0, &packet(TCP, 80, 8, 0)), "a new connection");
        assert!(firewall.admits(1, 2, &packet(TCP, 80, 7, 0)), "other nodes");
        assert!(firewall.admits(0, 1, &packet(17, 7, 80, 0)), "UDP");
    }
}
