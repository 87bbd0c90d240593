//! The backups in a target. The book describes the format.
//!
//! | Object | Contents |
//! |---|---|
//! | `backups/NAME` | the *manifest*: the origin of a backup, and the list of its chunks |
//! | `chunks/NAME/N` | a *chunk*: about 2 MiB of a backup file. Later backups may list it too |
//! | `bases/NAME`, `base-chunks/NAME/N` | the same for a *base*: a backup from which the shipped log goes on |
//! | `log/HISTORY/PART` | the entries of about a second |
//! | `setbacks/HISTORY/PART` | a note that the date went back before this part |
//! | `heartbeat`, `heartbeats/` | the last sign of life of the cluster |
//!
//! A lock lets one node write. But a node may stand still, lose the lock, and continue much later. So safety rests on
//! these invariants:
//! 1. No path of a backup is used twice. A late write or deletion never hits a newer object.
//! 2. A manifest is written after all its chunks were read back. It is deleted before them.
//! 3. A backup shares chunks only with its *parent*: the last backup that the cluster has recorded under the lock.
//! 4. A node deletes only objects that it has listed before a write under the lock. So they belong to no later holder.
//! 5. Whole backups are deleted only after a new one is recorded. Every later backup descends from that one.
//!
//! Reading order: `date`, `manifest`, `key`, `cipher`, `objects`, `catalog`, `ages` and `retention` (what may go),
//! `beacon`, `heartbeat` and `owner` (who may write), `upload` (one backup), `log`, `lines` (what belongs together),
//! `timeline` (what a date means), `route` (the way there), `spans` (what can be reached), `meter`.

mod ages;
mod beacon;
mod catalog;
mod cipher;
mod date;
mod heartbeat;
mod key;
mod lines;
mod log;
mod manifest;
mod meter;
mod objects;
mod owner;
mod retention;
mod route;
mod spans;
#[cfg(test)]
mod tests;
mod timeline;
mod upload;

pub(crate) use catalog::Catalog;
pub use catalog::StoredBackup;
pub(crate) use date::Date;
pub(crate) use heartbeat::{Heartbeat, MISSED, Silence};
pub(crate) use key::Key;
pub(crate) use log::{Part, Tail, whole_after};
pub use manifest::Contents;
pub(crate) use manifest::{Manifest, Origin, Series, unix_seconds};
pub(crate) use objects::Repository;
pub(crate) use owner::{Claim, Pulse, Standing};
pub(crate) use retention::{Keep, Retention};
pub(crate) use route::{Route, Until};
pub use spans::{Span, StoredLog};
pub(crate) use upload::{Exported, Made, Order, Section, Source};
