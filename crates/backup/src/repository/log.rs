//! The shipped log. Each restore begins a new *history*, which has a folder of *parts* with consecutive entries.
//!
//! Parts may overlap, because committed entries are equal on all nodes. A node writes a part only after the one before
//! it, or says in its name that it follows a gap. So any other hole is a loss.
//!
//! The dates within a part are steady, so the names of the parts show each jump of a clock. A jump back also gets a
//! note under `setbacks/`. Without such a note, dates rise, and a search for one needs only a short piece of the list.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use futures_util::{Stream, StreamExt as _, stream};
use slimcluster::storage::Run;
use slimcluster::{Index, log};

use super::ages;
use super::cipher::{OVERHEAD_BYTES, random};
use super::date::{Date, Step};
use super::objects::{Repository, TRANSFERS};
use super::retention::Facts;
use crate::error::{BackupError, Result};
use crate::place::{Between, Object, UNFINISHED};

const LOG: &str = "log";
const SETBACKS: &str = "setbacks";

/// Everything that the name of a part says. Parts sort by their first entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Part {
    pub first: u64,
    pub last: u64,
    /// The date of the first entry, and the latest date of all.
    pub from: Date,
    pub to: Date,
    pub follows_gap: bool,
    /// Two nodes never write to the same path.
    pub unique: u32,
    pub bytes: u64,
}

/// The end of a history in the target, for the node that ships.
#[derive(Debug)]
pub(crate) struct Tail {
    uuid: u128,
    pub last: u64,
    /// The hash of the log up to `last`, if a part has said it.
    chain: Option<u64>,
    /// The latest date of the last part.
    date: Date,
    follows_gap: bool,
}

impl Part {
    /// The last entry comes first, so that a list can begin at any entry.
    pub fn path(&self, uuid: u128) -> String {
        self.path_in(LOG, uuid)
    }

    fn path_in(&self, root: &str, uuid: u128) -> String {
        let Part { first, last, from: Date(from), to: Date(to), unique, .. } = self;
        format!("{root}/{uuid:032x}/{last:020}-{first}-{from}-{to}-{}-{unique}", u8::from(self.follows_gap))
    }

    /// Also returns the history. Returns `None` for the files of other programs.
    fn parse(path: &str, bytes: u64) -> Option<(u128, Part)> {
        let (root, rest) = path.split_once('/')?;
        let (uuid, name) = rest.split_once('/')?;
        let numbers: Vec<u64> = name.split('-').map(|number| number.parse().ok()).collect::<Option<_>>()?;
        let [last, first, from, to, gap, unique] = numbers[..] else { return None };
        let (follows_gap, unique, bytes) = (gap == 1, unique as u32, bytes.min(u32::MAX.into()));
        let part = Part { first, last, from: Date(from), to: Date(to), follows_gap, unique, bytes };
        let uuid = u128::from_str_radix(uuid, 16).ok()?;
        ((1..=last).contains(&first) && last < u64::MAX && part.path_in(root, uuid) == path).then_some((uuid, part))
    }
}

/// Takes the sorted `parts` that continue the entry `after` without a hole. Also returns those beyond the hole.
pub(crate) fn continuing(parts: &[Part], mut after: u64) -> (Vec<Part>, &[Part]) {
    let mut taken = Vec::new();
    for (at, part) in parts.iter().enumerate() {
        if part.first - 1 > after {
            return (taken, &parts[at..]);
        }
        if part.last > after {
            after = part.last;
            taken.push(*part);
        }
    }
    (taken, &[])
}

/// The entry after which the sorted `parts` have no hole.
pub(crate) fn whole_after(mut parts: &[Part]) -> Option<u64> {
    loop {
        let after = parts.first()?.first - 1;
        match continuing(parts, after).1 {
            [] => return Some(after),
            beyond => parts = beyond,
        }
    }
}

impl Tail {
    /// Without any of the newest `parts`, the next one begins after the entry `after`.
    pub async fn find(repository: &Repository, uuid: u128, after: u64, parts: &[Part]) -> Result<Tail> {
        let Some(newest) = parts.iter().max_by_key(|part| part.last) else {
            return Ok(Tail { uuid, last: after, chain: None, date: Date(0), follows_gap: true });
        };
        let chain = match repository.runs_of(uuid, newest).await {
            Err(error @ (BackupError::Place(_) | BackupError::Local(_))) => return Err(error),
            runs => runs.ok().and_then(|runs| runs.last().map(Run::chain_end)),
        };
        Ok(Tail { uuid, last: newest.last, chain, date: newest.to, follows_gap: chain.is_none() })
    }

    /// Whether the part before the next one is missing or cannot be read.
    pub fn is_loose(&self) -> bool {
        self.follows_gap
    }

    /// Gives up the entries up to `last`.
    pub fn skip_to(&mut self, last: u64) {
        *self = Tail { last, chain: None, follows_gap: true, ..*self };
    }

    /// Writes the next entries, usually as one part. After an error, a part may still appear.
    pub async fn append(&mut self, repository: &Repository, mut runs: &[Run]) -> Result<Vec<Part>> {
        let mut parts = Vec::new();
        while let Some(first) = runs.first().map(Date::of) {
            let mut latest = first;
            let is_steady = |run: &&Run| {
                let skips = latest.skips_to(Date::of(run));
                latest = latest.max(Date::of(run));
                !skips && [first, latest].iter().all(|date| date.step_to(Date::of(run)) == Step::Steady)
            };
            let steady;
            (steady, runs) = runs.split_at(runs.iter().take_while(is_steady).count());
            parts.extend(self.append_part(repository, steady).await?);
        }
        Ok(parts)
    }

    async fn append_part(&mut self, repository: &Repository, runs: &[Run]) -> Result<Option<Part>> {
        let (Some(head), Some(end)) = (runs.first(), runs.last()) else { return Ok(None) };
        if self.chain.is_some_and(|chain| chain != head.header().chain) {
            return Err(repository.has_other_log());
        }
        let bytes = runs.iter().map(Run::encoded_len).sum::<usize>() + OVERHEAD_BYTES;
        let mut encoded = BytesMut::with_capacity(bytes);
        runs.iter().for_each(|run| run.encode(&mut encoded));
        let part = Part {
            first: head.first().0,
            last: end.last().0,
            from: Date::of(head),
            to: runs.iter().map(Date::of).max().unwrap_or_default(),
            follows_gap: self.follows_gap,
            unique: u32::from_le_bytes(random()?),
            bytes: bytes as u64,
        };
        if self.date.step_to(part.from) == Step::Setback {
            let note = Part { to: self.date, ..part };
            repository.place.put(&note.path_in(SETBACKS, self.uuid), SETBACKS.into()).await?;
        }
        repository.put_unread(&part.path(self.uuid), encoded.into()).await?;
        *self = Tail { last: part.last, chain: Some(end.chain_end()), date: part.to, follows_gap: false, ..*self };
        Ok(Some(part))
    }
}

impl Repository {
    /// The sorted parts that have entries after this one.
    pub async fn parts(&self, uuid: u128, after: u64) -> Result<Vec<Part>> {
        self.parts_between(uuid, after, None).await
    }

    /// The ranges of dates that occur twice, each with its history.
    pub(super) async fn setbacks(&self) -> Result<Vec<(u128, Date, Date)>> {
        let note = |object: Object| Part::parse(&object.path, 0).map(|(uuid, note)| (uuid, note.from, note.to));
        self.place.collect(SETBACKS, &Between::ALL, note).await
    }

    /// Like [`Repository::parts`], without those that reach the entry `before`.
    pub(super) async fn parts_between(&self, uuid: u128, after: u64, before: Option<u64>) -> Result<Vec<Part>> {
        let folder = format!("{LOG}/{uuid:032x}");
        let part = |object: Object| Some(Part::parse(&object.path, object.bytes)?.1).filter(|part| part.last > after);
        let name = |index: u64| format!("{index:020}");
        let names = Between { after: Some(name(after)), before: before.map(name) };
        let mut parts = self.place.collect(&folder, &names, part).await?;
        // The list of a growing folder can miss one new file, and have the next one.
        if whole_after(&parts).is_some_and(|hole| hole > after && (after > 0 || hole >= parts[0].first)) {
            let end = parts.iter().map(|part| part.last).max();
            parts = self.place.collect(&folder, &names, part).await?;
            parts.retain(|part| Some(part.last) <= end);
        }
        Ok(parts)
    }

    /// The checked entries after `after`, part by part. The parts must be [`continuing`].
    pub fn read_log(&self, uuid: u128, after: u64, parts: &[Part]) -> impl Stream<Item = Result<Vec<Run>>> {
        let mut next = Index(after.saturating_add(1));
        let mut chain = None;
        let fetched = stream::iter(parts).map(move |part| async move { (part, self.runs_of(uuid, part).await) });
        fetched.buffered(TRANSFERS).map(move |(part, runs)| {
            let runs: Vec<Run> = runs?.iter().filter_map(|run| run.slice(next, run.last())).collect();
            for run in &runs {
                if run.first() != next || chain.replace(run.chain_end()).is_some_and(|it| it != run.header().chain) {
                    return Err(BackupError::Damaged(format!("{} belongs to another history", part.path(uuid))));
                }
                next = run.last().next();
            }
            Ok(runs)
        })
    }

    pub fn has_other_log(&self) -> BackupError {
        BackupError::Refused(format!(
            "{} has entries that this cluster lacks, as if its disks were copied or rolled back: name another target, \
             or stop the copy and move the folder log/ aside",
            self.address
        ))
    }

    /// Deletes the parts that no base leads to, once those in `gone` are deleted. The last one of `bases` is new.
    pub(super) async fn trim_log(&self, bases: &[Facts], gone: &[Facts], reach_seconds: u64) -> Result<()> {
        let (Some(new), Some(now)) = (bases.last(), ages::now(bases)) else { return Ok(()) };
        // A base that cannot be read now may need any part, so each one also stays for the reach.
        let old = Date::of_seconds(now.saturating_sub(reach_seconds));
        let mut needed_after = BTreeMap::new();
        for base in bases.iter().filter(|base| gone.iter().all(|it| (it.uuid, it.index) != (base.uuid, base.index))) {
            let index = needed_after.entry(base.uuid).or_insert(base.index);
            *index = base.index.min(*index);
        }
        let outdated = |Object { path, .. }| {
            let (uuid, part) = Part::parse(path.strip_suffix(UNFINISHED).unwrap_or(&path), 0)?;
            let is_needed = needed_after.get(&uuid).is_some_and(|index| part.last > *index);
            // A part with a date in the future would not get old for years, so it goes with its base.
            let is_old = part.to < old || part.to.seconds() > new.time && gone.iter().any(|base| base.uuid == uuid);
            (new.descends_from(uuid) && !is_needed && is_old).then_some(path)
        };
        let mut paths = self.place.collect(LOG, &Between::ALL, outdated).await?;
        paths.extend(self.place.collect(SETBACKS, &Between::ALL, outdated).await?);
        if !paths.is_empty() {
            let count = paths.len();
            self.delete(paths).await?;
            log!(INFO, "{count} objects of the log in {} were deleted, all from before {old}", self.address);
        }
        Ok(())
    }

    pub async fn runs_of(&self, uuid: u128, part: &Part) -> Result<Vec<Run>> {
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
