//! The objects of one series at one moment, and which of them each backup needs.

use super::cipher::OVERHEAD_BYTES;
use super::lines::Start;
use super::manifest::{Chunk, Contents, Manifest, Name, Series};
use super::objects::Repository;
use super::retention::Facts;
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
    series: Series,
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
    pub facts: Option<Facts>,
    start: Option<Start>,
    /// The sorted places of its chunks in the catalog. Paths would take much memory with many backups.
    chunks: Vec<u32>,
}

impl Catalog {
    pub async fn read(repository: &Repository, series: Series) -> Result<Catalog> {
        // In this order, a backup that appears meanwhile does not look incomplete.
        let manifests = repository.place.list(series.manifests()).await?;
        let chunks = repository.place.list(series.chunks()).await?;
        let mut catalog = Catalog { series, backups: Vec::new(), chunks, unfinished_manifests: Vec::new() };
        for Object { path, .. } in manifests {
            if let Some(name) = Name::of_manifest(series, &path) {
                let entry = match repository.manifest(&name).await {
                    Ok((manifest, _)) => catalog.entry(name, manifest),
                    Err(error @ (BackupError::Place(_) | BackupError::Local(_))) => return Err(error),
                    Err(error) => Entry { name, contents: Err(error), facts: None, start: None, chunks: Vec::new() },
                };
                catalog.backups.push(entry);
            } else if path.strip_suffix(UNFINISHED).and_then(|path| Name::of_manifest(series, path)).is_some() {
                catalog.unfinished_manifests.push(path);
            }
        }
        catalog.backups.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        Ok(catalog)
    }

    pub fn into_list(self) -> Vec<StoredBackup> {
        self.backups.into_iter().map(|it| StoredBackup { name: it.name.to_string(), contents: it.contents }).collect()
    }

    /// The backups whose manifests can be read, the oldest first.
    pub(super) fn readable(&self) -> impl Iterator<Item = (&Entry, Facts)> {
        self.backups.iter().filter_map(|entry| Some((entry, entry.facts?)))
    }

    pub(super) fn starts(&self) -> impl Iterator<Item = &Start> {
        self.backups.iter().filter_map(|entry| entry.start.as_ref())
    }

    pub(super) fn next_number(&self) -> u32 {
        let of_chunks = self.chunks.iter().filter_map(|chunk| Some(Name::of_chunk(self.series, &chunk.path)?.number));
        of_chunks.chain(self.backups.iter().map(|it| it.name.number)).max().unwrap_or(0).saturating_add(1)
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
        let unknown_up_to = self.backups.iter().rfind(|entry| entry.facts.is_none()).map(|entry| entry.name.number);
        let is_known =
            |path: &String| Name::of_chunk(self.series, path).is_some_and(|name| Some(name.number) > unknown_up_to);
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
        let start = Some(Start::of(name.clone(), &manifest, contents.is_ok()));
        let Manifest { origin, time, index, details, .. } = manifest;
        let facts = Facts { uuid: origin.uuid, time, made_by: time, index, details, is_whole: contents.is_ok() };
        Entry { name, contents, facts: Some(facts), start, chunks }
    }

    fn is_complete(&self, chunk: &Chunk) -> bool {
        self.place_of(chunk).is_some_and(|at| self.chunks[at as usize].bytes == chunk.bytes + OVERHEAD_BYTES as u64)
    }

    fn place_of(&self, chunk: &Chunk) -> Option<u32> {
        self.chunks.binary_search_by(|object| object.path.cmp(&chunk.path)).ok().map(|at| at as u32)
    }
}
