//! The API tokens that give access to the routes of the library. All routers of a node share this value.

use std::sync::atomic::{AtomicU64, Ordering};

use slimcluster_seal::{Keyring, Scope};
use subtle::ConstantTimeEq as _;

pub(crate) struct Tokens {
    /// The tokens of each accepted cluster key, of which there are several during a key rotation. Empty without a
    /// cluster key.
    accepted: Vec<(String, Scope)>,
    /// How many requests were refused.
    pub(super) refusals: AtomicU64,
}

impl Tokens {
    pub fn new(ring: &Keyring) -> Self {
        // Most requests have the widest scope, so it comes first.
        let scopes = Scope::ALL.into_iter().rev();
        let accepted = scopes.flat_map(|scope| ring.keys().map(move |key| (key.token(scope), scope))).collect();
        Tokens { accepted, refusals: AtomicU64::new(0) }
    }

    pub fn refused(&self) -> u64 {
        self.refusals.load(Ordering::Relaxed)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.accepted.is_empty()
    }

    /// `None` if `given` is no token of this cluster.
    pub(super) fn scope_of(&self, given: &str) -> Option<Scope> {
        // The time must not tell how many digits are right.
        self.accepted.iter().find(|(token, _)| token.as_bytes().ct_eq(given.as_bytes()).into()).map(|(_, scope)| *scope)
    }
}
