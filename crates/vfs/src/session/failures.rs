//! The failures that one connection must remember, as a pure value. `ffi/hooks.rs` reports the events, and runs the SQL
//! that they return.
//!
//! | Event | Statement has failed | Write is lost | Transaction (`transaction_tracker.rs`) |
//! |---|---|---|---|
//! | `FileFailed` | yes | yes | |
//! | `Reserved` | | no | |
//! | `TraceTakenBack` | | | is adopted |
//! | `Waited` | | | is forgotten if it is lost, and was adopted [`LOST_FOR`] ago |
//! | `Began` | | | follows `BEGIN`, `COMMIT`, `ROLLBACK` and savepoints |
//! | `Ended` | no | | gets a stand-in if the failure has ended it |
//!
//! An empty cell means no change.

use std::borrow::Cow;
use std::time::{Duration, Instant};

use super::transaction_tracker::TransactionTracker;

/// A lost transaction rejects writes for this long, the default of `hold_max`. rusqlite sends no `ROLLBACK` when SQLite
/// has no transaction, so a pool would otherwise lend a connection that never writes again.
const LOST_FOR: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug)]
pub(crate) enum Event<'a> {
    /// The main file or a temporary one has failed.
    FileFailed,
    /// The connection has taken the write lock.
    Reserved,
    /// The program had replaced the trace hook, so the tracker has missed the beginning of this transaction.
    TraceTakenBack(Instant),
    /// The time has reached this instant.
    Waited(Instant),
    /// A statement without rows begins. No other kind can begin or end a transaction.
    Began(&'a [u8]),
    /// A statement has ended. `is_open` says whether SQLite has a transaction.
    Ended { is_open: bool },
}

#[derive(Default)]
pub(crate) struct Failures {
    has_failed_statement: bool,
    has_lost_write: bool,
    adopted_at: Option<Instant>,
    transaction: TransactionTracker,
}

impl Failures {
    /// Returns the SQL that the connection must run now.
    pub fn on(&mut self, event: Event<'_>) -> Option<Cow<'static, str>> {
        match event {
            Event::FileFailed => (self.has_failed_statement, self.has_lost_write) = (true, true),
            Event::Reserved => self.has_lost_write = false,
            Event::TraceTakenBack(now) => {
                self.transaction.adopt();
                self.adopted_at = Some(now);
            }
            Event::Waited(now) => {
                if self.transaction.is_lost() && self.adopted_at.is_some_and(|at| now - at >= LOST_FOR) {
                    self.transaction = TransactionTracker::default();
                }
            }
            Event::Began(sql) => return self.transaction.before(sql).map(Cow::from),
            Event::Ended { is_open } => {
                return self.transaction.after(is_open, std::mem::take(&mut self.has_failed_statement)).map(Cow::from);
            }
        }
        None
    }

    /// Whether a file has failed the running statement.
    pub fn has_failed_statement(&self) -> bool {
        self.has_failed_statement
    }

    /// Whether a file has failed since the transaction began to write.
    pub fn has_lost_write(&self) -> bool {
        self.has_lost_write
    }

    pub fn transaction(&self) -> &TransactionTracker {
        &self.transaction
    }
}

#[cfg(test)]
mod tests {
    use super::Event::*;
    use super::*;

    const OPEN: Event<'_> = Ended { is_open: true };
    const CLOSED: Event<'_> = Ended { is_open: false };

    /// Each row has an event, its SQL, and then the flags: failed statement, lost write, stand-in, lost transaction.
    fn follow(rows: &[(Event<'_>, &str, &str)]) {
        let mut it = Failures::default();
        for (event, sql, flags) in rows {
            assert_eq!(it.on(*event).unwrap_or_default(), *sql, "{event:?}");
            let all =
                [it.has_failed_statement, it.has_lost_write, it.transaction.is_stand_in(), it.transaction.is_lost()];
            let set: String = "fwsl".chars().zip(all).filter_map(|(letter, is_set)| is_set.then_some(letter)).collect();
            assert_eq!(set, *flags, "{event:?}");
        }
    }

    #[test]
    fn a_failed_transaction_has_a_stand_in_until_the_program_ends_it() {
        follow(&[
            (Began(b"BEGIN"), "", ""),
            (OPEN, "", ""),
            (Began(b"SAVEPOINT a"), "", ""),
            (OPEN, "", ""),
            (FileFailed, "", "fw"),
            (CLOSED, "BEGIN;SAVEPOINT a;", "ws"),
            (Began(b"COMMIT"), "ROLLBACK", "ws"),
            (CLOSED, "", "w"),
            (Began(b"ROLLBACK"), "BEGIN", "w"),
            (CLOSED, "", "w"),
            (Reserved, "", ""),
        ]);
    }

    #[test]
    fn an_adopted_transaction_is_lost_for_a_limited_time() {
        let start = Instant::now();
        follow(&[
            (FileFailed, "", "fw"),
            (TraceTakenBack(start), "", "fw"),
            (CLOSED, "", "wl"),
            (Waited(start + LOST_FOR / 2), "", "wl"),
            (Waited(start + LOST_FOR), "", "w"),
        ]);
    }
}
