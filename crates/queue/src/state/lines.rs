//! The scheduler of a queue: it decides which ready job starts next. It gives each job key its order, its concurrency
//! limit and its rate limit, and is fair between the keys.
//!
//! * A *line* is the sub-queue of one job key. The jobs without a key share one line.
//! * A line has four *lanes*, each sorted by job id: one for each priority, and `BEHIND` for the ordered jobs that wait
//!   for an earlier ordered job.
//! * A *seat* is the entry of one job in a lane. One sorted set has the seats of all lines.
//! * A line is *open* while its concurrency limit and its rate limit allow a start.
//! * A *turn* is a position in the round-robin of one priority. The open line with the lowest turn starts a job, and
//!   then gets a new, highest turn.
//!
//! Higher priorities start first. To prevent starvation, a lower priority gets a start after it was passed over
//! `PASSED_MAX` times. Every operation takes O(log n). Snapshots store the field names in this file.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use slimcluster::LogTime;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::rate::Rate;
use super::record::{JobId, Order, Priority};
use super::sorted::Sorted;

/// For high, normal and low: the priority gets the next start once it was passed over this often.
const PASSED_MAX: [u8; 3] = [u8::MAX, 4, 16];
/// The number of the lane after those of the priorities.
const BEHIND: usize = 3;
/// The highest two bits of a seat are its lane.
const ID_BITS: u32 = 62;

/// A hash of the job key, which is smaller than the key. A collision only makes two keys share one line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct LineId(u64);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Lines {
    /// The seed of the hash. It is random, so that a client cannot choose a key that collides with another one.
    seed: u64,
    lines: Sorted<LineId, Line>,
    seats: Sorted<Seat>,
    /// The round-robin of each priority: the open lines that have a job in that lane, by their turns.
    turns: [Sorted<u64, LineId>; 3],
    last_turn: u64,
    passed: Passed,
    /// The timers of rate-limited lines: when the next start is allowed, or when a line without jobs can be deleted.
    wakes: Sorted<(LogTime, LineId)>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    /// The jobs in all states. Dead ones count, so that the limits still hold when they are retried.
    jobs: u32,
    running: u32,
    /// The concurrency limit, or 0 for none.
    running_max: u16,
    rate: Option<Box<Rate>>,
    /// The turn of each priority's lane, or 0 if it is empty. A line keeps its turns while it is closed.
    turns: [u64; 3],
    /// Prevents starvation within this line. The counts in [`Lines`] are not enough, because other lines reset them
    /// while this one is closed.
    passed: Passed,
    is_open: bool,
    /// An ordered job of this line has [`Order::First`], so further ordered jobs must wait behind it.
    has_first: bool,
}

/// How often each priority was passed over while it had a job.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
struct Passed([u8; 3]);

impl Passed {
    /// The lowest priority that has a job and was passed over often enough.
    fn overdue(self, has_job: impl Fn(usize) -> bool) -> Option<usize> {
        // The lanes below `BEHIND` are the priorities: 0 is high, 1 is normal, and 2 is low.
        (0..BEHIND).rfind(|lane| has_job(*lane) && self.0[*lane] >= PASSED_MAX[*lane])
    }

    /// Records a start in `lane`, which passes over each lower priority that has a job.
    fn note_start(&mut self, lane: usize, has_job: impl Fn(usize) -> bool) {
        self.0[lane] = 0;
        (lane + 1..BEHIND)
            .filter(|lower| has_job(*lower))
            .for_each(|lower| self.0[lower] = self.0[lower].saturating_add(1));
    }
}

/// A job in a lane of a line. The number has the lane in its two highest bits, and the job id in the others. So the set
/// of seats is sorted by line, then by lane, then by id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Seat(LineId, u64);

impl Seat {
    fn new(line: LineId, lane: usize, id: JobId) -> Self {
        Seat(line, (lane as u64) << ID_BITS | id.0)
    }
}

impl Lines {
    pub fn len(&self) -> usize {
        self.lines.len()
    }

    /// Sets the hash seed before the first line is created. A later change would move keys to other lines.
    pub fn seed(&mut self, seed: impl FnOnce() -> u64) {
        if self.seed == 0 && self.lines.is_empty() {
            self.seed = seed();
        }
    }

    pub fn of(&self, key: &[u8]) -> LineId {
        LineId(xxh3_64_with_seed(key, self.seed))
    }

    /// Counts a new job, and creates its line if necessary. Limits that the job names replace those of the line.
    pub fn join(&mut self, now: LogTime, id: LineId, running_max: Option<u16>, rate: Option<(u32, Duration)>) {
        if self.lines.get(&id).is_none() {
            self.lines.insert(id, Line::default());
        }
        self.change(now, id, |line| {
            line.jobs += 1;
            line.running_max = running_max.unwrap_or(line.running_max);
            if let Some((starts, per)) = rate {
                line.rate.get_or_insert_default().set(starts, per);
            }
        });
    }

    /// Stops counting a job that is deleted.
    pub fn leave(&mut self, now: LogTime, id: LineId) {
        self.change(now, id, |line| line.jobs -= 1);
    }

    /// Adds an ordered job: it is the first one of its line, or waits in the lane `BEHIND`.
    pub fn enter_order(&mut self, id: LineId, job: JobId) -> Order {
        // The line of a job always exists. `Any`, which means not ordered, is only a fallback.
        let Some(line) = self.lines.get_mut(&id) else { return Order::Any };
        if !std::mem::replace(&mut line.has_first, true) {
            return Order::First;
        }
        self.seats.insert(Seat::new(id, BEHIND, job), ());
        Order::Behind
    }

    /// Removes an ordered job that is dead or deleted. If it was the first one, this returns its successor.
    pub fn leave_order(&mut self, id: LineId, job: JobId, order: Order) -> Option<JobId> {
        // The job that leaves the lane `BEHIND`: this one, or the successor that becomes the first.
        let leaving = match order {
            Order::Any => return None,
            Order::Behind => Some(job),
            Order::First => self.head(id, BEHIND),
        };
        match leaving {
            Some(leaving) => drop(self.seats.remove(&Seat::new(id, BEHIND, leaving))),
            // The first job has no successor, so the next ordered push becomes the first.
            None => self.lines.get_mut(&id)?.has_first = false,
        }
        if order == Order::First { leaving } else { None }
    }

    /// Adds a ready job to the lane of its priority. A lane that was empty joins the end of the round-robin.
    pub fn seat(&mut self, id: LineId, priority: Priority, job: JobId) {
        let lane = priority as usize;
        self.seats.insert(Seat::new(id, lane, job), ());
        if self.lines.get(&id).is_some_and(|line| line.turns[lane] == 0) {
            self.renew_turn(id, lane);
        }
    }

    /// Removes a job from the lane of its priority. A lane that becomes empty leaves the round-robin.
    pub fn unseat(&mut self, id: LineId, priority: Priority, job: JobId) {
        let lane = priority as usize;
        self.seats.remove(&Seat::new(id, lane, job));
        if self.head(id, lane).is_none() {
            self.set_turn(id, lane, 0);
        }
    }

    pub fn has_next(&self) -> bool {
        self.turns.iter().any(|turns| !turns.is_empty())
    }

    /// The job that starts next. This chooses the priority, then the line whose turn it is, then the lane's oldest job.
    pub fn next(&self) -> Option<JobId> {
        let has_job = |lane: usize| !self.turns[lane].is_empty();
        let lane = self.passed.overdue(has_job).or_else(|| (0..BEHIND).find(|lane| has_job(*lane)))?;
        let id = self.turns[lane].first()?.1;
        let line = self.lines.get(&id)?;
        // A lower priority that is overdue within this line goes first.
        self.head(id, line.passed.overdue(|lower| lower > lane && line.turns[lower] != 0).unwrap_or(lane))
    }

    /// Records that the job from [`Lines::next`] has started. The caller has removed its seat. Its lane moves to the
    /// end of the round-robin.
    pub fn start(&mut self, now: LogTime, id: LineId, priority: Priority) {
        let lane = priority as usize;
        // A lane that this start has emptied has the turn 0, and stays out of the round-robin.
        if self.lines.get(&id).is_some_and(|line| line.turns[lane] != 0) {
            self.renew_turn(id, lane);
        }
        self.passed.note_start(lane, |lane| !self.turns[lane].is_empty());
        self.change(now, id, |line| {
            line.passed.note_start(lane, |lane| line.turns[lane] != 0);
            line.running += 1;
            line.rate.iter_mut().for_each(|rate| rate.start(now));
        });
    }

    /// A job no longer runs.
    pub fn stop(&mut self, now: LogTime, id: LineId) {
        self.change(now, id, |line| line.running -= 1);
    }

    pub fn deadline(&self) -> Option<LogTime> {
        self.wakes.first().map(|((at, _), ())| *at)
    }

    /// Handles the earliest timer. Returns false if none is due.
    pub fn wake_one(&mut self, now: LogTime) -> bool {
        let Some(&((_, id), ())) = self.wakes.first().filter(|((at, _), ())| *at <= now) else { return false };
        // Only the time has passed. `change` then reopens the line, or deletes it if it has no jobs.
        self.change(now, id, |_| ());
        true
    }

    /// The jobs in all lanes from this seat on, each with its seat.
    #[cfg(feature = "http")]
    pub fn seats_from(&self, (line, seat): (u64, u64)) -> impl Iterator<Item = (JobId, (u64, u64))> {
        let seats = self.seats.iter_from(&Seat(LineId(line), seat));
        seats.map(|(Seat(line, seat), ())| (JobId(seat & ((1 << ID_BITS) - 1)), (line.0, *seat)))
    }

    /// The oldest job in a lane.
    fn head(&self, id: LineId, lane: usize) -> Option<JobId> {
        let (Seat(line, seat), ()) = self.seats.iter_from(&Seat::new(id, lane, JobId(0))).next()?;
        let is_in_lane = *line == id && seat >> ID_BITS == lane as u64;
        if is_in_lane { Some(JobId(seat & ((1 << ID_BITS) - 1))) } else { None }
    }

    /// Moves a lane to the end of its round-robin.
    fn renew_turn(&mut self, id: LineId, lane: usize) {
        self.last_turn += 1;
        self.set_turn(id, lane, self.last_turn);
    }

    /// Sets the turn of a lane, or removes it with 0. Only open lines are in the round-robin.
    fn set_turn(&mut self, id: LineId, lane: usize, turn: u64) {
        let Some(line) = self.lines.get_mut(&id) else { return };
        let before = std::mem::replace(&mut line.turns[lane], turn);
        if line.is_open && turn != 0 {
            self.turns[lane].insert(turn, id);
        }
        if line.is_open && before != 0 {
            self.turns[lane].remove(&before);
        }
    }

    /// Changes a line. Then opens or closes it, sets its timer, and deletes it if it is no longer needed.
    fn change(&mut self, now: LogTime, id: LineId, change: impl FnOnce(&mut Line)) {
        let Some(line) = self.lines.get_mut(&id) else { return };
        change(line);
        let mut is_open = line.running_max == 0 || line.running < line.running_max.into();
        let mut is_needed = line.jobs > 0;
        if let Some(rate) = &mut line.rate {
            // A line without jobs stays until its last start no longer matters. Otherwise a new push would get a fresh
            // line, and could exceed the rate.
            let wake = Some(if is_needed { rate.next_start() } else { rate.idle_at() }).filter(|at| *at > now);
            if wake != rate.wake {
                rate.wake.and_then(|before| self.wakes.remove(&(before, id)));
                wake.into_iter().for_each(|wake| self.wakes.insert((wake, id), ()));
                rate.wake = wake;
            }
            // A pending timer means that the rate allows no start yet, or that a line without jobs must stay.
            is_open &= wake.is_none();
            is_needed |= wake.is_some();
        }
        // A line that opens or closes enters or leaves the round-robins. It keeps its turns, and so its place.
        if is_open != std::mem::replace(&mut line.is_open, is_open) {
            for (turns, turn) in self.turns.iter_mut().zip(line.turns).filter(|(_, turn)| *turn != 0) {
                if is_open {
                    turns.insert(turn, id);
                } else {
                    turns.remove(&turn);
                }
            }
        }
        if !is_needed {
            self.lines.remove(&id);
        }
    }
}
