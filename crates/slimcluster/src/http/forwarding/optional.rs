//! The fallback of an *optional* forwarding layer (`DelegateToLeader::optional`), for which forwarding only saves time.
//!
//! If the target node does not accept a request, the request runs on this node. The target is then skipped for a while,
//! as with a circuit breaker.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use http::HeaderValue;
use tokio::time::Instant;

use super::locator::Target;
use crate::log;

/// How long a target is skipped. Behind a firewall that drops packets, each attempt would cost a whole connect timeout.
const AVOIDED_FOR: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct LocalFallback {
    /// The last target that did not accept a request, as named in the header `slimcluster-to`, and when that was.
    avoided: Mutex<Option<(HeaderValue, Instant)>>,
}

impl LocalFallback {
    pub fn avoids(&self, target: &Target) -> bool {
        let avoided = self.avoided.lock().unwrap_or_else(PoisonError::into_inner);
        avoided.as_ref().is_some_and(|(addressee, at)| *addressee == target.addressee && at.elapsed() < AVOIDED_FOR)
    }

    pub fn on_refusal(&self, target: &Target, reason: &str) {
        if !self.avoids(target) {
            log!(INFO, "requests stay on this node for a while, which may be slower: {reason}");
            let refusal = (target.addressee.clone(), Instant::now());
            *self.avoided.lock().unwrap_or_else(PoisonError::into_inner) = Some(refusal);
        }
    }
}
