//! One attempt to make a backup on this node, which holds the backup lock.
//!
//! `repository/upload.rs` has the algorithm. This file connects it to the running cluster: it exports the state in
//! chunks, throttles the export under load, and records the result in the key-value store. That write is *fenced*: it
//! fails once this node has lost the lock.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use slimcluster::storage::PIECE_BYTES;
use slimcluster::{Cluster, Kv, MachineVersions, log};
use tokio::time::{Instant, sleep};

use super::context::{Access, Context};
use super::progress::{Cause, Progress, ProgressKeys, Record};
use super::requests::data_bytes;
use crate::error::{BackupError, Result};
use crate::repository::{
    BackupRequest, BackupSource, CompletedBackup, Date, Exported, Origin, Repository, Retention, Section,
};
use crate::thread::blocking;

/// The export comes in *pieces* of [`PIECE_BYTES`], and this many form a *chunk*, one stored object of about 2 MiB.
/// Smaller chunks cost more requests, and larger ones send more unchanged pages.
const PIECES_PER_CHUNK: usize = 8;
/// The capacity of a chunk's buffer, with room for the framing of each piece.
const CHUNK_BYTES: usize = PIECES_PER_CHUNK * (PIECE_BYTES + 1_024);
/// At full speed, a backup takes cores and disk from the log. So it pauses after each whole chunk while the cluster
/// is busy, and in proportion after the small chunk of a small database.
const PAUSE: Duration = Duration::from_millis(25);
/// The cluster counts as busy for this long after a commit. The time is short, so that lock renewals alone hardly slow
/// a backup down.
const BUSY_FOR: Duration = Duration::from_millis(100);

struct Attempt<'a> {
    context: &'a Context,
    /// Its writes are applied only while this node has the lock.
    fenced: Kv,
    keys: ProgressKeys,
    /// The state of the backups when this node got the lock.
    before: Progress,
    /// The request that this backup serves. A request is a write to a key, and this is its revision.
    request: u64,
    /// The size of the databases and keys. It is recorded, because a further backup is due when it has doubled.
    data_bytes: u64,
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        self.context.running_percent.store(0, Ordering::Relaxed);
    }
}

/// Makes a backup. If none is due, this only repeats the deletion of expired backups.
pub(super) async fn run(
    context: &Context,
    fenced: Kv,
    before: Progress,
    repository: &Repository,
    retention: Retention,
) -> Result<()> {
    let (cluster, keys) = (&context.cluster, context.progress_keys(before.series));
    // An operator's request confirms that backups may go on in a target that has lost the last one.
    if before.cause != Cause::Operator {
        context.check_target_has_last_backup(repository).await?;
    }
    let request = match before.request {
        Some(request) => request.revision,
        // The first backup has no request. Write one, so that its keys exist before the key-value store can be full.
        None => keys.request(&fenced, Cause::Operator).await.map_err(BackupError::local)?,
    };
    let status = cluster.status();
    let voters = cluster.members().into_iter().filter(|member| status.voters.contains(&member.name));
    let origin = Origin {
        addresses: voters.flat_map(|member| member.http.into_iter().chain([member.address.to_string()])).collect(),
        cluster_id: cluster.cluster_id().to_owned(),
        uuid: context.uuid()?,
        // Count missing voters too, because an automatic restore waits for a majority of this number.
        voters: status.voters.len().max(status.voters_wanted),
        node: cluster.node_name().to_owned(),
    };
    let attempt = Attempt { context, fenced, keys, before, request, data_bytes: data_bytes(cluster) };
    let parent = attempt.before.record.last.as_ref().map(|last| last.name.as_str());
    let parameters = BackupRequest { origin, parent, retention, is_scheduled: attempt.before.cause == Cause::Schedule };
    match attempt.before.is_due() {
        true => repository.back_up(&attempt, parameters).await,
        false => repository.clean_up(&attempt, parameters).await,
    }
}

/// Fails during a rolling upgrade in which this node has the newer version of a state machine. A backup makes the node
/// write a snapshot, which the old build could not read after a downgrade.
pub(super) fn check_downgrade_stays_possible(cluster: &Cluster) -> Result<()> {
    let is_ahead = |machine: &&MachineVersions| {
        let own = machine.nodes.iter().find(|node| node.id == cluster.node_id());
        let (can_downgrade, lowest_version) = (machine.can_go_back, machine.in_force);
        can_downgrade && own.and_then(|own| own.version) > Some(lowest_version)
    };
    match cluster.status().machines.iter().find(is_ahead) {
        Some(MachineVersions { name, .. }) => Err(BackupError::Refused(format!(
            "it would rule out a downgrade to the old version of {name:?}: finish the deployment, or take it back"
        ))),
        None => Ok(()),
    }
}

impl BackupSource for Attempt<'_> {
    async fn confirm(&self) -> Result<()> {
        // `Claimed` is the least access that allows writing: this cluster has made the newest backup, or has at least
        // written the last heartbeat.
        if !self.context.has_access(Access::Claimed) {
            return Err(BackupError::Refused(
                "this cluster has lost the target: check that no other cluster uses it".to_owned(),
            ));
        }
        // Rewrite the unchanged record. The write is fenced, so its success proves that this node still has the lock.
        self.keys.write(&self.fenced, &self.before.record).await.map(drop).map_err(BackupError::local)
    }

    async fn export(&self) -> Result<Exported> {
        let cluster = &self.context.cluster;
        check_downgrade_stays_possible(cluster)?;
        let export = cluster.export().await.map_err(BackupError::local)?;
        // Read the last exported entry, for its date. The read begins after the given index, and a limit of 0 bytes
        // gives the smallest possible result.
        let last =
            slimcluster::internal::committed_log(cluster, export.index.prev(), 0).await.map_err(BackupError::local)?;
        // A node with a full disk compacts that entry at once. The current time then replaces its date.
        let date = last.and_then(|log| log.runs.first().map(Date::of)).unwrap_or(Date(cluster.wall_time().0));
        let (index, chain) = (export.index.0, export.chain);
        let (done, all) = (Arc::new(AtomicU64::new(0)), export.bytes.max(1));
        let percent = Arc::clone(&self.context.running_percent);
        let count = move |chunk: &Vec<u8>| {
            let before = done.fetch_add(chunk.len() as u64, Ordering::Relaxed);
            percent.store((100 * before / all).clamp(1, 99), Ordering::Relaxed);
        };
        let section = |pieces| throttled(in_chunks(pieces), cluster).inspect_ok(count.clone()).boxed_local();
        let sections = export.into_sections().into_iter().map(section).collect();
        Ok(Exported { index, date, chain, sections })
    }

    async fn record(&self, backup: &CompletedBackup) -> Result<()> {
        let record = Record { last: Some(backup.clone()), served: self.request, data: Some(self.data_bytes) };
        self.keys.write(&self.fenced, &record).await.map_err(BackupError::local)?;
        let CompletedBackup { name, bytes, sent_bytes, .. } = backup;
        let (node, kind) = (self.context.cluster.node_name(), self.before.series.noun());
        log!(INFO, node, "the {kind} {name} is written and checked: {sent_bytes} of its {bytes} bytes were new");
        Ok(())
    }
}

fn in_chunks(pieces: impl Iterator<Item = io::Result<impl AsRef<[u8]>>> + Send + 'static) -> Section {
    let chunks = stream::try_unfold(pieces, |mut pieces| {
        // Allocate here, not on the blocking thread. The allocator keeps freed memory for each thread that allocated
        // it.
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        blocking(move || {
            for piece in pieces.by_ref().take(PIECES_PER_CHUNK) {
                chunk.extend_from_slice(piece.map_err(BackupError::local)?.as_ref());
            }
            Ok((!chunk.is_empty()).then_some((chunk, pieces)))
        })
    });
    chunks.boxed_local()
}

/// Slows the export down while commands are being committed.
fn throttled(chunks: Section, cluster: &Cluster) -> Section {
    let cluster = cluster.unowned();
    let mut seen = cluster.status().commit_index;
    let mut busy_until = Instant::now();
    let chunks = chunks.then(move |chunk| {
        let commit = cluster.status().commit_index;
        if std::mem::replace(&mut seen, commit) != commit {
            busy_until = Instant::now() + BUSY_FOR;
        }
        async move {
            if Instant::now() < busy_until {
                sleep(PAUSE.mul_f64(chunk.as_ref().map_or(0, Vec::len) as f64 / CHUNK_BYTES as f64)).await;
            }
            chunk
        }
    });
    chunks.boxed_local()
}
