//! The contents of the log, and the contract with its storage. Raft and the state machines both build on these.
//!
//! Reading order: [`run`] (entries), [`configuration`] (voters and learners), `quorum`, `proposal` (commands on their
//! way in), [`storage`], [`snapshots`], [`mod@format`] (the versions of stored data), [`recovery`].

pub mod configuration;
pub mod format;
pub(crate) mod proposal;
pub(crate) mod quorum;
pub mod recovery;
pub mod run;
pub mod snapshots;
pub mod storage;
