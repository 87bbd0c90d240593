//! The backup file. This module encodes a backup, verifies it, and restores it into an empty data directory.
//!
//! A backup file is a sequence of *frames*: blocks with a magic, a length and a checksum (see `frame.rs`).
//!
//! 1. The first frame has the magic `slimback`. Its body is the Protobuf message `HeadRecord`, which holds the cluster
//!    id, the node name, the cluster's UUID, the nodes that bootstrapped the cluster, and the baseline of a snapshot.
//!    From version 4 on, it also lists the name and size of each on-disk state machine.
//! 2. Frames with the magic `slimpart` each hold one piece of the snapshot. Only the last piece is shorter than
//!    256 KiB, so a truncated file is detected.
//! 3. Frames with the magic `slimdisk` hold the images of the on-disk state machines, in the listed order, with up to
//!    256 KiB in each frame. An *image* is the whole state of an on-disk state machine as one file.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use slimcluster_core::ClusterUuid;
use slimcluster_core::log::configuration::Configuration;
use slimcluster_core::log::format::{self, FORMAT_FIRST, UnknownFormat};
use slimcluster_core::log::snapshots::{PIECE_BYTES, Received, Snapshot, SnapshotStore as _};
use slimcluster_core::log::storage::{Baseline, Identity, Phase, StorageError};
use slimcluster_core::machine::disk::{DiskError, Image, Incoming as _};
use slimcluster_core::machine::version_of_snapshot;

use crate::directory::Directory;
use crate::mutants::PlantedBug;
use crate::stores::Stores;
use crate::{Disk, FreshIds, MachineFiles, Options, StdDisk, Wal, WalError, frame};

/// The magics of the three kinds of frames.
const HEAD: [u8; 8] = *b"slimback";
const PIECE: [u8; 8] = *b"slimpart";
const IMAGE: [u8; 8] = *b"slimdisk";

/// Everything in a backup but the state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Head {
    pub cluster_id: String,
    /// The node that has made the backup.
    pub name: String,
    /// The identity of the cluster, which unlike `cluster_id` changes with each recovery.
    pub uuid: ClusterUuid,
    /// The first configuration of the cluster.
    pub founders: Configuration,
    /// The position of the snapshot in the log, and the configuration there.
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
    #[error("cannot write the state of {name:?}: {reason}")]
    Image { name: String, reason: String },
    #[error("{path} {format}")]
    Version { path: String, format: UnknownFormat },
}

/// The frames of the head and the snapshot, or those of one image. Each step reads from the storage.
pub type Section = Box<dyn Iterator<Item = Result<Bytes, StorageError>> + Send>;

/// The size of a backup, and its sections. `images` are those of the machines on disk at the snapshot, with their
/// names.
pub fn encode(
    head: &Head,
    snapshot: Arc<dyn Snapshot>,
    images: Vec<(String, Arc<dyn Image>)>,
) -> Result<(u64, Vec<Section>), StorageError> {
    let record = HeadRecord {
        cluster_id: head.cluster_id.clone(),
        name: head.name.clone(),
        uuid: head.uuid.to_bytes().to_vec(),
        founders: head.founders.encode().to_vec(),
        baseline: head.baseline.encode(),
        images: images.iter().map(|(name, image)| ImageRecord { name: name.clone(), bytes: image.bytes() }).collect(),
    };
    // The head gets the format version of the snapshot, so that a build which cannot read that refuses the backup.
    let version = version_of_snapshot(&snapshot.read(0)?).unwrap_or(FORMAT_FIRST);
    let head = frame::encode_in_version(version, HEAD, &record.encode_to_vec())?.freeze();
    // All pieces but the last one have the full size.
    let last_piece = snapshot.pieces()?.saturating_sub(1);
    let framed = |bytes: u64, pieces: u64| bytes + pieces * frame::HEADER_BYTES as u64;
    // Each piece gets a frame header.
    let of_snapshot = framed(last_piece * PIECE_BYTES as u64 + snapshot.read(last_piece)?.len() as u64, last_piece + 1);
    let of_images = record.images.iter().map(|image| framed(image.bytes, pieces_of(image.bytes).count() as u64));
    let bytes = head.len() as u64 + of_snapshot + of_images.sum::<u64>();

    let pieces = (0..=last_piece).map(move |piece| Ok(frame::encode(PIECE, &snapshot.read(piece)?)?.freeze()));
    let images = images.into_iter().map(|(_, image)| -> Section {
        Box::new(pieces_of(image.bytes()).map(move |(offset, length)| {
            let mut piece = vec![0; length];
            image.read(offset, &mut piece).map_err(|error| StorageError::Failed(error.to_string()))?;
            Ok(frame::encode(IMAGE, &piece)?.freeze())
        }))
    });
    let first: Section = Box::new(std::iter::once(Ok(head)).chain(pieces));
    Ok((bytes, std::iter::once(first).chain(images).collect()))
}

/// The offset and the length of each piece of an image.
fn pieces_of(bytes: u64) -> impl Iterator<Item = (u64, usize)> {
    (0..bytes).step_by(PIECE_BYTES).map(move |offset| (offset, (bytes - offset).min(PIECE_BYTES as u64) as usize))
}

/// Gets the bytes of the backup that are read so far, and its size. Each pass over the file begins at 0.
pub type Progress = Box<dyn Fn(u64, u64)>;

/// Reads the body of the frame with this magic at this offset. Returns `None` if no valid one is there.
type Frames = Box<dyn Fn([u8; 8], u64) -> Result<Option<Vec<u8>>, BackupError>>;

/// A file or a stream that holds a backup.
pub struct Backup {
    pub head: Head,
    path: String,
    frames: Frames,
    first_piece: u64,
    images: Vec<ImageRecord>,
    progress: Box<dyn Fn(u64)>,
}

/// A piece of a backup.
enum Part<'a> {
    /// The number of a piece of the snapshot.
    Snapshot(u64),
    Image {
        name: &'a str,
        offset: u64,
    },
}

impl Backup {
    /// Reads and verifies the whole file.
    pub fn open(path: &Path) -> Result<Backup, BackupError> {
        Backup::open_with(path, Box::new(|_, _| ()))
    }

    /// Like [`Backup::open`]. This call and all later ones report their progress.
    pub fn open_with(path: &Path, progress: Progress) -> Result<Backup, BackupError> {
        let real = path.canonicalize();
        let path = path.display().to_string();
        let open_error = |source| BackupError::Open { path: path.clone(), source };
        let real = real.map_err(open_error)?;
        let disk = StdDisk::open_read_only(real.parent().unwrap_or(&real)).map_err(open_error)?;
        let name = real.file_name().unwrap_or_default().to_string_lossy();
        Backup::read_with(Arc::new(disk), &name, path, progress)
    }

    /// Like [`Backup::open`], for the file `name` on any disk. Errors call the file `path`.
    pub fn read(disk: Arc<dyn Disk>, name: &str, path: String) -> Result<Backup, BackupError> {
        Backup::read_with(disk, name, path, Box::new(|_, _| ()))
    }

    fn read_with(disk: Arc<dyn Disk>, name: &str, path: String, progress: Progress) -> Result<Backup, BackupError> {
        // The default `PlantedBug` is none: no deliberate bug of the mutation tests.
        let file = Directory::new(disk, PlantedBug::default()).open(name)?;
        let size = file.len()?;
        let mut backup = Backup::read_head(path, Box::new(move |magic, at| Ok(frame::read(&file, magic, at)?)))?;
        backup.progress = Box::new(move |offset| progress(offset, size));
        // This pass only verifies the pieces, and stores none.
        backup.read_pieces(|_, _| Ok(()))?;
        Ok(backup)
    }

    /// Reads only the head. One later call may read the rest, and finds damage on its way.
    pub fn stream(stream: impl Read + 'static, path: String) -> Result<Backup, BackupError> {
        let stream = RefCell::new(stream);
        let name = path.clone();
        // A stream is read in order, so the offset is not needed.
        let next = move |magic, _| {
            let frame = frame::read_next(&mut *stream.borrow_mut(), magic);
            let frame = frame.map_err(|source| BackupError::Open { path: name.clone(), source })?;
            let Some((version, body)) = frame else { return Ok(None) };
            format::check(version).map_err(|format| BackupError::Version { path: name.clone(), format })?;
            Ok(Some(body))
        };
        Backup::read_head(path, Box::new(next))
    }

    fn read_head(path: String, frames: Frames) -> Result<Backup, BackupError> {
        // A missing head becomes an empty body, which the decoding rejects.
        let body = frames(HEAD, 0)?.unwrap_or_default();
        let Some((head, images)) = decode(&body) else { return Err(BackupError::Broken { path, offset: 0 }) };
        let first_piece = (frame::HEADER_BYTES + body.len()) as u64;
        Ok(Backup { head, path, frames, first_piece, images, progress: Box::new(drop) })
    }

    /// The names of the state machines on disk.
    pub fn machines_on_disk(&self) -> Vec<&str> {
        self.images.iter().map(|image| image.name.as_str()).collect()
    }

    /// Writes the image of a machine on disk.
    pub fn extract(&self, machine: &str, out: &mut dyn std::io::Write) -> Result<(), BackupError> {
        self.read_pieces(|part, piece| match part {
            Part::Image { name, .. } if name == machine => {
                out.write_all(piece).map_err(|error| image_error(name, error))
            }
            _ => Ok(()),
        })
    }

    /// Creates the store of a new node with this state. `fresh` has its new random ids. The node is no voter, until
    /// [`crate::make_only_voter`].
    pub fn restore(&self, disk: Arc<dyn Disk>, fresh: FreshIds) -> Result<Wal, BackupError> {
        if !Stores::lock(Arc::clone(&disk))?.in_use.is_empty() {
            return Err(BackupError::NotEmpty { directory: disk.describe() });
        }
        let Head { cluster_id, uuid, founders, baseline, .. } = self.head.clone();
        // The directory is empty, so this creates a new store.
        let (mut wal, new_store) = Wal::open(disk, Options::default(), &cluster_id, fresh)?;

        let snapshots = wal.snapshots();
        let mut machines = BTreeMap::new();
        for ImageRecord { name, bytes } in &self.images {
            let folder = snapshots
                .folder()
                .ok_or_else(|| image_error(name, "the storage is not a directory of the file system"))?;
            let files = MachineFiles::new(&folder, name).map_err(|reason| image_error(name, reason))?;
            machines.insert(name.as_str(), (files.incoming(), files, *bytes));
        }
        self.read_pieces(|part, piece| match part {
            Part::Snapshot(number) => Ok(snapshots.write(baseline.last.index, number, piece)?),
            Part::Image { name, offset } => {
                let Some((incoming, _, bytes)) = machines.get_mut(name) else { return Ok(()) };
                incoming.write(offset, piece).map_err(|error| image_error(name, error))?;
                // Thousands of images must not stay open together.
                if offset + piece.len() as u64 == *bytes {
                    incoming.close();
                }
                Ok(())
            }
        })?;
        for (name, (mut incoming, files, bytes)) in machines {
            // Sync each image, and give it the name under which the machine imports it at its first start.
            let accepted: Result<(), DiskError> = incoming.finish(bytes).and_then(|()| files.accept_incoming());
            accepted.map_err(|error| image_error(name, error))?;
        }
        // Make the node a part of the backup's cluster, make the snapshot count, and begin an empty log after it.
        wal.adopt(&Identity { phase: Phase::Formed { uuid, founders }, ..new_store.identity })?;
        wal.keep_snapshot(&baseline)?;
        wal.begin_after(&baseline)?;
        Ok(wal)
    }

    /// Passes each piece of the snapshot and of the images to `take`, and fails at the first one that is missing or
    /// damaged.
    fn read_pieces(&self, mut take: impl FnMut(Part<'_>, &[u8]) -> Result<(), BackupError>) -> Result<(), BackupError> {
        let mut offset = self.first_piece;
        let mut next = |magic, is_right: &dyn Fn(&[u8]) -> bool| {
            let piece = (self.frames)(magic, offset)?.filter(|piece| is_right(piece));
            let piece = piece.ok_or_else(|| BackupError::Broken { path: self.path.clone(), offset })?;
            offset += (frame::HEADER_BYTES + piece.len()) as u64;
            (self.progress)(offset);
            Ok::<_, BackupError>(piece)
        };
        // Each piece begins with the hash of the piece before it, which `is_next` checks. A short piece is the last
        // one.
        let mut received = Received::default();
        while !received.is_complete {
            let piece = next(PIECE, &|piece| received.is_next(piece))?;
            take(Part::Snapshot(received.pieces), &piece)?;
            received.add(&piece);
        }
        for ImageRecord { name, bytes } in &self.images {
            for (offset, length) in pieces_of(*bytes) {
                take(Part::Image { name, offset }, &next(IMAGE, &|piece| piece.len() == length)?)?;
            }
        }
        Ok(())
    }
}

fn image_error(name: &str, reason: impl ToString) -> BackupError {
    BackupError::Image { name: name.to_owned(), reason: reason.to_string() }
}

fn decode(body: &[u8]) -> Option<(Head, Vec<ImageRecord>)> {
    let HeadRecord { cluster_id, name, uuid, founders, baseline, images } = HeadRecord::decode(body).ok()?;
    let uuid = ClusterUuid::from_bytes(uuid.try_into().ok()?);
    let founders = Configuration::decode(&founders).ok()?;
    let baseline = Baseline::decode(&baseline)?;
    Some((Head { cluster_id, name, uuid, founders, baseline }, images))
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
    /// Needs version 4.
    #[prost(message, repeated, tag = "6")]
    images: Vec<ImageRecord>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct ImageRecord {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(uint64, tag = "2")]
    bytes: u64,
}
