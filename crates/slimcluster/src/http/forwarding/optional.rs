//! Forwarding that only saves time. A request runs on its own node whenever the other one does not take it.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use http::HeaderValue;
use tokio::time::Instant;

use super::locator::Target;
use crate::log;

/// A port behind a firewall costs each attempt the whole time for a connection.
const AVOIDED_FOR: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Optional {
    /// The last addressee that has not accepted a request, and when.
    avoided: Mutex<Option<(HeaderValue, Instant)>>,
}

impl Optional {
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
