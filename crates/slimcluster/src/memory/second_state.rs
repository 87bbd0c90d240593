//! Decides whether there is enough memory to verify a new snapshot.
//!
//! A node verifies a snapshot by loading it, so it holds a second copy of the state for a moment. It expects that copy
//! to take eight times the encoded state, but no more than the process uses already. For a state above 16 MiB, it skips
//! the check if the copy would reach into the reserves, or take more than half of the host's available memory. If the
//! previous check of that state machine has failed, the node then keeps its log.

use super::cgroup::field;
use super::usage::Usage;

/// The assumed size of a loaded state, as a multiple of its encoded size. A map of small items takes several times the
/// size of its encoding.
const LOADED_PER_ENCODED: u64 = 8;
/// A state up to this size is checked even on a full node. Its copy lasts a moment, but an unloadable snapshot would
/// replace the log forever.
const ALWAYS_CHECKED_BYTES: u64 = 16 << 20;

/// `bytes` is the size of the encoded state. The copy must neither make the node refuse new data, nor exhaust the host.
/// `usage` is the measurement under the memory limit, if there is one; its `room` is what is left until that refusal.
pub(crate) fn has_room_for_state(
    bytes: u64,
    usage: Option<Usage>,
    on_host: impl FnOnce() -> Option<HostMemory>,
) -> bool {
    if bytes <= ALWAYS_CHECKED_BYTES {
        return true;
    }
    // The copy is no larger than this process, which has the original.
    let fits = |room: u64, used: u64| bytes.saturating_mul(LOADED_PER_ENCODED).min(used) <= room;
    usage.is_none_or(|usage| fits(usage.room(), usage.used))
        // Use only half of the host's free memory, because several nodes may share the host.
        && on_host().is_none_or(|host| fits(host.available / 2, host.resident))
}

/// In bytes.
#[derive(Clone, Copy)]
pub(crate) struct HostMemory {
    available: u64,
    /// The part of the host's memory that this process has.
    resident: u64,
}

/// `None` if the system does not tell.
pub(crate) fn available_on_host() -> Option<HostMemory> {
    // Decode lossily, because the name of the program may be invalid UTF-8.
    let bytes_of =
        |file, name| Some(field(&String::from_utf8_lossy(&std::fs::read(file).ok()?), name)?.saturating_mul(1024));
    Some(HostMemory {
        available: bytes_of("/proc/meminfo", "MemAvailable:")?,
        resident: bytes_of("/proc/self/status", "VmRSS:")?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_state_needs_room_under_the_limit_and_on_the_host() {
        // The numbers are MiB: the encoded state, the process, its limit, and the available memory of the host.
        for (state, used, limit, available, expected) in [
            (100, 300, None, None, true),
            (100, 300, Some(1_000), Some(600), true),
            (100, 300, Some(700), Some(600), false),
            (100, 300, None, Some(599), false),
            (20, 600, Some(1_000), None, true),
            (16, 900, Some(1_000), Some(0), true),
            (17, 900, Some(1_000), Some(0), false),
        ] {
            let [state, used]: [u64; 2] = [state << 20, used << 20];
            let under = |limit: u64| Usage {
                origin: "",
                limit: limit << 20,
                unusable: 0,
                used,
                retained: 0,
                snapshot_reserve: state,
                is_setting: true,
            };
            let host = available.map(|available: u64| HostMemory { available: available << 20, resident: used });
            assert_eq!(has_room_for_state(state, limit.map(under), || host), expected, "{limit:?}, {available:?}");
        }
    }
}
