//! The limits of queues. `docs/reference/limits.md` lists them for users.

use std::ops::RangeInclusive;
use std::time::Duration;

/// Names become labels of metrics, so they are short and few.
pub const NAME_BYTES_MAX: usize = 128;
pub const QUEUES_MAX: usize = 1_024;
/// Each job that is handed out looks at all workers of its queue.
pub const WORKERS_MAX: usize = 256;
pub const SLOTS: RangeInclusive<u32> = 1..=65_536;

/// A payload and its options fit into one command.
pub const PAYLOAD_BYTES_MAX: usize = 1 << 20;
/// For keys, the names of duplicate checks, and owners.
pub const KEY_BYTES_MAX: usize = 512;
/// Longer errors are cut.
pub const ERROR_BYTES_MAX: usize = 1_024;

/// All jobs are in the memory of every node.
pub const QUEUE_BYTES_DEFAULT: u64 = 512 << 20;
pub const ALL_BYTES_MAX: u64 = 1 << 30;
/// A job or an idempotency key counts with this much more than its own bytes.
pub const ITEM_BYTES: u64 = 200;

/// A longer delay is more likely a wrong unit than a wish.
pub const DELAY_MAX: Duration = Duration::from_secs(366 * 86_400);
/// For the period of a rate, and the time of an idempotency key.
pub const PERIOD: RangeInclusive<Duration> = Duration::from_millis(1)..=Duration::from_secs(30 * 86_400);
pub const RATE: RangeInclusive<u32> = 1..=1_000_000;
pub const CONCURRENCY: RangeInclusive<u32> = 1..=65_535;
pub const ATTEMPTS: RangeInclusive<u32> = 1..=10_000;
/// With the default back-off, these attempts take about seven hours.
pub const ATTEMPTS_DEFAULT: u16 = 20;

/// One command or deadline moves at most this many jobs of each kind. That takes well under 1 ms.
pub const AT_ONCE: usize = 128;
/// A deletion costs less than a move. This number is part of the format: all nodes must delete the same jobs.
pub const CLEARED_AT_ONCE: usize = 1_024;
/// A list looks at this many jobs, and then lets commands go on.
pub const SEARCHED_AT_ONCE: usize = 8_192;
/// One answer has no further job after this many bytes of payloads.
pub const ANSWER_BYTES_MAX: usize = 4 << 20;
pub const LISTED_MAX: usize = 1_000;
