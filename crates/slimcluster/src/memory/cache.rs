//! The size of the cache that the SQL databases share.
//!
//! The cache is the only memory that a node can give back without a loss. So it may take a good share of the limit, and
//! goes first: most of it before the node warns of low memory, and the rest before the node refuses data. Before
//! the node reports `memory_low`, the cache goes down to a sixteenth of the limit, or to 64 MiB if that is less.
//!
//! `Usage` is one measurement. Its `room` is the memory that is left until the node refuses data, after a safety
//! `margin`. The node warns once the room falls to `warning_room`.

use super::usage::Usage;

/// The size without a known limit. A cache of this size also stays while the memory is only low, because a program that
/// fills its container on purpose would otherwise have no cache at all.
const BASIC_BYTES: u64 = 64 << 20;
/// In a small container, the basic size is only the limit divided by this.
const BASIC_SHARE_OF_LIMIT: u64 = 16;
/// The default size is the limit divided by this. The program, the kernel's cache of the same files, and the caches of
/// the connections need the rest.
const SHARE_OF_LIMIT: u64 = 8;
/// Only Linux tells its memory. Elsewhere the size still needs a bound, because the cache allocates its table at once.
const UNKNOWN_SYSTEM_BYTES: u64 = 1 << 40;

/// A cache whose size follows the free memory of the process. See [`add_cache`](crate::internal::add_cache).
pub trait ElasticCache: Send + Sync {
    /// The memory that the cache holds now.
    fn bytes(&self) -> u64;

    /// The cache must not grow beyond `bytes`, and must free the excess before it returns.
    fn set_bytes_max(&self, bytes: u64);
}

/// The size of the cache while there is enough memory.
///
/// `of_system` is the memory that really exists. An operator may set a huge `limit` to switch the refusal of data off.
pub(crate) fn cache_size(setting: Option<u64>, limit: Option<u64>, of_system: Option<u64>) -> u64 {
    let of_system = of_system.unwrap_or(UNKNOWN_SYSTEM_BYTES);
    match (setting, limit) {
        (Some(setting), _) => setting.min(of_system),
        (None, Some(limit)) => limit.min(of_system) / SHARE_OF_LIMIT,
        (None, None) => BASIC_BYTES,
    }
}

/// The most that a cache may hold until the next measurement. It holds `held` bytes, which `usage` includes.
pub(crate) fn cache_budget(usage: &Usage, held: u64) -> u64 {
    if usage.room() == 0 {
        return 0;
    }
    // The rest of the process needs room to grow between two measurements.
    let headroom = usage.margin() / 2;
    // The sizes that the cache could reach before the node would refuse data, and before it would warn.
    let before_refusal = (held + usage.room()).saturating_sub(headroom);
    let before_warning = before_refusal.saturating_sub(usage.warning_room());
    let basic = BASIC_BYTES.min(usage.usable() / BASIC_SHARE_OF_LIMIT);
    // Stay below the warning if possible. The basic size may cause a warning, but never a refusal.
    let budget = before_warning.max(before_refusal.min(basic));
    // Each shrinking makes the allocator return memory to the system, which is slow. So a small excess may stay.
    if held <= budget + headroom / 2 { budget.max(held) } else { budget }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_size_follows_the_memory_that_exists() {
        // The numbers are MiB: the setting, the limit, and the memory of the system.
        for (numbers, expected) in [
            ([None, None, Some(64_000)], 64),
            ([None, Some(256), Some(64_000)], 32),
            ([None, Some(8_000), None], 1_000),
            ([None, Some(1_000_000), Some(512)], 64),
            ([Some(2_000), None, Some(64_000)], 2_000),
            ([Some(1_000_000), None, Some(64_000)], 64_000),
            ([Some(u64::MAX >> 20), None, None], 1 << 20),
        ] {
            let [setting, limit, of_system] = numbers.map(|mib: Option<u64>| mib.map(|mib| mib << 20));
            assert_eq!(cache_size(setting, limit, of_system) >> 20, expected, "{numbers:?}");
        }
    }

    #[test]
    fn the_cache_goes_before_the_warning_and_before_the_refusal() {
        // The limit is 1,000 MiB, so the warning begins at 600, and the refusal at 800. `used` includes `held`.
        for (case, [used, held], expected) in [
            ("plenty", [100, 0], 400),
            ("a full cache keeps its budget", [500, 400], 400),
            ("a small excess stays", [540, 400], 400),
            ("the program grows", [590, 400], 310),
            ("low memory leaves the basic size", [700, 200], 62),
            ("the basic size goes last", [790, 62], 0),
            ("no room", [900, 400], 0),
        ] {
            let [limit, used, held] = [1_000, used, held].map(|mib: u64| mib << 20);
            let usage =
                Usage { origin: "", limit, unusable: 0, used, retained: 0, snapshot_reserve: 0, is_setting: true };
            assert_eq!(cache_budget(&usage, held) >> 20, expected, "{case}");
        }
    }
}
