//! Format 6 of the log, which has the base of ids after a recovery.

use std::time::{Duration, Instant};

use slimcluster_core::NodeId;
use slimcluster_core::format::Era;

use crate::driver::Request;
use crate::{Cluster, Refused};

const ASK_AGAIN: Duration = Duration::from_millis(50);
/// A node that has just joined announces its build within this time.
const ANNOUNCED_WITHIN: Duration = Duration::from_secs(1);

/// The format of the applied log.
#[derive(Default)]
pub(crate) struct KnownFormat {
    pub era: Era,
    /// The nodes that format 6 would stop.
    pub older: Vec<NodeId>,
}

impl Cluster {
    /// [`ApplyContext::recovery_base`](crate::ApplyContext::recovery_base) at the last entry that this node applied.
    pub fn recovery_base(&self) -> u64 {
        self.shared().format.load().era.base
    }

    /// [`ApplyContext::has_format_6`](crate::ApplyContext::has_format_6) at the last entry that this node applied.
    pub fn has_format_6(&self) -> bool {
        self.shared().format.load().era.is_raised
    }

    /// Raises the log to format 6, unless it has that. This ends the way back to release 0.1.2. Only a state
    /// machine that has run on that release needs it, before a command that the release cannot read.
    ///
    /// # Errors
    /// [`Refused::Unreadable`] names the nodes with an older build.
    pub async fn use_format_6(&self) -> Result<(), Refused> {
        let shared = self.shared();
        let begin = Instant::now();
        loop {
            let format = shared.format.load();
            if format.era.is_raised {
                return Ok(());
            } else if !format.older.is_empty() && begin.elapsed() >= ANNOUNCED_WITHIN {
                return Err(Refused::Unreadable { nodes: shared.names_of(&format.older) });
            } else if begin.elapsed() >= shared.settings.request_timeout.now() {
                return Err(Refused::NoLeader { reason: self.status().why_no_leader() });
            }
            shared.inbox.push(Request::RaiseFormat).map_err(|_| Refused::ShuttingDown)?;
            tokio::time::sleep(ASK_AGAIN).await;
        }
    }
}
