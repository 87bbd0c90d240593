//! One transaction after the other: `begin`, reads, perhaps `reserve`, writes and `commit`, and then `end`.

use std::sync::Arc;

use slimcluster_core::machine::disk::Bookmark;

use crate::block::{self, BLOCK_BYTES, Block, FILE_BYTES_MAX, ZEROS};
use crate::changes::Changes;
use crate::command::CommitId;
use crate::mutants::mutant;
use crate::store::Pin;
use crate::writers::{Claim, LockId, Patience, Tip};
use crate::{PageError, Pages};

/// The caller's knowledge of a transaction at its beginning. Each kind of transaction may write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Intent {
    /// Reads a committed version. A write fails if another commit comes first.
    Read,
    /// Reads a committed version, and keeps other writers away for a moment.
    MayWrite,
    /// Takes the write lock, and reads a committed version.
    WriteSettled,
    /// Takes the write lock, and reads the pending commits of this node, too. This needs no round between the nodes.
    Write,
}

/// The kind of a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Ordinary,
    /// No other transaction sees the commit while it is pending.
    Hidden,
    /// A hidden commit that copies an existing file.
    Import,
}

/// Gives a transaction a command of its own, to which the host can add a note or a fence.
#[derive(Clone, Copy, Debug)]
pub struct Mark {
    /// The host finds this number in [`Command::mark`](crate::Command::mark).
    pub number: u64,
    pub note_bytes: usize,
    /// How many callers share the transaction.
    pub callers: usize,
}

pub struct Connection {
    pages: Arc<Pages>,
    view: Option<View>,
    lock: Option<LockId>,
    /// Exists from `reserve` on. After a failed write, the transaction can only end.
    changes: Option<Result<Changes, PageError>>,
    /// The version that the caller has seen last. `None` if it has seen writes that were not committed.
    seen: Option<CommitId>,
}

/// The file as a transaction finds it.
struct View {
    pin: Pin,
    tip: Tip,
    /// The caller may go on reading after its commit.
    committed: Option<Arc<Changes>>,
}

impl Connection {
    pub fn new(pages: Arc<Pages>) -> Self {
        Connection { pages, view: None, lock: None, changes: None, seen: None }
    }

    /// A connection that has begun to read the current version of this node.
    pub fn reader(pages: Arc<Pages>) -> Result<Self, PageError> {
        let mut reader = Connection::new(pages);
        reader.view = Some(reader.committed_view()?);
        Ok(reader)
    }

    /// Chooses the version to read. `catch_up` waits until this node is new enough for a reader.
    ///
    /// Returns whether the caller may keep the bytes that it has cached. The bytes of the file cannot tell that: a lost
    /// commit and the next one have the same change counter.
    pub async fn begin(
        &mut self,
        intent: Intent,
        patience: Patience,
        catch_up: impl Future<Output = Result<(), PageError>>,
    ) -> Result<bool, PageError> {
        if intent != Intent::Write {
            catch_up.await?;
        }
        let view = match intent {
            Intent::Read => None,
            Intent::MayWrite => self.acquire(Claim::Guess, patience).await.ok(),
            Intent::WriteSettled => Some(self.acquire(Claim::Settled, patience).await?),
            Intent::Write => Some(self.acquire(Claim::Pending, patience).await?),
        };
        let view = view.map_or_else(|| self.committed_view(), Ok)?;
        let id = self.view.insert(view).tip.id;
        Ok(self.seen.replace(id) == Some(id) || mutant!(CacheKept))
    }

    /// Allows writes. After an error, the transaction can still read.
    pub async fn reserve(&mut self, patience: Patience) -> Result<(), PageError> {
        let Tip { id, bytes, .. } = self.view()?.tip;
        if !self.lock.is_some_and(|lock| self.pages.writers(|writers, _| writers.confirm(lock, patience))) {
            self.release();
            self.view = Some(self.acquire(Claim::After(id), patience).await?);
        }
        self.changes = Some(Ok(Changes::new(bytes)));
        Ok(())
    }

    /// The size of the file.
    pub fn bytes(&self) -> u64 {
        match &self.changes {
            Some(Ok(changes)) => changes.bytes,
            _ => self.view.as_ref().map_or(0, |view| view.tip.bytes),
        }
    }

    /// The place in the log of the committed version that the transaction reads.
    pub fn bookmark(&self) -> Result<Bookmark, PageError> {
        self.view()?.pin.bookmark()
    }

    /// The version that the transaction builds on, or that it has committed.
    pub fn version(&self) -> Option<CommitId> {
        self.view.as_ref().map(|view| view.tip.id)
    }

    /// How many blocks the transaction has written.
    pub fn written(&self) -> usize {
        self.changes.iter().flatten().map(Changes::count).sum()
    }

    /// Returns how many bytes lie within the file. The rest of `buffer` gets zeros.
    pub fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<usize, PageError> {
        let length = self.bytes().saturating_sub(offset).min(buffer.len() as u64) as usize;
        let (within, beyond) = buffer.split_at_mut(length);
        beyond.fill(0);
        let changes = self.changes.as_ref().map(Result::as_ref).transpose().map_err(PageError::clone)?;
        block::read_bytes(offset, within, |number, block| self.view()?.read(changes, number, block))?;
        Ok(length)
    }

    pub fn write(&mut self, offset: u64, bytes: &[u8]) -> Result<(), PageError> {
        let end = offset.saturating_add(bytes.len() as u64);
        self.change(end, |pages, view, changes| {
            changes.bytes = changes.bytes.max(end);
            block::pieces(offset, bytes.len()).try_for_each(|(number, in_block, in_bytes)| {
                let piece = &bytes[in_bytes];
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
            mutant!(CutBytesKept skips self.write(bytes, &ZEROS[used..])?);
        }
        self.change(bytes, |_, _, changes| {
            changes.resize(bytes);
            Ok(())
        })
    }

    /// Call this right before the commit, which is then hidden.
    pub fn mark(&mut self, mark: Mark) -> Result<(), PageError> {
        self.change(0, |pages, _, changes| {
            changes.mark = Some(mark);
            changes.fill_holes(pages)?;
            changes.leave_room(pages, mark.note_bytes / BLOCK_BYTES)
        })
    }

    /// Releases the write lock, and waits for the log. After an error, the transaction can only end.
    pub async fn commit(&mut self, kind: Kind) -> Result<(), PageError> {
        self.change(0, |pages, _, changes| changes.fill_holes(pages))?;
        let (Some(Ok(changes)), Some(view), Some(lock)) = (self.changes.take(), &mut self.view, self.lock.take())
        else {
            return Err(PageError::Displaced);
        };
        let changes = Arc::new(changes);
        let (id, answer) = self.pages.writers(|writers, now| writers.commit(now, lock, Arc::clone(&changes), kind))?;
        answer.wait().await?;
        view.tip.id = id;
        view.tip.bytes = changes.bytes;
        view.committed = Some(changes);
        self.seen = Some(id);
        Ok(())
    }

    /// Drops the writes, and releases the write lock. Reads may go on.
    ///
    /// This waits for the pending commits that the transaction has seen. A caller that has met a duplicate key must
    /// find that row with its next read.
    pub async fn roll_back(&mut self) {
        self.changes = None;
        if let Some(lock) = self.lock.take() {
            // The outcome belongs to other transactions.
            let _ = self.pages.writers(|writers, _| writers.release(lock)).wait().await;
        }
    }

    pub async fn end(&mut self) {
        self.view = None;
        self.roll_back().await;
    }

    fn committed_view(&self) -> Result<View, PageError> {
        let pin = self.pages.versions.pin()?;
        let mut tip = Tip::at(pin.head, pin.bytes);
        mutant!(PendingBlocksRead => tip = self.pages.writers(|writers, _| writers.latest()));
        Ok(View { tip, pin, committed: None })
    }

    async fn acquire(&mut self, claim: Claim, patience: Patience) -> Result<View, PageError> {
        let (lock, answer) = self.pages.writers(|writers, _| writers.request(claim, patience));
        self.lock = Some(lock);
        let view = answer.wait().await.and_then(|()| self.pages.view_of(lock));
        view.map(|(pin, tip)| View { pin, tip, committed: None }).inspect_err(|_| self.release())
    }

    /// Gives up the write lock at once. The commit then fails.
    pub fn release(&mut self) {
        if let Some(lock) = self.lock.take() {
            self.pages.writers(|writers, _| writers.release(lock));
        }
    }

    /// `end` is the offset up to which the file will reach.
    fn change(
        &mut self,
        end: u64,
        change: impl FnOnce(&Pages, &View, &mut Changes) -> Result<(), PageError>,
    ) -> Result<(), PageError> {
        self.seen = None;
        let result = match (&self.view, &mut self.changes) {
            (_, Some(Err(error))) => Err(error.clone()),
            _ if end > FILE_BYTES_MAX => Err(PageError::TooLarge(FILE_BYTES_MAX)),
            (Some(view), Some(Ok(changes))) => change(&self.pages, view, changes),
            _ => Err(PageError::Displaced),
        };
        result.inspect_err(|error| self.changes = Some(Err(error.clone())))
    }

    fn view(&self) -> Result<&View, PageError> {
        self.view.as_ref().ok_or(PageError::Expired("the transaction has ended"))
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.release();
    }
}

impl View {
    fn read(&self, changes: Option<&Changes>, number: u32, block: &mut Block) -> Result<(), PageError> {
        if changes.or(self.committed.as_deref()).map_or(Ok(false), |changes| changes.read(number, block))? {
            return Ok(());
        }
        match self.tip.blocks.get(&number) {
            Some(pending) => *block = **pending,
            None => self.pin.read(number, block)?,
        }
        Ok(())
    }
}
