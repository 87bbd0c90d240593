//! The image of a database in the middle of its conversion from the statement engine to the page engine.
//!
//! An *image* is the copy of a database that goes to another node or into a backup. During the conversion it must
//! contain the files of both engines:
//!
//! ```text
//! the old file | the image of the pages | the size of the old file: u64 | CONVERTING_MAGIC
//! ```

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;
use std::sync::Arc;

use slimcluster::disk::{DiskError, Image, sync_all};
use slimcluster_pages::{CONVERTED_FILE, CONVERTING_MAGIC, File as _, MAIN_FILE, StdFile, old_bytes_in_image};

use crate::machine::folder::with_path;

/// The last two fields of the image.
const TAIL_BYTES: u64 = 16;

/// The images of the old file and of the page store, in this order.
pub(super) struct ConvertingImage(pub [Arc<dyn Image>; 2]);

impl Image for ConvertingImage {
    fn bytes(&self) -> u64 {
        self.0.iter().map(|part| part.bytes()).sum::<u64>() + TAIL_BYTES
    }

    fn read(&self, mut offset: u64, mut buffer: &mut [u8]) -> Result<(), DiskError> {
        for part in &self.0 {
            let length = part.bytes().saturating_sub(offset).min(buffer.len() as u64) as usize;
            if length > 0
                && let Some(within) = buffer.split_off_mut(..length)
            {
                part.read(offset, within)?;
            }
            offset = offset.saturating_sub(part.bytes());
        }
        // `offset` is now relative to the tail, and `buffer` has only the bytes that are still unfilled.
        let tail = [self.0[0].bytes().to_le_bytes(), CONVERTING_MAGIC];
        buffer.copy_from_slice(&tail.as_flattened()[offset as usize..][..buffer.len()]);
        Ok(())
    }

    fn has_random_access(&self) -> bool {
        true
    }
}

/// Writes the two parts of an image into the folder. Returns false for another kind of image.
pub(super) fn split(path: &Path, folder: &Path) -> Result<bool, DiskError> {
    let image = StdFile::open(path)?;
    let end = image.bytes()?.saturating_sub(TAIL_BYTES);
    let Some(old_bytes) = old_bytes_in_image(&image)? else { return Ok(false) };
    let mut parts = with_path(path, File::open(path))?.take(end);
    // `parts` ends before the tail, so the second file simply takes the rest.
    for (name, bytes) in [(MAIN_FILE, old_bytes), (CONVERTED_FILE, end)] {
        let path = folder.join(name);
        let mut file = with_path(&path, File::create(&path))?;
        with_path(&path, io::copy(&mut parts.by_ref().take(bytes), &mut file).and_then(|_| sync_all(&file)))?;
    }
    Ok(true)
}
