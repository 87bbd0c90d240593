//! A backup is one file: a frame that describes the cluster and a snapshot, then a frame for each of its pieces.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use slimcluster_core::ClusterUuid;
use slimcluster_core::format::FORMAT_FIRST;
use slimcluster_core::machine::version_of_snapshot;
use slimcluster_core::raft::Configuration;
use slimcluster_core::snapshots::{Received, Snapshot};
use slimcluster_core::storage::{Baseline, Identity, Phase, StorageError};

use crate::device::{Directory, StoreFile};
use crate::mutants::Planted;
use crate::stores::Stores;
use crate::{Disk, FreshIds, Options, StdDisk, Wal, WalError, frame};

const HEAD: [u8; 8] = *b"slimback";
const PIECE: [u8; 8] = *b"slimpart";

/// Everything in a backup but the state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Head {
    pub cluster_id: String,
    /// The node that has made the backup.
    pub name: String,
    pub uuid: ClusterUuid,
    pub founders: Configuration,
    pub baseline: Baseline,
}

#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("{path} is no complete backup: the part at offset {offset} is cut off or damaged; use another one")]
    Broken { path: String, offset: u64 },
    #[error(
        "{directory} holds data of a node, or of an interrupted restore: move it aside, or name an empty directory"
    )]
    NotEmpty { directory: String },
    #[error("cannot open {path}: {source}")]
    Open { path: String, source: std::io::Error },
    #[error(transparent)]
    Store(#[from] WalError),
}

/// The bytes of a backup, frame by frame. Each step reads from the storage.
pub fn encode(
    head: &Head,
    snapshot: Arc<dyn Snapshot>,
) -> Result<impl Iterator<Item = Result<Bytes, StorageError>> + use<>, StorageError> {
    let record = HeadRecord {
        cluster_id: head.cluster_id.clone(),
        name: head.name.clone(),
        uuid: head.uuid.to_bytes().to_vec(),
        founders: head.founders.encode().to_vec(),
        baseline: head.baseline.encode(),
    };
    let version = version_of_snapshot(&snapshot.read(0)?).unwrap_or(FORMAT_FIRST);
    let head = frame::encode_in_version(version, HEAD, &record.encode_to_vec())?.freeze();
    let pieces = (0..snapshot.pieces()?).map(move |piece| Ok(frame::encode(PIECE, &snapshot.read(piece)?)?.freeze()));
    Ok(std::iter::once(Ok(head)).chain(pieces))
}

/// A file that holds a complete backup.
pub struct Backup {
    pub head: Head,
    path: String,
    file: StoreFile,
    first_piece: u64,
}

impl Backup {
    /// Reads and verifies the whole file.
    pub fn open(path: &Path) -> Result<Backup, BackupError> {
        let (real, path) = (path.canonicalize(), path.display().to_string());
        let unopened = |source| BackupError::Open { path: path.clone(), source };
        let real = real.map_err(unopened)?;
        let disk = StdDisk::open_read_only(real.parent().unwrap_or(&real)).map_err(unopened)?;
        let name = real.file_name().unwrap_or_default().to_string_lossy();
        Backup::read(Arc::new(disk), &name, path)
    }

    /// Like [`Backup::open`], for the file `name` on any disk. Errors call the file `path`.
    pub fn read(disk: Arc<dyn Disk>, name: &str, path: String) -> Result<Backup, BackupError> {
        let file = Directory::new(disk, Planted::default()).open(name)?;
        let body = frame::read(&file, HEAD, 0)?.unwrap_or_default();
        let Some(head) = decode(&body) else { return Err(BackupError::Broken { path, offset: 0 }) };
        let backup = Backup { head, path, file, first_piece: (frame::HEADER_BYTES + body.len()) as u64 };
        backup.read_pieces(|_, _| Ok(()))?;
        Ok(backup)
    }

    /// Creates the store of a new node with this state. The node is no voter, until [`crate::make_only_voter`].
    pub fn restore(&self, disk: Arc<dyn Disk>, fresh: FreshIds) -> Result<Wal, BackupError> {
        if !Stores::lock(Arc::clone(&disk))?.in_use.is_empty() {
            return Err(BackupError::NotEmpty { directory: disk.describe() });
        }
        let Head { cluster_id, uuid, founders, baseline, .. } = self.head.clone();
        let (mut wal, recovered) = Wal::open(disk, Options::default(), &cluster_id, fresh)?;

        let snapshots = wal.snapshots();
        self.read_pieces(|number, piece| snapshots.write(baseline.last.index, number, piece))?;
        wal.adopt(&Identity { phase: Phase::Formed { uuid, founders }, ..recovered.identity })?;
        wal.keep_snapshot(&baseline)?;
        wal.begin_after(&baseline)?;
        Ok(wal)
    }

    fn read_pieces(&self, take: impl Fn(u64, &[u8]) -> Result<(), WalError>) -> Result<(), BackupError> {
        let (mut received, mut offset) = (Received::default(), self.first_piece);
        while !received.is_complete {
            let piece = frame::read(&self.file, PIECE, offset)?.filter(|piece| received.is_next(piece));
            let piece = piece.ok_or_else(|| BackupError::Broken { path: self.path.clone(), offset })?;
            take(received.pieces, &piece)?;
            received.add(&piece);
            offset += (frame::HEADER_BYTES + piece.len()) as u64;
        }
        Ok(())
    }
}

fn decode(body: &[u8]) -> Option<Head> {
    let HeadRecord { cluster_id, name, uuid, founders, baseline } = HeadRecord::decode(body).ok()?;
    let uuid = ClusterUuid::from_bytes(uuid.try_into().ok()?);
    let (founders, baseline) = (Configuration::decode(&founders).ok()?, Baseline::decode(&baseline)?);
    Some(Head { cluster_id, name, uuid, founders, baseline })
}

#[derive(Clone, PartialEq, prost::Message)]
struct HeadRecord {
    #[prost(string, tag = "1")]
    cluster_id: String,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(bytes = "vec", tag = "3")]
    uuid: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    founders: Vec<u8>,
    #[prost(bytes = "vec", tag = "5")]
    baseline: Vec<u8>,
}
