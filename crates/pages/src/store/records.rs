//! Checksummed records in a file: the format of journals, of the manifest, and of the end of a snapshot image.
//!
//! A record is the size of its value (u64), an XXH3 hash of the value (u64), and the value as MessagePack without field
//! names. The record's offset seeds the hash, so a record at a wrong place is invalid.

use std::ops::Range;
use std::sync::Arc;

use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use slimcluster_core::machine::disk::DiskError;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::File;
use super::scrub::RecordScrub;

/// The format version. It is the first record of a manifest or an image, and also covers the files that these name.
pub(super) const FORMAT: u32 = 1;
const HEAD_BYTES: usize = 16;

pub(super) struct RecordWriter {
    pub file: Arc<dyn File>,
    /// The offset of the next record.
    pub end: u64,
    /// The progress of the background check of this file. See `store/scrub.rs`.
    pub scrub: RecordScrub,
}

impl RecordWriter {
    pub fn new(file: Arc<dyn File>) -> Self {
        RecordWriter { file, end: 0, scrub: RecordScrub::default() }
    }

    /// After an error, the next record takes the same place.
    pub fn append(&mut self, value: &impl Serialize) -> Result<(), DiskError> {
        let record = encode(self.end, value)?;
        self.file.write(self.end, &record)?;
        self.end += record.len() as u64;
        Ok(())
    }
}

pub(super) fn encode(offset: u64, value: &impl Serialize) -> Result<Vec<u8>, DiskError> {
    let mut record = vec![0; HEAD_BYTES];
    rmp_serde::encode::write(&mut record, value).map_err(|error| DiskError::Failed(error.to_string()))?;
    let (head, body) = record.split_at_mut(HEAD_BYTES);
    head.copy_from_slice([body.len() as u64, xxh3_64_with_seed(body, offset)].map(u64::to_le_bytes).as_flattened());
    Ok(record)
}

/// Verifies the records that begin in this range. Returns the offset after them.
pub(super) fn verify(file: &dyn File, range: Range<u64>) -> Result<u64, DiskError> {
    let mut records = RecordReader::new(file, range.start)?;
    while records.offset < range.end {
        records.expect::<IgnoredAny>()?;
    }
    Ok(records.offset)
}

pub(super) struct RecordReader<'a> {
    file: &'a dyn File,
    offset: u64,
    end: u64,
}

impl<'a> RecordReader<'a> {
    pub fn new(file: &'a dyn File, offset: u64) -> Result<Self, DiskError> {
        let end = file.bytes()?;
        Ok(RecordReader { file, offset: offset.min(end), end })
    }

    /// Returns `None` at the end, and at a record that is torn or damaged.
    pub fn next<T: DeserializeOwned>(&mut self) -> Result<Option<T>, DiskError> {
        let mut head = [[0; 8]; 2];
        self.file.read(self.offset, head.as_flattened_mut())?;
        let [size, hash] = head.map(u64::from_le_bytes);
        let start = self.offset + HEAD_BYTES as u64;
        if start.saturating_add(size) > self.end {
            return Ok(None);
        }
        let mut body = vec![0; size as usize];
        self.file.read(start, &mut body)?;
        if xxh3_64_with_seed(&body, self.offset) != hash {
            return Ok(None);
        }
        let value = rmp_serde::from_slice(&body).map_err(|_| self.damage())?;
        self.offset = start + size;
        Ok(Some(value))
    }

    /// Reads a record that must exist. It was synced before the file got its name, so it cannot be torn by a crash.
    pub fn expect<T: DeserializeOwned>(&mut self) -> Result<T, DiskError> {
        self.next()?.ok_or_else(|| self.damage())
    }

    pub fn expect_format(&mut self) -> Result<(), DiskError> {
        match self.expect()? {
            FORMAT => Ok(()),
            found => Err(DiskError::Failed(format!(
                "{} has format version {found}, and this build reads version {FORMAT}: start the build that wrote it, \
                 or a newer one",
                self.file.name()
            ))),
        }
    }

    fn damage(&self) -> DiskError {
        DiskError::Damaged(format!("{} has no sound record at offset {}", self.file.name(), self.offset))
    }
}
