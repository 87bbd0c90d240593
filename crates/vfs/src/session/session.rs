//! The database file of one SQLite connection.

use std::sync::Arc;
use std::time::Duration;

use slimcluster_pages::{Connection, Instant, Intent, Kind, LockTimes, PageError};

use super::forecast::Forecast;
use super::migrations::{Migrations, Step, TURN_MAX};
use super::page_file::PageFile;
use super::retry;
use super::statement::{Sort, Statement};
use crate::address::Reads;
use crate::replica::{Replica, block_on};
use crate::{Cause, Failure};

/// A writer waits this long even without a `busy_timeout`, which diesel does not set. The token takes time to arrive.
const WAIT_MIN: Duration = Duration::from_secs(5);
/// A query that only announces a write goes on as a reader after this time.
const WAIT_OF_A_QUERY: Duration = Duration::from_secs(1);
/// A program ends if a migration fails, so these wait longer: for the write lock, and for a majority.
const WAIT_OF_A_MIGRATION: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(50);
/// An import may wait for that of another copy, and may hold it up, for this time.
const IMPORT_MAX: Duration = Duration::from_secs(3_600);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    ReadOnly,
    ReadWrite,
    Import,
}

pub(crate) struct Session {
    pub replica: Arc<Replica>,
    reads: Reads,
    purpose: Purpose,
    file: PageFile,
    forecast: Forecast,
    transaction: Option<Transaction>,
    /// The last statement that got `BUSY`.
    refused: Option<Attempt>,
}

struct Transaction {
    first: Attempt,
    /// The first statement that has asked for the write lock.
    writer: Option<Statement>,
    /// The kind of the commit, while writes are allowed.
    kind: Option<Kind>,
    migration: Option<Step>,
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
            forecast: Default::default(),
            transaction: Default::default(),
            refused: Default::default(),
        }
    }

    pub fn is_reading(&self) -> bool {
        self.transaction.is_some()
    }

    pub fn is_writing(&self) -> bool {
        self.transaction.as_ref().is_some_and(|transaction| transaction.kind.is_some())
    }

    pub fn begin(&mut self, statement: Statement) -> Result<(), Failure> {
        Failure::take_from_thread();
        let refused = self.refused.take().filter(|refused| refused.statement == statement);
        let retried = refused.zip(retry::take_deferred_sleep());
        let retried = retried.map(|(attempt, sleep)| Attempt { granted: attempt.granted + sleep, ..attempt });
        let intent = self.intent(statement, retried.is_some());
        let replica = Arc::clone(&self.replica);
        let reads = self.reads;
        replica.background.block_on(async {
            let needs_cluster = reads != Reads::Local || statement.sort != Sort::Query;
            replica.started(if needs_cluster { Reads::Linearizable } else { reads }).await;
            if needs_cluster {
                Migrations::take_turn(&replica, statement).await.map_err(Failure::of)?;
            }
            let first = retried.unwrap_or_else(|| self.attempt(statement));
            let mut migration = Migrations::step(&replica, statement);
            let mut times = self.times(first, migration.is_some());
            if intent == Intent::MayWrite && statement.sort == Sort::Query {
                times.deadline = first.since + WAIT_OF_A_QUERY;
            }
            let begun = loop {
                match self.file.connection.begin(intent, times, replica.catch_up(reads)).await {
                    Err(PageError::Unavailable(_)) if migration.is_some() && may_wait(&replica, first).await => {}
                    begun => break begun,
                }
            };
            self.file.is_cache_outdated |= !begun.map_err(|error| self.refuse(first, error))?;
            migration.iter_mut().for_each(Step::count_time);
            self.file.start.set(Some(first.since));
            self.transaction = Some(Transaction { first, writer: None, kind: None, migration });
            Ok(())
        })
    }

    pub fn reserve(&mut self, statement: Statement) -> Result<(), Failure> {
        let transaction = self.transaction()?;
        let first =
            Some(transaction.first).filter(|first| first.statement == statement && transaction.writer.is_none());
        let is_migration = transaction.migration.is_some();
        transaction.writer.get_or_insert(statement);
        if self.purpose == Purpose::Import && self.bytes() > 0 {
            return Err(Failure::new(Cause::Busy, "another copy has filled the database"));
        }
        let attempt = first.unwrap_or_else(|| self.attempt(statement));
        let times = self.times(attempt, is_migration);
        block_on(self.file.connection.reserve(times)).map_err(|error| self.refuse(attempt, error))?;
        self.transaction()?.kind = Some(if self.purpose == Purpose::Import { Kind::Import } else { Kind::Ordinary });
        Ok(())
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

    pub fn write(&mut self, offset: u64, bytes: &[u8]) -> Result<(), Failure> {
        // Connections cache a schema by its cookie. If the commit were lost, the next schema would get the same one.
        if self.file.changes_schema(offset, bytes) {
            let Transaction { kind, migration, .. } = self.transaction()?;
            *kind = kind.map(|kind| if kind == Kind::Ordinary { Kind::Hidden } else { kind });
            migration.iter_mut().for_each(|step| step.is_progress = true);
        }
        self.file.write(offset, bytes)
    }

    pub fn truncate(&mut self, bytes: u64) -> Result<(), Failure> {
        self.file.connection.resize(bytes).map_err(Failure::of)
    }

    pub fn commit(&mut self, ignores_commit_error: bool) -> Result<(), Failure> {
        Failure::take_from_thread();
        let _long_retries = ignores_commit_error.then(|| self.replica.retry_for_long());
        let kind = self.transaction()?.kind.take().ok_or_else(without_lock)?;
        block_on(self.file.connection.commit(kind)).map_err(Failure::of)
    }

    /// The driver would ignore the failure of its commit, so its call will never return.
    pub fn give_up(&mut self) {
        self.end();
        self.replica.report_stuck();
    }

    /// Ends the writes. Reads may go on.
    pub fn stop_writing(&mut self) {
        if let Some(transaction) = self.transaction.as_mut().filter(|transaction| transaction.writer.is_some()) {
            transaction.kind = None;
            transaction.migration.iter_mut().for_each(Step::count_time);
            block_on(self.file.connection.roll_back());
        }
    }

    pub fn end(&mut self) {
        if let Some(transaction) = self.transaction.take() {
            self.forecast.learn(&self.replica.upgrades, transaction.first.statement, transaction.writer);
            self.file.start.set(None);
            block_on(self.file.connection.end());
        }
    }

    fn intent(&self, first: Statement, is_retry: bool) -> Intent {
        let intent = match self.purpose {
            Purpose::ReadOnly => Intent::Read,
            Purpose::Import => Intent::WriteSettled,
            // Only a writer gets `BUSY`.
            Purpose::ReadWrite if is_retry => Intent::Write,
            Purpose::ReadWrite => self.forecast.intent(&self.replica.upgrades, first),
        };
        if intent == Intent::Write && !self.replica.options.is_pipelined { Intent::WriteSettled } else { intent }
    }

    fn attempt(&self, statement: Statement) -> Attempt {
        Attempt { statement, since: self.replica.now(), granted: Duration::ZERO }
    }

    fn times(&self, Attempt { since, granted, .. }: Attempt, is_migration: bool) -> LockTimes {
        let (wait, hold) = match self.purpose {
            Purpose::Import => (IMPORT_MAX, IMPORT_MAX),
            _ if is_migration => (WAIT_OF_A_MIGRATION, TURN_MAX),
            _ => (WAIT_MIN, Duration::ZERO),
        };
        let hold_max = self.replica.options.hold_max.max(hold);
        let is_essential = is_migration || self.purpose == Purpose::Import;
        LockTimes { since, deadline: since + granted.max(wait), hold_max, is_essential }
    }

    fn refuse(&mut self, attempt: Attempt, error: PageError) -> Failure {
        if matches!(error, PageError::Busy | PageError::Outdated) {
            self.refused = Some(attempt);
            retry::expect_sleep();
        }
        Failure::of(error)
    }

    fn transaction(&mut self) -> Result<&mut Transaction, Failure> {
        self.transaction.as_mut().ok_or_else(without_lock)
    }
}

/// Pauses before the next attempt of a migration. Returns false if there is none.
async fn may_wait(replica: &Replica, attempt: Attempt) -> bool {
    tokio::time::sleep(PAUSE).await;
    replica.now().since(attempt.since) < WAIT_OF_A_MIGRATION && !replica.cluster().is_stopped()
}

fn without_lock() -> Failure {
    Failure::new(Cause::Refused, "SQLite writes without taking a lock: leave `PRAGMA locking_mode` at NORMAL")
}
