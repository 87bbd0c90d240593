//! The event loop of a node: it connects the core (Raft and SWIM as pure state machines, `Node`) to the real world.
//!
//! A *turn* is one iteration. It has four steps:
//!
//! 1. Take everything that has arrived: from the network, from the worker threads and from the application.
//! 2. Give it to the core as inputs.
//! 3. Carry out the outputs of the core: send messages, write the log, apply entries, answer callers.
//! 4. Publish the new status.
//!
//! The loop then sleeps until more input arrives, or until the next timeout of the core.
//!
//! The *services* are the built-in locks, keys, tasks and messages, which the loop calls through `LoopHooks`. The
//! `Publisher` shows the status to other threads, as an immutable *view*. `Answers` has the channels of the callers
//! that wait for a result.

use std::sync::{Arc, PoisonError};
use std::time::Duration;

use slimcluster_core::Instant;
use slimcluster_core::io::{Input, Output};
use slimcluster_core::node::Node;
use slimcluster_wal::backup::Head;

use super::answers::{Answers, Callers};
use super::arrivals::Arrivals;
use super::batch_window::BatchWindow;
use super::group::Workers;
use super::hooks::{ApplyObserver, LoopHooks};
use super::inbox::{Request, TurnInput};
use super::net::Network;
use super::publish::Publisher;
use super::shared::Shared;
use super::sleeper::Sleeper;
use super::stop::StopPhase;
use crate::base::clock::Clock;
use crate::log;
use crate::storage::Phase;

pub(super) struct EventLoop<O> {
    pub node: Node,
    pub clock: Clock,
    pub shared: Arc<Shared>,
    /// The queue from the network tasks. The other threads use `shared.inbox`.
    pub arrivals: Arrivals,
    pub network: Network,
    /// The threads for the log and the state machines. `None` on a node without consensus.
    pub workers: Option<Workers<O>>,
}

/// Whether the loop continues after a turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TurnOutcome {
    /// The node keeps running, and waits for more input.
    Wait,
    /// The node has shut down gracefully, or has run out of time for that.
    Stopped,
    /// The node ends at once, like a crash.
    Aborted,
}

impl<O: ApplyObserver> EventLoop<O> {
    /// Publishes what the node knows from its storage. The application may read that before the first turn.
    pub fn publish_first_view(&self, services: &mut impl LoopHooks) -> Publisher {
        let mut publisher = Publisher::new(Arc::clone(&self.shared));
        publisher.view(self.clock.now(), &self.node, self.network.encryption(), self.arrivals.dropped(), services);
        publisher
    }

    /// Runs the node until it has stopped and its threads have ended.
    pub async fn run(mut self, mut publisher: Publisher, mut services: impl LoopHooks) {
        let mut answers = Answers::default();
        let mut work = TurnInput::default();
        // The deadline of a graceful shutdown, once one has begun.
        let mut stop_by = None;
        let mut sleeper = Sleeper::new(self.clock);
        let mut batch_window = BatchWindow::default();
        let end = loop {
            match self.turn(&mut work, &mut publisher, &mut answers, &mut services, &mut sleeper, &mut stop_by) {
                TurnOutcome::Wait => {}
                end => break end,
            }
            let now = self.clock.now();
            if stop_by.is_some_and(|at| at <= now) {
                log!(WARN, node = self.shared.settings.node_name, "the node did not stop in order within {STOP_MAX:?}");
                break TurnOutcome::Stopped;
            }
            let deadline = self.node.poll_timeout().into_iter().chain(stop_by).min();
            // Tell the watchdog when the next turn is due. It returns true if this turn was late. Watchers of the
            // status may then have seen a stall, and must learn that it is over.
            if self.shared.stall_detector.beat(now, deadline) {
                self.shared.announce_change();
            }
            // Decide how many requests the inbox collects before it wakes the loop, and for how long.
            let (threshold, window_end) =
                batch_window.after_turn(now, work.taken, answers.take_answered(), self.shared.syncs.last()).unzip();
            self.shared.inbox.set_threshold(threshold.unwrap_or_default());
            sleeper.wait(&self.shared.inbox, deadline.into_iter().chain(window_end).min()).await;
        };
        // No further turn is due (`None`), so the time that the shutdown takes does not count as a stall.
        self.shared.stall_detector.beat(self.clock.now(), None);
        let hung_storage = self.end(end, &mut services).await;
        publisher.stopped("the node was shut down", hung_storage);
    }

    fn turn(
        &mut self,
        work: &mut TurnInput,
        publisher: &mut Publisher,
        answers: &mut Answers,
        services: &mut impl LoopHooks,
        sleeper: &mut Sleeper,
        stop_by: &mut Option<Instant>,
    ) -> TurnOutcome {
        // Take the requests first, and read the clock afterwards. A lease read is safe only if the lease was still
        // valid after the read arrived.
        self.shared.inbox.take(work);
        let now = self.clock.now();
        // The core gets the time once per turn. It writes the date into log entries, and compares it with the peers.
        self.node.begin_turn(now, crate::base::time::system_date());
        #[cfg(feature = "testing")]
        {
            // A test cluster changes the request timeout with its faults, and can move the date forward.
            let timeout = self.shared.settings.request_timeout.now();
            self.node.set_request_timeout(timeout, timeout.mul_f64(super::start::LEADER_WAIT_SHARE));
            let time = &self.shared.settings.time;
            if !time.skipped().is_zero() {
                self.node.pretend_date(time.wall());
            }
        }
        for arrival in self.arrivals.take() {
            self.network.arrived(arrival, &mut self.node);
        }

        // The results of the worker threads, such as a finished fsync.
        for report in work.reports.drain(..) {
            self.node.handle(report);
        }
        // All waiting reads share two requests: the first for those that need a quorum, the second for lease reads.
        for (by_lease, answer) in [false, true].into_iter().zip(&mut work.reads) {
            if let Some(answer) = answer.take() {
                self.node.handle(Input::Read { request: answers.reads.add((answer, by_lease)), by_lease });
            }
        }
        for (request, arrived) in work.requests.drain(..) {
            match request {
                Request::Abort => return TurnOutcome::Aborted,
                Request::Shutdown => {
                    stop_by.get_or_insert(now + STOP_MAX);
                    self.node.handle(Input::Shutdown);
                }
                request => self.handle_request(request, arrived, answers, services),
            }
        }
        // The core checks its timeouts only now, so that a heartbeat of this turn prevents an election.
        self.node.end_turn();
        // The core also stops by itself, after it has left the cluster.
        if self.node.is_stopping() {
            self.shared.stop.advance_to(StopPhase::NodeEnds);
        }
        let mut turn = TurnOutcome::Wait;
        while let Some(output) = self.poll_output() {
            match output {
                Output::Submitted { request, outcomes } => {
                    answers.on_submitted(request, outcomes, &self.shared.commits)
                }
                Output::ReadReady { request, index } => answers.on_read_ready(request, index),
                Output::Changed { request, result } => answers.changes.answer(request, result),
                Output::Event(event) => publisher.event(now, &self.node, event),
                Output::Stopped => turn = TurnOutcome::Stopped,
                output @ Output::Durable(_) => {
                    // Only a node with an on-disk state machine gets this output. The thread of that machine needs the
                    // CPU now.
                    sleeper.stop_spinning();
                    self.carry_out(output, services);
                }
                output => self.carry_out(output, services),
            }
        }
        self.network.flush();
        publisher.view(now, &self.node, self.network.encryption(), self.arrivals.dropped(), services);
        turn
    }

    /// Takes the next output of the core, and first publishes the core's `ReadMark`: the leader's term, commit index
    /// and lease, with which other threads serve reads. In this order, no reader can use a mark that is older than an
    /// output that was carried out.
    fn poll_output(&mut self) -> Option<Output> {
        let output = self.node.poll_output();
        let mark = self.node.read_mark();
        let [latest, earlier] = &mut *self.shared.read_marks.lock().unwrap_or_else(PoisonError::into_inner);
        // Keep the last mark of the previous term, because it may still confirm a read that began in that term.
        if latest.term != mark.term {
            *earlier = *latest;
        }
        *latest = mark;
        output
    }

    /// Passes a request of the application to the core, to a worker thread or to a service.
    fn handle_request(
        &mut self,
        request: Request,
        arrived: std::time::Instant,
        answers: &mut Answers,
        services: &mut impl LoopHooks,
    ) {
        match request {
            Request::Submit { commands, callers } => {
                let request = answers.submits.add(callers, commands.count(), arrived);
                self.node.handle(Input::Submit { request, commands: commands.freeze() });
            }
            Request::Resubmit { id, answer } => {
                let request = answers.submits.add(Callers::Each(vec![Some(answer)]), 1, arrived);
                self.node.handle(Input::Resubmit { request, id });
            }
            Request::Change { change, answer } => {
                let request = answers.changes.add(answer);
                self.node.handle(Input::Change { request, change });
            }
            Request::TransferLeadership { answer } => {
                let request = answers.changes.add(answer);
                self.node.handle(Input::HandOver { request });
            }
            Request::RaiseFormat(version) => self.node.handle(Input::RaiseFormat(version)),
            // `damaged: None` means that no stored snapshot has to be replaced.
            Request::TakeSnapshot => self.carry_out(Output::TakeSnapshot { damaged: None }, services),
            // Without a snapshot or a cluster, `answer` is dropped. The `Head` has everything of a backup but the
            // state.
            Request::Backup { answer } => {
                if let (Some(workers), Some((identity, baseline))) = (&self.workers, self.node.newest_snapshot())
                    && let Phase::Formed { uuid, founders } = identity.phase.clone()
                {
                    let cluster_id = identity.cluster_id.clone();
                    let name = self.shared.settings.node_name.clone();
                    let head = Head { cluster_id, name, uuid, founders, baseline: baseline.clone() };
                    let _ = answer.send((head, workers.snapshots()));
                }
            }
            Request::ReadLog { answer } => {
                if let (Some(workers), Some(raft)) = (&self.workers, self.node.raft()) {
                    // The caller may read only entries that are both in this node's storage and committed.
                    let _ = answer.send((workers.reader(), raft.durable_index().min(raft.commit_index())));
                }
            }
            Request::CommandStatus { id, answer } => {
                if let Some(workers) = &self.workers {
                    workers.command_status(id, answer);
                }
            }
            Request::Sample { at, answer } => {
                if let Some(workers) = &self.workers {
                    workers.request_sample(at, answer);
                }
            }
            Request::Doubts(doubts) => {
                if let Some(workers) = &self.workers {
                    workers.set_doubts(doubts);
                }
            }
            Request::Register { name, machine } => {
                if let Some(workers) = &self.workers {
                    workers.register(name, machine);
                }
            }
            Request::Advertise(meta) => self.node.handle(Input::Advertise(meta)),
            Request::HostCauses(causes) => self.node.handle(Input::HostCauses(causes)),
            Request::Service { request, .. } => {
                if let Some(input) = services.on_request(request) {
                    self.node.handle(input);
                }
            }
            Request::Leave { answer } => {
                let request = answers.changes.add(answer);
                self.node.handle(Input::Leave { request });
            }
            // `turn` has handled these two.
            Request::Shutdown | Request::Abort => {}
        }
    }

    /// Offers an output to the network, then to the threads, then to the services.
    fn carry_out(&mut self, output: Output, services: &mut impl LoopHooks) {
        let Some(output) = self.network.carry_out(output, &self.node) else { return };
        let rest = match &self.workers {
            Some(workers) => workers.carry_out(output),
            None => Some(output),
        };
        if let Some(output) = rest {
            services.on_output(output);
        }
    }

    /// Ends the worker threads. After a graceful shutdown, first sends the queued frames. Returns the description of
    /// the storage if its disk hangs, because this process then still holds the storage.
    async fn end(mut self, end: TurnOutcome, services: &mut impl LoopHooks) -> Option<String> {
        self.shared.stop.advance_to(StopPhase::NodeEnds);
        // End the services while this process still holds the storage. The next process may take over their work as
        // soon as it can open the storage.
        services.end();
        if end == TurnOutcome::Stopped {
            self.network.close_all().await;
        }
        self.shared.inbox.close();
        if let (TurnOutcome::Stopped, Some(workers), Some(raft)) = (end, &self.workers, self.node.raft()) {
            // Keep the storage open for a moment, so that a backup can archive the last committed entries.
            self.shared.stop.offer_log(workers.reader(), raft.durable_index().min(raft.commit_index())).await;
        }
        self.workers?.end()
    }
}

// How long the core may take to stop: 3 s for leader tasks, and 2.5 s for the rest, which is usually quick. Links, disk
// and state machines may then take another 4.5 s, and the whole stop must end within 10 s.
const STOP_MAX: Duration = Duration::from_millis(5_500);
