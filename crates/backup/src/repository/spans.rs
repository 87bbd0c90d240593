//! Lists the time ranges (*spans*) that a point-in-time restore can reach, for `slimcluster backup --list`, `--verify`
//! and error messages.
//!
//! A restore loads a *start* (a backup, or a *base* backup that is made for this purpose), and replays the objects of
//! the shipped log (*parts*) after it. A start and the parts that continue it without a hole form a *line*. A *flaw* is
//! a missing or damaged object.

use std::time::SystemTime;

use slimcluster::ClusterUuid;

use super::date::Date;
use super::manifest::Series;
use super::objects::Repository;
use super::recovery_lines::{RecoveryLine, StartPoint, flaw};
use super::restore_plan::latest;
use super::timeline::Timeline;
use crate::error::{BackupError, Result};

/// An error names at most this many of the newest spans.
const NAMED_MAX: usize = 5;

/// The shipped log of a target, from [`Backups::list_log`](crate::Backups::list_log).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredLog {
    /// The oldest comes first.
    pub spans: Vec<Span>,
    /// The missing and damaged objects, which no span needs. An error is listed too if several states could be the
    /// latest one.
    pub flaws: Vec<BackupError>,
}

/// A time range in which [`Restore::at`](crate::Restore::at) reaches every moment.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "time range")]
pub struct Span {
    /// The first moment.
    pub from: SystemTime,
    /// The last moment.
    pub to: SystemTime,
    /// The cluster. Each restore or recovery gives it a new uuid.
    pub history: ClusterUuid,
    /// The name of the backup with which the span begins.
    pub base: String,
    /// The size of the log.
    pub bytes: u64,
}

impl Repository {
    /// Lists the spans and the damaged objects. With `verifies`, this also reads every base backup and every log part.
    pub async fn stored_log(&self, verifies: bool) -> Result<StoredLog> {
        // `flaw` passes on only a failure of the target or of this node. Ignore an unreadable newest manifest here,
        // because the lists of the backups and base backups report it.
        let newest = self.newest_start().await;
        flaw(newest.clone())?;
        let (listed, mut flaws) = self.starts().await?;
        let mut starts = Vec::new();
        // Backups of format version 1 lack the date of their last entry, so no span can begin at them.
        for start in listed.into_iter().filter(|start| start.is_complete && start.has_exact_date) {
            // Reading a backup checks all its chunks. The closure discards their bytes.
            let verify = async { self.read(&self.manifest(&start.name).await?.0, |_| Ok(())).await };
            match if verifies && start.name.series == Series::Bases { flaw(verify.await)? } else { None } {
                None => starts.push(start.clone()),
                // The cluster may have deleted it meanwhile.
                Some(flaw) if self.names(Series::Bases).await?.contains(&start.name) => flaws.push(flaw),
                Some(_) => {}
            }
        }
        let mut lines = Vec::new();
        // A *history* is the log of one cluster uuid, and `starts` is sorted by it. `None` lists its log to the end.
        for history in starts.chunk_by(|a, b| a.uuid == b.uuid) {
            lines.extend(self.lines(history, None, verifies).await?);
        }
        for flaw in lines.iter().filter(|line| keeps_its_log(line, &starts)).filter_map(|line| line.flaw.as_ref()) {
            if !flaws.contains(flaw) {
                flaws.push(flaw.clone());
            }
        }
        // `latest` refuses if the latest state is ambiguous. Report that now, before a restore runs into it.
        if let Ok(Err(doubt @ BackupError::Refused(_))) = newest.map(|newest| latest(&lines, &newest)) {
            flaws.push(doubt);
        }
        let span = |(line, from, to): (&RecoveryLine, Date, Date)| Span {
            from: from.into(),
            to: to.into(),
            history: ClusterUuid(line.first.uuid),
            base: line.first.name.to_string(),
            bytes: line.parts.iter().filter(|part| part.from <= to && part.to >= from).map(|part| part.bytes).sum(),
        };
        // `Timeline` finds the ranges in which each date means one state. The lines have the whole log, so it needs no
        // further ranges of dates, and both lists are empty.
        Ok(StoredLog {
            spans: Timeline::new(&lines, Vec::new(), Vec::new()).spans().into_iter().map(span).collect(),
            flaws,
        })
    }

    /// Describes the restorable times, as advice within an error message.
    pub async fn describe_restorable_times(&self) -> Result<String> {
        // `false` only lists the objects, and does not read them.
        let spans = self.stored_log(false).await?.spans;
        let text = |span: &Span| format!("from {} to {}", Date::from(span.from), Date::from(span.to));
        let newest: Vec<String> = spans[spans.len().saturating_sub(NAMED_MAX)..].iter().map(text).collect();
        let log = match spans.is_empty() {
            true => "It has no log to replay; log shipping needs SLIMCLUSTER_BACKUP_LOG".to_owned(),
            false => format!("--at reaches the moments {}", newest.join(", and ")),
        };
        Ok(format!("{log}. --name selects one of the backups that `slimcluster backup --list` shows"))
    }
}

/// Whether the log after this line should still exist. Retention deletes the log before the oldest base backup, so a
/// hole there is no loss.
fn keeps_its_log(line: &RecoveryLine, starts: &[StartPoint]) -> bool {
    let mut bases = starts.iter().filter(|start| start.uuid == line.first.uuid && start.name.series == Series::Bases);
    !line.parts.is_empty()
        || bases.any(|base| line.has(base) || base.index <= line.first.index && base.is_older_than(&line.first))
}
