//! Reads the keys together with the index of the log entry that they reflect, and keeps revisions increasing after a
//! disaster recovery.
//!
//! A revision is a log index plus a *base*. A recovery or restore can lose the end of the log, so indexes repeat. The
//! command `Rebase` then raises the base, before any key is written or watched (rule 50 in `RULES.md`).

use slimcluster_core::Index;
use slimcluster_core::coordination::{Command, Coordination, Keys, needed_base};
use slimcluster_core::io;

use crate::error::{ReadError, Refused, SubmitError};
use crate::replicated::Replicated;

impl Replicated<Coordination> {
    /// A linearizable read of all keys, with the last log entry that is completely applied to them.
    pub(super) async fn latest_keys(&self) -> Result<(Keys, Index), ReadError> {
        self.rebase().await.map_err(|refused| ReadError::new(refused, self.cluster().shared()))?;
        self.read(|state| self.keys_of(state)).await
    }

    /// The same as a local read, which may be stale.
    pub(super) fn local_keys(&self) -> Result<(Keys, Index), ReadError> {
        self.read_applied(|state| self.keys_of(state))
    }

    fn keys_of(&self, state: &Coordination) -> (Keys, Index) {
        (state.keys().clone(), self.cluster().shared().applied().index)
    }

    /// Waits until the cluster has formed. After a recovery, also until the revisions have their new base (rule 50).
    /// The error type has few variants, so an unknown outcome of `Rebase` is reported as `NoLeader`.
    pub(super) async fn rebase(&self) -> Result<(), io::Refused> {
        let shared = self.cluster().shared();
        let keys = &self.cluster().services().keys;
        // The state machine gets its id from the log, so this waits until the cluster has formed.
        self.attachment.machine_id(shared.deadline()).await?;
        // Two sources for the base: the log, or the cluster's uuid as in release 0.1.2. Both are 0 without a recovery.
        let of_recovery = self.cluster().recovery_base();
        let of_uuid = keys.revision_base();
        if (of_recovery, of_uuid) == (0, 0) {
            return Ok(());
        }
        let present = self.read_applied(|state| state.keys().base()).map_err(|_| io::Refused::Failed)?;
        // A cluster that already has a base in the style of release 0.1.2 keeps that style, because those bases are
        // larger, and revisions must not go back.
        let base = needed_base(present, of_recovery, of_uuid);
        if present >= base {
            return Ok(());
        }
        match Box::pin(self.submit(Command::Rebase { base })).await {
            Ok(_) => Ok(()),
            Err(SubmitError::NotCommitted(Refused::Overloaded)) => Err(io::Refused::Overloaded),
            Err(SubmitError::NotCommitted(Refused::ShuttingDown)) => Err(io::Refused::ShuttingDown),
            Err(SubmitError::NotCommitted(Refused::Failed { .. }) | SubmitError::Halted { .. }) => {
                Err(io::Refused::Failed)
            }
            Err(_) => Err(io::Refused::NoLeader),
        }
    }
}
