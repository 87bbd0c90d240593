//! The turn of one node: it finds the end of the log in the target, and ships from there.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use slimcluster::{Hold, Index, log};
use tokio::time::{Instant, sleep};

use super::coverage::Coverage;
use super::delay::Delay;
use crate::error::{BackupError, Result};
use crate::repository::{Catalog, Made, Part, Repository, Series, Tail, whole_after};
use crate::scheduling::{Access, Cause, Context};

const SHIP_EVERY: Duration = Duration::from_secs(1);
/// The lock of the shipper alone causes entries, and S3 charges for each request.
const IDLE_EVERY: Duration = Duration::from_secs(60);
/// A restore has several parts in memory.
pub(super) const PART_BYTES: usize = 8 << 20;
/// After this many parts, the shipper looks whether the earlier ones are still there.
const PARTS_PER_AUDIT: u32 = 300;
/// It also looks after this time, unless the cluster is idle.
const AUDIT_EVERY: Duration = Duration::from_secs(300);

/// Why a turn has ended early.
pub(super) enum Stop {
    Failed(BackupError),
    /// This node has freed the entry after this one. The other nodes try first, because they may still have it.
    Lacks(u64),
}

pub(super) struct Shipper<'a> {
    context: &'a Context,
    repository: &'a Repository,
    delay: &'a Delay,
    uuid: u128,
    /// This node has ended its last turn there, with [`Stop::Lacks`].
    lacked: Option<u64>,
    follows_outage: bool,
    coverage: RefCell<Coverage>,
    /// The number of parts since the last audit, and the last entry in them.
    unaudited: Cell<(u32, u64)>,
    has_unaudited_writes: Cell<bool>,
}

impl From<BackupError> for Stop {
    fn from(error: BackupError) -> Stop {
        Stop::Failed(error)
    }
}

impl<'a> Shipper<'a> {
    pub fn new(
        context: &'a Context,
        repository: &'a Repository,
        delay: &'a Delay,
        lacked: Option<u64>,
    ) -> Result<Self> {
        let (coverage, unaudited, has_unaudited_writes) = Default::default();
        Ok(Shipper {
            context,
            repository,
            delay,
            uuid: context.uuid()?,
            lacked,
            follows_outage: delay.figures().is_late(),
            coverage,
            unaudited,
            has_unaudited_writes,
        })
    }

    pub async fn run(&self, hold: &Hold, reach: Duration) -> Result<(), Stop> {
        let Ok(tail) = hold.run(self.find_tail()).await else { return Ok(()) };
        let mut tail = tail?;
        tokio::select! {
            shipped = self.ship(&mut tail, hold) => shipped,
            watched = self.watch(reach) => Ok(watched?),
        }
    }

    async fn find_tail(&self) -> Result<Tail> {
        let cluster = &self.context.cluster;
        let parts = self.audit().await?;
        // After this read, the node has applied all that an earlier shipper has written.
        self.context.keys(Series::Bases).latest(&cluster.kv()).await.map_err(BackupError::local)?;
        let after = self.base().map_or(cluster.status().applied_index.0, |base| base.index);
        let tail = Tail::find(self.repository, self.uuid, after, &parts).await?;
        if tail.last > cluster.status().commit_index.0 {
            return Err(self.repository.has_other_log());
        }
        let mut coverage = self.coverage.borrow_mut();
        if tail.is_loose() {
            coverage.break_at(tail.last);
        }
        parts.into_iter().for_each(|part| coverage.add(part));
        Ok(tail)
    }

    async fn ship(&self, tail: &mut Tail, hold: &Hold) -> Result<(), Stop> {
        let cluster = &self.context.cluster;
        let mut shipped = Instant::now();
        while self.context.has(Access::First) && hold.is_held() {
            let began = Instant::now();
            let Some(log) = cluster.committed_log(Index(tail.last), PART_BYTES).await.map_err(BackupError::local)?
            else {
                self.skip(tail)?;
                continue;
            };
            if log.has_more && log.runs.is_empty() {
                return Err(BackupError::local("a state machine on disk has not applied the next entry").into());
            }
            let is_due = !log.is_idle || log.has_more || shipped.elapsed() >= IDLE_EVERY;
            for part in tail.append(self.repository, if is_due { &log.runs } else { &[] }).await? {
                shipped = began;
                self.delay.figures().sent_bytes += part.bytes;
                self.unaudited.update(|(count, _)| (count + 1, part.last));
                self.has_unaudited_writes.update(|has| has || !log.is_idle);
                self.coverage.borrow_mut().add(part);
            }
            if !log.has_more {
                drop(log);
                if self.base().is_some_and(|base| self.coverage.borrow().leads_from(&base)) {
                    self.delay.announce(cluster, began);
                }
                let _ = hold.run(sleep(SHIP_EVERY.saturating_sub(began.elapsed()))).await;
            }
        }
        Ok(())
    }

    fn skip(&self, tail: &mut Tail) -> Result<(), Stop> {
        if self.lacked != Some(tail.last) && !tail.is_loose() {
            return Err(Stop::Lacks(tail.last));
        }
        let cluster = &self.context.cluster;
        let at_base = self.base().map(|base| base.index).filter(|index| *index > tail.last);
        let (first, last) = (tail.last + 1, at_base.unwrap_or(cluster.status().applied_index.0).max(tail.last + 1));
        let cause = "were freed before they were shipped, so no restore reaches their moments";
        log!(WARN, node = cluster.node_name(), "the entries {first} to {last} {cause}");
        self.delay.figures().gaps += 1;
        self.coverage.borrow_mut().break_at(last);
        tail.skip_to(last);
        Ok(())
    }

    /// Asks for bases, and audits the target. Neither holds up the next part.
    async fn watch(&self, reach: Duration) -> Result<()> {
        let (cluster, keys) = (&self.context.cluster, self.context.keys(Series::Bases));
        let mut audited = Instant::now();
        let mut has_reminded = false;
        loop {
            let is_due = keys.local(&cluster.kv()).is_due();
            let suffices = |base: Made| {
                let mut coverage = self.coverage.borrow_mut();
                coverage.leads_from(&base) && !coverage.has_outgrown(&base, reach)
            };
            // After an outage, the nodes rest for up to 15 minutes. A further request ends that, once a part has
            // arrived.
            let reminds =
                self.unaudited.get().0 > 0 && !std::mem::replace(&mut has_reminded, true) && self.follows_outage;
            if !self.base().is_some_and(suffices) && (!is_due || reminds) {
                // The next look tries again.
                let _ = keys.request(&cluster.kv(), Cause::Schedule).await;
            }
            let (count, last) = self.unaudited.get();
            if count >= PARTS_PER_AUDIT || self.has_unaudited_writes.get() && audited.elapsed() >= AUDIT_EVERY {
                audited = Instant::now();
                self.unaudited.take();
                self.has_unaudited_writes.take();
                let end = self.audit().await?.iter().map(|part| part.last).max().unwrap_or(0);
                if end > cluster.status().commit_index.0 {
                    return Err(self.repository.has_other_log());
                }
                if end < last {
                    return Err(BackupError::Place(format!("{} has lost the newest entries", self.repository.address)));
                }
            }
            sleep(SHIP_EVERY).await;
        }
    }

    /// Checks the owner, the base, and the way from there. Returns the newest parts.
    async fn audit(&self) -> Result<Vec<Part>> {
        let Shipper { repository, uuid, .. } = *self;
        self.context.check_not_lost(repository).await?;
        repository.check_owner(uuid).await?;
        let mut parts = Vec::new();
        if let Some(base) = self.base() {
            let bases = Catalog::read(repository, Series::Bases).await?.into_list();
            if !bases.iter().any(|it| it.name == base.name && it.contents.is_ok()) {
                self.coverage.borrow_mut().break_at(base.index + 1);
            }
            parts = repository.parts(uuid, base.index).await?;
        }
        if parts.is_empty() {
            parts = repository.parts(uuid, 0).await?;
        }
        self.coverage.borrow_mut().break_at(whole_after(&parts).unwrap_or(0));
        Ok(parts)
    }

    fn base(&self) -> Option<Made> {
        self.context.last(Series::Bases).filter(|base| base.is_of(self.uuid))
    }
}
