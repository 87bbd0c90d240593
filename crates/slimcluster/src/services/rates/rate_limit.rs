//! [`RateLimit`], the application's handle of a cluster-wide rate limit.
//!
//! The token bucket (the *budget*) is in the replicated state. A process fetches permits from it in batches, and spends
//! them locally, so most calls need no round trip. Only one caller of a process fetches at a time.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use slimcluster_core::coordination::{Coordination, Limit, Permits, Reply};

use super::state::{Budget, RateError};
use crate::base::boxed::SyncBoxFuture;
use crate::base::excerpt::Excerpt;
use crate::cluster::Cluster;
use crate::error::{ReadError, Refused, SubmitError};
use crate::replicated::Replicated;

/// A limit for all nodes together: this many permits in each period. Clones are cheap.
#[derive(Clone)]
pub struct RateLimit {
    /// This handle does not keep the node running.
    cluster: Cluster,
    budget: Arc<Budget>,
}

/// # Rate limits
impl Cluster {
    /// Limits something for all nodes together: `permits` in each `per`. At most twice as many are spent in any such
    /// period, because a budget that was not used for a while is full. [`RateLimit::burst`] makes the limit strict.
    ///
    /// A busy node reserves several permits at a time. Reserved permits that the node has not spent expire after an
    /// eighth of the period or after one second, whichever is shorter. Without `burst`, nodes therefore spend permits
    /// slightly later than they reserve them. To compensate, an unused budget stores up to an eighth fewer than
    /// `permits`: 70 for a limit of 80 per second. The nodes may still exceed twice `permits` by a few if a Raft commit
    /// takes longer than an eighth of the period, or longer than 1 s.
    ///
    /// Limits share a budget if they have the same name and the same numbers (permits, period and burst).
    ///
    /// ```
    /// # use std::time::Duration;
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), slimcluster::BoxError> {
    /// # let test = slimcluster::testing::TestCluster::start(1, |_| async { Ok(()) }).await?;
    /// # let cluster = test.node(0).clone();
    /// let reminders = cluster.rate_limit("reminders/anna", 1, Duration::from_secs(3_600));
    /// reminders.acquire().await?; // waits for a permit
    /// assert!(!reminders.try_acquire().await?);
    /// # Ok(())
    /// # }
    /// ```
    pub fn rate_limit(&self, name: impl Into<String>, permits: u32, per: Duration) -> RateLimit {
        self.limit(name.into(), Limit { permits, per, burst: None })
    }

    pub(crate) fn limit(&self, name: String, limit: Limit) -> RateLimit {
        // A stopped node has dropped its budgets, and a long name must not take memory.
        let is_cached = !self.is_stopped() && name.len() <= NAME_BYTES_MAX;
        RateLimit { cluster: self.unowned(), budget: self.services().budgets.of(name, limit, is_cached, self.time()) }
    }
}

impl RateLimit {
    /// Returns a strict limit: at most `burst` permits are spent at once, and at most `permits + burst - 1` in any
    /// period. So with a burst of 1, no period has more than `permits`. The average is up to 6 % below the limit. It is
    /// lower still if a Raft commit takes more than a thirtieth of the period.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), slimcluster::BoxError> {
    /// # let test = slimcluster::testing::TestCluster::start(1, |_| async { Ok(()) }).await?;
    /// # let cluster = test.node(0).clone();
    /// // The partner allows at most 20 calls in any hour, and no two at once.
    /// let partner = cluster.rate_limit("partner-api", 20, Duration::from_secs(3_600)).burst(1);
    /// partner.acquire().await?;
    /// assert!(!partner.try_acquire().await?);
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn burst(self, burst: u32) -> RateLimit {
        let Budget { name, limit, .. } = &*self.budget;
        self.cluster.limit(name.clone(), Limit { burst: Some(burst), ..*limit })
    }

    /// Waits for a permit, and spends it.
    ///
    /// # Errors
    /// It is unknown whether a permit is left, for example because there is no leader. Decide whether to go on.
    ///
    /// # Cancel safety
    /// Dropping the future spends no permit.
    pub async fn acquire(&self) -> Result<(), RateError> {
        // `true`: this caller waits for its permit. That lets a strict limit reserve a later time slot for it.
        if self.budget.take_local(true) == Some(Ok(())) {
            return Ok(());
        }
        // Count this caller, so that a fetch asks for enough permits for all who wait.
        let _caller = CountedCaller::new(&self.budget.callers);
        while let Err(wait) = self.take_or_fetch(true).await? {
            self.cluster.time().sleep(wait).await;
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
        // `false`: this caller does not wait, so no later time slot is reserved for it.
        if let Some(known) = self.budget.take_local(false) {
            return Ok(known);
        }
        let _caller = CountedCaller::new(&self.budget.callers);
        self.take_or_fetch(false).await
    }
}

/// Counts a caller until it leaves, also if its future is dropped.
struct CountedCaller<'a>(&'a AtomicU32);

impl<'a> CountedCaller<'a> {
    fn new(callers: &'a AtomicU32) -> Self {
        callers.fetch_add(1, Ordering::Relaxed);
        CountedCaller(callers)
    }
}

impl Drop for CountedCaller<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl RateLimit {
    /// Spends a local permit, or else fetches permits from the cluster, unless another caller has just done so. The
    /// inner error is the time until the next permit. With `waits`, the caller will stay until it has one.
    async fn take_or_fetch(&self, waits: bool) -> Result<Result<(), Duration>, RateError> {
        let failures = self.budget.failures.load(Ordering::Relaxed);
        let mut last_failure = self.budget.fetching.lock().await;
        loop {
            // Another caller may have asked meanwhile.
            if let Some(known) = self.budget.take_local(waits) {
                return Ok(known);
            }
            // Share the failure of a fetch that ran meanwhile. Otherwise the callers would each wait for a leader, one
            // after the other.
            let has_failed_meanwhile = self.budget.failures.load(Ordering::Relaxed) > failures;
            if has_failed_meanwhile && let Some(error) = last_failure.as_ref() {
                return Err(error.clone());
            }
            // Fetched permits expire. Their lifetime counts from the request, because the reply may be delayed.
            let asked = self.budget.now();
            let permits = self.fetch_permits(waits).await.inspect_err(|error| {
                *last_failure = Some(error.clone());
                self.budget.failures.fetch_add(1, Ordering::Relaxed);
            })?;
            // Store the fetched permits, and try to spend one. `None` means that another fetch is needed.
            if let Some(known) = self.budget.local().answered(asked, self.budget.now(), permits, waits) {
                return Ok(known);
            }
        }
    }

    fn fetch_permits(&self, waits: bool) -> SyncBoxFuture<'_, Result<Permits, RateError>> {
        Box::pin(async move {
            let state = self.checked().map_err(|problem| RateError::Invalid { problem })?;
            // Asks the budget of this name for enough permits for all waiting callers.
            let submit = async |budget_name| {
                let callers = self.budget.callers.load(Ordering::Relaxed);
                let command = self.budget.local().question(budget_name, self.budget.now(), callers, waits);
                match state.submit(command).await {
                    Ok(Reply::Permits(permits)) => Ok(permits),
                    // The only other reply says that the cluster has too many budgets.
                    Ok(_) => Err(RateError::TooMany),
                    Err(SubmitError::NotCommitted(refused)) => Err(RateError::Refused(refused)),
                    Err(_) => Err(RateError::TimedOut),
                }
            };
            if self.budget.limit.burst.is_none() && self.continues_plain_budget(&state).await? {
                let permits = submit(self.budget.name.clone()).await?;
                // If the wait in the reply is impossible under this limit, a limit with other numbers shares that old
                // budget. Then use the budget that is named after this limit's numbers, below.
                if self.budget.limit.explains(permits) {
                    return Ok(permits);
                }
            }
            // `budget` derives the name of the replicated budget from this limit's name and numbers.
            submit(self.budget.limit.budget(&self.budget.name)).await
        })
    }

    /// Whether to keep using the *plain* budget of release 0.1.1, which is identified by its name alone. Later budgets
    /// are identified by name and numbers. The old one stays in use unless two limits of this process have its name.
    async fn continues_plain_budget(&self, state: &Replicated<Coordination>) -> Result<bool, RateError> {
        let continues = |state: &Coordination| self.budget.limit.continues_plain_budget(&self.budget.name, state);
        // The local read fails on a node that has not caught up since its start. A linearizable read waits for that.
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
        Ok(continues && !self.cluster.services().budgets.is_name_shared(&self.budget.name))
    }

    fn checked(&self) -> Result<Replicated<Coordination>, String> {
        let Limit { permits, per, burst } = self.budget.limit;
        if self.budget.name.is_empty() || self.budget.name.len() > NAME_BYTES_MAX {
            return Err(format!("the name {} must have 1 to {NAME_BYTES_MAX} bytes", Excerpt(&self.budget.name)));
        }
        if permits == 0 || per.is_zero() {
            return Err(format!("{permits} permits per {per:?}: give at least 1, and a period above zero"));
        }
        if burst == Some(0) {
            return Err("a burst of 0 allows nothing: give at least 1".to_owned());
        }
        self.cluster
            .coordination()
            .map_err(|_| "this node has no consensus: call .consensus(..) on the builder".to_owned())
    }
}

impl fmt::Debug for RateLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RateLimit").field("name", &self.budget.name).field("limit", &self.budget.limit).finish()
    }
}

pub(crate) const NAME_BYTES_MAX: usize = 512;
