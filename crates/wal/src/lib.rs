//! The write-ahead log (WAL) of SlimCluster: the durable storage of Raft.
//!
//! **This is an inner crate, and its interface has no promises.** Any release may change any item. Depend on
//! `slimcluster` instead: the items that it re-exports from here are stable under its paths.
//!
//! One set of files in the data directory, the *store*, holds everything that a node needs after a restart: its
//! identity, its term and vote, its log and its snapshots. One [`Wal`] writes the whole store. A `Wal` belongs to one
//! thread and is synchronous: when [`Wal::write`] returns, the batch is durable. Any thread can read through a
//! [`WalReader`], which never waits for a sync of the writer.
//!
//! All file access goes through the [`Disk`] trait, so that the simulator can run this code on a faulty disk. In the
//! code, `mutant!` marks a deliberate bug for mutation tests, and is off in normal builds. `sometimes` only counts a
//! rare situation for the simulator.
//!
//! In the repository, `contributing/GLOSSARY.md` defines the terms of this crate, such as *batch*, *run* and
//! *baseline*. `contributing/RULES.md` has the safety rules.
//!
//! # Files
//!
//! `slimcluster log inspect DIR` prints the contents of a directory. If the directory is damaged, it prints everything
//! up to the damage. The head of the module in the last column has the layout of each file, and says how the file
//! changes.
//!
//! | File | Contents | Module |
//! |---|---|---|
//! | `identity` | The node's identity, and its progress in bootstrapping or joining a cluster | `identity.rs` |
//! | `hardstate` | The node's current Raft term, and its vote in that term | `hard_state.rs` |
//! | `log-N` | Segment N of the log: a preallocated file of records | `segment.rs`, `record.rs` |
//! | `spare-segment`, `spare-segment-N` | Old segment files that are kept for reuse (optional) | `spare.rs` |
//! | `snapshot-N` | The state of the state machines after entry N | `snapshots.rs` |
//! | `snapshot-N.new` | An incomplete snapshot | `snapshots.rs` |
//! | `beginning` | The position at which the log begins, if earlier entries have been deleted | `snapshots.rs` |
//! | `peers` | The last known addresses, generations and nonces of the peers (optional) | `peers.rs` |
//! | `identity.new` and the like | The temporary file of a replacement that a crash interrupted | `frame.rs` |
//! | `machines/` | The files of the on-disk state machines, and their labels | `machine_files.rs`, `label.rs` |
//! | `2.identity` and so on, `given-up-N/` | Further stores, and damaged ones that were set aside | `stores.rs` |
//! | `restore.*` | The restore of a backup that is in progress | `staging.rs` |
//!
//! `frame.rs` has the checksummed *frame*, of which most of these files consist, and `backup.rs` has the layout of a
//! backup file. `recovery.rs` lists the steps of opening a directory. `wal.rs` says what happens when disk space or
//! file descriptors run out, and `removal.rs` how a deleted file is freed.
//!
//! These conventions hold for all files:
//!
//! * Numbers are little-endian unless a field says otherwise. Ids, such as the store id, are 16 bytes, big-endian.
//! * Checksums are CRC32C. They detect accidental corruption, not an attacker who can write to the directory.
//! * The directory has mode 0700 and its files 0600. The store rejects a symbolic link, or anything else that is not a
//!   regular file, in place of one of its files. It ignores files with other names.
//! * Only one process uses the directory at a time. It holds an exclusive `flock` on the directory itself.
//!
//! # Versions
//!
//! The files have the same layout in format versions 1 to 9. The version says what the log and the snapshots may
//! contain, so that an older release refuses data that it cannot read. Opening a store fails, and changes nothing, if
//! any frame, segment or run has a valid checksum and a version above 9. `docs/upgrade/compatibility.md` says which
//! release reads which version.
//!
//! * **Version 2** marks a log that release 0.1.0 created and a later release continued. Release 0.1.0 encoded commands
//!   with Postcard, and later releases use MessagePack. The Postcard commands start at a machine entry that contains
//!   only a state machine's name, as 0.1.0 wrote it. They end at the *conversion entry*, a machine entry whose Protobuf
//!   field 4 (the format version) has the value 2.
//! * **Version 3** adds *fenced commands*, which are applied only while their sender holds a certain lock or leadership
//!   (the *fence*). A fenced command has codec id 3. Its bytes are the codec id of the inner command (u8), the length
//!   of the fence (u16), the fence as MessagePack, and the inner command.
//! * **Version 4** adds on-disk state machines. For such a state machine, a snapshot holds only the term and the index
//!   of its last command, because the data is in the state machine's own files.
//! * **Version 5** adds *engine-free commands* for on-disk state machines: commands whose effect does not depend on the
//!   version of a library such as SQLite. Replicated database pages are an example. Such a command is a MessagePack map
//!   with one entry, whose key begins with U+0001. The store has version 5 as soon as its log holds such a command,
//!   even a rejected one. A snapshot has version 5 once such a command has been applied.
//! * **Version 6** begins with a machine entry whose field 4 has the value 6. A disaster recovery replaces all nodes,
//!   and so discards the builds that they announced. If such an entry is applied while no build is announced, its
//!   wall-clock time therefore sets the base, an offset that keeps new ids and fencing tokens above all lost ones. A
//!   snapshot holds the base in field 7 of its header. From version 6 on, jobs in work queues also store their
//!   timestamps.
//! * **Version 7** begins with a machine entry whose field 4 has the value 7. The library's built-in state machine,
//!   which holds locks and the key-value store, may then have the command `KeepSecret`, which stores a secret for
//!   `Cluster::secret`, and the field `secrets` in its state. A build shows that it reads version 7 by announcing that
//!   command.
//! * **Version 8** begins with a machine entry whose field 4 has the value 8. Commands and replies may then have codec
//!   id 7: MessagePack in serde's human-readable mode, with a `Vec<u8>` as an array. A state in that encoding begins
//!   with the bytes `c1 07`. A build shows that it reads version 8 by listing id 7 for the built-in state machine.
//! * **Version 9** begins with a machine entry whose field 4 has the value 9. The built-in state machine may then have
//!   the command `Compact`, which forgets the history of the keys. A build shows that it reads version 9 by announcing
//!   that command.
//! * **Version 10** begins with a machine entry whose field 4 has the value 10. The commands of the machine
//!   `slimcluster/databases` then create and remove databases, which fields 8 to 10 of a snapshot's head list. A build
//!   shows that it reads version 10 by listing `MARK_CATALOG` among the codec ids of the built-in state machine.
//!
//! Versions are recorded in these places:
//!
//! * The frame of `identity` has the version of the whole store. The store raises it before it writes the first entry,
//!   or keeps the first snapshot, that needs the higher version.
//! * The first frame of a backup file has the version of the backup's snapshot. Apart from this frame and that of
//!   `identity`, all frames and segments have version 1.
//! * The contents of a snapshot have their own version. It is never 3, because a snapshot contains no commands. From
//!   version 2 on, the contents also say whether the log has a conversion entry, and at which index.
//!
//! A machine entry lists the ids of the codecs (command encodings) that a build can read. The ids 5 and 6 serve as
//! flags in this list, and no command uses them. Id 5 says that the build reads format version 6. Id 6 says that the
//! leader wrote the entry on behalf of a node with an incompatible build (rule 57).
//!
//! # Assumptions about the medium
//!
//! The format assumes the following about the disk and the file system:
//!
//! * **After a successful fsync** of a file, its bytes and its length survive a power loss. After a successful fsync of
//!   the directory, file creations, renames and deletions survive too. If a disk reports an fsync that it did not
//!   perform, the store notices the loss only if a file that was written later refers to data that the log lacks.
//! * **Before an fsync,** any subset of the written data may survive, in any order. The rest may be old bytes, zeros or
//!   garbage. A write does not harm bytes that it does not change: if a batch begins in the last sector of the
//!   previous, fsynced batch, the earlier bytes stay intact. Each creation, rename or deletion may survive
//!   independently of the others, and independently of the file's contents.
//! * **After a failed fsync,** the file's contents are unknown. The page cache may serve bytes that never reached the
//!   disk, and a second fsync may succeed without writing them. So a failed fsync, rename or directory fsync *poisons*
//!   the store, whatever the errno, and so does a failed write of records or of `hardstate`: every later call fails.
//!   Only a new process may continue. It drops each file from the page cache (`posix_fadvise(DONTNEED)`), and verifies
//!   what is on disk.
//! * **At any time,** stored bytes may be corrupted (bit rot), a write may be lost or go to the wrong place, and a file
//!   may be replaced by another file. Every file holds enough information to detect this.
//!
//! A lack of space before a write, [`WalError::Full`], does not poison the store.
//!
//! # Why no data is lost
//!
//! The step numbers refer to the steps of opening a directory, which `recovery.rs` lists.
//!
//! **Acknowledged data is recovered, or its loss is detected.** A batch is acknowledged only after its fsync, so all
//! its records verify and link unless they are corrupted later. If a record is corrupted and a later batch exists,
//! step 5 finds the later batch and reports damage. On an idle node, the later batch is the empty record after 100 ms.
//! A later write to `hardstate` also proves that the batch was fsynced. Until one of these writes happens, a node on
//! its own cannot tell corruption of the last fsynced batch from a torn write.
//!
//! **A torn write is never reported as damage.** Step 5 reports damage only if it finds a batch after the incomplete
//! one, and the store never begins a batch before the previous batch is fsynced. This also holds across a crash: the
//! next process erases the torn bytes, fsyncs, and closes the incomplete batch before it writes anything else.
//!
//! **A vote is recovered, or its loss is detected.** A write to `hardstate` never touches the current slot. If the slot
//! with an acknowledged vote is corrupted, the older slot appears to be current. Step 6 detects this, because the next
//! log record contains the newer write number, and so does `identity` after a restart. On an idle node, that next
//! record is the empty record after 100 ms. Until it is written, corruption of the very last vote looks like a torn
//! write.
//!
//! **Recovered data is durable.** Step 8 fsyncs the data before the node can depend on it.
//!
//! **A crash during crash recovery is harmless.** Steps 7 to 10 can run again, and the next attempt finds the same end
//! of the log.

// `wal/src/wal.rs` appends. When the log is opened, `wal/src/scan.rs` distinguishes a torn end from corruption.
// `wal/src/snapshots.rs` keeps the newest two snapshots, which `snapshots/kept.rs` in the core relies on.
pub mod disk;
mod move_path;
mod os;

mod directory;
mod error;
mod error_kinds;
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
pub use machine_files::{FolderLock, MachineFiles, SharedLock, disk_error};
pub use options::{FreshIds, Options};
pub use os::std_file::drop_cached;
pub use os::{StdDisk, file_system, files, fsync};
pub use reader::WalReader;
pub use record::RecordKind;
pub use snapshots::{SnapshotSummary, Snapshots};
pub use states::{Agreement, Flaw, StateOnDisk};
pub use stores::is_own_name;
pub use wal::{Space, Wal};
