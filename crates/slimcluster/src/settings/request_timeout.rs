//! The request timeout: how long a submit or a read may take. It is fixed, except in a test cluster.

use std::fmt;
use std::time::Duration;

pub(crate) const REQUEST_TIMEOUT_DEFAULT: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub(crate) enum RequestTimeout {
    Fixed(Duration),
    /// A test cluster computes the timeout for each request; see `testing/timeouts.rs`.
    #[cfg(feature = "testing")]
    Varying(std::sync::Arc<dyn Fn() -> Duration + Send + Sync + std::panic::RefUnwindSafe>),
}

impl RequestTimeout {
    /// The timeout for a request that begins now.
    pub fn now(&self) -> Duration {
        match self {
            RequestTimeout::Fixed(timeout) => *timeout,
            #[cfg(feature = "testing")]
            RequestTimeout::Varying(timeout) => timeout(),
        }
    }
}

impl fmt::Debug for RequestTimeout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.now().fmt(f)
    }
}
