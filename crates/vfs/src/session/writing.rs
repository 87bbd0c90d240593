//! The writes and the commit of one SQLite connection.
//!
//! Usually the writes stay private until SQLite commits, and [`Session::commit`] blocks until the log has decided.
//!
//! # Early commits
//!
//! In two cases, an error of SQLite's own commit would not reach the program: a write with `RETURNING` outside a
//! transaction (`ffi/early_commit.rs`), and a transaction with attached files (`ffi/two_files.rs`). The session then
//! commits *early*, before SQLite does. SQLite does not know that, and may write the same pages again. Equal pages are
//! skipped. Any difference becomes a *second commit*.
//!
//! ```text
//! Reading ─ reserve ─► Writing ─ commit_early ─► Committed ─ a page differs ─► Continuing
//!                         └─ it fails ─► Failed ◄─ no lock ─┘
//! ```
//!
//! SQLite's commit or rollback leads back to `Reading`. A commit in the state `Failed` returns that failure.

use slimcluster_pages::Kind;

use super::migrations::MigrationTransaction;
use super::page_file::Header;
use super::same_schema::SameSchema;
use super::session::{Session, without_lock};
use super::statement::{Statement, StatementKind};
use super::write_predictor::FollowUp;
use crate::replica::block_on;
use crate::{Cause, Failure};

/// In all states but the first, SQLite has a write transaction.
pub(super) enum WriteState {
    Reading,
    Writing(Kind),
    /// The early commit has succeeded, and SQLite has changed nothing since.
    Committed(CommittedEarly),
    /// The writes for a second commit are being collected.
    Continuing(CommittedEarly),
    /// The early commit has failed (`None`), or the second one could not get the write lock (`Some`).
    Failed(Option<CommittedEarly>, Failure),
}

/// An early commit that has succeeded.
#[derive(Clone, Copy)]
pub(super) struct CommittedEarly {
    statement: Statement,
    /// Whether further writes have followed it.
    follow_up: FollowUp,
    /// With `auto_vacuum`, SQLite's own commit will move pages. A loss of that second commit loses no row.
    will_vacuum: bool,
}

impl Session {
    pub fn is_writing(&self) -> bool {
        !matches!(self.write_state, WriteState::Reading)
    }

    /// Whether a failure can no longer lose a write of the program: the early commit has succeeded, and none has
    /// followed.
    pub fn has_committed_all(&mut self) -> bool {
        self.early().is_some_and(|early| early.follow_up == FollowUp::Nothing)
    }

    /// Turns a failure after an early commit into an unknown outcome. Any other cause would claim that nothing is
    /// committed, and the program could repeat the write.
    pub fn explain(&mut self, failure: Failure) -> Failure {
        match self.early() {
            Some(_) => {
                Failure::new(Cause::Unknown, format!("the statement has committed, but later writes fail: {failure}"))
            }
            None => failure,
        }
    }

    /// The program begins a statement that writes, perhaps within a transaction or between the rows of another one.
    pub fn on_write_statement(&mut self, statement: impl FnOnce() -> Statement) -> Result<(), Failure> {
        if let Some(migration) = &mut self.migration {
            // Recording a migration as done extends an inferred migration lock.
            migration.is_progress |= statement().records_migration();
        }
        let Some(&mut before) = self.early() else { return Ok(()) };
        // The program writes between the rows of that statement, so its later runs will not commit early.
        self.replica.predictor.learn_follow_up(before.statement, FollowUp::Writes);
        // SQLite asks for no lock, because it believes that it has one. So the write lock is taken here. `|_| false`
        // says that the early commit cannot have made this change already.
        let admitted = self.prepare_change(|_| false).map(drop);
        if let Some(early) = self.early() {
            // The program sees a refusal, so that write cannot be lost.
            early.follow_up = if admitted.is_ok() { FollowUp::Writes } else { before.follow_up };
        }
        admitted
    }

    pub fn write(&mut self, offset: u64, bytes: &[u8]) -> Result<(), Failure> {
        if !self.prepare_change(|session| session.file.has(offset, bytes))? {
            self.file.note_header(offset, bytes);
            return Ok(());
        }
        if self.file.changes_schema(offset, bytes) {
            // Connections cache a schema by its number, the *cookie*. If this commit were lost, the next schema would
            // get the same number. So the commit is hidden: no other transaction sees it while it is pending.
            if let WriteState::Writing(kind @ Kind::Ordinary) = &mut self.write_state {
                *kind = Kind::Hidden;
            }
            // A change of the schema extends the migration lock, and makes a pool replace this connection.
            self.migration.iter_mut().for_each(|migration| migration.is_progress = true);
            self.same_schema.iter_mut().for_each(SameSchema::on_own_change);
        }
        self.file.write(offset, bytes)
    }

    pub fn truncate(&mut self, bytes: u64) -> Result<(), Failure> {
        if !self.prepare_change(|session| session.bytes() == bytes)? {
            return Ok(());
        }
        self.file.connection.resize(bytes).map_err(Failure::of)
    }

    /// SQLite commits. This blocks until the log has decided. A connection with an open query keeps the write lock,
    /// because it cannot move to a newer version. `is_error_ignored` says that the driver would miss an error.
    pub fn commit(&mut self, is_error_ignored: bool, has_open_query: bool) -> Result<(), Failure> {
        // Forgets the failure of an earlier transaction on this thread.
        Failure::take_from_thread();
        // Such a failure could only be reported by hanging, so the command is retried for minutes instead of seconds.
        let _long_retries = (is_error_ignored && !self.has_committed_all()).then(|| self.replica.retry_for_long());
        match self.write_state {
            WriteState::Reading => return Err(without_lock()),
            WriteState::Failed(_, ref failure) => return Err(failure.clone()),
            WriteState::Writing(kind) => self.commit_pages(kind, has_open_query)?,
            WriteState::Committed(_) => {}
            // `write` does not record whether a second commit changes the schema. So that commit is always hidden.
            WriteState::Continuing(_) => self.commit_pages(Kind::Hidden, has_open_query)?,
        }
        // If the write lock was kept, the program may never write again. So other writers now wait only briefly.
        self.file.connection.shorten_hold();
        self.leave_write_state();
        Ok(())
    }

    /// Returns the page size of the database if this statement may commit before its first row, and otherwise `None`.
    pub fn may_commit_early(&self, statement: Statement) -> Option<u64> {
        // If the program has written between the rows of this statement before, those writes belong in the same commit.
        let is_alone = self.replica.predictor.follow_up(statement) != Some(FollowUp::Writes);
        let is_allowed =
            matches!(self.write_state, WriteState::Writing(_)) && statement.kind == StatementKind::Change && is_alone;
        let header = Header::of(&self.file.connection).ok()?;
        if is_allowed && header.is_unencrypted() { Some(header.page_bytes()) } else { None }
    }

    /// Commits the pages that are written so far.
    pub fn commit_early(&mut self, statement: Statement, has_open_query: bool) -> Result<(), Failure> {
        let WriteState::Writing(kind) = self.write_state else { return Err(without_lock()) };
        let mut commit = || {
            if self.file.connection.written() > 0 {
                // SQLite would truncate the file only in its own commit, which comes later.
                self.file.resize_as_in_header()?;
            }
            // A second commit must build directly on this one. So the write lock is kept unless none is expected.
            let has_no_follow_up = self.replica.predictor.follow_up(statement) == Some(FollowUp::Nothing);
            let will_vacuum = Header::of(&self.file.connection)?.will_vacuum();
            self.commit_pages(kind, has_open_query || !has_no_follow_up || will_vacuum).map(|()| will_vacuum)
        };
        let committed = commit();
        self.write_state = match committed.clone() {
            Ok(will_vacuum) => {
                WriteState::Committed(CommittedEarly { statement, follow_up: FollowUp::Nothing, will_vacuum })
            }
            Err(failure) => WriteState::Failed(None, failure),
        };
        committed.map(drop)
    }

    /// Drops the writes. Reads may go on, except after an early commit.
    ///
    /// Fails if the transaction has read a stale version or a lost commit, or has committed early.
    pub fn stop_writing(&mut self) -> Result<(), Failure> {
        match self.leave_write_state() {
            WriteState::Reading => Ok(()),
            WriteState::Writing(_) => self.roll_back(),
            WriteState::Committed(_) | WriteState::Continuing(_) | WriteState::Failed(..) => {
                // SQLite has rolled its cache back, but the early commit may have changed the file.
                self.file.is_cache_outdated = true;
                block_on(self.file.connection.end());
                // The check must be a part of the repeated write transaction, because a commit with an unknown outcome
                // can still be applied after a plain read.
                Err(Failure::new(
                    Cause::Unknown,
                    "the statement has committed before its first row, and then failed: check before you repeat it",
                ))
            }
        }
    }

    /// Prepares a change of the file. Returns false if `is_made` finds that the early commit has made it already. The
    /// first real change after an early commit takes the write lock again, for the second commit.
    fn prepare_change(&mut self, is_made: impl FnOnce(&Self) -> bool) -> Result<bool, Failure> {
        if let WriteState::Committed(early) = self.write_state {
            if is_made(self) {
                return Ok(false);
            }
            // Pages that `auto_vacuum` moves are no writes of the program, so they do not count as a follow-up.
            let early = if early.will_vacuum { early } else { CommittedEarly { follow_up: FollowUp::Writes, ..early } };
            self.write_state = match self.reserve(early.statement) {
                Ok(()) => WriteState::Continuing(early),
                Err(failure) => WriteState::Failed(Some(early), failure),
            };
        }
        if let WriteState::Failed(_, failure) = &self.write_state { Err(failure.clone()) } else { Ok(true) }
    }

    fn commit_pages(&mut self, kind: Kind, keeps_lock: bool) -> Result<(), Failure> {
        // The verdict proves the reads, and after an error they do not count.
        self.proof.may_be_stale = false;
        // A migration must not commit once this node has lost the explicit migration lock.
        self.migration.iter().try_for_each(MigrationTransaction::check_lock)?;
        block_on(self.file.connection.commit_and(kind, keeps_lock)).map_err(Failure::of)
    }

    /// Returns to `Reading`, and tells the predictor what has followed an early commit. Returns the old state.
    fn leave_write_state(&mut self) -> WriteState {
        if let Some(&mut CommittedEarly { statement, follow_up, .. }) = self.early() {
            self.replica.predictor.learn_follow_up(statement, follow_up);
        }
        std::mem::replace(&mut self.write_state, WriteState::Reading)
    }

    /// The early commit of this transaction, if it has succeeded.
    fn early(&mut self) -> Option<&mut CommittedEarly> {
        match &mut self.write_state {
            WriteState::Committed(early) | WriteState::Continuing(early) | WriteState::Failed(Some(early), _) => {
                Some(early)
            }
            _ => None,
        }
    }
}
