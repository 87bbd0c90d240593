//! Transfers an *image*, the whole state of an on-disk state machine as one file, to another node or into a backup. A
//! node needs an image if its state is damaged, or if the log no longer has the commands that it lacks.
//!
//! The receiver pulls one piece at a time. Each request has the hash of what the receiver's file holds at that place,
//! and the sender leaves out a piece that is equal. So a transfer needs no record of its progress. It continues after a
//! crash of either side, even with a newer image, and it replaces pieces that a power loss has corrupted.
//!
//! The *replica* is the thread that applies the machine's commands. It exports and imports the images, and the
//! [`Backlog`] is the state that it shares with the other threads. To *cut* an image is to export it after an exact
//! command.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::backlog::{Backlog, BacklogState};
use super::machine::{DiskError, Image, Incoming};
use crate::mutants::mutant;
use crate::situations::{Situation, sometimes, sometimes_if};
use crate::{Index, Instant, LogId, Term};

/// An image may cost space for as long as it exists. So it is given up after this time without a request.
const UNUSED_AFTER: Duration = Duration::from_secs(3);
/// A response must fit into a message.
const PIECE_BYTES_MAX: usize = 512 << 10;

/// Asks a peer for one piece of an image.
#[derive(Clone, PartialEq, prost::Message)]
pub struct PieceRequest {
    /// The image must include the command with this term and index.
    #[prost(uint64, tag = "1")]
    term: u64,
    #[prost(uint64, tag = "2")]
    index: u64,
    #[prost(uint64, tag = "3")]
    offset: u64,
    #[prost(uint32, tag = "4")]
    length: u32,
    /// The hash of the bytes that the receiver has at this place.
    #[prost(fixed64, tag = "5")]
    hash: u64,
}

/// The default says that the sender has no such image now.
#[derive(Clone, PartialEq, prost::Message)]
pub struct PieceResponse {
    #[prost(message, optional, tag = "1")]
    image: Option<ImageRecord>,
    #[prost(fixed64, tag = "2")]
    hash: u64,
    /// Empty if the receiver has these bytes.
    #[prost(bytes = "bytes", tag = "3")]
    piece: Bytes,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
struct ImageRecord {
    #[prost(fixed64, tag = "1")]
    id: u64,
    /// The last command of the image.
    #[prost(uint64, tag = "2")]
    term: u64,
    #[prost(uint64, tag = "3")]
    index: u64,
    #[prost(uint64, tag = "4")]
    bytes: u64,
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
    pub fn serve(&self, now: Instant, request: &PieceRequest) -> PieceResponse {
        let wanted = LogId::new(Term(request.term), Index(request.index));
        let exported = self.lock().exported.as_mut().filter(|exported| exported.last >= wanted).map(|exported| {
            exported.used = Some(now);
            (Arc::clone(&exported.image), exported.id, exported.last)
        });
        let Some((image, id, last)) = exported else {
            // Ask the replica for an image. Keep the lowest request: a peer that wants more than this node has must not
            // displace a request that can be served.
            self.change(|state| {
                state.peer_request = Some(state.peer_request.map_or(wanted, |other| other.min(wanted)))
            });
            return PieceResponse::default();
        };
        let bytes = image.bytes();
        let mut piece = vec![0; piece_length(bytes, request.offset, request.length as usize)];
        if !piece.is_empty() && self.read(&image, request.offset, &mut piece).is_err() {
            return PieceResponse::default();
        }
        let hash = xxh3_64(&piece);
        let piece = if hash == request.hash { Bytes::new() } else { piece.into() };
        PieceResponse { image: Some(ImageRecord { id, term: last.term.0, index: last.index.0, bytes }), hash, piece }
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

    /// Asks for an image at the next snapshot of the host. A backup needs all machines at one moment.
    #[must_use = "the request ends when this value is dropped"]
    pub fn cut_at_next_snapshot(&self) -> Arc<ImageWish> {
        let mut state = self.lock();
        // Backups that wait at the same time share one request.
        let request = state.backup_request.upgrade().unwrap_or_default();
        state.backup_request = Arc::downgrade(&request);
        request
    }

    /// Whether the replica can still export an image after exactly the command `last`: it has no error, and has not
    /// applied a later command.
    pub fn can_cut_at(&self, last: LogId) -> bool {
        let state = self.lock();
        // The last item of `recent` is the bookmark of the present state. The list is empty unless that is open.
        !state.has_trouble && state.recent.back().is_some_and(|own| own.last <= last)
    }

    /// The image after exactly this command. If there is none, the replica makes it, unless it is past that command.
    pub fn image_at(&self, last: LogId) -> Option<Arc<dyn Image>> {
        self.change(|state| {
            let image = state
                .exported
                .as_ref()
                .filter(|exported| exported.last == last)
                .map(|exported| Arc::clone(&exported.image));
            if image.is_none() {
                state.export_at.get_or_insert(last);
            }
            image
        })
    }
}

/// The receiving side. Its methods use the disk.
pub struct Fetch {
    backlog: Arc<Backlog>,
    incoming: Box<dyn Incoming>,
    piece_bytes: usize,
    /// The file equals this image up to `offset`.
    image: Option<ImageRecord>,
    offset: u64,
    /// The hash in the last request.
    hash: u64,
}

/// The result of one response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fetched {
    /// Ask the same peer again. `bytes` of `of` bytes are here, of the image whose last command is at `index`.
    Piece { index: Index, bytes: u64, of: u64 },
    /// The peer has no image now. Ask again after a pause, and another peer if that lasts.
    Nothing,
    /// The replica imports the file now.
    Whole,
}

impl Fetch {
    pub fn new(backlog: Arc<Backlog>, incoming: Box<dyn Incoming>, piece_bytes: usize) -> Self {
        Fetch { backlog, incoming, piece_bytes: piece_bytes.min(PIECE_BYTES_MAX), image: None, offset: 0, hash: 0 }
    }

    /// The next request. `None` if this node needs no image.
    pub fn request(&mut self) -> Result<Option<PieceRequest>, DiskError> {
        // `wanted` is the command that the image must include.
        let Some(LogId { term, index }) = self.backlog.wanted() else {
            self.begin_anew();
            return Ok(None);
        };
        let offset = self.offset;
        let length = self.piece_bytes;
        self.hash = xxh3_64(&self.incoming.read(offset, length).inspect_err(|_| self.begin_anew())?);
        Ok(Some(PieceRequest { term: term.0, index: index.0, offset, length: length as u32, hash: self.hash }))
    }

    /// Takes the response to the last request.
    pub fn on_response(&mut self, response: &PieceResponse) -> Result<Fetched, DiskError> {
        let Some(image) = response.image else { return Ok(Fetched::Nothing) };
        // The sender has another image now. Start again, or the file would mix two states. Equal pieces are not sent
        // again.
        if self.image.replace(image) != Some(image) && self.offset > 0 && !mutant!(ImagesMixed) {
            sometimes(Situation::ImageChanged);
            self.offset = 0;
            return Ok(Fetched::Piece { index: Index(image.index), bytes: 0, of: image.bytes });
        }
        self.store(image, response).inspect_err(|_| self.begin_anew())
    }

    /// Writes the piece unless the file already has it, and finishes the file after the last piece.
    fn store(&mut self, image: ImageRecord, response: &PieceResponse) -> Result<Fetched, DiskError> {
        let length = piece_length(image.bytes, self.offset, self.piece_bytes);
        let is_here = response.hash == self.hash;
        sometimes_if(is_here && length > 0, Situation::PieceOfImageKept);
        if !is_here {
            // The piece does not match its length or its hash. It is requested again.
            if response.piece.len() != length || xxh3_64(&response.piece) != response.hash {
                return Ok(Fetched::Nothing);
            }
            self.incoming.write(self.offset, &response.piece)?;
        }
        self.offset += length as u64;
        if self.offset < image.bytes {
            return Ok(Fetched::Piece { index: Index(image.index), bytes: self.offset, of: image.bytes });
        }
        self.incoming.finish(image.bytes)?;
        self.begin_anew();
        self.backlog.change(|state| state.received_image = Some(LogId::new(Term(image.term), Index(image.index))));
        Ok(Fetched::Whole)
    }

    fn begin_anew(&mut self) {
        self.image = None;
        self.offset = 0;
    }
}

fn piece_length(bytes: u64, offset: u64, length: usize) -> usize {
    bytes.saturating_sub(offset).min(length.min(PIECE_BYTES_MAX) as u64) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Discarded;

    impl Incoming for Discarded {
        fn read(&mut self, _: u64, _: usize) -> Result<Vec<u8>, DiskError> {
            Ok(Vec::new())
        }

        fn write(&mut self, _: u64, _: &[u8]) -> Result<(), DiskError> {
            Ok(())
        }

        fn finish(&mut self, _: u64) -> Result<(), DiskError> {
            Ok(())
        }
    }

    /// The result of two pieces, each of which is half of an image with this id.
    fn after_halves_of(images: [u64; 2]) -> Fetched {
        let mut fetch = Fetch::new(Arc::new(Backlog::new(1, Box::new(|| {}))), Box::new(Discarded), 2);
        let [_, last] = images.map(|id| {
            let (image, piece) = (Some(ImageRecord { id, term: 1, index: 7, bytes: 4 }), Bytes::from_static(b"ab"));
            fetch.on_response(&PieceResponse { image, hash: xxh3_64(&piece), piece }).unwrap()
        });
        last
    }

    #[test]
    fn a_transfer_begins_anew_with_another_image() {
        assert_eq!(after_halves_of([1, 1]), Fetched::Whole);
        assert_eq!(after_halves_of([1, 2]), Fetched::Piece { index: Index(7), bytes: 0, of: 4 });
    }

    #[cfg(feature = "mutants")]
    #[test]
    fn the_mutant_mixes_two_images() {
        let _planted = crate::mutants::plant(Some(crate::mutants::Mutant::ImagesMixed));
        assert_eq!(after_halves_of([1, 2]), Fetched::Whole);
    }
}
