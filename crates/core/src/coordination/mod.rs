//! Coordination between processes: locks, semaphores, keys with values, and rate limits.
//!
//! One replicated state machine, [`Coordination`], has the state of all locks. So "change this if I still hold that
//! lock" is a single log entry. Each process has a [`Holder`], which knows what the process wants and what it still
//! holds.
//!
//! ```text
//! application ──acquire──► Holder ──Acquire──► log ──► Coordination ──OwnLocks──► Holder ──granted──► application
//! ```
//!
//! **Presence.** Everything that a process holds or waits for depends on its one presence: a record with a time limit
//! in the log's own time. The process renews it every quarter of that limit. Without a renewal, the presence ends, and
//! with it all locks of the process.
//!
//! **The holder gives up first.** A process counts its locks as lost two thirds of the limit after the last confirmed
//! renewal was *sent*. At that moment, the record in the log has at least the last third left. So the next holder comes
//! later, even if clocks run up to 20 % too fast or too slow.
//!
//! **Waiters.** A caller that wants a lock gets a waiter in its queue. The entry that frees a lock also gives it to the
//! first waiter that waits. The index of that entry is the fencing token.
//!
//! The holder compares what it wants with what the log says, and sends commands until both agree. All commands may be
//! repeated.
//!
//! A lock has no time limit: it is held as long as its process lives and wants it. Only clients of the HTTP API, which
//! are no processes of the cluster, have leases.
//!
//! **Watching.** The state keeps the latest changes of the keys. A [`Watcher`] is a position among them, so it can
//! continue on any node.
//!
//! **Shares.** Some locks stand for tasks that should be spread evenly. The process with the fewest is next, and one
//! with too many gives some back.

mod allowance;
mod client;
mod client_locks;
mod encoding;
mod holder;
mod keys;
mod limit;
mod locks;
mod notifier;
mod presence;
mod rates;
mod revisions;
mod schedule;
mod state;
mod turns;
mod watch;

#[cfg(test)]
mod tests;

pub use allowance::Allowance;
pub(crate) use client::Client;
pub use client_locks::{WAIT_AT_ONCE, WAIT_RENEWED_EVERY};
pub use holder::{Holder, LockEvent};
pub use keys::{Change, Entry, KeyEvent, Keys, Position};
pub use limit::Limit;
pub use notifier::{Batch, Changed, Notifier};
pub use presence::{Owner, Presence};
pub use rates::{Booking, Permits};
pub use revisions::{revision_base, time_of_recovery};
pub use schedule::{DueTimes, Notes, Schedule, Step};
pub use state::{
    Command, Condition, Coordination, Fence, Held, KeyWrite, Lifetime, LockRequest, Observer, OwnLocks, Reply,
};
pub use watch::{Seen, Watcher};
