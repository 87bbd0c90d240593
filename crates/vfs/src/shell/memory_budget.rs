//! The memory that SQLite may take for one request of `slimcluster sql`, so that an operator cannot exhaust the node.
//!
//! `ffi/memory.rs` enforces the budget for each allocation. That works only if the program has not used SQLite before
//! this crate. Otherwise the request watches SQLite's total memory, and single values get a lower limit.

use std::sync::Mutex;

use slimcluster::Cluster;
use slimcluster::metrics::Value;

use crate::base::lock;
use crate::ffi::{count_memory, memory_used, set_room};

/// An operator must be able to delete rows on a full node.
const BYTES_MIN: u64 = 8 << 20;
const BYTES_MAX: u64 = 512 << 20;
const VALUE_BYTES_MAX: u64 = 64 << 20;

/// The sum of all budgets in this process.
static GRANTED: Mutex<u64> = Mutex::new(0);

/// The budget applies to SQLite on this thread, until it is dropped.
pub(super) struct MemoryBudget {
    bytes: u64,
    /// SQLite's memory at the beginning, if that of this thread cannot be counted.
    before: Option<i64>,
}

impl MemoryBudget {
    /// Takes a third of the memory that neither the node nor another request has.
    pub fn take(node: &Cluster) -> MemoryBudget {
        let metrics = node.metrics();
        let free = match ["limit", "used"].map(|name| metrics.value(&format!("slimcluster_memory_{name}_bytes"))) {
            [Some(Value::Gauge(limit)), Some(Value::Gauge(used))] => (limit - used) as u64,
            _ => u64::MAX,
        };
        let mut granted = lock(&GRANTED);
        let bytes = (free.saturating_sub(*granted) / 3).clamp(BYTES_MIN, BYTES_MAX);
        *granted += bytes;
        // `set_room` gives this thread its budget, and `count_memory` tells whether that is enforced.
        set_room(Some(bytes.cast_signed()));
        MemoryBudget { bytes, before: (!count_memory()).then(memory_used) }
    }

    /// The longest line of a request. A statement has three copies outside SQLite.
    pub fn step_bytes_max(&self) -> u64 {
        VALUE_BYTES_MAX.min(self.bytes / 4)
    }

    /// The largest string or blob. Without a count for each allocation, one value could overshoot the budget unseen.
    pub fn value_bytes_max(&self) -> u64 {
        VALUE_BYTES_MAX.min(self.before.map_or(u64::MAX, |_| self.bytes / 8))
    }

    /// Always false if each allocation is counted, because SQLite then fails by itself.
    pub fn is_exceeded(&self) -> bool {
        self.before.is_some_and(|before| memory_used() - before > self.bytes.cast_signed())
    }
}

impl Drop for MemoryBudget {
    fn drop(&mut self) {
        set_room(None);
        *lock(&GRANTED) -= self.bytes;
    }
}
