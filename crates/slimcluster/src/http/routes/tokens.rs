//! The API tokens that give access to the routes under `/admin` and `/v1`. All routers of a node share this value.

use std::sync::Once;
use std::sync::atomic::{AtomicU64, Ordering};

use slimcluster_seal::{Key, Keyring};

pub(crate) struct Tokens {
    /// One API token for each accepted cluster key, of which there are several during a key rotation. Empty without a
    /// cluster key.
    pub(super) accepted: Vec<String>,
    /// How many requests were refused.
    pub(super) refusals: AtomicU64,
    /// Logs only once that a proxy on this host could let remote clients in without a token.
    pub(super) warning_about_proxies: Once,
}

impl Tokens {
    pub fn new(ring: &Keyring) -> Self {
        let accepted = ring.keys().map(Key::admin_token).collect();
        Tokens { accepted, refusals: AtomicU64::new(0), warning_about_proxies: Once::new() }
    }

    pub fn refused(&self) -> u64 {
        self.refusals.load(Ordering::Relaxed)
    }
}
