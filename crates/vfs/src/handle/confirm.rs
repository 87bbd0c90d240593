//! [`DatabaseFile::confirm`]: delays the answer to a request until all data that it has read is committed.
//!
//! Within that call, a writing transaction also reads the *pending* commits of its node, which the log has not decided
//! yet, and which a failover can lose. If the transaction commits, its own commit fails with them. If it rolls back,
//! the program already has its rows and errors, such as a duplicate key of a row that will never exist. So the answer
//! waits. Elsewhere, the transaction itself waits before it reads, which costs a Raft commit for each one.

use crate::base::address::Reads;
use crate::replica::Request;
use crate::{DatabaseFile, Failure};

/// Makes blocking `work` a part of the present request: the SQL middleware's, or that of [`DatabaseFile::confirm`].
///
/// ```no_run
/// # async fn example(connection: rusqlite::Connection) -> Result<(), slimcluster::BoxError> {
/// let work = move || connection.execute("DELETE FROM carts", ());
/// tokio::task::spawn_blocking(slimcluster_vfs::in_request(work)).await??;
/// # Ok(())
/// # }
/// ```
///
/// Use it with rusqlite and diesel. Their statements then share the request's round trip, and their transactions share
/// Raft commits, until `work` returns or the request ends. Without it, the results are just as right, but slower.
pub fn in_request<T>(work: impl FnOnce() -> T) -> impl FnOnce() -> T {
    let request = Request::current();
    move || Request::enter(request, work)
}

impl DatabaseFile {
    /// Runs `work` as one *request*, and returns its result once everything that it has read is committed. Its write
    /// transactions need not wait for each other's commits, so many of them share one Raft commit. They may see a row
    /// that a failover then loses, so act on their results only after their commit, or after this call.
    ///
    /// A handle from [`per_request`](DatabaseFile::per_request) first makes one linearizable read. The queries of
    /// `work` then need no further round trip. The end of the call usually waits for nothing, and otherwise for one
    /// Raft commit.
    ///
    /// A statement belongs to the request if it runs in `work` itself, within [`in_request`], or on a connection that
    /// `work` has acquired from a pool of [`sqlx_pool_options!`](crate::sqlx_pool_options). A spawned task does not.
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
