//! Sorts the backups, the bases and the log of a target by their descent.
//!
//! A rollback of all disks keeps the uuid, and uses the same indices again for other entries. So a backup belongs to
//! the log only if both have the same hash at its last entry.

use std::pin::pin;

use futures_util::StreamExt as _;
use slimcluster::Index;
use slimcluster::storage::Run;

use super::catalog::Catalog;
use super::date::Date;
use super::log::{Part, continuing};
use super::manifest::{Descent, Manifest, Name, Series};
use super::meter::Meter;
use super::objects::Repository;
use crate::error::{BackupError, Result};

/// A backup or a base, from which the log may go on.
#[derive(Clone, Debug)]
pub(super) struct Start {
    pub name: Name,
    pub uuid: u128,
    pub index: u64,
    pub date: Date,
    /// Version 1 has only the time of the backup, and not the date of its last entry.
    pub has_exact_date: bool,
    pub descent: Option<Descent>,
    pub is_whole: bool,
}

/// States of which each one descends from the one before: a start, and the log after it up to its next hole.
pub(super) struct Line {
    pub first: Start,
    /// The further starts on the way. They only save time.
    pub shortcuts: Vec<Start>,
    pub parts: Vec<Part>,
    /// The missing or damaged part at which the line ends too early.
    pub flaw: Option<BackupError>,
}

impl Start {
    pub fn of(name: Name, manifest: &Manifest, is_whole: bool) -> Start {
        let Manifest { origin, index, details, .. } = manifest;
        let (date, descent) = (manifest.date(), manifest.descent());
        Start { name, uuid: origin.uuid, index: *index, date, has_exact_date: details.is_some(), descent, is_whole }
    }

    /// Whether this one was made first. Returns `None` if only their dates could tell.
    pub fn precedes(&self, other: &Start) -> Option<bool> {
        if self.name.series == other.name.series {
            return Some(self.name < other.name);
        }
        Some(self.descent?.sequence < other.descent?.sequence)
    }

    pub fn is_older_than(&self, other: &Start) -> bool {
        self.precedes(other).unwrap_or((self.date, self.index) < (other.date, other.index))
    }

    /// Whether this run has another past. Before version 3, the microsecond of the last entry stands in for its hash.
    fn contradicts(&self, run: &Run) -> bool {
        let index = Index(self.index);
        match self.descent {
            Some(descent) => run.chain_at(index).is_some_and(|chain| chain != descent.chain),
            None => self.has_exact_date && (run.first()..=run.last()).contains(&index) && Date::of(run) != self.date,
        }
    }
}

impl Line {
    pub fn starts(&self) -> impl DoubleEndedIterator<Item = &Start> {
        [&self.first].into_iter().chain(&self.shortcuts)
    }

    pub fn has(&self, start: &Start) -> bool {
        self.starts().any(|own| own.name == start.name)
    }

    /// The last entry and the latest date after this many parts.
    pub fn after(&self, count: usize) -> (u64, Date) {
        self.parts[..count].last().map_or((self.first.index, self.first.date), |part| (part.last, part.to))
    }

    pub fn end(&self) -> (u64, Date) {
        self.after(self.parts.len())
    }

    /// The start with the shortest way to this entry.
    pub fn start_for(&self, entry: u64) -> &Start {
        self.starts().rfind(|start| start.is_whole && start.index <= entry).unwrap_or(&self.first)
    }
}

impl Repository {
    /// All starts whose manifests can be read, by history and index. Also returns the flaws of the bases.
    pub(super) async fn starts(&self) -> Result<(Vec<Start>, Vec<BackupError>)> {
        let [backups, bases] = [Catalog::read(self, Series::Backups).await?, Catalog::read(self, Series::Bases).await?];
        let mut starts: Vec<Start> = backups.starts().chain(bases.starts()).cloned().collect();
        starts.sort_by_key(|start| (start.uuid, start.index));
        Ok((starts, bases.into_list().into_iter().filter_map(|base| base.contents.err()).collect()))
    }

    /// Puts each of the sorted `starts` of one history on one line. The parts that reach the entry `before` are left
    /// out. With `verifies`, this reads the others.
    pub(super) async fn lines(&self, starts: &[Start], before: Option<u64>, verifies: bool) -> Result<Vec<Line>> {
        let Some(&Start { uuid, index, .. }) = starts.first() else { return Ok(Vec::new()) };
        let all = self.parts_between(uuid, index.saturating_sub(1), before).await?;
        let mut lines: Vec<Line> = Vec::new();
        for start in starts {
            let is_on_log = !self.is_contradicted(start, &all).await?;
            let leads_there = |line: &&mut Line| {
                let is_same = (line.first.index, line.first.date) == (start.index, start.date);
                line.first.is_whole && (is_same || is_on_log && !line.parts.is_empty() && line.end().0 >= start.index)
            };
            if let Some(line) = lines.iter_mut().find(leads_there) {
                line.shortcuts.push(start.clone());
                continue;
            }
            let mut line = Line { first: start.clone(), shortcuts: Vec::new(), parts: Vec::new(), flaw: None };
            if is_on_log {
                let beyond;
                (line.parts, beyond) = continuing(&all, start.index);
                line.flaw = beyond.first().and_then(|next| loss_before(next, &line, starts));
            }
            if verifies {
                self.cut_at_damage(&mut line).await?;
            }
            lines.push(line);
        }
        Ok(lines)
    }

    /// A part that cannot be read contradicts nothing. A restore that needs it reports the damage.
    async fn is_contradicted(&self, start: &Start, parts: &[Part]) -> Result<bool> {
        let Some(part) = parts.iter().find(|part| (part.first - 1..=part.last).contains(&start.index)) else {
            return Ok(false);
        };
        match self.runs_of(start.uuid, part).await {
            Ok(runs) => Ok(runs.iter().any(|run| start.contradicts(run))),
            failed => flaw(failed).map(|_| false),
        }
    }

    async fn cut_at_damage(&self, line: &mut Line) -> Result<()> {
        let (Start { uuid, index, .. }, parts) = (&line.first, line.parts.clone());
        let mut read = pin!(self.read_log(*uuid, *index, &parts).enumerate());
        let mut meter = Meter::new();
        while let Some((good, runs)) = read.next().await {
            meter.show(good, parts.len(), "objects of the log");
            if let Some(flaw) = flaw(runs)? {
                // The cluster may have deleted it meanwhile.
                let is_there = self.parts(*uuid, *index).await?.contains(&parts[good]);
                line.flaw = if is_there { Some(flaw) } else { None };
                line.parts.truncate(good);
                break;
            }
        }
        Ok(())
    }
}

/// The entries between the end of the line and the `next` part, unless nothing is lost there: a node has recorded a
/// gap, or the disks went back to a time before the oldest part.
fn loss_before(next: &Part, line: &Line, starts: &[Start]) -> Option<BackupError> {
    let own = &line.first;
    let is_rolled_back = starts.iter().any(|start| start.index > own.index && start.is_older_than(own));
    if next.follows_gap || is_rolled_back && next.from < own.date {
        return None;
    }
    let (first, last) = (line.end().0 + 1, next.first - 1);
    Some(BackupError::Damaged(format!("the entries {first} to {last} are missing, before {}", next.path(own.uuid))))
}

/// Tells the fault of one object from that of the target.
pub(super) fn flaw<T>(result: Result<T>) -> Result<Option<BackupError>> {
    match result {
        Err(error @ (BackupError::Place(_) | BackupError::Local(_))) => Err(error),
        result => Ok(result.err()),
    }
}
