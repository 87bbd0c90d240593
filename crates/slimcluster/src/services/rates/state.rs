//! The part of this process in each rate limit.

use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use slimcluster_core::Instant;
use slimcluster_core::coordination::{Allowance, Limit};

use crate::driver::Clock;
use crate::error::Refused;
use crate::time::Time;

/// The budgets by their names and numbers.
#[derive(Default)]
pub(in crate::services) struct Budgets(Mutex<BTreeMap<(String, Limit), Arc<Budget>>>);

/// All handles of one limit share this value.
pub(super) struct Budget {
    pub name: String,
    pub limit: Limit,
    here: Mutex<Allowance>,
    clock: Clock,
    time: Arc<Time>,
    /// Only one caller asks the cluster at a time. This keeps the last failure.
    pub asking: tokio::sync::Mutex<Option<RateError>>,
    pub failures: AtomicU64,
    /// The callers that have no answer yet.
    pub callers: AtomicU32,
}

/// Why it is unknown whether a permit is left. The caller decides whether to go on.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RateError {
    /// The limit can never be asked.
    #[error("the rate limit is refused: {problem}")]
    Invalid {
        /// The value, the limit and the remedy.
        problem: String,
    },
    /// The cluster has too many rate limits in use.
    #[error("more than 65,536 rate limits are in use: use fewer names, or a shorter period")]
    TooMany,
    /// No leader answered in time, or this node is stopping.
    #[error("the rate limit could not be asked: {0}")]
    Refused(Refused),
    /// The answer did not come in time.
    #[error("the rate limit did not answer in time")]
    TimedOut,
}

impl Budgets {
    /// Finds the budget of a limit, or makes one. Later calls find a new one only if `keeps` is set.
    pub(super) fn of(&self, name: String, limit: Limit, keeps: bool, time: &Arc<Time>) -> Arc<Budget> {
        let key = (name, limit);
        let mut budgets = lock(&self.0);
        if let Some(known) = budgets.get(&key) {
            return Arc::clone(known);
        }
        if budgets.len() >= BUDGETS_KEPT {
            // An unused budget only forgets a few permits.
            budgets.retain(|_, budget| Arc::strong_count(budget) > 1);
        }
        let clock = Clock::start();
        let budget = Arc::new(Budget {
            name: key.0.clone(),
            limit,
            here: Mutex::new(Allowance::new(limit, clock.now() + time.skipped())),
            clock,
            time: Arc::clone(time),
            asking: tokio::sync::Mutex::default(),
            failures: AtomicU64::new(0),
            callers: AtomicU32::new(0),
        });
        if keeps {
            budgets.insert(key, Arc::clone(&budget));
        }
        budget
    }

    /// Whether two limits of this process have this name.
    pub(super) fn has_namesake(&self, name: &str) -> bool {
        let first = (name.to_owned(), Limit { permits: 0, per: Duration::ZERO, burst: None });
        lock(&self.0).range((Included(first), Unbounded)).nth(1).is_some_and(|((other, _), _)| other == name)
    }

    pub fn close(&self) {
        lock(&self.0).clear();
    }
}

impl Budget {
    pub fn now(&self) -> Instant {
        self.clock.now() + self.time.skipped()
    }

    /// Decides without the cluster if possible.
    pub fn take_here(&self, waits: bool) -> Option<Result<(), Duration>> {
        self.here().take(self.now(), waits)
    }

    pub fn here(&self) -> MutexGuard<'_, Allowance> {
        lock(&self.here)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

const BUDGETS_KEPT: usize = 65_536;
