//! Cron schedules: tasks that run at certain times, once for the whole cluster.
//!
//! A schedule is a leader task. It stores its progress in the key-value store, so the next leader continues where the
//! last one stopped. The core's `Schedule` decides each step, and this file carries it out.
//!
//! Each schedule has up to three keys: its *progress* (the last due time), its *plan* (the cron expression in use), and
//! an operator's *request* for an extra run.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use slimcluster_core::WallTime;
use slimcluster_core::coordination::{DueTimes as _, Notes, Schedule, Step};
use tokio::sync::Notify;
use tracing::level_filters::LevelFilter;
use tracing::{Instrument as _, Span, debug_span};

use super::alarm;
use super::cron::CronTimes;
use super::pushed_jobs::PushedJobs;
use super::runner::{AtExpiry, TaskFn};
use super::task::{NAME_BYTES_MAX, Task, TaskError};
use crate::base::spawn::boxed;
use crate::cluster::Cluster;
use crate::discovery::BoxFuture;
use crate::error::BoxError;
use crate::log;
use crate::services::hold::Hold;
use crate::services::keys::{Entry, WriteError};

/// One due time of a schedule. It derefs to [`Hold`], which knows when another node may take over.
#[derive(Clone)]
#[doc(alias = "scheduled run")]
pub struct Tick {
    hold: Hold,
    due: WallTime,
    next_due: Option<WallTime>,
    is_requested: bool,
}

/// # Schedules
impl Cluster {
    /// Runs `task` at the times of `cron`, on one node at a time. Call this on every node.
    ///
    /// `cron` has the five usual fields: minute, hour, day of the month, month, day of the week. A sixth field before
    /// them gives the second. `@hourly` and `@daily` work, too. The times are UTC, unless the expression begins with a
    /// time zone: `CRON_TZ=Europe/Berlin 0 3 * * *`.
    ///
    /// No change of the leader skips a due time. If a run fails or its process dies, another run follows for the same
    /// due time. If several due times have passed meanwhile, only the last one is run. A changed expression waits for
    /// its next due time.
    ///
    /// Setting the leader's clock back can repeat runs. Suppose that the last run was due at 12:00. If the clock goes
    /// back to 11:30, the job pauses until its first due time after 12:00. But if it goes back to more than an hour
    /// before that run, say to 10:30, the due times between 10:30 and 12:00 run again.
    ///
    /// ```
    /// # async fn report(_: std::time::SystemTime) -> std::io::Result<()> { Ok(()) }
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), slimcluster::BoxError> {
    /// # let test = slimcluster::testing::TestCluster::start(1, |_| async { Ok(()) }).await?;
    /// # let cluster = test.node(0).clone();
    /// cluster.schedule("report", "0 3 * * *", |tick| async move { Ok(report(tick.due()).await?) })?;
    /// assert!(cluster.schedule("never", "0 0 30 2 *", |_| async { Ok(()) }).is_err());
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// `docs/use/tasks.md` describes how to list jobs, and how to abandon a failing run.
    ///
    /// Each run has a `tracing` span named `cron`, at the level `debug`. Its fields are `name`, `id` (the due time in
    /// Unix seconds) and `attempt` (counted on each node).
    ///
    /// # Syntax
    ///
    /// * Day and month names, `L` (last) and `#` (the nth weekday of the month) are supported.
    /// * A step can have a start value: `5/8` means 5, 13, 21 and so on. A week ends on Sunday, so `MON/2` includes it.
    /// * If you restrict both the day of the month and the day of the week, the job runs when either field matches. To
    ///   require both, put `+` before the day of the week: `0 0 1-7 * +MON` runs on the first Monday of each month.
    ///
    /// # Time zones and clock changes
    ///
    /// Time zones come from the host's database, or from a built-in database if the host has none.
    ///
    /// If daylight saving time skips or repeats the time of a job, the job runs once. The exception is a job whose hour
    /// field covers every hour, which keeps its usual interval. In Berlin, for example, clocks skip the hour from 02:00
    /// to 03:00 in spring, and repeat that hour in autumn:
    ///
    /// * `30 2 * * *` runs at 03:00 when spring skips 02:30, and only at the first 02:30 when autumn repeats it.
    /// * `*/15 * * * *` runs every 15 minutes through both changes.
    /// * `*/15 1-5 * * *` does not run during the second occurrence of the hour that autumn repeats.
    ///
    /// Jobs follow the leader's wall clock. If that clock goes back by 5 s or more, the node's log output,
    /// `slimcluster tasks` and the dashboard report the jump.
    ///
    /// # Differences from Vixie cron
    ///
    /// Most Linux systems run a descendant of Vixie cron. Check these cases when you move a line from a crontab:
    ///
    /// * If one of the two day fields begins with `*/`, Vixie cron requires both fields to match, so `0 0 */2 * MON`
    ///   means Mondays with an odd date. Here, either field may match: all odd dates and all Mondays. The node logs a
    ///   warning for such an expression. Write `0 0 */2 * +MON` if both day fields must match, or `0 0 1-31/2 * MON` if
    ///   either is enough.
    /// * An expression without a time zone uses UTC. Vixie cron uses the host's time zone.
    /// * A time that daylight saving time skips or repeats runs once, unless the hour field is `*`, `*/1` or `0-23`.
    ///   Vixie cron differs if the minute or hour field begins with `*`, as in `0 */2 * * *`: there, a skipped time
    ///   does not run, and a repeated time runs twice.
    /// * `30 0-23 * * *` keeps running every 60 minutes when daylight saving time changes. Vixie cron runs a skipped or
    ///   repeated time of that expression once.
    /// * If the previous run has not finished, the next run waits. Vixie cron starts it concurrently.
    /// * If the service was down at a due time, the most recent missed run starts late. Vixie cron skips it.
    /// * A failed run is retried. Vixie cron does not retry.
    /// * `@reboot` and a date that never occurs are rejected. Vixie cron accepts them.
    /// * A backward range such as `22-2` is rejected; write `22-23,0-2`. `~` for a random value is rejected too. Some
    ///   versions of Vixie cron accept them.
    /// * With six or seven fields, the first field gives the seconds, and a seventh field the year. For Vixie cron, the
    ///   extra fields are part of the shell command.
    /// * The extensions `5/8`, `?`, `L`, `W` and `#` are supported. Most versions of Vixie cron lack them.
    ///
    /// # Errors
    /// `cron` cannot be read, or like [`Cluster::run_on_leader`]. Nothing runs.
    ///
    /// # Panics
    /// If it is called outside a tokio runtime.
    pub fn schedule<F, Fut>(&self, name: impl Into<String>, cron: &str, task: F) -> Result<Task, TaskError>
    where
        F: Fn(Tick) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), BoxError>> + Send + 'static,
    {
        self.spawn_schedule(name.into(), cron, None, None, Arc::new(move |tick| Box::pin(task(tick))))
    }

    /// Like [`Cluster::schedule`], for an expression from your data that was stored or last changed at `since`. Give
    /// the same time on every node.
    ///
    /// A plain schedule begins when a leader learns of it. This one counts from `since`, so it also runs for a due time
    /// that has passed in between, for example during a failover.
    ///
    /// # Errors
    /// Like [`Cluster::schedule`].
    ///
    /// # Panics
    /// If it is called outside a tokio runtime.
    pub fn schedule_since<F, Fut>(
        &self,
        name: impl Into<String>,
        cron: &str,
        since: SystemTime,
        task: F,
    ) -> Result<Task, TaskError>
    where
        F: Fn(Tick) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), BoxError>> + Send + 'static,
    {
        self.spawn_schedule(name.into(), cron, Some(wall_time(since)), None, Arc::new(move |tick| Box::pin(task(tick))))
    }

    fn spawn_schedule(
        &self,
        name: String,
        cron: &str,
        defined_at: Option<WallTime>,
        pushed_jobs: Option<Arc<dyn PushedJobs>>,
        task: TaskFn<Tick>,
    ) -> Result<Task, TaskError> {
        let now = self.time().wall();
        let times = CronTimes::read(cron, defined_at.map_or(now, |time| time.min(now)))
            .map_err(|problem| TaskError::Cron { cron: cron.to_owned(), problem })?;
        // The name becomes part of the schedule's keys, whose length is limited.
        let bytes_max = NAME_BYTES_MAX - PROGRESS_PREFIX.len();
        if name.len() > bytes_max {
            return Err(TaskError::Name { name, bytes_max });
        }
        let wake = Arc::default();
        let schedule = ScheduleRunner { name: name.clone(), times: Arc::new(times), defined_at, pushed_jobs, wake };
        let ScheduleRunner { times, pushed_jobs, wake, .. } = schedule.clone();
        let on_leader: TaskFn<Hold> = Arc::new(move |hold| {
            let schedule = schedule.clone();
            let task = Arc::clone(&task);
            boxed(async move { schedule.run(hold, task).await })
        });
        let task = self.spawn_task(self.admit_leader_task(name)?, |runner| {
            // The due times mark this task as a schedule, for the status and for `slimcluster run`.
            runner.update_progress(|progress| {
                progress.times = Some(times);
                progress.pushed_jobs = pushed_jobs;
                progress.wake = Some(wake);
            });
            vec![
                boxed(runner.clone().warn_when_late()),
                boxed(runner.run_in_each_tenure(AtExpiry::LeaveToTask, on_leader)),
            ]
        })?;
        Ok(Task { is_schedule: true, ..task })
    }

    /// Checks an expression for [`Cluster::schedule`], so that a wrong setting is refused before the node starts.
    ///
    /// # Errors
    /// The mistake, and the remedy.
    pub fn check_cron(cron: &str) -> Result<(), String> {
        // `WallTime(0)` is the Unix epoch, so the sum is the current time.
        let times = CronTimes::read(cron, WallTime(0) + UNIX_EPOCH.elapsed().unwrap_or_default());
        times.map(drop).map_err(|problem| format!("{problem}; for example, \"0 3 * * *\" is every day at 03:00 UTC"))
    }

    /// The last and the next run of a schedule, as far as this node knows.
    #[cfg(feature = "http")]
    pub(crate) fn runs_of(&self, name: &str, times: &CronTimes) -> [Option<WallTime>; 2] {
        let schedule = self.noted_schedule(name);
        [schedule.last_run(times), schedule.next_run(times, self.time().wall())]
    }

    /// A schedule as its keys have it, by a local read.
    pub(super) fn noted_schedule(&self, name: &str) -> Schedule {
        let kv = self.kv();
        restore_schedule([PROGRESS_PREFIX, PLAN_PREFIX].map(|keys| kv.get_local(&format!("{keys}{name}"))))
    }

    /// Whether the schedules of this node have stored their start time. They run only for the due times after it.
    #[cfg(feature = "testing")]
    pub(crate) fn have_schedules_begun(&self) -> bool {
        let mut schedules = self.all_tasks().filter(|(_, progress)| progress.times.is_some());
        schedules.all(|(name, _)| self.kv().get_local(&format!("{PROGRESS_PREFIX}{name}")).is_some())
    }

    /// Lets the leader run a schedule as soon as possible.
    #[cfg(feature = "http")]
    pub(crate) async fn request_run(&self, name: &str) -> Result<u64, WriteError> {
        // Only the existence of the key matters. The leader watches it, and deletes it when it accepts the request.
        self.kv().put(&format!("{REQUEST_PREFIX}{name}"), "").await
    }
}

/// Like [`Cluster::schedule_since`], for a schedule that a queue stores. Each run of `push` adds one of `jobs`.
///
/// # Errors
/// Like [`Cluster::schedule`].
pub fn schedule_jobs(
    cluster: &Cluster,
    name: &str,
    cron: &str,
    since: SystemTime,
    jobs: Arc<dyn PushedJobs>,
    push: impl Fn(Tick) -> BoxFuture<'static, Result<(), BoxError>> + Send + Sync + 'static,
) -> Result<Task, TaskError> {
    cluster.spawn_schedule(name.to_owned(), cron, Some(wall_time(since)), Some(jobs), Arc::new(push))
}

impl Task {
    /// Ends the task on this node like [`Task::stop`], also during a run. If it is a schedule, the call then deletes
    /// its keys, so that the cluster forgets its last run, its expression and a waiting request.
    ///
    /// Call this on every node. A node that still has the schedule writes the keys again when it leads.
    ///
    /// # Errors
    /// The task has ended, but its keys may be left. It is safe to call this again.
    ///
    /// # Cancel safety
    /// Once the future was polled, the task ends even if the future is dropped. Its keys may then be left.
    pub async fn remove(&self) -> Result<(), WriteError> {
        // The run must end first, or it would store its progress afterwards.
        self.end().await;
        if self.is_schedule {
            let [progress, plan, request] = keys_of(&self.name);
            self.cluster.kv().delete(&progress).delete(&plan).delete(&request).await?;
        }
        Ok(())
    }
}

impl Tick {
    /// When this run was due. It may begin later, but never earlier by the clock of the leader.
    pub fn due(&self) -> SystemTime {
        date(self.due)
    }

    /// The due time that follows this one, if there is any. From then on, this run is not repeated.
    pub fn next_due(&self) -> Option<SystemTime> {
        self.next_due.map(date)
    }

    /// Whether an operator has asked for this run, with `slimcluster run`. In such a manual run, [`Tick::due`] is the
    /// second in which the run starts.
    ///
    /// If the job is already running, the manual run starts afterwards. Several requests made before the manual run
    /// starts result in a single run.
    pub fn is_requested(&self) -> bool {
        self.is_requested
    }
}

impl Deref for Tick {
    type Target = Hold;

    fn deref(&self) -> &Hold {
        &self.hold
    }
}

impl fmt::Debug for Tick {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tick").field("due", &self.due()).field("hold", &self.hold).finish()
    }
}

#[derive(Clone)]
struct ScheduleRunner {
    name: String,
    times: Arc<CronTimes>,
    defined_at: Option<WallTime>,
    pushed_jobs: Option<Arc<dyn PushedJobs>>,
    wake: Arc<Notify>,
}

impl ScheduleRunner {
    async fn run(&self, hold: Hold, task: TaskFn<Tick>) -> Result<(), BoxError> {
        let [progress_key, plan_key, request_key] = keys_of(&self.name);
        // Writes through the hold are rejected once it is lost, so a former leader cannot overwrite the progress.
        let kv = hold.kv();
        let tasks = &hold.cluster().services().tasks;
        // An earlier run may have failed, or may have been cancelled.
        tasks.change(&self.name, |progress| progress.run_began = None);
        let notes = [kv.get(&progress_key).await?, kv.get(&plan_key).await?];
        // An operator abandons a run by deleting only the progress. The schedule then starts anew, from now on.
        let is_abandoned = matches!(notes, [None, Some(_)]);
        let mut schedule = restore_schedule(notes).defined_at(self.defined_at.filter(|_| !is_abandoned));
        // A wait does no work that an expiry of the lease would have to cancel.
        let idle = Hold::new(hold.cluster(), hold.grant().without_timer());
        let mut has_accepted_request = false;
        loop {
            let now = hold.cluster().time().wall();
            let has_request = kv.get_local(&request_key).is_some();
            let before = schedule.clone();
            let step = schedule.step(&*self.times, now, has_request);
            // The run must not be noted as begun while it waits for the last job, or a later one could not replace it.
            if let (Step::Note(_), Some(due), Some(jobs)) = (&step, schedule.unfinished(), &self.pushed_jobs)
                && let Some(obstacle) = jobs.obstacle(date(due))
            {
                schedule = before;
                idle.run(obstacle).await?;
                continue;
            }
            match step {
                // Store the progress and the plan.
                Step::Note(Notes { progress, plan, ends_request: accepts_request }) => {
                    has_accepted_request = accepts_request;
                    let progress = || match kv.put(&progress_key, progress.clone()) {
                        write if accepts_request => write.delete(&request_key),
                        write => write,
                    };
                    match progress().put(&plan_key, plan).await {
                        // The store is full. Write the progress without the plan: it replaces a value, so it still
                        // fits.
                        Err(WriteError::Full) => progress().await?,
                        written => written?,
                    };
                }
                Step::Run(due) => {
                    let began = hold.cluster().time().wall();
                    let mut attempt = 1;
                    tasks.change(&self.name, |progress| {
                        // A new run ends the status's warning about a clock that has jumped backwards.
                        progress.set_back = None;
                        progress.run_began = Some(began);
                        attempt = progress.count_attempt(due);
                    });
                    // A due time that does not match the cron expression comes from a request, which an earlier leader
                    // may have accepted.
                    let is_requested = has_accepted_request || self.times.last(due) != Some(due);
                    let tick = Tick { hold: hold.clone(), due, next_due: self.times.next(due), is_requested };
                    // The due time is the id of a run: it is the same in all attempts, on all nodes.
                    // Without a subscriber, `tracing` would pass each span to the program's `log` logger as a line.
                    let span = if LevelFilter::current() >= LevelFilter::DEBUG {
                        debug_span!("cron", name = self.name, id = Duration::from_micros(due.0).as_secs(), attempt)
                    } else {
                        Span::none()
                    };
                    hold.run_to_the_end(async { task(tick).await }.instrument(span)).await??;
                    tasks.change(&self.name, |progress| progress.run_began = None);
                }
                // The system clock has jumped backwards by this time.
                Step::SetBack(time) => self.report(&hold, time),
                Step::Wait(mut time) => {
                    // The core's waits are short, so that it notices a change of the clock. There may be thousands of
                    // schedules from data, so these leave that to the alarm.
                    if self.defined_at.is_some() && !has_request && schedule.unfinished().is_none() {
                        let next = schedule.next_run(&*self.times, now);
                        time = next.map_or(Duration::MAX, |due| due.since(hold.cluster().time().wall()));
                    }
                    alarm::ensure(&idle);
                    tokio::select! {
                        slept = idle.sleep(time) => slept?,
                        () = self.wake.notified() => {}
                    }
                }
            }
        }
    }

    /// Warns that the system clock has jumped backwards.
    fn report(&self, hold: &Hold, set_back: Duration) {
        let shared = hold.cluster().shared();
        let seconds = set_back.as_secs();
        let text =
            format!("the date went back by {seconds} s for the schedule {:?}: let NTP set all clocks", self.name);
        log!(WARN, node = shared.settings().node_name, "{text}");
        // Show it among the dashboard's events.
        shared.note(text, None);
        hold.cluster().services().tasks.change(&self.name, |progress| progress.set_back = Some(set_back));
    }
}

/// A date before 1970 counts as 1970.
pub(super) fn wall_time(date: SystemTime) -> WallTime {
    WallTime(0) + date.duration_since(UNIX_EPOCH).unwrap_or_default()
}

fn date(time: WallTime) -> SystemTime {
    UNIX_EPOCH + Duration::from_micros(time.0)
}

/// The keys of a schedule: its progress, its plan and its request.
fn keys_of(name: &str) -> [String; 3] {
    [PROGRESS_PREFIX, PLAN_PREFIX, REQUEST_PREFIX].map(|prefix| format!("{prefix}{name}"))
}

/// Restores a schedule from its two stored keys: the progress and the plan.
fn restore_schedule(entries: [Option<Entry>; 2]) -> Schedule {
    let [progress, plan] = entries.map(|stored| stored.map(|entry| entry.value));
    Schedule::new(progress.as_deref(), plan.as_deref())
}

// The first prefix is the longest, so it limits the length of a schedule's name.
const PROGRESS_PREFIX: &str = "slimcluster/schedule/";
const PLAN_PREFIX: &str = "slimcluster/cron/";
pub(super) const REQUEST_PREFIX: &str = "slimcluster/run/";
