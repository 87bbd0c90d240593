//! The options of SWIM, with the reasons for their limits.

use std::time::Duration;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// One member is probed per interval.
    pub probe_interval: Duration,
    /// After this time without an `Ack`, the node asks others to ping the member. Must be below `probe_interval`.
    pub probe_timeout: Duration,
    /// How many others are asked to ping the member (k in the paper).
    pub indirect_probes: usize,
    /// A suspicion lasts this many probe intervals.
    pub suspicion_mult: u32,
    /// On a node whose own probes fail, a suspicion lasts up to this many times as long as usual.
    pub suspicion_max_mult: u32,
    /// An update is sent `retransmit_mult * ceil(log10(n + 1))` times.
    pub retransmit_mult: u32,
    /// The most updates in one datagram; `None` means as many as fit.
    pub piggyback_updates_max: Option<usize>,
    /// The longest datagram in bytes. The default is the 1,280 bytes that IPv6 carries everywhere, less 48 for headers.
    /// With a cluster key, encryption needs 52 of them.
    pub datagram_bytes_max: usize,
    /// The mean time between two reads of a random member's whole table.
    pub sync_interval: Duration,
    /// The mean time between two attempts to reach dead members and missing seeds.
    pub reconnect_interval: Duration,
    /// The first wait of a lone node before it asks its seeds again. The wait doubles up to `reconnect_interval`.
    pub join_interval: Duration,
    /// How long Dead and Left members are remembered. Any outdated record that survives longer would revive them.
    pub tombstone_time: Duration,
    /// The most members and tombstones in the table, so that a flood of invented members cannot fill the memory.
    pub members_max: usize,
    /// A node that leaves or restarts waits at most this long for acknowledgements.
    pub goodbye_timeout: Duration,
}

impl Options {
    /// For one network with round trips of milliseconds.
    pub fn lan() -> Self {
        Options {
            probe_interval: Duration::from_secs(1),
            probe_timeout: Duration::from_millis(500),
            indirect_probes: 3,
            suspicion_mult: 5,
            suspicion_max_mult: 6,
            retransmit_mult: 6,
            piggyback_updates_max: None,
            datagram_bytes_max: 1_232,
            sync_interval: Duration::from_secs(30),
            reconnect_interval: Duration::from_secs(3),
            join_interval: Duration::from_millis(500),
            tombstone_time: Duration::from_secs(24 * 3_600),
            members_max: 16_384,
            goodbye_timeout: Duration::from_millis(500),
        }
    }

    /// For members on several continents.
    pub fn wan() -> Self {
        Options {
            probe_interval: Duration::from_secs(5),
            probe_timeout: Duration::from_secs(3),
            suspicion_mult: 6,
            sync_interval: Duration::from_secs(60),
            reconnect_interval: Duration::from_secs(10),
            join_interval: Duration::from_secs(1),
            goodbye_timeout: Duration::from_secs(1),
            ..Options::lan()
        }
    }

    /// For tests on one machine.
    pub fn local() -> Self {
        Options {
            probe_interval: Duration::from_millis(200),
            probe_timeout: Duration::from_millis(80),
            indirect_probes: 1,
            sync_interval: Duration::from_secs(5),
            reconnect_interval: Duration::from_secs(1),
            join_interval: Duration::from_millis(100),
            ..Options::lan()
        }
    }

    pub fn validated(self) -> Result<Self, OptionsError> {
        let error = |option, reason| Err(OptionsError { option, reason });
        if self.probe_interval < Duration::from_millis(10) || self.probe_interval > Duration::from_secs(60) {
            return error("probe_interval", "must be between 10 ms and 60 s");
        }
        if self.probe_timeout.is_zero() || self.probe_timeout >= self.probe_interval {
            return error(
                "probe_timeout",
                "must be above zero and below probe_interval, to leave time for indirect probes",
            );
        }
        if self.indirect_probes > 16 {
            return error("indirect_probes", "must be at most 16: each failed probe costs as many datagrams");
        }
        if !(1..=100).contains(&self.suspicion_mult) {
            return error("suspicion_mult", "must be between 1 and 100");
        }
        if !(1..=100).contains(&self.suspicion_max_mult) {
            return error("suspicion_max_mult", "must be between 1 and 100");
        }
        if !(1..=100).contains(&self.retransmit_mult) {
            return error("retransmit_mult", "must be between 1 and 100");
        }
        if self.piggyback_updates_max == Some(0) {
            return error("piggyback_updates_max", "must be at least 1, or no news about members would be gossiped");
        }
        if !(1_180..=1_500).contains(&self.datagram_bytes_max) {
            return error(
                "datagram_bytes_max",
                "must be between 1,180 (IPv6 carries it everywhere) and 1,500 (longer ones are dropped)",
            );
        }
        let intervals = [
            ("sync_interval", self.sync_interval),
            ("reconnect_interval", self.reconnect_interval),
            ("join_interval", self.join_interval),
        ];
        for (option, interval) in intervals {
            if interval < Duration::from_millis(10) || interval > Duration::from_secs(3_600) {
                return error(option, "must be between 10 ms and 1 h");
            }
        }
        if self.tombstone_time < self.sync_interval * 4 || self.tombstone_time > Duration::from_secs(30 * 24 * 3_600) {
            return error("tombstone_time", "must be between four times sync_interval and 30 days");
        }
        if !(2..=1 << 20).contains(&self.members_max) {
            return error("members_max", "must be between 2 and 1,048,576");
        }
        if self.goodbye_timeout > Duration::from_secs(10) {
            return error("goodbye_timeout", "must be at most 10 s");
        }
        Ok(self)
    }

    /// How long a suspicion lasts while this node's own probes succeed. Gossip is quick enough for any cluster size.
    pub fn suspicion_time(&self) -> Duration {
        self.probe_interval * self.suspicion_mult
    }

    /// A member reaches a seed that has just started within this time, unless it has many dead seeds. The random wait
    /// between two attempts is at most 1.5 times `reconnect_interval`.
    pub fn finds_seed_within(&self) -> Duration {
        self.reconnect_interval * 3 / 2 + self.probe_timeout
    }

    /// The time between two rounds of gossip, while there is news.
    pub fn gossip_interval(&self) -> Duration {
        self.probe_interval / 5
    }

    /// How often each update is gossiped in a cluster of this size.
    pub(super) fn retransmits_max(&self, members: usize) -> u32 {
        // ceil(log10(n + 1)) is the number of decimal digits of n.
        self.retransmit_mult * members.checked_ilog10().map_or(1, |log| log + 1)
    }
}

/// An option that cannot work. Nothing was started.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the membership option {option} {reason}")]
pub struct OptionsError {
    pub option: &'static str,
    pub reason: &'static str,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn presets_are_valid() {
        for options in [Options::lan(), Options::wan(), Options::local()] {
            assert_eq!(options.clone().validated(), Ok(options));
        }
        assert!(Options { piggyback_updates_max: Some(0), ..Options::lan() }.validated().is_err());
        assert!(Options { probe_timeout: Duration::from_secs(1), ..Options::lan() }.validated().is_err());
    }

    #[test]
    fn retransmits_follow_the_decimal_logarithm() {
        assert_eq!([1, 9, 10, 99, 100, 1_000].map(|n| Options::lan().retransmits_max(n)), [6, 6, 12, 12, 18, 24]);
    }
}
