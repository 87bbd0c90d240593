//! The life of a worker under one lock: it offers its slots, runs jobs, lets them end, and leaves.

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

use super::attempt;
use super::handle::Setup;
use super::isolation::{CLOSED_MAX, Permit};
use super::reports::{self, submit_until_done};
use crate::JobId;
use crate::limits::WORKERS_MAX;
use crate::state::{Backlogs, Claimed, Command, Ended, Ending, Offer, Reply, WorkerId};

/// The pause after a request that the cluster has refused.
const PAUSE: Duration = Duration::from_millis(250);
/// A stopping node waits 3 s for its locks. The rest of that time is for the last reports.
const JOBS_END_WITHIN: Duration = Duration::from_secs(2);
/// A worker that is cut off cannot leave in order. The rescuer then frees its jobs.
const LEAVES_WITHIN: Duration = Duration::from_secs(5);
/// The pause of a worker for which the queue has no room.
const NO_ROOM: Duration = Duration::from_secs(10);

/// Works until the worker or its node is stopped.
pub(super) async fn run_all(setup: Arc<Setup>) {
    loop {
        let (id, guard) = tokio::select! {
            biased;
            () = setup.stop_begins() => return,
            begun = setup.take_lock() => begun,
        };
        JobRunner { setup: &setup, id, hold: &guard }.run().await;
    }
}

impl Setup {
    fn cluster(&self) -> &Cluster {
        self.service.store.cluster()
    }

    /// A worker writes nothing before its queue exists, so that a deployment can still go back.
    async fn take_lock(&self) -> (WorkerId, Guard) {
        loop {
            let id = WorkerId(RandomState::new().hash_one(self.cluster().node_id()));
            if self.service.store.wait_for(&mut |queues: &dyn Backlogs| queues.get(&self.queue).is_some()).await.is_ok()
                && let Ok(guard) = self.cluster().lock(id.lock()).acquire().await
            {
                return (id, guard);
            }
            sleep(PAUSE).await;
        }
    }

    async fn stop_begins(&self) {
        tokio::select! {
            _ = self.stop_is_wanted() => {}
            () = self.cluster().stopping() => {}
        }
    }

    /// Waits for `Worker::stop`, and returns its time.
    async fn stop_is_wanted(&self) -> Duration {
        let time = self.stop.clone().wait_for(Option::is_some).await.ok().and_then(|time| *time);
        match time {
            Some(time) => time,
            None => pending().await,
        }
    }
}

struct JobRunner<'a> {
    setup: &'a Arc<Setup>,
    id: WorkerId,
    hold: &'a Hold,
}

enum Assignment {
    Given(Claimed),
    Cancelled(u64),
}

/// The attempts that run. The slots bound them, and so all channels of a runner.
#[derive(Default)]
struct Running {
    tasks: JoinSet<(Ending, Option<Permit>)>,
    jobs: HashMap<task::Id, (JobId, u64)>,
    /// The holds by their tokens. Dropping one ends its handler.
    holds: HashMap<u64, HoldPart>,
}

impl JobRunner<'_> {
    /// Returns only when no handler runs any more, so the caller may then release the lock.
    async fn run(self) {
        let (report, ended) = unbounded_channel();
        let mut leaving = pin!(async {
            reports::send_all(self.setup, ended).await;
            submit_until_done(self.setup, Command::Leave(self.id), None).await;
        });
        // `leaving` cannot end first, because `run_jobs` has the sender.
        tokio::select! {
            biased;
            () = self.run_jobs(report) => drop(timeout(LEAVES_WITHIN, leaving).await),
            () = &mut leaving => {}
        }
    }

    async fn run_jobs(&self, report: UnboundedSender<(Ended, Option<Permit>)>) {
        let (tell, mut assignments) = unbounded_channel();
        let mut running = Running::default();
        let mut watching = pin!(self.watch(tell));
        let mut offering = pin!(self.offer_while_open());
        let mut taking = pin!(self.end_begins());
        let mut cut_off = pin!(self.time_is_over());
        let mut takes_jobs = true;
        let mut is_refused = false;
        let mut is_cut_off = false;
        while takes_jobs || !running.tasks.is_empty() {
            tokio::select! {
                biased;
                Some(ended) = running.tasks.join_next_with_id() => {
                    let (task, (ending, permit)) = ended.unwrap_or_else(|error| (error.id(), (attempt::broken(error), None)));
                    if let Some((id, token)) = running.jobs.remove(&task) {
                        running.holds.remove(&token);
                        self.log(id, &ending);
                        // The receiver lives as long as this function runs.
                        let _ = report.send((Ended(id, token, ending.shortened()), permit));
                    }
                }
                Some(assignment) = assignments.recv() => match assignment {
                    Assignment::Given(job) if takes_jobs => self.start(&mut running, job),
                    // A stop may take long, and this job should not wait for it.
                    Assignment::Given(job) => drop(report.send((Ended(job.id, job.token, Ending::Returned), None))),
                    Assignment::Cancelled(token) => drop(running.holds.remove(&token)),
                },
                () = &mut watching => {}
                () = &mut taking, if takes_jobs => takes_jobs = false,
                () = &mut offering, if !is_refused => (takes_jobs, is_refused) = (false, true),
                () = &mut cut_off, if !takes_jobs && !is_cut_off => {
                    is_cut_off = true;
                    running.holds.clear();
                }
            }
        }
    }

    fn start(&self, running: &mut Running, job: Claimed) {
        let id = job.id;
        let token = job.token;
        let hold = self.hold.part(job.token);
        let task = running.tasks.spawn(attempt::run(Arc::clone(self.setup), self.id, job, hold.clone()));
        running.jobs.insert(task.id(), (id, token));
        running.holds.insert(token, hold);
    }

    /// Passes on each job that the state gives to this worker or cancels, once. Never returns.
    async fn watch(&self, tell: UnboundedSender<Assignment>) {
        let mut seen = 0;
        let mut cancelled = BTreeSet::new();
        let mut look = |queues: &dyn Backlogs| {
            let Some(queue) = queues.get(&self.setup.queue) else { return false };
            for job in queue.given_to(self.id, seen) {
                seen = job.token;
                let _ = tell.send(Assignment::Given(job));
            }
            let before = std::mem::replace(&mut cancelled, queue.cancelled_at(self.id).collect());
            cancelled.difference(&before).for_each(|token| drop(tell.send(Assignment::Cancelled(*token))));
            false
        };
        loop {
            let _ = self.setup.service.store.wait_for(&mut look).await;
            sleep(PAUSE).await;
        }
    }

    async fn end_begins(&self) {
        tokio::select! {
            () = self.setup.stop_begins() => {}
            () = self.hold.lost() => {}
        }
    }

    /// Offers slots while the node is open and the runner does not end. Returns if the queue does not take this worker.
    async fn offer_while_open(&self) {
        let isolation = &self.setup.isolation;
        loop {
            let _open = isolation.keep_open().await;
            let offering = async {
                tokio::select! {
                    biased;
                    () = self.end_begins() => {}
                    () = self.offer_slots() => return,
                }
                self.offer(0, false).await;
                pending().await
            };
            let closer = tokio::select! {
                () = offering => return,
                closer = isolation.next_closer(None) => closer,
            };
            tokio::select! {
                _ = self.hold.sleep(CLOSED_MAX) => {}
                _ = isolation.next_closer(closer) => {}
                () = self.let_jobs_end(usize::from(closer == Some(self.id))) => {}
            }
        }
    }

    /// Waits until the log gives this worker no more jobs, and knows the ends of all but `left`.
    async fn let_jobs_end(&self, left: usize) {
        self.offer(0, false).await;
        let mut have_ended = |queues: &dyn Backlogs| {
            queues.get(&self.setup.queue).is_none_or(|queue| queue.given_to(self.id, 0).nth(left).is_none())
        };
        while self.setup.service.store.wait_for(&mut have_ended).await.is_err() {
            sleep(PAUSE).await;
        }
    }

    /// Returns if the queue does not take this worker.
    async fn offer_slots(&self) {
        let cluster = self.setup.cluster();
        let slots = self.setup.work.slots;
        let mut status = cluster.watch_status();
        // A node that takes no jobs stays as a reserve, in case the queue has no other worker.
        let mut takes_jobs = status.current().condition.takes_jobs();
        if self.offer(slots, !takes_jobs).await == Some(Reply::Conflict) {
            let reason = format!("the queue has {WORKERS_MAX} workers already, or was just removed");
            log!(WARN, node = cluster.node_name(), queue = &*self.setup.queue, "a worker waits: {reason}");
            return sleep(NO_ROOM).await;
        }
        while status.wait_for(|status| status.condition.takes_jobs() != takes_jobs).await.is_some() {
            takes_jobs = !takes_jobs;
            self.offer(slots, !takes_jobs).await;
        }
        pending().await
    }

    /// The fence keeps a late offer from bringing back a worker that was retired.
    async fn offer(&self, slots: u32, is_reserve: bool) -> Option<Reply> {
        let node = self.setup.cluster().node_name().to_owned();
        let back_off = self.setup.work.back_off;
        submit_until_done(
            self.setup,
            Command::Offer(self.id, Offer { node, slots, is_reserve, back_off }),
            Some(self.hold),
        )
        .await
    }

    async fn time_is_over(&self) {
        tokio::select! {
            () = async { sleep(self.setup.stop_is_wanted().await).await } => {}
            () = async { self.hold.lost().await; sleep(JOBS_END_WITHIN).await } => {}
        }
    }

    fn log(&self, id: JobId, ending: &Ending) {
        if let Ending::Failed(error, _) | Ending::GaveUp(error) | Ending::Unreadable(error) = ending {
            let node = self.setup.cluster().node_name();
            let queue = &*self.setup.queue;
            log!(WARN, node, queue, "job {id} has not finished: {error:?}");
        }
    }
}
