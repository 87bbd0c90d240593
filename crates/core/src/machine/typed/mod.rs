//! A user's state machine, and the wrapper that hides its types from the host.
//!
//! Reading order: `state_machine` (the trait), `typed` (the wrapper), `lock`, `to_apply` (the commands of one call),
//! `fenced` (commands submitted through a hold), `journal` (events).

pub(super) mod fenced;
pub(super) mod journal;
pub(super) mod lock;
pub(super) mod state_machine;
pub(super) mod to_apply;
#[expect(clippy::module_inception, reason = "the main type of the folder")]
pub(super) mod typed;
