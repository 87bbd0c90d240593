//! The API tokens that give access to the routes of the library. All routers of a node share this value.

use std::sync::atomic::{AtomicU64, Ordering};

use slimcluster_seal::{Keyring, Scope};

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
        self.accepted.iter().find(|(token, _)| constant_time_eq(token, given)).map(|(_, scope)| *scope)
    }
}

/// Compares in constant time, so that an attacker cannot guess a token digit by digit.
fn constant_time_eq(token: &str, given: &str) -> bool {
    let differences = token.bytes().zip(given.bytes()).fold(0, |all, (a, b)| all | (a ^ b));
    token.len() == given.len() && std::hint::black_box(differences) == 0
}
