//! The format of a backup target, and the algorithms that write, expire and restore its objects.
//!
//! A backup is *incremental by deduplication*: the exported state is cut into chunks, and a chunk with the same SHA-256
//! as one of the previous backup is not uploaded again. Point-in-time recovery works like WAL archiving in PostgreSQL:
//! a restore loads a backup, and replays the shipped log after it.
//!
//! | Object | Contents |
//! |---|---|
//! | `backups/NAME` | the *manifest*: the origin of a backup, and the list of its chunks |
//! | `chunks/NAME/N` | a *chunk*: about 2 MiB of a backup file. Later backups may list it too |
//! | `bases/NAME`, `base-chunks/NAME/N` | the same for a *base* (base backup), made to replay the shipped log from |
//! | `log/HISTORY/PART` | a *part*: the log entries of about a second. A *history* is the log of one cluster uuid |
//! | `setbacks/HISTORY/PART` | a marker for a *setback*: the leader's clock jumped backward before this part |
//! | `heartbeat`, `heartbeats/` | the *heartbeat*, which the leader rewrites to show that its cluster is alive |
//! | `probe-RANDOM` | a temporary object with which a restore tests that writes succeed |
//!
//! # Format
//!
//! The current format version is 3. Manifests, chunks and parts are encrypted, and `cipher.rs` has their layout.
//! Setback markers, heartbeats and probes are not encrypted.
//!
//! * `NAME` is a backup's name, which begins with a sequence number so that the order of backups does not depend on a
//!   clock.
//! * A manifest is JSON with the backup's origin, and the path, size and SHA-256 of each chunk. Its field `descent`
//!   holds the log's hash at the backup's last entry, and the backup's position in the sequence of all backups and base
//!   backups.
//! * `HISTORY` is the cluster's uuid, and `PART` is `LAST-FIRST-FROM-TO-GAP-RANDOM`. The part has the log entries with
//!   the indexes `FIRST` to `LAST`, encoded as the runs of a node's log. `FROM` and `TO` are the first and the last
//!   timestamp, in microseconds. `GAP` is 1 if the entry before `FIRST` may be missing from the target. The entry
//!   ranges of parts may overlap.
//! * A marker under `setbacks/` is named like the part that follows the jump. In the marker's name, `TO` is the
//!   timestamp before the jump, and `FROM` is the timestamp after it.
//! * `heartbeat` is JSON with the cluster's uuid, the leader's name and the time. `heartbeat_objects.rs` explains the
//!   objects under `heartbeats/`.
//!
//! Format version 2 (release 0.1.4) lacks `setbacks/`, `heartbeats/`, and the manifest fields `descent` and `leap`
//! (which records a suspected clock jump). Version 1 (release 0.1.3) also lacks base backups and the shipped log. Each
//! release ignores the objects and fields that it does not know.
//!
//! # Invariants
//!
//! A cluster-wide lock lets one node at a time make a backup. But a node may pause, lose the lock, and continue much
//! later, and a backup target cannot reject its writes. The key-value store can: a *fenced write* there fails once
//! the lock is lost. A backup is *recorded* by such a write. Safety rests on these invariants:
//!
//! 1. No path of a backup is used twice. So a late write or deletion never hits a newer object.
//! 2. A manifest is written after all its chunks were read back, and is deleted before them. So a crash leaves unused
//!    chunks, but no backup without its chunks.
//! 3. A backup shares chunks only with its *parent*, the last recorded backup. So it never relies on the chunks of a
//!    failed attempt, which are garbage.
//! 4. A node deletes only manifests and chunks that it listed before a successful fenced write. So they belong to no
//!    later holder of the lock.
//! 5. Complete backups are deleted only after a new one is recorded. Every later backup descends from that one, so a
//!    late deletion removes no chunk that a later backup shares.
//!
//! The lock works only within one cluster. Between clusters, the heartbeat decides which one may write; see `owner`.
//!
//! Dates are not trusted, because clocks jump. The number in its name orders a backup, and a hash of the log tells
//! whether a backup and a part belong together.
//!
//! # Reading order
//!
//! * Objects: `date`, `manifest`, `key`, `cipher`, `objects`, `catalog`.
//! * Ownership of the target: `heartbeat_objects`, `heartbeat`, `owner`.
//! * Writing: `upload` (one backup), `retention` and `ages` (which backups expire), `log` (the shipped log).
//! * Restoring: `recovery_lines` (which log continues which backup), `timeline` (which state a date means),
//!   `restore_plan` (the objects to download), `spans` (the restorable time ranges), `progress_log`.

mod ages;
mod catalog;
mod cipher;
mod date;
mod heartbeat;
mod heartbeat_objects;
mod key;
mod log;
mod manifest;
mod objects;
mod owner;
mod progress_log;
mod recovery_lines;
mod restore_plan;
mod retention;
mod spans;
#[cfg(test)]
mod tests;
mod timeline;
mod upload;

pub(crate) use catalog::Catalog;
pub use catalog::StoredBackup;
pub(crate) use date::Date;
pub(crate) use heartbeat::{Heartbeat, HeartbeatWatch, MISSED_HEARTBEATS};
pub(crate) use key::Key;
pub(crate) use log::{LogPart, LogTail, contiguous_after};
pub use manifest::Contents;
pub(crate) use manifest::{Manifest, Origin, Series, unix_seconds};
pub(crate) use objects::Repository;
#[cfg(test)]
use owner::TargetState;
pub(crate) use owner::{HeartbeatWriter, Ownership, OwnershipCheck};
pub(crate) use restore_plan::{RestorePlan, Until};
pub(crate) use retention::{Keep, Retention};
pub use spans::{Span, StoredLog};
pub(crate) use upload::{BackupRequest, BackupSource, CompletedBackup, Exported, Section};
