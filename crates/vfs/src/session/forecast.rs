//! Predicts from its first statement whether a transaction will write. SQLite says so only after it has begun to read.
//!
//! A writer waits for its turn instead of getting `BUSY`. No guess is right for a reader and a writer that begin with
//! the same query. Waiting does less harm than failing, so a query that has always led to a write counts as a writer.

use std::collections::HashMap;
use std::sync::Mutex;

use super::statement::{Sort, Statement};
use crate::replica::lock;

/// A program that builds its SQL from values has no end of statements. A table keeps up to twice as many.
const STATEMENTS_MAX: usize = 1_024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Guess {
    Reader,
    /// It waits for other writers only briefly.
    MayWrite,
    /// An unknown `INSERT`, `UPDATE` or `DELETE`. It may write a temporary table instead.
    NewChange,
    Change,
    /// A query whose last transactions have all written.
    QueryOfWriter,
}

/// The most that has ever followed the early commit of a statement, before its end.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Sequel {
    Nothing,
    /// The program has written between two rows, or a virtual table in SQLite's own commit.
    Writes,
}

/// The experience of all connections to one database.
#[derive(Default)]
pub(crate) struct Forecast(Mutex<Tables>);

/// A flood of one sort must not push out the others.
#[derive(Default)]
struct Tables {
    /// One bit for each of the last eight transactions that the query has begun: whether it has written.
    queries_with_writes: Recent<u8>,
    other_queries: Recent<u8>,
    /// Whether the statement itself has written this database.
    changes: Recent<bool>,
    sequels: Recent<Sequel>,
}

impl Forecast {
    pub(super) fn guess(&self, first: Statement) -> Guess {
        let tables = lock(&self.0);
        if first.sort == Sort::Query {
            return match tables.queries_with_writes.get(first.hash).unwrap_or(0) {
                u8::MAX => Guess::QueryOfWriter,
                runs if runs & 0b11 != 0 || runs.count_ones() >= 4 => Guess::MayWrite,
                _ => Guess::Reader,
            };
        }
        match (first.sort, tables.changes.get(first.hash)) {
            (_, Some(false)) => Guess::Reader,
            (Sort::Change, Some(true)) => Guess::Change,
            (Sort::Change, None) => Guess::NewChange,
            _ => Guess::MayWrite,
        }
    }

    /// `writer` is the statement that has asked for the write lock, if any has.
    pub(super) fn learn(&self, first: Statement, writer: Option<Statement>) {
        let Tables { queries_with_writes, other_queries, changes, .. } = &mut *lock(&self.0);
        if first.sort != Sort::Query {
            changes.insert(first.hash, writer == Some(first));
        } else if let Some(runs) = queries_with_writes.get(first.hash) {
            queries_with_writes.insert(first.hash, runs << 1 | u8::from(writer.is_some()));
        } else if writer.is_some() && first != Statement::default() {
            queries_with_writes.insert(first.hash, other_queries.get(first.hash).unwrap_or(u8::MAX) | 1);
        } else {
            other_queries.insert(first.hash, 0);
        }
    }

    pub(super) fn sequel(&self, statement: Statement) -> Option<Sequel> {
        lock(&self.0).sequels.get(statement.hash)
    }

    pub(super) fn learn_sequel(&self, statement: Statement, sequel: Sequel) {
        let sequels = &mut lock(&self.0).sequels;
        sequels.insert(statement.hash, sequels.get(statement.hash).map_or(sequel, |known| known.max(sequel)));
    }
}

/// A map that forgets the entries that were not written for long. The newer half comes first.
struct Recent<T>([HashMap<u64, T>; 2]);

impl<T> Default for Recent<T> {
    fn default() -> Self {
        Recent(Default::default())
    }
}

impl<T: Copy> Recent<T> {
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
        use Guess::*;
        let query = |sql: &str| Statement::new(sql.as_bytes(), true, true);
        for (runs, expected) in [
            ("", Reader),
            ("w", QueryOfWriter),
            ("rw", MayWrite),
            ("wr", MayWrite),
            ("rwrr", Reader),
            ("rwwwwwwww", QueryOfWriter),
        ] {
            let forecast = Forecast::default();
            runs.chars().for_each(|run| forecast.learn(query("a"), (run == 'w').then(Statement::default)));
            (0..3 * STATEMENTS_MAX).for_each(|number| forecast.learn(query(&number.to_string()), None));
            assert_eq!(forecast.guess(query("a")), expected, "{runs}");
        }
    }
}
