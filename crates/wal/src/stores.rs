//! Finds the stores in a data directory. A *store* is one set of a node's files: identity, log and snapshots.
//!
//! A data directory normally contains one store. If that store is damaged, the node leaves it in place, creates another
//! one beside it, and fills that from its peers (rule 20). The files of the new store have a numeric prefix:
//! `2.identity`, `2.log-N` and so on. Those of a third store begin with `3.`.
//!
//! At each start, the node uses the oldest store that is not damaged. So if a faulty build has seen damage where there
//! is none, the previous build continues with the old store. The start fails if more than three stores are damaged.
//!
//! When the cluster no longer needs the damaged store number N, the node *gives it up*: it moves the store's files into
//! the directory `given-up-N`, without their prefix, and never deletes them. The store is ignored as soon as this
//! directory exists, and the next start finishes an interrupted move. The files of the new store keep their prefix.

use std::collections::BTreeSet;
use std::sync::Arc;

use slimcluster_core::base::types::StoreId;
use slimcluster_core::log::storage::{Damaged, Phase};

use crate::directory::Directory;
use crate::error::{Damage, WalError};
use crate::identity::{self, IdentityFile};
use crate::mutants::PlantedBug;
use crate::{Disk, hard_state, peers, segment, snapshots, spare, staging};

const GIVEN_UP: &str = "given-up-";
/// The folder of the state machines on disk. The log never reads it, but gives it up with the store.
const MACHINES: &str = "machines";
/// The most damaged stores that a repair accepts. If one new store after the other is damaged, the disk or the build is
/// faulty.
pub(crate) const DAMAGED_MAX: usize = 3;

pub(crate) fn full_name(store: u32, name: &str) -> String {
    if store == 1 || name.is_empty() { name.to_owned() } else { format!("{store}.{name}") }
}

/// The store of a file, and its name there. Returns `None` for the files of other programs.
pub(crate) fn split(full: &str) -> Option<(u32, &str)> {
    let numbered = full.split_once('.').and_then(|(store, name)| Some((number(store)?, name)));
    // The prefix counts only in its exact form, so `1.identity` and `02.identity` are no files of a store.
    let (store, name) = numbered.filter(|(store, name)| full_name(*store, name) == full).unwrap_or((1, full));
    let stem = name.strip_suffix(".new").unwrap_or(name);
    let names = [identity::NAME, hard_state::NAME, peers::NAME, snapshots::BEGINNING, MACHINES];
    (names.contains(&stem)
        || spare::NAMES.contains(&stem)
        || segment::number(stem).is_some()
        || snapshots::index(stem).is_some())
    .then_some((store, name))
}

/// Whether this crate writes a file or folder of this name into a data directory.
pub fn is_own_name(name: &str) -> bool {
    split(name).is_some() || name.strip_prefix(GIVEN_UP).and_then(number).is_some() || staging::NAMES.contains(&name)
}

/// The folder for the state machines on disk, within the directory. It names the store, so that a new store never
/// continues with a state that an operator has left behind.
pub(crate) fn folder_of_machines(store: u32, id: StoreId) -> String {
    format!("{}/{:032x}", full_name(store, MACHINES), id.0)
}

fn number(text: &str) -> Option<u32> {
    text.parse().ok().filter(|number| (1..u32::MAX).contains(number))
}

pub(crate) struct Stores {
    /// The oldest comes first.
    pub in_use: Vec<Directory>,
    /// A crash has interrupted [`give_up`] for these.
    pub half_given_up: Vec<Directory>,
    /// The place for a new store.
    pub next: Directory,
}

impl Stores {
    pub fn lock(disk: Arc<dyn Disk>) -> Result<Stores, WalError> {
        let directory = Directory::new(disk, PlantedBug::default());
        directory.lock()?;
        Stores::of(&directory)
    }

    pub fn of(directory: &Directory) -> Result<Stores, WalError> {
        let names = directory.list_all()?;
        // The machines' folder and the recycled log files do not make a store, because an older build leaves them
        // behind when it gives a store up.
        let files = names
            .iter()
            .filter_map(|name| split(name))
            .filter(|(_, name)| *name != MACHINES && !spare::NAMES.contains(name));
        let present: BTreeSet<u32> = files.map(|(store, _)| store).collect();
        let folder = |name: &String| number(name.strip_prefix(GIVEN_UP)?.split('/').next()?);
        let given_up: BTreeSet<u32> = names.iter().filter_map(folder).collect();
        let store = |number: &u32| directory.of_store(*number);
        Ok(Stores {
            in_use: present.difference(&given_up).map(store).collect(),
            half_given_up: present.intersection(&given_up).map(store).collect(),
            next: directory.of_store(present.union(&given_up).max().map_or(1, |last| last + 1)),
        })
    }
}

/// Syncs the files of a damaged store. The batch that shows the damage may be only in the page cache. After a power
/// loss, the store would then look sound again, and its node would vote without an entry that it has acknowledged.
pub(crate) fn sync_damaged_store(store: &Directory) -> Result<(), WalError> {
    for name in store.list()? {
        // A file that cannot be synced must not prevent the repair.
        let _ = store.open(&name).and_then(|file| file.sync());
    }
    Ok(())
}

/// Moves the files of a store into its folder. The store no longer counts as soon as the folder exists.
pub(crate) fn give_up(store: &Directory) -> Result<(), WalError> {
    for name in store.list()? {
        store.move_into(&folder(store), &name)?;
    }
    store.sync()
}

pub(crate) fn folder(store: &Directory) -> String {
    format!("{GIVEN_UP}{}", store.store)
}

/// Describes a damaged store for the node. Also returns the phase (the state of the bootstrap) in which a new store
/// beside it begins: a node that knew its cluster may only join that one again.
pub(crate) fn describe(store: &Directory, damage: &Damage) -> (Damaged, Phase) {
    let identity = IdentityFile::read(store).ok().map(|file| file.identity);
    let phase = match identity.as_ref().map(|identity| &identity.phase) {
        Some(&(Phase::Formed { uuid, .. } | Phase::JoinOnly { uuid })) => Phase::JoinOnly { uuid },
        _ => Phase::Fresh,
    };
    let kept_in = format!("{}/{}", store.path(), folder(store));
    (Damaged::Store { reason: damage.to_string(), node: identity.map(|identity| identity.node), kept_in }, phase)
}
