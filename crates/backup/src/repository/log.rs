//! Writes, lists, reads and expires the shipped log.
//!
//! The log is stored in *parts*: objects with consecutive entries. Each *history*, which is the log of one cluster
//! uuid, has its own folder. A restore or a recovery begins a new history.
//!
//! * Parts may overlap, because committed entries are equal on all nodes. So a late write of a former shipper is
//!   harmless.
//! * A node writes a part only after the one before it, or marks in the name that it follows a gap. So any other hole
//!   means that an object was lost.
//! * The clock never jumps within a part, so the dates in the names show each jump. A backward jump also gets a marker
//!   under `setbacks/`. Without such a marker, dates rise, and a search by date lists only a few parts.
//!
//! A *shipper* is the node that uploads the log. A `Run` is a group of consecutive entries with one date. Its `chain`
//! is the hash of the whole log before it, and its `chain_end` includes the run itself. A *base backup* is a backup
//! from which a restore replays the parts.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use futures_util::{Stream, StreamExt as _, stream};
use slimcluster::storage::Run;
use slimcluster::{Index, log};

use super::ages;
use super::cipher::{OVERHEAD_BYTES, random};
use super::date::{Date, DateStep};
use super::objects::{CONCURRENT_TRANSFERS, Repository};
use super::retention::BackupFacts;
use crate::error::{BackupError, Result};
use crate::store::{NameRange, Object, TEMPORARY_SUFFIX};

const LOG: &str = "log";
const SETBACKS: &str = "setbacks";

/// Everything that the name of a part says. Parts sort by their first entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LogPart {
    /// The indexes of the first and the last entry.
    pub first: u64,
    pub last: u64,
    /// The date of the first entry, and the latest date of all.
    pub from: Date,
    pub to: Date,
    /// The entries before this part were knowingly left out, so the hole there is no damage.
    pub follows_gap: bool,
    /// A random number, so that two nodes never write to the same path.
    pub unique: u32,
    pub bytes: u64,
}

/// The end of the shipped log of one history. The shipper appends to it.
#[derive(Debug)]
pub(crate) struct LogTail {
    uuid: u128,
    pub last: u64,
    /// The hash of the log up to `last`, if the last part is known.
    chain: Option<u64>,
    /// The latest date of the last part.
    date: Date,
    follows_gap: bool,
}

impl LogPart {
    /// The name begins with the last index, padded with zeros, so that a sorted list can begin at any entry.
    pub fn path(&self, uuid: u128) -> String {
        self.path_in(LOG, uuid)
    }

    fn path_in(&self, root: &str, uuid: u128) -> String {
        let LogPart { first, last, from: Date(from), to: Date(to), unique, .. } = self;
        format!("{root}/{uuid:032x}/{last:020}-{first}-{from}-{to}-{}-{unique}", u8::from(self.follows_gap))
    }

    /// Also returns the history. Returns `None` for the files of other programs.
    fn parse(path: &str, bytes: u64) -> Option<(u128, LogPart)> {
        let (root, rest) = path.split_once('/')?;
        let (uuid, name) = rest.split_once('/')?;
        let numbers: Vec<u64> = name.split('-').map(|number| number.parse().ok()).collect::<Option<_>>()?;
        let [last, first, from, to, gap, unique] = numbers[..] else { return None };
        // The size is capped, so that the sum over many parts cannot overflow.
        let (follows_gap, unique, bytes) = (gap == 1, unique as u32, bytes.min(u32::MAX.into()));
        let part = LogPart { first, last, from: Date(from), to: Date(to), follows_gap, unique, bytes };
        let uuid = u128::from_str_radix(uuid, 16).ok()?;
        let has_valid_range = (1..=last).contains(&first) && last < u64::MAX;
        // Accept only the exact spelling that `path_in` writes, because later reads rebuild the path from the part.
        let is_canonical_name = part.path_in(root, uuid) == path;
        if has_valid_range && is_canonical_name { Some((uuid, part)) } else { None }
    }
}

/// Takes the sorted `parts` that continue the entry `after` without a hole. Also returns those beyond the hole.
pub(crate) fn contiguous_parts(parts: &[LogPart], mut after: u64) -> (Vec<LogPart>, &[LogPart]) {
    let mut taken = Vec::new();
    for (at, part) in parts.iter().enumerate() {
        // The entry before this part is not covered, so there is a hole.
        if part.first - 1 > after {
            return (taken, &parts[at..]);
        }
        // A part that lies completely within the earlier ones adds nothing.
        if part.last > after {
            after = part.last;
            taken.push(*part);
        }
    }
    (taken, &[])
}

/// The index after which the sorted `parts` have no hole. Returns `None` if there are no parts.
pub(crate) fn contiguous_after(mut parts: &[LogPart]) -> Option<u64> {
    loop {
        let after = parts.first()?.first - 1;
        match contiguous_parts(parts, after).1 {
            [] => return Some(after),
            beyond => parts = beyond,
        }
    }
}

impl LogTail {
    /// Finds the end of the newest of `parts`. If there are none, the next part begins after the entry `after`.
    pub async fn find(repository: &Repository, uuid: u128, after: u64, parts: &[LogPart]) -> Result<LogTail> {
        let Some(newest) = parts.iter().max_by_key(|part| part.last) else {
            // The log begins after `after`. The earlier entries are never shipped, so they count as a gap.
            return Ok(LogTail { uuid, last: after, chain: None, date: Date(0), follows_gap: true });
        };
        // A damaged newest part counts as a gap. Only a failure of the target or of this node is an error.
        let chain = match repository.download_part(uuid, newest).await {
            Err(error @ (BackupError::Place(_) | BackupError::Local(_))) => return Err(error),
            runs => runs.ok().and_then(|runs| runs.last().map(Run::chain_end)),
        };
        Ok(LogTail { uuid, last: newest.last, chain, date: newest.to, follows_gap: chain.is_none() })
    }

    /// Whether the part before the next one is missing or cannot be read.
    pub fn follows_gap(&self) -> bool {
        self.follows_gap
    }

    /// Leaves a gap: the entries up to `last` will not be shipped.
    pub fn skip_to(&mut self, last: u64) {
        *self = LogTail { last, chain: None, follows_gap: true, ..*self };
    }

    /// Writes the next entries, usually as one part. After an error, a part may still appear.
    pub async fn append(&mut self, repository: &Repository, mut runs: &[Run]) -> Result<Vec<LogPart>> {
        let mut parts = Vec::new();
        while let Some(first) = runs.first().map(Date::of) {
            // End the part where the clock jumps, so that the jump shows in the names.
            let mut latest = first;
            let is_steady = |run: &&Run| {
                // `skips_to` detects a step forward of more than 3 s. `Steady` means at most 2 minutes forward, or 1 s
                // backward. So the dates of a part also stay near its first one.
                let skips = latest.skips_to(Date::of(run));
                latest = latest.max(Date::of(run));
                !skips && [first, latest].iter().all(|date| date.step_to(Date::of(run)) == DateStep::Steady)
            };
            let steady;
            (steady, runs) = runs.split_at(runs.iter().take_while(is_steady).count());
            parts.extend(self.append_part(repository, steady).await?);
        }
        Ok(parts)
    }

    async fn append_part(&mut self, repository: &Repository, runs: &[Run]) -> Result<Option<LogPart>> {
        let (Some(head), Some(end)) = (runs.first(), runs.last()) else { return Ok(None) };
        // Entries that do not continue the hash of the shipped log would mix two different logs in one history.
        if self.chain.is_some_and(|chain| chain != head.header().chain) {
            return Err(repository.diverged_log_error());
        }
        let bytes = runs.iter().map(Run::encoded_len).sum::<usize>() + OVERHEAD_BYTES;
        let mut encoded = BytesMut::with_capacity(bytes);
        runs.iter().for_each(|run| run.encode(&mut encoded));
        let part = LogPart {
            first: head.first().0,
            last: end.last().0,
            from: Date::of(head),
            to: runs.iter().map(Date::of).max().unwrap_or_default(),
            follows_gap: self.follows_gap,
            unique: u32::from_le_bytes(random()?),
            bytes: bytes as u64,
        };
        // Write the marker first, so that a crash never leaves a backward jump without one.
        if self.date.step_to(part.from) == DateStep::Setback {
            // The marker's name has the range of dates that occur twice: from the new date to the latest earlier one.
            let marker = LogPart { to: self.date, ..part };
            repository.store.put(&marker.path_in(SETBACKS, self.uuid), SETBACKS.into()).await?;
        }
        // Unlike the objects of a backup, a part is not read back. The shipper lists the target now and then instead.
        repository.put_unverified(&part.path(self.uuid), encoded.into()).await?;
        *self = LogTail { last: part.last, chain: Some(end.chain_end()), date: part.to, follows_gap: false, ..*self };
        Ok(Some(part))
    }
}

impl Repository {
    /// The sorted parts that have entries after this one.
    pub async fn parts(&self, uuid: u128, after: u64) -> Result<Vec<LogPart>> {
        self.parts_between(uuid, after, None).await
    }

    /// The ranges of dates that occur twice, each with its history.
    pub(super) async fn setbacks(&self) -> Result<Vec<(u128, Date, Date)>> {
        // The size of a marker does not matter, so it is given as 0.
        let marker =
            |object: Object| LogPart::parse(&object.path, 0).map(|(uuid, marker)| (uuid, marker.from, marker.to));
        self.store.collect(SETBACKS, &NameRange::ALL, marker).await
    }

    /// Like [`Repository::parts`], without those that reach the entry `before`.
    pub(super) async fn parts_between(&self, uuid: u128, after: u64, before: Option<u64>) -> Result<Vec<LogPart>> {
        let folder = format!("{LOG}/{uuid:032x}");
        let part =
            |object: Object| Some(LogPart::parse(&object.path, object.bytes)?.1).filter(|part| part.last > after);
        // A name begins with the part's last index, so a range of names is a range of indexes.
        let name = |index: u64| format!("{index:020}");
        let names = NameRange { after: Some(name(after)), before: before.map(name) };
        let mut parts = self.store.collect(&folder, &names, part).await?;
        // A list of a growing folder can miss one new file and still have the next. So list again before trusting a
        // hole. Newer parts are dropped from the second list, because it can have the same defect at its end.
        // With `after == 0`, the caller asks for all parts, so missing entries before the first one are no hole.
        let is_hole = |index: u64| index > after && (after > 0 || index >= parts[0].first);
        if contiguous_after(&parts).is_some_and(is_hole) {
            let end = parts.iter().map(|part| part.last).max();
            parts = self.store.collect(&folder, &names, part).await?;
            parts.retain(|part| Some(part.last) <= end);
        }
        Ok(parts)
    }

    /// The checked entries after `after`, part by part. The parts must be [`contiguous_parts`].
    pub fn read_log(&self, uuid: u128, after: u64, parts: &[LogPart]) -> impl Stream<Item = Result<Vec<Run>>> {
        let mut next = Index(after.saturating_add(1));
        let mut chain = None;
        let fetched = stream::iter(parts).map(move |part| async move { (part, self.download_part(uuid, part).await) });
        fetched.buffered(CONCURRENT_TRANSFERS).map(move |(part, runs)| {
            // Parts may overlap, so cut off the entries before `next`.
            let runs: Vec<Run> = runs?.iter().filter_map(|run| run.slice(next, run.last())).collect();
            for run in &runs {
                // Each run must continue both the indexes and the hash of the run before it.
                if run.first() != next || chain.replace(run.chain_end()).is_some_and(|it| it != run.header().chain) {
                    return Err(BackupError::Damaged(format!(
                        "{} belongs to another history, as if the cluster's disks were copied or rolled back",
                        part.path(uuid)
                    )));
                }
                next = run.last().next();
            }
            Ok(runs)
        })
    }

    /// The error for a shipped log that is not a prefix of this cluster's log.
    pub fn diverged_log_error(&self) -> BackupError {
        BackupError::Refused(format!(
            "{} has entries that this cluster lacks, as if its disks were copied or rolled back: name another \
             target, or stop the copy and move the folder log/ aside",
            self.address
        ))
    }

    /// Deletes the parts that are older than the recovery window (`reach_seconds`), and that no remaining base backup
    /// needs. `gone` are the base backups that were just deleted. The last one of `bases` is the new one.
    pub(super) async fn trim_log(&self, bases: &[BackupFacts], gone: &[BackupFacts], reach_seconds: u64) -> Result<()> {
        // `ages::now` is no clock: it is at most the date of the second-newest base backup, so that one wrong date
        // expires nothing. It is `None` while there is only one.
        let (Some(new), Some(now)) = (bases.last(), ages::now(bases)) else { return Ok(()) };
        // An unreadable base backup may need any part, so each part also stays for the whole recovery window.
        let old = Date::of_seconds(now.saturating_sub(reach_seconds));
        // For each history, the last entry of its oldest remaining base backup. All later parts are needed.
        let mut needed_after = BTreeMap::new();
        for base in bases.iter().filter(|base| gone.iter().all(|it| (it.uuid, it.index) != (base.uuid, base.index))) {
            let index = needed_after.entry(base.uuid).or_insert(base.index);
            *index = base.index.min(*index);
        }
        let outdated = |Object { path, .. }| {
            // The temporary files that crashes have left expire like parts. The size does not matter, so it is 0.
            let (uuid, part) = LogPart::parse(path.strip_suffix(TEMPORARY_SUFFIX).unwrap_or(&path), 0)?;
            let is_needed = needed_after.get(&uuid).is_some_and(|index| part.last > *index);
            // A part with a date in the future would not get old for years, so it goes with its base.
            let is_old = part.to < old || part.to.seconds() > new.time && gone.iter().any(|base| base.uuid == uuid);
            // The log of an unrelated cluster is never deleted.
            (new.descends_from(uuid) && !is_needed && is_old).then_some(path)
        };
        let mut paths = self.store.collect(LOG, &NameRange::ALL, outdated).await?;
        paths.extend(self.store.collect(SETBACKS, &NameRange::ALL, outdated).await?);
        if !paths.is_empty() {
            let count = paths.len();
            self.delete(paths).await?;
            log!(INFO, "{count} objects of the log in {} were deleted, all from before {old}", self.address);
        }
        Ok(())
    }

    /// Downloads and decodes the entries of one part.
    pub async fn download_part(&self, uuid: u128, part: &LogPart) -> Result<Vec<Run>> {
        let path = part.path(uuid);
        let damaged = || BackupError::Damaged(format!("{path} is damaged, or belongs to another history"));
        let mut bytes = match self.get(&path).await {
            Err(BackupError::Damaged(_)) => return Err(damaged()),
            opened => Bytes::from(opened?.bytes),
        };
        let mut runs = Vec::new();
        while !bytes.is_empty() {
            runs.push(Run::decode_from(&mut bytes).map_err(|_| damaged())?);
        }
        if runs.last().is_some_and(|run| run.last().0 == part.last) { Ok(runs) } else { Err(damaged()) }
    }
}
