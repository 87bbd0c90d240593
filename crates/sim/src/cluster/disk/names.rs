//! The directory: the names that processes see, those that a power loss leaves, and the changes in between.

use std::collections::BTreeMap;
use std::io;

use slimcluster_core::base::random::Random;

use super::hardware::{FileId, MILLION};
use super::mounted::not_found;

/// The names that one call has changed, with their new files (`None`: removed). A power loss keeps all or none.
type NameChange = Vec<(String, Option<FileId>)>;

#[derive(Clone, Debug, Default)]
pub(super) struct Names {
    /// The names as processes see them.
    now: BTreeMap<String, FileId>,
    /// The names on the medium.
    durable: BTreeMap<String, FileId>,
    /// Changes that are not on the medium yet, oldest first.
    pending: Vec<NameChange>,
}

impl Names {
    pub fn list(&self) -> Vec<String> {
        self.now.keys().cloned().collect()
    }

    pub fn find(&self, name: &str) -> io::Result<FileId> {
        self.now.get(name).copied().ok_or_else(|| not_found(name))
    }

    pub fn files(&self) -> impl Iterator<Item = FileId> {
        self.now.values().copied()
    }

    pub fn durable(&self) -> Names {
        Names { now: self.durable.clone(), durable: self.durable.clone(), pending: Vec::new() }
    }

    pub fn durable_list(&self) -> impl Iterator<Item = (String, FileId)> {
        self.durable.iter().map(|(name, id)| (name.clone(), *id))
    }

    pub fn add(&mut self, name: &str, id: FileId) {
        self.change(vec![(name.to_owned(), Some(id))]);
    }

    pub fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        let id = self.find(from)?;
        self.change(vec![(from.to_owned(), None), (to.to_owned(), Some(id))]);
        Ok(())
    }

    pub fn remove(&mut self, name: &str) -> io::Result<()> {
        self.find(name)?;
        self.change(vec![(name.to_owned(), None)]);
        Ok(())
    }

    fn change(&mut self, change: NameChange) {
        apply(change.clone(), &mut self.now);
        self.pending.push(change);
    }

    pub fn sync(&mut self) {
        self.pending.drain(..).for_each(|change| apply(change, &mut self.durable));
    }

    /// Each pending change survives with a chance of `kept` in a million.
    pub fn lose_power(&mut self, rng: &mut Random, kept: u64) {
        self.pending.retain(|_| rng.chance(kept, MILLION));
        self.sync();
        self.now = self.durable.clone();
    }
}

fn apply(change: NameChange, names: &mut BTreeMap<String, FileId>) {
    for (name, file) in change {
        match file {
            Some(id) => names.insert(name, id),
            None => names.remove(&name),
        };
    }
}
