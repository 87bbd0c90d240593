//! [`DatabaseFile::confirm`]: delays the answer to a request until all data that it has read is committed.
//!
//! A writing transaction also reads the *pending* commits of its node, which the log has not decided yet, and which a
//! failover can lose. If the transaction commits, its own commit fails with them. If it rolls back, the program already
//! has its rows and errors, such as a duplicate key of a row that will never exist. Making each transaction wait for
//! the earlier commits would cost a round trip per commit. So only the answer waits.

use crate::base::address::Reads;
use crate::{DatabaseFile, Failure};

impl DatabaseFile {
    /// Runs `work`, and returns its result once everything that its transactions have read is committed. Use it
    /// wherever you act on a transaction that has rolled back: on its duplicate key, or on a balance that was too low.
    ///
    /// All transactions must begin within `work`, so put a `spawn_blocking` into an async block. The end of the call
    /// usually waits for nothing, and otherwise for one round trip between the nodes.
    ///
    /// A handle from [`per_request`](DatabaseFile::per_request) first makes one linearizable read. The queries of
    /// `work` then need no further round trip.
    ///
    /// # Transactions that only read
    /// Two kinds of transactions are treated as writers even if they only read the database, because the node must
    /// predict from the first statement whether a transaction will write. They may then read in-flight commits (those
    /// still being replicated), so confirm even background tasks that only read.
    ///
    /// * The first statement is a query that was followed by a write in all of its recent runs (up to eight) on this
    ///   node, and any confirmed code runs for the same database on this node, even an unrelated request.
    /// * The first statement is an `INSERT`, `UPDATE` or `DELETE` that the node has not seen before, and turns out to
    ///   write only a temporary table.
    ///
    /// # Errors
    /// [`Cause::Unknown`](crate::Cause::Unknown) if this node has meanwhile lost a commit that some transaction had
    /// read, or if the cluster has [failed a statement](DatabaseFile::without_failure_check). The result of `work` may
    /// be false then, and its own commits may have happened. With any other cause, the node could not catch up, and
    /// `work` has not run. A success says nothing about the reads of a transaction whose commit has failed.
    pub async fn confirm<T>(&self, work: impl Future<Output = T>) -> Result<T, Failure> {
        // `run_request` waits for the pending commits. `outage` is set if the cluster has failed a statement meanwhile.
        let (answer, outage) = self.replica.run_request(self.reads, self.replica.watch_outages(work)).await?;
        match outage {
            Some(failure) if self.checks_failures() => Err(failure),
            _ => Ok(answer),
        }
    }

    /// Returns a handle whose [`confirm`](DatabaseFile::confirm), and its layer, leave the errors of statements to the
    /// program. Use it for code that handles them on purpose, for example by a retry or a fallback.
    ///
    /// By default, both give an unknown outcome if the cluster has failed any statement of this database on this node
    /// meanwhile: by a lost majority, a lost leadership, an unknown outcome, or the stop of the node. A handler may
    /// have taken that error for "no row" or "name taken". A handle from [`local`](DatabaseFile::local) never has this
    /// check.
    #[must_use]
    pub fn without_failure_check(&self) -> Self {
        let mut handle = self.clone();
        handle.skips_failure_check = true;
        handle
    }

    /// Whether a statement that has failed in an outage makes the outcome of `confirm` unknown.
    pub(crate) fn checks_failures(&self) -> bool {
        !self.skips_failure_check && self.reads != Reads::Local
    }
}
