//! Rate limits. They need no half in the driver, because a process gets its permits by plain commands.
//!
//! * `rate_limit` is the handle. It asks the cluster when the permits of this process are spent.
//! * `state` has these permits, in one budget for each limit.

mod rate_limit;
mod state;

#[cfg(feature = "http")]
pub(crate) use rate_limit::NAME_BYTES_MAX;
pub use rate_limit::RateLimit;
#[cfg(feature = "http")]
pub(crate) use slimcluster_core::coordination::Limit;
pub(super) use state::Budgets;
pub use state::RateError;
