//! Keeps large responses within the memory of the node. Each is encoded whole, and stays until its client has read it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use slimcluster::Cluster;
use slimcluster::internal::free_memory;

use crate::proto::Refusal;

/// The bytes of the responses that are being encoded or sent. The node measures its memory too rarely to see them.
#[derive(Default)]
pub struct AnswerMemory(Arc<AtomicU64>);

/// The memory of one response.
pub struct Reservation {
    all: Arc<AtomicU64>,
    bytes: u64,
    encoded: Bytes,
}

impl AnswerMemory {
    /// All large responses together may take this much. The rest is for the log and for other requests.
    pub fn limit(cluster: &Cluster) -> u64 {
        free_memory(cluster).map_or(u64::MAX, |free| free / 4 * 3)
    }

    pub fn reserve(&self, bytes: u64, limit: u64) -> Result<Reservation, Refusal> {
        let before = self.0.fetch_add(bytes, Ordering::Relaxed);
        let reservation = Reservation { all: Arc::clone(&self.0), bytes, encoded: Bytes::new() };
        if before + bytes <= limit { Ok(reservation) } else { Err(Refusal::AnswerTooLarge) }
    }
}

impl Reservation {
    /// The reservation lasts as long as the result.
    pub fn attach_to(mut self, encoded: Bytes) -> Bytes {
        self.encoded = encoded;
        Bytes::from_owner(self)
    }
}

impl AsRef<[u8]> for Reservation {
    fn as_ref(&self) -> &[u8] {
        &self.encoded
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.all.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_counts_until_it_is_sent() {
        let memory = AnswerMemory::default();
        let unsent = memory.reserve(60, 100).unwrap().attach_to("a".into());
        assert!(memory.reserve(41, 100).is_err() && memory.reserve(40, 100).is_ok());
        drop(unsent);
        assert!(memory.reserve(100, 100).is_ok());
    }
}
