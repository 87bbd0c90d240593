//! Everything that only a database of release 0.1.2 needs. The way of a write on pages has no step here.
//!
//! The log decides the stage of a database, alike on all nodes. This folder serves the stages before `Pages`:
//!
//! ```text
//! Blank ─ a statement ─► Statements ─ Convert ─► Converting ─ Note::Converted ─► Pages
//!   └──────────────────────── a command of pages ──────────────────────────────────▲
//! ```
//!
//! Invariants:
//! 1. The names of the files tell the stage, and one atomic step changes them.
//! 2. While both engines are open, one is synced before the other applies a command. So the later of their bookmarks
//!    is that of the whole state, also after a power loss.
//! 3. A note has the bookmarks of that sync. So the later one cannot hide that the other engine has lost a file.
//!
//! The exports below are the whole interface. Reading order: `calls` (the side of the program), `old_engine` (that of
//! the log), `files`, `image`, `statements` (the engine itself), `conversion`.

mod calls;
mod conversion;
mod files;
mod image;
mod old_engine;
mod statements;

pub(crate) use calls::{Shared, has_changed_to_pages, slow_entry, write};
pub(crate) use conversion::Conversion;
pub(crate) use old_engine::OldEngine;
pub(crate) use statements::{IMPORT_RUNS, begin_query, bookmark, connect};
