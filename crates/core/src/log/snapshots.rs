//! The snapshots of a storage. A snapshot is a stream of bytes. The storage keeps it in pieces, so that the whole
//! snapshot never has to be in memory.
//!
//! A snapshot is named by the `index` of its last log entry. It is *unfinished* until the storage is told to *keep* it,
//! which makes it permanent.

use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::storage::{StorageError, StoredSnapshot};
use crate::Index;
use crate::base::sorted::VecMap;

/// The size of a piece. Only the last piece of a snapshot is shorter. It may be empty.
pub const PIECE_BYTES: usize = 256 << 10;
/// The size limit of a log grows to this many times the size of its largest snapshot. A node keeps the log after the
/// older of two snapshots, and that part of the log has two or three times the size of a snapshot.
pub const LOG_PER_SNAPSHOT: u64 = 4;
/// Each piece begins with its *link*: the hash of the piece before it. So pieces of two snapshots never pass for one.
pub(crate) const LINK_BYTES: usize = 8;
const DATA_BYTES: u64 = (PIECE_BYTES - LINK_BYTES) as u64;

/// The bytes of log between two snapshots. With four times the state, snapshots add a quarter to the writes of the log.
/// The interval stays between `bytes_min` and `bytes_max`, unless the state is larger.
pub fn interval(state_bytes: u64, bytes_min: u64, bytes_max: u64) -> u64 {
    state_bytes.saturating_mul(4).min(bytes_max).max(bytes_min).max(state_bytes)
}

/// Writes and reads snapshots. Any thread may call the methods, and they block.
pub trait SnapshotStore: Send + Sync {
    /// Writes a piece of the snapshot at `index`. The pieces come in order. Piece 0 begins a new snapshot, and the
    /// storage forgets all earlier ones that it was not told to keep. The pieces need not be durable yet.
    ///
    /// # Errors
    /// The snapshot is lost. The storage itself still works, unless its
    /// [`StorageWriter`](crate::log::storage::StorageWriter) was dropped. Then every write fails, so that the thread
    /// ends.
    fn write(&self, index: Index, piece: u64, bytes: &[u8]) -> Result<(), StorageError>;

    /// Opens a snapshot that [`StorageWriter::keep_snapshot`](crate::log::storage::StorageWriter::keep_snapshot) has
    /// kept.
    ///
    /// # Errors
    /// There is no such snapshot, or it cannot be read.
    fn open(&self, index: Index) -> Result<Arc<dyn Snapshot>, StorageError>;

    /// Opens a snapshot that is not kept yet, so that it can be continued after a restart.
    ///
    /// # Errors
    /// There is no such snapshot, or it cannot be read.
    fn open_unfinished(&self, index: Index) -> Result<Arc<dyn Snapshot>, StorageError>;

    /// The folder in which the state machines on disk keep their files. It need not exist yet. A storage with another
    /// identity must name another folder. The default is that a durable storage supports no such machines.
    fn folder(&self) -> Option<PathBuf> {
        None
    }
}

/// An open snapshot. It stays readable when the storage deletes the snapshot.
pub trait Snapshot: Send + Sync {
    /// Reads a piece.
    ///
    /// # Errors
    /// The snapshot has no such piece, or the piece is damaged.
    fn read(&self, piece: u64) -> Result<Bytes, StorageError>;

    /// The number of pieces.
    ///
    /// # Errors
    /// The snapshot cannot be read.
    fn pieces(&self) -> Result<u64, StorageError>;
}

/// The first pieces of a snapshot, as far as a node has them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Received {
    pub pieces: u64,
    pub is_complete: bool,
    /// The snapshot is complete, but an on-disk state machine still copies its files from a peer.
    pub awaits_disk: bool,
    /// The hash of the last piece, with which the next one must begin.
    link: u64,
}

impl Received {
    /// The pieces of an unfinished snapshot that a node can use.
    pub(crate) fn of(store: &dyn SnapshotStore, index: Index) -> Result<Self, StorageError> {
        let mut received = Received::default();
        let snapshot = match store.open_unfinished(index) {
            Ok(snapshot) => snapshot,
            // `Full` stands for a temporary lack of resources. The snapshot may exist, so the caller must try again
            // instead of starting over.
            Err(full @ StorageError::Full(_)) => return Err(full),
            // There is no usable snapshot, so the transfer begins with the first piece.
            Err(StorageError::Failed(_)) => return Ok(received),
        };
        while !received.is_complete
            && let Ok(piece) = snapshot.read(received.pieces)
            && received.is_next(&piece)
        {
            received.add(&piece);
        }
        Ok(received)
    }

    /// Whether `piece` continues these pieces.
    pub fn is_next(&self, piece: &[u8]) -> bool {
        !self.is_complete && piece.len() <= PIECE_BYTES && piece.starts_with(&self.link.to_le_bytes())
    }

    pub fn add(&mut self, piece: &[u8]) {
        self.pieces += 1;
        self.is_complete = piece.len() < PIECE_BYTES;
        self.link = xxh3_64(piece);
    }
}

/// Cuts a stream of bytes into pieces.
pub struct PieceWriter<'a> {
    store: &'a dyn SnapshotStore,
    index: Index,
    written: Received,
    /// The next piece.
    buffer: Vec<u8>,
    /// Why the store has refused a piece. An encoder may hide that behind an error of its own.
    pub(crate) failure: Option<String>,
}

impl<'a> PieceWriter<'a> {
    /// Begins the snapshot at `index`.
    pub fn new(store: &'a dyn SnapshotStore, index: Index) -> Self {
        let mut buffer = Vec::with_capacity(PIECE_BYTES);
        // The first piece has no predecessor, so its link is 0.
        buffer.extend(Received::default().link.to_le_bytes());
        PieceWriter { store, index, written: Received::default(), buffer, failure: None }
    }

    /// Writes the last piece. Returns the size of the snapshot.
    ///
    /// # Errors
    /// The snapshot is lost.
    pub fn finish(mut self) -> io::Result<u64> {
        let bytes = self.written.pieces * PIECE_BYTES as u64 + self.buffer.len() as u64;
        self.write_piece()?;
        Ok(bytes)
    }

    fn write_piece(&mut self) -> io::Result<()> {
        let written = self.store.write(self.index, self.written.pieces, &self.buffer);
        written.inspect_err(|error| self.failure = Some(error.to_string())).map_err(io::Error::other)?;
        self.written.add(&self.buffer);
        self.buffer.clear();
        self.buffer.extend(self.written.link.to_le_bytes());
        Ok(())
    }
}

impl Write for PieceWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let fitting = bytes.len().min(PIECE_BYTES - self.buffer.len());
        self.buffer.extend_from_slice(&bytes[..fitting]);
        if self.buffer.len() == PIECE_BYTES {
            self.write_piece()?;
        }
        Ok(fitting)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Reads a snapshot as a stream, from any position on.
#[derive(Clone)]
pub(crate) struct PieceReader {
    snapshot: Arc<dyn Snapshot>,
    pub position: u64,
    /// The last piece that was read, and its number.
    current: Option<(u64, Bytes)>,
}

impl PieceReader {
    pub fn new(snapshot: Arc<dyn Snapshot>) -> Self {
        PieceReader { snapshot, position: 0, current: None }
    }
}

impl Read for PieceReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        // `position` counts only data, without the link at the start of each piece.
        let piece = self.position / DATA_BYTES;
        let offset = LINK_BYTES + (self.position % DATA_BYTES) as usize;
        let bytes = match &self.current {
            Some((number, bytes)) if *number == piece => bytes,
            _ => {
                let bytes = self.snapshot.read(piece).map_err(io::Error::other)?;
                &self.current.insert((piece, bytes)).1
            }
        };
        let rest = bytes.get(offset..).unwrap_or_default();
        let count = rest.len().min(buffer.len());
        buffer[..count].copy_from_slice(&rest[..count]);
        self.position += count as u64;
        Ok(count)
    }
}

/// Snapshots in memory, for a storage that ends with the process.
#[derive(Default)]
pub struct MemorySnapshots(Mutex<InMemory>);

#[derive(Default)]
struct InMemory {
    snapshots: VecMap<Index, Vec<Bytes>>,
    /// The newest snapshot that is kept.
    kept: Index,
    is_closed: bool,
}

impl MemorySnapshots {
    /// The newest snapshot that is kept.
    pub fn newest(&self) -> Option<StoredSnapshot> {
        let memory = self.lock();
        let pieces = memory.snapshots.get(&memory.kept)?;
        Some(StoredSnapshot { index: memory.kept, bytes: pieces.iter().map(|piece| piece.len() as u64).sum() })
    }

    /// Keeps the snapshot at `index` and, like a disk, the one that was kept before it.
    pub fn keep(&self, index: Index) {
        let mut memory = self.lock();
        let before = std::mem::replace(&mut memory.kept, index);
        memory.snapshots.retain(|at, _| *at >= before);
    }

    /// Refuses further writes.
    pub fn close(&self) {
        self.lock().is_closed = true;
    }

    fn lock(&self) -> MutexGuard<'_, InMemory> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl SnapshotStore for MemorySnapshots {
    fn write(&self, index: Index, piece: u64, bytes: &[u8]) -> Result<(), StorageError> {
        let InMemory { snapshots, kept, is_closed } = &mut *self.lock();
        if piece == 0 {
            // Drop older unfinished snapshots. One with a higher index comes from another node, which may still send
            // the rest.
            snapshots.retain(|at, _| at <= kept || *at > index);
            snapshots.insert(index, Vec::new());
        }
        let pieces = snapshots.get_mut(&index).filter(|pieces| !*is_closed && pieces.len() as u64 >= piece);
        let Some(pieces) = pieces else {
            return Err(StorageError::Failed(format!("the snapshot at {index} is no longer wanted")));
        };
        pieces.truncate(piece as usize);
        pieces.push(Bytes::copy_from_slice(bytes));
        Ok(())
    }

    fn open(&self, index: Index) -> Result<Arc<dyn Snapshot>, StorageError> {
        match self.lock().snapshots.get(&index) {
            Some(pieces) => Ok(Arc::new(Pieces(pieces.clone()))),
            None => Err(StorageError::Failed(format!("there is no snapshot at {index}"))),
        }
    }

    fn open_unfinished(&self, index: Index) -> Result<Arc<dyn Snapshot>, StorageError> {
        self.open(index)
    }
}

struct Pieces(Vec<Bytes>);

impl Snapshot for Pieces {
    fn read(&self, piece: u64) -> Result<Bytes, StorageError> {
        let found = usize::try_from(piece).ok().and_then(|piece| self.0.get(piece));
        found.cloned().ok_or_else(|| StorageError::Failed(format!("the snapshot has no piece {piece}")))
    }

    fn pieces(&self) -> Result<u64, StorageError> {
        Ok(self.0.len() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_comes_back_from_its_pieces() {
        let data = DATA_BYTES as usize;
        for length in [0, 1, data - 1, data, 2 * data + 7] {
            let stream: Vec<u8> = (0..length).map(|at| (at / 251) as u8).collect();
            let store = MemorySnapshots::default();
            let mut writer = PieceWriter::new(&store, Index(9));
            writer.write_all(&stream).unwrap();
            let pieces = length as u64 / DATA_BYTES + 1;
            assert_eq!(writer.finish().unwrap(), length as u64 + pieces * LINK_BYTES as u64);
            let received = Received::of(&store, Index(9)).unwrap();
            assert_eq!((received.pieces, received.is_complete), (pieces, true));
            let mut reader = PieceReader::new(store.open(Index(9)).unwrap());
            let mut read = Vec::new();
            reader.read_to_end(&mut read).unwrap();
            assert!(read == stream, "{length}");
            reader.position = length as u64 / 2;
            read.clear();
            reader.read_to_end(&mut read).unwrap();
            assert!(read == stream[length / 2..], "{length}");
        }
    }

    #[test]
    fn a_piece_of_another_snapshot_does_not_continue_this_one() {
        let store = MemorySnapshots::default();
        for (index, byte) in [(1, 7), (2, 8)] {
            let mut writer = PieceWriter::new(&store, Index(index));
            writer.write_all(&vec![byte; 2 * PIECE_BYTES]).unwrap();
            writer.finish().unwrap();
            store.keep(Index(index));
        }
        let piece = |index, piece| store.open(Index(index)).unwrap().read(piece).unwrap();
        let mut received = Received::default();
        assert!(!received.is_next(&piece(1, 1)), "the first piece is missing");
        received.add(&piece(1, 0));
        assert!(received.is_next(&piece(1, 1)));
        assert!(!received.is_next(&piece(2, 1)));
        received.add(&piece(1, 1));
        received.add(&piece(1, 2));
        assert!(received.is_complete && !received.is_next(&piece(1, 2)));
    }
}
