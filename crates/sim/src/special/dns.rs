//! The name server of a platform, which has one name for all nodes of a service.

use std::net::SocketAddr;

use slimcluster_core::base::random::Random;

#[derive(Debug)]
pub(super) struct Dns {
    /// A record appears this long after the start of its node.
    late: u64,
    /// A record stays this long after the end of its node.
    stale: u64,
    /// Each answer is a random choice of at most this many records.
    answer_max: usize,
    /// Each address, and the time in which it is listed.
    records: Vec<(SocketAddr, std::ops::Range<u64>)>,
}

impl Dns {
    pub fn new(late: u64, stale: u64, answer_max: usize) -> Self {
        Dns { late, stale, answer_max, records: Vec::new() }
    }

    pub fn on_start(&mut self, now: u64, address: SocketAddr) {
        self.records.push((address, now + self.late..u64::MAX));
    }

    pub fn on_end(&mut self, now: u64, address: SocketAddr) {
        for (_, listed) in self.records.iter_mut().filter(|(known, _)| *known == address) {
            listed.end = listed.end.min(now + self.stale);
        }
    }

    pub fn answer(&self, now: u64, rng: &mut Random) -> Vec<SocketAddr> {
        let listed = self.records.iter().filter(|(_, listed)| listed.contains(&now));
        let mut addresses: Vec<SocketAddr> = listed.map(|(address, _)| *address).collect();
        rng.shuffle(&mut addresses);
        addresses.truncate(self.answer_max);
        addresses
    }
}
