//! Submits the claim of an HTTP worker, and decides which of the claimed jobs the worker gets.
//!
//! Usually it gets all of them. With `"trials": true`, an expired claim counts as a crash of the worker, and this file
//! isolates poison jobs, which crash the process that runs them:
//!
//! * A job is *lost* once a claim of it has expired. After a further expiry, it is a *suspect*.
//! * A suspect is the only job of its response. That run is its *trial*.
//! * A suspect and another lost job never run at the same time. This holds across all clients of the queue, because
//!   the queue does not know which of them share a process.
//!
//! A job that must not run now is given back to the queue, without using an attempt. Clients must ask for trials,
//! because a claim can also expire without a crash.

use std::time::Duration;

use slimcluster::SubmitError;
use tokio::sync::oneshot;

use crate::state::{Backlog, Backlogs, Claimed, Command, Ended, Ending, Reply};
use crate::{JobId, Queue, QueueError};

/// If all claimed jobs were given back, the request claims again, because other jobs may be ready. The rounds are
/// limited, because each takes two commits.
const ROUNDS_MAX: usize = 16;
/// Gives a job back for a second, so that the jobs behind it can start.
const POSTPONE: Ending = Ending::Snoozed(Duration::from_secs(1));

/// The jobs of one claim, divided by [`choose`].
#[derive(Default)]
struct ClaimOutcome {
    /// The jobs that the client gets.
    given: Vec<Claimed>,
    /// The commands that end the claims of all other jobs.
    ends: Vec<Command>,
}

/// Claims jobs for a client.
///
/// The claim runs in its own task, which survives a disconnect of the client. That task then gives the jobs back, so
/// they neither wait for the claim to expire nor lose an attempt.
pub(super) async fn take(queue: &Queue<()>, command: Command, trials: bool) -> Result<Vec<Claimed>, QueueError> {
    let queue = queue.clone();
    let (answer, answered) = oneshot::channel();
    tokio::spawn(async move {
        // The claim has succeeded, but the request is gone. `Returned` makes the jobs ready again at once.
        if let Err(Ok(jobs)) = answer.send(claim(&queue, command, trials).await) {
            queue
                .service
                .store
                .submit_all(&queue.name, jobs.iter().map(|job| end(job, Ending::Returned)).collect())
                .await;
        }
    });
    // The task ends without an answer if the runtime shuts down. `NodeStopped` says that the outcome is unknown.
    answered.await.map_err(|_| SubmitError::NodeStopped)?
}

async fn claim(queue: &Queue<()>, command: Command, trials: bool) -> Result<Vec<Claimed>, QueueError> {
    for _ in 0..ROUNDS_MAX {
        let ClaimOutcome { given, ends } = claim_once(queue, command.clone(), trials).await?;
        if ends.is_empty() {
            return Ok(given);
        }
        // A failure is ignored: the claims then expire by themselves.
        queue.service.store.submit_all(&queue.name, ends).await;
        if !given.is_empty() {
            return Ok(given);
        }
    }
    Ok(Vec::new())
}

/// Submits one claim, and reads its jobs from the state. The reply has only ids and tokens, because every node keeps
/// each reply in memory for a while.
async fn claim_once(queue: &Queue<()>, command: Command, trials: bool) -> Result<ClaimOutcome, QueueError> {
    let Reply::Claimed(claims) = queue.submit(command).await? else { return Err(QueueError::NoReply) };
    let mut outcome = None;
    // This node has applied the claim, so a local read sees its jobs. The closure's `true` is not used.
    let read = queue.service.store.read_local(&mut |queues: &dyn Backlogs| {
        outcome = queues.get(&queue.name).map(|queue| choose(queue, &claims, trials));
        true
    });
    match read {
        Ok(_) => Ok(outcome.unwrap_or_default()),
        // The local read fails on a node that has just started. The claim is applied already, so a further failure must
        // be reported as an unknown outcome, not as a read error.
        Err(_) => queue.read(|queue| choose(queue, &claims, trials)).await.map_err(|_| SubmitError::NodeStopped.into()),
    }
}

/// Applies the rules for trials to the claimed jobs, given as ids and claim tokens.
fn choose(queue: &Backlog, claims: &[(JobId, u64)], trials: bool) -> ClaimOutcome {
    // `claimed` leaves out a job whose claim has ended meanwhile.
    let jobs = claims.iter().filter_map(|(id, token)| queue.claimed(*id, *token));
    if !trials {
        return ClaimOutcome { given: jobs.collect(), ends: Vec::new() };
    }
    let mut outcome = ClaimOutcome::default();
    let mut lost_elsewhere = None;
    for job in jobs {
        // `Some` if earlier claims have lost jobs that still run, and `Some(true)` if one of these is a suspect. It is
        // computed at most once, and only if needed.
        // Claim tokens only rise, so the earlier claims are those below the first token of this one.
        let mut lost_elsewhere = || *lost_elsewhere.get_or_insert_with(|| queue.lost_at_clients(claims[0].1).max());
        let ending = if let Some(verdict) = queue.verdict_after_expiry(job.id) {
            // The last claim has expired, and that makes the job a suspect, or dead.
            verdict
        } else if job.was_lost && lost_elsewhere().is_some_and(|has_suspect| has_suspect || job.is_suspect) {
            POSTPONE
        } else if outcome.given.first().is_some_and(|first| first.is_suspect || job.is_suspect) {
            // A suspect must not share a response. This job is ready again at once.
            Ending::Returned
        } else {
            outcome.given.push(job);
            continue;
        };
        outcome.ends.push(end(&job, ending));
    }
    outcome
}

fn end(job: &Claimed, ending: Ending) -> Command {
    Command::End(Ended(job.id, job.token, ending))
}
