//! Blocks: the pieces of 4 KiB in which the replicated file is stored, compared and checksummed.
//!
//! Block `n` begins at byte `n * 4096`. The functions here convert between byte ranges and blocks. The checksum of a
//! block is the low 32 bits of its XXH3 hash.

use std::ops::Range;
use std::sync::Arc;

use rpds::RedBlackTreeMapSync;
use xxhash_rust::xxh3::xxh3_64;

/// SQLite's default page size. The last block of a file is filled up with zeros.
pub const BLOCK_BYTES: usize = 4096;
/// Blocks have numbers of 32 bits.
pub(crate) const FILE_BYTES_MAX: u64 = offset_of(u32::MAX);
pub(crate) const ZEROS: Block = [0; BLOCK_BYTES];

pub(crate) type Block = [u8; BLOCK_BYTES];
/// Blocks by their numbers. A clone takes constant time.
pub(crate) type BlockMap = RedBlackTreeMapSync<u32, Arc<Block>>;

pub(crate) fn checksum(block: &Block) -> u32 {
    xxh3_64(block) as u32
}

pub(crate) const fn offset_of(number: u32) -> u64 {
    number as u64 * BLOCK_BYTES as u64
}

/// The number of blocks in a file of this size.
pub(crate) fn count_of(bytes: u64) -> u32 {
    bytes.div_ceil(BLOCK_BYTES as u64) as u32
}

/// The part of a read or a write that falls into one block.
pub(crate) struct Piece {
    /// The number of the block.
    pub number: u32,
    pub in_block: Range<usize>,
    /// The same bytes in the caller's buffer.
    pub in_buffer: Range<usize>,
}

/// Cuts the `length` bytes from `offset` on at the borders of blocks.
pub(crate) fn pieces(offset: u64, length: usize) -> impl Iterator<Item = Piece> {
    let mut done = 0;
    std::iter::from_fn(move || {
        let at = offset + done as u64;
        let start = (at % BLOCK_BYTES as u64) as usize;
        let size = (BLOCK_BYTES - start).min(length - done);
        done += size;
        if size == 0 {
            return None;
        }
        let number = (at / BLOCK_BYTES as u64) as u32;
        Some(Piece { number, in_block: start..start + size, in_buffer: done - size..done })
    })
}

/// Fills `buffer` with the bytes from `offset` on. `read` gives whole blocks.
pub(crate) fn read_bytes<E>(
    offset: u64,
    buffer: &mut [u8],
    mut read: impl FnMut(u32, &mut Block) -> Result<(), E>,
) -> Result<(), E> {
    for Piece { number, in_block, in_buffer } in pieces(offset, buffer.len()) {
        let piece = &mut buffer[in_buffer];
        // A piece that covers a whole block is read in place. A smaller one needs a copy.
        if let Some(whole) = piece.first_chunk_mut() {
            read(number, whole)?;
        } else {
            let mut block = ZEROS;
            read(number, &mut block)?;
            piece.copy_from_slice(&block[in_block]);
        }
    }
    Ok(())
}
