//! The host, which applies the committed entries of one node, each command at most once.
//!
//! Reading order: `host`, `replicated` (its own replicated state), `session`, `slice`, `outcome`, `snapshot` (the
//! bytes). `announcements`, `catalog`, `sampling`, `snapshots` and `snapshot_schedule` have its further duties.

mod announcements;
mod catalog;
#[expect(clippy::module_inception, reason = "the main type of the folder")]
pub(super) mod host;
pub(super) mod outcome;
pub(super) mod replicated;
mod sampling;
pub(super) mod session;
pub(super) mod slice;
pub(super) mod snapshot;
mod snapshot_schedule;
mod snapshots;
