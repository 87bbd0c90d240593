//! One backup of this node's state, under the lock.

use std::io;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use slimcluster::storage::PIECE_BYTES;
use slimcluster::{Cluster, Kv, MachineVersions, log};
use tokio::time::{Instant, sleep};

use super::context::{Access, Context};
use super::progress::{Cause, Keys, Progress, Record};
use super::requests::data_bytes;
use crate::error::{BackupError, Result};
use crate::repository::{Date, Exported, Made, Order, Origin, Repository, Retention, Section, Source};
use crate::thread::blocking;

/// About 2 MiB. Smaller chunks cost more requests, and larger ones send more unchanged pages.
const PIECES_PER_CHUNK: usize = 8;
/// Each piece also has a small frame.
const CHUNK_BYTES: usize = PIECES_PER_CHUNK * (PIECE_BYTES + 1_024);
/// At full speed, a backup takes cores and disk from the log. So it pauses after each chunk while commands flow.
const PAUSE: Duration = Duration::from_millis(25);
/// Commands flow for this long after a commit. So the renewals of locks alone hardly slow a backup down.
const BUSY_FOR: Duration = Duration::from_millis(100);

struct Attempt<'a> {
    context: &'a Context,
    /// Its writes are applied only while this node has the lock.
    fenced: Kv,
    keys: Keys,
    before: Progress,
    request: u64,
    data_bytes: u64,
}

/// If no backup is due, this only removes the old ones.
pub(super) async fn run(
    context: &Context,
    fenced: Kv,
    before: Progress,
    repository: &Repository,
    retention: Retention,
) -> Result<()> {
    let (cluster, keys) = (&context.cluster, context.keys(before.series));
    if before.cause != Cause::Operator {
        context.check_not_lost(repository).await?;
    }
    let request = match before.request {
        Some((revision, _)) => revision,
        // This creates all keys while they have room.
        None => keys.request(&fenced, Cause::Operator).await.map_err(BackupError::local)?,
    };
    let status = cluster.status();
    let voters = cluster.members().into_iter().filter(|member| status.voters.contains(&member.name));
    let origin = Origin {
        addresses: voters.flat_map(|member| member.http.into_iter().chain([member.address.to_string()])).collect(),
        cluster_id: cluster.cluster_id().to_owned(),
        uuid: context.uuid()?,
        voters: status.voters.len().max(status.voters_wanted),
        node: cluster.node_name().to_owned(),
    };
    let attempt = Attempt { context, fenced, keys, before, request, data_bytes: data_bytes(cluster) };
    let parent = attempt.before.record.last.as_ref().map(|last| last.name.as_str());
    let order = Order { origin, parent, retention, is_scheduled: attempt.before.cause == Cause::Schedule };
    match attempt.before.is_due() {
        true => repository.back_up(&attempt, order).await,
        false => repository.clean_up(&attempt, order).await,
    }
}

/// A backup saves the state. If a new build did that during a deployment, the old one could not come back.
pub(super) fn check_way_back(cluster: &Cluster) -> Result<()> {
    let is_ahead = |machine: &&MachineVersions| {
        let own = machine.nodes.iter().find(|node| node.id == cluster.node_id());
        machine.can_go_back && own.and_then(|own| own.version) > Some(machine.in_force)
    };
    match cluster.status().machines.iter().find(is_ahead) {
        Some(MachineVersions { name, .. }) => Err(BackupError::Refused(format!(
            "it would rule out a downgrade to the old version of {name:?}: finish the deployment, or take it back"
        ))),
        None => Ok(()),
    }
}

impl Source for Attempt<'_> {
    async fn confirm(&self) -> Result<()> {
        if !self.context.has(Access::First) {
            return Err(BackupError::Refused("this cluster has lost the target".to_owned()));
        }
        self.keys.write(&self.fenced, &self.before.record).await.map(drop).map_err(BackupError::local)
    }

    async fn export(&self) -> Result<Exported> {
        let cluster = &self.context.cluster;
        check_way_back(cluster)?;
        let export = cluster.export().await.map_err(BackupError::local)?;
        let last = cluster.committed_log(export.index.prev(), 0).await.map_err(BackupError::local)?;
        // A full disk frees that entry at once.
        let date = last.and_then(|log| log.runs.first().map(Date::of)).unwrap_or(Date(cluster.wall_time().0));
        let (index, chain) = (export.index.0, export.chain);
        let sections = export.into_sections().into_iter().map(|it| paced(in_chunks(it), cluster)).collect();
        Ok(Exported { index, date, chain, sections })
    }

    async fn record(&self, made: &Made) -> Result<()> {
        let record = Record { last: Some(made.clone()), served: self.request, data: Some(self.data_bytes) };
        self.keys.write(&self.fenced, &record).await.map_err(BackupError::local)?;
        let Made { name, bytes, sent_bytes, .. } = made;
        let (node, kind) = (self.context.cluster.node_name(), self.before.series);
        log!(INFO, node, "the {kind} {name} is written and checked: {sent_bytes} of its {bytes} bytes were new");
        Ok(())
    }
}

fn in_chunks(pieces: impl Iterator<Item = io::Result<impl AsRef<[u8]>>> + Send + 'static) -> Section {
    let chunks = stream::try_unfold(pieces, |mut pieces| {
        // The allocator keeps freed memory for the thread that took it, so all chunks come from this one.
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

fn paced(chunks: Section, cluster: &Cluster) -> Section {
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
                sleep(PAUSE).await;
            }
            chunk
        }
    });
    chunks.boxed_local()
}
