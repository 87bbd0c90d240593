//! A bounded set of threads that take turns with many jobs, such as the replicas of thousands of databases.
//!
//! A job runs on one thread at a time, and says after each turn when it wants the next one. A job that hangs keeps its
//! thread, so the others go on while fewer jobs hang than the pool has threads. A pool never has more threads than
//! jobs.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::Builder;
use std::time::{Duration, Instant};

pub(crate) trait Job: Send + Sync + 'static {
    /// Does one piece of work.
    fn run(self: &Arc<Self>) -> Next;
}

pub(crate) enum Next {
    /// The job goes to the end of the queue.
    Again,
    /// It runs at this time, or when it is woken.
    At(Instant),
    /// It runs at this time, or when it is hurried.
    AfterPause(Instant),
    End,
}

pub(crate) struct Pool<J> {
    state: Mutex<State<J>>,
    has_work: Condvar,
    has_ended: Condvar,
    name: String,
    threads_max: usize,
    stack_bytes: usize,
}

/// Names one job of a pool.
pub(crate) struct Ticket<J> {
    pool: Arc<Pool<J>>,
    id: u64,
}

struct State<J> {
    jobs: HashMap<u64, (Arc<J>, Stage)>,
    last_id: u64,
    /// A hurried job may be here twice. Only its stage says whether it waits for a turn.
    queue: VecDeque<u64>,
    /// The jobs without a turn so far. They come last, so that thousands of starting ones delay no job that has work.
    newcomers: VecDeque<u64>,
    timers: BTreeSet<(Instant, u64)>,
    running: Vec<u64>,
    threads: usize,
    idle_threads: usize,
    /// Idle threads wake at these times, so the others need no timeout for later timers.
    watched: Vec<Instant>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    New,
    Queued,
    Running(Option<Signal>),
    Waiting(Instant),
    Pausing(Instant),
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Signal {
    Woken,
    Hurried,
}

impl<J: Job> Pool<J> {
    pub fn new(name: String, threads_max: usize, stack_bytes: usize) -> Arc<Self> {
        let state = State {
            jobs: HashMap::new(),
            last_id: 0,
            queue: VecDeque::new(),
            newcomers: VecDeque::new(),
            timers: BTreeSet::new(),
            running: Vec::new(),
            threads: 0,
            idle_threads: 0,
            watched: Vec::new(),
        };
        let (has_work, has_ended) = Default::default();
        Arc::new(Pool { state: Mutex::new(state), has_work, has_ended, name, threads_max, stack_bytes })
    }

    /// The ticket for a job that [`Ticket::start`] adds later.
    pub fn reserve(self: &Arc<Self>) -> Ticket<J> {
        let mut state = self.lock();
        state.last_id += 1;
        Ticket { pool: Arc::clone(self), id: state.last_id }
    }

    pub fn running(&self) -> Vec<Arc<J>> {
        let state = self.lock();
        state.running.iter().map(|id| Arc::clone(&state.jobs[id].0)).collect()
    }

    /// Whether some job is not running.
    pub fn has_queue(&self) -> bool {
        let state = self.lock();
        state.jobs.len() > state.running.len()
    }

    /// Whether all jobs end within this time.
    pub fn ends_within(&self, time: Duration) -> bool {
        let waited = self.has_ended.wait_timeout_while(self.lock(), time, |state| !state.jobs.is_empty());
        !waited.unwrap_or_else(PoisonError::into_inner).1.timed_out()
    }

    fn add_thread(self: &Arc<Self>, state: &mut State<J>) -> io::Result<()> {
        let pool = Arc::clone(self);
        Builder::new().name(self.name.clone()).stack_size(self.stack_bytes).spawn(move || pool.work())?;
        state.threads += 1;
        Ok(())
    }

    fn work(self: Arc<Self>) {
        let mut state = self.lock();
        while state.threads <= state.jobs.len() {
            let Some((id, job)) = state.take_job(Instant::now()) else {
                state = self.wait(state);
                continue;
            };
            self.pass_on(&mut state);
            drop(state);
            let next = job.run();
            drop(job);
            state = self.lock();
            if let Some(ended) = state.on_turn_ended(id, next) {
                drop(state);
                drop(ended);
                self.has_ended.notify_all();
                state = self.lock();
            }
        }
        state.threads -= 1;
        self.has_work.notify_one();
    }

    /// The job that this thread has taken may hang, so another one must look after the queue and the timers.
    fn pass_on(self: &Arc<Self>, state: &mut State<J>) {
        if state.running.len() == state.threads && state.threads < self.threads_max.min(state.jobs.len()) {
            // After a failure, the present threads do the work.
            let _ = self.add_thread(state);
        } else if state.idle_threads > 0
            && (!state.queue.is_empty() || !state.newcomers.is_empty() || state.unwatched_timer().is_some())
        {
            self.has_work.notify_one();
        }
    }

    fn wait<'a>(&self, mut state: MutexGuard<'a, State<J>>) -> MutexGuard<'a, State<J>> {
        state.idle_threads += 1;
        if let Some(at) = state.unwatched_timer() {
            state.watched.push(at);
            let waited = self.has_work.wait_timeout(state, at.saturating_duration_since(Instant::now()));
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
            state.watched.retain(|watched| *watched != at);
        } else {
            state = self.has_work.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
        state.idle_threads -= 1;
        state
    }

    fn lock(&self) -> MutexGuard<'_, State<J>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<J> State<J> {
    fn take_job(&mut self, now: Instant) -> Option<(u64, Arc<J>)> {
        while let Some(&(_, id)) = self.timers.first().filter(|(at, _)| *at <= now) {
            self.timers.pop_first();
            self.enter(id, Stage::Queued);
        }
        while let Some(id) = self.queue.pop_front().or_else(|| self.newcomers.pop_front()) {
            if let Some((job, stage @ (Stage::Queued | Stage::New))) = self.jobs.get_mut(&id) {
                *stage = Stage::Running(None);
                self.running.push(id);
                return Some((id, Arc::clone(job)));
            }
        }
        None
    }

    /// Returns the job if it has ended.
    fn on_turn_ended(&mut self, id: u64, next: Next) -> Option<Arc<J>> {
        self.running.retain(|running| *running != id);
        let stage = match (next, self.jobs.get(&id)?.1) {
            (Next::End, _) => return self.jobs.remove(&id).map(|(job, _)| job),
            (Next::At(at), Stage::Running(None)) => Stage::Waiting(at),
            (Next::AfterPause(at), Stage::Running(None | Some(Signal::Woken))) => Stage::Pausing(at),
            _ => Stage::Queued,
        };
        self.enter(id, stage);
        None
    }

    fn enter(&mut self, id: u64, new: Stage) {
        let Some((_, stage)) = self.jobs.get_mut(&id) else { return };
        *stage = new;
        match new {
            Stage::New => self.newcomers.push_back(id),
            Stage::Queued => self.queue.push_back(id),
            Stage::Waiting(at) | Stage::Pausing(at) => drop(self.timers.insert((at, id))),
            Stage::Running(_) => {}
        }
    }

    fn unwatched_timer(&self) -> Option<Instant> {
        self.timers.first().map(|(at, _)| *at).filter(|at| self.watched.iter().all(|watched| at < watched))
    }
}

impl<J: Job> Ticket<J> {
    /// Fails only if the pool has no thread, and cannot start one.
    pub fn start(&self, job: Arc<J>) -> io::Result<()> {
        let mut state = self.pool.lock();
        let are_all_busy = state.running.len() == state.threads && state.threads < self.pool.threads_max;
        if are_all_busy
            && let Err(error) = self.pool.add_thread(&mut state)
            && state.threads == 0
        {
            return Err(error);
        }
        state.jobs.insert(self.id, (job, Stage::New));
        state.newcomers.push_back(self.id);
        self.pool.has_work.notify_one();
        Ok(())
    }

    /// The job may have work. This does not end a pause.
    pub fn wake(&self) {
        self.signal(Signal::Woken);
    }

    /// A caller waits for the job, so it needs no pause, and overtakes the queue.
    pub fn hurry(&self) {
        self.signal(Signal::Hurried);
    }

    fn signal(&self, signal: Signal) {
        let mut state = self.pool.lock();
        let Some((_, stage)) = state.jobs.get_mut(&self.id) else { return };
        match (*stage, signal) {
            (Stage::Running(earlier), _) => return *stage = Stage::Running(earlier.max(Some(signal))),
            (Stage::Queued | Stage::Pausing(_), Signal::Woken) => return,
            (Stage::New, Signal::Woken) => state.enter(self.id, Stage::Queued),
            (Stage::New | Stage::Queued, Signal::Hurried) => return state.queue.push_front(self.id),
            (Stage::Waiting(at), _) | (Stage::Pausing(at), Signal::Hurried) => {
                state.timers.remove(&(at, self.id));
                state.enter(self.id, Stage::Queued);
            }
        }
        let has_idle_thread = state.idle_threads > 0;
        drop(state);
        if has_idle_thread {
            self.pool.has_work.notify_one();
        }
    }
}

impl<J> Clone for Ticket<J> {
    fn clone(&self) -> Self {
        Ticket { pool: Arc::clone(&self.pool), id: self.id }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, Sender, channel};

    use super::*;

    const HANG: Duration = Duration::from_secs(60);

    /// Reports each turn, and then does what the test says.
    struct Puppet {
        turns: Sender<()>,
        orders: Mutex<Receiver<Next>>,
    }

    impl Job for Puppet {
        fn run(self: &Arc<Self>) -> Next {
            let _ = self.turns.send(());
            self.orders.lock().unwrap().recv().unwrap_or(Next::End)
        }
    }

    fn start(pool: &Arc<Pool<Puppet>>) -> (Ticket<Puppet>, Receiver<()>, Sender<Next>) {
        let ((turns, turn), (order, orders)) = (channel(), channel());
        let ticket = pool.reserve();
        ticket.start(Arc::new(Puppet { turns, orders: Mutex::new(orders) })).unwrap();
        (ticket, turn, order)
    }

    fn await_stage(ticket: &Ticket<Puppet>, wanted: Stage) {
        let began = Instant::now();
        while ticket.pool.lock().jobs[&ticket.id].1 != wanted {
            assert!(began.elapsed() < HANG);
            std::thread::yield_now();
        }
    }

    #[test]
    fn jobs_and_their_timers_go_on_beside_hung_ones() {
        let pool = Pool::new("test".to_owned(), 3, 1 << 20);
        let hung = [start(&pool), start(&pool)];
        let others: Vec<_> = (0..50).map(|_| start(&pool)).collect();
        for (_, _, order) in &others {
            order.send(Next::At(Instant::now() + Duration::from_millis(5))).unwrap();
            order.send(Next::End).unwrap();
        }
        for (_, turn, _) in others.iter().flat_map(|job| [job, job]) {
            turn.recv_timeout(HANG).unwrap();
        }
        assert!(pool.lock().threads <= 3);
        assert!(!pool.ends_within(Duration::ZERO));
        drop(hung);
        assert!(pool.ends_within(HANG));
    }

    #[test]
    fn a_job_with_work_overtakes_those_that_have_not_begun() {
        let pool = Pool::new("test".to_owned(), 1, 1 << 20);
        let (_, turn, order) = start(&pool);
        turn.recv_timeout(HANG).unwrap();
        let (_, later_turn, _later_order) = start(&pool);
        order.send(Next::Again).unwrap();
        turn.recv_timeout(HANG).unwrap();
        assert!(later_turn.try_recv().is_err());
        drop(order);
        later_turn.recv_timeout(HANG).unwrap();
    }

    #[test]
    fn a_signal_during_a_turn_is_not_lost_and_only_a_caller_ends_a_pause() {
        let pool = Pool::new("test".to_owned(), 3, 1 << 20);
        let (ticket, turn, order) = start(&pool);
        let late = Instant::now() + 10 * HANG;
        turn.recv_timeout(HANG).unwrap();
        ticket.wake();
        order.send(Next::At(late)).unwrap();
        turn.recv_timeout(HANG).unwrap();
        ticket.wake();
        order.send(Next::AfterPause(late)).unwrap();
        await_stage(&ticket, Stage::Pausing(late));
        ticket.wake();
        assert!(pool.lock().jobs[&ticket.id].1 == Stage::Pausing(late));
        ticket.hurry();
        turn.recv_timeout(HANG).unwrap();
        assert_eq!(pool.lock().threads, 1, "one job needs one thread");
    }
}
