//! The committed blocks of one node, on disk and in memory. `docs/extend/pages-format.md` describes the files.
//!
//! | File | Contents |
//! |---|---|
//! | `database.sqlite` | the *main file*: the shared file as of the last checkpoint, and nothing else |
//! | `manifest` | the checksums of the main file, and the files that continue it |
//! | `journal-N` | one record for each batch since then |
//! | `blocks-N` | whole blocks: a large commit, or the copy that a checkpoint makes first |
//!
//! A *version* is the main file below some *layers* of newer blocks. A *checkpoint* moves the layers into the main
//! file, in steps on another thread. `store/store.rs` decides when a checkpoint is due, by the sizes in
//! `pages/src/limits.rs`.
//!
//! Invariants:
//! 1. A block of the main file is overwritten only after the manifest names a durable copy of the new one. So a power
//!    loss may leave anything in that block.
//! 2. Each older reader gets its own copy of the old block first.
//! 3. A record names a file of blocks only after these are synced.
//! 4. A start appends to no old journal or manifest. Their ends may be torn, or only in the cache.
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
pub(crate) use spill::Spill;
pub use std_files::{StdFile, StdFolder};
pub use stopped::StoppedStore;
pub use store::Store;
pub(crate) use version::{Source, Version};
pub(crate) use versions::{Pin, Versions};
