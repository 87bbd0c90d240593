//! The database as an on-disk state machine, which applies the committed log on every node.
//!
//! A command normally carries changed database pages, and goes to the page store. Until a database of release 0.1.2 is
//! converted, `legacy` takes part in each step too.
//!
//! Reading order: `wire` (the commands), `machine`, `page_store` (applies the commits), `local` (the state that other
//! threads read), `folder`.

pub(crate) mod folder;
mod local;
#[allow(clippy::module_inception)]
mod machine;
mod page_store;
mod wire;

pub(crate) use local::{EngineStage, LocalState};
pub(crate) use machine::Machine;
pub(crate) use page_store::PageStore;
pub(crate) use wire::{Body, CONVERT, Done, ImportStep, Note, PAGES, SQL, Write, variant_of_migration};
