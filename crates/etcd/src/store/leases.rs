//! The table of leases, by id and by expiry.
//!
//! Leases expire in log time. That clock stands still without a leader, so an election makes no lease expire. Snapshots
//! store the field names in this file.

use std::time::Duration;

use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};
use serde::{Deserialize, Serialize};
use slimcluster::LogTime;

use crate::proto::Refusal;

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Leases {
    by_id: RedBlackTreeMapSync<i64, Lease>,
    by_end: RedBlackTreeSetSync<(LogTime, i64)>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Lease {
    /// The granted time to live, in seconds.
    pub ttl: i64,
    /// The lease expires at this time, unless it is renewed.
    pub end: LogTime,
}

impl Leases {
    pub fn get(&self, id: i64) -> Option<Lease> {
        self.by_id.get(&id).copied()
    }

    /// The ids, with the lease that ends first at the front.
    pub fn ids(&self) -> impl Iterator<Item = i64> {
        self.by_end.iter().map(|(_, id)| *id)
    }

    /// The earliest expiry, and the id of its lease.
    pub(super) fn next_end(&self) -> Option<(LogTime, i64)> {
        self.by_end.first().copied()
    }

    pub(super) fn bytes(&self) -> u64 {
        self.by_id.size() as u64 * LEASE_BYTES
    }

    /// Adds a lease, and returns its TTL, which is at least `TTL_MIN`.
    pub(super) fn grant(&mut self, now: LogTime, id: i64, ttl: i64) -> Result<i64, Refusal> {
        if ttl > TTL_MAX {
            return Err(Refusal::TtlTooLarge);
        }
        if self.by_id.contains_key(&id) {
            return Err(Refusal::LeaseExists);
        }
        Ok(self.begin(now, id, ttl.max(TTL_MIN)))
    }

    /// Returns the time to live, or 0 for an unknown lease.
    pub(super) fn renew(&mut self, now: LogTime, id: i64) -> i64 {
        self.get(id).map_or(0, |lease| self.begin(now, id, lease.ttl))
    }

    pub(super) fn remove(&mut self, id: i64) {
        if let Some(lease) = self.get(id) {
            self.by_id.remove_mut(&id);
            self.by_end.remove_mut(&(lease.end, id));
        }
    }

    /// Starts the full TTL of a new or existing lease at `now`, and returns that TTL.
    pub(super) fn begin(&mut self, now: LogTime, id: i64, ttl: i64) -> i64 {
        self.remove(id);
        let end = now + Duration::from_secs(ttl.unsigned_abs());
        self.by_id.insert_mut(id, Lease { ttl, end });
        self.by_end.insert_mut((end, id));
        ttl
    }
}

// These are the bounds of etcd with its default settings.
const TTL_MIN: i64 = 2;
const TTL_MAX: i64 = 9_000_000_000;
/// The memory of one lease in both trees.
pub(super) const LEASE_BYTES: u64 = 250;
