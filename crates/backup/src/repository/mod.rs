//! The backups in a place. The book describes the format.
//!
//! | Object | Contents |
//! |---|---|
//! | `backups/NAME` | the *manifest*: the origin of a backup, and the list of its chunks |
//! | `chunks/NAME/N` | a *chunk*: about 2 MiB of a backup file. Later backups may list it too |
//! | `heartbeat` | the last sign of life of the cluster |
//!
//! A lock lets one node write. But a node may stand still, lose the lock, and continue much later. So safety rests on
//! these invariants:
//! 1. No path of a backup is used twice. A late write or deletion never hits a newer object.
//! 2. A manifest is written after all its chunks were read back. It is deleted before them.
//! 3. A backup shares chunks only with its *parent*: the last backup that the cluster has recorded under the lock.
//! 4. A node deletes only objects that it has listed before a write under the lock. So they belong to no later holder.
//! 5. Whole backups are deleted only after a new one is recorded. Every later backup descends from that one.
//!
//! Reading order: `manifest`, `key`, `cipher`, `objects`, `catalog` (what may go), `upload` (one backup), `heartbeat`.

mod catalog;
mod cipher;
mod heartbeat;
mod key;
mod manifest;
mod objects;
#[cfg(test)]
mod tests;
mod upload;

pub(crate) use catalog::Catalog;
pub use catalog::StoredBackup;
pub(crate) use heartbeat::{Heartbeat, Silence};
pub(crate) use key::Key;
pub use manifest::Contents;
pub(crate) use manifest::{Manifest, Origin, unix_seconds};
pub(crate) use objects::Repository;
pub(crate) use upload::{Made, Section, Source};
