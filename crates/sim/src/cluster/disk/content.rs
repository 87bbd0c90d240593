//! One file: the contents of its cache and of its medium, and the differences between them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use slimcluster_core::base::random::Random;

use super::hardware::MILLION;

/// Disks promise to write a sector completely or not at all. A torn write breaks that promise.
pub(super) const SECTOR_BYTES: usize = 512;

/// The state of a sector to which data was synced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sector {
    Whole,
    /// Part of the data is damaged or missing.
    Hurt,
    /// The data is completely gone.
    Astray,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Content {
    /// Copies of a disk share the bytes of each file until it changes.
    pub cache: Arc<Vec<u8>>,
    medium: Arc<Vec<u8>>,
    /// Invariant: the sectors rise strictly.
    dirty: Vec<usize>,
    /// Sectors that the cache serves although the medium never got them. No sync will write them.
    lost: BTreeSet<usize>,
    /// The correct data of each sector that was damaged after its sync.
    wounds: BTreeMap<usize, Vec<u8>>,
    /// Wounded sectors without any of their own data. They hold the data of another sector or older data.
    astray: BTreeSet<usize>,
    /// Sectors that cannot be read from the medium. `true`: the cache still serves them.
    unreadable: BTreeMap<usize, bool>,
}

/// Adds zeros up to `length`. In a test build, `Vec::resize` writes each byte by itself.
fn grow(file: &mut Arc<Vec<u8>>, length: usize) {
    if file.len() < length {
        let file = Arc::make_mut(file);
        file.reserve(length - file.len());
        while file.len() < length {
            file.extend_from_slice(&[0; 4096][..(length - file.len()).min(4096)]);
        }
    }
}

fn shorten(file: &mut Arc<Vec<u8>>, length: usize) {
    if file.len() > length {
        *file = Arc::new(file[..length].to_vec());
    }
}

/// Writes `bytes` at `offset`, and makes the file longer if necessary.
fn put(file: &mut Arc<Vec<u8>>, bytes: &[u8], offset: usize) {
    grow(file, offset);
    let file = Arc::make_mut(file);
    let (inside, beyond) = bytes.split_at(bytes.len().min(file.len() - offset));
    file[offset..offset + inside.len()].copy_from_slice(inside);
    file.extend_from_slice(beyond);
}

impl Content {
    pub fn write(&mut self, bytes: &[u8], offset: usize) {
        let end = offset + bytes.len();
        // A write beyond the end of the file fills the gap with zeros. They must be synced like the new bytes.
        self.mark_dirty(offset.min(self.cache.len()) / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES));
        put(&mut self.cache, bytes, offset);
        if self.is_sound() {
            return;
        }
        for sector in offset / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES) {
            self.lost.remove(&sector);
            if let Some(is_cached) = self.unreadable.get_mut(&sector) {
                *is_cached = true;
            }
            // From now on the sector holds some of its own data.
            self.astray.remove(&sector);
            if let Some(intended) = self.wounds.get_mut(&sector) {
                let start = sector * SECTOR_BYTES;
                let from = offset.max(start);
                let to = end.min(start + SECTOR_BYTES);
                intended.resize(intended.len().max(to - start), 0);
                intended[from - start..to - start].copy_from_slice(&bytes[from - offset..to - offset]);
            }
        }
    }

    pub fn resize(&mut self, length: usize) {
        if length > self.cache.len() {
            self.write(&vec![0; length - self.cache.len()], self.cache.len());
        }
        shorten(&mut self.cache, length);
        self.dirty.retain(|sector| sector * SECTOR_BYTES < length);
    }

    fn mark_dirty(&mut self, sectors: Range<usize>) {
        let place = |sector| self.dirty.partition_point(|dirty| *dirty < sector);
        let known = place(sectors.start)..place(sectors.end);
        self.dirty.splice(known, sectors);
    }

    /// Whether no sector has a fault.
    fn is_sound(&self) -> bool {
        !self.is_wounded() && self.lost.is_empty() && self.astray.is_empty()
    }

    /// Writes `bytes` bytes to the medium, from the start of `sector`. Only a sound file may get more than one sector.
    pub fn persist(&mut self, sector: usize, bytes: usize) {
        let start = sector * SECTOR_BYTES;
        let end = (start + bytes).min(self.cache.len());
        if start >= end {
            return;
        }
        put(&mut self.medium, &self.cache[start..end], start);
        if bytes >= SECTOR_BYTES {
            self.unreadable.remove(&sector);
            // The sector stays wounded if the cache held damaged bytes next to the new ones.
            if self.wounds.get(&sector).is_some_and(|intended| *intended == self.medium[start..end]) {
                self.wounds.remove(&sector);
                self.astray.remove(&sector);
            }
        }
    }

    pub fn sync(&mut self) {
        for sectors in std::mem::take(&mut self.dirty).chunk_by(|sector, next| sector + 1 == *next) {
            if self.is_sound() {
                self.persist(sectors[0], sectors.len() * SECTOR_BYTES);
            } else {
                sectors.iter().for_each(|sector| self.persist(*sector, SECTOR_BYTES));
            }
        }
        // The length is metadata. It becomes durable even if an earlier failed sync lost some of the data.
        self.persist_length();
    }

    fn persist_length(&mut self) {
        grow(&mut self.medium, self.cache.len());
        shorten(&mut self.medium, self.cache.len());
    }

    /// A failed sync marks every page clean, although only some reach the medium.
    pub fn fail_sync(&mut self, rng: &mut Random) {
        for sector in std::mem::take(&mut self.dirty) {
            if rng.chance(1, 2) {
                self.persist(sector, SECTOR_BYTES);
            } else {
                self.lost.insert(sector);
            }
        }
    }

    pub fn drop_cache(&mut self) {
        let dirty = &self.dirty;
        self.unreadable.iter_mut().for_each(|(sector, is_cached)| *is_cached = dirty.contains(sector));
        for sector in std::mem::take(&mut self.lost) {
            let mut bytes = read(&self.medium, sector);
            bytes.resize(SECTOR_BYTES, 0);
            overwrite(&mut self.cache, sector, &bytes);
        }
    }

    pub fn lose_power(&mut self, rng: &mut Random, kept: u64, torn: bool) {
        for sector in std::mem::take(&mut self.dirty) {
            if rng.chance(kept, MILLION) {
                self.persist(sector, SECTOR_BYTES);
            } else if torn && rng.chance(1, 4) {
                let bytes = rng.below(SECTOR_BYTES as u64) as usize;
                self.persist(sector, bytes);
            }
        }
        if self.medium.len() != self.cache.len() && rng.chance(kept, MILLION) {
            self.persist_length();
        }
        self.lost.clear();
        self.unreadable.values_mut().for_each(|is_cached| *is_cached = false);
        self.cache = Arc::clone(&self.medium);
    }

    pub fn image(&self) -> Content {
        let medium = Arc::clone(&self.medium);
        let mut unreadable = self.unreadable.clone();
        unreadable.values_mut().for_each(|is_cached| *is_cached = false);
        Content { cache: Arc::clone(&medium), medium, unreadable, ..Content::default() }
    }

    pub fn is_dirty(&self) -> bool {
        !self.dirty.is_empty()
    }

    pub fn last_dirty(&self) -> Option<usize> {
        self.dirty.last().copied()
    }

    pub fn write_back_one(&mut self, rng: &mut Random) {
        let at = rng.below(self.dirty.len() as u64) as usize;
        if at < self.dirty.len() {
            let sector = self.dirty.remove(at);
            self.persist(sector, SECTOR_BYTES);
        }
    }

    pub fn is_unreadable(&self, offset: usize, len: usize) -> bool {
        let sectors = offset / SECTOR_BYTES..(offset + len).div_ceil(SECTOR_BYTES);
        !self.unreadable.is_empty() && self.unreadable.range(sectors).any(|(_, is_cached)| !is_cached)
    }

    pub fn is_wounded(&self) -> bool {
        !self.wounds.is_empty() || !self.unreadable.is_empty()
    }

    pub fn heal(&mut self) {
        self.unreadable.clear();
        self.astray.clear();
        for (sector, bytes) in std::mem::take(&mut self.wounds) {
            // Also heal the cache of a dirty sector: it may hold damaged bytes next to the new ones.
            overwrite(&mut self.cache, sector, &bytes);
            overwrite(&mut self.medium, sector, &bytes);
            self.lost.remove(&sector);
        }
    }

    /// Returns a random sector, or `None` if that sector holds only zeros.
    pub fn pick_written(&self, rng: &mut Random) -> Option<usize> {
        let sector = rng.below(self.medium.len().div_ceil(SECTOR_BYTES) as u64) as usize;
        let bytes = self.medium.get(sector * SECTOR_BYTES..)?;
        bytes.iter().take(SECTOR_BYTES).any(|byte| *byte != 0).then_some(sector)
    }

    pub fn rot(&mut self, sector: usize, rng: &mut Random) {
        let mut bytes = read(&self.medium, sector);
        let used = bytes.iter().rposition(|byte| *byte != 0).map_or(bytes.len(), |last| last + 1);
        let at = rng.below(used as u64) as usize;
        let bit = 1 << rng.below(8);
        if let Some(byte) = bytes.get_mut(at) {
            *byte ^= bit;
        }
        self.hurt(sector, &bytes, rng.chance(1, 2));
    }

    pub fn break_sector(&mut self, sector: usize, evicted: bool) {
        self.unreadable.insert(sector, !evicted || self.dirty.contains(&sector));
    }

    /// Syncs, but leaves one sector of the medium unchanged. Returns that sector and the bytes that it should hold.
    pub fn sync_without_one(&mut self, rng: &mut Random) -> Option<(usize, Vec<u8>)> {
        let at = rng.below(self.dirty.len() as u64) as usize;
        let sector = self.dirty.get(at).copied()?;
        let before = read(&self.medium, sector);
        self.sync();
        let bytes = read(&self.medium, sector);
        self.hurt(sector, &before, rng.chance(1, 2));
        self.astray.insert(sector);
        Some((sector, bytes))
    }

    /// Overwrites a random sector of this file with `bytes`, the data of another sector.
    pub fn overwrite_one(&mut self, bytes: &[u8], rng: &mut Random) {
        let sectors = self.medium.len().div_ceil(SECTOR_BYTES) as u64;
        if sectors > 0 {
            let sector = rng.below(sectors) as usize;
            self.hurt(sector, bytes, rng.chance(1, 2));
            self.astray.insert(sector);
        }
    }

    pub fn sectors(&self) -> impl Iterator<Item = Sector> + '_ {
        let used = |bytes: &[u8]| bytes.iter().any(|byte| *byte != 0);
        self.medium.chunks(SECTOR_BYTES).enumerate().filter_map(move |(sector, bytes)| match self.wounds.get(&sector) {
            Some(intended) if !used(intended) => None,
            Some(_) if self.astray.contains(&sector) => Some(Sector::Astray),
            Some(_) => Some(Sector::Hurt),
            None => used(bytes).then_some(Sector::Whole),
        })
    }

    /// Silently changes a sector of the medium. The cache hides the change until it is dropped, unless `evicted`.
    fn hurt(&mut self, sector: usize, bytes: &[u8], evicted: bool) {
        let is_dirty = self.dirty.contains(&sector);
        let newest = if is_dirty { &self.cache } else { &self.medium };
        self.wounds.entry(sector).or_insert_with(|| read(newest, sector));
        overwrite(&mut self.medium, sector, bytes);
        match (is_dirty, evicted) {
            (true, _) => {}
            (false, true) => overwrite(&mut self.cache, sector, bytes),
            (false, false) => _ = self.lost.insert(sector),
        }
    }
}

/// A copy of a sector, as far as the file reaches.
fn read(file: &[u8], sector: usize) -> Vec<u8> {
    file.chunks(SECTOR_BYTES).nth(sector).unwrap_or_default().to_vec()
}

fn overwrite(file: &mut Arc<Vec<u8>>, sector: usize, bytes: &[u8]) {
    for (to, from) in Arc::make_mut(file).iter_mut().skip(sector * SECTOR_BYTES).zip(bytes) {
        *to = *from;
    }
}
