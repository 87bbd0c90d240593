//! Cluster-wide rate limits. Each is a token bucket (a *budget*) in the built-in state machine. A process fetches
//! permits from it with ordinary commands, so this service has no part in the event loop.
//!
//! * `rate_limit` is the handle. It asks the cluster when this process has spent its permits.
//! * `state` keeps the permits that this process has fetched.

mod rate_limit;
mod state;

#[cfg(feature = "http")]
pub(crate) use rate_limit::NAME_BYTES_MAX;
pub use rate_limit::RateLimit;
#[cfg(feature = "http")]
pub(crate) use slimcluster_core::coordination::Limit;
pub(super) use state::Budgets;
pub use state::RateError;
