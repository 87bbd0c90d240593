//! A group is one Raft log on one node, with everything that goes into the log or comes out of it.
//!
//! The node lends the group a `Context`, and the group never calls the node. If the node must act, a method returns a
//! value that says so. The parts of the group are values, too. They share the [`state::State`], as the roles of Raft
//! share theirs.
//!
//! ```text
//!  submit, locks ──► commands ──── runs ────►┌──────┐──── committed runs ────► state machine host
//!  read ───────────► reads ─────── rounds ──►│ raft │◄─── what may be freed ── snapshots
//!  change, leave ──► configuration ─────────►└──────┘◄─── resignation ──────── leadership
//! ```
//!
//! Reading order: `state`, `group` (dispatch), `commands`, `reads`, `questions`, `snapshots`, `configuration`,
//! `leadership`, `odd_nodes`, `readiness` (whether this node can work).
//!
//! Deliberately absent: a map of groups. The formats name the group, but a node hosts only one.

mod commands;
mod configuration;
#[expect(clippy::module_inception, reason = "the group itself, named as the chapter is")]
mod group;
mod leadership;
mod odd_nodes;
mod questions;
mod readiness;
mod reads;
mod snapshots;
mod state;

pub(crate) use configuration::Departure;
pub(crate) use group::{Group, GroupEvent};
