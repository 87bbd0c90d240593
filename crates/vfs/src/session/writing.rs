//! The writes and the commit of one SQLite connection.
//!
//! A commit may come *early*: before that of SQLite, where no error would reach the program. SQLite then writes the
//! same pages again. Any difference becomes a second commit.

use slimcluster_pages::Kind;

use super::forecast::Sequel;
use super::migrations::Step;
use super::page_file::Header;
use super::same_schema::SameSchema;
use super::session::{Session, confirmed, without_lock};
use super::statement::{Sort, Statement};
use crate::replica::block_on;
use crate::{Cause, Failure};

/// In all stages but the first, SQLite has a write transaction.
pub(super) enum Stage {
    Reading,
    Writing(Kind),
    Committed(Early),
    /// The second commit is under way.
    Continuing(Early),
    /// The early commit or the second one has failed.
    Failed(Option<Early>, Failure),
}

#[derive(Clone, Copy)]
pub(super) struct Early {
    statement: Statement,
    sequel: Sequel,
    /// SQLite's own commit will move pages. No row depends on that.
    will_vacuum: bool,
}

impl Session {
    pub fn is_writing(&self) -> bool {
        !matches!(self.stage, Stage::Reading)
    }

    /// Whether the cache of SQLite may differ from the file after a rollback.
    pub fn has_tried_early_commit(&self) -> bool {
        !matches!(self.stage, Stage::Reading | Stage::Writing(_))
    }

    /// Whether a failure can no longer lose a write of the program.
    pub fn has_committed_all(&mut self) -> bool {
        self.early().is_some_and(|early| early.sequel == Sequel::Nothing)
    }

    /// No failure after an early commit may claim that nothing is committed.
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
        if let Some(step) = &mut self.migration {
            step.is_progress |= statement().records_migration();
        }
        let Some(&mut before) = self.early() else { return Ok(()) };
        self.replica.forecast.learn_sequel(before.statement, Sequel::Writes);
        // SQLite asks for no lock, because it believes that it has one.
        let admitted = self.needs_change(|_| false).map(drop);
        if let Some(early) = self.early() {
            // The program sees a refusal, so that write cannot be lost.
            early.sequel = if admitted.is_ok() { Sequel::Writes } else { before.sequel };
        }
        admitted
    }

    pub fn write(&mut self, offset: u64, bytes: &[u8]) -> Result<(), Failure> {
        if !self.needs_change(|session| session.file.has(offset, bytes))? {
            self.file.note_header(offset, bytes);
            return Ok(());
        }
        if self.file.changes_schema(offset, bytes) {
            // Connections cache a schema by its cookie. If the commit were lost, the next schema would get the same.
            if let Stage::Writing(kind @ Kind::Ordinary) = &mut self.stage {
                *kind = Kind::Hidden;
            }
            self.migration.iter_mut().for_each(|step| step.is_progress = true);
            self.same_schema.iter_mut().for_each(SameSchema::on_own_change);
        }
        self.file.write(offset, bytes)
    }

    pub fn truncate(&mut self, bytes: u64) -> Result<(), Failure> {
        if !self.needs_change(|session| session.bytes() == bytes)? {
            return Ok(());
        }
        self.file.connection.resize(bytes).map_err(Failure::of)
    }

    /// SQLite commits. A connection with an open query keeps the write lock, because it cannot take a newer version.
    pub fn commit(&mut self, is_error_ignored: bool, has_open_query: bool) -> Result<(), Failure> {
        Failure::take_from_thread();
        let _long_retries = (is_error_ignored && !self.has_committed_all()).then(|| self.replica.retry_for_long());
        match self.stage {
            Stage::Reading => return Err(without_lock()),
            Stage::Failed(_, ref failure) => return Err(failure.clone()),
            Stage::Writing(kind) => self.commit_pages(kind, has_open_query)?,
            Stage::Committed(_) => {}
            Stage::Continuing(_) => self.commit_pages(Kind::Hidden, has_open_query)?,
        }
        self.file.connection.shorten_hold();
        self.leave_stage();
        Ok(())
    }

    /// The size of a page, if this statement may commit before its first row.
    pub fn may_commit_early(&self, statement: Statement) -> Option<u64> {
        // The writes between its rows belong into the same commit.
        let is_alone = self.replica.forecast.sequel(statement) != Some(Sequel::Writes);
        let is_allowed = matches!(self.stage, Stage::Writing(_)) && statement.sort == Sort::Change && is_alone;
        Header::of(&self.file.connection).ok().filter(|it| is_allowed && it.is_plain()).map(|it| it.page_bytes())
    }

    /// Commits the pages that are written so far.
    pub fn commit_early(&mut self, statement: Statement, has_open_query: bool) -> Result<(), Failure> {
        let Stage::Writing(kind) = self.stage else { return Err(without_lock()) };
        let mut commit = || {
            if self.file.connection.written() > 0 {
                self.file.resize_as_in_header()?;
            }
            // A second commit needs the version of the first.
            let has_no_sequel = self.replica.forecast.sequel(statement) == Some(Sequel::Nothing);
            let will_vacuum = Header::of(&self.file.connection)?.will_vacuum();
            self.commit_pages(kind, has_open_query || !has_no_sequel || will_vacuum).map(|()| will_vacuum)
        };
        let committed = commit();
        self.stage = match committed.clone() {
            Ok(will_vacuum) => Stage::Committed(Early { statement, sequel: Sequel::Nothing, will_vacuum }),
            Err(failure) => Stage::Failed(None, failure),
        };
        committed.map(drop)
    }

    /// Drops the writes. Reads may go on, except after an early commit.
    ///
    /// Fails if the transaction has read a commit that was then lost, or has committed early.
    pub fn stop_writing(&mut self) -> Result<(), Failure> {
        match self.leave_stage() {
            Stage::Reading => Ok(()),
            Stage::Writing(_) => confirmed(block_on(self.file.connection.roll_back())),
            Stage::Committed(_) | Stage::Continuing(_) | Stage::Failed(..) => {
                self.file.is_cache_outdated = true;
                block_on(self.file.connection.end());
                Err(Failure::new(Cause::Unknown, "the statement has committed before its first row, and then failed"))
            }
        }
    }

    /// Returns false if the early commit has made this change already.
    fn needs_change(&mut self, is_made: impl FnOnce(&Self) -> bool) -> Result<bool, Failure> {
        if let Stage::Committed(early) = self.stage {
            if is_made(self) {
                return Ok(false);
            }
            let early = if early.will_vacuum { early } else { Early { sequel: Sequel::Writes, ..early } };
            self.stage = match self.reserve(early.statement) {
                Ok(()) => Stage::Continuing(early),
                Err(failure) => Stage::Failed(Some(early), failure),
            };
        }
        if let Stage::Failed(_, failure) = &self.stage { Err(failure.clone()) } else { Ok(true) }
    }

    fn commit_pages(&mut self, kind: Kind, keeps_lock: bool) -> Result<(), Failure> {
        self.migration.iter().try_for_each(Step::check_turn)?;
        block_on(self.file.connection.commit_and(kind, keeps_lock)).map_err(Failure::of)
    }

    fn leave_stage(&mut self) -> Stage {
        if let Some(&mut Early { statement, sequel, .. }) = self.early() {
            self.replica.forecast.learn_sequel(statement, sequel);
        }
        std::mem::replace(&mut self.stage, Stage::Reading)
    }

    fn early(&mut self) -> Option<&mut Early> {
        match &mut self.stage {
            Stage::Committed(early) | Stage::Continuing(early) | Stage::Failed(Some(early), _) => Some(early),
            _ => None,
        }
    }
}
