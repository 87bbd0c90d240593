//! Submits one command, and tries again until it has an outcome or the time is up.

use std::time::{Duration, Instant};

use slimcluster_core::node::io::CommandKind;
use tokio::time::sleep;

use crate::error::{Refused, SubmitError};
use crate::{Replicated, StateMachine};

/// The pause between two attempts. It matters only if an attempt fails at once, as under overload.
const PAUSE: Duration = Duration::from_millis(50);
/// A node that cannot read the command may be replaced at any moment. Each attempt until then is an entry of the log.
const PAUSE_OF_A_DEPLOYMENT: Duration = Duration::from_secs(1);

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
    pub async fn submit_within(&self, time: Duration, command: S::Command) -> Result<S::Reply, SubmitError> {
        let began = Instant::now();
        let has_time = |pause| pause_within(time.saturating_sub(began.elapsed()), pause);
        let machine = loop {
            match self.known_id().await {
                Err(refused) if has_time(pause_after(&refused)).await => {}
                machine => break machine?,
            }
        };
        let (kind, bytes) = self.encoded(machine, &command, |kind, bytes| (kind, bytes.clone()))?;
        drop(command);
        let mut result = self.attempt(kind, &bytes).await;
        loop {
            result = match result {
                Err(SubmitError::Unknown { id }) if !self.cluster.is_stopped() && has_time(Some(PAUSE)).await => {
                    self.resubmit(id).await
                }
                Err(SubmitError::NotCommitted(refused)) if has_time(pause_after(&refused)).await => {
                    self.attempt(kind, &bytes).await
                }
                result => return result,
            };
        }
    }

    async fn attempt(&self, kind: CommandKind, bytes: &[u8]) -> Result<S::Reply, SubmitError> {
        let outcome = self.send(kind, &mut bytes.to_vec())?;
        self.reply(outcome.await.or(Err(SubmitError::NodeStopped))?)
    }
}

/// Returns false at once if there is no `pause`, or no time is left.
async fn pause_within(left: Duration, pause: Option<Duration>) -> bool {
    let Some(pause) = pause.filter(|_| !left.is_zero()) else { return false };
    sleep(left.min(pause)).await;
    true
}

/// `None` if waiting does not help.
fn pause_after(refused: &Refused) -> Option<Duration> {
    match refused {
        Refused::NoLeader { .. } | Refused::Overloaded => Some(PAUSE),
        Refused::Unreadable { .. } => Some(PAUSE_OF_A_DEPLOYMENT),
        _ => None,
    }
}
