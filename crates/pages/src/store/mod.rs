//! The storage engine: the committed blocks of one node.
//!
//! The idea is a redo journal with checkpoints, and multi-version reads (MVCC). The store applies the commands of the
//! Raft log in *batches*. Each batch appends one record to the journal, and makes a new *version*: the main file below
//! some *layers* of newer blocks. A reader pins one version. A *checkpoint* moves the layers into the main file, in
//! steps on another thread. `store/store.rs` decides when one is due, by the sizes in `pages/src/limits.rs`.
//!
//! # Files
//!
//! These are the files of format version 1. They rely on the same assumptions about the medium as the log, which
//! `crates/wal/src/lib.rs` lists. Numbers are little-endian. The head of the module in the last column has the layout.
//!
//! | File | Contents | Module |
//! |---|---|---|
//! | `database.sqlite` | the *main file*: the database as of the last checkpoint, with no SlimCluster metadata | |
//! | `manifest` | the block checksums of the main file, and the progress of checkpoints | `store/manifest.rs` |
//! | `journal-N` | the changes since a checkpoint, in one record for each batch | `store/journal.rs` |
//! | `blocks-N` | whole blocks from a large transaction or a checkpoint | `store/block_file.rs` |
//! | `stopped.note` | the position in the log at a graceful shutdown | see below |
//!
//! The manifest and the journals are sequences of the records of `store/records.rs`. `store/image.rs` has the layout of
//! the whole store as one file, and `store/checkpoint.rs` the steps of a checkpoint. `pages/src/command.rs` has the
//! commands in the Raft log, `pages/src/patch.rs` the changes within a commit, and `pages/src/block.rs` the checksum of
//! a block.
//!
//! # Durability and recovery
//!
//! A commit is durable through the Raft log, and not through these files. So a batch does not sync the journal. The
//! node calls `Store::sync` before it drops entries from its log.
//!
//! A start reads the manifest, and replays the journals up to a torn record. It then returns its *bookmark*, the
//! position in the log that it has reached, and the node applies the later commands again. The *ledger*, the replicated
//! state that accepts or refuses each command (its *verdict*), is stored with each batch. So those commands get the
//! same verdicts as before. A node with damaged files, or one that is too far behind, gets an *image*: the snapshot of
//! another node.
//!
//! The `Database` of `slimcluster-sqlite` writes its bookmark to `stopped.note` at a graceful shutdown, and the next
//! start deletes the file. If `stopped.note` matches the stored data at startup, the files contain everything that the
//! node has ever served. Local reads then need not wait until the node has replayed its Raft log.
//!
//! # Invariants
//!
//! 1. A block of the main file is overwritten only after the manifest names a durable copy of the new one. So a power
//!    loss may leave anything in that block.
//! 2. Each older reader gets its own copy of the old block first. So a checkpoint never waits for a reader to end.
//! 3. A record names a file of blocks only after these are synced. So no replay finds a record without its data.
//! 4. A start appends to no old manifest, and to no old journal but an empty one. Their ends may be torn, or only in
//!    the kernel's page cache.
//!
//! # Threads and locks
//!
//! One thread owns the `Store`, and applies the batches. Any thread may take a step of a checkpoint, and holds the
//! mutex of `Checkpoints` during it. The step may then lock the list in `Versions`, or one reader. A reader holds its
//! own mutex during each read of a block, and takes the mutexes of the cache and of the checksums inside it.
//!
//! # Files during a conversion
//!
//! Release 0.1.2 replicated SQL statements instead of blocks, and its databases must be converted to the format above.
//! The code for that is in `crates/sqlite/src/legacy/mod.rs`. An unconverted database is a file `database.sqlite` with
//! an SQLite write-ahead log (WAL). Each database page ends with an 8-byte checksum, and the table `_slimcluster_state`
//! holds the bookmark. Releases up to 0.1.8 may have left a file `upgraded.note`, which nothing reads.
//!
//! The old database stays in use during the conversion:
//!
//! 1. The command `"\u{1}convert"` makes each node create the files of the new format, with `converted.sqlite` in place
//!    of `database.sqlite`.
//! 2. One node sends the contents of its old database through the log, as commits that fill `converted.sqlite`.
//! 3. The final commit names the last write to the old database that it includes. It is rejected if a later write
//!    reached the log first, because that write would be lost.
//! 4. After the final commit, each node fsyncs the new files, deletes SQLite's WAL, and renames `converted.sqlite` to
//!    `database.sqlite`. If a crash interrupts this step, the next start repeats it.
//!
//! During the conversion, `converting.note` holds two bookmarks: how far the old database is fsynced, and how far the
//! new files are. If either of them ends before its bookmark at startup, fsynced data has been lost, and the node
//! fetches the database from another node.
//!
//! # Reading the code
//!
//! `sometimes` counts a rare path for the simulator, and `mutant!` plants a bug for mutation testing. Neither changes
//! the behaviour of a normal build.
//!
//! Reading order: `files`, `version`, `block_file`, `versions` (the readers), `cache`, `spill`, `store`, `draft`,
//! `journal`, `checkpoint`, `manifest`, `records`, `scrub`, `image`, `std_files`, `open_files`. Only tools use
//! `stopped` and `plain_copy`.

mod block_file;
mod cache;
mod checkpoint;
mod draft;
mod files;
mod image;
mod journal;
mod manifest;
mod open_files;
mod plain_copy;
mod records;
mod scrub;
mod spill;
mod std_files;
mod stopped;
#[allow(clippy::module_inception)]
mod store;
mod version;
mod versions;

pub(crate) use cache::CacheCounts;
pub use cache::{BlockCache, CachedBlock};
pub(crate) use checkpoint::Checkpoints;
pub use draft::Draft;
pub use files::{CONVERTED_FILE, File, Folder, MAIN_FILE, MANIFEST};
pub use image::{CONVERTING_MAGIC, bytes_in_image, old_bytes_in_image};
pub use open_files::limit_open_files;
pub use plain_copy::PlainCopy;
pub(crate) use spill::SpillFile;
pub use std_files::{StdFile, StdFolder};
pub use stopped::StoppedStore;
pub use store::Store;
pub(crate) use version::{ReadSource, Version};
pub(crate) use versions::{Pin, Versions};
