//! `PRAGMA slimcluster_same_schema`: a connection that must not meet another schema than its first one.
//!
//! sqlx keeps the columns of a statement, although SQLite compiles it again. After a new column, its worker panics,
//! and the program gets no rows and no error.

use super::statement::Statement;
use crate::{Cause, Failure};

#[derive(Default)]
pub(super) struct SameSchema {
    /// The number of the schema, from the first transaction on.
    cookie: Option<u32>,
    has_changed_it: bool,
}

impl SameSchema {
    /// Fails if the pool should replace the connection.
    pub fn check(&self, cookie: u32) -> Result<(), Failure> {
        if self.has_changed_it || self.cookie.is_some_and(|known| known != cookie) { Err(changed()) } else { Ok(()) }
    }

    pub fn admit(&mut self, first: Statement, cookie: u32) -> Result<(), Failure> {
        // The later statements of a transaction take no lock, so they cannot be refused.
        let is_at_risk = first.has_star || first.is_of_transaction;
        if *self.cookie.get_or_insert(cookie) != cookie && is_at_risk { Err(changed()) } else { Ok(()) }
    }

    /// The migrations on this connection must go on.
    pub fn on_own_change(&mut self) {
        *self = SameSchema { cookie: None, has_changed_it: true };
    }
}

fn changed() -> Failure {
    Failure::new(Cause::Interrupted, "the schema has changed since this connection was opened: take a new connection")
}
