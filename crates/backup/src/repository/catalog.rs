//! Everything that a place holds at one moment, and the decisions about what may go.

use slimcluster::ClusterUuid;

use super::cipher::OVERHEAD_BYTES;
use super::manifest::{Chunk, Contents, Manifest, Name, Origin};
use super::objects::Repository;
use crate::error::{BackupError, Result};
use crate::place::{Object, UNFINISHED};

/// One item of [`Backups::list`](crate::Backups::list).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredBackup {
    /// The name. It begins with a number that rises.
    pub name: String,
    /// The facts, or why this backup cannot be restored.
    pub contents: Result<Contents>,
}

pub(crate) struct Catalog {
    /// The oldest comes first.
    backups: Vec<Entry>,
    /// Sorted by their paths.
    chunks: Vec<Object>,
    unfinished_manifests: Vec<String>,
}

pub(super) struct Entry {
    pub name: Name,
    contents: Result<Contents>,
    /// `None` if the manifest cannot be read.
    origin: Option<Origin>,
    /// The sorted places of its chunks in the catalog. Paths would take much memory with many backups.
    chunks: Vec<u32>,
}

impl Catalog {
    pub async fn read(repository: &Repository) -> Result<Catalog> {
        // In this order, a backup that appears meanwhile does not look incomplete.
        let manifests = repository.place.list("backups").await?;
        let mut chunks = repository.place.list("chunks").await?;
        chunks.sort_unstable_by(|a, b| a.path.cmp(&b.path));
        let mut catalog = Catalog { backups: Vec::new(), chunks, unfinished_manifests: Vec::new() };
        for Object { path, .. } in manifests {
            if let Some(name) = Name::of_manifest(&path) {
                let entry = match repository.manifest(&name).await {
                    Ok((manifest, _)) => catalog.entry(name, manifest),
                    Err(error @ (BackupError::Place(_) | BackupError::Local(_))) => return Err(error),
                    Err(error) => Entry { name, contents: Err(error), origin: None, chunks: Vec::new() },
                };
                catalog.backups.push(entry);
            } else if path.strip_suffix(UNFINISHED).and_then(Name::of_manifest).is_some() {
                catalog.unfinished_manifests.push(path);
            }
        }
        catalog.backups.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        Ok(catalog)
    }

    pub fn into_list(self) -> Vec<StoredBackup> {
        self.backups.into_iter().map(|it| StoredBackup { name: it.name.to_string(), contents: it.contents }).collect()
    }

    /// Refuses a place that another cluster uses. A cluster that has begun empty would push out its lost data.
    pub(super) fn check_owner(&self, address: &str, own: &Origin) -> Result<()> {
        for Entry { name, contents, origin, .. } in self.backups.iter().rev() {
            let (theirs, id) = match (origin, contents) {
                (Some(origin), _) => (ClusterUuid(origin.uuid), &origin.cluster_id),
                (None, Ok(_) | Err(BackupError::Damaged(_))) => continue,
                (None, Err(error)) => return Err(error.clone()),
            };
            let own = ClusterUuid(own.uuid);
            let problem = if theirs == own || own.succeeds(theirs) {
                return Ok(());
            } else if theirs.succeeds(own) {
                "a restored copy of this cluster: stop that copy and delete its backups, or name another place"
                    .to_owned()
            } else {
                format!(
                    "another cluster, named {id:?}: restore it if this one has lost its data, or name another place"
                )
            };
            return Err(BackupError::Refused(format!("{address} has the backup {name} of {problem}")));
        }
        Ok(())
    }

    pub(super) fn next_number(&self) -> u32 {
        let of_chunks = self.chunks.iter().filter_map(|chunk| Some(Name::of_chunk(&chunk.path)?.number));
        of_chunks.chain(self.backups.iter().map(|it| it.name.number)).max().unwrap_or(0).saturating_add(1)
    }

    /// The backups that go once the cluster `uuid` has recorded a new one.
    ///
    /// Only whole backups count for `keep`. One that cannot be read stays. So does the last whole one before each
    /// restore or recovery, because it may have writes that no later one has.
    pub(super) fn outdated(&self, keep: usize, mut uuid: u128) -> Vec<&Entry> {
        let mut kept = 1;
        let is_outdated = |entry: &&Entry| {
            let Some(origin) = &entry.origin else { return false };
            let is_surplus = kept >= keep;
            let is_whole = entry.contents.is_ok();
            kept += usize::from(is_whole);
            let is_last_of_its_cluster = is_whole && std::mem::replace(&mut uuid, origin.uuid) != origin.uuid;
            is_surplus && !is_last_of_its_cluster
        };
        self.backups.iter().rev().filter(is_outdated).collect()
    }

    pub(super) fn count_whole_without(&self, outdated: &[&Entry]) -> usize {
        self.remaining(outdated).filter(|entry| entry.contents.is_ok()).count()
    }

    /// The objects that no backup needs, without those in `outdated`, and with one of the chunks `new`.
    pub(super) fn garbage(&self, outdated: &[&Entry], new: &[Chunk]) -> Vec<String> {
        let mut is_needed = vec![false; self.chunks.len()];
        let listed = self.remaining(outdated).flat_map(|entry| entry.chunks.iter().copied());
        listed.chain(new.iter().filter_map(|chunk| self.place_of(chunk))).for_each(|at| is_needed[at as usize] = true);
        // A manifest that cannot be read may list any chunk up to its own.
        let unknown_up_to = self.backups.iter().rfind(|entry| entry.origin.is_none()).map(|entry| entry.name.number);
        let is_known = |path: &String| Name::of_chunk(path).is_some_and(|name| Some(name.number) > unknown_up_to);
        let unlisted = self.chunks.iter().zip(is_needed).filter(|(_, is_needed)| !is_needed);
        unlisted
            .map(|(chunk, _)| chunk.path.clone())
            .filter(is_known)
            .chain(self.unfinished_manifests.clone())
            .collect()
    }

    /// Whether nobody has touched the chunk since its last check, and all `outdated` backups have it too. If it has
    /// hidden damage, none of them is better than the new one.
    pub(super) fn vouches_for(&self, chunk: &Chunk, outdated: &[&Entry]) -> bool {
        self.place_of(chunk).is_some_and(|at| {
            self.is_complete(chunk)
                && self.chunks[at as usize].version == chunk.version
                && outdated.iter().all(|entry| entry.chunks.binary_search(&at).is_ok())
        })
    }

    fn remaining(&self, outdated: &[&Entry]) -> impl Iterator<Item = &Entry> {
        self.backups.iter().filter(|entry| outdated.iter().all(|other| other.name != entry.name))
    }

    fn entry(&self, name: Name, manifest: Manifest) -> Entry {
        let contents = match manifest.chunks.iter().find(|chunk| !self.is_complete(chunk)) {
            Some(chunk) => Err(BackupError::damaged(&chunk.path, "is missing or cut off")),
            None => Ok(manifest.contents()),
        };
        let mut chunks: Vec<u32> = manifest.chunks.iter().filter_map(|chunk| self.place_of(chunk)).collect();
        chunks.sort_unstable();
        Entry { name, contents, origin: Some(manifest.origin), chunks }
    }

    fn is_complete(&self, chunk: &Chunk) -> bool {
        self.place_of(chunk).is_some_and(|at| self.chunks[at as usize].bytes == chunk.bytes + OVERHEAD_BYTES as u64)
    }

    fn place_of(&self, chunk: &Chunk) -> Option<u32> {
        self.chunks.binary_search_by(|object| object.path.cmp(&chunk.path)).ok().map(|at| at as u32)
    }
}
