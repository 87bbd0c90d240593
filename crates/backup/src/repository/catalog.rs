//! A listing of all manifests and chunks of one series (the backups, or the base backups).
//!
//! The catalog tells which backups are complete. It also does the mark phase of garbage collection: it finds the chunks
//! that no manifest lists.
//!
//! A backup consists of *chunks*, which later backups may share, and a *manifest* that lists them. A *base backup* has
//! the same form, and serves as the start for replaying the shipped log.

use super::cipher::OVERHEAD_BYTES;
use super::manifest::{Chunk, Contents, Manifest, Name, Series};
use super::objects::Repository;
use super::recovery_lines::StartPoint;
use super::retention::BackupFacts;
use crate::error::{BackupError, Result};
use crate::store::{Object, TEMPORARY_SUFFIX};

/// One item of [`Backups::list`](crate::Backups::list).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredBackup {
    /// The name. It begins with a number that rises.
    pub name: String,
    /// The description of the backup, or why it cannot be restored.
    pub contents: Result<Contents>,
}

pub(crate) struct Catalog {
    series: Series,
    /// The oldest comes first.
    backups: Vec<Entry>,
    /// Sorted by their paths.
    chunks: Vec<Object>,
    /// The paths of temporary files, which crashes during the write of a manifest have left behind.
    unfinished_manifests: Vec<String>,
}

/// One backup in the catalog.
pub(super) struct Entry {
    pub name: Name,
    contents: Result<Contents>,
    /// `None` if the manifest cannot be read. These are the values that decide when the backup expires.
    pub facts: Option<BackupFacts>,
    /// The backup as a point from which a restore can replay the log.
    start: Option<StartPoint>,
    /// The sorted positions of its chunks in [`Catalog::chunks`]. Paths would take much memory with many backups.
    chunks: Vec<u32>,
}

impl Catalog {
    pub async fn read(repository: &Repository, series: Series) -> Result<Catalog> {
        // List the manifests first. A backup writes its manifest last, so one that finishes meanwhile does not look
        // incomplete.
        let manifests = repository.store.list(series.manifests()).await?;
        let chunks = repository.store.list(series.chunks()).await?;
        let mut catalog = Catalog { series, backups: Vec::new(), chunks, unfinished_manifests: Vec::new() };
        for Object { path, .. } in manifests {
            if let Some(name) = Name::of_manifest(series, &path) {
                let entry = match repository.manifest(&name).await {
                    Ok((manifest, _)) => catalog.entry(name, manifest),
                    // A failure of the target (`Place`) or of this node says nothing about the backup. Any other error
                    // only marks this backup as unreadable.
                    Err(error @ (BackupError::Place(_) | BackupError::Local(_))) => return Err(error),
                    Err(error) => Entry { name, contents: Err(error), facts: None, start: None, chunks: Vec::new() },
                };
                catalog.backups.push(entry);
            } else if path.strip_suffix(TEMPORARY_SUFFIX).and_then(|path| Name::of_manifest(series, path)).is_some() {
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
    pub(super) fn readable(&self) -> impl Iterator<Item = (&Entry, BackupFacts)> {
        self.backups.iter().filter_map(|entry| Some((entry, entry.facts?)))
    }

    pub(super) fn starts(&self) -> impl Iterator<Item = &StartPoint> {
        self.backups.iter().filter_map(|entry| entry.start.as_ref())
    }

    /// The number for a new backup. It is also above those of failed attempts, which have only chunks, so that no path
    /// is used twice.
    pub(super) fn next_number(&self) -> u32 {
        let of_chunks = self.chunks.iter().filter_map(|chunk| Some(Name::of_chunk(self.series, &chunk.path)?.number));
        of_chunks.chain(self.backups.iter().map(|it| it.name.number)).max().unwrap_or(0).saturating_add(1)
    }

    /// The number of complete backups that remain after those in `outdated` are deleted.
    pub(super) fn count_complete_without(&self, outdated: &[&Entry]) -> usize {
        self.remaining(outdated).filter(|entry| entry.contents.is_ok()).count()
    }

    /// The paths that can be deleted once the `outdated` backups are gone. The chunks in `new` are kept too.
    pub(super) fn garbage(&self, outdated: &[&Entry], new: &[Chunk]) -> Vec<String> {
        let mut is_needed = vec![false; self.chunks.len()];
        let listed = self.remaining(outdated).flat_map(|entry| entry.chunks.iter().copied());
        listed
            .chain(new.iter().filter_map(|chunk| self.position_of(chunk)))
            .for_each(|at| is_needed[at as usize] = true);
        // An unreadable manifest may list any chunk of its own or of an earlier backup, so all of those are kept.
        let newest_unreadable = self.backups.iter().rfind(|entry| entry.facts.is_none()).map(|entry| entry.name.number);
        // Without an unreadable manifest, every number passes, because `Some` is greater than `None`.
        let is_after_unreadable =
            |path: &String| Name::of_chunk(self.series, path).is_some_and(|name| Some(name.number) > newest_unreadable);
        let unlisted = self.chunks.iter().zip(is_needed).filter(|(_, is_needed)| !is_needed);
        unlisted
            .map(|(chunk, _)| chunk.path.clone())
            .filter(is_after_unreadable)
            .chain(self.unfinished_manifests.clone())
            .collect()
    }

    /// Whether a new backup may share this chunk without reading it again.
    ///
    /// The object must be unchanged since its last verification. All `outdated` backups must list it too: if it has
    /// hidden damage, the new backup then replaces no backup that is intact.
    pub(super) fn may_skip_verification(&self, chunk: &Chunk, outdated: &[&Entry]) -> bool {
        self.position_of(chunk).is_some_and(|at| {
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
        let mut chunks: Vec<u32> = manifest.chunks.iter().filter_map(|chunk| self.position_of(chunk)).collect();
        chunks.sort_unstable();
        let start = Some(StartPoint::of(name.clone(), &manifest, contents.is_ok()));
        let Manifest { origin, time, index, details, .. } = manifest;
        let facts = BackupFacts {
            uuid: origin.uuid,
            time,
            corrected_time: time,
            index,
            details,
            is_complete: contents.is_ok(),
        };
        Entry { name, contents, facts: Some(facts), start, chunks }
    }

    /// Whether the chunk's object exists, with the size that its encryption gives.
    fn is_complete(&self, chunk: &Chunk) -> bool {
        self.position_of(chunk).is_some_and(|at| self.chunks[at as usize].bytes == chunk.bytes + OVERHEAD_BYTES as u64)
    }

    fn position_of(&self, chunk: &Chunk) -> Option<u32> {
        self.chunks.binary_search_by(|object| object.path.cmp(&chunk.path)).ok().map(|at| at as u32)
    }
}
