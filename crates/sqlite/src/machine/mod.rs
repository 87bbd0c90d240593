//! The database as a state machine on disk. Until it has pages, `legacy` takes a part in each step.
//!
//! Reading order: `wire` (the commands), `machine`, `page_store` (applies the commits), `local` (its side for other
//! threads), `folder`.

pub(crate) mod folder;
mod local;
#[allow(clippy::module_inception)]
mod machine;
mod page_store;
mod wire;

pub(crate) use local::{Local, Stage};
pub(crate) use machine::Machine;
pub(crate) use page_store::PageStore;
pub(crate) use wire::{Body, CONVERT, Done, ImportStep, Note, PAGES, SQL, Write, variant_of_migration};
