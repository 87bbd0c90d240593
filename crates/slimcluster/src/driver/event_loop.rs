//! The event loop of a node. Each turn handles everything that has arrived.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use rustix::time::{ClockId, clock_gettime};
use slimcluster_core::coordination::Fence;
use slimcluster_core::node::io::{Input, LinkId, Output, Submit, Tenure};
use slimcluster_core::node::{Node, messages};
use slimcluster_core::write_queue::Job;
use slimcluster_core::{Instant, WallTime};
use slimcluster_wal::backup::Head;

use super::answers::Answers;
use super::disk::read_thread::ReadThread;
use super::disk::wal_thread::WalThread;
use super::group::apply_thread::{self, ApplyThread};
use super::inbox::Request;
use super::net::datagrams::{receive_announcements, receive_datagrams};
use super::net::gate::Gate;
use super::net::links::Links;
use super::net::resolve::Sources;
use super::publish::Publisher;
use super::shared::Shared;
use super::sleeper::Sleeper;
use crate::discovery::Discover;
use crate::services::hold::Hold;
use crate::services::locks::on_loop::Locks;
use crate::spawn::spawn_local;
use crate::storage::{Phase, SnapshotStore};
use crate::transport::{DatagramSocket, Endpoint, MulticastSocket, Stream, StreamListener};

/// The queue of inputs from tasks on the loop's own thread. Clones share the queue.
#[derive(Clone)]
pub(crate) struct Arrivals(Rc<ArrivalsInner>);

struct ArrivalsInner {
    waiting: RefCell<Vec<Arrival>>,
    bytes: Cell<usize>,
    dropped: Cell<u64>,
    shared: Arc<Shared>,
}

pub(super) enum Arrival {
    Input(Input),
    Stream(Box<dyn Stream>, SocketAddr),
    /// The flag says that the dialled host has refused the connection.
    Ended(LinkId, String, bool),
}

// The limit for the bytes that wait for the next turn. Beyond it, stream readers wait and datagrams are dropped.
const ARRIVED_BYTES_MAX: usize = 16 << 20;

impl Arrivals {
    pub fn new(shared: Arc<Shared>) -> Self {
        let inner = ArrivalsInner { waiting: RefCell::default(), bytes: Cell::new(0), dropped: Cell::new(0), shared };
        Arrivals(Rc::new(inner))
    }

    pub fn shared(&self) -> &Shared {
        &self.0.shared
    }

    pub fn push(&self, input: Input) {
        self.0.bytes.set(self.0.bytes.get() + input.waiting_bytes());
        self.add(Arrival::Input(input));
    }

    pub fn push_ended(&self, link: LinkId, reason: String, is_refused: bool) {
        self.add(Arrival::Ended(link, reason, is_refused));
    }

    pub fn push_datagram(&self, input: Input) {
        if self.0.bytes.get() < ARRIVED_BYTES_MAX {
            self.push(input);
        } else {
            self.drop_datagram();
        }
    }

    pub fn drop_datagram(&self) {
        self.0.dropped.set(self.0.dropped.get() + 1);
    }

    pub fn dropped(&self) -> u64 {
        self.0.dropped.get()
    }

    /// Waits while the queue is full.
    pub async fn wait_for_room(&self) {
        while self.0.bytes.get() >= ARRIVED_BYTES_MAX {
            tokio::task::yield_now().await;
        }
    }

    fn add(&self, arrival: Arrival) {
        let mut waiting = self.0.waiting.borrow_mut();
        if waiting.is_empty() {
            self.0.shared.inbox.wake();
        }
        waiting.push(arrival);
    }

    fn take(&self) -> Vec<Arrival> {
        self.0.bytes.set(0);
        self.0.waiting.take()
    }
}

/// The node's clock. It starts with the node and never goes back. Unlike the clock of the standard library, it also
/// counts the time in which the machine sleeps, because the other nodes go on meanwhile.
#[derive(Clone, Copy)]
pub(crate) struct Clock {
    started: Duration,
}

impl Clock {
    pub fn start() -> Self {
        Clock { started: uptime() }
    }

    pub fn now(self) -> Instant {
        let elapsed = uptime().saturating_sub(self.started);
        Instant::from_micros(u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX))
    }

    pub(super) fn at(self, instant: Instant) -> tokio::time::Instant {
        // Wait at most one year, because a later deadline could exceed the range of the clock.
        let never = Duration::from_secs(86_400 * 365);
        tokio::time::Instant::now() + instant.since(self.now()).min(never)
    }
}

/// The time since the machine was started.
fn uptime() -> Duration {
    #[cfg(target_os = "linux")]
    let clock = ClockId::Boottime;
    #[cfg(not(target_os = "linux"))]
    let clock = ClockId::Monotonic;
    let time = clock_gettime(clock);
    Duration::new(u64::try_from(time.tv_sec).unwrap_or(0), u32::try_from(time.tv_nsec).unwrap_or(0))
}

pub(super) struct EventLoop {
    pub node: Node,
    pub clock: Clock,
    pub shared: Arc<Shared>,
    pub io: Io,
    pub workers: Option<Workers>,
    pub locks: Locks,
}

pub(super) struct Io {
    pub arrivals: Arrivals,
    gate: Rc<Gate>,
    links: Links,
    datagrams: Arc<dyn DatagramSocket>,
    multicast: Option<Arc<dyn MulticastSocket>>,
    sources: Sources,
}

/// The threads of a node with consensus.
pub(super) struct Workers {
    pub wal: WalThread,
    pub read: ReadThread,
    pub apply: ApplyThread,
    pub snapshots: Arc<dyn SnapshotStore>,
    pub storage: String,
}

impl Io {
    pub fn new(endpoint: Endpoint, gate: Gate, sources: Vec<Arc<dyn Discover>>, arrivals: Arrivals) -> Self {
        let gate = Rc::new(gate);
        let Endpoint { datagrams, streams, multicast, .. } = endpoint;
        let datagrams: Arc<dyn DatagramSocket> = datagrams.into();
        let multicast: Option<Arc<dyn MulticastSocket>> = multicast.map(Into::into);
        spawn_local(receive_datagrams(Arc::clone(&datagrams), Rc::clone(&gate), arrivals.clone()));
        if let Some(multicast) = &multicast {
            spawn_local(receive_announcements(Arc::clone(multicast), Rc::clone(&gate), arrivals.clone()));
        }
        spawn_local(accept(Arc::clone(&streams), arrivals.clone()));
        let sources = Sources::new(sources, Arc::clone(&streams), arrivals.clone());
        let links = Links::new(streams, Rc::clone(&gate), arrivals.clone());
        Io { arrivals, gate, links, datagrams, multicast, sources }
    }
}

async fn accept(listener: Arc<dyn StreamListener>, arrivals: Arrivals) {
    loop {
        match poll_fn(|cx| listener.poll_accept(cx)).await {
            Ok((stream, from)) => arrivals.add(Arrival::Stream(stream, from)),
            Err(error) => {
                // The process has no file descriptors left, or the peer went away before it was accepted.
                tracing::debug!("accepting a connection failed: {error}");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Turn {
    Wait,
    Stopped,
    Aborted,
}

impl EventLoop {
    /// Runs the node until it has stopped and its threads have ended.
    pub async fn run(mut self) {
        let mut publisher = Publisher::new(Arc::clone(&self.shared));
        let mut answers = Answers::default();
        let mut stop_by = None;
        let mut sleeper = Sleeper::new(self.clock);
        let end = loop {
            match self.turn(&mut publisher, &mut answers, &mut stop_by) {
                Turn::Wait => {}
                end => break end,
            }
            let now = self.clock.now();
            if stop_by.is_some_and(|at| at <= now) {
                tracing::warn!(node = self.shared.node_name, "the node did not stop in order within {STOP_MAX:?}");
                break Turn::Stopped;
            }
            let deadline = self.node.poll_timeout().into_iter().chain(stop_by).min();
            if self.shared.pulse.beat(now, deadline) {
                self.shared.changes.send_modify(|count| *count += 1);
            }
            sleeper.wait(&self.shared.inbox, deadline).await;
        };
        self.shared.pulse.beat(self.clock.now(), None);
        let held = self.end(end).await;
        publisher.stopped("the node was shut down", held);
    }

    fn turn(&mut self, publisher: &mut Publisher, answers: &mut Answers, stop_by: &mut Option<Instant>) -> Turn {
        // Read the clock after the requests, because a lease must be valid after its read has arrived.
        let waiting = self.shared.inbox.take();
        let now = self.clock.now();
        self.node.begin_turn(now, wall_time());
        for arrival in self.io.arrivals.take() {
            self.arrived(arrival);
        }

        for report in waiting.reports {
            self.node.handle(report);
        }
        let mut commands = &waiting.commands[..];
        for request in waiting.requests {
            match request {
                Request::Abort => return Turn::Aborted,
                Request::Shutdown => {
                    stop_by.get_or_insert(now + STOP_MAX);
                    self.shared.stopping.store(true, Ordering::Relaxed);
                    self.node.handle(Input::Shutdown);
                }
                request => self.requested(request, &mut commands, answers),
            }
        }
        self.node.end_turn();
        let mut turn = Turn::Wait;
        while let Some(output) = self.node.poll_output() {
            match output {
                Output::Submitted { request, outcome } => answers.submits.answer(request, outcome),
                Output::ReadReady { request, index } => answers.reads.answer(request, index),
                Output::Changed { request, result } => answers.changes.answer(request, result),
                Output::Lock(event) => self.locks.on_event(event, self.clock, &self.shared),
                Output::LockRefused { waiter, refused } => self.locks.on_refused(waiter, refused),
                Output::Message(output) => self.on_message(output, answers),
                Output::Tenure(tenure) => self.on_tenure(tenure),
                Output::Event(event) => publisher.event(now, &self.node, event),
                Output::Stopped => turn = Turn::Stopped,
                output => self.carry_out(output),
            }
        }
        self.io.links.flush();
        publisher.view(now, &self.node, &self.io.gate, self.io.arrivals.dropped());
        turn
    }

    fn arrived(&mut self, arrival: Arrival) {
        let links = &mut self.io.links;
        match arrival {
            Arrival::Input(Input::Frame { link, bytes }) => {
                // The core may have closed the link after the frame arrived.
                if links.contains(link) {
                    self.node.handle(Input::Frame { link, bytes });
                }
            }
            Arrival::Input(Input::Connected(link)) if !links.contains(link) => {}
            Arrival::Input(input) => self.node.handle(input),
            Arrival::Stream(stream, from) => {
                let link = links.accept(stream, from);
                self.node.handle(Input::Accepted { link, from });
            }
            Arrival::Ended(link, reason, is_refused) => {
                if links.ended(link) {
                    tracing::debug!("connection {} ended: {reason}", link.0);
                    self.node.handle(Input::Disconnected { link, reason, is_refused });
                }
            }
        }
    }

    fn requested(&mut self, request: Request, commands: &mut &[u8], answers: &mut Answers) {
        match request {
            Request::Submit { machine, codec, version, bytes, answer } => {
                let (request, command) = (answers.submits.add(answer), Bytes::copy_from_slice(&commands[..bytes]));
                *commands = &commands[bytes..];
                self.node.handle(Input::Submit(Submit { request, machine, codec, version, command }));
            }
            Request::Resubmit { id, answer } => {
                let request = answers.submits.add(answer);
                self.node.handle(Input::Resubmit { request, id });
            }
            Request::Read { by_lease, answer } => {
                let request = answers.reads.add(answer);
                self.node.handle(Input::Read { request, by_lease });
            }
            Request::Change { change, answer } => {
                let request = answers.changes.add(answer);
                self.node.handle(Input::Change { request, change });
            }
            Request::TransferLeadership { answer } => {
                let request = answers.changes.add(answer);
                self.node.handle(Input::HandOver { request });
            }
            Request::TakeSnapshot => self.give_work(Output::TakeSnapshot { damaged: None }),
            Request::Backup { answer } => {
                if let (Some(workers), Some((identity, baseline))) = (&self.workers, self.node.newest_snapshot())
                    && let Phase::Formed { uuid, founders } = identity.phase.clone()
                {
                    let (cluster_id, name) = (identity.cluster_id.clone(), self.shared.node_name.clone());
                    let head = Head { cluster_id, name, uuid, founders, baseline: baseline.clone() };
                    let _ = answer.send((head, Arc::clone(&workers.snapshots)));
                }
            }
            Request::CommandStatus { id, answer } => {
                if let Some(workers) = &self.workers {
                    workers.apply.send(apply_thread::Job::CommandStatus(id, answer));
                }
            }
            Request::Register { name, machine } => {
                if let Some(workers) = &self.workers {
                    workers.apply.send(apply_thread::Job::Register(name, machine));
                }
            }
            Request::Advertise(meta) => self.node.handle(Input::Advertise(meta)),
            Request::Message(input) => self.node.handle(Input::Message(input)),
            Request::Ask { to, topic, bytes, timeout, answer } => {
                let request = answers.requests.add(answer);
                self.node.handle(Input::Message(messages::Input::Request { request, to, topic, bytes, timeout }));
            }
            Request::Acquire { waiter, request, answer } => {
                self.locks.acquire(waiter, answer);
                self.node.handle(Input::Acquire { waiter, request });
            }
            Request::Release { waiter, answer } => {
                self.locks.release(waiter, answer);
                self.node.handle(Input::Release { waiter });
            }
            Request::LeaderTasks => self.node.handle(Input::LeaderTasks),
            Request::TasksEnded => self.node.handle(Input::TasksEnded),
            Request::TenureLost => self.node.handle(Input::TenureLost),
            Request::Leave { answer } => {
                let request = answers.changes.add(answer);
                self.node.handle(Input::Leave { request });
            }
            Request::Shutdown | Request::Abort => {}
        }
    }

    fn on_message(&self, output: messages::Output, answers: &mut Answers) {
        let topics = &self.shared.topics;
        match output {
            messages::Output::Heard { from, topic, bytes } => topics.on_heard(from, &topic, &bytes),
            messages::Output::Missed { from } => topics.on_missed(from),
            messages::Output::Asked { from, number, topic, bytes } => {
                topics.on_asked(from, number, topic, bytes, self.io.arrivals.clone());
            }
            messages::Output::Answered { request, answer } => answers.requests.answer(request, answer),
        }
    }

    fn on_tenure(&self, tenure: Option<Tenure>) {
        let before = self.shared.tenure.borrow().clone();
        match (&before, tenure) {
            (Some(hold), Some(Tenure { until, is_ending, .. })) => {
                if !hold.extend(until) {
                    let _ = self.shared.inbox.push(Request::TenureLost);
                }
                if is_ending && hold.is_held() {
                    hold.warn();
                    if self.shared.tasks_running.load(Ordering::SeqCst) == 0 {
                        // There is nothing to wait for. This request is handled in the next turn.
                        let _ = self.shared.inbox.push(Request::TasksEnded);
                    }
                }
            }
            (None, Some(Tenure { term, token, until, .. })) => {
                let hold = Hold::new(&self.shared, (token, Fence::Leader(term)), self.clock, until);
                self.shared.tenure.send_replace(Some(hold));
            }
            (hold, None) => {
                hold.iter().for_each(Hold::end);
                self.shared.tenure.send_replace(None);
            }
        }
    }

    fn carry_out(&mut self, output: Output) {
        match output {
            Output::Datagram { to, bytes } => {
                if let Err(error) = self.io.datagrams.try_send(&self.io.gate.seal(bytes), to) {
                    tracing::trace!("a datagram to {to} was lost: {error}");
                }
            }
            Output::Discover => self.io.sources.ask(),
            Output::Announce(bytes) => {
                let Some(multicast) = &self.io.multicast else { return };
                if let Err(error) = multicast.try_send(&self.io.gate.seal(bytes)) {
                    tracing::debug!("an announcement was lost: {error}");
                }
            }
            Output::Connect { link, to } => self.io.links.connect(link, to),
            Output::Frame { link, lane, bytes } => {
                self.io.links.queue(link, lane, bytes, self.node.lane_bytes_max(lane));
            }
            Output::Close(link) => self.io.links.close(link),
            output => self.give_work(output),
        }
    }

    /// Gives work to the threads. A node without consensus has no threads and no work for them.
    fn give_work(&mut self, output: Output) {
        let Some(workers) = &self.workers else { return };
        match output {
            Output::Write(write) => workers.wal.send(Job::Write(write)),
            Output::RememberPeers(peers) => workers.wal.send(Job::RememberPeers(peers)),
            Output::KeepSnapshot(baseline) => workers.wal.send(Job::KeepSnapshot(baseline)),
            Output::GiveUpDamaged => workers.wal.send(Job::GiveUpDamaged),
            Output::FreeLog(baseline) => workers.wal.send(Job::FreeLog(baseline)),
            Output::Restore(baseline) => workers.apply.send(apply_thread::Job::Restore(baseline)),
            Output::Apply(runs) => workers.apply.apply(runs),
            Output::Renamed { node, generation } => {
                workers.apply.send(apply_thread::Job::ChangeOwner(node, generation))
            }
            Output::Fetch { group, first, last, bytes_max } => workers.read.fetch(group, first, last, bytes_max),
            Output::TakeSnapshot { damaged } => workers.apply.send(apply_thread::Job::TakeSnapshot { damaged }),
            Output::ReadPiece { to, index, piece } => workers.read.read_piece(to, index, piece),
            Output::Receive { index, piece } => workers.apply.send(apply_thread::Job::Receive(index, piece)),
            _ => {}
        }
    }

    /// Ends the threads. After an orderly stop, first sends the queued frames. Returns the description of the storage
    /// if its disk does not answer.
    async fn end(mut self, end: Turn) -> Option<String> {
        self.shared.ending.store(true, Ordering::Relaxed);
        // The next process may use the locks as soon as it has the storage.
        drop(self.locks);
        if end == Turn::Stopped {
            self.io.links.close_all().await;
        }
        self.shared.inbox.close();
        let workers = self.workers?;
        let is_free = workers.wal.end();
        workers.apply.end();
        (!is_free).then_some(workers.storage)
    }
}

/// The wall clock. A clock that is set to a time before 1970 counts as 1970.
fn wall_time() -> WallTime {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    WallTime(u64::try_from(since.as_micros()).unwrap_or(u64::MAX))
}

const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
// How long the core may take to stop: 3 s for leader tasks, and 2.5 s for the rest, which is usually quick. Links, disk
// and state machines may then take another 4.5 s, and the whole stop must end within 10 s.
const STOP_MAX: Duration = Duration::from_millis(5_500);
