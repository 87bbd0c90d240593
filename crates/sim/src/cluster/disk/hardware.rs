//! The hardware of a disk. It survives the processes that mount it. The simulator injects the disk faults here.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};
use slimcluster_core::base::random::Random;
use slimcluster_wal::Disk;

use super::content::{Content, Sector};
use super::mounted::{Mounted, dead, no_space, not_found};
use super::names::Names;
use crate::run::stats::FaultCounts;

/// Probabilities are given in parts per million.
pub(super) const MILLION: u64 = 1_000_000;

/// Faults that a disk produces by itself, in parts per million of calls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DiskFaults {
    /// A read or write moves fewer bytes than requested.
    pub short: u64,
    /// A read or write is interrupted and does nothing.
    pub interrupted: u64,
    /// A sync of a file or of the directory fails.
    pub sync_failure: u64,
    /// After a write, the kernel writes one dirty sector back early.
    pub write_back: u64,
}

#[derive(Clone)]
pub struct SimDisk {
    state: Arc<Mutex<State>>,
}

#[derive(Clone)]
pub(super) struct State {
    pub rng: Random,
    pub faults: DiskFaults,
    pub files: BTreeMap<FileId, Content>,
    pub names: Names,
    next_file: u64,
    /// The number of the current mount. Calls through earlier mounts fail.
    pub mount: u64,
    /// The process that mounted the disk is dead, so each of its calls fails.
    dead: bool,
    /// The number of calls that succeed before the process dies.
    crash_after: Option<u64>,
    pub failed: bool,
    /// The number of bytes by which files may still grow. `None`: no limit.
    pub space: Option<u64>,
    /// This many of the next calls fail because there is no free file descriptor.
    pub without_descriptor: u64,
    pub next_sync: Option<Stray>,
    /// The last sector that the latest sync wrote.
    newest: Option<(FileId, usize)>,
    injected: FaultCounts,
}

/// A fault in which the disk reports a sector as written although it is not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stray {
    /// The sector keeps its old contents.
    Phantom,
    /// The data overwrites a random sector instead.
    Misdirected,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FileId(u64);

impl SimDisk {
    pub fn new(rng: Random) -> Self {
        SimDisk { state: Arc::new(Mutex::new(State::new(rng))) }
    }

    /// Mounts the disk for a new process. Handles of earlier processes fail from now on.
    pub fn mount(&self) -> Arc<dyn Disk> {
        self.mount_resizable()
    }

    /// The same, with the calls that a log does not need.
    pub fn mount_resizable(&self) -> Arc<Mounted> {
        let mut state = self.state();
        state.mount += 1;
        state.dead = false;
        state.failed = false;
        state.crash_after = None;
        Arc::new(Mounted { state: self.state.clone(), mount: state.mount })
    }

    /// Ends the process that mounted the disk. The cache stays.
    pub fn process_crash(&self) {
        self.state().dead = true;
    }

    /// Ends the process and drops the cache. Any subset of the pending changes reaches the medium.
    pub fn power_loss(&self) {
        let mut state = self.state();
        state.dead = true;
        state.lose_power();
    }

    pub fn crash_after(&self, calls: u64) {
        self.state().crash_after = Some(calls);
    }

    pub fn is_dead(&self) -> bool {
        self.state().dead
    }

    pub fn has_failed(&self) -> bool {
        self.state().failed
    }

    pub fn set_faults(&self, faults: DiskFaults) {
        self.state().faults = faults;
    }

    pub fn injected(&self) -> FaultCounts {
        self.state().injected.clone()
    }

    pub fn fail_next_sync(&self) {
        self.state().faults.sync_failure = MILLION;
    }

    /// Returns a disk with the present contents of the medium only. This is the least that a power loss could leave.
    pub fn image(&self) -> SimDisk {
        let state = self.state();
        let names = state.names.durable();
        let files = names.files().filter_map(|id| Some((id, state.files.get(&id)?.image()))).collect();
        let image = State { names, files, next_file: state.next_file, ..State::new(Random::new(0)) };
        SimDisk { state: Arc::new(Mutex::new(image)) }
    }

    /// Returns a copy of the disk with its cache. It shows what the next process would find.
    pub fn fork_without_faults(&self) -> SimDisk {
        let state = State { faults: DiskFaults::default(), space: None, without_descriptor: 0, ..self.state().clone() };
        SimDisk { state: Arc::new(Mutex::new(state)) }
    }

    pub fn replace_by(&self, copy: &SimDisk) {
        self.replace();
        let mut state = self.state();
        let copy = copy.state();
        state.files = copy.files.clone();
        state.names = copy.names.clone();
        state.next_file = copy.next_file;
    }

    pub fn replace(&self) {
        let mut state = self.state();
        state.dead = true;
        state.next_sync = None;
        state.newest = None;
        state.files = BTreeMap::new();
        state.names = Names::default();
    }

    pub fn limit_space(&self, bytes: Option<u64>) {
        self.state().space = bytes;
    }

    pub fn use_up_descriptors(&self, calls: u64) {
        self.state().without_descriptor = calls;
    }

    pub fn stray_next_sync(&self, stray: Stray) {
        self.state().next_sync = Some(stray);
    }

    /// Flips one bit of the data on the medium. In half of the cases, reads show this immediately, otherwise only after
    /// the cache is dropped. Returns the name of the file.
    pub fn rot(&self, rng: &mut Random) -> Option<String> {
        self.state().wound(rng, |content, sector, rng| content.rot(sector, rng))
    }

    /// Flips one bit in the last sector that the latest sync wrote. Returns the name of the file.
    pub fn rot_newest(&self, rng: &mut Random) -> Option<String> {
        let mut state = self.state();
        let (id, sector) = state.newest?;
        let name = state.names.durable_list().find_map(|(name, of)| (of == id).then_some(name))?;
        state.files.get_mut(&id)?.rot(sector, rng);
        Some(name)
    }

    /// Makes one sector unreadable until it is written again. Returns the name of the file.
    pub fn break_sector(&self, rng: &mut Random) -> Option<String> {
        self.state().wound(rng, |content, sector, rng| content.break_sector(sector, rng.chance(1, 2)))
    }

    pub fn is_wounded(&self) -> bool {
        let state = self.state();
        let is_given_up = |file: FileId| state.names.durable_list().any(|(name, id)| id == file && name.contains('/'));
        state.files.iter().any(|(id, content)| content.is_wounded() && !is_given_up(*id))
    }

    /// Whether a store that is not given up has a durable file of this name without a wound.
    pub(crate) fn has_sound(&self, file: &str) -> bool {
        let state = self.state();
        let named = state.names.durable_list().filter(|(name, _)| name.ends_with(file) && !name.contains('/'));
        named.filter_map(|(_, id)| state.files.get(&id)).any(|content| !content.is_wounded())
    }

    /// The beginning of the file names of each store that is not given up: none, `2.` and so on.
    pub fn stores(&self) -> BTreeSet<String> {
        let state = self.state();
        let names = state.names.durable_list().map(|(name, _)| name).filter(|name| !name.contains('/'));
        names.map(|name| name.chars().take_while(|char| !char.is_alphabetic()).collect()).collect()
    }

    /// Whether all data from the first wounded sector to the end of a log is gone. Then no later data reveals the
    /// wound. The log consists of the files with this `prefix`, in the order of their names.
    pub fn is_astray_to_the_end(&self, prefix: &str) -> bool {
        let state = self.state();
        let files = state.names.durable_list().filter(|(name, _)| name.starts_with(prefix));
        let mut sectors = files.filter_map(|(_, id)| state.files.get(&id)).flat_map(Content::sectors);
        sectors.find(|sector| *sector != Sector::Whole) == Some(Sector::Astray)
            && sectors.all(|sector| sector == Sector::Astray)
    }

    /// Gives every wounded sector its correct data again.
    pub fn heal(&self) {
        let mut state = self.state();
        state.next_sync = None;
        state.files.values_mut().for_each(Content::heal);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

/// Ignores a poisoned lock, because the state is plain data. A second panic here would hide the first one.
pub(super) fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Whether the process survives a call to the disk.
pub(super) enum Survival {
    Lives,
    /// The process dies during this call. A write may still move some of its bytes.
    Dies,
}

impl State {
    fn new(rng: Random) -> Self {
        State {
            rng,
            faults: DiskFaults::default(),
            files: BTreeMap::new(),
            names: Names::default(),
            next_file: 1,
            mount: 0,
            dead: false,
            crash_after: None,
            failed: false,
            space: None,
            without_descriptor: 0,
            next_sync: None,
            newest: None,
            injected: FaultCounts::default(),
        }
    }

    /// Returns an open file, and the random numbers for its faults.
    pub fn file(&mut self, id: FileId) -> io::Result<(&mut Content, &mut Random)> {
        let content = self.files.get_mut(&id).ok_or_else(|| not_found("the file"))?;
        Ok((content, &mut self.rng))
    }

    pub fn create(&mut self) -> FileId {
        let id = FileId(self.next_file);
        self.next_file += 1;
        self.files.insert(id, Content::default());
        id
    }

    pub fn enter(&mut self, mount: u64) -> io::Result<Survival> {
        if self.mount != mount || self.dead {
            return Err(dead());
        }
        if let Some(left) = &mut self.crash_after {
            if *left == 0 {
                self.dead = true;
                return Ok(Survival::Dies);
            }
            *left -= 1;
        }
        Ok(Survival::Lives)
    }

    pub fn inject(&mut self, kind: &'static str, rate: u64) -> bool {
        let injected = rate > 0 && self.rng.chance(rate, MILLION);
        if injected {
            self.injected.count(kind);
        }
        injected
    }

    fn lose_power(&mut self) {
        // The share of the pending changes that survives, in parts per million. The extremes are common.
        let kept = [0, 100_000, 500_000, 900_000, MILLION][self.rng.below(5) as usize];
        let torn = self.rng.chance(1, 2);
        for content in self.files.values_mut() {
            content.lose_power(&mut self.rng, kept, torn);
        }
        self.names.lose_power(&mut self.rng, kept);
        let named: Vec<FileId> = self.names.files().collect();
        self.files.retain(|id, _| named.contains(id));
    }

    pub fn take_descriptor(&mut self) -> io::Result<()> {
        if self.without_descriptor == 0 {
            return Ok(());
        }
        self.without_descriptor -= 1;
        self.injected.count("unopened-file");
        Err(io::Error::from_raw_os_error(crate::os::TOO_MANY_OPEN_FILES))
    }

    /// Returns how many of `len` bytes at `offset` may be written. Only growth takes space.
    pub fn claim(&mut self, id: FileId, offset: usize, len: usize) -> io::Result<usize> {
        let Some(space) = &mut self.space else { return Ok(len) };
        let old = self.files.get(&id).map_or(0, |content| content.cache.len());
        let growth = (offset + len).saturating_sub(old) as u64;
        let granted = growth.min(*space);
        *space -= granted;
        let len = len.saturating_sub((growth - granted) as usize);
        if growth > granted {
            self.injected.count("no-space");
        }
        if len == 0 && growth > 0 { Err(no_space()) } else { Ok(len) }
    }

    pub fn give_back(&mut self, name: &str) {
        let content = self.names.find(name).ok().and_then(|id| self.files.get(&id));
        let bytes = content.map_or(0, |content| content.cache.len());
        if let Some(space) = &mut self.space {
            *space += bytes as u64;
        }
    }

    pub fn sync(&mut self, id: FileId) {
        let Some(content) = self.files.get_mut(&id) else { return };
        self.newest = content.last_dirty().map(|sector| (id, sector)).or(self.newest);
        let stray = self.next_sync.filter(|_| content.is_dirty());
        let Some(stray) = stray else { return content.sync() };
        self.next_sync = None;
        let Some((_, bytes)) = content.sync_without_one(&mut self.rng) else { return };
        if stray == Stray::Misdirected {
            let victims: Vec<FileId> = self.files.keys().copied().collect();
            if let Some(content) = self.rng.pick(&victims).and_then(|id| self.files.get_mut(id)) {
                content.overwrite_one(&bytes, &mut self.rng);
            }
        }
    }

    /// Damages a random sector that holds data. Returns the name of its file.
    fn wound(&mut self, rng: &mut Random, mut hurt: impl FnMut(&mut Content, usize, &mut Random)) -> Option<String> {
        let named: Vec<(String, FileId)> = self.names.durable_list().filter(|(name, _)| !name.contains('/')).collect();
        // Most sectors of a preallocated segment are empty, but a few tries find data.
        for _ in 0..64 {
            let (name, id) = rng.pick(&named)?.clone();
            if let Some(content) = self.files.get_mut(&id)
                && let Some(sector) = content.pick_written(rng)
            {
                hurt(content, sector, rng);
                return Some(name);
            }
        }
        None
    }

    /// After a failed sync, the rate returns to 0. So [`SimDisk::fail_next_sync`] makes only one sync fail.
    pub fn fail_sync(&mut self) {
        self.failed = true;
        self.faults.sync_failure = 0;
    }
}
