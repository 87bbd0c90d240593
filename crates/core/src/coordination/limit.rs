//! The parameters of a rate limit, and the name of its *budget*: the token bucket that the cluster keeps for it (see
//! `rates.rs`).

use std::time::Duration;

use super::rates::Permits;
use super::state::Coordination;

/// The shortest period, because one commit can take this long. A shorter period is multiplied up to it, and so are its
/// permits.
const PER_MIN: Duration = Duration::from_millis(10);
/// A longer period counts as this one.
const PER_MAX: Duration = Duration::from_secs(100 * 365 * 86_400);

/// A rate limit: `permits` in each period `per`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Limit {
    pub permits: u32,
    pub per: Duration,
    /// How many permits may be spent at the same time. `None`: all permits of one period.
    pub burst: Option<u32>,
}

impl Limit {
    /// The same rate, with a period between [`PER_MIN`] and [`PER_MAX`].
    pub(super) fn normalized(self) -> Self {
        // The factor that brings a short period up to `PER_MIN`. It is 1 for a period that is long enough.
        let factor = u32::try_from(PER_MIN.as_nanos().div_ceil(self.per.as_nanos().max(1))).unwrap_or(u32::MAX);
        let per = self.per.saturating_mul(factor).clamp(PER_MIN, PER_MAX);
        Limit { permits: self.permits.saturating_mul(factor).max(1), per, ..self }
    }

    /// The name of the budget. A budget is stored only as the time at which it will be full, and that time means
    /// nothing under other parameters. So the name contains the parameters.
    pub fn budget(&self, name: &str) -> String {
        format!("{name}\0{}/{}/{}", self.permits, self.per.as_nanos(), self.burst.unwrap_or(0))
    }

    /// Whether this limit should keep using a budget of release 0.1.1, whose name has no parameters. A name with a zero
    /// byte is excluded, because it could be that of a budget with parameters.
    pub fn continues_plain_budget(&self, name: &str, state: &Coordination) -> bool {
        !name.contains('\0') && state.has_budget(name) && !state.has_budget(&self.budget(name))
    }

    /// Whether the wait in `answer`, the cluster's reply to a request for permits, is possible under this limit: at
    /// most the time between two permits, plus 2 µs for rounding. If not, a limit with other parameters has used the
    /// same budget.
    pub fn explains(&self, answer: Permits) -> bool {
        let Limit { permits, per, .. } = self.normalized();
        answer.wait <= per / permits + Duration::from_micros(2)
    }
}
