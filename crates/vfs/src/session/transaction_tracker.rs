//! Tracks a connection's transaction and savepoints, so that a failure cannot lead to half a transaction.
//!
//! A local file hardly ever fails a write, but a cluster does. SQLite then rolls the whole transaction back, while the
//! driver may believe that it has rolled back only a savepoint. Its later statements would commit one by one. So the
//! connection gets a *stand-in*: a new, empty transaction with the same savepoints. Its statements and its commit fail,
//! and its rollback works.
//!
//! `failures.rs` passes on each statement from SQLite's trace hook, and the SQL that this file returns. If the
//! program has set its own trace hook, the savepoints are unknown, and the driver may already have seen that SQLite has
//! no transaction. Such a transaction gets no stand-in, and is only *lost*: reads work, and writes fail until the
//! program ends it, or until a timeout.

use super::statement::without_comments;

/// The transaction of one connection, as its driver sees it.
#[derive(Default)]
pub(crate) struct TransactionTracker {
    state: TrackedState,
    /// `BEGIN` has opened the transaction. Otherwise the first savepoint has.
    has_begin: bool,
    /// The names as the program has written them.
    savepoints: Vec<String>,
    /// The running statement ends the transaction.
    is_closing: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum TrackedState {
    #[default]
    Closed,
    Open,
    /// The real transaction has failed, and a stand-in is open.
    StandIn,
    /// A transaction that was not tracked has just had a failure, which may have ended it.
    Adopted,
    /// That failure has ended it.
    Lost,
    /// The commit has failed. Before 0.9.1, sqlx counts the transaction as open until its `ROLLBACK` succeeds.
    FailedToCommit,
}

/// A statement that begins or ends a transaction or a savepoint.
enum TransactionControl<'a> {
    Begin,
    Commit,
    Rollback,
    Savepoint(&'a [u8]),
    Release(&'a [u8]),
    RollbackTo(&'a [u8]),
}

impl TransactionTracker {
    pub fn is_stand_in(&self) -> bool {
        self.state == TrackedState::StandIn
    }

    pub fn is_lost(&self) -> bool {
        self.state == TrackedState::Lost
    }

    /// Whether the running statement commits the transaction.
    pub fn is_committing(&self) -> bool {
        self.is_closing
    }

    pub fn is_rollback(sql: &[u8]) -> bool {
        matches!(TransactionControl::of(sql), Some(TransactionControl::Rollback))
    }

    /// Begins to track a transaction in its middle, after the trace hook was taken back from the program.
    pub fn adopt(&mut self) {
        *self = TransactionTracker { state: TrackedState::Adopted, has_begin: true, ..TransactionTracker::default() };
    }

    /// A statement begins. Returns the SQL that must run first.
    pub fn before(&mut self, sql: &[u8]) -> Option<&'static str> {
        match TransactionControl::of(sql)? {
            // SQLite refuses a nested `BEGIN`, so nothing changes.
            TransactionControl::Begin if self.state == TrackedState::Open => {}
            TransactionControl::Begin => {
                let before =
                    std::mem::replace(self, TransactionTracker { has_begin: true, ..TransactionTracker::default() });
                // The program begins anew, and its `BEGIN` would fail within the stand-in.
                return before.is_stand_in().then_some("ROLLBACK");
            }
            TransactionControl::Commit => return self.before_commit(),
            TransactionControl::Rollback => {
                // SQLite has no transaction in these states, so the `ROLLBACK` would fail without a `BEGIN`.
                return matches!(std::mem::take(self).state, TrackedState::FailedToCommit | TrackedState::Lost)
                    .then_some("BEGIN");
            }
            TransactionControl::Savepoint(name) => self.savepoints.push(String::from_utf8_lossy(name).into_owned()),
            TransactionControl::Release(name) => match self.position(name)? {
                // Releasing the savepoint that has opened the transaction commits it.
                0 if !self.has_begin => return self.before_commit(),
                position => self.savepoints.truncate(position),
            },
            TransactionControl::RollbackTo(name) => {
                // `ROLLBACK TO` keeps the named savepoint, and drops the later ones.
                self.savepoints.truncate(self.position(name)? + 1);
                // The program has rolled back to the very beginning, so a stand-in now equals the real transaction.
                if self.savepoints.len() == 1 && !self.has_begin {
                    self.state = TrackedState::Open;
                }
            }
        }
        None
    }

    /// A statement has ended. `is_open` says whether SQLite has a transaction. Returns the SQL that opens a stand-in,
    /// if one is required.
    pub fn after(&mut self, is_open: bool, has_failed: bool) -> Option<String> {
        // A stand-in counts as failed however it ends.
        let has_failed = has_failed || self.is_stand_in();
        let is_closing = std::mem::take(&mut self.is_closing);
        match self.state {
            TrackedState::StandIn if is_open => {}
            TrackedState::Adopted if !is_open => self.state = TrackedState::Lost,
            TrackedState::Lost if !is_closing => {}
            _ if is_open => self.state = TrackedState::Open,
            // SQLite has ended the transaction, although the program has not asked for that.
            TrackedState::Open | TrackedState::StandIn if has_failed && !is_closing => {
                self.state = TrackedState::StandIn;
                let begin = (self.has_begin || self.savepoints.is_empty()).then(|| "BEGIN;".to_owned());
                return Some(
                    begin.into_iter().chain(self.savepoints.iter().map(|it| format!("SAVEPOINT {it};"))).collect(),
                );
            }
            // The transaction is over. A failure is remembered, so that the driver's `ROLLBACK` can still succeed.
            state => {
                let state = if has_failed || state == TrackedState::FailedToCommit {
                    TrackedState::FailedToCommit
                } else {
                    TrackedState::Closed
                };
                *self = TransactionTracker { state, ..TransactionTracker::default() };
            }
        }
        None
    }

    /// Rolls a stand-in back first, so that the program's commit finds no transaction, and fails.
    fn before_commit(&mut self) -> Option<&'static str> {
        self.is_closing = true;
        (self.is_stand_in() || self.is_lost()).then_some("ROLLBACK")
    }

    fn position(&self, name: &[u8]) -> Option<usize> {
        let name = String::from_utf8_lossy(name);
        let quotes = ['"', '\'', '`', '[', ']'];
        self.savepoints.iter().rposition(|it| it.trim_matches(quotes).eq_ignore_ascii_case(name.trim_matches(quotes)))
    }
}

impl<'a> TransactionControl<'a> {
    /// SQLite has accepted the statement, so a name is its last word.
    fn of(sql: &'a [u8]) -> Option<Self> {
        let mut words = words(sql);
        let first = words.next()?;
        let is = |word: &str| first.eq_ignore_ascii_case(word.as_bytes());
        if is("begin") {
            Some(TransactionControl::Begin)
        } else if is("commit") || is("end") {
            Some(TransactionControl::Commit)
        } else if is("savepoint") {
            words.last().map(TransactionControl::Savepoint)
        } else if is("release") {
            words.last().map(TransactionControl::Release)
        } else if is("rollback") {
            let name = words.skip_while(|word| !word.eq_ignore_ascii_case(b"to")).last();
            Some(name.map_or(TransactionControl::Rollback, TransactionControl::RollbackTo))
        } else {
            None
        }
    }
}

/// Keywords and names, the latter with their quotes.
fn words(mut sql: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        sql = without_comments(sql);
        let length = match *sql.first()? {
            b'[' => sql.iter().position(|byte| *byte == b']')? + 1,
            // A doubled quote belongs to the name.
            quote @ (b'"' | b'\'' | b'`') => {
                let mut closing = (1..sql.len()).filter(|at| sql[*at] == quote).step_by(2);
                closing.find(|at| sql.get(at + 1) != Some(&quote))? + 1
            }
            _ => sql.iter().take_while(|it| it.is_ascii_alphanumeric() || b"_$".contains(it) || !it.is_ascii()).count(),
        };
        sql.split_off(..length).filter(|word| !word.is_empty())
    })
}
