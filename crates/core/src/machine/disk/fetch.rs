//! Receives an *image*, the whole state of an on-disk state machine as one file. `transfer.rs` has the protocol.
//!
//! A piece has three possible sources. The *incoming* file may have it from an interrupted transfer. The *similar*
//! file, which is the node's old or damaged state, may have it at the same offset. Otherwise a peer sends it. Whatever
//! the source is, the bytes count only if they have the hash that the peer has named.
//!
//! The similar file only saves traffic, and its disk may be failing. A read of a bad sector can take so long that the
//! sender's image expires, and the transfer begins again. So a piece whose read has failed or was slow is never read
//! again, and after three such pieces, the peer sends the rest.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use xxhash_rust::xxh3::xxh3_64;

use super::backlog::Backlog;
use super::machine::{DiskError, Incoming};
use super::transfer::{COMPARE_FOR, ImageRecord, PIECE_BYTES_MAX, PieceRequest, PieceResponse, piece_length};
use crate::base::mutants::mutant;
use crate::base::situations::{Situation, sometimes, sometimes_if};
use crate::{Index, Instant, LogId, Term};

/// A read of the similar file is slow from this time on. Two faster ones, and `COMPARE_FOR`, fit between two requests
/// without letting the sender's image expire.
const SLOW_READ: Duration = Duration::from_secs(1);
/// The similar file is given up after this many failed or slow reads.
const BAD_READS_MAX: usize = 3;

/// The receiving side. Its methods use the disk.
pub struct Fetch {
    backlog: Arc<Backlog>,
    incoming: Box<dyn Incoming>,
    piece_bytes: usize,
    /// The creation of the machine whose image this is.
    created: LogId,
    /// The file equals this image up to `offset`.
    image: Option<ImageRecord>,
    offset: u64,
    /// The hashes of the image's pieces from `offset` on, as far as the peer has listed them.
    hashes: VecDeque<u64>,
    /// The offsets at which a read of the similar file has failed or was slow. They outlast a change of the image.
    bad_reads: Vec<u64>,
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
        let piece_bytes = piece_bytes.min(PIECE_BYTES_MAX);
        Fetch {
            backlog,
            incoming,
            piece_bytes,
            created: LogId::default(),
            image: None,
            offset: 0,
            hashes: VecDeque::new(),
            bad_reads: Vec::new(),
        }
    }

    /// The next request. `None` if this node needs no image.
    pub fn request(&mut self, mut clock: impl FnMut() -> Instant) -> Result<Option<PieceRequest>, DiskError> {
        let image_must_include = self.backlog.wanted();
        let Some(LogId { term, index }) = image_must_include else {
            self.end();
            return Ok(None);
        };
        let created = self.backlog.lock().created;
        if std::mem::replace(&mut self.created, created) != created {
            self.begin_anew();
        }
        let offset = self.offset;
        let length = self.piece_bytes;
        let mut own = self.incoming.read(offset, length).inspect_err(|_| self.begin_anew())?;
        if own.is_empty() {
            own = self.read_similar(&mut clock, length);
        }
        // The peer reads a piece for each hash, so a node that has nothing to compare asks for none.
        let wants_hashes = own.len() == length && self.hashes.len() <= 1;
        Ok(Some(PieceRequest {
            term: term.0,
            index: index.0,
            offset,
            length: length as u32,
            hash: xxh3_64(&own),
            wants_hashes,
            created: self.created.index.0,
            continued_id: self.image.filter(|_| offset > 0).map(|image| image.id),
        }))
    }

    /// Takes the response to the last request.
    pub fn on_response(
        &mut self,
        clock: impl FnMut() -> Instant,
        response: &PieceResponse,
    ) -> Result<Fetched, DiskError> {
        if response.is_removed {
            self.backlog.on_removed_ahead(self.created);
        }
        let Some(image) = response.image else { return Ok(Fetched::Nothing) };
        // The sender has another image now. Start again, or the file would mix two states. Equal pieces are not sent
        // again.
        if self.image.replace(image) != Some(image) && self.offset > 0 && !mutant!(ImagesMixed) {
            sometimes(Situation::ImageChanged);
            self.begin_anew();
            return Ok(Fetched::Piece { index: Index(image.index), bytes: 0, of: image.bytes });
        }
        self.store(clock, image, response).inspect_err(|_| self.begin_anew())
    }

    /// Stores the requested piece, and the following ones that this node has. Finishes the file after the last piece.
    fn store(
        &mut self,
        mut clock: impl FnMut() -> Instant,
        image: ImageRecord,
        response: &PieceResponse,
    ) -> Result<Fetched, DiskError> {
        let began = clock();
        let length = piece_length(image.bytes, self.offset, self.piece_bytes);
        if response.piece.len() == length && xxh3_64(&response.piece) == response.hash {
            self.incoming.write(self.offset, &response.piece)?;
            self.advance(length);
        } else if !self.take_own_piece(&mut clock, image, response.hash)? {
            // The piece is corrupt, or the similar file has changed since the request. It is requested again.
            return Ok(Fetched::Nothing);
        }
        if self.hashes.is_empty() {
            self.hashes.extend(&response.next_hashes);
        }
        while let Some(&hash) = self.hashes.front()
            && clock().since(began) < COMPARE_FOR
            && self.take_own_piece(&mut clock, image, hash)?
        {}
        if self.offset < image.bytes {
            return Ok(Fetched::Piece { index: Index(image.index), bytes: self.offset, of: image.bytes });
        }
        self.incoming.finish(image.bytes)?;
        self.end();
        let last = LogId::new(Term(image.term), Index(image.index));
        self.backlog.change(|state| {
            // The machine may have been removed meanwhile.
            if state.created == self.created && state.removed <= last {
                state.received_image = Some(last);
            }
        });
        Ok(Fetched::Whole)
    }

    /// Takes the next piece from a file of this node. Returns false if none has it.
    fn take_own_piece(
        &mut self,
        clock: &mut impl FnMut() -> Instant,
        image: ImageRecord,
        hash: u64,
    ) -> Result<bool, DiskError> {
        let length = piece_length(image.bytes, self.offset, self.piece_bytes);
        let is_right = |piece: &[u8]| piece.len() == length && xxh3_64(piece) == hash;
        if is_right(&self.incoming.read(self.offset, length)?) {
            sometimes_if(length > 0, Situation::PieceOfImageKept);
        } else {
            let similar = self.read_similar(clock, length);
            if !is_right(&similar) {
                return Ok(false);
            }
            sometimes(Situation::PieceOfOldStateCopied);
            self.incoming.write(self.offset, &similar)?;
        }
        self.advance(length);
        Ok(true)
    }

    /// Reads the next piece from the similar file. Returns no bytes after a bad read.
    fn read_similar(&mut self, clock: &mut impl FnMut() -> Instant, length: usize) -> Vec<u8> {
        if self.bad_reads.len() >= BAD_READS_MAX || self.bad_reads.contains(&self.offset) {
            return Vec::new();
        }
        let began = clock();
        match self.incoming.read_similar(self.offset, length) {
            Some(piece) if clock().since(began) < SLOW_READ => piece,
            _ => {
                self.bad_reads.push(self.offset);
                Vec::new()
            }
        }
    }

    fn advance(&mut self, length: usize) {
        self.offset += length as u64;
        self.hashes.pop_front();
    }

    fn begin_anew(&mut self) {
        self.image = None;
        self.offset = 0;
        self.hashes.clear();
    }

    /// The next transfer may have another similar file.
    fn end(&mut self) {
        self.begin_anew();
        self.bad_reads.clear();
    }
}
