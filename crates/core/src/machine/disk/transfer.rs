//! Transfers an *image*, the whole state of an on-disk state machine as one file, to another node or into a backup. A
//! node needs an image if its state is damaged, or if the log no longer has the commands that it lacks.
//!
//! This file has the messages and the sender, and `fetch.rs` has the receiver. That pulls one piece at a time. Each
//! request has the hash of what the receiver holds at that place, and the sender leaves out a piece that is equal. A
//! response can also list the hashes of the following pieces, so that equal ones need no request at all.
//!
//! So a transfer needs no record of its progress. It continues after a crash of either side, even with a newer image,
//! and it replaces pieces that a power loss has corrupted.
//!
//! An image may produce its bytes as a stream, so that a jump takes minutes. For one receiver, the sender therefore
//! reads such an image in order, from its start.
//!
//! The *replica* is the thread that applies the machine's commands. It exports and imports the images, and the
//! [`Backlog`] is the state that it shares with the other threads. To *cut* an image is to export it after an exact
//! command.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::backlog::{Backlog, BacklogState};
use super::machine::{DiskError, Image};
use crate::{Index, Instant, LogId, Term};

/// An image may cost space for as long as it exists. So it is given up after this time without a request.
const UNUSED_AFTER: Duration = Duration::from_secs(3);
/// A response must fit into a message.
pub(super) const PIECE_BYTES_MAX: usize = 512 << 10;
/// The hashes in one response. The driver throttles between responses, so one must not stand for much more work.
const HASHES_MAX: usize = 32;
/// Each side compares no further piece after this time. On a slow disk, the image would otherwise expire in between.
pub(super) const COMPARE_FOR: Duration = Duration::from_millis(250);

/// Asks a peer for one piece of an image.
#[derive(Clone, PartialEq, prost::Message)]
pub struct PieceRequest {
    /// The image must include the command with this term and index.
    #[prost(uint64, tag = "1")]
    pub(super) term: u64,
    #[prost(uint64, tag = "2")]
    pub(super) index: u64,
    #[prost(uint64, tag = "3")]
    pub(super) offset: u64,
    #[prost(uint32, tag = "4")]
    pub(super) length: u32,
    /// The hash of the bytes that the receiver has at this place.
    #[prost(fixed64, tag = "5")]
    pub(super) hash: u64,
    /// The receiver may have the following pieces, too.
    #[prost(bool, tag = "6")]
    pub(super) wants_hashes: bool,
    /// The image of the earlier pieces. If the sender has another one now, it only names that.
    #[prost(fixed64, optional, tag = "7")]
    pub(super) continued_id: Option<u64>,
    /// The index of the entry that has created a listed machine, so that no other one of that name answers.
    #[prost(uint64, tag = "8")]
    pub(super) created: u64,
}

/// The default says that the sender has no such image now.
#[derive(Clone, PartialEq, prost::Message)]
pub struct PieceResponse {
    #[prost(message, optional, tag = "1")]
    pub(super) image: Option<ImageRecord>,
    #[prost(fixed64, tag = "2")]
    pub(super) hash: u64,
    /// Empty if the receiver has these bytes.
    #[prost(bytes = "bytes", tag = "3")]
    pub(super) piece: Bytes,
    /// The hashes of any number of following pieces, in their order.
    #[prost(fixed64, repeated, tag = "4")]
    pub(super) next_hashes: Vec<u64>,
    /// A committed entry has removed the machine, so no node needs to keep its files.
    #[prost(bool, tag = "5")]
    pub(super) is_removed: bool,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(super) struct ImageRecord {
    #[prost(fixed64, tag = "1")]
    pub(super) id: u64,
    /// The last command of the image.
    #[prost(uint64, tag = "2")]
    pub(super) term: u64,
    #[prost(uint64, tag = "3")]
    pub(super) index: u64,
    #[prost(uint64, tag = "4")]
    pub(super) bytes: u64,
}

/// The image that a machine has exported. A machine has at most one at a time.
pub(super) struct ExportedImage {
    pub(super) image: Arc<dyn Image>,
    pub(super) id: u64,
    /// The last command that the image includes.
    pub(super) last: LogId,
    /// When the image was last read. It is `None` until the next step of the replica, because the export may have taken
    /// longer than [`UNUSED_AFTER`].
    pub(super) used: Option<Instant>,
    /// The pieces behind the last list of hashes, by their offsets, because the receiver asks for those that it lacks.
    /// Empty if the image has random access.
    pub(super) listed: BTreeMap<u64, Bytes>,
}

impl ExportedImage {
    pub(super) fn new(image: Arc<dyn Image>, id: u64, last: LogId) -> Self {
        ExportedImage { image, id, last, used: None, listed: BTreeMap::new() }
    }
}

/// A backup's reservation of an image. While it exists, the image is kept, because the backup first writes its
/// snapshot, which may take minutes.
#[doc(alias = "reservation")]
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct ImageWish;

impl BacklogState {
    /// Removes the exported image if it is not reserved, has no reader, and was not requested recently.
    pub(super) fn take_unused_image(&mut self, now: Instant) -> Option<ExportedImage> {
        self.exported.take_if(|exported| {
            let is_reserved = exported.last == self.reserved_at && self.reserved_by.strong_count() > 0;
            if is_reserved {
                exported.used = Some(now);
            }
            // A strong count of 1 means that no backup and no request of a peer is reading the image.
            now.since(*exported.used.get_or_insert(now)) >= UNUSED_AFTER && Arc::strong_count(&exported.image) == 1
        })
    }
}

/// The sending side.
impl Backlog {
    /// Answers a peer. This reads from the disk, on the caller's thread.
    pub fn serve(&self, mut clock: impl FnMut() -> Instant, request: &PieceRequest) -> PieceResponse {
        if self.lock().created.index.0 != request.created {
            return PieceResponse::default();
        }
        let now = clock();
        let wanted = LogId::new(Term(request.term), Index(request.index));
        let exported = self.lock().exported.as_mut().filter(|exported| exported.last >= wanted).map(|exported| {
            exported.used = Some(now);
            (Arc::clone(&exported.image), exported.id, exported.last, exported.listed.clone())
        });
        let Some((image, id, last, listed_before)) = exported else {
            // Ask the replica for an image. Keep the lowest request: a peer that wants more than this node has must not
            // displace a request that can be served.
            self.change(|state| {
                state.peer_request = Some(state.peer_request.map_or(wanted, |other| other.min(wanted)))
            });
            return PieceResponse::default();
        };
        let bytes = image.bytes();
        let record = Some(ImageRecord { id, term: last.term.0, index: last.index.0, bytes });
        if request.continued_id.is_some_and(|continued| continued != id) {
            return PieceResponse { image: record, ..PieceResponse::default() };
        }
        let read = |offset| {
            let length = piece_length(bytes, offset, request.length as usize);
            listed_before.get(&offset).filter(|piece| piece.len() == length).cloned().or_else(|| {
                let mut piece = vec![0; length];
                (length == 0 || self.read(&image, offset, &mut piece).is_ok()).then(|| piece.into())
            })
        };
        let Some(piece) = read(request.offset) else { return PieceResponse::default() };
        let mut offset = request.offset + piece.len() as u64;
        let mut next_hashes = Vec::new();
        let mut listed = BTreeMap::new();
        while request.wants_hashes
            && offset < bytes
            && next_hashes.len() < HASHES_MAX
            && clock().since(now) < COMPARE_FOR
        {
            let Some(next) = read(offset) else { return PieceResponse::default() };
            next_hashes.push(xxh3_64(&next));
            if !image.has_random_access() {
                listed.insert(offset, next.clone());
            }
            offset += next.len() as u64;
        }
        if request.wants_hashes
            && let Some(exported) = self.lock().exported.as_mut().filter(|exported| exported.id == id)
        {
            exported.listed = listed;
        }
        let hash = xxh3_64(&piece);
        let piece = if hash == request.hash { Bytes::new() } else { piece };
        PieceResponse { image: record, hash, piece, next_hashes, is_removed: false }
    }

    /// Reads from an image of this machine, and gives the image up if that fails.
    pub fn read(&self, image: &Arc<dyn Image>, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        image.read(offset, buffer).inspect_err(|error| {
            self.change(|state| {
                let was_exported = state.exported.take_if(|exported| Arc::ptr_eq(&exported.image, image)).is_some();
                // Damage in an image is damage in the state. An image that was given up earlier may show an older
                // state.
                if let (DiskError::Damaged(reason), true) = (error, was_exported) {
                    state.damage = Some(reason.clone());
                }
            });
        })
    }

    /// Asks for images at the next snapshot of the host. A backup needs all machines at one moment.
    #[must_use = "the request ends when this value is dropped"]
    pub fn cut_at_next_snapshot(&self) -> Arc<ImageWish> {
        self.lock().totals.request_backup()
    }

    /// Whether the replica can still export an image after exactly the command `last`: it has no error, and has not
    /// applied a later command.
    pub fn can_cut_at(&self, last: LogId) -> bool {
        let state = self.lock();
        // The last item of `recent` is the bookmark of the present state. The list is empty unless that is open.
        !state.has_trouble && last >= state.begins_after && state.recent.back().is_some_and(|own| own.last <= last)
    }

    /// The image after exactly this command. If there is none, the replica makes it, unless it is past that command.
    pub fn image_at(&self, last: LogId) -> Option<Arc<dyn Image>> {
        self.change(|state| {
            let image = state
                .exported
                .as_ref()
                .filter(|exported| exported.last == last)
                .map(|exported| Arc::clone(&exported.image));
            if image.is_none() && last >= state.begins_after {
                state.export_at.get_or_insert(last);
                // The backup may have taken a later snapshot than the one for which it has reserved an image. That
                // image must expire, or it would block the needed one.
                state.reserved_at = state.reserved_at.max(last);
            }
            image
        })
    }
}

pub(super) fn piece_length(bytes: u64, offset: u64, length: usize) -> usize {
    bytes.saturating_sub(offset).min(length.min(PIECE_BYTES_MAX) as u64) as usize
}
