//! Support for databases of release 0.1.2, which replicated SQL statements instead of database pages.
//!
//! This folder has that *statement engine*, and the online *conversion* to the current *page engine*. The statement
//! engine replays stored commands, applies those that nodes of release 0.1.8 still send, and serves queries. The writes
//! of this node wait for the conversion.
//!
//! The log decides the stage of a database, so it is the same on all nodes. This folder serves the stages before
//! `Pages`:
//!
//! ```text
//! Blank ─ a statement ─► Statements ─ Convert ─► Converting ─ Note::Converted ─► Pages
//!   └──────────────────────── a command of pages ──────────────────────────────────▲
//! ```
//!
//! During the conversion, both engines have a file. Each file stores a *bookmark*: the position of the last log entry
//! that it has applied. Invariants:
//!
//! 1. The names of the files tell the stage, and one atomic step changes them.
//! 2. While both engines are open, one is synced before the other applies a command. So the later of their bookmarks is
//!    that of the whole state, also after a power loss.
//! 3. The file `converting.note` has both bookmarks of that sync. So the later bookmark cannot hide that the other
//!    engine has lost data.
//!
//! The exports below are the whole interface. Reading order: `calls` (writes and queries of the program), `old_engine`
//! (applies the log), `files`, `image`, `statements` (the engine itself), `conversion`.

mod calls;
mod conversion;
mod files;
mod image;
mod old_engine;
mod statements;

pub(crate) use calls::{Shared, discard_unfinished_import, has_changed_to_pages, slow_entry, unfinished_conversion};
pub(crate) use conversion::start_conversion;
pub(crate) use old_engine::OldEngine;
pub(crate) use statements::{begin_query, bookmark, connect};
