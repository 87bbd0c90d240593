//! Tracks which commands each build can read, so that a deployment commits none that would halt a node.
//!
//! Reading order: `entry` (an announcement), `readable`, `admission`, `versions`, `usage`, `format_needed`, and
//! `builds`, which finds the nodes that must not hold up the others.

pub(super) mod admission;
#[expect(clippy::module_inception, reason = "the main type of the folder")]
pub(super) mod builds;
pub(super) mod entry;
pub(super) mod format_needed;
pub(super) mod readable;
pub(super) mod usage;
pub(super) mod versions;
