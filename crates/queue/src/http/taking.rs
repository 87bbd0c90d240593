//! Takes jobs for a client, and keeps a suspect apart from the other jobs that were lost before.
//!
//! The queue does not know which clients share a process. So a trial concerns all clients of its queue. A client
//! must ask for trials, because a claim also expires without a crash.

use std::time::Duration;

use slimcluster::SubmitError;
use tokio::sync::oneshot;

use crate::state::{Backlog, Backlogs, Claimed, Command, Ended, Ending, Reply};
use crate::{JobId, Queue, QueueError};

/// A request claims again if all its jobs went back, because others may be ready. Each round takes two commits.
const ROUNDS_MAX: usize = 16;
/// The pause lets the jobs behind this one start.
const LATER: Ending = Ending::Snoozed(Duration::from_secs(1));

/// The jobs of one claim.
#[derive(Default)]
struct Taken {
    given: Vec<Claimed>,
    ends: Vec<Command>,
}

/// Claims jobs. If the client goes away meanwhile, they are returned, and lose neither time nor an attempt.
pub(super) async fn take(queue: &Queue<()>, command: Command, trials: bool) -> Result<Vec<Claimed>, QueueError> {
    let queue = queue.clone();
    let (answer, answered) = oneshot::channel();
    tokio::spawn(async move {
        if let Err(Ok(jobs)) = answer.send(claim(&queue, command, trials).await) {
            queue
                .service
                .store
                .submit_all(&queue.name, jobs.iter().map(|job| end(job, Ending::Returned)).collect())
                .await;
        }
    });
    answered.await.map_err(|_| SubmitError::NodeStopped)?
}

async fn claim(queue: &Queue<()>, command: Command, trials: bool) -> Result<Vec<Claimed>, QueueError> {
    for _ in 0..ROUNDS_MAX {
        let Taken { given, ends } = claim_once(queue, command.clone(), trials).await?;
        if ends.is_empty() {
            return Ok(given);
        }
        // If this fails, the claims expire.
        queue.service.store.submit_all(&queue.name, ends).await;
        if !given.is_empty() {
            return Ok(given);
        }
    }
    Ok(Vec::new())
}

/// The reply has no payloads, because every node keeps each reply for a while.
async fn claim_once(queue: &Queue<()>, command: Command, trials: bool) -> Result<Taken, QueueError> {
    let Reply::Claimed(claims) = queue.submit(command).await? else { return Err(QueueError::NoReply) };
    let mut taken = None;
    let read = queue.service.store.read_local(&mut |queues: &dyn Backlogs| {
        taken = queues.get(&queue.name).map(|queue| choose(queue, &claims, trials));
        true
    });
    match read {
        Ok(_) => Ok(taken.unwrap_or_default()),
        // This node has just started. The claim is applied, so a failure here must not say otherwise.
        Err(_) => queue.read(|queue| choose(queue, &claims, trials)).await.map_err(|_| SubmitError::NodeStopped.into()),
    }
}

fn choose(queue: &Backlog, claims: &[(JobId, u64)], trials: bool) -> Taken {
    let jobs = claims.iter().filter_map(|(id, token)| queue.claimed(*id, *token));
    if !trials {
        return Taken { given: jobs.collect(), ends: Vec::new() };
    }
    let mut taken = Taken::default();
    let mut elsewhere = None;
    for job in jobs {
        // `Some` if clients run lost jobs, and `Some(true)` if one of these is a suspect.
        let mut elsewhere = || *elsewhere.get_or_insert_with(|| queue.lost_at_clients(claims[0].1).max());
        let ending = if let Some(verdict) = queue.verdict_after_expiry(job.id) {
            verdict
        } else if job.was_lost && elsewhere().is_some_and(|has_suspect| has_suspect || job.is_suspect) {
            LATER
        } else if taken.given.first().is_some_and(|first| first.is_suspect || job.is_suspect) {
            Ending::Returned
        } else {
            taken.given.push(job);
            continue;
        };
        taken.ends.push(end(&job, ending));
    }
    taken
}

fn end(job: &Claimed, ending: Ending) -> Command {
    Command::End(Ended(job.id, job.token, ending))
}
