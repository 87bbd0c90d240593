//! The bounds of SQL over HTTP on one node, and the share of each database in them.
//!
//! A database may take as much memory, and as many streams, as then remain free. So one database gets half, two get a
//! third each, and a further one always finds some.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use slimcluster::Cluster;
use tokio::sync::Semaphore;

pub(super) const BODY_BYTES_MAX: usize = 16 << 20;
/// The memory for each byte of a body, with its parsed form.
pub(super) const PARSED_PER_BYTE: u64 = 4;
pub(super) const ANSWER_BYTES_MAX: usize = 32 << 20;
pub(super) const VALUE_BYTES_MAX: u64 = 16 << 20;
/// Each request or step may add an error to the answer, beyond `ANSWER_BYTES_MAX`.
pub(super) const STEPS_MAX: usize = 100_000;
/// For the statements of one pipeline, and for the arrival of its body.
pub(super) const TIME_MAX: Duration = Duration::from_secs(30);
/// Each running pipeline has a thread. Those with a baton do not count: they may hold the lock that the others await.
pub(super) const RUNNING_MAX: usize = 256;
const RUNNING_PER_DATABASE_MAX: usize = 64;
pub(super) const TURN_WAIT_MAX: Duration = Duration::from_secs(5);
pub(super) const STREAMS_MAX: usize = 512;
/// With a memory limit, the node gives at most a third of that.
const MEMORY_BYTES_MAX: u64 = 1 << 30;

/// A resource of the whole node.
pub(super) struct Pool {
    pub total: u64,
    used: AtomicU64,
}

/// The use of a [`Pool`] by one database.
pub(super) struct Account {
    pool: Arc<Pool>,
    used: AtomicU64,
}

/// A part of an [`Account`], which returns when this value is dropped.
pub(super) struct Loan {
    account: Arc<Account>,
    amount: AtomicU64,
}

/// The resources of one database.
pub(super) struct Share {
    pub memory: Arc<Account>,
    pub streams: Arc<Account>,
    pub running: Semaphore,
}

impl Pool {
    pub fn new(total: u64) -> Arc<Self> {
        Arc::new(Pool { total, used: AtomicU64::new(0) })
    }

    pub fn of_memory(cluster: &Cluster) -> Arc<Self> {
        Pool::new(cluster.memory_limit().map_or(MEMORY_BYTES_MAX, |limit| MEMORY_BYTES_MAX.min(limit / 3)))
    }

    pub fn is_mostly_free(&self) -> bool {
        self.used.load(Ordering::Relaxed) <= self.total / 4
    }
}

impl Share {
    pub fn new(memory: &Arc<Pool>, streams: &Arc<Pool>) -> Arc<Self> {
        let account = |pool| Arc::new(Account { pool: Arc::clone(pool), used: AtomicU64::new(0) });
        let running = Semaphore::new(RUNNING_PER_DATABASE_MAX);
        Arc::new(Share { memory: account(memory), streams: account(streams), running })
    }

    /// Whether anything but the caller's reference keeps the share.
    pub fn is_in_use(self: &Arc<Self>) -> bool {
        Arc::strong_count(self) > 1 || [&self.memory, &self.streams].iter().any(|it| Arc::strong_count(it) > 1)
    }
}

impl Loan {
    pub fn new(account: &Arc<Account>) -> Self {
        Loan { account: Arc::clone(account), amount: AtomicU64::new(0) }
    }

    /// Returns false, and takes nothing, if the database has used up its share.
    #[must_use]
    pub fn grow(&self, amount: u64) -> bool {
        let add = |counter: &AtomicU64| counter.fetch_add(amount, Ordering::Relaxed) + amount;
        add(&self.amount);
        let fits = add(&self.account.used) + add(&self.account.pool.used) <= self.account.pool.total;
        if !fits {
            self.shrink(amount);
        }
        fits
    }

    pub fn shrink(&self, amount: u64) {
        let amount = amount.min(self.amount.load(Ordering::Relaxed));
        for counter in [&self.amount, &self.account.used, &self.account.pool.used] {
            counter.fetch_sub(amount, Ordering::Relaxed);
        }
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        self.shrink(u64::MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_database_takes_as_much_as_remains_free() {
        let pool = Pool::new(100);
        let shares = [(); 3].map(|()| Share::new(&pool, &pool));
        let loans = shares.each_ref().map(|share| Loan::new(&share.memory));
        assert_eq!(loans.each_ref().map(|loan| (0..100).filter(|_| loan.grow(1)).count()), [50, 25, 12]);
        assert!(shares[0].is_in_use());
        drop(loans);
        assert!(!shares[0].is_in_use() && Loan::new(&shares[2].memory).grow(50));
    }
}
