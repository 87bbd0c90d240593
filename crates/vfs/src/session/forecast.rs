//! Predicts from its first statement whether a transaction will write. SQLite says so only after it has begun to read.
//!
//! A known writer needs no round between the nodes before its commit, and waits for its turn instead of getting `BUSY`.

use std::collections::HashMap;
use std::sync::Mutex;

use slimcluster_pages::Intent;

use super::statement::{Sort, Statement};
use crate::replica::lock;

/// A program that builds its SQL from values has no end of statements. A full table begins anew.
const STATEMENTS_MAX: usize = 1_024;
/// After this many transactions without a write, their first query no longer announces one.
const SCORE_MAX: u8 = 8;

/// Whether each statement of one connection has written this database. It may write a temporary table instead.
#[derive(Default)]
pub(super) struct Forecast(HashMap<u64, bool>);

/// The queries after which transactions of any connection mostly write.
#[derive(Default)]
pub(crate) struct Upgrades(Mutex<HashMap<u64, u8>>);

impl Forecast {
    pub fn intent(&self, upgrades: &Upgrades, first: Statement) -> Intent {
        match first.sort {
            Sort::Query if first.is_in_transaction && lock(&upgrades.0).contains_key(&first.hash) => Intent::MayWrite,
            Sort::Query => Intent::Read,
            Sort::Change | Sort::Other => match self.0.get(&first.hash) {
                Some(true) if first.sort == Sort::Change => Intent::Write,
                Some(true) | None => Intent::MayWrite,
                Some(false) => Intent::Read,
            },
        }
    }

    /// `writer` is the statement that has asked for the write lock, if any has.
    pub fn learn(&mut self, upgrades: &Upgrades, first: Statement, writer: Option<Statement>) {
        if first.sort != Sort::Query {
            insert(&mut self.0, first.hash, writer == Some(first));
        } else if first.is_in_transaction {
            let mut scores = lock(&upgrades.0);
            let score = scores.remove(&first.hash).unwrap_or(0);
            match if writer.is_some() { SCORE_MAX.min(score + 2) } else { score.saturating_sub(1) } {
                0 => {}
                score => insert(&mut scores, first.hash, score),
            }
        }
    }
}

fn insert<T>(table: &mut HashMap<u64, T>, hash: u64, value: T) {
    if table.len() >= STATEMENTS_MAX {
        table.clear();
    }
    table.insert(hash, value);
}
