//! A connection to the replicated file. It runs one transaction at a time.
//!
//! ```text
//! Idle ─ begin ─► Reading ─ reserve ─► Writing ─ commit, roll_back ─► Reading ─ end ─► Idle
//!                                         └─ a write fails ─► Failed ─ roll_back ─► Reading
//! ```
//!
//! A reader sees one committed version (snapshot isolation), and waits for no commit. A writer also needs the write
//! lock, and must build on the latest version, which may include *pending* commits: those of this node that the log has
//! not decided yet. Its writes stay private until its commit. `writers/mod.rs` follows the commit from there.
//!
//! A writer may show its program a pending row, for example as a duplicate key. The program may then look for that row
//! through a reader. So the writer first [waits](Connection::settle_reads) for the pending commits.
//!
//! # Unproved reads
//!
//! A writer on pending commits, or one that has not caught up, may read rows that are lost or outdated. Its commit
//! proves its reads, because the log accepts it only on top of the latest version. A writer that does not commit must
//! get that proof in another way before it shows a result: see [`Connection::commit_nothing`] and
//! [`Connection::prove_reads`].

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use slimcluster_core::base::situations::{Situation, sometimes, sometimes_if};
use slimcluster_core::machine::disk::Bookmark;

use crate::answer::Answer;
use crate::block::{self, BLOCK_BYTES, Block, FILE_BYTES_MAX, Piece, ZEROS};
use crate::changes::Changes;
use crate::command::CommitId;
use crate::mutants::mutant;
use crate::store::{CachedBlock, Pin, ReadSource};
use crate::writers::{BaseVersion, LockId, LockTimes, Tip};
use crate::{Host, PageError, Pages};

/// The caller's knowledge of a transaction at its beginning. Each kind of transaction may write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Intent {
    /// Reads a committed version. A write fails if another commit comes first.
    Read,
    /// Reads a committed version, and keeps other writers away for a moment.
    MayWrite,
    /// Takes the write lock, waits until this node has no pending commit, and reads the committed version.
    WriteSettled,
    /// Catches up with the cluster (a linearizable read), takes the write lock, and reads the pending commits of this
    /// node, too.
    WriteCaughtUp,
    /// The same without catching up, which saves a round trip. Its reads may be stale until the log has proved them.
    Write,
}

/// The kind of a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Ordinary,
    /// No other transaction sees the commit while it is pending, so the next writer waits for its outcome. A change of
    /// the schema needs this, because SQLite would keep a lost schema in its cache.
    Hidden,
    /// A hidden commit that copies an existing file.
    Import,
}

/// Gives a transaction a command of its own. The *host*, the code that submits commands, can then attach data to it (a
/// *note*), or a fencing token.
#[derive(Clone, Copy, Debug)]
pub struct Mark {
    /// The host finds this number in [`Command::mark`](crate::Command::mark).
    pub number: u64,
    /// The size of the note, for which the command must leave room.
    pub note_bytes: usize,
    /// How many writes of different callers the transaction combines. The policy for the write token counts them.
    pub callers: usize,
}

/// One user's access to the file. Dropping it releases the write lock.
pub struct Connection {
    pages: Arc<Pages>,
    state: TransactionState,
    /// The request for the write lock. It is no part of `state`: a reader may hold it, and a writer may have lost it.
    lock: Option<LockId>,
    /// The future outcome of the pending commits that the transaction has read. If they are lost, its reads were false.
    read_dependency: Option<Answer>,
    /// The version that the caller has seen last. `None` if it has seen writes that were not committed.
    seen: Option<CommitId>,
    /// The caller has read rows from a block of the pending commits.
    has_read_pending: bool,
}

#[derive(Default)]
enum TransactionState {
    #[default]
    Idle,
    /// From `begin` on, and again during and after a commit.
    Reading(View),
    /// From `reserve` on.
    Writing(View, Changes),
    /// A write has failed, so the transaction can only roll back.
    Failed(View, PageError),
}

/// The file as a transaction finds it.
struct View {
    /// The committed version.
    pin: Pin,
    /// The pending commits on top of it. For `Intent::Read`, there are none.
    tip: Tip,
    /// The transaction's own writes after its commit, because the caller may go on reading.
    committed: Option<Arc<Changes>>,
}

impl Connection {
    pub fn new(pages: Arc<Pages>) -> Self {
        let state = TransactionState::Idle;
        Connection { pages, state, lock: None, read_dependency: None, seen: None, has_read_pending: false }
    }

    /// A connection that has begun to read the current version of this node.
    pub fn reader(pages: Arc<Pages>) -> Result<Self, PageError> {
        let mut reader = Connection::new(pages);
        reader.state = TransactionState::Reading(reader.committed_view()?);
        Ok(reader)
    }

    /// Chooses the version to read. `catch_up` waits until this node has applied enough of the log for a reader.
    ///
    /// Returns whether the caller may keep the bytes that it has cached. The bytes of the file cannot tell that: a lost
    /// commit and the next one have the same change counter in SQLite's header.
    pub async fn begin(
        &mut self,
        intent: Intent,
        times: LockTimes,
        catch_up: impl Future<Output = Result<(), PageError>>,
    ) -> Result<bool, PageError> {
        if intent != Intent::Write {
            catch_up.await?;
        }
        // `None` stands for a transaction without the write lock, which reads the committed version. `acquire` waits
        // for the lock, and its `BaseVersion` says whether pending commits may remain then (`Latest`) or not
        // (`Committed`).
        let view = match intent {
            Intent::Read => None,
            // Without the lock, this transaction goes on as a plain reader.
            Intent::MayWrite => self.acquire(BaseVersion::CommittedSpeculative, times).await.ok(),
            Intent::WriteSettled => Some(self.acquire(BaseVersion::Committed, times).await?),
            Intent::WriteCaughtUp => Some(self.acquire(BaseVersion::Latest, times).await?),
            Intent::Write => Some(self.acquire(BaseVersion::LatestUnchecked, times).await?),
        };
        let view = view.map_or_else(|| self.committed_view(), Ok)?;
        let id = view.tip.id;
        self.state = TransactionState::Reading(view);
        // The caller's cache is valid if it has last seen this very version.
        let is_cache_current = self.seen.replace(id) == Some(id) || mutant!(CacheKept);
        self.has_read_pending = false;
        Ok(is_cache_current)
    }

    /// Whether the transaction reads commits that it has not seen succeed.
    pub fn builds_on_pending(&self) -> bool {
        self.read_dependency.is_some()
    }

    /// Waits for the pending commits that the transaction builds on. If they are lost, it has also lost the write lock,
    /// and each further call fails, too.
    pub async fn settle(&mut self) -> Result<(), PageError> {
        let Some(outcome) = self.read_dependency.clone() else { return Ok(()) };
        if let Some(lock) = self.lock {
            self.pages.writers_then(Host::lend_thread_to_sender, |writers, _| writers.await_pending(lock));
        }
        if let Err(error) = outcome.wait().await {
            sometimes(Situation::AwaitedCommitLost);
            self.read_dependency = Some(Answer::given(Err(error)));
            return Err(PageError::BaseLost);
        }
        self.read_dependency = None;
        Ok(())
    }

    /// Proves that the holder of the write lock reads the latest committed version, and keeps its writes. `catch_up` is
    /// a linearizable read, which revokes the lock if another process has committed unnoticed.
    pub async fn prove_reads(
        &mut self,
        catch_up: impl Future<Output = Result<(), PageError>>,
    ) -> Result<(), PageError> {
        catch_up.await?;
        let lock = self.lock.ok_or(PageError::Displaced)?;
        mutant!(StaleReadsProved skips self.pages.writers(|writers, _| writers.check(lock))?);
        self.settle().await
    }

    /// The caller reads rows from these bytes.
    pub fn note_rows(&mut self, bytes: Range<u64>) {
        let (Some(_), Ok(View { tip, .. })) = (&self.read_dependency, self.view()) else { return };
        let mut pieces = block::pieces(bytes.start, (bytes.end - bytes.start) as usize);
        self.has_read_pending |= pieces.any(|piece| tip.blocks.contains_key(&piece.number));
    }

    /// Waits until the [rows](Connection::note_rows) that the transaction has read are committed or lost. A writer that
    /// has met no pending block does not wait, so it can still share a Raft commit.
    pub async fn settle_reads(&mut self) -> Result<(), PageError> {
        let must_wait = self.has_read_pending && self.read_dependency.is_some() && !mutant!(PendingRowNotAwaited);
        sometimes_if(must_wait, Situation::PendingRowAwaited);
        if must_wait { self.settle().await } else { Ok(()) }
    }

    /// Takes the write lock if necessary, and allows writes. Fails with [`PageError::Outdated`] if another commit has
    /// come since the transaction began. After an error, the transaction can still read.
    pub async fn reserve(&mut self, times: LockTimes) -> Result<(), PageError> {
        let Tip { id, bytes, .. } = self.view()?.tip;
        // `begin` may have taken the lock on a prediction. `confirm` fails if it was revoked since.
        let holds_lock = self.lock.is_some_and(|lock| self.pages.writers(|writers, _| writers.confirm(lock, times)));
        if !holds_lock {
            // Forgets a revoked request, and queues again. `AlreadyRead` fails unless `id` is still the latest version.
            self.release();
            self.state = TransactionState::Reading(self.acquire(BaseVersion::AlreadyRead(id), times).await?);
        } else if let (Some(kept), Some(_)) = (self.lock, &self.view()?.committed) {
            // The connection has kept the lock after a commit. The new view includes that commit.
            self.state = TransactionState::Reading(self.view_of(kept)?);
        }
        self.enter(|view| TransactionState::Writing(view, Changes::new(bytes)));
        Ok(())
    }

    /// The size of the file.
    pub fn bytes(&self) -> u64 {
        match &self.state {
            TransactionState::Idle => 0,
            TransactionState::Reading(view) | TransactionState::Failed(view, _) => view.tip.bytes,
            TransactionState::Writing(_, changes) => changes.bytes,
        }
    }

    /// The place in the log of the committed version that the transaction reads.
    pub fn bookmark(&self) -> Result<Bookmark, PageError> {
        self.view()?.pin.bookmark()
    }

    /// The version that the transaction builds on, or that it has committed.
    pub fn version(&self) -> Option<CommitId> {
        self.view().ok().map(|view| view.tip.id)
    }

    /// How many blocks the transaction has written.
    pub fn written(&self) -> usize {
        if let TransactionState::Writing(_, changes) = &self.state { changes.count() } else { 0 }
    }

    /// Returns how many bytes lie within the file. The rest of `buffer` gets zeros.
    pub fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<usize, PageError> {
        let length = self.bytes().saturating_sub(offset).min(buffer.len() as u64) as usize;
        let (within, beyond) = buffer.split_at_mut(length);
        beyond.fill(0);
        let changes = match &self.state {
            TransactionState::Idle | TransactionState::Reading(_) => None,
            TransactionState::Writing(_, changes) => Some(changes),
            TransactionState::Failed(_, error) => return Err(error.clone()),
        };
        block::read_bytes(offset, within, |number, block| -> Result<(), PageError> {
            self.view()?.read(changes, number, block)?;
            // With this, each read in the simulator also checks the zero-copy path.
            debug_assert!(self.cached(number).is_none_or(|cached| cached.bytes == *block));
            Ok(())
        })?;
        Ok(length)
    }

    /// Returns a block from the shared cache, without copying it. With `None`, the caller must [read](Connection::read)
    /// it, which also reports errors.
    pub fn cached(&self, number: u32) -> Option<Arc<CachedBlock>> {
        // The cache has only committed blocks, so own writes and pending commits must not be in the way.
        let TransactionState::Reading(View { pin, tip, committed: None }) = &self.state else { return None };
        if tip.blocks.contains_key(&number) || number >= block::count_of(tip.bytes) { None } else { pin.cached(number) }
    }

    pub fn write(&mut self, offset: u64, bytes: &[u8]) -> Result<(), PageError> {
        let end = offset.saturating_add(bytes.len() as u64);
        self.change(end, |pages, view, changes| {
            changes.bytes = changes.bytes.max(end);
            block::pieces(offset, bytes.len()).try_for_each(|Piece { number, in_block, in_buffer }| {
                let piece = &bytes[in_buffer];
                // A whole block replaces the old one. A part of a block is merged into its present content.
                if let Some(whole) = piece.first_chunk() {
                    return changes.write(pages, number, whole);
                }
                let mut block = ZEROS;
                view.read(Some(changes), number, &mut block)?;
                block[in_block].copy_from_slice(piece);
                changes.write(pages, number, &block)
            })
        })
    }

    pub fn resize(&mut self, bytes: u64) -> Result<(), PageError> {
        let used = (bytes % BLOCK_BYTES as u64) as usize;
        if used > 0 && bytes < self.bytes() {
            // Zeros the rest of the last block. Otherwise the old bytes would come back when the file grows again.
            mutant!(CutBytesKept skips self.write(bytes, &ZEROS[used..])?);
        }
        self.change(bytes, |_, _, changes| {
            changes.resize(bytes);
            Ok(())
        })
    }

    /// Gives the commit a command of its own. Call this right before the commit, which is then like [`Kind::Hidden`].
    pub fn mark(&mut self, mark: Mark) -> Result<(), PageError> {
        // The 0 says that this change does not extend the file.
        self.change(0, |pages, _, changes| {
            changes.mark = Some(mark);
            // The commit will add a block of zeros for each new block that was never written. Adding them now gives the
            // true count, which decides whether the blocks and the note fit into one command.
            changes.fill_holes(pages)?;
            changes.spill_unless_fits(pages, mark.note_bytes / BLOCK_BYTES)
        })
    }

    /// Releases the write lock, and waits for the log. After an error, the transaction can only end.
    pub async fn commit(&mut self, kind: Kind) -> Result<(), PageError> {
        let keeps_lock = false;
        self.commit_and(kind, keeps_lock).await
    }

    /// With `keeps_lock`, other writers go on waiting, so that this connection can `reserve` again.
    pub async fn commit_and(&mut self, kind: Kind, keeps_lock: bool) -> Result<(), PageError> {
        // The ledger refuses a commit that lacks any block by which the file grows. So `fill_holes` writes zeros into
        // the new blocks that the transaction has skipped. The 0 says that this does not extend the file.
        self.change(0, |pages, view, changes| {
            changes.fill_holes(pages)?;
            changes.check_room(pages, view.tip.bytes)
        })?;
        let changes = Arc::new(self.enter(TransactionState::Reading).ok_or(PageError::Displaced)?);
        let lock = self.lock.ok_or(PageError::Displaced)?;
        if !keeps_lock {
            self.lock = None;
        }
        // The commit fails if a pending commit before it is lost, so its own outcome covers its reads.
        self.read_dependency = None;
        // This queues the commit. The thread is about to wait anyway, so `lend_thread_to_sender` lets the host submit
        // the command on it, which saves waking the host's sender task.
        let (id, answer) = self.pages.writers_then(Host::lend_thread_to_sender, |writers, now| {
            writers.commit(now, lock, Arc::clone(&changes), kind, keeps_lock)
        })?;
        // This ends when the local store has applied the commit, or when the commit has failed or is unknown.
        answer.wait().await?;
        if let TransactionState::Reading(view) = &mut self.state {
            view.tip.id = id;
            view.tip.bytes = changes.bytes;
            view.committed = Some(changes);
        }
        self.seen = Some(id);
        Ok(())
    }

    /// Drops the writes, and commits without changes. The verdict proves that the transaction has read the latest
    /// version. Unlike [`Connection::prove_reads`], this holds up no other writer.
    pub async fn commit_nothing(&mut self) -> Result<(), PageError> {
        let bytes = self.view()?.tip.bytes;
        self.enter(|view| TransactionState::Writing(view, Changes::new(bytes)));
        let committed = self.commit(Kind::Ordinary).await;
        // The caller's cache may have had the dropped writes.
        self.seen = None;
        committed
    }

    /// The connection has kept the lock after a commit, but may never write again. It now loses the lock once other
    /// writers have waited another second.
    pub fn shorten_hold(&mut self) {
        if let Some(lock) = self.lock {
            self.pages.writers(|writers, _| writers.shorten_hold(lock));
        }
    }

    /// The writing transaction may hold up others for `further` from now on, but at most for `in_all`.
    pub fn allow_hold(&mut self, further: Duration, in_all: Duration) {
        if let (Some(lock), TransactionState::Writing(..)) = (self.lock, &self.state) {
            self.pages.writers(|writers, _| writers.allow_hold(lock, further, in_all));
        }
    }

    /// Drops the writes, and releases the write lock. Reads may go on.
    ///
    /// This waits for the pending commits that the transaction has read, and returns whether they have all happened.
    /// If not, no answer may rest on its reads, such as a duplicate key.
    pub async fn roll_back(&mut self) -> bool {
        self.enter(TransactionState::Reading);
        self.release();
        let Some(outcome) = self.read_dependency.take() else { return true };
        outcome.wait().await.is_ok() || mutant!(LostReadsBelieved)
    }

    /// Like [`Connection::roll_back`], and ends the reads.
    pub async fn end(&mut self) -> bool {
        self.state = TransactionState::Idle;
        self.roll_back().await
    }

    fn committed_view(&self) -> Result<View, PageError> {
        let pin = self.pages.versions.pin()?;
        let mut tip = Tip::at(pin.head, pin.bytes);
        mutant!(PendingBlocksRead => tip = self.pages.writers(|writers, _| writers.latest()));
        Ok(View { tip, pin, committed: None })
    }

    /// Waits for the write lock, and returns the version that `base` asks for.
    async fn acquire(&mut self, base: BaseVersion, times: LockTimes) -> Result<View, PageError> {
        let (lock, answer) = self.pages.writers(|writers, _| writers.request(base, times));
        self.lock = Some(lock);
        let view = answer.wait().await.and_then(|()| self.view_of(lock));
        view.inspect_err(|_| self.release())
    }

    /// The view of the holder of the write lock. Remembers the pending commits on which its reads depend.
    fn view_of(&mut self, lock: LockId) -> Result<View, PageError> {
        let (pin, tip, read_dependency) = self.pages.view_of(lock)?;
        self.read_dependency = read_dependency;
        Ok(View { pin, tip, committed: None })
    }

    /// Gives up the write lock at once. The commit then fails.
    pub fn release(&mut self) {
        if let Some(lock) = self.lock.take() {
            self.pages.writers(|writers, _| writers.release(lock));
        }
    }

    /// Runs one change of the write set. After a failure, the transaction can only roll back, because the change may be
    /// half done. `end` is the offset up to which the file will reach.
    fn change(
        &mut self,
        end: u64,
        change: impl FnOnce(&Pages, &View, &mut Changes) -> Result<(), PageError>,
    ) -> Result<(), PageError> {
        // The caller's cache now has uncommitted writes. It is valid again only after a successful commit.
        self.seen = None;
        let result = match &mut self.state {
            TransactionState::Failed(_, error) => Err(error.clone()),
            _ if end > FILE_BYTES_MAX => Err(PageError::TooLarge(FILE_BYTES_MAX)),
            TransactionState::Writing(view, changes) => change(&self.pages, view, changes),
            TransactionState::Idle | TransactionState::Reading(_) => Err(PageError::Displaced),
        };
        result.inspect_err(|error| drop(self.enter(|view| TransactionState::Failed(view, error.clone()))))
    }

    /// Takes the view of an open transaction into its next state. Returns the writes of the last one.
    fn enter(&mut self, next: impl FnOnce(View) -> TransactionState) -> Option<Changes> {
        let (view, changes) = match std::mem::take(&mut self.state) {
            TransactionState::Idle => return None,
            TransactionState::Reading(view) | TransactionState::Failed(view, _) => (view, None),
            TransactionState::Writing(view, changes) => (view, Some(changes)),
        };
        self.state = next(view);
        changes
    }

    fn view(&self) -> Result<&View, PageError> {
        match &self.state {
            TransactionState::Idle => Err(PageError::Expired("the transaction has ended")),
            TransactionState::Reading(view)
            | TransactionState::Writing(view, _)
            | TransactionState::Failed(view, _) => Ok(view),
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.release();
    }
}

impl View {
    /// Looks for a block in the transaction's own writes, then in the pending commits, and then in the store.
    fn read(&self, changes: Option<&Changes>, number: u32, block: &mut Block) -> Result<(), PageError> {
        if changes.or(self.committed.as_deref()).map_or(Ok(false), |changes| changes.read(number, block))? {
            return Ok(());
        }
        match self.tip.blocks.get(&number) {
            Some(pending) => *block = **pending,
            None => self.pin.read(ReadSource::Cache, number, block)?,
        }
        Ok(())
    }
}
