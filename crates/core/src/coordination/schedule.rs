//! The logic of a cron schedule that runs on the leader, and survives a failover. It does no I/O: the caller supplies
//! the time, and carries out each [`Step`].
//!
//! The progress is stored in the cluster as two texts, the [`Notes`]. Each run is recorded twice: as `begun` before the
//! work, and as `done` after it. A new leader that finds `begun` runs that due time again, so the work happens at least
//! once. Of several missed due times, only the last one runs.

use std::time::Duration;

use crate::WallTime;
use crate::base::mutants::mutant;

/// A waiting schedule reads the clock this often, because the clock may be set.
const POLL_INTERVAL: Duration = Duration::from_secs(30);
/// A stored time that is further in the future than this comes from a node with a wrong date.
const AHEAD_MAX: Duration = Duration::from_secs(3_600);
/// The wall clock must go back by at least this time to be reported. The dates of two nodes may differ by less.
const SET_BACK_MIN: Duration = Duration::from_secs(5);
/// A due time of a changed expression may pass while the leader changes. It still runs if it is no older than this.
const FAILOVER_ALLOWANCE: Duration = Duration::from_secs(30);
const MICROS_PER_SECOND: u64 = 1_000_000;

/// The due times of a schedule, in whole seconds.
pub trait DueTimes {
    /// The cron expression.
    fn text(&self) -> &str;

    /// When this process registered the expression.
    fn known_since(&self) -> WallTime;

    /// The latest due time that is not after `now`.
    fn last(&self, now: WallTime) -> Option<WallTime>;

    /// The first due time after `time`.
    fn next(&self, time: WallTime) -> Option<WallTime>;
}

/// A schedule on the node that runs it. The cluster keeps its [`Notes`], so that the next node can continue.
#[derive(Clone, Debug)]
pub struct Schedule {
    /// The due time of the last run that has begun. Before the first run, it is the time at which the schedule started.
    due: WallTime,
    stage: RunStage,
    /// `None` if only release 0.1.1 has run the schedule.
    plan: Option<Plan>,
    /// The wall clock at the last step, for noticing that it was set back.
    date: WallTime,
    /// When the expression was defined, if all nodes know that time. Otherwise each leader can only guess it.
    defined_at: Option<WallTime>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RunStage {
    /// The schedule is new. Earlier due times do not count.
    New,
    /// The last run has begun on an earlier leader, and has not succeeded.
    Interrupted,
    /// The next run is recorded as `begun`, and must run now.
    Begun,
    /// The run has ended, and must be recorded as `done`.
    Ran,
    /// The schedule waits for the next due time.
    Done,
}

/// The expression that is in force.
#[derive(Clone, Debug)]
struct Plan {
    text: String,
    /// Only due times after this one run.
    since: WallTime,
    /// The last run before `since`.
    last_run: Option<WallTime>,
}

/// The two values that the cluster keeps for a schedule. Release 0.1.1 knows only the first.
#[doc(alias = "progress")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notes {
    /// `DUE begun` or `DUE done`, in Unix seconds.
    pub progress: String,
    /// `SINCE LAST_RUN EXPRESSION`, with `-` if there was no run.
    pub plan: String,
    /// The run that begins next fulfils the request of an operator, so the caller must delete that request.
    pub ends_request: bool,
}

/// One step of a schedule. The caller carries it out before it asks for the next one. If it fails, the caller creates a
/// new [`Schedule`] from the latest notes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Replace both notes together. This must fail if another node may run the schedule.
    Note(Notes),
    /// Do the work of this due time.
    Run(WallTime),
    /// Report that the date went back by this time.
    SetBack(Duration),
    /// Wait for this time, or for the request of an operator.
    Wait(Duration),
}

impl Schedule {
    /// Continues after the latest notes.
    pub fn new(progress: Option<&[u8]>, plan: Option<&[u8]>) -> Self {
        let Some((due, stage)) = progress.and_then(read_progress) else {
            return Schedule {
                due: WallTime(0),
                stage: RunStage::New,
                plan: None,
                date: WallTime(0),
                defined_at: None,
            };
        };
        let mut schedule = Schedule { due, stage, plan: plan.and_then(read_plan), date: due, defined_at: None };
        // The wall clock had reached this time when the notes were written, so an earlier date was set back.
        schedule.date = schedule.handled_through();
        schedule
    }

    /// With a time, a new or changed expression counts from then, however late a leader learns of it.
    #[must_use]
    pub fn defined_at(self, time: Option<WallTime>) -> Self {
        Schedule { defined_at: time, ..self }
    }

    /// Whether the notes were written for this expression.
    pub fn follows(&self, times: &impl DueTimes) -> bool {
        self.plan.as_ref().is_some_and(|plan| plan.text == times.text())
    }

    /// The due time of the last run that has begun.
    pub fn last_run(&self, times: &impl DueTimes) -> Option<WallTime> {
        match &self.plan {
            // No run has begun under this expression yet, so the plan has the last run of the one before it.
            Some(plan) if self.due <= plan.since => plan.last_run,
            Some(_) => Some(self.due),
            // The first note of a schedule has the time of its start instead of a due time.
            None => Some(self.due).filter(|due| self.stage == RunStage::Interrupted || self.was_due(times, *due)),
        }
    }

    /// The next due time that will run.
    pub fn next_run(&self, times: &impl DueTimes, now: WallTime) -> Option<WallTime> {
        // Progress from far in the future comes from a wrong date, and is ignored.
        times.next(if self.handled_through() > now + AHEAD_MAX { now } else { now.max(self.handled_through()) })
    }

    /// The first due time that no leader has begun. The schedule is overdue once that time has passed. Any node can
    /// tell this from the notes, also if the leader does not know the schedule.
    pub fn first_open(&self, times: &impl DueTimes, now: WallTime) -> Option<WallTime> {
        let start = times.known_since();
        times.next(if self.stage == RunStage::New || self.handled_through() > now + AHEAD_MAX {
            start
        } else if self.follows(times) {
            self.handled_through()
        } else {
            // The notes are those of another expression, so they say nothing about earlier due times of this one.
            self.handled_through().max(start)
        })
    }

    /// The due time of a run that has begun, and has not succeeded.
    pub fn unfinished(&self) -> Option<WallTime> {
        matches!(self.stage, RunStage::Interrupted | RunStage::Begun).then_some(self.due)
    }

    /// The next thing to do. `is_requested` says that an operator wants a run now.
    pub fn step(&mut self, times: &impl DueTimes, now: WallTime, is_requested: bool) -> Step {
        let set_back = std::mem::replace(&mut self.date, now).since(now);
        if set_back >= SET_BACK_MIN {
            return Step::SetBack(set_back);
        }
        let second = whole_second(now);
        match self.stage {
            RunStage::Begun => {
                self.stage = RunStage::Ran;
                return Step::Run(self.due);
            }
            // The last argument of `note` says whether the run fulfils the request of an operator.
            RunStage::Ran => return self.note(self.due, RunStage::Done, false),
            RunStage::New | RunStage::Interrupted | RunStage::Done => {}
        }
        // The node that has defined the expression may have a clock that is ahead.
        let defined_at = self.defined_at.map(|time| whole_second(time.min(now)));
        // If the notes come from a date far in the future, the schedule must not wait until then.
        if self.stage == RunStage::New || self.handled_through() > now + AHEAD_MAX {
            let start = if self.stage == RunStage::New { defined_at.unwrap_or(second) } else { second };
            self.adopt(times, start);
            return self.note(start, RunStage::Done, false);
        }
        // The cron expression has changed, or was never recorded. Due times from before the change must not run.
        if !self.follows(times) {
            // Release 0.1.1 did not note its expression. It counts as unchanged if the last run is one of its due
            // times.
            let is_same = self.plan.is_none() && self.was_due(times, self.due) || mutant!(ChangedScheduleCatchesUp);
            let lately = WallTime(now.0.saturating_sub(FAILOVER_ALLOWANCE.as_secs() * MICROS_PER_SECOND));
            // Without a plan, the expression may also be unchanged, and wait for its first run.
            let changed = if self.plan.is_none() { lately } else { times.known_since().clamp(lately, now) };
            let since = if is_same { self.due } else { defined_at.unwrap_or(whole_second(changed)) };
            // Never go back before due times that have already run or were skipped.
            self.adopt(times, since.max(self.handled_through()));
            return self.note(self.due, self.stage, false);
        }
        // Of several missed due times, only the last one runs.
        let latest = times.last(now).filter(|latest| *latest > self.handled_through());
        let is_interrupted = self.stage == RunStage::Interrupted && !mutant!(BegunCountsAsDone);
        let interrupted = if is_interrupted { Some(self.due) } else { None };
        // A newer due time replaces an interrupted run. That run is otherwise repeated, once its time has come.
        if let Some(due) = latest.or(interrupted.filter(|due| *due <= now)) {
            return self.note(due, RunStage::Begun, is_requested);
        }
        // Each run has a due time of its own, so a request may have to wait for the next second.
        let requested = is_requested.then(|| second.max(self.handled_through() + Duration::from_secs(1)));
        if requested == Some(second) {
            return self.note(second, RunStage::Begun, true);
        }
        let next = interrupted.or(requested).or_else(|| self.next_run(times, now));
        Step::Wait(next.map_or(POLL_INTERVAL, |next| next.since(now).min(POLL_INTERVAL)))
    }

    /// The due times up to this one have run or were skipped.
    fn handled_through(&self) -> WallTime {
        self.plan.as_ref().map_or(self.due, |plan| plan.since.max(self.due))
    }

    /// Whether `time` is exactly one of the due times. A new schedule has had none.
    fn was_due(&self, times: &impl DueTimes, time: WallTime) -> bool {
        self.stage != RunStage::New && times.last(time) == Some(time)
    }

    /// Makes `times` the expression in force, for the due times after `since`.
    fn adopt(&mut self, times: &impl DueTimes, since: WallTime) {
        self.plan = Some(Plan { text: times.text().to_owned(), since, last_run: self.last_run(times) });
    }

    /// Moves to `stage`, and returns the step that stores the progress.
    fn note(&mut self, due: WallTime, stage: RunStage, ends_request: bool) -> Step {
        self.due = due;
        self.stage = stage;
        let progress =
            format!("{} {}", due.0 / MICROS_PER_SECOND, if stage == RunStage::Done { "done" } else { "begun" });
        let plan = self.plan.as_ref().map(|Plan { text, since, last_run }| {
            let last_run = last_run.map_or("-".to_owned(), |last| (last.0 / MICROS_PER_SECOND).to_string());
            format!("{} {last_run} {text}", since.0 / MICROS_PER_SECOND)
        });
        Step::Note(Notes { progress, plan: plan.unwrap_or_default(), ends_request })
    }
}

fn read_progress(note: &[u8]) -> Option<(WallTime, RunStage)> {
    let (due, stage) = std::str::from_utf8(note).ok()?.split_once(' ')?;
    Some((read_time(due)?, if stage == "done" { RunStage::Done } else { RunStage::Interrupted }))
}

fn read_plan(note: &[u8]) -> Option<Plan> {
    let mut words = std::str::from_utf8(note).ok()?.splitn(3, ' ');
    // The `-` for a missing last run is no number, so it is read as `None`.
    Some(Plan { since: read_time(words.next()?)?, last_run: read_time(words.next()?), text: words.next()?.to_owned() })
}

fn read_time(seconds: &str) -> Option<WallTime> {
    Some(WallTime(seconds.parse::<u64>().ok()?.checked_mul(MICROS_PER_SECOND)?))
}

fn whole_second(time: WallTime) -> WallTime {
    WallTime(time.0 - time.0 % MICROS_PER_SECOND)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600;

    /// Each hour, at this minute.
    struct Hourly(u64, &'static str, WallTime);

    const HOURLY: Hourly = Hourly(0, "0 * * * *", WallTime(0));

    impl DueTimes for Hourly {
        fn text(&self) -> &str {
            self.1
        }

        fn known_since(&self) -> WallTime {
            self.2
        }

        fn last(&self, now: WallTime) -> Option<WallTime> {
            Some(at(now.0.checked_sub(at(0, self.0).0)? / (HOUR * MICROS_PER_SECOND), self.0))
        }

        fn next(&self, time: WallTime) -> Option<WallTime> {
            self.last(time + Duration::from_secs(HOUR))
        }
    }

    fn at(hour: u64, minute: u64) -> WallTime {
        WallTime((hour * HOUR + minute * 60) * MICROS_PER_SECOND)
    }

    fn note(due: WallTime, state: &str) -> String {
        format!("{} {state}", due.0 / MICROS_PER_SECOND)
    }

    /// The notes in the cluster, and what the leaders have done.
    #[derive(Default)]
    struct Kept {
        progress: Option<String>,
        plan: Option<String>,
        is_requested: bool,
        defined_at: Option<WallTime>,
        set_back: Vec<Duration>,
    }

    impl Kept {
        /// The note of release 0.1.1.
        fn of(due: WallTime, state: &str) -> Self {
            Kept { progress: Some(note(due, state)), ..Kept::default() }
        }

        fn schedule(&self) -> Schedule {
            Schedule::new(self.progress.as_ref().map(String::as_bytes), self.plan.as_ref().map(String::as_bytes))
                .defined_at(self.defined_at)
        }

        /// A new leader takes all steps that are possible at this time. Returns the runs.
        fn lead(&mut self, times: &Hourly, now: WallTime) -> Vec<WallTime> {
            let (mut schedule, mut runs) = (self.schedule(), Vec::new());
            loop {
                match schedule.step(times, now, self.is_requested) {
                    Step::Note(Notes { progress, plan, ends_request }) => {
                        (self.progress, self.plan) = (Some(progress), Some(plan));
                        self.is_requested &= !ends_request;
                    }
                    Step::Run(due) => {
                        assert_eq!(self.progress, Some(note(due, "begun")));
                        runs.push(due);
                    }
                    Step::SetBack(time) => self.set_back.push(time),
                    Step::Wait(_) => return runs,
                }
            }
        }
    }

    #[test]
    fn a_run_is_noted_before_and_after() {
        let mut kept = Kept::default();
        assert_eq!(kept.lead(&HOURLY, at(3, 10)), [], "earlier due times do not count");
        assert_eq!(kept.schedule().step(&HOURLY, at(3, 59), false), Step::Wait(POLL_INTERVAL));
        assert_eq!(kept.schedule().last_run(&HOURLY), None);
        assert_eq!(kept.lead(&HOURLY, at(4, 0)), [at(4, 0)]);
        assert_eq!(kept.progress, Some(note(at(4, 0), "done")));
        let schedule = kept.schedule();
        assert_eq!(
            (schedule.last_run(&HOURLY), schedule.next_run(&HOURLY, at(4, 0))),
            (Some(at(4, 0)), Some(at(5, 0)))
        );
    }

    #[test]
    fn another_node_continues_with_the_last_due_time() {
        let runs = |due, state, now| Kept::of(due, state).lead(&HOURLY, now);
        assert_eq!(runs(at(3, 0), "done", at(7, 30)), [at(7, 0)]);
        assert_eq!(runs(at(3, 0), "begun", at(3, 10)), [at(3, 0)]);
        assert_eq!(runs(at(3, 0), "begun", at(4, 10)), [at(4, 0)]);
        assert_eq!(runs(at(4, 0), "begun", at(4, 0)), [at(4, 0)]);
        assert_eq!(Kept { progress: Some("garbage".to_owned()), ..Kept::default() }.lead(&HOURLY, at(1, 0)), []);
    }

    #[test]
    fn a_date_that_went_back_is_reported() {
        for state in ["begun", "done"] {
            // The clock of the last leader was ahead, by a little or by far.
            for (due, then) in [(at(4, 0), note(at(4, 0), state)), (at(23, 0), note(at(3, 59), "done"))] {
                let mut kept = Kept::of(due, state);
                assert_eq!(kept.lead(&HOURLY, at(3, 59)), []);
                assert_eq!((&kept.progress, &kept.set_back[..]), (&Some(then), &[due.since(at(3, 59))][..]));
                assert_eq!(kept.lead(&HOURLY, at(5, 0)), [at(5, 0)]);
            }
        }
        let mut schedule = Schedule::new(None, None);
        let steps = [10, 50, 40, 40].map(|minute| schedule.step(&HOURLY, at(3, minute), false));
        assert_eq!(steps[2..], [Step::SetBack(Duration::from_secs(600)), Step::Wait(POLL_INTERVAL)]);
    }

    #[test]
    fn a_changed_expression_does_not_run_at_once() {
        let changed = |known_since| Hourly(20, "20 * * * *", known_since);
        let ran = || {
            let mut kept = Kept::of(at(2, 0), "done");
            assert_eq!(kept.lead(&HOURLY, at(3, 0)), [at(3, 0)]);
            kept
        };
        // The new build leads at once, or it has waited for long. The old one may be release 0.1.1.
        for (mut kept, known_since) in [(ran(), at(3, 40)), (ran(), at(1, 0)), (Kept::of(at(3, 0), "done"), at(3, 40))]
        {
            assert_eq!(kept.lead(&changed(known_since), at(3, 40)), []);
            assert_eq!(kept.lead(&changed(known_since), at(4, 10)), []);
            assert_eq!(kept.lead(&changed(known_since), at(4, 30)), [at(4, 20)]);
        }
        let (mut kept, just_after) = (ran(), at(3, 20) + Duration::from_secs(2));
        assert_eq!(kept.lead(&changed(just_after), just_after), []);
        assert_eq!(kept.schedule().last_run(&changed(just_after)), Some(at(3, 0)));
        assert_eq!(ran().lead(&changed(at(3, 19)), just_after), [at(3, 20)], "it was due while the leader changed");
        assert_eq!(Kept::of(at(3, 5), "done").lead(&changed(just_after), just_after), [at(3, 20)], "its first run");
        assert_eq!(Kept::of(at(3, 0), "begun").lead(&changed(at(3, 40)), at(3, 40)), [at(3, 0)], "a run is repeated");
    }

    #[test]
    fn the_first_open_due_time_stays_until_a_leader_begins_it() {
        let own = Hourly(0, "0 * * * *", at(5, 30));
        let open = |kept: &Kept| kept.schedule().first_open(&own, at(9, 30));
        let mut kept = Kept::default();
        assert_eq!(open(&kept), Some(at(6, 0)), "no leader knows the schedule");
        kept.lead(&HOURLY, at(2, 10));
        assert_eq!(open(&kept), Some(at(3, 0)), "it has never run, and this process has restarted");
        kept.progress = Some(note(at(3, 0), "begun"));
        assert_eq!((open(&kept), kept.schedule().unfinished()), (Some(at(4, 0)), Some(at(3, 0))), "a run hangs");
        kept.lead(&Hourly(20, "20 * * * *", at(3, 30)), at(3, 30));
        assert_eq!(open(&kept), Some(at(6, 0)), "the leader had another expression");
        kept.lead(&own, at(9, 30));
        assert_eq!((open(&kept), kept.schedule().unfinished()), (Some(at(10, 0)), None));
        assert_eq!(open(&Kept::of(at(23, 0), "done")), Some(at(6, 0)), "a wrong date hides nothing");
    }

    #[test]
    fn an_expression_counts_from_its_definition_however_late_a_leader_comes() {
        let mut kept = Kept { defined_at: Some(at(2, 59)), ..Kept::default() };
        assert_eq!(kept.lead(&HOURLY, at(3, 10)), [at(3, 0)]);
        assert_eq!(kept.lead(&HOURLY, at(3, 11)), []);
        kept.defined_at = Some(at(3, 15));
        assert_eq!(kept.lead(&Hourly(20, "20 * * * *", at(3, 15)), at(3, 40)), [at(3, 20)]);
        kept.defined_at = Some(at(3, 45));
        assert_eq!(kept.lead(&Hourly(30, "30 * * * *", at(3, 45)), at(3, 50)), [], "it was due before the change");

        let mut by_a_wrong_clock = Kept { defined_at: Some(at(23, 0)), ..Kept::default() };
        assert_eq!([at(3, 10), at(4, 0)].map(|now| by_a_wrong_clock.lead(&HOURLY, now)), [vec![], vec![at(4, 0)]]);
    }

    #[test]
    fn a_request_causes_one_run() {
        let mut kept = Kept::of(at(3, 0), "done");
        let next_second = at(3, 10) + Duration::from_secs(1);
        for (now, runs) in [(at(3, 10), &[at(3, 10)][..]), (at(3, 10), &[]), (next_second, &[next_second])] {
            kept.is_requested = true;
            assert_eq!((kept.lead(&HOURLY, now), kept.is_requested), (runs.to_vec(), runs.is_empty()));
        }
        kept.is_requested = true;
        assert_eq!(kept.lead(&HOURLY, at(4, 1)), [at(4, 0)], "a run that begins anyway fulfils it");
    }
}
