//! Lets a program wait for the commits of all nodes.

use slimcluster::Cluster;
use slimcluster_pages::CommitId;
use tokio::sync::watch;

use crate::{Cause, DatabaseFile, Failure};

/// The commits from [`DatabaseFile::commits`] on. It does not keep the node running.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Commits {
    cluster: Cluster,
    /// The id of the last commit that this node has applied.
    head: watch::Receiver<CommitId>,
}

impl DatabaseFile {
    /// Begins to watch the commits of all nodes. Call it before the first query, so that no commit falls between the
    /// two.
    pub fn commits(&self) -> Commits {
        // An `unowned` handle does not keep the node running.
        Commits { cluster: self.replica.cluster().unowned(), head: self.replica.watch_head() }
    }
}

impl Commits {
    /// Waits until this node has a commit that came after the last call. Even [local](DatabaseFile::local) reads see
    /// it then. Several commits may end one wait. Dropping the future loses none.
    ///
    /// A node that is cut off gets no commits, so this call waits until it is back.
    ///
    /// # Errors
    /// The node is stopping.
    pub async fn changed(&mut self) -> Result<(), Failure> {
        tokio::select! {
            biased;
            () = self.cluster.stopping() => Err(Failure::new(Cause::Unavailable, "the node is stopping")),
            Ok(()) = self.head.changed() => Ok(()),
        }
    }
}
