//! Rate limits that all copies share.

use std::fmt;
use std::ops::Bound::{Included, Unbounded};
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use slimcluster_core::coordination::{Allowance, Coordination, Limit, Permits, Reply};

use crate::Cluster;
use crate::driver::Clock;
use crate::error::{ReadError, Refused, SubmitError};
use crate::excerpt::Excerpt;
use crate::replicated::Replicated;

/// A limit for all copies together: this many permits in each period. Clones are cheap.
#[derive(Clone)]
pub struct RateLimit {
    budget: Arc<Budget>,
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

/// The part of this process in a limit.
pub(crate) struct Budget {
    name: String,
    limit: Limit,
    cluster: Cluster,
    /// `None` on a node without consensus.
    state: Option<Replicated<Coordination>>,
    here: Mutex<Allowance>,
    clock: Clock,
    /// Only one caller asks the cluster at a time. This keeps the last failure.
    asking: tokio::sync::Mutex<Option<RateError>>,
    failures: AtomicU64,
    /// The callers that have no answer yet.
    callers: AtomicU32,
}

impl Cluster {
    /// Limits something for all copies together: `permits` in each `per`. At most twice as many are spent in any such
    /// period, because a budget that was not used for a while is full. [`RateLimit::burst`] makes the limit strict.
    ///
    /// Limits share a budget if they have the same name and the same numbers.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use slimcluster::prelude::*;
    /// # async fn call_partner() {}
    /// # async fn example(cluster: Cluster) -> Result<(), slimcluster::BoxError> {
    /// cluster.rate_limit("partner-api", 100, Duration::from_secs(1)).acquire().await?; // waits for a permit
    /// call_partner().await;
    /// # Ok(())
    /// # }
    /// ```
    pub fn rate_limit(&self, name: impl Into<String>, permits: u32, per: Duration) -> RateLimit {
        self.limit(name.into(), Limit { permits, per, burst: None })
    }

    pub(crate) fn limit(&self, name: String, limit: Limit) -> RateLimit {
        let key = (name, limit);
        let mut budgets = self.shared().budgets.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = budgets.get(&key) {
            return RateLimit { budget: Arc::clone(known) };
        }
        if budgets.len() >= BUDGETS_KEPT {
            // An unused budget only forgets a few permits.
            budgets.retain(|_, budget| Arc::strong_count(budget) > 1);
        }
        let clock = Clock::start();
        let cluster = Cluster::unowned(Arc::clone(self.shared()));
        let budget = Arc::new(Budget {
            name: key.0.clone(),
            limit,
            state: cluster.coordination().ok(),
            cluster,
            here: Mutex::new(Allowance::new(limit, clock.now())),
            clock,
            asking: tokio::sync::Mutex::default(),
            failures: AtomicU64::new(0),
            callers: AtomicU32::new(0),
        });
        // A stopped node must not refer to itself, or it would stay in memory.
        if !self.is_stopped() && key.0.len() <= NAME_BYTES_MAX {
            budgets.insert(key, Arc::clone(&budget));
        }
        RateLimit { budget }
    }
}

impl RateLimit {
    /// Returns a strict limit: at most `burst` permits are spent at once, and at most `permits + burst - 1` in any
    /// period. So with a burst of 1, no period has more than `permits`. The average is up to 6 % below the limit.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # async fn example(cluster: slimcluster::Cluster) -> Result<(), slimcluster::BoxError> {
    /// // The partner allows at most 20 calls in any second.
    /// cluster.rate_limit("partner-api", 20, Duration::from_secs(1)).burst(1).acquire().await?;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn burst(self, burst: u32) -> RateLimit {
        let Budget { name, limit, cluster, .. } = &*self.budget;
        cluster.limit(name.clone(), Limit { burst: Some(burst), ..*limit })
    }

    /// Waits for a permit, and spends it.
    ///
    /// # Errors
    /// It is unknown whether a permit is left, for example because there is no leader. Decide whether to go on.
    pub async fn acquire(&self) -> Result<(), RateError> {
        if self.budget.take_here(true) == Some(Ok(())) {
            return Ok(());
        }
        let _caller = Caller::new(&self.budget.callers);
        while let Err(wait) = self.budget.take(true).await? {
            tokio::time::sleep(wait).await;
        }
        Ok(())
    }

    /// Spends a permit if one is left. Otherwise returns false.
    ///
    /// # Errors
    /// Like [`RateLimit::acquire`].
    pub async fn try_acquire(&self) -> Result<bool, RateError> {
        Ok(self.take().await?.is_ok())
    }

    /// Like [`RateLimit::try_acquire`]. The inner error is the time until the next permit.
    pub(crate) async fn take(&self) -> Result<Result<(), Duration>, RateError> {
        if let Some(known) = self.budget.take_here(false) {
            return Ok(known);
        }
        let _caller = Caller::new(&self.budget.callers);
        self.budget.take(false).await
    }
}

/// Counts a caller until it leaves, also if its future is dropped.
struct Caller<'a>(&'a AtomicU32);

impl<'a> Caller<'a> {
    fn new(callers: &'a AtomicU32) -> Self {
        callers.fetch_add(1, Ordering::Relaxed);
        Caller(callers)
    }
}

impl Drop for Caller<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Budget {
    async fn take(&self, waits: bool) -> Result<Result<(), Duration>, RateError> {
        let failures = self.failures.load(Ordering::Relaxed);
        let mut last_failure = self.asking.lock().await;
        loop {
            // Another caller may have asked meanwhile.
            if let Some(known) = self.take_here(waits) {
                return Ok(known);
            }
            // Otherwise the callers would each wait for a leader, one after the other.
            if let Some(error) = last_failure.as_ref().filter(|_| self.failures.load(Ordering::Relaxed) > failures) {
                return Err(error.clone());
            }
            let asked = self.clock.now();
            let permits = self.ask(waits).await.inspect_err(|error| {
                *last_failure = Some(error.clone());
                self.failures.fetch_add(1, Ordering::Relaxed);
            })?;
            if let Some(known) = self.here().answered(asked, self.clock.now(), permits, waits) {
                return Ok(known);
            }
        }
    }

    /// Decides without the cluster if possible.
    fn take_here(&self, waits: bool) -> Option<Result<(), Duration>> {
        self.here().take(self.clock.now(), waits)
    }

    async fn ask(&self, waits: bool) -> Result<Permits, RateError> {
        let state = self.checked().map_err(|problem| RateError::Invalid { problem })?;
        let submit = async |rate| {
            let callers = self.callers.load(Ordering::Relaxed);
            let question = self.here().question(rate, self.clock.now(), callers, waits);
            match state.submit(question).await {
                Ok(Reply::Permits(permits)) => Ok(permits),
                Ok(_) => Err(RateError::TooMany),
                Err(SubmitError::NotCommitted(refused)) => Err(RateError::Refused(refused)),
                Err(_) => Err(RateError::TimedOut),
            }
        };
        if self.limit.burst.is_none() && self.continues_plain_budget(state).await? {
            let permits = submit(self.name.clone()).await?;
            if self.limit.explains(permits) {
                return Ok(permits);
            }
        }
        submit(self.limit.budget(&self.name)).await
    }

    /// Release 4a616ad0 has one budget for each name. It stays in force unless two limits here have that name.
    async fn continues_plain_budget(&self, state: &Replicated<Coordination>) -> Result<bool, RateError> {
        let continues = |state: &Coordination| self.limit.continues_plain_budget(&self.name, state);
        let continues = match state.read_local(continues) {
            Ok(continues) => continues,
            Err(_) => state.read(continues).await.map_err(|error| match error {
                ReadError::NoLeader { reason } => RateError::Refused(Refused::NoLeader { reason }),
                ReadError::Overloaded => RateError::Refused(Refused::Overloaded),
                ReadError::ShuttingDown => RateError::Refused(Refused::ShuttingDown),
                ReadError::Failed { reason } => RateError::Refused(Refused::Failed { reason }),
                _ => RateError::TimedOut,
            })?,
        };
        Ok(continues && !self.has_namesake())
    }

    fn has_namesake(&self) -> bool {
        let budgets = self.cluster.shared().budgets.lock().unwrap_or_else(PoisonError::into_inner);
        let first = (self.name.clone(), Limit { permits: 0, per: Duration::ZERO, burst: None });
        budgets.range((Included(first), Unbounded)).nth(1).is_some_and(|((name, _), _)| *name == self.name)
    }

    fn checked(&self) -> Result<&Replicated<Coordination>, String> {
        let Limit { permits, per, burst } = self.limit;
        if self.name.is_empty() || self.name.len() > NAME_BYTES_MAX {
            return Err(format!("the name {} must have 1 to {NAME_BYTES_MAX} bytes", Excerpt(&self.name)));
        }
        if permits == 0 || per.is_zero() {
            return Err(format!("{permits} permits per {per:?}: give at least 1, and a period above zero"));
        }
        if burst == Some(0) {
            return Err("a burst of 0 allows nothing: give at least 1".to_owned());
        }
        self.state.as_ref().ok_or_else(|| "this node has no consensus: call .consensus(..) on the builder".to_owned())
    }

    fn here(&self) -> std::sync::MutexGuard<'_, Allowance> {
        self.here.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for RateLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RateLimit").field("name", &self.budget.name).field("limit", &self.budget.limit).finish()
    }
}

pub(crate) const NAME_BYTES_MAX: usize = 512;
const BUDGETS_KEPT: usize = 65_536;
