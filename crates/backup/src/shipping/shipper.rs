//! One *turn* of log shipping, which lasts while this node holds the shipping lock. The node finds the end of the log
//! in the backup target, and then runs two loops at once:
//!
//! * [`Shipper::ship`] uploads the new entries about every second. Each uploaded object is a *part*.
//! * [`Shipper::request_bases_and_audit`] requests a new *base* (a backup from which a restore replays the log) when
//!   required. It also *audits* the target: parts are not read back, so it lists them now and then to notice a loss.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use slimcluster::{Hold, Index, log};
use tokio::time::{Instant, sleep};

use super::coverage::Coverage;
use super::lag::ShippingLag;
use crate::error::{BackupError, Result};
use crate::repository::{Catalog, CompletedBackup, LogPart, LogTail, Repository, Series, contiguous_after};
use crate::scheduling::{Access, Cause, Context};

const SHIP_EVERY: Duration = Duration::from_secs(1);
/// An idle cluster ships only this often. Lock renewals alone cause entries, and S3 charges for each request.
const SHIP_EVERY_WHILE_IDLE: Duration = Duration::from_secs(60);
/// The size limit of a part. A restore has several parts in memory.
pub(super) const PART_BYTES: usize = 8 << 20;
/// An audit follows after this many parts.
const PARTS_PER_AUDIT: u32 = 300;
/// An audit also follows after this time, unless the cluster is idle.
const AUDIT_EVERY: Duration = Duration::from_secs(300);

/// Why a turn has ended early.
pub(super) enum TurnEnd {
    Failed(BackupError),
    /// This node has compacted the entry after this one. It releases the lock, because another node may still have it.
    Compacted(u64),
}

pub(super) struct Shipper<'a> {
    context: &'a Context,
    repository: &'a Repository,
    lag: &'a ShippingLag,
    uuid: u128,
    /// The index at which an earlier turn of this node ended with [`TurnEnd::Compacted`].
    compacted_after: Option<u64>,
    /// Whether the lag (the age of the unshipped writes) was already too long when this turn began.
    follows_outage: bool,
    /// Tracks the gaps and the amount of log since the last base, which decide when a new one is due.
    coverage: RefCell<Coverage>,
    unaudited_parts: Cell<UnauditedParts>,
    /// Whether any of those parts was shipped while the cluster was not idle.
    has_unaudited_writes: Cell<bool>,
}

/// The parts that were shipped since the last audit.
#[derive(Clone, Copy, Default)]
struct UnauditedParts {
    count: u32,
    last_entry: u64,
}

impl From<BackupError> for TurnEnd {
    fn from(error: BackupError) -> TurnEnd {
        TurnEnd::Failed(error)
    }
}

impl<'a> Shipper<'a> {
    pub fn new(
        context: &'a Context,
        repository: &'a Repository,
        lag: &'a ShippingLag,
        compacted_after: Option<u64>,
    ) -> Result<Self> {
        let (coverage, unaudited_parts, has_unaudited_writes) = Default::default();
        Ok(Shipper {
            context,
            repository,
            lag,
            uuid: context.uuid()?,
            compacted_after,
            follows_outage: lag.stats().is_late(),
            coverage,
            unaudited_parts,
            has_unaudited_writes,
        })
    }

    /// Ships until the hold or the access to the target is lost. `recovery_window` is how far back a restore must
    /// reach.
    pub async fn run(&self, hold: &Hold, recovery_window: Duration) -> Result<(), TurnEnd> {
        let Ok(tail) = hold.run(self.find_tail()).await else { return Ok(()) };
        let mut tail = tail?;
        tokio::select! {
            result = self.ship(&mut tail, hold) => result,
            result = self.request_bases_and_audit(recovery_window) => Ok(result?),
        }
    }

    /// Finds the end of the shipped log, at which this turn continues.
    async fn find_tail(&self) -> Result<LogTail> {
        let cluster = &self.context.cluster;
        let parts = self.audit().await?;
        // After this linearizable read, the node has applied every entry that an earlier shipper has uploaded. So a
        // target that is still ahead has another log.
        self.context.progress_keys(Series::Bases).read_linearizable(&cluster.kv()).await.map_err(BackupError::local)?;
        // If the target has no parts, shipping begins after the base, or after the last applied entry without one.
        let begins_after = self.last_base().map_or(cluster.status().applied_index.0, |base| base.index);
        let tail = LogTail::find(self.repository, self.uuid, begins_after, &parts).await?;
        if tail.last > cluster.status().commit_index.0 {
            return Err(self.repository.diverged_log_error());
        }
        let mut coverage = self.coverage.borrow_mut();
        if tail.follows_gap() {
            coverage.note_gap(tail.last);
        }
        parts.into_iter().for_each(|part| coverage.add(part));
        Ok(tail)
    }

    async fn ship(&self, tail: &mut LogTail, hold: &Hold) -> Result<(), TurnEnd> {
        let cluster = &self.context.cluster;
        let mut last_shipped_at = Instant::now();
        let mut is_in_gap = false;
        // `Claimed` is the least access that allows writing to the target.
        while self.context.has_access(Access::Claimed) && hold.is_held() {
            let round_began_at = Instant::now();
            let Some(log) = slimcluster::internal::committed_log(cluster, Index(tail.last), PART_BYTES)
                .await
                .map_err(BackupError::local)?
            else {
                // Log compaction has discarded the next entry.
                self.skip_compacted(tail)?;
                // A skip may reach another discarded entry. The next one then only widens the same gap.
                if !is_in_gap {
                    is_in_gap = true;
                    self.lag.stats().gaps += 1;
                }
                continue;
            };
            // Further entries are committed, but this node hands out only those that it has applied.
            if log.has_more && log.runs.is_empty() {
                return Err(BackupError::local(
                    "a state machine on disk has not applied the next entry: see the health problems of this node",
                )
                .into());
            }
            let only_renews_leases = log.is_idle;
            let is_part_due = !only_renews_leases || log.has_more || last_shipped_at.elapsed() >= SHIP_EVERY_WHILE_IDLE;
            for part in tail.append(self.repository, if is_part_due { &log.runs } else { &[] }).await? {
                (last_shipped_at, is_in_gap) = (round_began_at, false);
                self.lag.stats().sent_bytes += part.bytes;
                self.unaudited_parts.update(|before| UnauditedParts { count: before.count + 1, last_entry: part.last });
                self.has_unaudited_writes.update(|had_writes| had_writes || !only_renews_leases);
                self.coverage.borrow_mut().add(part);
            }
            if !log.has_more {
                // Free the entries before the sleep.
                drop(log);
                // The entries are restorable only if a base leads to them, so only then does the lag shrink.
                if self.last_base().is_some_and(|base| self.coverage.borrow().is_contiguous_since(&base)) {
                    self.lag.announce(cluster, round_began_at);
                }
                // The sleep ends early if the hold is lost, and so does the loop.
                let _ = hold.run(sleep(SHIP_EVERY.saturating_sub(round_began_at.elapsed()))).await;
            }
        }
        Ok(())
    }

    /// Handles entries that this node's log compaction has discarded before they were shipped. The first time, it ends
    /// the turn, so that other nodes can try. If the same entry is still missing in its next turn, it leaves a gap.
    fn skip_compacted(&self, tail: &mut LogTail) -> Result<(), TurnEnd> {
        // A tail that already follows a gap has no log to continue, so no other node needs to try.
        if self.compacted_after != Some(tail.last) && !tail.follows_gap() {
            return Err(TurnEnd::Compacted(tail.last));
        }
        let cluster = &self.context.cluster;
        // Skip to the base if that is ahead, and otherwise to the last applied entry. Always skip at least one entry.
        let base_index_ahead = self.last_base().map(|base| base.index).filter(|index| *index > tail.last);
        let (first, last) =
            (tail.last + 1, base_index_ahead.unwrap_or(cluster.status().applied_index.0).max(tail.last + 1));
        let cause = "were discarded by log compaction before they were shipped, so you cannot restore to a time in \
                     this gap. A new base backup will cover later times";
        log!(WARN, node = cluster.node_name(), "the entries {first} to {last} {cause}");
        self.coverage.borrow_mut().note_gap(last);
        tail.skip_to(last);
        Ok(())
    }

    /// Requests bases, and audits the target. This is a separate loop, so that neither delays the next part.
    async fn request_bases_and_audit(&self, recovery_window: Duration) -> Result<()> {
        let (cluster, progress_keys) = (&self.context.cluster, self.context.progress_keys(Series::Bases));
        let mut last_audit_at = Instant::now();
        let mut has_repeated_request = false;
        loop {
            let is_base_pending = progress_keys.read_local(&cluster.kv()).is_due();
            let is_base_sufficient = |base: CompletedBackup| {
                let mut coverage = self.coverage.borrow_mut();
                coverage.is_contiguous_since(&base) && !coverage.has_outgrown(&base, recovery_window)
            };
            // After an outage of the target, the attempts to make a base back off for up to 15 minutes. A part that has
            // arrived shows that the target works again, so repeat the request once, which ends that pause.
            let repeats_request = self.unaudited_parts.get().count > 0
                && !std::mem::replace(&mut has_repeated_request, true)
                && self.follows_outage;
            if !self.last_base().is_some_and(is_base_sufficient) && (!is_base_pending || repeats_request) {
                // After a failure, the next round tries again.
                let _ = progress_keys.request(&cluster.kv(), Cause::Schedule).await;
            }
            let UnauditedParts { count: unaudited_count, last_entry: last_shipped_entry } = self.unaudited_parts.get();
            if unaudited_count >= PARTS_PER_AUDIT
                || self.has_unaudited_writes.get() && last_audit_at.elapsed() >= AUDIT_EVERY
            {
                last_audit_at = Instant::now();
                self.unaudited_parts.take();
                self.has_unaudited_writes.take();
                // An entry beyond this node's commit index must be from another log.
                let last_entry_in_target = self.audit().await?.iter().map(|part| part.last).max().unwrap_or(0);
                if last_entry_in_target > cluster.status().commit_index.0 {
                    return Err(self.repository.diverged_log_error());
                }
                if last_entry_in_target < last_shipped_entry {
                    return Err(BackupError::Place(format!(
                        "{} has lost the newest entries: check its mount, and that nothing else deletes objects there",
                        self.repository.address
                    )));
                }
            }
            sleep(SHIP_EVERY).await;
        }
    }

    /// Checks the ownership of the target, the last base, and the parts after it. A damaged base or a hole makes a new
    /// base due. Returns the newest parts.
    async fn audit(&self) -> Result<Vec<LogPart>> {
        let Shipper { repository, uuid, .. } = *self;
        self.context.check_target_has_last_backup(repository).await?;
        repository.check_owner(uuid).await?;
        let mut parts = Vec::new();
        if let Some(base) = self.last_base() {
            let bases = Catalog::read(repository, Series::Bases).await?.into_list();
            if !bases.iter().any(|listed| listed.name == base.name && listed.contents.is_ok()) {
                // A gap just after the damaged base makes it useless, so a new one is requested.
                self.coverage.borrow_mut().note_gap(base.index + 1);
            }
            parts = repository.parts(uuid, base.index).await?;
        }
        // No part follows the base, or there is no base. List the whole log (0), to find its end.
        if parts.is_empty() {
            parts = repository.parts(uuid, 0).await?;
        }
        self.coverage.borrow_mut().note_gap(contiguous_after(&parts).unwrap_or(0));
        Ok(parts)
    }

    /// The last base, unless it is from before this cluster was restored.
    fn last_base(&self) -> Option<CompletedBackup> {
        self.context.last_recorded(Series::Bases).filter(|base| base.is_made_by(self.uuid))
    }
}
