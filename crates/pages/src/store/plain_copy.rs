//! Builds an ordinary SQLite file from the store of a stopped node and later commands of the log, for tools.
//!
//! The copy has no readers and needs no crash safety. So it has no journal, and each commit changes it in place.

use std::sync::{Arc, Mutex, OnceLock};

use slimcluster_core::machine::disk::{Bookmark, DiskError};

use super::block_file::{BlockFile, Entry, GrowingFile};
use super::files::{Folder, MAIN_FILE};
use super::version::{Layer, MainFile, Version, overlay};
use super::{Draft, StoppedStore};
use crate::answer::lock;
use crate::block::{BlockMap, ZEROS, checksum, offset_of};
use crate::{Command, Limits};

/// An ordinary SQLite file, to which further commands can be applied.
pub struct PlainCopy {
    /// Its main file has all committed blocks.
    version: Version,
}

impl PlainCopy {
    /// Writes [`MAIN_FILE`] into an empty folder. Without a `source`, it begins before the first command.
    /// `progress` gets the bytes that are done, and the total.
    pub fn new(
        folder: Arc<dyn Folder>,
        source: Option<&StoppedStore>,
        progress: impl Fn(u64, u64),
    ) -> Result<Self, DiskError> {
        let source = source.map(|source| &source.version);
        let file = folder.create(MAIN_FILE)?;
        let main =
            Arc::new(MainFile { folder, file, checksums: Mutex::default(), cache: None, damage: OnceLock::new() });
        source.map(|source| copy_blocks(source, source.numbers(progress), &main)).transpose()?;
        // Staged blocks are the chunks of a large commit, which a later command may still complete.
        let staged = source.and_then(|source| source.staged.as_ref());
        let staged = staged.map(|staged| copy_staged(&staged.complete(), &*main.folder)).transpose()?;
        let position = source.map(|source| source.position.clone()).unwrap_or_default();
        Ok(PlainCopy { version: Version { position, main, layers: Vec::new(), recent: BlockMap::default(), staged } })
    }

    /// The copy is useless after an error.
    pub fn apply(&mut self, command: Command) -> Result<(), DiskError> {
        // Each large commit may overwrite the file of the previous one.
        let mut last_file = 0;
        // A draft applies the command as a running node does, so the same commits are accepted. The copy needs neither
        // a digest (`None`) nor a position in the log (the default `Bookmark`).
        let mut draft = Draft::new(self.version.clone(), &mut last_file);
        draft.apply(command, None)?;
        let (mut next, ..) = draft.finish(Bookmark::default());
        // `freeze` moves the changed blocks into `layers`. They go straight into the file, so no layer remains.
        next.freeze();
        for layer in &next.layers {
            match layer {
                Layer::Memory(blocks) => copy_blocks(&next, blocks.keys().copied(), &next.main)?,
                Layer::File(file) => copy_blocks(&next, numbers_of(&file.listing.entries), &next.main)?,
            }
        }
        next.layers.clear();
        self.version = next;
        Ok(())
    }

    /// Gives the file its exact size, and syncs it.
    pub fn finish(self) -> Result<(), DiskError> {
        self.version.main.file.resize(self.version.position.ledger.bytes)?;
        self.version.main.file.sync()
    }
}

fn copy_blocks(from: &Version, numbers: impl Iterator<Item = u32>, to: &MainFile) -> Result<(), DiskError> {
    let mut block = ZEROS;
    for number in numbers {
        from.read(number, &mut block)?;
        to.file.write(offset_of(number), &block)?;
        // A later patch reads this block again, and each read verifies its checksum.
        overlay(&mut lock(&to.checksums), from.count(), std::iter::once(Entry { number, checksum: checksum(&block) }));
    }
    Ok(())
}

fn copy_staged(from: &BlockFile, to: &dyn Folder) -> Result<GrowingFile, DiskError> {
    // The copy is `blocks-0`. `apply` gives later large commits the number 1.
    let mut copy = GrowingFile::create(to, 0)?;
    let mut places = 0..;
    for part in from.listing.entries.chunks(Limits::default().step_blocks) {
        let mut blocks = vec![ZEROS; part.len()];
        blocks.iter_mut().zip(&mut places).try_for_each(|(block, place)| from.read(place, block))?;
        copy.append(&numbers_of(part).collect::<Vec<_>>(), &blocks)?;
    }
    Ok(copy)
}

fn numbers_of(entries: &[Entry]) -> impl Iterator<Item = u32> {
    entries.iter().map(|entry| entry.number)
}
