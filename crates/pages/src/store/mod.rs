//! The storage engine: the committed blocks of one node. `docs/extend/pages-format.md` describes the files.
//!
//! The idea is a redo journal with checkpoints, and multi-version reads (MVCC). The store applies the commands of the
//! Raft log in *batches*. Each batch appends one record to the journal, and makes a new *version*: the main file below
//! some *layers* of newer blocks. A reader pins one version. A *checkpoint* moves the layers into the main file, in
//! steps on another thread. `store/store.rs` decides when one is due, by the sizes in `pages/src/limits.rs`.
//!
//! | File | Contents |
//! |---|---|
//! | `database.sqlite` | the *main file*: the replicated file as of the last checkpoint, and nothing else |
//! | `manifest` | the checksums of the main file, and the files that continue it |
//! | `journal-N` | one record for each batch since then |
//! | `blocks-N` | whole blocks: a large commit, or the copy that a checkpoint makes first (a doublewrite buffer) |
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
//! # Invariants
//!
//! 1. A block of the main file is overwritten only after the manifest names a durable copy of the new one. So a power
//!    loss may leave anything in that block.
//! 2. Each older reader gets its own copy of the old block first. So a checkpoint never waits for a reader to end.
//! 3. A record names a file of blocks only after these are synced. So no replay finds a record without its data.
//! 4. A start appends to no old journal or manifest. Their ends may be torn, or only in the kernel's page cache.
//!
//! # Threads and locks
//!
//! One thread owns the `Store`, and applies the batches. Any thread may take a step of a checkpoint, and holds the
//! mutex of `Checkpoints` during it. The step may then lock the list in `Versions`, or one reader. A reader holds its
//! own mutex during each read of a block, and takes the mutexes of the cache and of the checksums inside it.
//!
//! `sometimes` counts a rare path for the simulator, and `mutant!` plants a bug for mutation testing. Neither changes
//! the behaviour of a normal build.
//!
//! Reading order: `files`, `version`, `block_file`, `versions` (the readers), `cache`, `spill`, `store`, `draft`,
//! `journal`, `checkpoint`, `manifest`, `records`, `scrub`, `image`, `std_files`. Only tools use `stopped` and
//! `plain_copy`.

mod block_file;
mod cache;
mod checkpoint;
mod draft;
mod files;
mod image;
mod journal;
mod manifest;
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
pub use plain_copy::PlainCopy;
pub(crate) use spill::SpillFile;
pub use std_files::{StdFile, StdFolder};
pub use stopped::StoppedStore;
pub use store::Store;
pub(crate) use version::{ReadSource, Version};
pub(crate) use versions::{Pin, Versions};
