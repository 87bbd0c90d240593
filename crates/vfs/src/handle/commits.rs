//! Lets a program wait for the commits of all nodes.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use slimcluster::Cluster;
use slimcluster_pages::{CommitId, PageError};
use tokio::sync::watch;

use crate::replica::Signals;
use crate::{Cause, DatabaseFile, Failure};

/// The commits from [`DatabaseFile::commits`] on. It does not keep the node running.
#[derive(Clone)]
#[non_exhaustive]
pub struct Commits {
    cluster: Cluster,
    /// The id of the last commit that this node has applied.
    head: watch::Receiver<CommitId>,
    signals: Arc<Signals>,
}

impl DatabaseFile {
    /// Begins to watch the commits of all nodes. Call it before the first query, so that no commit falls between the
    /// two.
    pub fn commits(&self) -> Commits {
        // An `unowned` handle does not keep the node running.
        Commits {
            cluster: self.replica.cluster().unowned(),
            head: self.replica.watch_head(),
            signals: Arc::clone(&self.replica.signals),
        }
    }
}

impl Commits {
    /// Waits until this node has a commit that came after the last call. Even [local](DatabaseFile::local) reads see
    /// it then. Several commits may end one wait. Dropping the future loses none.
    ///
    /// A node that is cut off gets no commits, so this call waits until it is back.
    ///
    /// # Errors
    /// The node is stopping, or the database is removed.
    pub async fn changed(&mut self) -> Result<(), Failure> {
        self.check_removal()?;
        tokio::select! {
        biased;
        () = self.cluster.stopping() => Err(Failure::new(Cause::Unavailable, "the node is stopping")),
        Ok(()) = self.head.changed() => self.check_removal(), }
    }

    fn check_removal(&self) -> Result<(), Failure> {
        if self.signals.is_removed.load(Ordering::SeqCst) { Err(Failure::of(PageError::Removed)) } else { Ok(()) }
    }
}

impl fmt::Debug for Commits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Commits").field(&self.signals.name).finish()
    }
}
