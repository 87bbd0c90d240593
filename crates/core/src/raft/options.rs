//! The options of a Raft group, with the reason for each limit.

use std::time::Duration;

use crate::base::timeouts::{Delays, Timeouts};

/// Every node of a cluster should use the same options.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// The leader sends something to every peer at least this often.
    pub heartbeat_interval: Duration,
    /// A follower waits at least this long for its leader before it asks for pre-votes or grants a vote.
    pub election_timeout_min: Duration,
    /// A follower waits at most this long. A leader that does not hear from a quorum for this long steps down.
    pub election_timeout_max: Duration,
    /// The largest command in bytes. Larger ones are refused before the append, because they could block replication.
    pub entry_bytes_max: usize,
    /// The most bytes of entries in one AppendEntries. A receiver accepts messages of up to 4 MiB.
    pub append_bytes_max: usize,
    /// The most unanswered AppendEntries, per peer. Messages without entries do not count.
    pub inflight_messages_max: usize,
    /// The most bytes in unanswered AppendEntries, per peer. This limits the memory for a slow or dead peer.
    pub inflight_bytes_max: usize,
    /// The most bytes of proposals that this node still has to commit or write to disk. Further ones are `Overloaded`.
    pub uncommitted_bytes_max: usize,
    /// The most bytes of recent entries in memory. Entries that are not durable yet are kept even above this limit.
    pub cache_bytes_max: usize,
    /// The most bytes of entries in `Output::Apply` that this node still has to apply or write to disk.
    pub apply_bytes_max: usize,
    /// The most reads that wait for an answer. Further reads are `Overloaded`.
    pub reads_max: usize,
    /// Allows lease reads. No clock may run faster or slower than true time by more than this, in parts per million.
    pub lease_drift: Option<u32>,
}

/// An option that cannot work. Nothing was started.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{option} {reason}")]
pub struct OptionsError {
    pub option: &'static str,
    /// The mistake, and the values that are allowed.
    pub reason: String,
}

impl Options {
    /// For one data centre or one machine.
    pub fn lan() -> Self {
        Options {
            heartbeat_interval: Duration::from_millis(50),
            election_timeout_min: Duration::from_millis(200),
            election_timeout_max: Duration::from_millis(400),
            // 1.25 MiB.
            entry_bytes_max: 5 << 18,
            append_bytes_max: 1 << 20,
            inflight_messages_max: 64,
            inflight_bytes_max: 8 << 20,
            uncommitted_bytes_max: 64 << 20,
            cache_bytes_max: 16 << 20,
            apply_bytes_max: 4 << 20,
            reads_max: 1 << 16,
            lease_drift: None,
        }
    }

    /// For nodes that are far apart: round trips of up to about 200 ms.
    pub fn wan() -> Self {
        Options {
            heartbeat_interval: Duration::from_millis(250),
            election_timeout_min: Duration::from_secs(1),
            election_timeout_max: Duration::from_secs(2),
            ..Options::lan()
        }
    }

    pub fn validated(self) -> Result<Self, OptionsError> {
        let refuse = |option, reason: String| Err(OptionsError { option, reason });
        if self.heartbeat_interval < Duration::from_millis(1) {
            return refuse("heartbeat_interval", format!("is {:?}; it must be at least 1ms", self.heartbeat_interval));
        }
        if self.election_timeout_min < self.heartbeat_interval * 2 {
            return refuse(
                "election_timeout_min",
                format!(
                    "is {:?}; it must be at least twice the heartbeat interval of {:?}, or healthy leaders are deposed",
                    self.election_timeout_min, self.heartbeat_interval
                ),
            );
        }
        if self.election_timeout_max < self.election_timeout_min + self.heartbeat_interval {
            return refuse(
                "election_timeout_max",
                format!(
                    "is {:?}; it must exceed election_timeout_min ({:?}) by a heartbeat interval or more, or elections may never end",
                    self.election_timeout_max, self.election_timeout_min
                ),
            );
        }
        if self.election_timeout_max > Duration::from_secs(600) {
            return refuse(
                "election_timeout_max",
                format!("is {:?}; it must be at most 10min", self.election_timeout_max),
            );
        }
        // Each row has the option, its value, and its highest allowed value. Without `lease_drift`, its row must pass.
        let sizes = [
            ("entry_bytes_max", self.entry_bytes_max, 2 << 20),
            ("append_bytes_max", self.append_bytes_max, 2 << 20),
            ("inflight_messages_max", self.inflight_messages_max, 1 << 16),
            ("inflight_bytes_max", self.inflight_bytes_max, 1 << 30),
            ("uncommitted_bytes_max", self.uncommitted_bytes_max, 1 << 30),
            ("cache_bytes_max", self.cache_bytes_max, usize::MAX),
            ("apply_bytes_max", self.apply_bytes_max, 1 << 30),
            ("reads_max", self.reads_max, 1 << 24),
            ("lease_drift", self.lease_drift.map_or(1, |drift| drift as usize), 500_000),
        ];
        for (option, value, highest) in sizes {
            if value == 0 || value > highest {
                return refuse(option, format!("is {value}; it must lie between 1 and {highest}"));
            }
        }
        Ok(self)
    }

    /// The timeouts before any delay is measured.
    pub(crate) fn timeouts(&self) -> Timeouts {
        Timeouts {
            heartbeat: self.heartbeat_interval,
            election_min: self.election_timeout_min,
            election_max: self.election_timeout_max,
            delays: Delays::default(),
        }
    }
}

impl Default for Options {
    fn default() -> Self {
        Options::lan()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_presets_are_valid_and_absurd_options_are_named() {
        assert!(Options::lan().validated().is_ok());
        assert!(Options::wan().validated().is_ok());
        let millis = Duration::from_millis;
        let broken = [
            Options { heartbeat_interval: Duration::ZERO, ..Options::lan() },
            Options { election_timeout_min: millis(60), ..Options::lan() },
            Options { election_timeout_max: millis(200), ..Options::lan() },
            Options { election_timeout_max: Duration::from_secs(3600), ..Options::lan() },
            Options { entry_bytes_max: 0, ..Options::lan() },
            Options { entry_bytes_max: 1 << 30, ..Options::lan() },
            Options { inflight_messages_max: 0, ..Options::lan() },
        ];
        for options in broken {
            assert!(!options.validated().unwrap_err().to_string().is_empty());
        }
    }
}
