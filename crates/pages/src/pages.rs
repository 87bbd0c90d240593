//! [`Pages`]: the state of one replicated file in one process, which its connections, its store and its host share.
//!
//! Connections commit through it, and the store publishes each new version through it. The *host* is the code around
//! this crate. Its *sender* task polls for commands, and submits them to the Raft log.
//!
//! Lock order: `writers`, and then `versions`. Callers and the sender are woken only after both are released.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use slimcluster_core::Instant;
use slimcluster_core::health::SqlWrites;

use crate::answer::{Answer, lock};
use crate::store::{BlockCache, CacheCounts, Checkpoints, Pin, Version, Versions};
use crate::writers::{LockId, Tip, Verdict, Writers};
use crate::{Command, CommitId, File, Limits, PageError, WriterId};

/// The code around this crate, which has the clock, the threads and the Raft log. Any thread may call it, and no call
/// may block.
pub trait Host: Send + Sync {
    fn now(&self) -> Instant;

    /// The host must call [`Pages::poll_command`] and [`Pages::poll_timeout`] soon.
    fn wake_sender(&self);

    /// The same, from a thread that will now wait for its commit. So the host may use this thread for these calls.
    fn lend_thread_to_sender(&self) {
        self.wake_sender();
    }

    /// The block cache that the store uses from its next opening on.
    fn cache(&self) -> Option<Arc<BlockCache>> {
        None
    }

    /// The host must call [`Pages::step_checkpoint`] until that returns false.
    fn wake_checkpoint(&self);

    /// The store has found a damaged or deleted file, and writes it again. The operator should check the disk.
    fn on_repair(&self, _damage: &str) {}

    /// Readers get the version after this commit from now on. The call may repeat.
    fn on_version(&self, _head: CommitId) {}
}

/// One replicated file in this process.
pub struct Pages {
    pub(crate) host: Arc<dyn Host>,
    pub(crate) limits: Limits,
    transaction_bytes_max: AtomicU64,
    pub(crate) spilled_blocks: AtomicU64,
    pub(crate) versions: Versions,
    pub(crate) checkpoints: Checkpoints,
    pub(crate) cache_counts: Arc<CacheCounts>,
    /// A new version appears only under this lock. It may be the commit of another process, while commits of this one
    /// are still pending on an older version. The write lock is revoked then, so only its holder may combine the two.
    writers: Mutex<Writers>,
}

/// The numbers of one process, for its metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[doc(alias = "Stats")]
pub struct Figures {
    /// The size of the file.
    pub bytes: u64,
    pub has_token: bool,
    /// The process refuses writes, because it is slow.
    pub is_refusing: bool,
    /// A connection of this process holds the write lock.
    pub is_lock_held: bool,
    /// A writer of any process has waited for the present holder of the write lock.
    pub is_lock_awaited: bool,
    pub waiting_writers: u64,
    pub pending_commits: u64,
    /// The version on which the next writer of this process would build.
    pub latest: CommitId,
    pub commits: u64,
    pub failed_commits: u64,
    /// The blocks of this process's large commit that the log has taken so far, and all its blocks.
    pub staging: Option<(u64, u64)>,
}

impl Pages {
    pub fn new(host: Arc<dyn Host>, own: WriterId, limits: Limits) -> Arc<Self> {
        let writers = Mutex::new(Writers::new(own, limits.command_blocks_max));
        Arc::new(Pages {
            host,
            limits,
            transaction_bytes_max: limits.transaction_bytes_max.into(),
            spilled_blocks: AtomicU64::new(0),
            versions: Versions::default(),
            checkpoints: Checkpoints::default(),
            cache_counts: Arc::default(),
            writers,
        })
    }

    /// The next command for the log. This may read from the disk. The host should keep the order of the commands.
    /// Each one must end: the store applies it, or the host calls [`Pages::on_failure`].
    pub fn poll_command(&self) -> Option<Command> {
        // `send` only plans the command. Building its patch reads the old blocks from the pinned version, so that
        // happens after the mutex is released.
        let (outgoing, pin) = self.writers(|writers, now| Some((writers.send(now)?, self.versions.pin())))?;
        let serial = outgoing.serial;
        pin.and_then(|pin| outgoing.build(self, &pin)).inspect_err(|error| self.on_failure(serial, error)).ok()
    }

    /// The host has given up a command. The error must be [`PageError::Unknown`] if the log may have it.
    /// [`PageError::Displaced`] concerns this command alone, as with an outdated fencing token. Other errors end all
    /// waits.
    pub fn on_failure(&self, serial: u64, error: &PageError) {
        self.writers(|writers, now| writers.on_failure(now, serial, error));
    }

    /// Ends the waits whose time is up. Returns when the host must call this again.
    pub fn poll_timeout(&self) -> Option<Instant> {
        self.writers(Writers::poll_timeout)
    }

    /// Does one step of the running checkpoint. Returns false if there is nothing to do now.
    pub fn step_checkpoint(&self) -> bool {
        self.checkpoints.step(self) == Ok(true)
    }

    /// Sets which writes this node takes. The host passes on each change of that verdict of the node's health.
    pub fn allow(&self, writes: SqlWrites) {
        self.writers(|writers, _| writers.allow(writes));
    }

    /// Says whether this process is the *home*, to which all nodes forward their writes. The home keeps the write token
    /// while no other process asks. Only the leader should be the home, because the others take the token from a dead
    /// leader sooner.
    pub fn set_home(&self, is_home: bool) {
        self.writers(|writers, _| writers.set_home(is_home));
    }

    /// A Raft leader was elected. A holder of the write token that fell silent then loses the token sooner.
    pub fn on_new_leader(&self) {
        self.writers(Writers::on_new_leader);
    }

    /// The node will stop soon. From now on, it holds the write token only while it writes.
    pub fn on_stopping(&self) {
        self.writers(|writers, _| writers.on_stopping());
    }

    /// Ends all waits. The host sends nothing any more, and the store may hang on its disk.
    pub fn on_stopped(&self) {
        self.writers(|writers, now| writers.on_stopped(now));
    }

    /// The database is removed. Ends all transactions and all waits.
    pub fn on_removed(&self) {
        self.writers(|writers, now| writers.on_store_error(now, Some(PageError::Removed)));
        self.versions.close_except_images(PageError::Removed);
    }

    /// Ends the transactions that began before the present version, because a file has replaced the database.
    pub fn on_replaced(&self) {
        self.versions.end_old_transactions("the database was replaced");
    }

    /// Why the store cannot apply commands.
    pub fn trouble(&self) -> Option<PageError> {
        lock(&self.writers).store_error.clone()
    }

    /// Whether a commit of [`Kind::Import`](crate::Kind::Import) has happened.
    pub fn is_imported(&self) -> bool {
        self.versions.current().is_ok_and(|version| version.position.ledger.is_imported)
    }

    /// The last commit that a new reader would see.
    pub fn head(&self) -> Result<CommitId, PageError> {
        Ok(self.versions.current()?.position.ledger.head)
    }

    /// Copies the beginning of the current version, and returns its last commit. This never waits for a disk, so it
    /// returns `None` if the first block is not in memory.
    pub fn peek(&self, start: &mut [u8]) -> Option<CommitId> {
        let version = self.versions.current().ok()?;
        version.peek(start).map(|()| version.position.ledger.head)
    }

    /// The reads that the [`BlockCache`] has answered.
    pub fn cache_hits(&self) -> u64 {
        self.cache_counts.hits.load(Ordering::Relaxed)
    }

    /// The reads that went to the main file, because the [`BlockCache`] lacked their block.
    pub fn cache_misses(&self) -> u64 {
        self.cache_counts.misses.load(Ordering::Relaxed)
    }

    /// A file without a name. `scratch.rs` has the rule for its place.
    pub fn scratch_file(&self) -> Result<Arc<dyn File>, PageError> {
        Ok(self.versions.current()?.main.folder.scratch()?)
    }

    /// Counts the blocks that the large transactions of this process have written.
    pub fn spilled_blocks(&self) -> u64 {
        self.spilled_blocks.load(Ordering::Relaxed)
    }

    pub fn transaction_bytes_max(&self) -> u64 {
        self.transaction_bytes_max.load(Ordering::Relaxed)
    }

    /// Replaces the value in the [`Limits`].
    pub fn set_transaction_bytes_max(&self, bytes: u64) {
        self.transaction_bytes_max.store(bytes, Ordering::Relaxed);
    }

    /// How often this process has lost a commit that another transaction had read.
    pub fn lost_reads(&self) -> u64 {
        lock(&self.writers).lost_reads()
    }

    /// Waits for the pending commits that open or rolled-back transactions have read. Returns false if a commit that
    /// was read has been lost since [`Pages::lost_reads`] returned `lost_before`.
    pub async fn confirm_reads(&self, lost_before: u64) -> bool {
        let outcome = lock(&self.writers).watch_reads();
        if let Some(outcome) = outcome {
            // A failure raises `lost_reads`, so the comparison below covers it.
            let _ = outcome.wait().await;
        }
        self.lost_reads() == lost_before
    }

    pub fn figures(&self) -> Figures {
        lock(&self.writers).figures()
    }

    /// The view of the holder of the write lock: the committed version, the pending commits on top of it, and their
    /// future outcome. One lock covers all three, so that no new version comes in between.
    pub(crate) fn view_of(&self, holder: LockId) -> Result<(Pin, Tip, Option<Answer>), PageError> {
        let mut writers = lock(&self.writers);
        let pin = self.versions.pin()?;
        writers.read_tip(holder).map(|(tip, outcome)| (pin, tip, outcome))
    }

    /// Makes `version` the current one, and tells the writers the *verdicts* of its batch: which commands were
    /// accepted. Both happen under one lock, so a caller whose commit has returned always finds it in its next read.
    pub(crate) fn publish(&self, version: &Arc<Version>, verdicts: &[Verdict]) {
        // The old version may be large, so it is dropped outside the lock.
        let _old = self.writers(|writers, now| {
            writers.on_applied(now, &version.position.ledger, verdicts);
            self.versions.publish(Arc::clone(version))
        });
        self.host.on_version(version.position.ledger.head);
    }

    /// Changes the state of the write path under its mutex. Then wakes the connections whose waits have ended, and the
    /// sender if it has work.
    pub(crate) fn writers<R>(&self, change: impl FnOnce(&mut Writers, Instant) -> R) -> R {
        self.writers_then(Host::wake_sender, change)
    }

    /// Like `writers`. `send` is the way to wake the sender, if a command or a timeout is due.
    pub(crate) fn writers_then<R>(
        &self,
        send: fn(&(dyn Host + 'static)),
        change: impl FnOnce(&mut Writers, Instant) -> R,
    ) -> R {
        let mut writers = lock(&self.writers);
        let now = self.host.now();
        let result = change(&mut writers, now);
        // Any change may end waits: `advance` enforces the timeouts, and grants the write lock if it can.
        let answers = writers.advance(now);
        let needs_sender = writers.needs_sender(now);
        drop(writers);
        answers.into_iter().for_each(|(answer, outcome)| answer.give(outcome));
        if needs_sender {
            send(&*self.host);
        }
        result
    }
}
