//! Brings the commit of a batch to the log. The store reports its success, so only failures are answered here.

use std::sync::Arc;
use std::time::{Duration, Instant};

use slimcluster::disk::OnDisk;
use slimcluster::{Refused, SubmitError};
use slimcluster_pages::{Command, PageError};
use tokio::time::sleep;

use super::call::Call;
use super::queue::refused;
use crate::engine::unknown_outcome;
use crate::machine::Machine;
use crate::sql::limits::Caller as _;

/// A refused commit is sent again for this time. After that, its calls run again.
const REPEAT_FOR: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(50);

/// Asks for the outcome as long as any caller waits.
pub(super) async fn submit(machine: OnDisk<Machine>, command: Command, calls: Vec<Arc<Call>>) -> Result<(), PageError> {
    let mut result = machine.submit_within(REPEAT_FOR, command.into()).await;
    while let Err(unknown @ SubmitError::Unknown { id }) = &result {
        let late = calls.iter().filter(|call| call.is_late(Instant::now()));
        late.for_each(|call| call.answer(Err(unknown.clone().into())));
        if calls.iter().all(|call| call.has_gone()) || machine.cluster().is_stopped() {
            break;
        }
        sleep(PAUSE).await;
        result = machine.resubmit(*id).await;
    }
    result.map(drop).map_err(|error| match error {
        SubmitError::NotCommitted(Refused::Lost) => {
            // Otherwise this handle may have only a part of the hold. The next batch then asks each call's own.
            if machine.fence().is_ok() {
                let fenced = calls.iter().filter(|call| call.hold.is_some());
                fenced.for_each(|call| call.answer(Err(refused(Refused::Lost))));
            }
            PageError::Displaced
        }
        SubmitError::NotCommitted(reason) => PageError::Unavailable(reason.to_string()),
        // The entry is applied, but the ledger may have refused it.
        SubmitError::Reply(reason) => PageError::Unknown(reason),
        error => {
            calls.iter().for_each(|call| call.answer(Err(error.clone().into())));
            PageError::Unknown(error.to_string())
        }
    })
}

/// The store cannot tell the outcome: it has stopped, has no space, or takes the state of another node.
pub(super) fn give_up(machine: &OnDisk<Machine>, calls: &[Arc<Call>]) {
    let error = unknown_outcome(machine);
    calls.iter().for_each(|call| call.answer(Err(error.clone().into())));
}
