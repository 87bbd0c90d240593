//! The states that a power loss may leave: every combination that the assumptions about the medium in
//! `crates/wal/src/lib.rs` allow.
//!
//! Until a sync, each sector has its old contents, any newer contents, a mixture of both, or garbage in the bytes that
//! were written. Sectors, file lengths and changed names vary independently of each other. Zeros after the durable end
//! of a file vary by whole pages, because single sectors would have too many states.

use std::collections::BTreeMap;
use std::sync::Arc;

use slimcluster_core::base::random::Random;

use super::disk::{File, MemoryDisk, NameChange, SECTOR, State, change_name, put, sector};

const PAGE_SECTORS: usize = 8;
/// Garbage consists of this byte. It differs from zeros, and its checksum is never valid.
const GARBAGE: u8 = 0xa5;

/// In how many ways a sector can be torn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tears {
    /// A sector is old or new.
    None,
    /// A sector may also be garbage, or new only in its first half.
    Few,
    /// A sector may also be zero, or torn at one of three places, with either side new.
    Many,
}

/// A change that reaches the medium without a sync. The numbers are a file and its length, or a file and a sector.
enum Change {
    Name(NameChange),
    Length(usize, usize),
    Sector(usize, usize, Vec<u8>),
}

pub struct PowerLoss {
    /// The disk if no unsynced change reaches the medium.
    base: State,
    /// The undecided pieces of the disk. Each has at least two alternatives, which are lists of changes.
    pieces: Vec<Vec<Vec<Change>>>,
}

impl PowerLoss {
    /// Finds the states that `disk` may be in after a power loss. Each of `kinds` has a limit of states. The first kind
    /// within its limit is used, or else the last kind.
    pub fn of(disk: &MemoryDisk, kinds: &[(Tears, usize)]) -> Self {
        let mut base = disk.fork().state().clone();
        let mut pieces = Vec::new();
        for (tears, states_max) in kinds {
            pieces = undecided(&base, *tears);
            if count(&pieces) <= *states_max {
                break;
            }
        }
        base.lose_power();
        PowerLoss { base, pieces }
    }

    pub fn states(&self) -> impl Iterator<Item = MemoryDisk> {
        (0..count(&self.pieces)).map(|mut number| {
            // Each digit of the number chooses the alternative of one piece.
            self.state(|alternatives| {
                let choice = number % alternatives;
                number /= alternatives;
                choice
            })
        })
    }

    pub fn any(&self, random: &mut Random) -> MemoryDisk {
        self.state(|alternatives| random.below(alternatives as u64) as usize)
    }

    fn state(&self, mut choose: impl FnMut(usize) -> usize) -> MemoryDisk {
        let mut state = self.base.clone();
        for change in self.pieces.iter().flat_map(|alternatives| &alternatives[choose(alternatives.len())]) {
            match change {
                Change::Name(change) => change_name(&mut state.durable_names, change),
                Change::Length(file, length) => Arc::make_mut(&mut state.files[*file]).medium.resize(*length, 0),
                Change::Sector(file, at, new) => put(&mut Arc::make_mut(&mut state.files[*file]).medium, *at, new),
            }
        }
        state.lose_power();
        state.fork()
    }
}

fn count(pieces: &[Vec<Vec<Change>>]) -> usize {
    pieces.iter().map(Vec::len).fold(1, usize::saturating_mul)
}

/// Finds the pieces. The length of a file comes before its sectors, because `put` ignores data after the end.
fn undecided(state: &State, tears: Tears) -> Vec<Vec<Vec<Change>>> {
    let names = state.unsynced_names.iter().cloned();
    let mut pieces: Vec<_> = names.map(|change| vec![vec![], vec![Change::Name(change)]]).collect();
    for (id, file) in state.files.iter().enumerate() {
        let mut lengths = vec![file.medium.len()];
        lengths.extend(&file.lengths);
        lengths.sort_unstable();
        lengths.dedup();
        pieces.push(lengths.into_iter().map(|length| vec![Change::Length(id, length)]).collect());

        let mut zeroed_pages: BTreeMap<usize, Vec<Change>> = BTreeMap::new();
        for (at, versions) in &file.unsynced {
            let is_zeroed = versions.iter().flatten().all(|byte| *byte == 0);
            if is_zeroed && at * SECTOR >= file.medium.len() {
                let garbage = Change::Sector(id, *at, vec![GARBAGE; SECTOR]);
                zeroed_pages.entry(at / PAGE_SECTORS).or_default().push(garbage);
            } else {
                let contents = contents(file, *at, versions, tears).into_iter();
                pieces.push(contents.map(|sector| vec![Change::Sector(id, *at, sector)]).collect());
            }
        }
        if tears != Tears::None {
            pieces.extend(zeroed_pages.into_values().map(|garbage| vec![vec![], garbage]));
        }
    }
    pieces.retain(|alternatives| alternatives.len() > 1);
    pieces
}

/// The contents that a sector may have after each of `versions` was written to it.
fn contents(file: &File, at: usize, versions: &[Vec<u8>], tears: Tears) -> Vec<Vec<u8>> {
    let old = sector(&file.medium, at);
    let mut contents = vec![old.clone()];
    contents.extend_from_slice(versions);
    if tears != Tears::None {
        for (before, after) in std::iter::once(&old).chain(versions).zip(versions) {
            contents.extend(torn(before, after, at * SECTOR >= file.medium.len(), tears));
        }
    }
    let mut distinct = Vec::new();
    for sector in contents {
        if !distinct.contains(&sector) {
            distinct.push(sector);
        }
    }
    distinct
}

/// Mixes the contents before and after a write: only the bytes that changed, or all bytes after the end of the file.
fn torn(before: &[u8], after: &[u8], is_behind_the_end: bool, tears: Tears) -> Vec<Vec<u8>> {
    let changed: Vec<usize> = (0..SECTOR).filter(|at| is_behind_the_end || before[*at] != after[*at]).collect();
    let mixture = |places: &[usize], new: &dyn Fn(usize) -> u8| {
        let mut bytes = before.to_vec();
        places.iter().for_each(|at| bytes[*at] = new(*at));
        bytes
    };
    let mut mixtures = vec![mixture(&changed, &|_| GARBAGE)];
    let cuts: &[usize] = if tears == Tears::Many { &[1, 4, 7] } else { &[4] };
    for eighths in cuts {
        let (beginning, end) = changed.split_at(changed.len() * eighths / 8);
        mixtures.push(mixture(beginning, &|at| after[at]));
        if tears == Tears::Many {
            mixtures.push(mixture(end, &|at| after[at]));
        }
    }
    if tears == Tears::Many {
        mixtures.push(mixture(&changed, &|_| 0));
    }
    mixtures
}
