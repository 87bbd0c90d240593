//! The threads of one process around its page store: the callers, and the steps of checkpoints.

use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use slimcluster_core::Term;
use slimcluster_core::base::random::Random;
use slimcluster_core::io::{Input, RequestId};
use slimcluster_core::machine::disk::DiskMachine;
use slimcluster_pages::{Pages, WriterId};

use super::Model;
use super::application::{Application, Round, Signals};
use super::caller::Caller;
use super::machine::PageMachine;
use super::sender::Sender;
use crate::checkers::{Verdict, Violation};
use crate::cluster::clock::{MILLISECOND, SECOND};
use crate::cluster::disk::Mounted;
use crate::cluster::network::Endpoint;
use crate::load::caller_kind::CallerKind;
use crate::run::parameters::Parameters;
use crate::world::phase::Phase;
use crate::world::{Place, World};

/// The threads are stuck in a busy loop if they wake each other more often than this at one moment.
const TURNS_MAX: usize = 1_000;
/// A checkpoint has about this many steps.
const STEPS_OF_A_CHECKPOINT: u64 = 10;

pub struct Program {
    pub(super) application: Rc<Application>,
    pub(super) machine: PageMachine,
    pub(super) sender: Sender,
    pub(super) rng: Random,
    callers: Vec<Pin<Box<dyn Future<Output = Violation>>>>,
    is_answered: Arc<Answered>,
    /// The term of the leader, and whether that is this node.
    leader: Option<(Term, bool)>,
    last_request: u64,
    /// The next planned run, in virtual time.
    runs_at: u64,
    /// The next step of the running checkpoint.
    checkpoint_at: Option<u64>,
}

#[derive(Default)]
struct Answered(AtomicBool);

impl Wake for Answered {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Program {
    pub fn new(disk: Arc<Mounted>, model: Rc<RefCell<Model>>, world: &Parameters, mut rng: Random) -> Self {
        let host = Arc::new(Signals::default());
        let parameters = world.pages;
        let pages = Pages::new(Arc::clone(&host) as _, WriterId(rng.next()), parameters.draw_limits(&mut rng));
        let machine = PageMachine::new(Arc::clone(&pages), disk);
        let application = Rc::new(Application {
            pages,
            host,
            model,
            parameters,
            // All worlds have about the same load. Some beats of different processes coincide.
            beat: (world.nodes * parameters.connections) as u64 * (1 + rng.below(3)) * 30 * MILLISECOND,
            now: Cell::default(),
            wakes_at: Cell::default(),
            has_load: Cell::default(),
            writes: Cell::default(),
            asked_since: Cell::default(),
            served: Default::default(),
            open_transactions: Cell::default(),
            settling: Cell::default(),
            rounds: RefCell::default(),
            waiters: RefCell::default(),
        });
        let caller = |number| Box::pin(Caller::new(Rc::clone(&application), number, rng.fork(0)).run()) as _;
        let callers = (0..parameters.connections).map(caller).collect();
        Program {
            application,
            machine,
            sender: Default::default(),
            rng,
            callers,
            is_answered: Default::default(),
            leader: None,
            last_request: Default::default(),
            runs_at: Default::default(),
            checkpoint_at: Default::default(),
        }
    }

    pub fn machine(&self) -> Box<dyn DiskMachine> {
        Box::new(self.machine.share())
    }

    /// Asks for a commit and a read that begin after this time.
    pub fn ask(&self, since: u64) {
        self.application.asked_since.set(Some(since));
    }

    /// When the last commit and the last read began that have succeeded.
    pub fn served(&self) -> [Option<u64>; 2] {
        self.application.served.each_ref().map(Cell::get)
    }

    /// Whether a transaction is open, or a command may still follow.
    pub fn is_busy(&self) -> bool {
        self.application.open_transactions.get() > 0 || self.sender.is_busy()
    }

    /// The last calls before a crash may be those of a checkpoint.
    pub fn hurry_checkpoint(&mut self) {
        while self.rng.chance(7, 8) && self.application.pages.step_checkpoint() {}
    }

    pub(super) fn next_request(&mut self) -> RequestId {
        self.last_request += 1;
        CallerKind::OnDisk.request(self.last_request)
    }

    /// Every second leader gets the writes of all nodes.
    fn follow_leader(&mut self, leader: Option<(Term, bool)>) {
        if std::mem::replace(&mut self.leader, leader) != leader {
            if leader.is_some() {
                self.application.pages.on_new_leader();
            }
            self.application.pages.set_home(leader.is_some_and(|(term, leads)| leads && term.0.is_multiple_of(2)));
        }
    }

    /// Returns whether another turn must follow at once.
    fn poll_callers(&mut self) -> Result<bool, Violation> {
        let waker = Waker::from(Arc::clone(&self.is_answered));
        self.is_answered.0.store(false, Ordering::Relaxed);
        self.application.wakes_at.set(u64::MAX);
        for caller in &mut self.callers {
            if let Poll::Ready(violation) = caller.as_mut().poll(&mut Context::from_waker(&waker)) {
                return Err(violation);
            }
        }
        Ok(self.is_answered.0.load(Ordering::Relaxed) || self.application.host.sender.load(Ordering::Relaxed))
    }
}

impl World {
    /// The program of a process, with its clocks set to the present.
    pub(crate) fn program(&mut self, endpoint: Endpoint) -> Option<&mut Program> {
        let Place { process, clock, .. } = &mut self.places[endpoint.place];
        let process = process.as_mut().filter(|process| process.endpoint == endpoint)?;
        let time = process.time(clock, self.now);
        let program = process.app.on_disk.as_mut()?.program()?;
        program.application.now.set(self.now);
        program.application.host.micros.store(time.as_micros(), Ordering::Relaxed);
        Some(program)
    }

    /// Lets all threads of the program do the work that is due.
    pub(crate) fn run_program(&mut self, endpoint: Endpoint) -> Verdict {
        let now = self.now;
        let name = endpoint.place + 1;
        let has_load = self.has_load_on_disk(endpoint);
        let Some(application) = self.program(endpoint).map(|program| Rc::clone(&program.application)) else {
            return Ok(());
        };
        let Some(process) = self.process(endpoint).filter(|process| process.frozen_until <= now && !process.stopped)
        else {
            return Ok(());
        };
        if process.is_stopping {
            application.pages.on_stopping();
        }
        let writes = process.node.condition().sql_writes();
        if application.writes.get().0 != writes {
            application.writes.set((writes, now));
            application.pages.allow(writes);
        }
        let leader = process.node.raft().and_then(|raft| Some((raft.term(), raft.leader()? == raft.id())));
        if let Some(program) = self.program(endpoint) {
            program.follow_leader(leader);
        }
        application.has_load.set(has_load);
        for _ in 0..TURNS_MAX {
            self.run_sender(endpoint)?;
            self.advance_rounds(endpoint, &application);
            let polled = self.program(endpoint).map_or(Ok(false), Program::poll_callers);
            if !polled
                .map_err(|Violation { property, detail }| Violation::of(property, format!("n{name}, {detail}")))?
            {
                self.advance_rounds(endpoint, &application);
                self.run_checkpoint(endpoint);
                self.plan_program(endpoint);
                return Ok(());
            }
        }
        Err(Violation::of("no spinning", format!("the sender and the connections of n{name} keep waking each other")))
    }

    /// The host has reached the index of a read, or has refused it. Returns `None` for the request of other callers.
    pub(crate) fn on_round(&mut self, endpoint: Endpoint, request: RequestId, is_confirmed: bool) -> Option<()> {
        let copy = self.copy(endpoint)?;
        let next = if is_confirmed { Round::Behind(copy.backlog.last()) } else { Round::Refused };
        *copy
            .program()?
            .application
            .rounds
            .borrow_mut()
            .values_mut()
            .find(|round| **round == Round::Asked(request))? = next;
        self.try_later(0, move |world| world.run_program(endpoint));
        Some(())
    }

    /// Other crashes hardly ever hit the few steps that change the files. `weight` is in thousandths of the rate.
    pub(crate) fn maybe_crash_program(&mut self, endpoint: Endpoint, weight: u64) {
        let rate = if self.has_faults() { self.parameters.pages.crash } else { 0 };
        let Some(Program { rng, .. }) = self.program(endpoint) else { return };
        if rng.chance(rate * weight, 100_000) {
            let power_loss = rng.chance(3, 4);
            self.crash_after(0, endpoint, power_loss);
        }
    }

    pub(super) fn has_faults(&self) -> bool {
        self.scenario.phase == Phase::Faults && !self.is_spared()
    }

    fn advance_rounds(&mut self, endpoint: Endpoint, application: &Application) {
        let reached = self.copy(endpoint).and_then(|copy| copy.replica.readable()).map(|bookmark| bookmark.last());
        for round in application.rounds.borrow_mut().values_mut() {
            match *round {
                Round::Behind(last) if Some(last) <= reached => *round = Round::Done,
                Round::Wanted => {
                    let Some(request) = self.program(endpoint).map(Program::next_request) else { return };
                    *round = Round::Asked(request);
                    self.deliver(endpoint, Input::Read { request, by_lease: self.parameters.is_by_lease(request) });
                }
                _ => {}
            }
        }
    }

    fn run_checkpoint(&mut self, endpoint: Endpoint) {
        let now = self.now;
        let (low, span) = self.parameters.write_latency;
        let Some(Program { application, checkpoint_at, rng, .. }) = self.program(endpoint) else { return };
        let has_more = checkpoint_at.take_if(|at| *at <= now).is_some() && application.pages.step_checkpoint();
        if application.host.checkpoint.swap(false, Ordering::Relaxed) || has_more {
            let span = if rng.chance(1, 32) { SECOND } else { span };
            checkpoint_at.get_or_insert(now + low + rng.below(span + 1));
            self.maybe_crash_program(endpoint, 1_000 / STEPS_OF_A_CHECKPOINT);
        }
    }

    /// A pause or a fault of the clock spoils this plan. [`World::use_disk_machine`] then runs the program.
    fn plan_program(&mut self, endpoint: Endpoint) {
        let now = self.now;
        let timeout = self.program(endpoint).and_then(|program| program.sender.timeout);
        let Place { process: Some(process), clock, .. } = &self.places[endpoint.place] else { return };
        let timeout = timeout.and_then(|timeout| process.world_time(clock, timeout));
        let Some(program) = self.program(endpoint) else { return };
        let times = timeout.into_iter().chain(program.checkpoint_at);
        let at = times.fold(program.application.wakes_at.get(), u64::min).max(now + 1);
        if at != u64::MAX && (at < program.runs_at || program.runs_at <= now) {
            program.runs_at = at;
            self.try_later(at - now, move |world| {
                let is_due = world.program(endpoint).is_some_and(|program| program.runs_at == at);
                if is_due { world.run_program(endpoint) } else { Ok(()) }
            });
        }
    }
}
