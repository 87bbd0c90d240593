//! The *bookmark* of an on-disk state machine: its last applied command, and a running digest (a hash) of all changes
//! so far. After a restart, the first says which commands to skip. The nodes compare the second to detect divergence.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::machine::DiskError;
use crate::{Index, LogId, Term};

/// The last command that a state includes. A state machine on disk stores it atomically with its data. The default is
/// the bookmark of a state without any command.
#[doc(alias = "applied index")]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Bookmark {
    /// The term is needed because `slimcluster recover` may lose entries, and later ones then reuse their indices.
    pub(super) last: LogId,
    pub(super) digest: u64,
}

impl Bookmark {
    /// The position of the last command in the log.
    pub fn index(self) -> Index {
        self.last.index
    }

    /// That position with its term. Unlike the index alone, it also rises across a recovery.
    pub fn last(self) -> LogId {
        self.last
    }

    /// The form in which the bookmark is stored: 24 bytes today, and never more than 64.
    pub fn to_bytes(self) -> Vec<u8> {
        [self.last.term.0, self.last.index.0, self.digest].map(u64::to_le_bytes).concat()
    }

    /// Reads the result of [`Bookmark::to_bytes`].
    ///
    /// # Errors
    /// [`DiskError::Damaged`] if these are other bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, DiskError> {
        let (&[term, index, digest], []) = bytes.as_chunks() else {
            return Err(DiskError::Damaged(format!(
                "the record of its last applied command has {} bytes instead of 24",
                bytes.len()
            )));
        };
        let [term, index, digest] = [term, index, digest].map(u64::from_le_bytes);
        Ok(Bookmark { last: LogId::new(Term(term), Index(index)), digest })
    }
}

/// A hash of everything that the commands have changed. The nodes compare it, to notice replicas that differ.
#[derive(Debug)]
pub struct Digest(pub(super) u64);

impl Digest {
    /// Adds a change of the present command. Every node and every build must add the same bytes in the same order.
    pub fn add(&mut self, bytes: &[u8]) {
        self.0 = xxh3_64_with_seed(bytes, self.0);
    }
}
