//! Makes the backups of a running cluster.
//!
//! The schedule on the leader only notes in a key that a backup is due. Then each node asks for a lock, the leader
//! last, and the holder makes the backup. So a new leader interrupts nothing, and another node follows one that fails.
//!
//! Reading order: `progress` (the keys), `tasks` (the loops), `attempt` (one backup).

mod attempt;
mod progress;
mod tasks;

pub(crate) use tasks::start;
