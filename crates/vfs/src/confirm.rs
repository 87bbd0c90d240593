//! Holds an answer until the commits that it may rest on are decided.
//!
//! A writer reads the commits of its node that are still on their way. If it commits too, the log checks that. If it
//! rolls back, the program has its rows and its errors before anything can object. Letting each transaction wait
//! would give each commit a round of its own, so the answer waits instead.

use crate::{DatabaseFile, Failure};

impl DatabaseFile {
    /// Runs `work`, and returns its result once everything that its transactions have read is committed. Use it
    /// wherever you act on a transaction that has rolled back: on its duplicate key, or on a balance that was too low.
    ///
    /// All transactions must begin within `work`, so put a `spawn_blocking` into an async block. The end of the call
    /// usually waits for nothing, and otherwise for one round between the nodes.
    ///
    /// A handle from [`per_request`](DatabaseFile::per_request) first catches up with the cluster. The queries of
    /// `work` then need no further round.
    ///
    /// # Errors
    /// [`Cause::Unknown`](crate::Cause::Unknown) if this node has meanwhile lost a commit that some transaction had
    /// read. The result of `work` may be false then, and its own commits may have happened. With any other cause, the
    /// node could not catch up, and `work` has not run.
    pub async fn confirm<T>(&self, work: impl Future<Output = T>) -> Result<T, Failure> {
        self.replica.run_request(self.reads, work).await
    }
}
