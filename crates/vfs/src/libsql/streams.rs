//! Keeps the streams and the connections of a node between pipelines, and ends all whose time is up.

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use libsqlite3_sys::{SQLITE_OPEN_NOMUTEX, SQLITE_OPEN_READONLY, SQLITE_OPEN_READWRITE, SQLITE_OPEN_URI};
use slimcluster::internal::SqlCaller;

use super::answer::Answer;
use super::error::SqlError;
use super::limits::{Loan, Pool, Share, TIME_MAX, VALUE_BYTES_MAX};
use super::pipeline::{Run, StoredSql};
use super::statement::{Executor, Transaction};
use super::wire::{Endpoint, Pipeline};
use crate::base::address::Reads;
use crate::base::lock;
use crate::ffi::client::{ClientConnection, Interrupter};
use crate::ffi::{Handle, count_memory, memory_used, with_lender};
use crate::replica::Replica;

const SPARE_MAX: usize = 256;
const SPARE_KEPT_FOR: Duration = Duration::from_secs(30);
const LOAN_STEP_BYTES: u64 = 64 << 10;

pub(super) struct Streams {
    pub memory: Arc<Pool>,
    /// The streams that wait for their next pipeline, by the secret of their baton, with the end of that wait.
    waiting: Mutex<HashMap<u128, (Stream, Instant)>>,
    /// The connections of closed streams, with the end of their time. The oldest is first.
    spare: Mutex<VecDeque<(Connection, Instant)>>,
    running: Mutex<HashMap<u64, Running>>,
    next_number: AtomicU64,
}

pub(super) struct Stream {
    connection: Connection,
    transaction: Transaction,
    stored: StoredSql,
    caller: SqlCaller,
    /// Its place among the open streams.
    _place: Loan,
}

struct Connection {
    sqlite: ClientConnection,
    replica: Arc<Replica>,
    /// Whether it may write, and whether its token is limited to the database.
    rights: (bool, bool),
    /// All memory that SQLite has allocated for it.
    loan: Loan,
}

struct Running {
    interrupter: Interrupter,
    deadline: Instant,
    /// The limit for all of SQLite's memory, if that of one thread cannot be counted. See `ffi/memory.rs`.
    memory_max: Option<i64>,
}

impl Stream {
    pub fn replica(&self) -> &Arc<Replica> {
        &self.connection.replica
    }

    pub fn is_in_transaction(&self) -> bool {
        self.transaction.is_open(&self.connection.sqlite)
    }

    /// Whether a new stream would behave differently.
    pub fn has_state(&self) -> bool {
        self.is_in_transaction() || !self.stored.is_empty() || self.connection.sqlite.has_private_state()
    }
}

impl Streams {
    pub fn new(memory: Arc<Pool>) -> Self {
        let (waiting, spare, running, next_number) = Default::default();
        Streams { memory, waiting, spare, running, next_number }
    }

    /// This may block.
    pub fn open(
        &self,
        replica: &Arc<Replica>,
        caller: SqlCaller,
        share: &Share,
        place: Loan,
    ) -> Result<Stream, SqlError> {
        let rights = (caller.may_write, caller.identity.is_some());
        let fits = |(it, _): &(Connection, _)| Arc::ptr_eq(&it.replica, replica) && it.rights == rights;
        let mut spare = lock(&self.spare);
        let found = spare.iter().rposition(fits).and_then(|place| spare.remove(place));
        drop(spare);
        let connection = match found {
            Some((connection, _)) => connection,
            None => Connection::open(replica, rights, Loan::new(&share.memory))?,
        };
        connection.sqlite.forget_last_insert();
        let stored = StoredSql::new(Loan::new(&share.memory));
        Ok(Stream { connection, transaction: Transaction::default(), stored, caller, _place: place })
    }

    /// Runs a pipeline within the limits of time and memory. This blocks.
    pub fn run(&self, stream: &mut Stream, endpoint: Endpoint, pipeline: &Pipeline, answer: &mut Answer) {
        let Stream { connection: Connection { sqlite, loan, .. }, transaction, stored, caller, .. } = stream;
        let (number, deadline) = (self.next_number.fetch_add(1, Ordering::Relaxed), Instant::now() + TIME_MAX);
        let memory_max = (!count_memory()).then(|| memory_used() + self.memory.total.cast_signed() / 2);
        lock(&self.running).insert(number, Running { interrupter: sqlite.interrupter(), deadline, memory_max });
        let executor =
            Executor { connection: sqlite, transaction, answer, is_tenant: caller.identity.is_some(), deadline };
        charging(loan, || Run { executor, stored }.all(endpoint, pipeline));
        lock(&self.running).remove(&number);
    }

    /// Rolls back, and keeps the connection if the next client cannot tell it from a new one. This may block.
    pub fn close(&self, stream: Stream) {
        let is_clean = !stream.is_in_transaction() && !stream.connection.sqlite.has_private_state();
        if is_clean && self.memory.is_mostly_free() {
            let mut spare = lock(&self.spare);
            spare.push_back((stream.connection, Instant::now() + SPARE_KEPT_FOR));
            let oldest = if spare.len() > SPARE_MAX { spare.pop_front() } else { None };
            drop((spare, oldest));
        }
    }

    pub fn keep(&self, secret: u128, stream: Stream) {
        let until = Instant::now() + stream.replica().options().hold_max;
        lock(&self.waiting).insert(secret, (stream, until));
    }

    /// The stream stays if another token or another database asks for it.
    pub fn take(&self, secret: u128, database: &str, caller: SqlCaller) -> Option<Stream> {
        let mut waiting = lock(&self.waiting);
        let (stream, until) = waiting.get(&secret)?;
        let is_own = stream.caller == caller && stream.replica().name() == database;
        if is_own && Instant::now() < *until { waiting.remove(&secret).map(|(stream, _)| stream) } else { None }
    }

    /// Interrupts and closes all whose time is up at `now`. This may block.
    pub fn sweep(&self, now: Instant) {
        for running in lock(&self.running).values() {
            if running.deadline <= now || running.memory_max.is_some_and(|max| memory_used() > max) {
                running.interrupter.interrupt();
            }
        }
        // Closing takes time, so it happens after the locks.
        let _streams: Vec<_> = lock(&self.waiting).extract_if(|_, (_, until)| *until <= now).collect();
        let mut spare = lock(&self.spare);
        let old = spare.partition_point(|(_, until)| *until <= now);
        let connections: Vec<_> = spare.drain(..old).collect();
        drop((spare, connections));
    }
}

impl Connection {
    fn open(
        replica: &Arc<Replica>,
        rights @ (may_write, is_tenant): (bool, bool),
        loan: Loan,
    ) -> Result<Self, SqlError> {
        let access = if may_write { SQLITE_OPEN_READWRITE } else { SQLITE_OPEN_READONLY };
        let address = format!("file:{}", replica.address(Reads::PerRequest));
        let sqlite = charging(&loan, || {
            let handle = Handle::open(address.as_ref(), access | SQLITE_OPEN_URI | SQLITE_OPEN_NOMUTEX)?;
            ClientConnection::new(handle, VALUE_BYTES_MAX, is_tenant)
        })?;
        Ok(Connection { sqlite, replica: Arc::clone(replica), rights, loan })
    }
}

/// Adds the memory that SQLite takes during `work` to `loan`.
fn charging<T>(loan: &Loan, work: impl FnOnce() -> T) -> T {
    let lend = |missing: u64| {
        let bytes = missing.max(LOAN_STEP_BYTES);
        if loan.grow(bytes) { bytes } else { 0 }
    };
    let (result, left) = with_lender(&lend, work);
    loan.shrink(left);
    result
}
