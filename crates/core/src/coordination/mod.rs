//! Coordination between processes: locks, semaphores, keys with values, rate limits and schedules.
//!
//! One replicated state machine, [`Coordination`], has all locks, keys and budgets (the token buckets of rate limits).
//! So "write this key if I still hold that lock" is a single log entry. Each process has a [`Holder`], which knows the
//! locks that the process wants or holds.
//!
//! ```text
//! application ─LockRequest─► Holder ─Command─► log ─► Coordination ─OwnLocks─► Holder ─LockEvent─► application
//! ```
//!
//! **Presence.** All locks of a process depend on one lease, its *presence*: a record that expires at a certain log
//! time. The process renews its presence after each quarter of its length. Without a renewal, the presence ends, and
//! its locks end with it. A lock has no time limit of its own. Only a client lock has one, because an HTTP client is
//! not a process of the cluster.
//!
//! **The holder gives up first.** A process counts its locks as lost when two thirds of that length have passed since
//! it *sent* the last confirmed renewal. The presence in the log lasts for at least another third. So the next holder
//! begins later, even if clocks run up to 20 % too fast or too slow.
//!
//! **Waiters.** Each request for a lock becomes a waiter in the queue of that lock. The entry that frees a lock also
//! grants it to the first waiter. The fencing token is the index of that entry plus the *recovery base*, an offset that
//! keeps tokens rising after a disaster recovery (see [`crate::log::recovery`]). The holder compares its waiters with
//! those in the log, and sends commands until both agree.
//!
//! **Shares.** A share is a lock that stands for one of many tasks. It goes to the waiting process with the fewest
//! shares, and a process with too many gives some back.
//!
//! **Watchers.** The state keeps the latest changes of the keys. A [`Watcher`] is a position among them, so it can
//! continue on any node.
//!
//! Reading order:
//! * the replicated state: `command`, `state`, `presence`, `locks`, `client_locks`, `keys`, `revisions`, `rates`,
//!   `fences`;
//! * the locks of one process: `observer`, `holder`, `client`;
//! * its other decisions: `notifier` and `watch`; `limit`, `allowance` and `turns`; `schedule`; `shards`.
//!
//! In the code, `mutant!` marks a deliberate bug for mutation tests, and is off in normal builds. `sometimes` only
//! counts a rare situation for the simulator.

mod allowance;
mod client;
mod client_grants;
mod client_locks;
mod command;
mod encoding;
mod fences;
mod holder;
mod keys;
mod limit;
mod locks;
mod notifier;
mod observer;
mod presence;
mod rates;
mod revisions;
mod schedule;
mod secrets;
mod shards;
mod state;
mod turns;
mod watch;

#[cfg(test)]
mod tests;

pub use allowance::Allowance;
pub(crate) use client::Client;
pub use client_grants::Woken;
pub use client_locks::{WAIT_AT_ONCE, WAIT_RENEWED_EVERY, client_id};
pub use command::{Command, Condition, Fence, KeyWrite, Lifetime, LockRequest, Reply};
pub use holder::{Holder, LockEvent};
pub use keys::{Change, Entry, KeyEvent, Keys, Position};
pub use limit::Limit;
pub use notifier::{Batch, Changed, Notifier};
pub use observer::{Observer, OwnLocks};
pub use presence::{Owner, Presence};
pub use rates::{Booking, Permits};
pub use revisions::{needed_base, revision_base, time_of_recovery};
pub use schedule::{DueTimes, Notes, Schedule, Step};
pub use secrets::{Hidden, SECRETS_MAX};
pub use shards::{Owners, Part, SHARDS_MAX, ShardSet, shard_of};
pub use state::{Coordination, Held};
pub use watch::{Seen, Watcher};
