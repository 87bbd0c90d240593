//! One replicated file with transactions, which all nodes share. `slimcluster-vfs` puts SQLite on top of it.
//!
//! A transaction runs once, on one node. The Raft log carries the bytes that it has changed (physical replication). The
//! file is cut into *blocks* of 4 KiB, whatever the page size of the database is.
//!
//! ```text
//! Connection ─► write lock ─► pending commits ─► Command ─► the log ─► Store, on every node
//!     ▲              ▲                ▲                                  │
//!     │              └──── token ─────┴────────────── Ledger ◄───────────┤
//!     └─────────────────────────────────────── Pin ◄─ Versions ◄─────────┘
//! ```
//!
//! The *ledger* is the replicated record of the last commit and of the queue for the write token. A commit is *pending*
//! until the ledger has accepted or refused it. The *store* keeps the committed blocks of one node, and a reader *pins*
//! one version of them. `writers/mod.rs` tells how a commit survives a failover. `store/mod.rs` describes the stored
//! format, and says which module has which layout.
//!
//! Invariants:
//! 1. Each commit names its predecessor, and the ledger refuses it unless that is the last commit. So the commits form
//!    one chain, whatever the nodes believe about the write token.
//! 2. A reader sees one committed version from its beginning to its end. Nothing waits for a reader.
//! 3. A writer may see pending commits of its own node. Its commit goes through the log even if it has changed nothing,
//!    so it succeeds only if all commits that it has read succeed.
//! 4. A process has only a few commands in flight, and handles their outcomes in the order of sending. Commits that
//!    arrive meanwhile share the next command (group commit).
//!
//! The *host* ([`Host`]) is the code around this crate: `slimcluster-vfs`, or the simulator. It passes in the time, the
//! files and the results of the log. It also runs the steps of the checkpoints. This crate contains no SQLite, and the
//! simulator runs all of it.
//!
//! `sometimes` counts a rare path for the simulator, and `mutant!` plants a bug for mutation testing. Neither changes
//! the behaviour of a normal build.
//!
//! Reading order: `command`, `ledger` (the rules of the log), `block`, `patch`, `connection`, `changes`, `writers`,
//! `pages` (joins them), `store`, `scratch`, `room`.

mod answer;
mod block;
mod changes;
mod command;
mod connection;
mod error;
mod ledger;
mod limits;
mod mutants;
mod os;
mod pages;
mod patch;
mod room;
mod scratch;
mod store;
mod writers;

pub use block::BLOCK_BYTES;
pub use command::{Command, CommitId, Entry, VARIANT, WriterId};
pub use connection::{Connection, Intent, Kind, Mark};
pub use error::PageError;
pub use limits::Limits;
pub use pages::{Figures, Host, Pages};
pub use scratch::{ScratchFolder, ScratchWriter};
pub use slimcluster_core::Instant;
pub use store::{
    BlockCache, CONVERTED_FILE, CONVERTING_MAGIC, CachedBlock, Draft, File, Folder, MAIN_FILE, MANIFEST, PlainCopy,
    StdFile, StdFolder, StoppedStore, Store, bytes_in_image, limit_open_files, old_bytes_in_image,
};
pub use writers::LockTimes;
