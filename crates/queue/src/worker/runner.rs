//! The main loop of a worker. A [`JobRunner`] lasts as long as the worker holds one lock, and has four phases:
//!
//! 1. It offers its slots to the queue, and starts each job that is assigned to it.
//! 2. When the worker is stopped or loses its lock, it withdraws the slots, and gives new assignments back.
//! 3. The running jobs get a grace period. After it, their handlers are cancelled.
//! 4. It reports the last results, and leaves the queue. Only then is the lock released.
//!
//! The runner also withdraws its slots while a trial *closes* the node, so that a suspected poison job runs alone
//! (`isolation.rs`).

use std::collections::{BTreeSet, HashMap};
use std::future::pending;
use std::hash::{BuildHasher as _, RandomState};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use slimcluster::{Cluster, Guard, Hold, HoldPart, log};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::task::{self, JoinSet};
use tokio::time::{sleep, timeout};
use tracing::level_filters::LevelFilter;
use tracing::{Instrument as _, Span, debug_span};

use super::handle::WorkerContext;
use super::isolation::{CLOSED_MAX, Permit};
use super::reports::{self, submit_until_done};
use super::{attempt, interruptions};
use crate::JobId;
use crate::limits::WORKERS_MAX;
use crate::state::{Backlogs, Claimed, Command, Ended, Ending, Offer, Reply, WorkerId};

/// The pause after a request that the cluster has refused.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// The grace period for running jobs after the hold is lost. A stopping node waits 3 s for its locks, and the rest of
/// that time is for the last reports.
const GRACE_AFTER_LOSS: Duration = Duration::from_secs(2);
/// The time for the last reports. A worker without a majority cannot send them, and the rescuer then frees its jobs.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause of a worker whose offer the queue has refused.
const REFUSED_PAUSE: Duration = Duration::from_secs(10);

/// Runs one [`JobRunner`] after another, until the worker or its node is stopped.
pub(super) async fn run_all(context: Arc<WorkerContext>) {
    loop {
        let (id, guard) = tokio::select! {
            biased;
            () = context.stop_begins() => return,
            begun = context.take_lock() => begun,
        };
        JobRunner { context: &context, id, hold: &guard }.run().await;
    }
}

impl WorkerContext {
    pub(super) fn cluster(&self) -> &Cluster {
        self.service.store.cluster()
    }

    /// Chooses a new worker id, and acquires its lock. It first waits until the queue exists: an earlier command would
    /// prevent a rollback to a build without queues.
    async fn take_lock(&self) -> (WorkerId, Guard) {
        loop {
            // Each `RandomState` has new random keys, so this is a random number.
            let id = WorkerId(RandomState::new().hash_one(self.cluster().node_id()));
            if self.service.store.wait_for(&mut |queues: &dyn Backlogs| queues.get(&self.queue).is_some()).await.is_ok()
                && let Ok(guard) = self.cluster().lock(id.lock()).acquire().await
            {
                return (id, guard);
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Completes when the worker or its node is told to stop.
    async fn stop_begins(&self) {
        tokio::select! {
            _ = self.stop_requested() => {}
            () = self.shutdown.requested() => {}
        }
    }

    /// Waits for `Worker::stop`, and returns its grace period. If the handle was dropped, it never completes.
    async fn stop_requested(&self) -> Duration {
        let time = self.stop.clone().wait_for(Option::is_some).await.ok().and_then(|time| *time);
        match time {
            Some(time) => time,
            None => pending().await,
        }
    }
}

struct JobRunner<'a> {
    context: &'a Arc<WorkerContext>,
    id: WorkerId,
    hold: &'a Hold,
}

/// A change that the state machine has made to this worker's jobs.
enum Assignment {
    Given(Claimed),
    /// The handler with this claim token must be cancelled.
    Cancelled(u64),
}

/// The running attempts. The number of slots bounds them, and so bounds the runner's unbounded channels, too.
#[derive(Default)]
struct Running {
    /// The permit keeps a suspected job apart from others (`isolation.rs`), so it lives until the ending is reported.
    tasks: JoinSet<(Ending, Option<Permit>)>,
    jobs: HashMap<task::Id, Started>,
    /// The hold of each attempt, by claim token. Dropping one cancels its handler.
    holds: HashMap<u64, HoldPart>,
}

/// The attempt that a task runs.
struct Started {
    id: JobId,
    token: u64,
    /// The job is dead if this attempt fails.
    is_last_attempt: bool,
    /// The job is dead if this worker cannot read its payload.
    is_last_offer: bool,
    span: Span,
}

impl JobRunner<'_> {
    /// Returns only when no handler runs any more, so the caller may then release the lock.
    async fn run(self) {
        let (report, ended) = unbounded_channel();
        // This sends the results while jobs run, and `Leave` after the last one. No hold fences `Leave` (`None`), so
        // that it also works after the lock is lost.
        let mut leaving = pin!(async {
            reports::send_all(self.context, ended).await;
            submit_until_done(self.context, Command::Leave(self.id), None).await;
        });
        // `leaving` cannot end first, because `run_jobs` has the sender.
        tokio::select! {
            biased;
            interrupted = self.run_jobs(report) => {
                let reporting = interruptions::report(self.context, &interrupted);
                let _ = timeout(LEAVE_TIMEOUT, async { tokio::join!(leaving, reporting) }).await;
            }
            () = &mut leaving => {}
        }
    }

    /// Runs jobs until the runner takes no more, and all handlers have ended. Returns those that were interrupted.
    async fn run_jobs(&self, report: UnboundedSender<(Ended, Option<Permit>)>) -> Vec<JobId> {
        let (assignment_sender, mut assignments) = unbounded_channel();
        let mut running = Running::default();
        let mut watching = pin!(self.watch(assignment_sender));
        let mut offering = pin!(self.offer_while_open());
        let mut ending_begins = pin!(self.end_begins());
        let mut grace_ends = pin!(self.grace_period_ends());
        let mut takes_jobs = true;
        // `offering` completes only if the queue refuses this worker. The flags keep completed futures from being
        // polled again.
        let mut is_refused = false;
        let mut is_grace_over = false;
        let mut interrupted = Vec::new();
        while takes_jobs || !running.tasks.is_empty() {
            tokio::select! {
                biased;
                Some(ended) = running.tasks.join_next_with_id() => {
                    let (task, (ending, permit)) =
                        ended.unwrap_or_else(|error| (error.id(), (attempt::ending_of_failed_task(error), None)));
                    if let Some(job) = running.jobs.remove(&task) {
                        running.holds.remove(&job.token);
                        // While the worker goes on, only an operator or a trial makes it return a job.
                        if ending == Ending::Returned && (is_grace_over || !self.hold.is_held()) {
                            interrupted.push(job.id);
                        }
                        self.log_failure(&job, &ending);
                        // The receiver lives as long as this function runs.
                        let _ = report.send((Ended(job.id, job.token, ending.shortened()), permit));
                    }
                }
                Some(assignment) = assignments.recv() => match assignment {
                    Assignment::Given(job) if takes_jobs => self.start(&mut running, job),
                    // The runner is ending, which may take long. Give the job back at once.
                    Assignment::Given(job) => drop(report.send((Ended(job.id, job.token, Ending::Returned), None))),
                    Assignment::Cancelled(token) => drop(running.holds.remove(&token)),
                },
                // This never completes, and is polled only to do its work.
                () = &mut watching => {}
                () = &mut ending_begins, if takes_jobs => takes_jobs = false,
                () = &mut offering, if !is_refused => (takes_jobs, is_refused) = (false, true),
                () = &mut grace_ends, if !takes_jobs && !is_grace_over => {
                    is_grace_over = true;
                    // Without their holds, the remaining handlers are cancelled, and their jobs go back to the queue.
                    running.holds.clear();
                }
            }
        }
        interrupted
    }

    fn start(&self, running: &mut Running, job: Claimed) {
        let Claimed { id, token, attempt, attempts, is_last_offer, .. } = job;
        // The span never has the payload, because that may be personal data.
        // A subscriber may write a line for each span on this thread, so only one that asks for `debug` gets it.
        // Without a subscriber, `tracing` would pass each span to the program's `log` logger as a line.
        let span = if LevelFilter::current() >= LevelFilter::DEBUG {
            debug_span!("job", queue = &*self.context.queue, id = u64::from(id), attempt, key = job.content.key())
        } else {
            Span::none()
        };
        // The attempt gets its own hold, with the claim token as its fencing token. It is lost with the worker's lock,
        // or when this value is dropped.
        let hold = self.hold.part(job.token);
        let run = attempt::run(Arc::clone(self.context), self.id, job, hold.clone());
        let task = running.tasks.spawn(run.instrument(span.clone()));
        running
            .jobs
            .insert(task.id(), Started { id, token, is_last_attempt: attempt >= attempts, is_last_offer, span });
        running.holds.insert(token, hold);
    }

    /// Watches the state, and sends each new assignment and cancellation once. Never returns.
    async fn watch(&self, assignment_sender: UnboundedSender<Assignment>) {
        // The highest claim token that was sent. Tokens only rise, so `given_to` returns only the new assignments.
        let mut seen = 0;
        let mut cancelled = BTreeSet::new();
        // The closure returns false, so `wait_for` calls it again after each change of the state.
        let mut visit = |queues: &dyn Backlogs| {
            let Some(queue) = queues.get(&self.context.queue) else { return false };
            for job in queue.given_to(self.id, seen) {
                seen = job.token;
                let _ = assignment_sender.send(Assignment::Given(job));
            }
            let before = std::mem::replace(&mut cancelled, queue.cancelled_tokens(self.id).collect());
            cancelled.difference(&before).for_each(|token| drop(assignment_sender.send(Assignment::Cancelled(*token))));
            false
        };
        loop {
            let _ = self.context.service.store.wait_for(&mut visit).await;
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Completes when this runner must stop taking jobs.
    async fn end_begins(&self) {
        tokio::select! {
            () = self.context.stop_begins() => {}
            () = self.hold.lost() => {}
        }
    }

    /// Offers the slots, and withdraws them during each trial and when the runner ends. Returns only if the queue
    /// refuses this worker.
    async fn offer_while_open(&self) {
        let isolation = &self.context.isolation;
        loop {
            // This waits while a trial has closed the node. No trial begins while the guard exists.
            let _open = isolation.keep_open().await;
            let offering = async {
                tokio::select! {
                    biased;
                    () = self.end_begins() => {}
                    () = self.offer_slots() => return,
                }
                // The runner is ending. Do not return, because the caller would take that for a refusal.
                self.withdraw_slots().await;
                pending().await
            };
            // Offer until a trial closes the node.
            let trial_worker = tokio::select! {
                () = offering => return,
                trial_worker = isolation.next_closer(None) => trial_worker,
            };
            // A trial waits for the guard `_open`. Keep it until our jobs have ended, the trial is given up (its worker
            // changes), or the time is over. If the trial is our own, its job stays assigned, so one job may be left.
            tokio::select! {
                _ = self.hold.sleep(CLOSED_MAX) => {}
                _ = isolation.next_closer(trial_worker) => {}
                () = self.let_jobs_end(usize::from(trial_worker == Some(self.id))) => {}
            }
        }
    }

    /// Withdraws the slots, and waits until the state shows at most `left` jobs for this worker.
    async fn let_jobs_end(&self, left: usize) {
        self.withdraw_slots().await;
        // All claim tokens are above 0, so this goes through all jobs of the worker. `nth(left)` exists only if there
        // are more than `left`.
        let mut have_ended = |queues: &dyn Backlogs| {
            queues.get(&self.context.queue).is_none_or(|queue| queue.given_to(self.id, 0).nth(left).is_none())
        };
        while self.context.service.store.wait_for(&mut have_ended).await.is_err() {
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Offers the slots, and repeats that when the node's health changes. Returns only if the queue refuses this
    /// worker.
    async fn offer_slots(&self) {
        let cluster = self.context.cluster();
        let slots = self.context.work.slots;
        let mut status = cluster.watch_status();
        // On a node that should take no jobs, such as a drained one, the worker stays as a reserve. It then gets jobs
        // only if the queue has no other worker.
        let mut takes_jobs = status.current().condition.takes_jobs();
        if self.offer(slots, !takes_jobs).await == Some(Reply::Conflict) {
            log!(
                WARN,
                node = cluster.node_name(),
                queue = &*self.context.queue,
                "a worker waits: the queue has {WORKERS_MAX} workers already, or was just removed; it tries again in \
                 {REFUSED_PAUSE:?}, so if this repeats, run fewer workers with more slots"
            );
            // The runner then ends, and `run_all` starts another one with a new id.
            return sleep(REFUSED_PAUSE).await;
        }
        while status.wait_for(|status| status.condition.takes_jobs() != takes_jobs).await.is_some() {
            takes_jobs = !takes_jobs;
            self.offer(slots, !takes_jobs).await;
        }
        pending().await
    }

    async fn withdraw_slots(&self) {
        // Without slots, it does not matter whether the worker is a reserve.
        self.offer(0, false).await;
    }

    /// Registers this worker with its slots. A reserve gets jobs only if no other worker has slots.
    ///
    /// The command is fenced by the worker's lock. Otherwise a delayed offer could bring back a retired worker.
    async fn offer(&self, slots: u32, is_reserve: bool) -> Option<Reply> {
        let node = self.context.cluster().node_name().to_owned();
        let back_off = self.context.work.back_off;
        submit_until_done(
            self.context,
            Command::Offer(self.id, Offer { node, slots, is_reserve, back_off }),
            Some(self.hold),
        )
        .await
    }

    /// Completes when the grace period for the running jobs is over.
    async fn grace_period_ends(&self) {
        tokio::select! {
            () = async { sleep(self.context.stop_requested().await).await } => {}
            () = async { self.hold.lost().await; sleep(GRACE_AFTER_LOSS).await } => {}
        }
    }

    fn log_failure(&self, job: &Started, ending: &Ending) {
        let (error, is_dead) = match ending {
            Ending::Failed(error, _) => (error, job.is_last_attempt),
            Ending::Unreadable(error) => (error, job.is_last_offer),
            Ending::GaveUp(error) => (error, true),
            Ending::Finished | Ending::Snoozed(_) | Ending::Returned => return,
        };
        let node = self.context.cluster().node_name();
        let queue = &*self.context.queue;
        let id = job.id;
        let _entered = job.span.enter();
        if is_dead {
            log!(ERROR, node, queue, "job {id} is dead, and runs again only if you retry it: {error:?}");
        } else {
            log!(WARN, node, queue, "job {id} has not finished, and will be retried: {error:?}");
        }
    }
}
