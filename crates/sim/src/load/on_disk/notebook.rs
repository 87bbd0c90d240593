//! The machine on disk of the simulator. Each command adds a line with a unique number, and its reply is the position.
//!
//! The file has one frame per batch: length, checksum, bookmark and lines. A checksum covers all frames so far. So a
//! power loss takes a suffix of the batches. Nodes cut their batches differently, so their files differ.

use std::sync::Arc;

use slimcluster_core::Index;
use slimcluster_core::base::random::Random;
use slimcluster_core::log::storage::Reply;
use slimcluster_core::machine::disk::{Bookmark, DiskError, DiskMachine, Image, RawBatch};
use slimcluster_wal::Disk as _;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::file::{File, INCOMING, STATE, full_or_failed};
use super::watched::Shared;
use crate::cluster::disk::Mounted;

const BOOKMARK_BYTES: usize = 24;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Line {
    pub index: Index,
    pub id: u64,
}

/// The part of the machine that readers and checks see.
#[derive(Default)]
pub(super) struct Seen {
    pub lines: Vec<Line>,
    /// The number of lines that the history has checked.
    pub checked: usize,
    /// The last command of the state when it was opened.
    opened_at: Index,
}

impl Seen {
    /// Whether the line may have come with the files, so that its caller gets no reply.
    pub fn has_skipped(&self, line: Line) -> bool {
        line.index <= self.opened_at
    }
}

pub(super) struct Notebook {
    disk: Arc<Mounted>,
    seen: Shared<Seen>,
    rng: Random,
    /// `None` until the machine is open.
    pages: Option<Pages>,
}

#[derive(Clone)]
struct Pages {
    file: File,
    /// The frames as they were written. A difference to the file stands for a wrong checksum of a page.
    bytes: Vec<u8>,
    checksum: u64,
}

impl Notebook {
    pub fn new(disk: Arc<Mounted>, seen: Shared<Seen>, rng: Random) -> Self {
        Notebook { disk, seen, rng, pages: None }
    }

    fn pages(&mut self) -> Result<&mut Pages, DiskError> {
        self.pages.as_mut().ok_or_else(|| DiskError::Failed("the machine is not open".to_owned()))
    }
}

impl DiskMachine for Notebook {
    fn open(&mut self) -> Result<Bookmark, DiskError> {
        let file = File::open(&self.disk, STATE)?;
        self.disk.sync_directory().map_err(full_or_failed)?;
        let mut bytes = file.read(0, usize::MAX)?;
        let mut end = 0;
        let mut checksum = 0;
        let mut bookmark = Bookmark::default();
        let mut lines = Vec::new();
        while let Some((body, next)) = frame(&bytes[end..], checksum) {
            bookmark = Bookmark::from_bytes(&body[..BOOKMARK_BYTES])?;
            let words = body[BOOKMARK_BYTES..].as_chunks().0.as_chunks().0.iter();
            let line = |words: &[[u8; 8]; 2]| words.map(u64::from_le_bytes);
            lines.extend(words.map(line).map(|[index, id]| Line { index: Index(index), id }));
            end = end + 16 + body.len();
            checksum = next;
        }
        bytes.truncate(end);
        self.pages = Some(Pages { file, bytes, checksum });
        let mut seen = self.seen.lock();
        seen.lines = lines;
        seen.checked = 0;
        seen.opened_at = bookmark.index();
        Ok(bookmark)
    }

    fn apply(&mut self, batch: &mut RawBatch<'_>) -> Result<(), DiskError> {
        // A machine may end a batch early.
        let lines_max = if self.rng.chance(1, 8) { 1 + self.rng.below(4) as usize } else { usize::MAX };
        let before = self.seen.lock().lines.len();
        let mut lines = Vec::new();
        while lines.len() < lines_max
            && batch.apply_next(|cx, command, digest| {
                let id = command.last_chunk().ok_or_else(|| DiskError::Failed("a command is too short".to_owned()))?;
                let position = ((before + lines.len()) as u64).to_le_bytes();
                digest.add(&[*id, position].concat());
                lines.push(Line { index: cx.index(), id: u64::from_be_bytes(*id) });
                Ok(Reply::from(&position))
            })?
        {}
        let mut body = batch.bookmark().to_bytes();
        body.extend(lines.iter().flat_map(|line| [line.index.0, line.id]).flat_map(u64::to_le_bytes));
        let pages = self.pages()?;
        let checksum = xxh3_64_with_seed(&body, pages.checksum);
        let frame = [&(body.len() as u64).to_le_bytes()[..], &checksum.to_le_bytes(), &body].concat();
        pages.file.write(pages.bytes.len() as u64, &frame)?;
        pages.bytes.extend(frame);
        pages.checksum = checksum;
        self.seen.lock().lines.extend(lines);
        Ok(())
    }

    fn sync(&mut self) -> Result<(), DiskError> {
        self.pages()?.file.sync()
    }

    fn export(&mut self) -> Result<Option<Arc<dyn Image>>, DiskError> {
        Ok(Some(Arc::new(self.pages()?.clone())))
    }

    fn import(&mut self) -> Result<(), DiskError> {
        self.disk.rename(INCOMING, STATE).map_err(full_or_failed)?;
        self.pages = None;
        Ok(())
    }

    /// Now and then, this looks for damage.
    fn upkeep(&mut self) -> Result<(), DiskError> {
        if !self.rng.chance(1, 4) {
            return Ok(());
        }
        let pages = self.pages()?;
        pages.file.drop_cache()?;
        pages.read(0, &mut vec![0; pages.bytes.len()])
    }
}

impl Image for Pages {
    fn bytes(&self) -> u64 {
        self.bytes.len() as u64
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        let found = self.file.read(offset, buffer.len())?;
        if found != self.bytes[offset as usize..][..buffer.len()] {
            return Err(DiskError::Damaged(format!("the bytes after {offset} have changed")));
        }
        buffer.copy_from_slice(&found);
        Ok(())
    }
}

/// The body and the checksum of the first frame, if it is whole and follows the frame with the checksum `before`.
fn frame(bytes: &[u8], before: u64) -> Option<(&[u8], u64)> {
    let (length, rest) = bytes.split_first_chunk()?;
    let (checksum, rest) = rest.split_first_chunk()?;
    let body = rest.get(..u64::from_le_bytes(*length).try_into().ok()?)?;
    let checksum = u64::from_le_bytes(*checksum);
    (body.len() >= BOOKMARK_BYTES && xxh3_64_with_seed(body, before) == checksum).then_some((body, checksum))
}
