//! The database as a state machine on disk. The log decides its stage, alike on all nodes:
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
//! Reading order: `wire` (the commands), `machine`, `local` (its side for other threads), `folder`, `image`.

mod folder;
mod image;
mod local;
#[allow(clippy::module_inception)]
mod machine;
mod wire;

pub(crate) use local::{Local, Stage};
pub(crate) use machine::Machine;
pub(crate) use wire::{Body, CONVERT, Done, ImportStep, Note, PAGES, SQL, Write, variant_of_migration};
