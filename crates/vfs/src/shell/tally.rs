//! Counts the rows that a `slimcluster sql` request has changed, for the last line of its answer.
//!
//! Rows count as kept only when their transaction commits, so this follows savepoints and rollbacks.

use serde::Serialize;
use slimcluster_script::Kind;

#[derive(Clone, Copy, Default, Serialize)]
pub(super) struct Rows {
    /// Changed by the statements themselves.
    pub direct: u64,
    /// By triggers, foreign keys and virtual tables.
    pub indirect: u64,
}

#[derive(Default, Serialize)]
pub(super) struct Tally {
    /// The rows of committed transactions.
    pub kept: Rows,
    /// The rows that a `ROLLBACK` of the user has restored.
    undone: Rows,
    /// The rows of the open transaction.
    #[serde(skip)]
    open: Rows,
    /// Each savepoint's name, with the value of `open` at its start.
    #[serde(skip)]
    savepoints: Vec<(String, Rows)>,
}

impl Tally {
    /// A statement has succeeded.
    pub fn note(&mut self, kind: Kind, rows: Rows, is_in_transaction: bool) {
        let find = |name: &str| self.savepoints.iter().rposition(|(known, _)| known == name).unwrap_or(0);
        match kind {
            Kind::Savepoint(name) => self.savepoints.push((name, self.open)),
            Kind::Release(name) => self.savepoints.truncate(find(&name)),
            Kind::RollbackTo(name) => {
                // `ROLLBACK TO` keeps the named savepoint, and returns to the count at its start.
                self.savepoints.truncate(find(&name) + 1);
                self.undo(self.savepoints.last().map(|(_, rows)| *rows).unwrap_or_default());
            }
            Kind::Rollback => self.undo(Rows::default()),
            _ => self.open.add(rows),
        }
        if !is_in_transaction {
            self.kept.add(std::mem::take(&mut self.open));
            self.savepoints.clear();
        }
    }

    /// Rolls the count of the open transaction back to an earlier value.
    fn undo(&mut self, to: Rows) {
        self.undone.add(Rows { direct: self.open.direct - to.direct, indirect: self.open.indirect - to.indirect });
        self.open = to;
    }
}

impl Rows {
    fn add(&mut self, other: Rows) {
        self.direct += other.direct;
        self.indirect += other.indirect;
    }
}
