//! The write-ahead log (WAL) of SlimCluster: the durable storage of Raft.
//!
//! **This is an inner crate, and its interface has no promises.** Any release may change any item. Depend on
//! `slimcluster` instead: the items that it re-exports from here are stable under its paths.
//!
//! One directory, the *store*, holds everything that a node needs after a restart: its identity, its term and vote, and
//! its log. One [`Wal`] writes the whole directory. A `Wal` belongs to one thread and is synchronous: when
//! [`Wal::write`] returns, the batch is durable. Any thread can read through a [`WalReader`], which never waits for a
//! sync of the writer.
//!
//! * `identity` names the node and its cluster. Each change replaces it: new file, sync, rename, directory sync.
//! * `hardstate` holds Raft's term and vote in two slots. Each write goes to the older slot.
//! * `log-N` are the segments: preallocated files of records. Each record names its own segment and offset.
//! * `spare-segment` and `spare-segment-N` are the files of freed segments, which become later ones.
//! * `snapshot-N` holds the state of the state machines after entry N.
//! * `beginning` says where the log begins, if its oldest segments were deleted.
//! * `peers` holds the addresses of the other nodes, so that a node can restart without seeds.
//!
//! `docs/extend/wal-format.md` describes the files and the assumptions about the disk. `RULES.md` has the
//! safety rules.
//!
//! All file access goes through the [`Disk`] trait, so that the simulator can run this code on a faulty disk.
//!
//! A failed write, sync, rename or directory sync poisons the store: every later call fails. The only exception is a
//! lack of space, [`WalError::Full`]. After a failed sync, the page cache may serve bytes that the disk never got. Only
//! a new process may continue, because it drops the cached pages and verifies the files.
//!
//! In the code, `mutant!` marks a deliberate bug for mutation tests, and is off in normal builds. `sometimes` only
//! counts a rare situation for the simulator. A *run* is consecutive log entries of one term. A *baseline* is a
//! position in the log, with the hash and the Raft configuration there.

// `wal/src/wal.rs` appends. When the log is opened, `wal/src/scan.rs` distinguishes a torn end from corruption.
// `wal/src/snapshots.rs` keeps the newest two snapshots, which `snapshots/kept.rs` in the core relies on.
pub mod disk;
mod move_path;
mod removal;
mod std_disk;

mod directory;
mod error;
mod error_kinds;
pub mod file_system;
mod frame;
mod label;
mod machine_files;
mod mutants;
mod options;

mod record;
mod segment;

mod hard_state;
mod identity;
mod peers;

mod index;
mod reader;
mod scrub;
mod snapshots;
mod spare;
mod storage;
mod stores;
mod wal;

pub mod backup;
mod force_new_cluster;
mod history;
mod inspect;
mod recovery;
mod replay;
mod scan;
pub mod staging;
mod states;

pub use disk::{Disk, DiskFile};
pub use error::{Damage, WalError};
pub use force_new_cluster::{RecoverError, give_up, make_only_voter, make_only_voter_unless_led, recover};
pub use history::History;
pub use inspect::{Inspection, Seen, SegmentSummary, inspect, inspect_usable};
pub use label::Labeller;
pub use machine_files::{FolderLock, MachineFiles, disk_error};
pub use options::{FreshIds, Options};
pub use reader::WalReader;
pub use record::RecordKind;
pub use snapshots::{SnapshotSummary, Snapshots};
pub use states::{Agreement, Flaw, StateOnDisk};
pub use std_disk::{StdDisk, drop_cached};
pub use stores::is_own_name;
pub use wal::{Space, Wal};
