//! The database file of one SQLite connection: its locks and its reads.

use std::sync::Arc;
use std::time::Duration;

use slimcluster_pages::{CachedBlock, Connection, Instant, Intent, Kind, LockTimes, PageError};

use super::forecast::Guess;
use super::migrations::{Migrations, Step};
use super::page_file::{Header, PageFile};
use super::same_schema::SameSchema;
use super::schema_watch::{self, SeenSchema};
use super::statement::{Sort, Statement};
use super::writing::Stage;
use super::{retry, temporary};
use crate::address::Reads;
use crate::replica::{Replica, block_on};
use crate::{Cause, Failure};

/// A writer waits this long even with a shorter `busy_timeout`. The token takes time to arrive.
pub(crate) const WAIT_MIN: Duration = Duration::from_secs(5);
/// A statement that may not write at all goes on as a reader after this time.
const WAIT_OF_A_READER: Duration = Duration::from_secs(1);
/// A supposed writer holds up others this long before its first write. So one wrong guess makes none of them fail.
const HOLD_WITHOUT_WRITE: Duration = Duration::from_secs(3);
/// A program ends if a migration fails, so these wait longer: for the write lock, and for a majority.
const WAIT_OF_A_MIGRATION: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(50);
/// An import may wait for that of another node, and may hold it up, for this time.
const IMPORT_MAX: Duration = Duration::from_secs(3_600);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    ReadOnly,
    ReadWrite,
    Import,
    /// A shell that may write. Its statements are new each time, so no forecast knows them.
    Operator {
        hold_max: Duration,
    },
}

pub(crate) struct Session {
    pub replica: Arc<Replica>,
    reads: Reads,
    pub purpose: Purpose,
    pub(super) file: PageFile,
    transaction: Option<Transaction>,
    pub(super) stage: Stage,
    /// The open transaction, if it belongs to a turn.
    pub(super) migration: Option<Step>,
    has_migrated: bool,
    pub(super) same_schema: Option<SameSchema>,
    /// The last statement that got `BUSY`.
    refused: Option<Attempt>,
}

struct Transaction {
    first: Attempt,
    /// The first statement that has asked for the write lock.
    writer: Option<Statement>,
}

#[derive(Clone, Copy)]
struct Attempt {
    statement: Statement,
    since: Instant,
    /// The time that SQLite's busy handler has granted so far.
    granted: Duration,
}

impl Session {
    pub fn new(replica: Arc<Replica>, reads: Reads, purpose: Purpose) -> Self {
        let file = PageFile::new(&replica);
        Session {
            replica,
            reads,
            purpose,
            file,
            stage: Stage::Reading,
            migration: None,
            has_migrated: false,
            same_schema: None,
            transaction: Default::default(),
            refused: Default::default(),
        }
    }

    pub fn is_reading(&self) -> bool {
        self.transaction.is_some()
    }

    /// `may_read_pending` is false for a statement whose answer could not be taken back.
    pub fn begin(&mut self, statement: Statement, may_read_pending: bool) -> Result<(), Failure> {
        Failure::take_from_thread();
        temporary::on_transaction(&self.replica);
        let retried = self.take_retry(statement);
        let intent = match self.intent(statement, retried.is_some()) {
            Intent::Write | Intent::WriteCaughtUp if !may_read_pending || !self.replica.options().is_pipelined => {
                Intent::WriteSettled
            }
            intent => intent,
        };
        let replica = Arc::clone(&self.replica);
        let first = replica.background.block_on(self.choose_version(statement, intent, retried));
        let first = first.and_then(|first| self.admit(statement).map(|()| first)).inspect_err(|_| {
            self.migration = None;
            block_on(self.file.connection.end());
        })?;
        self.migration.iter_mut().for_each(Step::on_reading);
        self.file.start.set(Some(first.since));
        self.transaction = Some(Transaction { first, writer: None });
        Ok(())
    }

    pub fn reserve(&mut self, statement: Statement) -> Result<(), Failure> {
        let transaction = self.transaction.as_mut().ok_or_else(without_lock)?;
        let first =
            Some(transaction.first).filter(|first| first.statement == statement && transaction.writer.is_none());
        transaction.writer.get_or_insert(statement);
        if self.purpose == Purpose::Import && self.bytes() > 0 {
            return Err(Failure::new(Cause::Busy, "another node has filled the database"));
        }
        self.migration.iter_mut().for_each(Step::on_writing);
        let attempt = first.unwrap_or_else(|| self.attempt(statement));
        let times = self.times(attempt);
        block_on(self.file.connection.reserve(times)).map_err(|error| self.refuse(attempt, error))?;
        self.stage = Stage::Writing(if self.purpose == Purpose::Import { Kind::Import } else { Kind::Ordinary });
        Ok(())
    }

    pub fn is_in_guessed_turn(&self) -> bool {
        self.purpose == Purpose::ReadWrite && self.migration.as_ref().is_some_and(|step| !step.is_exact())
    }

    /// A guessed migration may hold up other writers while its statements run. A pause between them gets only the usual
    /// time, because the program may have forgotten the transaction.
    pub fn on_migration_activity(&mut self, is_running: bool) {
        let (Some(step), Stage::Writing(_)) = (&self.migration, &self.stage) else { return };
        let usual = self.replica.options().hold_max;
        step.set_paused(!is_running);
        self.file.connection.allow_hold(if is_running { Duration::MAX } else { usual }, step.hold_max().max(usual));
    }

    /// Switches the check on. Fails if the connection has seen another schema than the present one.
    pub fn keep_schema(&mut self) -> Result<(), Failure> {
        let same_schema = self.same_schema.get_or_insert_default();
        let pages = &self.replica.pages;
        let reader = Connection::reader(Arc::clone(pages)).ok();
        let cookie = reader.as_ref().map(Header::of).transpose()?.map(|header| header.schema_cookie());
        let head = reader.as_ref().and_then(Connection::version);
        schema_watch::on_pragma(pages, head.zip(cookie).map(|(head, cookie)| SeenSchema { head, cookie }));
        // A node without a version has its own errors.
        cookie.map_or(Ok(()), |cookie| same_schema.check(cookie))
    }

    pub fn bytes(&self) -> u64 {
        self.file.connection.bytes()
    }

    /// Returns how many bytes lie within the file. The rest of `buffer` gets zeros.
    pub fn read(&mut self, offset: u64, buffer: &mut [u8]) -> Result<usize, Failure> {
        if !self.is_reading() {
            // SQLite looks at the page size when it opens a file, and again under its first lock.
            buffer.fill(0);
            let reader = Connection::reader(Arc::clone(&self.replica.pages));
            return Ok(reader.and_then(|reader| reader.read(offset, buffer)).unwrap_or(0));
        }
        self.file.read(offset, buffer)
    }

    pub fn lend(&mut self, number: u32) -> Option<Arc<CachedBlock>> {
        if self.is_writing() { None } else { self.file.lend(number) }
    }

    /// Fails like [`Session::stop_writing`].
    pub fn end(&mut self) -> Result<(), Failure> {
        let Some(transaction) = self.transaction.take() else { return Ok(()) };
        let stopped = self.stop_writing();
        self.replica.forecast.learn(transaction.first.statement, transaction.writer);
        self.file.start.set(None);
        self.migration = None;
        stopped.and(confirmed(block_on(self.file.connection.end())))
    }

    /// The earlier attempt, if SQLite's busy handler repeats this statement.
    fn take_retry(&mut self, statement: Statement) -> Option<Attempt> {
        let sleep = retry::take_deferred_sleep();
        let refused = self.refused.take()?;
        let sleep = sleep.filter(|_| refused.statement == statement);
        // The program may have waited for its own writer, so the query must not count as one forever.
        if sleep.is_none() && refused.statement.sort == Sort::Query {
            self.replica.forecast.learn(refused.statement, None);
        }
        Some(Attempt { granted: refused.granted + sleep?, ..refused })
    }

    fn intent(&self, first: Statement, is_retry: bool) -> Intent {
        match (self.purpose, self.replica.forecast.guess(first)) {
            (Purpose::ReadOnly, _) => Intent::Read,
            (Purpose::Import, _) => Intent::WriteSettled,
            (Purpose::Operator { .. }, _) if first.sort != Sort::Query => Intent::WriteSettled,
            (_, Guess::Change) if self.replica.shares_round(self.reads) => Intent::WriteCaughtUp,
            (_, Guess::Change) => Intent::Write,
            (_, Guess::NewChange) => Intent::WriteCaughtUp,
            (_, Guess::QueryOfWriter) if self.replica.requests.are_running() => Intent::WriteCaughtUp,
            (_, Guess::QueryOfWriter) => Intent::WriteSettled,
            // Only a writer gets `BUSY`.
            _ if is_retry => Intent::WriteSettled,
            (_, Guess::MayWrite) => Intent::MayWrite,
            (_, Guess::Reader) => Intent::Read,
        }
    }

    async fn choose_version(
        &mut self,
        statement: Statement,
        mut intent: Intent,
        retried: Option<Attempt>,
    ) -> Result<Attempt, Failure> {
        let replica = Arc::clone(&self.replica);
        let needs_cluster = self.reads != Reads::Local || statement.sort != Sort::Query;
        replica.started(if needs_cluster { Reads::Linearizable } else { self.reads }).await;
        if needs_cluster {
            Migrations::guess_turn(&replica, statement).await?;
        }
        let first = retried.unwrap_or_else(|| self.attempt(statement));
        self.migration = Migrations::step(&replica, statement, &mut self.has_migrated);
        // Older nodes write during a deployment. A migration that reads first would get `BUSY`, and end its program.
        // But its query on a second connection must not wait for its own writer.
        if intent == Intent::Read
            && self.purpose == Purpose::ReadWrite
            && statement.is_of_transaction
            && self.migration.as_ref().is_some_and(Step::is_exact)
            && !replica.pages.figures().is_lock_held
        {
            intent = Intent::WriteSettled;
        }
        let mut times = self.times(first);
        times.hold_max = times.hold_max.min(HOLD_WITHOUT_WRITE);
        if intent == Intent::MayWrite {
            times.deadline = first.since + WAIT_OF_A_READER;
        }
        loop {
            match self.file.connection.begin(intent, times, replica.catch_up_statement(self.reads)).await {
                Ok(is_cache_current) => {
                    self.file.is_cache_outdated |= !is_cache_current;
                    return Ok(first);
                }
                Err(PageError::Unavailable(_)) if self.migration.is_some() && may_wait(&replica, first).await => {}
                // This node can read, but not write. The guess may be wrong, and a write gets the same error later.
                Err(error) if self.can_only_read(&error) && !matches!(intent, Intent::Read | Intent::Write) => {
                    intent = Intent::Read;
                }
                Err(error) => return Err(self.refuse(first, error)),
            }
        }
    }

    fn can_only_read(&self, error: &PageError) -> bool {
        let is_own = matches!(error, PageError::Disk(_)) || *error == PageError::slow_copy();
        is_own || self.reads == Reads::Local && matches!(error, PageError::Unavailable(_))
    }

    fn admit(&mut self, first: Statement) -> Result<(), Failure> {
        let Some(same_schema) = &mut self.same_schema else { return Ok(()) };
        same_schema.admit(&self.replica, first, Header::of(&self.file.connection)?.schema_cookie())
    }

    fn attempt(&self, statement: Statement) -> Attempt {
        Attempt { statement, since: self.replica.now(), granted: Duration::ZERO }
    }

    fn times(&self, Attempt { since, granted, .. }: Attempt) -> LockTimes {
        let (wait, hold) = match (self.purpose, &self.migration) {
            (Purpose::Import, _) => (IMPORT_MAX, IMPORT_MAX),
            (Purpose::Operator { hold_max }, step) => {
                (WAIT_OF_A_MIGRATION, step.as_ref().map_or(hold_max, |step| step.hold_max().max(hold_max)))
            }
            // Other nodes probably have the same `hold_max`, and one of them may use it up.
            (_, Some(step)) => (
                self.replica.options().hold_max.saturating_mul(3).clamp(WAIT_OF_A_MIGRATION, IMPORT_MAX),
                step.hold_max(),
            ),
            _ => (WAIT_MIN, Duration::ZERO),
        };
        let hold_max = self.replica.options().hold_max.max(hold);
        let is_essential = self.migration.is_some() || self.purpose == Purpose::Import;
        LockTimes { since, deadline: since + granted.max(wait), hold_max, is_essential }
    }

    fn refuse(&mut self, attempt: Attempt, error: PageError) -> Failure {
        if matches!(error, PageError::Busy | PageError::Outdated) {
            self.refused = Some(attempt);
            retry::expect_sleep();
        }
        Failure::of(error)
    }
}

/// Pauses before the next attempt of a migration. Returns false if there is none.
async fn may_wait(replica: &Replica, attempt: Attempt) -> bool {
    tokio::time::sleep(PAUSE).await;
    replica.now().since(attempt.since) < WAIT_OF_A_MIGRATION && !replica.cluster().is_stopped()
}

pub(super) fn confirmed(do_reads_count: bool) -> Result<(), Failure> {
    let reason = "the statement has read a commit of this node that has then failed: run it again";
    if do_reads_count { Ok(()) } else { Err(Failure::new(Cause::Interrupted, reason)) }
}

pub(super) fn without_lock() -> Failure {
    Failure::new(Cause::Refused, "SQLite writes without taking a lock: leave `PRAGMA locking_mode` at NORMAL")
}
