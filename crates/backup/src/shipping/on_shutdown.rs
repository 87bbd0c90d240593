//! Ships the rest of the log during a graceful shutdown, so that a restore loses no acknowledged write.
//!
//! Each node does this for itself, after it has answered its last command. It cannot leave that to the holder of the
//! shipping lock: if all nodes stop together, the holder may go first, and no majority is left to choose another. Log
//! objects may overlap, so no lock is required.
//!
//! The shipped log consists of objects (*parts*), each with some *runs* of consecutive entries. A restore replays it
//! after a backup, or after a *base*: a backup that is made for this purpose.

use std::cell::Cell;

use slimcluster::storage::Run;
use slimcluster::{Index, log};
use tokio::time::{Instant, timeout_at};

use super::shipper::PART_BYTES;
use crate::error::{BackupError, Result};
use crate::repository::{LogPart, LogTail, Repository, Series, contiguous_after};
use crate::scheduling::{Access, Context};

pub(super) async fn run(context: &Context, repository: &Repository, deadline: Instant) {
    let shipped = Cell::new(None);
    let timed_out = |_| Err(BackupError::local("the time for a stop is over"));
    let Err(reason) = timeout_at(deadline, ship_rest(context, repository, &shipped)).await.unwrap_or_else(timed_out)
    else {
        return;
    };
    let last = context.cluster.status().commit_index;
    let missing = match shipped.get() {
        Some(shipped) => format!("lacks the entries {} to {last}", shipped + 1),
        None => format!("may lack the newest entries, up to {last}"),
    };
    log!(
        ERROR,
        node = context.cluster.node_name(),
        "the backup target {missing}, unless another node ships them: {reason}. Keep the data directories, because a \
         restore would lose these writes"
    );
}

/// Keeps the last shipped index in `shipped`, so that the caller can name the missing entries after a failure or a
/// timeout.
async fn ship_rest(context: &Context, repository: &Repository, shipped: &Cell<Option<u64>>) -> Result<()> {
    let uuid = context.uuid()?;
    // `Claimed` is the least access that allows writing to the target.
    if !context.has_access(Access::Claimed) {
        return Err(BackupError::local("this node has not confirmed that its cluster owns the backup target"));
    }
    // A restored cluster inherits the records of its predecessor, whose indexes belong to another log.
    let index_of = |series| Some(context.last_recorded(series).filter(|backup| backup.is_made_by(uuid))?.index);
    let [base, backup] = [Series::Bases, Series::Backups].map(index_of);
    // A restore begins at the newer of the two, so only the entries after it are required.
    let start = base.max(backup).ok_or_else(|| BackupError::local("the first backup is not finished"))?;
    // List the parts from the base's last entry on. The bound is exclusive, so it is one below that entry.
    let (.., parts) = tokio::try_join!(
        context.check_target_has_last_backup(repository),
        repository.check_owner(uuid),
        repository.parts(uuid, base.unwrap_or(start).saturating_sub(1))
    )?;
    // A replay from `start` must not meet a hole in the parts.
    if contiguous_after(&parts) > Some(start) {
        return Err(BackupError::local("the shipped log has a gap, and no base backup after it"));
    }
    // The *tail* is the end of the shipped log, at which new parts are appended.
    let mut tail = LogTail::find(repository, uuid, start, &parts).await?;
    loop {
        shipped.set(Some(tail.last));
        // `None` means that log compaction has discarded the next entry.
        let log = slimcluster::internal::committed_log(&context.cluster, Index(tail.last), PART_BYTES)
            .await
            .map_err(BackupError::local)?;
        // The entries are compacted, but a backup covers them. Continue after that backup.
        if log.is_none() && tail.last < start {
            tail.skip_to(start);
            continue;
        }
        let log =
            log.ok_or_else(|| BackupError::local("this node has already discarded those entries (log compaction)"))?;
        if log.runs.is_empty() && !log.has_more {
            if tail.last < context.cluster.status().commit_index.0 {
                return Err(BackupError::local("they have not reached the disk of this node"));
            }
            // All entries are shipped. If the next check fails, it is unknown which ones the target lacks.
            shipped.set(None);
            return check_same_log(context, repository, &parts).await;
        }
        tail.append(repository, &log.runs).await?;
    }
}

/// Checks that the shipped log is this node's log, by their hashes at the last applied entry. A target that is ahead of
/// this node has got those entries from another node, or from before a rollback of all disks.
async fn check_same_log(context: &Context, repository: &Repository, parts: &[LogPart]) -> Result<()> {
    let last = context.cluster.status().applied_index;
    let Some(part) = parts.iter().find(|part| (part.first..=part.last).contains(&last.0)) else { return Ok(()) };
    // The read begins after the given index, and a limit of 0 bytes gives the smallest possible result.
    let own =
        slimcluster::internal::committed_log(&context.cluster, last.prev(), 0).await.map_err(BackupError::local)?;
    let hash_in = |runs: &[Run]| runs.iter().find_map(|run| run.chain_at(last));
    match own.and_then(|log| hash_in(&log.runs)) {
        Some(own) if Some(own) != hash_in(&repository.download_part(context.uuid()?, part).await?) => {
            Err(repository.diverged_log_error())
        }
        _ => Ok(()),
    }
}
