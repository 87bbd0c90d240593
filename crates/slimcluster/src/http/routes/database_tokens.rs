//! Authorization for SQL over HTTP, and the API tokens that are limited to one database.
//!
//! Such a token is `SCOPE.NAME.IDENTITY.SIGNATURE`. The cluster key signs it, so no node stores it. `IDENTITY` tells
//! the database from any other with the same name. A copy from a backup has the same one, so the signature also covers
//! the id of the cluster: two clusters may share a key.

use std::sync::atomic::Ordering;

use axum::extract::Request;
use http::StatusCode;
use serde::{Deserialize, Serialize};
use slimcluster_seal::{Key, Scope};
use subtle::ConstantTimeEq as _;
use xxhash_rust::xxh3::xxh3_128;

use super::access::{Access, Denial, bearer};
use crate::Cluster;

/// The claims of a token for one database.
#[derive(Clone, Copy, Debug)]
pub struct DatabaseToken<'a> {
    /// The name.
    pub database: &'a str,
    /// Tells the database from any other with this name.
    pub identity: u64,
    /// Otherwise the token only reads.
    pub may_write: bool,
}

/// The rights of a request for SQL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SqlCaller {
    /// Otherwise the caller only reads.
    pub may_write: bool,
    /// The token is limited to the database with this identity.
    pub identity: Option<u64>,
    /// A hash that tells the token from other valid ones.
    pub token: u128,
}

impl<'a> DatabaseToken<'a> {
    /// Returns `None` if the cluster has no key.
    pub fn sign(self, cluster: &Cluster) -> Option<String> {
        let settings = cluster.shared().settings();
        settings.ring.keys().next().map(|key| self.signed_by(key, &settings.cluster_id))
    }

    /// Returns `None` unless an accepted key has signed `given`.
    pub(super) fn read(cluster: &Cluster, given: &'a str) -> Option<Self> {
        let mut parts = given.split('.');
        let may_write = parts.next()? == "write";
        let token = DatabaseToken { may_write, database: parts.next()?, identity: parts.next()?.parse().ok()? };
        let settings = cluster.shared().settings();
        let has_signed =
            |key| bool::from(token.signed_by(key, &settings.cluster_id).as_bytes().ct_eq(given.as_bytes()));
        settings.ring.keys().any(has_signed).then_some(token)
    }

    /// Users keep these tokens, so the text must never change.
    fn signed_by(self, key: &Key, cluster_id: &str) -> String {
        let claims = format!("{}.{}.{}", if self.may_write { "write" } else { "read" }, self.database, self.identity);
        format!("{claims}.{:032x}", key.sign(format!("database token {claims} in {cluster_id}").as_bytes()))
    }
}

impl SqlCaller {
    /// An error has the status, the value of `WWW-Authenticate`, and the text.
    pub fn of(
        cluster: &Cluster,
        request: &Request,
        database: &str,
    ) -> Result<Self, (StatusCode, Option<String>, String)> {
        SqlCaller::check(cluster, request, database).map_err(|denial| {
            cluster.tokens().refusals.fetch_add(1, Ordering::Relaxed);
            denial.explain()
        })
    }

    /// A valid token decides, also where the node would serve a client without one.
    fn check(cluster: &Cluster, request: &Request, database: &str) -> Result<Self, Denial> {
        let given = bearer(request).unwrap_or_default();
        let caller = |may_write, identity| Ok(SqlCaller { may_write, identity, token: xxh3_128(given.as_bytes()) });
        match cluster.tokens().scope_of(given) {
            Some(has @ Scope::Monitor) => Err(Denial::NarrowToken { has, needs: Scope::Read }),
            Some(scope) => caller(scope == Scope::Admin, None),
            None => match DatabaseToken::read(cluster, given) {
                Some(token) if token.database == database => caller(token.may_write, Some(token.identity)),
                Some(token) => Err(Denial::OnlyDatabase(token.database.to_owned())),
                None => Access::Clients.check(cluster, request).and(caller(true, None)),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_of_a_token_never_changes() {
        let token = DatabaseToken { database: "shop", identity: 7, may_write: true };
        assert_eq!(token.signed_by(&Key::new(&[1; 32]), "live"), "write.shop.7.abbbf2412fb550be3d8dd957cd91cab0");
    }

    #[test]
    fn clusters_with_one_key_have_different_tokens() {
        let (token, key) = (DatabaseToken { database: "shop", identity: 7, may_write: true }, Key::new(&[1; 32]));
        assert_ne!(token.signed_by(&key, "live"), token.signed_by(&key, "staging"));
    }
}
