//! Ships the committed log to the target, about every second.
//!
//! One node ships, under a lock, and passes the lock on when it fails. The target itself says where to continue, so
//! shipping writes nothing to the log. No node keeps its log for that: if unshipped entries are freed, the shipper
//! records a gap and asks for a base.
//!
//! Reading order: `tasks` (the loops), `shipper` (one turn), `coverage` (when a base is due), `delay` (health),
//! `farewell` (a stop).

mod coverage;
mod delay;
mod farewell;
mod shipper;
mod tasks;

pub(crate) use tasks::start;
