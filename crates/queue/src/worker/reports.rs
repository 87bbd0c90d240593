//! The commands of a worker. Each one is repeated until the log has it.

use std::time::Duration;

use slimcluster::{Hold, Refused, SubmitError, log};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::sleep;

use super::handle::Setup;
use super::isolation::Permit;
use crate::QueueError;
use crate::limits::AT_ONCE;
use crate::state::{Command, Ended, Reply};

const PAUSE: Duration = Duration::from_millis(50);
/// After errors that an operator must cure.
const LONG_PAUSE: Duration = Duration::from_secs(5);

/// Sends the ends of jobs until the channel is closed. Those that come during one command go together in the next.
pub(super) async fn send_all(setup: &Setup, mut ended: UnboundedReceiver<(Ended, Option<Permit>)>) {
    let mut batch = Vec::new();
    while ended.recv_many(&mut batch, AT_ONCE).await > 0 {
        let (report, _permits): (Vec<Ended>, Vec<Option<Permit>>) = batch.drain(..).unzip();
        submit_until_done(setup, Command::Report(report), None).await;
    }
}

/// Returns `None` if the node stops, or the fence is lost.
pub(super) async fn submit_until_done(setup: &Setup, command: Command, fence: Option<&Hold>) -> Option<Reply> {
    let store = &setup.service.store;
    let queue = &*setup.queue;
    loop {
        match store.submit(queue, command.clone(), fence).await {
            Ok(reply) => return Some(reply),
            Err(QueueError::Submit(
                SubmitError::NodeStopped | SubmitError::NotCommitted(Refused::ShuttingDown | Refused::Lost),
            )) => return None,
            Err(QueueError::Submit(
                SubmitError::Unknown { .. } | SubmitError::NotCommitted(Refused::NoLeader { .. } | Refused::Overloaded),
            )) => sleep(PAUSE).await,
            Err(error) => {
                log!(WARN, node = store.cluster().node_name(), queue, "a worker waits: {error}");
                sleep(LONG_PAUSE).await;
            }
        }
    }
}
