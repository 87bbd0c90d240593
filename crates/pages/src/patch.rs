//! The binary diff in which a commit carries its changes: for each block, the byte ranges that differ.
//!
//! Each block also has the checksum of the result, so a node notices if its old block differs from the writer's. All
//! numbers are little-endian.
//!
//! ```text
//! patch = block*, by rising number
//! block = number: u32, checksum of the result: u32, size of the ranges: u16, range*
//! range = offset: u16, length: u16, bytes
//! ```

use crate::block::{BLOCK_BYTES, Block, checksum};

/// Blocks are compared in words of this size. An equal word saves more than the head of the next range costs.
const WORD_BYTES: usize = 8;

/// The changes of one block.
pub(crate) struct BlockPatch<'a> {
    pub number: u32,
    checksum: u32,
    ranges: &'a [u8],
}

/// Appends the differences between two states of a block.
pub(crate) fn append(patch: &mut Vec<u8>, number: u32, old: &Block, new: &Block) {
    patch.extend(number.to_le_bytes());
    patch.extend(checksum(new).to_le_bytes());
    // A placeholder for the size of the ranges, which the last line fills in.
    patch.extend([0; 2]);
    let ranges_at = patch.len();
    let old = old.as_chunks::<WORD_BYTES>().0;
    let new = new.as_chunks::<WORD_BYTES>().0;
    let mut end = 0;
    while let Some(start) = (end..new.len()).find(|&word| old[word] != new[word]) {
        end = (start..new.len()).find(|&word| old[word] == new[word]).unwrap_or(new.len());
        let bytes = new[start..end].as_flattened();
        patch.extend(((start * WORD_BYTES) as u16).to_le_bytes());
        patch.extend((bytes.len() as u16).to_le_bytes());
        patch.extend_from_slice(bytes);
    }
    let size = (patch.len() - ranges_at) as u16;
    patch[ranges_at - 2..ranges_at].copy_from_slice(&size.to_le_bytes());
}

/// Returns `None` if the patch is malformed.
pub(crate) fn parse(mut patch: &[u8]) -> Option<Vec<BlockPatch<'_>>> {
    let mut blocks = Vec::new();
    while !patch.is_empty() {
        let number = u32::from_le_bytes(take(&mut patch)?);
        let checksum = u32::from_le_bytes(take(&mut patch)?);
        let ranges = take_sized(&mut patch)?;
        // The ranges are validated here, so that `apply` cannot write beyond a block.
        let mut rest = ranges;
        while !rest.is_empty() {
            take_range(&mut rest)?;
        }
        blocks.push(BlockPatch { number, checksum, ranges });
    }
    Some(blocks)
}

impl BlockPatch<'_> {
    /// Returns false if the result is not the block that the writer had.
    #[must_use]
    pub fn apply(&self, block: &mut Block) -> bool {
        let mut ranges = self.ranges;
        while let Some((offset, bytes)) = take_range(&mut ranges) {
            block[offset..][..bytes.len()].copy_from_slice(bytes);
        }
        checksum(block) == self.checksum
    }
}

fn take_range<'a>(bytes: &mut &'a [u8]) -> Option<(usize, &'a [u8])> {
    let offset = usize::from(u16::from_le_bytes(take(bytes)?));
    let range = take_sized(bytes)?;
    (offset + range.len() <= BLOCK_BYTES).then_some((offset, range))
}

fn take_sized<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let size = u16::from_le_bytes(take(bytes)?);
    bytes.split_off(..usize::from(size))
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    bytes.split_off(..N)?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::block::ZEROS;

    fn patch_of(changed: impl Iterator<Item = usize>) -> (Vec<u8>, Block) {
        let (mut patch, mut new) = (Vec::new(), ZEROS);
        changed.for_each(|at| new[at] = 1);
        append(&mut patch, 7, &ZEROS, &new);
        (patch, new)
    }

    #[test]
    fn a_patch_gives_the_new_block_and_is_hardly_larger_than_it() {
        for step in [1, 8, 9, 16, 17, 4095, 4096] {
            let ((patch, new), mut block) = (patch_of((0..BLOCK_BYTES).step_by(step)), ZEROS);
            assert!(parse(&patch).unwrap()[0].apply(&mut block));
            assert_eq!(block, new);
            assert!(patch.len() <= BLOCK_BYTES + 14, "{step}");
        }
    }

    #[test]
    fn a_patch_notices_another_old_block() {
        assert!(!parse(&patch_of(0..1).0).unwrap()[0].apply(&mut [2; BLOCK_BYTES]));
    }

    #[test]
    fn a_cut_patch_and_a_range_beyond_the_block_are_malformed() {
        let (mut patch, _) = patch_of(4095..4096);
        assert!((1..patch.len()).all(|length| parse(&patch[..length]).is_none()));
        patch[10] += 1;
        assert!(parse(&patch).is_none());
    }
}
