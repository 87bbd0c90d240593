//! Ships the committed log to the target, about every second.
//!
//! One node ships, under a lock, and passes the lock on when it fails. The target itself says where to continue, so
//! shipping writes nothing to the log. No node keeps its log for that: if unshipped entries are freed, the shipper
//! records a gap and asks for a base.
//!
//! Reading order: `tasks` (the loops), `shipper` (one turn), `coverage` (when a base is due), `delay` (health),
//! `farewell` (a stop).
//!
//! `shipping/shipper.rs` gets the new entries from `slimcluster/src/committed_log.rs`, and `repository/log.rs` stores
//! them. For a point-in-time restore, `repository/route.rs` finds the *base* (the backup from which the shipped log
//! continues) and the entries after it.

mod coverage;
mod delay;
mod farewell;
mod shipper;
mod tasks;

pub(crate) use tasks::start;
