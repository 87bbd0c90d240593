//! One running process. Node, log and state machine host are those of production, but the threads are only queues.
//!
//! The event loop handles everything that has arrived, checks its deadline, then executes the outputs of the node. The
//! log thread takes all queued writes as one batch. The apply thread applies a few commands at a time.
//! [`crate::cluster::node::event_loop`] and [`crate::cluster::node::threads`] decide how long this work takes.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use slimcluster_core::base::sorted::VecSet;
use slimcluster_core::io::write_queue::Job;
use slimcluster_core::io::{Input, LinkId, RequestId, Tenure};
use slimcluster_core::log::storage::Recovered;
use slimcluster_core::machine::{Applied, Budget, Host, Loadability, NewSnapshot, Waiting};
use slimcluster_core::node::{Node, NodeOptions};
use slimcluster_core::raft::{self, Observed};
use slimcluster_core::wire::message::PeerMessage;
use slimcluster_core::wire::{Assembler, decode_peer_message};
use slimcluster_core::{Index, Instant, NodeId, WriteQueue};
use slimcluster_wal::{Snapshots, Wal, WalReader};

use super::gate::Gate;
use crate::checkers::contacts::Contacts;
use crate::checkers::{Verdict, Violation};
use crate::cluster::clock::Clock;
use crate::cluster::network::Endpoint;

const SLICE_ENTRIES: usize = 16;
/// If more steps in a row than this end with a deadline in the past, the node is stuck in a busy loop.
const SPINS_MAX: u64 = 100;
/// A leader pauses for 10 s after a failed leadership transfer.
const TRANSFERS_LEADERSHIP_WITHIN: Duration = Duration::from_secs(11);
const SLICE_BYTES: usize = 16 * 1024;

/// Longer frames are not decoded, because they cannot be answers to AppendEntries.
const ANSWER_BYTES_MAX: usize = 512;

pub struct Process<A> {
    pub endpoint: Endpoint,
    pub address: SocketAddr,
    /// The reading of the machine's clock when the process started. The process counts its own time from there.
    clock_zero: u64,
    pub node: Node,
    /// Seals and opens everything that passes the cluster port. `None` in a world without keys.
    pub gate: Option<Gate>,
    pub app: A,
    /// The node at the other end of each link (connection) on which something has arrived.
    pub senders: BTreeMap<LinkId, NodeId>,
    /// The peers that have answered this node while it led.
    pub contacts: Contacts,
    pub inbox: VecDeque<Input>,
    pub inbox_bytes: usize,
    /// The event loop is busy or paused until this time.
    pub busy_until: u64,
    /// The start of the process, in virtual time.
    pub began: u64,
    /// The event loop was paused and has not taken a step since.
    pub was_paused: bool,
    /// All threads are paused until this time.
    pub frozen_until: u64,
    /// The next deadline of the node, by its own clock, as of its last step.
    pub deadline: Option<Instant>,
    /// The time of the next step of the event loop. Invariant: `alarms` contains this time or an earlier one.
    pub step_at: Option<u64>,
    /// The times of the events that check whether a step is due.
    pub alarms: VecSet<u64>,
    pub log: WriteQueue,
    pub reader: WalReader,
    pub snapshots: Snapshots,
    pub jobs: Vec<Job>,
    pub writing_until: Option<u64>,
    pub host: Host,
    pub applying_until: Option<u64>,
    /// The snapshot that is being written.
    pub snapshot: Option<NewSnapshot>,
    pub loadability: Loadability,
    /// The next index that the node will pass to apply.
    pub next_apply: Index,
    /// How many requests of the operator have no answer yet.
    pub changes: u32,
    /// Reads that wait until the replica reaches their index.
    pub reads: Vec<(Index, RequestId)>,
    observed: Option<Observed>,
    /// The term that the node leads, as of its last step.
    pub leads: Option<slimcluster_core::Term>,
    pub tenure: Option<Tenure>,
    pub is_stopping: bool,
    /// The storage failed or the node has stopped. The process only waits for its end.
    pub stopped: bool,
    /// Steps in a row that ended with a deadline that had already passed.
    spins: u64,
    /// The storage has said that it is full.
    is_full: bool,
    has_halted: bool,
    /// Since when this leader should transfer its leadership, and how far its disk had come then.
    unfit: Option<(Instant, Index)>,
}

impl<A> Process<A> {
    pub fn new(
        endpoint: Endpoint,
        (now, clock): (u64, &Clock),
        options: NodeOptions,
        (wal, recovered): (Wal, Recovered),
        host: Host,
        app: A,
        rng_seed: u64,
    ) -> Result<Self, String> {
        let address = options.address;
        let reader = wal.reader();
        let snapshots = wal.snapshots();
        let node = Node::new(options, recovered, rng_seed, Instant::ZERO)?;
        let deadline = node.poll_timeout();
        Ok(Process {
            endpoint,
            address,
            clock_zero: clock.shows(now),
            node,
            gate: None,
            app,
            senders: BTreeMap::new(),
            contacts: Contacts::default(),
            inbox: VecDeque::new(),
            inbox_bytes: 0,
            busy_until: now,
            began: now,
            was_paused: false,
            frozen_until: now,
            deadline,
            step_at: None,
            alarms: VecSet::new(),
            log: WriteQueue::new(Box::new(wal)),
            reader,
            snapshots,
            jobs: Vec::new(),
            writing_until: None,
            host,
            applying_until: None,
            snapshot: None,
            loadability: Loadability::default(),
            next_apply: Index(0),
            changes: 0,
            reads: Vec::new(),
            observed: None,
            leads: None,
            tenure: None,
            is_stopping: false,
            stopped: false,
            spins: 0,
            is_full: false,
            has_halted: false,
            unfit: None,
        })
    }

    /// Fails if every step ends with a deadline in the past. Such a node would keep a core busy for nothing.
    pub fn end_step(&mut self, time: Instant) -> Verdict {
        self.deadline = self.node.poll_timeout();
        let is_due = self.deadline.is_some_and(|deadline| deadline <= time);
        self.spins = if is_due { self.spins + 1 } else { 0 };
        if self.spins > SPINS_MAX {
            let detail =
                format!("n{}: {} steps in a row with a deadline in the past", self.endpoint.place + 1, self.spins);
            return Err(Violation::of("no spinning", detail));
        }
        Ok(())
    }

    pub fn check_invariants(&mut self) -> Verdict {
        let checked = self.node.check().and_then(|()| self.host.check());
        checked.map_err(|broken| Violation::of("invariants of the node", broken.to_string()))?;
        let Some(raft) = self.node.raft() else { return Ok(()) };
        let broken = |fatal: raft::Fatal| Violation::of("invariants of Raft", fatal.to_string());
        raft::check_state(raft).map_err(broken)?;
        if let Some(before) = &self.observed {
            raft::check_step(before, raft).map_err(broken)?;
        }
        self.observed = Some(Observed::new(raft));
        Ok(())
    }

    /// Hands an input to the node. Answers to a leader are noted for [`Process::check_contacts`].
    pub fn handle(&mut self, time: Instant, input: Input) {
        if let (Some(term), Input::Frame { link, bytes }) = (self.leads, &input)
            && bytes.len() <= ANSWER_BYTES_MAX
            && let Some(&sender) = self.senders.get(link)
            && let Some(Ok(PeerMessage::Raft { message, .. })) =
                Assembler::default().push(bytes).ok().flatten().map(decode_peer_message)
            && let raft::Message::AppendEntriesResponse(response) = message
            && response.term == term
        {
            self.contacts.on_answer(term, sender, time);
        }
        match &input {
            Input::StorageFull(why) => self.is_full = why.is_some(),
            Input::Applied(applied) => {
                self.has_halted = applied.has_disk_trouble || matches!(applied.waiting, Some(Waiting::Halted(_)))
            }
            _ => {}
        }
        self.node.handle(input);
    }

    /// Checks that a leader steps down if no quorum has answered it for too long. Call this after `Node::end_turn`.
    pub fn check_contacts(&mut self, time: Instant) -> Verdict {
        let Some(raft) = self.node.raft() else { return Ok(()) };
        let leads = (raft.role() == raft::Role::Leader).then(|| raft.term());
        self.contacts.check(
            raft.id(),
            leads,
            (raft.configured_at(), raft.configuration()),
            time,
            raft.delays().round_trip,
        )
    }

    /// Whether this process leads, and has a reason for a leadership transfer that no broken peer has caused.
    pub fn may_transfer_leadership(&self) -> bool {
        self.leads.is_some() && (self.is_full || self.node.is_handing_over())
    }

    /// Checks that a leader with a successor tries a leadership transfer if it is full, has halted, or its disk hangs.
    pub fn check_leadership_transfer(&mut self, time: Instant) -> Verdict {
        let Some(raft) = self.node.raft() else { return Ok(()) };
        let is_troubled = self.is_full || self.has_halted;
        let durable = if is_troubled { Index(0) } else { raft.durable_index() };
        let can_go = || if self.is_full { raft.is_dispensable() } else { raft.has_successor() };
        let should = raft.commit_index() > durable && can_go() && !self.node.is_handing_over();
        self.unfit = should.then(|| self.unfit.filter(|(_, then)| *then == durable).unwrap_or((time, durable)));
        let patience =
            if raft.fitness() == raft::Fitness::Unfit { TRANSFERS_LEADERSHIP_WITHIN } else { Duration::from_secs(1) };
        if self.unfit.is_some_and(|(since, _)| time.since(since) > patience + raft.delays().write) {
            let Process { is_full, has_halted, endpoint, .. } = self;
            let detail = format!("n{} still leads; full: {is_full}, halted: {has_halted}", endpoint.place + 1);
            return Err(Violation::of("an unfit leader hands over", detail));
        }
        Ok(())
    }

    /// Whether the leader tasks of this process may run now, as far as the process can tell.
    pub fn is_in_tenure(&self, clock: &Clock, now: u64) -> bool {
        self.tenure.is_some_and(|tenure| self.time(clock, now) < tenure.until)
    }

    /// Only this function and [`Process::world_time`] convert between virtual time and the process's own clock.
    pub fn time(&self, clock: &Clock, now: u64) -> Instant {
        Instant::from_micros(clock.shows(now).saturating_sub(self.clock_zero))
    }

    /// Returns `None` if the process's clock is frozen at a time before `at`.
    pub fn world_time(&self, clock: &Clock, at: Instant) -> Option<u64> {
        clock.world_time(self.clock_zero.saturating_add(at.as_micros()))
    }

    pub fn take_jobs(&mut self) {
        self.jobs.drain(..).for_each(|job| self.log.push(job));
    }

    /// The log thread measures its waits in virtual time, not by the process's own clock.
    pub fn is_log_due(&self, now: u64) -> bool {
        self.log.poll_timeout().is_some_and(|at| self.began + at.as_micros() <= now)
    }

    pub fn finish_log(&mut self, now: u64) -> Vec<Input> {
        self.log.finish(Instant::from_micros(now - self.began))
    }

    /// Applies a few commands and returns the result for the node.
    pub fn apply_slice(&mut self) -> Option<Applied> {
        self.host.step(Budget { entries_max: SLICE_ENTRIES, bytes_max: SLICE_BYTES })
    }

    /// Removes and returns the reads whose index the replica has reached.
    pub fn ready_reads(&mut self) -> Vec<RequestId> {
        let applied = self.host.applied();
        let ready = self.reads.iter().filter(|(index, _)| *index <= applied).map(|(_, request)| *request).collect();
        self.reads.retain(|(index, _)| *index > applied);
        ready
    }
}
