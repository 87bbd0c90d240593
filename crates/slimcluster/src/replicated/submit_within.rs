//! `Replicated::submit_within`, which retries a command until it has an outcome or the time is up.
//!
//! A command that was refused is submitted again. A command with an unknown outcome is *resubmitted* under its old id
//! instead, so that it is never applied twice.

use std::time::{Duration, Instant};

use slimcluster_core::{CommandId, MachineId};
use tokio::time::sleep;

use super::attachment::Attachment;
use crate::error::{Refused, SubmitError};
use crate::{Replicated, StateMachine};

/// The pause between two attempts. It matters only if an attempt fails at once, as under overload.
const PAUSE: Duration = Duration::from_millis(50);
/// The pause while some node's build cannot read the command, as in a rolling upgrade. It is longer, because each such
/// attempt adds an entry to the log.
const PAUSE_DURING_UPGRADE: Duration = Duration::from_secs(1);

impl<S: StateMachine> Replicated<S> {
    /// Like [`submit`](Replicated::submit), but does not give up before `time` has passed. It submits the command again
    /// while there is no leader or no room, and [resubmits](Replicated::resubmit) it while its outcome is unknown. The
    /// command is still applied at most once.
    ///
    /// The last attempt begins within `time`, and may take the `request_timeout` more. It is not cut short, because the
    /// caller would then lose the id of the command.
    ///
    /// # Errors
    /// The error of the last attempt. All errors that waiting cannot cure end the call at once.
    ///
    /// # Cancel safety
    /// Dropping the future does not cancel the command, and loses its outcome. A second call submits a second command.
    pub async fn submit_within(&self, time: Duration, command: S::Command) -> Result<S::Reply, SubmitError> {
        let attachment = &self.attachment;
        let retries = Retries::new(time);
        let machine = retries.known_id(attachment).await?;
        // Encode only once. Each attempt sends a copy, because `send` may take the buffer.
        let (kind, bytes) = self.encoded(machine, &command, |kind, bytes| (kind, bytes.clone()))?;
        drop(command);
        let attempt = || async {
            let outcome = attachment.send(kind, &mut bytes.clone())?;
            self.reply(outcome.await.or(Err(SubmitError::NodeStopped))?)
        };
        retries.submit(attachment, attempt, |id| self.resubmit(id)).await
    }
}

/// The retry policy of one call: new attempts may begin until `time` has passed.
pub(crate) struct Retries {
    began: Instant,
    time: Duration,
}

impl Retries {
    pub fn new(time: Duration) -> Self {
        Retries { began: Instant::now(), time }
    }

    /// Waits for the id that the log assigns to the state machine, with retries. `Attachment` is the untyped part of
    /// its handle.
    pub async fn known_id(&self, attachment: &Attachment) -> Result<MachineId, Refused> {
        loop {
            match attachment.known_id().await {
                // The guard sleeps, and is true only if another attempt should follow.
                Err(refused) if self.pause(pause_after(&refused)).await => {}
                machine => return machine,
            }
        }
    }

    /// Calls `attempt` again after a refusal that may pass, and `resubmit` after an unknown outcome.
    pub async fn submit<T, A: Future<Output = Result<T, SubmitError>>, R: Future<Output = Result<T, SubmitError>>>(
        &self,
        attachment: &Attachment,
        attempt: impl Fn() -> A,
        resubmit: impl Fn(CommandId) -> R,
    ) -> Result<T, SubmitError> {
        let mut result = attempt().await;
        loop {
            result = match result {
                Err(SubmitError::Unknown { id })
                    if !attachment.cluster.is_stopped() && self.pause(Some(PAUSE)).await =>
                {
                    resubmit(id).await
                }
                Err(SubmitError::NotCommitted(refused)) if self.pause(pause_after(&refused)).await => attempt().await,
                result => return result,
            };
        }
    }

    /// Sleeps before the next attempt, and returns true. Returns false at once if there is no `pause`, or no time is
    /// left.
    async fn pause(&self, pause: Option<Duration>) -> bool {
        let left = self.time.saturating_sub(self.began.elapsed());
        let Some(pause) = pause else { return false };
        if left.is_zero() {
            return false;
        }
        sleep(left.min(pause)).await;
        true
    }
}

/// `None` if waiting does not help.
fn pause_after(refused: &Refused) -> Option<Duration> {
    match refused {
        Refused::NoLeader { .. } | Refused::Overloaded | Refused::StateUnusable { .. } => Some(PAUSE),
        Refused::Unreadable { .. } => Some(PAUSE_DURING_UPGRADE),
        _ => None,
    }
}
