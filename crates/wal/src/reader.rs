//! Reads runs (consecutive entries of one term) back from the log.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock};

use bytes::Bytes;
use slimcluster_core::storage::Fetched;
use slimcluster_core::types::StoreId;
use slimcluster_core::{GroupId, Index, Run};

use crate::WalError;
use crate::device::{StoreFile, Window};
use crate::index::{RunIndex, Stretch};
use crate::mutants::mutant;
use crate::record::{self, RecordKind};

/// A fetch reads this much at a time. The index is accurate to 64 KiB, so most fetches take one system call.
const REACH: usize = 64 << 10;

/// State shared by the writer and the readers. The lock is held for look-ups only, never while the disk works.
#[derive(Default)]
pub(crate) struct Shared {
    pub live: RwLock<Live>,
    pub poisoned: OnceLock<String>,
    /// The segment in which a reader has last met damage, and the reason. The writer takes it for its repair.
    pub unreadable: Mutex<Option<(u64, String)>>,
}

#[derive(Default)]
pub(crate) struct Live {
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
        let mut gathering = Gathering { next: first, last, bytes_left: bytes_max, runs: Vec::new() };
        for (stretch, file) in self.covering(first, last, bytes_max as u64) {
            let wants_more = self.read_stretch(&stretch, &file, &mut gathering).inspect_err(|error| {
                *self.shared.unreadable.lock().unwrap_or_else(PoisonError::into_inner) =
                    Some((stretch.segment, error.without_remedy()));
            })?;
            if !wants_more {
                break;
            }
        }
        fetched.runs = gathering.runs;
        Ok(fetched)
    }

    /// Copies the matching parts of the index and their file handles, so that the lock is free while the disk works.
    fn covering(&self, first: Index, last: Index, bytes_max: u64) -> Vec<(Stretch, StoreFile)> {
        let live = self.shared.live.read().unwrap_or_else(PoisonError::into_inner);
        let stretches = live.index.covering(first, last, bytes_max);
        stretches.iter().filter_map(|stretch| Some((*stretch, live.files.get(&stretch.segment)?.clone()))).collect()
    }

    /// Returns false when no more entries are needed. Needs no lock, because even a truncation overwrites no records.
    fn read_stretch(&self, stretch: &Stretch, file: &StoreFile, gathering: &mut Gathering) -> Result<bool, WalError> {
        let mut window = Window::new(file, stretch.end, REACH);
        let mut offset = stretch.offset;
        while gathering.next <= stretch.last && gathering.next <= gathering.last {
            let read = if mutant!(file.planted, FetchNotVerified) { record::parse } else { record::read };
            let found = read(&mut window, offset)?
                .filter(|(header, _)| header.store == self.store && header.use_number == stretch.segment);
            let Some((header, body)) = found else {
                return Err(file.damaged(offset, "a record of the log no longer verifies"));
            };
            if header.kind == RecordKind::Splice as u8 {
                let run = Run::decode(Bytes::copy_from_slice(body))
                    .map_err(|error| file.damaged(offset, error.to_string()))?;
                if run.first() > gathering.next {
                    return Err(file.damaged(offset, format!("entry {} is missing", gathering.next)));
                }
                let wanted = run.slice(gathering.next, stretch.last.min(gathering.last));
                if let Some(run) = wanted
                    && !gathering.add(run)
                {
                    return Ok(false);
                }
            }
            offset = header.end();
        }
        Ok(gathering.next <= gathering.last)
    }
}

struct Gathering {
    next: Index,
    last: Index,
    bytes_left: usize,
    runs: Vec<Run>,
}

impl Gathering {
    /// Adds as much of `run` as fits, and at least one entry in total. Returns false when no more fits.
    fn add(&mut self, run: Run) -> bool {
        let fits = run.encoded_len() <= self.bytes_left;
        let head = if fits { run } else { run.head_within(self.bytes_left) };
        if self.runs.is_empty() || head.encoded_len() <= self.bytes_left {
            self.bytes_left = self.bytes_left.saturating_sub(head.encoded_len());
            self.next = head.last().next();
            self.runs.push(head);
        }
        fits
    }
}
