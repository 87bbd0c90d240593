//! The database file of one SQLite connection: the beginning and the end of its transactions, its locks and its reads.
//!
//! SQLite first takes a read lock, and asks for the write lock only at its first write. By then, another commit may
//! have outdated its version, which gives `SQLITE_BUSY`. So [`Session::begin`] predicts whether the transaction will
//! write, and lets a probable writer queue for the write lock before it reads. `session/writing.rs` has the writes and
//! the commit.
//!
//! A *pending* commit is one of this node that the log has not decided yet. `session/proof.rs` says who may read it. A
//! migration is *explicit* within `DatabaseFile::migrate`, and *inferred* if only its statements look like one.

use std::sync::Arc;
use std::time::Duration;

use slimcluster_pages::{CachedBlock, Connection, Instant, Intent, Kind, LockTimes, PageError};

use super::migrations::{MigrationTransaction, Migrations};
use super::page_file::{Header, PageFile};
use super::preload::Preload;
use super::proof::Proof;
use super::same_schema::SameSchema;
use super::schema_watch::{self, SeenSchema};
use super::statement::{Statement, StatementKind};
use super::write_predictor::Prediction;
use super::writing::WriteState;
use super::{busy_handler, temporary};
use crate::base::address::{Access, Reads, Scheme};
use crate::mutants::mutant;
use crate::replica::{Replica, Request, SharedRound, block_on};
use crate::{Cause, Failure};

/// A writer waits this long even with a shorter `busy_timeout`. The write token takes time to arrive.
pub(crate) const WAIT_MIN: Duration = Duration::from_secs(5);
/// A statement that may not write at all goes on as a reader after this time.
const SPECULATIVE_WAIT_MAX: Duration = Duration::from_secs(1);
/// A predicted writer holds up others at most this long before its first write. That is less than `WAIT_MIN`, so one
/// wrong prediction makes none of them fail.
const HOLD_WITHOUT_WRITE: Duration = Duration::from_secs(3);
/// A program ends if a migration fails, so these wait longer: for the write lock, and for a majority.
const MIGRATION_WAIT: Duration = Duration::from_secs(30);
/// The backoff between two attempts of a migration.
const PAUSE: Duration = Duration::from_millis(50);
/// An import may wait for that of another node, and may hold it up, for this time.
const IMPORT_MAX: Duration = Duration::from_secs(3_600);

/// The use of a connection. It decides how long a writer waits, and how long it may hold up others.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    ReadOnly,
    ReadWrite,
    /// It copies an existing file into the empty database.
    Import,
    /// It copies an existing file over the database.
    Replace,
    /// A `slimcluster sql` shell that may write. Its statements are new each time, so the predictor does not know them.
    Operator {
        hold_max: Duration,
    },
}

/// The statement that asks for a lock.
pub(crate) struct LockRequester {
    pub statement: Statement,
    /// The innermost request of the connection, which may be that of another database.
    pub request: Option<Arc<Request>>,
    /// Its result can still become an error after SQLite has computed it. Otherwise it reads only proved data.
    pub has_veto: bool,
}

pub(crate) struct Session {
    pub replica: Arc<Replica>,
    pub access: Access,
    pub purpose: Purpose,
    pub(super) file: PageFile,
    transaction: Option<Transaction>,
    pub(super) write_state: WriteState,
    pub(super) proof: Proof,
    /// Set if the open transaction belongs to the migrations that this node runs under the migration lock.
    pub(super) migration: Option<MigrationTransaction>,
    /// This connection has changed the schema or used the record of migrations, under the migration lock.
    has_migrated: bool,
    /// Set for sqlx, and after `PRAGMA slimcluster_same_schema`.
    pub(super) same_schema: Option<SameSchema>,
    /// The last statement that got `BUSY`.
    refused: Option<Attempt>,
}

struct Transaction {
    /// The statement that has begun the transaction.
    first: Attempt,
    /// The first statement that has asked for the write lock.
    writer: Option<Statement>,
    /// Why its writes have failed. An open query may still keep the read lock.
    failure: Option<Failure>,
}

/// A statement's wait for a lock. It lasts across the retries of SQLite's busy handler, and keeps its place in the
/// queue.
#[derive(Clone, Copy)]
struct Attempt {
    statement: Statement,
    since: Instant,
    /// The time that SQLite's busy handler has granted so far.
    granted: Duration,
}

impl Session {
    pub fn new(replica: Arc<Replica>, access: Access, purpose: Purpose) -> Self {
        let file = PageFile::new(&replica);
        Session {
            replica,
            access,
            proof: Proof::default(),
            purpose,
            file,
            write_state: WriteState::Reading,
            migration: None,
            has_migrated: false,
            same_schema: (access.scheme == Scheme::Sqlx).then(SameSchema::default),
            transaction: Default::default(),
            refused: Default::default(),
        }
    }

    /// Whether SQLite holds at least its read lock.
    pub fn is_reading(&self) -> bool {
        self.transaction.is_some()
    }

    /// SQLite takes its read lock: chooses the version to read.
    pub fn begin(&mut self, requester: &LockRequester) -> Result<(), Failure> {
        let statement = requester.statement;
        // Forgets the failure of an earlier transaction on this thread.
        Failure::take_from_thread();
        // SQLite opens temporary files without naming a connection, so they go to the database that the thread used
        // last.
        temporary::on_transaction(&self.replica);
        // A retry after `BUSY` continues the earlier wait, and keeps its place in the queue for the write lock.
        let retried = self.take_retry(statement);
        let replica = Arc::clone(&self.replica);
        let request = requester.request.as_ref().and_then(|request| request.of(&replica));
        let intent = self.intent(requester, request.is_some(), retried.is_some());
        let first = replica.background.block_on(self.choose_version(statement, intent, request.as_deref(), retried));
        self.proof.request = if statement.is_of_transaction { request } else { None };
        // The request may have ended during the wait for the lock.
        let first = first.and_then(|first| self.check_request(requester.request.as_ref()).map(|()| first));
        let first = first.and_then(|first| self.check_schema(requester).map(|()| first)).inspect_err(|_| {
            self.proof = Proof::default();
            self.migration = None;
            block_on(self.file.connection.end());
        })?;
        // A transaction that only reads does not keep an inferred migration lock from ending.
        self.migration.iter_mut().for_each(MigrationTransaction::on_reading);
        // For the metric of the oldest open transaction.
        self.file.start.set(Some(first.since));
        self.transaction = Some(Transaction { first, writer: None, failure: None });
        Ok(())
    }

    /// SQLite takes its write lock. Fails with `BUSY` if another commit has come since the transaction began.
    pub fn reserve(&mut self, statement: Statement) -> Result<(), Failure> {
        let transaction = self.transaction.as_mut().ok_or_else(without_lock)?;
        // The statement that has begun the transaction continues its wait. A later one begins a new wait.
        let continues_wait = transaction.first.statement == statement && transaction.writer.is_none();
        let first = if continues_wait { Some(transaction.first) } else { None };
        transaction.writer.get_or_insert(statement);
        if self.purpose == Purpose::Import && self.bytes() > 0 {
            return Err(Failure::new(Cause::Busy, "another node has filled the database"));
        }
        // While the transaction writes, an inferred migration lock does not count as idle.
        self.migration.iter_mut().for_each(MigrationTransaction::on_writing);
        let attempt = first.unwrap_or_else(|| self.attempt(statement));
        let times = self.times(attempt);
        block_on(self.file.connection.reserve(times)).map_err(|error| self.on_lock_error(attempt, error))?;
        self.file.rewrite = statement.is_vacuum.then(|| self.replica.begin_vacuum());
        self.write_state = WriteState::Writing(if matches!(self.purpose, Purpose::Import | Purpose::Replace) {
            Kind::Import
        } else {
            Kind::Ordinary
        });
        Ok(())
    }

    pub fn is_in_inferred_migration(&self) -> bool {
        self.purpose == Purpose::ReadWrite && self.migration.as_ref().is_some_and(|migration| !migration.is_explicit())
    }

    /// An inferred migration may hold up other writers while its statements run. A pause between them gets only the
    /// usual time, because the program may have forgotten the transaction.
    pub fn on_migration_activity(&mut self, is_running: bool) {
        let (Some(migration), WriteState::Writing(_)) = (&self.migration, &self.write_state) else { return };
        let usual = self.replica.options().hold_max;
        migration.set_paused(!is_running);
        self.file
            .connection
            .allow_hold(if is_running { Duration::MAX } else { usual }, migration.hold_max().max(usual));
    }

    /// Answers `PRAGMA slimcluster_same_schema`, and switches that check on. Fails if the connection has seen another
    /// schema than the present one.
    pub fn check_same_schema(&mut self) -> Result<(), Failure> {
        let same_schema = self.same_schema.get_or_insert_default();
        let pages = &self.replica.pages;
        let reader = Connection::reader(Arc::clone(pages)).ok();
        let cookie = reader.as_ref().map(Header::of).transpose()?.map(|header| header.schema_cookie());
        let head = reader.as_ref().and_then(Connection::version);
        // The watch lets pools skip this pragma until the schema changes.
        schema_watch::on_pragma(pages, head.zip(cookie).map(|(head, cookie)| SeenSchema { head, cookie }));
        // Without a reader, the store is closed. The next statement reports that, with its own error.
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

    /// A block of the shared cache that SQLite may use without a copy, if there is one.
    pub fn lend(&mut self, number: u32) -> Option<Arc<CachedBlock>> {
        // The shared cache lacks the transaction's own writes.
        if self.is_writing() { None } else { self.file.lend(number) }
    }

    /// SQLite releases its last lock. Fails like [`Session::stop_writing`].
    pub fn end(&mut self) -> Result<(), Failure> {
        let Some(transaction) = self.transaction.take() else { return Ok(()) };
        let stopped = self.stop_writing().and(self.roll_back());
        // The next transaction with the same first statement is predicted by whether this one has written.
        self.replica.predictor.learn(transaction.first.statement, transaction.writer);
        self.proof = Proof::default();
        self.end_preload();
        self.file.start.set(None);
        self.file.rewrite = None;
        self.migration = None;
        block_on(self.file.connection.end());
        stopped
    }

    /// Fails work that would count the pages of a failed transaction, or hide the errors of its reads.
    pub fn before_whole_file_work(&mut self) -> Result<(), Failure> {
        match &self.transaction {
            Some(Transaction { failure: Some(failure), .. }) if !mutant!(WholeFileAfterFailure) => Err(failure.clone()),
            // A version that is no longer kept fails each read.
            Some(_) => Header::of(&self.file.connection).map(drop),
            None => Ok(()),
        }
    }

    /// `sqlite3_serialize` begins.
    pub fn preload(&mut self) -> Result<(), Failure> {
        self.file.preload = Preload::of(&self.file.connection)?;
        Ok(())
    }

    pub fn end_preload(&mut self) {
        self.file.preload = Preload::default();
    }

    /// A write transaction has failed. Beside an open query, SQLite then reads no page, but still counts those that it
    /// has not committed.
    pub fn on_failed_write(&mut self, failure: &Failure) {
        // The program gets this failure, and no result that needs a proof.
        self.proof.may_be_stale = false;
        if let Some(transaction) = &mut self.transaction {
            transaction.failure = Some(failure.clone());
        }
    }

    /// The earlier attempt, if SQLite's busy handler repeats this statement.
    fn take_retry(&mut self, statement: Statement) -> Option<Attempt> {
        let sleep = busy_handler::take_deferred_sleep();
        let refused = self.refused.take()?;
        let sleep = if refused.statement == statement { sleep } else { None };
        // SQLite has given the statement up. The query may have waited for a writer of the same program, which in turn
        // waits for the query. So it must not count as a writer forever.
        if sleep.is_none() && refused.statement.kind == StatementKind::Query {
            // `None` records a run without a write.
            self.replica.predictor.learn(refused.statement, None);
        }
        // The VFS has skipped the busy handler's sleep, so that time is spent in the queue instead.
        Some(Attempt { granted: refused.granted + sleep?, ..refused })
    }

    /// Decides whether a transaction takes the write lock before it reads, and which version it reads. `WriteSettled`
    /// reads only committed data. `WriteCaughtUp` also reads pending commits. So does `Write`, which may skip the
    /// linearizable read.
    fn intent(&self, requester: &LockRequester, has_request: bool, is_retry: bool) -> Intent {
        let first = requester.statement;
        // The program sees each result of a transaction at once, so only a request can hold its answer back.
        let is_held_back = match first.is_of_transaction {
            true => has_request || mutant!(TransactionOnPending),
            false => first.kind != StatementKind::Query,
        };
        let may_read_pending = is_held_back && requester.has_veto && self.replica.options().is_pipelined;
        let is_alone = !first.is_of_transaction || mutant!(TransactionNotCaughtUp);
        match (self.purpose, self.replica.predictor.predict(first)) {
            (Purpose::ReadOnly, _) => Intent::Read,
            (Purpose::Import | Purpose::Replace, _) => Intent::WriteSettled,
            (Purpose::Operator { .. }, _) if first.kind != StatementKind::Query => Intent::WriteSettled,
            // `Change` is a statement that wrote this database in its last run. A new one may write only a temporary
            // table. `QueryOfWriter` is a query whose recent transactions have all gone on to write.
            (_, Prediction::Change) if may_read_pending && is_alone => Intent::Write,
            (_, Prediction::Change | Prediction::NewChange | Prediction::QueryOfWriter) => {
                if may_read_pending {
                    Intent::WriteCaughtUp
                } else {
                    Intent::WriteSettled
                }
            }
            // Only a writer gets `BUSY`.
            _ if is_retry => Intent::WriteSettled,
            (_, Prediction::MayWrite) => Intent::MayWrite,
            (_, Prediction::Reader) => Intent::Read,
        }
    }

    /// Waits for the node's start, the migration lock and the write lock, as far as required, and pins a version.
    async fn choose_version(
        &mut self,
        statement: Statement,
        mut intent: Intent,
        request: Option<&Request>,
        retried: Option<Attempt>,
    ) -> Result<Attempt, Failure> {
        let replica = Arc::clone(&self.replica);
        let reads = self.access.reads;
        let needs_cluster = reads != Reads::Local || statement.kind != StatementKind::Query;
        replica.wait_for_start(if needs_cluster { Reads::Linearizable } else { reads }).await;
        if needs_cluster {
            // Waits for the migration lock if this statement looks like the start of migrations.
            Migrations::infer_lock(&replica, statement).await?;
        }
        let first = retried.unwrap_or_else(|| self.attempt(statement));
        self.migration = Migrations::transaction(&replica, statement, &mut self.has_migrated);
        // Under the explicit migration lock, a transaction takes the write lock even if it reads first. Older nodes
        // write during a deployment, so it would otherwise get `BUSY`, and end its program. The exception is a write
        // lock that this process already holds: a query on a second connection must not wait for the migration's own
        // writer.
        if intent == Intent::Read
            && self.purpose == Purpose::ReadWrite
            && statement.is_of_transaction
            && self.migration.as_ref().is_some_and(MigrationTransaction::is_explicit)
            && !replica.pages.figures().is_lock_held
        {
            intent = Intent::WriteSettled;
        }
        let mut times = self.times(first);
        times.hold_max = times.hold_max.min(HOLD_WITHOUT_WRITE);
        if intent == Intent::MayWrite {
            times.deadline = first.since + SPECULATIVE_WAIT_MAX;
        }
        let round = replica.shared_round(reads, request);
        let skips_round = intent == Intent::Write && round != SharedRound::Proved;
        self.proof.may_be_stale = skips_round;
        // After a recent round, an idle leader need not check through the log that it still has the write token.
        if intent == Intent::Write && round != SharedRound::Missing {
            intent = Intent::WriteCaughtUp;
        }
        loop {
            let catch_up = async {
                match skips_round {
                    true => replica.catch_up_with_node().await,
                    false => replica.catch_up_statement(reads, request).await,
                }
            };
            match self.file.connection.begin(intent, times, catch_up).await {
                Ok(is_cache_current) => {
                    self.file.is_cache_outdated |= !is_cache_current;
                    return Ok(first);
                }
                // A migration tries again while the cluster is unavailable, for up to `MIGRATION_WAIT`.
                Err(PageError::Unavailable(_)) if self.migration.is_some() && may_wait(&replica, first).await => {}
                // This node can read, but not write. The prediction may be wrong, so the transaction begins as a
                // reader. If it does write, it gets the same error then.
                Err(error) if self.can_only_read(&error) && intent != Intent::Read && !skips_round => {
                    intent = Intent::Read;
                }
                Err(error) => return Err(self.on_lock_error(first, error)),
            }
        }
    }

    /// Whether this error of the write lock still allows reads: a disk error, a slow node, or local reads without a
    /// majority.
    fn can_only_read(&self, error: &PageError) -> bool {
        let concerns_only_writes = matches!(error, PageError::Disk(_)) || *error == PageError::slow_copy();
        concerns_only_writes || self.access.reads == Reads::Local && matches!(error, PageError::Unavailable(_))
    }

    /// Fails a transaction whose columns the driver may have cached wrongly.
    fn check_schema(&mut self, first: &LockRequester) -> Result<(), Failure> {
        let Some(same_schema) = &mut self.same_schema else { return Ok(()) };
        same_schema.admit(
            &self.replica,
            first.statement,
            Header::of(&self.file.connection)?.schema_cookie(),
            first.has_veto,
        )
    }

    fn attempt(&self, statement: Statement) -> Attempt {
        Attempt { statement, since: self.replica.now(), granted: Duration::ZERO }
    }

    /// How long this attempt may wait for the write lock, and how long it may then hold up others.
    fn times(&self, Attempt { since, granted, .. }: Attempt) -> LockTimes {
        let (wait, hold) = match (self.purpose, &self.migration) {
            (Purpose::Import | Purpose::Replace, _) => (IMPORT_MAX, IMPORT_MAX),
            (Purpose::Operator { hold_max }, migration) => {
                (MIGRATION_WAIT, migration.as_ref().map_or(hold_max, |migration| migration.hold_max().max(hold_max)))
            }
            // Other nodes probably have the same `hold_max`, and one of them may use it up.
            (_, Some(migration)) => (
                self.replica.options().hold_max.saturating_mul(3).clamp(MIGRATION_WAIT, IMPORT_MAX),
                migration.hold_max(),
            ),
            // Zero leaves the usual `hold_max`, which the next line takes as the minimum.
            _ => (WAIT_MIN, Duration::ZERO),
        };
        let hold_max = self.replica.options().hold_max.max(hold);
        // A slow node refuses other writes, but no other node can do these for it.
        let is_essential = self.migration.is_some() || matches!(self.purpose, Purpose::Import | Purpose::Replace);
        LockTimes { since, deadline: since + granted.max(wait), hold_max, is_essential }
    }

    /// After `BUSY`, remembers the attempt for a retry by SQLite's busy handler.
    fn on_lock_error(&mut self, attempt: Attempt, error: PageError) -> Failure {
        // The program gets this error, and no result that needs a proof.
        self.proof.may_be_stale = false;
        if matches!(error, PageError::Busy | PageError::Outdated) {
            self.refused = Some(attempt);
            // If the busy handler now sleeps, that sleep becomes waiting time in the queue.
            busy_handler::expect_sleep();
        }
        Failure::of(error)
    }
}

/// Pauses before the next attempt of a migration. Returns false if there is none.
async fn may_wait(replica: &Replica, attempt: Attempt) -> bool {
    tokio::time::sleep(PAUSE).await;
    replica.now().since(attempt.since) < MIGRATION_WAIT && !replica.cluster().is_stopped()
}

pub(super) fn without_lock() -> Failure {
    Failure::new(Cause::Refused, "SQLite writes without taking a lock: leave `PRAGMA locking_mode` at NORMAL")
}
