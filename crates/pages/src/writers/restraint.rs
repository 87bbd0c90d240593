//! A slow process leaves the token to the others while they want it. It would hold the token for several of its own
//! slow rounds, and all other writers would wait for that.

use std::time::Duration;

use slimcluster_core::Instant;
use slimcluster_core::health::SqlWrites;

use crate::WriterId;
use crate::ledger::Ledger;

/// The others count as writing for this time after their last command.
const CONTESTED_FOR: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Restraint {
    /// From the condition of the node.
    pub writes: SqlWrites,
    /// A write was refused, and the next one would be, too.
    pub has_refused: bool,
    contested_until: Instant,
}

impl Restraint {
    pub fn on_ledger(&mut self, now: Instant, own: WriterId, before: &Ledger, after: &Ledger) {
        let has_other_committed = after.head != before.head && after.head.0 != own;
        if has_other_committed || after.queue.iter().any(|writer| *writer != own) {
            self.contested_until = now + CONTESTED_FOR;
        }
    }

    /// Whether this process must refuse new transactions.
    pub fn applies(&self, now: Instant) -> bool {
        self.writes == SqlWrites::Essential || self.writes == SqlWrites::Uncontested && now < self.contested_until
    }
}
