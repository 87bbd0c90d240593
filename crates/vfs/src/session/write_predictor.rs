//! Predicts from its first statement whether a transaction will write. SQLite says so only after it has begun to read.
//!
//! A predicted writer queues for the write lock before it reads. Any other transaction gets `BUSY` at its first write
//! if a commit has come in between. The predictor learns from earlier transactions with the same first statement. A
//! wrong prediction costs time or a `BUSY`, and never data.
//!
//! No prediction is right for a reader and a writer that begin with the same query. Waiting does less harm than
//! failing, so a query that has always led to a write counts as a writer.

use std::collections::HashMap;
use std::sync::Mutex;

use super::statement::{Statement, StatementKind};
use crate::base::lock;

/// Bounds the memory for a program that builds its SQL from values. Each table keeps up to twice as many statements.
const STATEMENTS_MAX: usize = 1_024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Prediction {
    Reader,
    /// The history is mixed or missing. The transaction waits for other writers only briefly.
    MayWrite,
    /// An unknown `INSERT`, `UPDATE` or `DELETE`. It may write a temporary table instead.
    NewChange,
    /// Such a statement that has written this database the last time.
    Change,
    /// A query whose last transactions have all written.
    QueryOfWriter,
}

/// Whether writes have ever followed the *early commit* of a statement, before its end. A write with `RETURNING` makes
/// that commit before its first row. See `session/writing.rs`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FollowUp {
    Nothing,
    /// The program has written between two rows, or a virtual table in SQLite's own commit.
    Writes,
}

/// The history of all connections to one database.
#[derive(Default)]
pub(crate) struct WritePredictor(Mutex<Tables>);

/// The tables are separate, so that a flood of plain queries cannot evict the writers. The keys are statement hashes.
#[derive(Default)]
struct Tables {
    /// One bit for each of the last eight transactions that the query has begun: whether it has written. The lowest bit
    /// is the latest.
    queries_with_writes: RecentMap<u8>,
    /// The queries that have begun a transaction without a write. The value is always 0.
    other_queries: RecentMap<u8>,
    /// Whether the statement itself has written this database.
    changes: RecentMap<bool>,
    follow_ups: RecentMap<FollowUp>,
}

impl WritePredictor {
    pub(super) fn predict(&self, first: Statement) -> Prediction {
        let tables = lock(&self.0);
        if first.kind == StatementKind::Query {
            return match tables.queries_with_writes.get(first.hash).unwrap_or(0) {
                // All of the last eight transactions have written.
                u8::MAX => Prediction::QueryOfWriter,
                // One of the last two transactions has written, or at least half of the last eight.
                runs if runs & 0b11 != 0 || runs.count_ones() >= 4 => Prediction::MayWrite,
                _ => Prediction::Reader,
            };
        }
        match (first.kind, tables.changes.get(first.hash)) {
            // The last run has not written this database, but perhaps a temporary table.
            (_, Some(false)) => Prediction::Reader,
            (StatementKind::Change, Some(true)) => Prediction::Change,
            (StatementKind::Change, None) => Prediction::NewChange,
            _ => Prediction::MayWrite,
        }
    }

    /// `writer` is the statement that has asked for the write lock, if any has.
    pub(super) fn learn(&self, first: Statement, writer: Option<Statement>) {
        let Tables { queries_with_writes, other_queries, changes, .. } = &mut *lock(&self.0);
        if first.kind != StatementKind::Query {
            changes.insert(first.hash, writer == Some(first));
        } else if let Some(runs) = queries_with_writes.get(first.hash) {
            queries_with_writes.insert(first.hash, runs << 1 | u8::from(writer.is_some()));
        } else if writer.is_some() && first.has_sql() {
            // A query that writes in its very first transaction counts as having always written.
            queries_with_writes.insert(first.hash, other_queries.get(first.hash).unwrap_or(u8::MAX) | 1);
        } else {
            other_queries.insert(first.hash, 0);
        }
    }

    pub(super) fn follow_up(&self, statement: Statement) -> Option<FollowUp> {
        lock(&self.0).follow_ups.get(statement.hash)
    }

    pub(super) fn learn_follow_up(&self, statement: Statement, follow_up: FollowUp) {
        let follow_ups = &mut lock(&self.0).follow_ups;
        follow_ups
            .insert(statement.hash, follow_ups.get(statement.hash).map_or(follow_up, |known| known.max(follow_up)));
    }
}

/// A bounded map of two generations, the newer one first. When that is full, the older one is dropped.
struct RecentMap<T>([HashMap<u64, T>; 2]);

impl<T> Default for RecentMap<T> {
    fn default() -> Self {
        RecentMap(Default::default())
    }
}

impl<T: Copy> RecentMap<T> {
    fn get(&self, hash: u64) -> Option<T> {
        self.0.iter().find_map(|half| half.get(&hash)).copied()
    }

    fn insert(&mut self, hash: u64, value: T) {
        if self.0[0].len() >= STATEMENTS_MAX {
            self.0[1] = std::mem::take(&mut self.0[0]);
        }
        self.0[0].insert(hash, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_counts_as_a_writer_while_its_last_transactions_have_all_written() {
        use Prediction::*;
        let query = |sql: &str| Statement::new(sql.as_bytes(), true, true);
        for (runs, expected) in [
            ("", Reader),
            ("w", QueryOfWriter),
            ("rw", MayWrite),
            ("wr", MayWrite),
            ("rwrr", Reader),
            ("rwwwwwwww", QueryOfWriter),
        ] {
            let predictor = WritePredictor::default();
            runs.chars().for_each(|run| predictor.learn(query("a"), (run == 'w').then(Statement::default)));
            (0..3 * STATEMENTS_MAX).for_each(|number| predictor.learn(query(&number.to_string()), None));
            assert_eq!(predictor.predict(query("a")), expected, "{runs}");
        }
    }
}
