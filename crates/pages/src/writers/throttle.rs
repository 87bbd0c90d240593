//! Refuses writes on a slow node while other nodes write to the same database.
//!
//! A slow node would hold the write token for several of its own slow Raft commits, and all other writers would wait
//! for that. The node's health decides whether it is slow. This file adds whether other nodes compete for the token.

use std::time::Duration;

use slimcluster_core::Instant;
use slimcluster_core::health::SqlWrites;

use crate::ledger::Ledger;
use crate::{CommitId, WriterId};

/// Other nodes count as writing for this time after their last commit, or their last place in the token's queue.
const CONTESTED_FOR: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct SlowWriterThrottle {
    /// The writes that the health of this node allows: all, only those without competition, or only essential ones.
    pub writes: SqlWrites,
    /// A write was refused, and the next one would be, too. The node shows this as the health problem `slow_writer`.
    pub has_refused: bool,
    contested_until: Instant,
}

impl SlowWriterThrottle {
    /// Notes whether another process has committed, or wants the write token. `own` is this process. The ledger is the
    /// replicated state, with the last commit (`head`) and the queue for the token.
    pub fn on_ledger(&mut self, now: Instant, own: WriterId, before: &Ledger, after: &Ledger) {
        let CommitId(last_writer, _) = after.head;
        let has_other_committed = after.head != before.head && last_writer != own;
        if has_other_committed || after.queue.iter().any(|writer| *writer != own) {
            self.contested_until = now + CONTESTED_FOR;
        }
    }

    /// Whether this process must refuse new transactions, apart from essential ones such as migrations.
    pub fn applies(&self, now: Instant) -> bool {
        let is_contested = now < self.contested_until;
        self.writes == SqlWrites::Essential || self.writes == SqlWrites::Uncontested && is_contested
    }
}
