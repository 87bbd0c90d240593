//! The page store as the machine on disk, with connections that behave like SQLite.
//!
//! The store, the token and the pending commits are those of production. [`super::on_disk`] runs the replica and the
//! transfer of images. The checks see only bytes: each transaction writes its number into the header of the file.
//!
//! Reading order: `parameters`, `model` (all versions of the file), `caller` (one connection), `application` (what the
//! callers share), `program` (the threads of one process), `sender`, `inspection` (the checks of a store), `machine`,
//! `twin`, `folder`.

mod application;
mod caller;
mod folder;
mod inspection;
mod machine;
mod model;
mod parameters;
mod program;
mod sender;
mod twin;

pub use model::Model;
pub use parameters::PageParameters;
pub use program::Program;
