//! Reads entries back from the log on disk, for example for a follower that is behind. The entries come as *runs*:
//! consecutive entries of one term. A reader works on any thread, and shares only the index and the open files with the
//! writer.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock};

use bytes::Bytes;
use slimcluster_core::base::types::StoreId;
use slimcluster_core::log::storage::Fetched;
use slimcluster_core::{GroupId, Index, Run};

use crate::WalError;
use crate::directory::{ReadBuffer, StoreFile};
use crate::index::{Extent, RunIndex};
use crate::mutants::mutant;
use crate::record::{self, RecordKind};

/// A fetch reads this much at a time. The index knows only *extents*, byte ranges of about 64 KiB within one segment
/// (one file of the log), so most fetches take one system call.
const READ_AHEAD_BYTES: usize = 64 << 10;

/// State shared by the writer and the readers. The lock is held for look-ups only, never while the disk works.
#[derive(Default)]
pub(crate) struct Shared {
    pub live: RwLock<LiveSegments>,
    /// The failure that has stopped the store, if any.
    pub poisoned: OnceLock<String>,
    /// The segment in which a reader has last met damage, and the reason. The writer takes it for its repair.
    pub unreadable: Mutex<Option<(u64, String)>>,
}

/// The index of the log, and the open file of each segment by its number.
#[derive(Default)]
pub(crate) struct LiveSegments {
    pub index: RunIndex,
    pub files: BTreeMap<u64, StoreFile>,
}

/// Reads durable entries. A reader is cheap to clone, works from any thread and never waits for a sync of the writer.
#[derive(Clone)]
pub struct WalReader {
    store: StoreId,
    shared: Arc<Shared>,
}

impl WalReader {
    pub(crate) fn new(store: StoreId, shared: Arc<Shared>) -> Self {
        WalReader { store, shared }
    }

    /// Returns the entries `first..=last` that fit into `bytes_max`, at least one. Empty if `first` is not in the log.
    ///
    /// Verifies each record again. Damage returns [`WalError::Damaged`], but does not poison the store.
    pub fn fetch(&self, group: GroupId, first: Index, last: Index, bytes_max: usize) -> Result<Fetched, WalError> {
        if let Some(reason) = self.shared.poisoned.get() {
            return Err(WalError::Poisoned { reason: reason.clone() });
        }
        let mut fetched = Fetched { group, first, runs: Vec::new() };
        if group != GroupId::DEFAULT || first > last {
            return Ok(fetched);
        }
        let mut collector = RunCollector { next: first, last, bytes_left: bytes_max, runs: Vec::new() };
        for (extent, file) in self.covering(first, last, bytes_max as u64) {
            // Note the damaged segment, so that the writer repairs it.
            let wants_more = self.read_extent(&extent, &file, &mut collector).inspect_err(|error| {
                *self.shared.unreadable.lock().unwrap_or_else(PoisonError::into_inner) =
                    Some((extent.segment, error.without_remedy()));
            })?;
            if !wants_more {
                break;
            }
        }
        fetched.runs = collector.runs;
        Ok(fetched)
    }

    /// Copies the matching parts of the index and their file handles, so that the lock is free while the disk works.
    fn covering(&self, first: Index, last: Index, bytes_max: u64) -> Vec<(Extent, StoreFile)> {
        let live = self.shared.live.read().unwrap_or_else(PoisonError::into_inner);
        let extents = live.index.covering(first, last, bytes_max);
        extents.iter().filter_map(|extent| Some((*extent, live.files.get(&extent.segment)?.clone()))).collect()
    }

    /// Returns false when no more entries are needed. Needs no lock, because even a truncation overwrites no records.
    fn read_extent(&self, extent: &Extent, file: &StoreFile, collector: &mut RunCollector) -> Result<bool, WalError> {
        let mut window = ReadBuffer::new(file, extent.end, READ_AHEAD_BYTES);
        let mut offset = extent.offset;
        while collector.next <= extent.last && collector.next <= collector.last {
            let read = if mutant!(file.planted, FetchNotVerified) { record::parse } else { record::read };
            // The header must name this store and segment. A recycled file still has the records of its earlier use.
            let found = read(&mut window, offset)?
                .filter(|(header, _)| header.store == self.store && header.use_number == extent.segment);
            let Some((header, body)) = found else {
                return Err(file.damaged(offset, "a record of the log no longer verifies"));
            };
            // Only this kind of record holds entries.
            if header.kind == RecordKind::Splice as u8 {
                let run = Run::decode(Bytes::copy_from_slice(body))
                    .map_err(|error| file.damaged(offset, error.to_string()))?;
                if run.first() > collector.next {
                    return Err(file.damaged(offset, format!("entry {} is missing", collector.next)));
                }
                // The records of an extent may have truncated entries beyond `extent.last`. These are left out.
                let wanted = run.slice(collector.next, extent.last.min(collector.last));
                if let Some(run) = wanted
                    && !collector.add(run)
                {
                    return Ok(false);
                }
            }
            offset = header.end();
        }
        Ok(collector.next <= collector.last)
    }
}

/// Collects the runs of one fetch, up to its limit of bytes.
struct RunCollector {
    next: Index,
    last: Index,
    bytes_left: usize,
    runs: Vec<Run>,
}

impl RunCollector {
    /// Adds as much of `run` as fits, and at least one entry in total. Returns false when no more fits.
    fn add(&mut self, run: Run) -> bool {
        let fits = run.encoded_len() <= self.bytes_left;
        // `head_within` returns at least one entry, even if that exceeds the limit.
        let head = if fits { run } else { run.head_within(self.bytes_left) };
        if self.runs.is_empty() || head.encoded_len() <= self.bytes_left {
            self.bytes_left = self.bytes_left.saturating_sub(head.encoded_len());
            self.next = head.last().next();
            self.runs.push(head);
        }
        fits
    }
}
