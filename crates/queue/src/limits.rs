//! The limits of queues. `docs/reference/limits.md` lists them for users.

use std::ops::RangeInclusive;
use std::time::Duration;

/// Queue names become labels of metrics, so their length and their number are limited.
pub const NAME_BYTES_MAX: usize = 128;
pub const QUEUES_MAX: usize = 1_024;
/// The workers of one queue. The assignment of each job scans all of them.
pub const WORKERS_MAX: usize = 256;
/// The number of jobs that one worker may run at the same time.
pub const SLOTS: RangeInclusive<u32> = 1..=65_536;

/// With this limit, a payload and its options fit into one command.
pub const PAYLOAD_BYTES_MAX: usize = 1 << 20;
/// For job keys, unique names, idempotency keys, and the names of HTTP workers.
pub const KEY_BYTES_MAX: usize = 512;
/// Longer errors are cut.
pub const ERROR_BYTES_MAX: usize = 1_024;

/// The stored schedules of all queues. Each one is a task on every node, and a row of its status.
pub const SCHEDULES_MAX: usize = 10_000;
/// The payload of a stored schedule. It takes room in the key-value store, which the application needs, too.
pub const SCHEDULE_BYTES_MAX: usize = 64 << 10;
/// The longest name that `Cluster::schedule` accepts. The key of a stored schedule is such a name.
pub const TASK_NAME_BYTES_MAX: usize = 491;

/// The default size limit of one queue. All jobs are in the memory of every node.
pub const QUEUE_BYTES_DEFAULT: u64 = 512 << 20;
/// The size limit of all queues together.
pub const ALL_BYTES_MAX: u64 = 1 << 30;
/// The overhead that is added to the size of each job, unique name and idempotency key.
pub const ITEM_BYTES: u64 = 200;

/// A longer delay is probably a mistake in the unit.
pub const DELAY_MAX: Duration = Duration::from_secs(366 * 86_400);
/// For the period of a rate, and the time of an idempotency key.
pub const PERIOD: RangeInclusive<Duration> = Duration::from_millis(1)..=Duration::from_secs(30 * 86_400);
pub const RATE: RangeInclusive<u32> = 1..=1_000_000;
pub const CONCURRENCY: RangeInclusive<u32> = 1..=65_535;
pub const ATTEMPTS: RangeInclusive<u32> = 1..=10_000;
/// With the default back-off, these attempts take about seven hours.
pub const ATTEMPTS_DEFAULT: u16 = 20;

/// The batch size for work within `apply`: one command or deadline moves at most this many jobs of each kind. That
/// takes well under 1 ms.
pub const BATCH_MAX: usize = 128;
/// The jobs that one `Clear` command examines. A deletion costs less than a move. Do not change this number: nodes of
/// different releases must delete the same jobs.
pub const CLEARED_AT_ONCE: usize = 1_024;
/// A listing examines this many jobs, and then releases the lock of the state so that commands can be applied.
pub const SEARCHED_AT_ONCE: usize = 8_192;
/// A listing or claim takes no further job once its payloads have reached this size.
pub const ANSWER_BYTES_MAX: usize = 4 << 20;
/// The most jobs in one page of a listing.
pub const LISTED_MAX: usize = 1_000;
