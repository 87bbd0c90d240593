//! The *scrub*: a background check that reads the files of a running node, a little at a time, to find damage early
//! (rule 60). A *segment* is one file of the log.
//!
//! A node may run for months without reading its old files. Damage would then show at the worst moment: when a peer has
//! lost its disk and needs them, or when all nodes restart after a power loss. So the scrub reads everything that the
//! next open would need, past the page cache. It opens each file by its name, and so also notices a missing one.
//!
//! Each pass drops a file from the page cache once, before its first step. Dropping only the range of each step would
//! miss bytes: the kernel keeps every folio (a unit of the cache, of up to 2 MiB) that the range covers only in part.
//!
//! The writer takes the steps between its batches, so no file changes during a step. It writes the small files
//! (`identity`, `hardstate` and `beginning`) again by itself. For a segment or a snapshot, it asks the node for a new
//! snapshot.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::PoisonError;

use slimcluster_core::Index;
use slimcluster_core::log::snapshots::PIECE_BYTES;
use slimcluster_core::log::storage::LatentDamage;

use crate::directory::{ReadBuffer, StoreFile};
use crate::error_kinds::{is_forbidden, retryable_if_full};
use crate::identity::IdentityFile;
use crate::record::{self, ChainLink};
use crate::{Wal, WalError, segment, snapshots};

/// A commit may wait for one step, and an SSD reads this much in about a millisecond.
const STEP_BYTES: usize = PIECE_BYTES;
/// The largest folio of Linux with pages of 4 KiB.
const FOLIO_BYTES_MAX: u64 = 2 << 20;

#[derive(Default)]
pub(crate) struct Scrub {
    /// The rest of the present pass. New files wait for the next one, so a busy log cannot keep the scrub to itself.
    plan: VecDeque<ScrubStep>,
    passes: u64,
    /// The newest segment with damage. Segments are freed in order, so the older ones go before it.
    segment: Option<(u64, String)>,
    /// The newest snapshot with damage, and the reason.
    pub snapshot: Option<(Index, String)>,
    /// The damage that the caller knows of.
    reported: Option<LatentDamage>,
}

impl Scrub {
    /// An open also reads the unused part of a segment, in search of later records. Its content does not matter, but a
    /// bad sector there does. Each pass tries only one piece of it, so that the records do not wait.
    fn read_unused(&self, file: &StoreFile, unused: Range<u64>) -> Result<(), WalError> {
        let pieces = unused.end.saturating_sub(unused.start).div_ceil(STEP_BYTES as u64);
        // The passes take the pieces in turn. Without an unused part, there is none.
        let Some(piece) = self.passes.checked_rem(pieces) else { return Ok(()) };
        let start = unused.start + piece * STEP_BYTES as u64;
        let end = unused.end.min(start + STEP_BYTES as u64);
        // The read brings the pages back. Otherwise each of the next writes would have to read its page first.
        file.drop_cached(start..end)?;
        // Asking for one byte makes the buffer read the whole piece.
        ReadBuffer::new(file, end, STEP_BYTES).bytes(start, 1).map(drop)
    }

    /// Whether the file of this segment may have damage, and so must not be used again.
    pub fn may_be_damaged(&self, segment: u64) -> bool {
        self.segment.as_ref().is_some_and(|(damaged, _)| segment <= *damaged)
    }
}

/// One bounded read: a small file, or a part of a segment or of a snapshot.
#[derive(Clone, Copy)]
enum ScrubStep {
    Identity,
    HardState,
    Beginning,
    /// `link` has the checksum of the record before `offset`, which the next record must repeat.
    Segment {
        number: u64,
        offset: u64,
        link: Option<ChainLink>,
    },
    Snapshot {
        index: Index,
        piece: u64,
    },
}

impl Wal {
    /// Takes one step. Returns the damage that is not repaired yet, or that this step has repaired.
    ///
    /// If a file cannot be checked or replaced, the store keeps working, and the next call repeats the step. Only a
    /// failed sync, a failed rename, or a failed write of the log poisons the store.
    pub fn verify(&mut self) -> Result<Option<LatentDamage>, WalError> {
        self.check_poison()?;
        let stepped = match self.take_step().map_err(retryable_if_full) {
            Err(error) if leaves_files_in_doubt(&error) => return self.poison_on_error(Err(error)),
            stepped => stepped,
        };
        let unrepaired = self.unrepaired().map_err(retryable_if_full);
        let damage = match (self.poison_on_error(unrepaired)?, stepped) {
            (unrepaired, Ok(repaired)) => unrepaired.or(repaired),
            // The error will come again. News about damage goes first, because the node acts on it.
            (unrepaired, Err(_)) if unrepaired != self.parts.scrub.reported => unrepaired,
            (_, Err(error)) => return Err(error),
        };
        self.parts.scrub.reported.clone_from(&damage);
        Ok(damage)
    }

    fn take_step(&mut self) -> Result<Option<LatentDamage>, WalError> {
        if self.parts.scrub.plan.is_empty() {
            self.parts.scrub.plan = self.plan_pass();
            self.parts.scrub.passes += 1;
        }
        let Some(&step) = self.parts.scrub.plan.front() else { return Ok(None) };
        let (next, repaired) = match self.read(step).map_err(retryable_if_full) {
            Ok(next) => (next, None),
            // A lack of file descriptors says nothing about the file.
            Err(error) if error.is_retryable() => return Err(error),
            Err(error) if is_forbidden(&error) && self.waits_for_access(step) => return Err(error),
            // A failed read may pass, but the repair of a sound file does no harm.
            Err(error) => (None, self.on_damage(step, error.without_remedy())?),
        };
        let plan = &mut self.parts.scrub.plan;
        plan.pop_front();
        if let Some(next) = next {
            plan.push_front(next);
        }
        Ok(repaired)
    }

    /// Whether a permission error concerns the whole directory, so that only an operator can help. The node must not
    /// ask for a snapshot then. A single file of another user is different: it would stop the next open, so it is
    /// replaced like a damaged one. For the small files, that repair is always tried, and may just fail.
    fn waits_for_access(&self, step: ScrubStep) -> bool {
        matches!(step, ScrubStep::Segment { .. } | ScrubStep::Snapshot { .. })
            && IdentityFile::read(&self.parts.directory).is_err()
    }

    /// Writes a small file again, and returns that repair. Damage in another file is only noted.
    fn on_damage(&mut self, step: ScrubStep, reason: String) -> Result<Option<LatentDamage>, WalError> {
        let parts = &mut self.parts;
        match step {
            ScrubStep::Identity => self.write_identity()?,
            ScrubStep::HardState => parts.hard_state.replace(&parts.directory)?,
            // The 0 declares no batch as void, because the present log is valid.
            ScrubStep::Beginning => snapshots::write_beginning(&parts.directory, parts.log.baseline(), 0)?,
            ScrubStep::Segment { number, .. } => {
                // Keep the newest damaged file: a repair that replaces it also removes the older ones.
                parts.scrub.segment = parts.scrub.segment.take().max(Some((number, reason)));
                return Ok(None);
            }
            ScrubStep::Snapshot { index, .. } => {
                parts.scrub.snapshot = parts.scrub.snapshot.take().max(Some((index, reason)));
                return Ok(None);
            }
        }
        // Index 0 says that the repair needs no snapshot.
        Ok(Some(LatentDamage::new(reason, Index(0))))
    }

    fn plan_pass(&self) -> VecDeque<ScrubStep> {
        // The range includes the prepared segment after the current one, if there is one.
        let numbers = self.oldest_segment()..=self.parts.current.number + u64::from(self.parts.next.is_some());
        let segments = numbers.map(|number| ScrubStep::Segment { number, offset: 0, link: None });
        let snapshots = self.parts.kept.indices().map(|index| ScrubStep::Snapshot { index, piece: 0 });
        segments.chain(snapshots).chain([ScrubStep::Identity, ScrubStep::HardState, ScrubStep::Beginning]).collect()
    }

    /// Returns the next step in the same file. A file that the store has deleted since the plan is skipped.
    fn read(&self, step: ScrubStep) -> Result<Option<ScrubStep>, WalError> {
        let parts = &self.parts;
        match step {
            ScrubStep::Identity => drop(IdentityFile::read(&parts.directory)?),
            ScrubStep::HardState => parts.hard_state.verify(&parts.directory)?,
            // This file says where a compacted log starts, so it need not exist before.
            ScrubStep::Beginning if self.oldest_segment() > 1 => {
                snapshots::read_beginning(&parts.directory, &[snapshots::BEGINNING.to_owned()])?;
            }
            // The prepared segment has no records yet.
            ScrubStep::Segment { number, .. } if number > parts.current.number => {
                if let Some(next) = &parts.next {
                    parts.scrub.read_unused(&next.file, 0..next.length)?;
                }
            }
            ScrubStep::Segment { number, offset, link } if number >= self.oldest_segment() => {
                return self.read_records(number, offset, link);
            }
            ScrubStep::Snapshot { index, piece } if parts.kept.indices().any(|kept| kept == index) => {
                let has_more = snapshots::verify_piece(&parts.directory, parts.identity.store, index, piece)?;
                return Ok(if has_more { Some(ScrubStep::Snapshot { index, piece: piece + 1 }) } else { None });
            }
            ScrubStep::Beginning | ScrubStep::Segment { .. } | ScrubStep::Snapshot { .. } => {}
        }
        Ok(None)
    }

    /// Also reads the records of freed and replaced entries, because an open stops at the first one that is invalid.
    fn read_records(
        &self,
        number: u64,
        mut offset: u64,
        mut link: Option<ChainLink>,
    ) -> Result<Option<ScrubStep>, WalError> {
        let parts = &self.parts;
        let store = parts.identity.store;
        let used = parts.closed.iter().find(|closed| closed.number == number).map_or(parts.current.used, |it| it.used);
        let end = used.min(offset + STEP_BYTES as u64);
        let file = parts.directory.open(&segment::name(number))?;
        if offset == 0 {
            self.drop_records_from_cache(number, &file, used)?;
        }
        let mut window = ReadBuffer::new(&file, used, STEP_BYTES);
        if offset == 0 {
            let length = file.len()?;
            let is_right =
                |header: segment::Header| (header.store, header.number) == (store, number) && header.length <= length;
            if !segment::Header::read(&file, &mut window)?.is_some_and(is_right) {
                return Err(file.damaged(0, "its header does not verify"));
            }
            offset = segment::HEADER_BYTES as u64;
        }
        while offset < end {
            let header = record::read(&mut window, offset)?.map(|(header, _)| header).filter(|header| {
                (header.store, header.use_number) == (store, number) && link.is_none_or(|it| it.crc == header.previous)
            });
            let header = header.ok_or_else(|| file.damaged(offset, "a record of the log no longer verifies"))?;
            link = Some(ChainLink::after(&header));
            offset = header.end();
        }
        if offset < used {
            return Ok(Some(ScrubStep::Segment { number, offset, link }));
        }
        parts.scrub.read_unused(&file, used..file.len()?).map(|()| None)
    }

    fn drop_records_from_cache(&self, number: u64, file: &StoreFile, used: u64) -> Result<(), WalError> {
        if number != self.parts.current.number {
            return file.drop_cache();
        }
        // An append to a page that is not cached must read it first. So most of the unused part stays in the cache,
        // and the pages for the next appends come back at once.
        file.drop_cached(0..used.next_multiple_of(FOLIO_BYTES_MAX))?;
        // Asking for one byte makes the buffer read `STEP_BYTES` from there.
        ReadBuffer::new(file, file.len()?, STEP_BYTES).bytes(used, 1).map(drop)
    }

    /// Notes the failures of readers. Only a closed segment can be freed, so this also ends a damaged current one.
    pub(crate) fn close_damaged_segment(&mut self) -> Result<(), WalError> {
        let oldest = self.oldest_segment();
        let of_readers = self.parts.shared.unreadable.lock().unwrap_or_else(PoisonError::into_inner).take();
        let scrub = &mut self.parts.scrub;
        scrub.segment = scrub.segment.take().max(of_readers).filter(|(number, _)| *number >= oldest);
        if !scrub.may_be_damaged(self.parts.current.number) {
            return Ok(());
        }
        // Without space for the next segment, the next step tries again.
        self.try_to_close_segment()
    }

    /// The known damage in segments and snapshots, with the entry that a new snapshot must reach so that the damaged
    /// files can be deleted.
    fn unrepaired(&mut self) -> Result<Option<LatentDamage>, WalError> {
        self.close_damaged_segment()?;
        let scrub = &self.parts.scrub;
        let Some((number, reason)) = scrub.segment.clone() else {
            return Ok(scrub.snapshot.clone().map(|(index, reason)| LatentDamage::new(reason, index)));
        };
        let next = self.parts.closed.iter().find(|closed| closed.number > number);
        // A snapshot up to the last entry before a segment frees all earlier segments.
        let last_entry_before_next = next.map_or(self.parts.current.after, |next| next.after);
        // The result must be at least 1, because index 0 would say that no snapshot is needed.
        let of_snapshot = scrub.snapshot.as_ref().map_or(Index(1), |(index, _)| *index);
        Ok(Some(LatentDamage::new(reason, last_entry_before_next.max(of_snapshot))))
    }

    fn oldest_segment(&self) -> u64 {
        self.parts.closed.front().map_or(self.parts.current.number, |oldest| oldest.number)
    }
}

/// A repair writes a new file beside the old one, so an earlier failure changes nothing. But a failed sync may have
/// lost other writes too, and after a failed rename, the next vote could go to a file without a name.
fn leaves_files_in_doubt(error: &WalError) -> bool {
    matches!(error, WalError::Io { operation: "sync" | "rename", .. }) && !is_forbidden(error)
}
