//! Raises the format version of the Raft log on demand.
//!
//! An older release cannot read a newer format. So the cluster raises the version only when a feature needs it, and
//! only if all nodes support it. Version 6 has the offset that keeps ids unique after `slimcluster recover`, 7 has
//! secrets, 8 has human-readable MessagePack, and 9 has the compaction of keys.

use std::time::{Duration, Instant};

use slimcluster_core::log::format::FORMAT_CATALOG;
use slimcluster_core::log::format::FORMAT_RAISED;

use crate::driver::Request;
use crate::{Cluster, Refused};

/// The pause between two requests to raise the version.
const ASK_AGAIN: Duration = Duration::from_millis(50);
/// A node that has just joined announces its build within this time.
const ANNOUNCED_WITHIN: Duration = Duration::from_secs(1);

/// # For extensions: the format of the log
impl Cluster {
    /// [`ApplyContext::recovery_base`](crate::ApplyContext::recovery_base) at the last entry that this node applied.
    pub fn recovery_base(&self) -> u64 {
        self.shared().format().era.base
    }

    /// Asks for `version` until the applied log has it. Fails if a node cannot read it, or at the request timeout.
    pub(crate) async fn use_format(&self, version: u32) -> Result<(), Refused> {
        let shared = self.shared();
        let begin = Instant::now();
        loop {
            // A node that has not announced its build yet counts as older. So an older node fails the call only after
            // `ANNOUNCED_WITHIN`.
            let format = shared.format();
            if format.era.raised_to >= version {
                return Ok(());
            } else if !format.older_than(version).is_empty() && begin.elapsed() >= ANNOUNCED_WITHIN {
                return Err(Refused::Unreadable { nodes: shared.names_of(format.older_than(version)) });
            } else if begin.elapsed() >= shared.settings().request_timeout.now() {
                return Err(Refused::NoLeader { reason: self.status().why_no_leader() });
            }
            shared.inbox().push(Request::RaiseFormat(version)).map_err(|_| Refused::ShuttingDown)?;
            tokio::time::sleep(ASK_AGAIN).await;
        }
    }
}

/// [`ApplyContext::has_format_6`](crate::ApplyContext::has_format_6) at the last entry that this node applied.
pub fn has_format_6(cluster: &Cluster) -> bool {
    cluster.shared().format().era.is_raised()
}

/// Raises the log to format 6, unless it has that. This ends the way back to release 0.1.2. Only a state
/// machine that has run on that release needs it, before a command that the release cannot read.
///
/// # Errors
/// [`Refused::Unreadable`] names the nodes with an older build.
pub async fn use_format_6(cluster: &Cluster) -> Result<(), Refused> {
    cluster.use_format(FORMAT_RAISED).await
}

/// The names of the nodes whose builds cannot read format 10, and so are older than release 0.1.9.
pub fn nodes_before_format_10(cluster: &Cluster) -> Vec<String> {
    cluster.shared().names_of(cluster.shared().format().older_than(FORMAT_CATALOG))
}
