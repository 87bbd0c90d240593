//! One node as a value: it passes the results of each part to the others.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;

use super::belonging::Belonging;
use super::bootstrap::{self, Bootstrap};
use super::changes::Changes;
use super::clones::Processes;
use super::flaps::Flaps;
use super::forwards::Forwards;
use super::health::Health;
use super::io::{Event, Input, Lane, LeaderInfo, Meta, Output, Refused};
use super::links::{Contact, Links, WINDOW_BYTES};
use super::locks::Locks;
use super::loss::Loss;
use super::message::{Hello, PROTOCOL};
use super::messages::Messages;
use super::options::{ConsensusOptions, Membership, NodeOptions};
use super::proposals::Proposals;
use super::reads::Reads;
use super::releases::OlderPeers;
use super::removed::Removed;
use super::repair::Repair;
use super::roster::Roster;
use super::stopping::Stopping;
use super::succession::Succession;
use super::tenure::Tenures;
use super::transfer::Transfers;
use super::warnings::Warnings;
use crate::format::{FORMAT_MAX, LogFormat};
use crate::machine::{Applied, MachineEntry, REGISTERS_WITHIN, Waiting};
use crate::mutants::mutant;
use crate::raft::{self, Raft, RecoveredLog};
use crate::random::Random;
use crate::sorted::VecMap;
use crate::storage::{Baseline, Identity, KnownPeer, Phase, Recovered};
use crate::swim::{self, Swim};
use crate::wire::{Announcement, cluster_tag, decode_announcement, decode_datagram, encode_announcement, sizer};
use crate::{ClusterUuid, Generation, GroupId, Index, Instant, LogTime, WallTime, WriteSeq};

/// A new node announces itself often, so that it is found quickly. Later, announcements only help newer nodes.
const ANNOUNCE_FIRST: Duration = Duration::from_millis(500);
const ANNOUNCE_LATER: Duration = Duration::from_secs(5);
const NEW_FOR: Duration = Duration::from_secs(15);
/// How often the host names of a static list of members are resolved again.
const RESOLVE_EVERY: Duration = Duration::from_secs(2);
const DEMAND_EVERY: Duration = Duration::from_secs(1);
/// A storage keeps this many snapshots.
pub(super) const SNAPSHOTS: usize = 2;
/// A request for a session or a machine id is repeated after this time without an answer.
pub(super) const ASK_AGAIN: Duration = Duration::from_millis(500);
/// An appended entry is usually applied within this time.
const APPLIED_WITHIN: Duration = Duration::from_secs(10);

/// While a state machine has a deadline, the log gets an entry at least this often. A new leader continues from the log
/// time of the last entry, so a change of leader delays the deadline by at most this time, and by the time without a
/// leader.
const TICK_EVERY: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug)]
pub(super) struct Asked {
    pub(super) at: Instant,
    pub(super) forward: u64,
    /// The entry is in the leader's log.
    pub(super) is_appended: bool,
}

impl Asked {
    /// When to ask again. An appended entry has no effect if this node is not in the configuration at that place.
    pub(super) fn next(self) -> Instant {
        self.at + if self.is_appended { APPLIED_WITHIN } else { ASK_AGAIN }
    }
}

/// The part that asked for a write; all parts share one stream of writes.
#[derive(Clone, Copy, Debug)]
pub(super) enum Source {
    Identity,
    Raft(WriteSeq),
}

/// The first number for messages to the leader. Earlier processes used lower numbers, so answers to them match nothing.
fn first_number(generation: Generation) -> u64 {
    if mutant!(NumbersBeginAgain) {
        return 1;
    }
    // 2^48 numbers last nine years at a million per second. The numbers repeat after 65,536 process starts, but no
    // answer is that late.
    (generation.0 << 48) + 1
}

/// One node: Raft, SWIM, bootstrap and the application's requests.
///
/// The host, for example the driver, works in turns. It begins a turn with the current time ([`Node::begin_turn`]),
/// hands in everything that has arrived ([`Node::handle`]), and ends the turn ([`Node::end_turn`]). Then it drains
/// [`Node::poll_output`], and sleeps until an input arrives or [`Node::poll_timeout`] is due.
pub struct Node {
    pub(super) now: Instant,
    pub(super) group: GroupId,
    pub(super) options: NodeOptions,
    pub(super) identity: Identity,
    pub(super) rng: Random,
    pub(super) links: Links,
    pub(super) processes: Processes,
    pub(super) older: OlderPeers,
    pub(super) swim: Option<Swim>,
    pub(super) roster: Option<Roster>,
    pub(super) bootstrap: Option<Bootstrap>,
    pub(super) raft: Option<Raft>,
    pub(super) proposals: Proposals,
    pub(super) reads: Reads,
    pub(super) messages: Messages,
    pub(super) outputs: VecDeque<Output>,
    pub(super) leader: Option<LeaderInfo>,
    pub(super) forwards: Forwards,
    pub(super) session_asked: Option<Asked>,
    /// The entries about this build that the log still lacks, and when this node sent each of them.
    pub(super) unannounced: Vec<(MachineEntry, Option<Asked>)>,
    pub(super) applied: Index,
    /// The format of the log at `applied`.
    pub(super) format: LogFormat,
    /// The earliest deadline of the state machines.
    pub(super) deadline: Option<LogTime>,
    pub(super) waiting: Option<Waiting>,
    /// A snapshot that is written, but that the storage was not told to keep yet.
    pub(super) snapshot: Option<Baseline>,
    /// The newest two snapshots in the storage, as far as known. Unless the storage is full, the log after the first
    /// one stays, so that a damaged snapshot costs nothing.
    pub(super) kept: VecDeque<Baseline>,
    pub(super) transfers: Transfers,
    pub(super) changes: Changes,
    pub(super) tenures: Tenures,
    pub(super) repair: Repair,
    pub(super) succession: Succession,
    pub(super) locks: Locks,
    pub(super) belonging: Belonging,
    pub(super) loss: Loss,
    pub(super) removed: Removed,
    pub(super) health: Health,
    /// Since when this node is [ready](super::io::Status::ready).
    pub(super) caught_up: Option<Instant>,
    pub(super) last_write: WriteSeq,
    pub(super) writes: VecDeque<(WriteSeq, Source)>,
    /// When to demand the next snapshot: the storage is full, or the snapshot after the conversion has failed. A log at
    /// its limit does not grow, so no snapshot becomes due by itself.
    pub(super) next_demand: Option<Instant>,
    pub(super) next_announce: Option<Instant>,
    pub(super) next_resolve: Option<Instant>,
    pub(super) remembered: Vec<KnownPeer>,
    pub(super) stopping: Option<Stopping>,
    pub(super) stopped: bool,
    pub(super) failure: Option<String>,
    pub(super) drops: VecMap<String, u64>,
    pub(super) warnings: Warnings,
    pub(super) flaps: Flaps,
}

impl Node {
    /// Creates a node from the recovered state. Fails with a reason if this state contradicts itself.
    pub fn new(options: NodeOptions, recovered: Recovered, rng_seed: u64, now: Instant) -> Result<Node, String> {
        let mut rng = Random::new(rng_seed);
        let mut options = options;
        options.meta.consensus = options.consensus.is_some();
        let identity = recovered.identity.clone();
        let group = GroupId::DEFAULT;
        let proposals = options.consensus.as_ref().map(|consensus| consensus.proposals).unwrap_or_default();
        let election_timeout = options.consensus.as_ref().map(|consensus| consensus.raft.election_timeout_max);
        let locks = Locks::new(&identity, election_timeout.unwrap_or_default());
        let mut node = Node {
            now,
            group,
            links: Links::new(options.codec, options.strangers_max, rng.fork(1)),
            processes: Processes::new(&recovered.peers),
            older: OlderPeers::default(),
            swim: None,
            roster: None,
            bootstrap: None,
            raft: None,
            proposals: Proposals::new(proposals, group, first_number(identity.generation)),
            reads: Reads::new(proposals.leader_wait, first_number(identity.generation)),
            messages: Messages::new(first_number(identity.generation)),
            outputs: VecDeque::new(),
            leader: None,
            forwards: Forwards::default(),
            session_asked: None,
            unannounced: Vec::new(),
            applied: Index(0),
            format: LogFormat::default(),
            deadline: None,
            waiting: None,
            snapshot: None,
            kept: recovered.snapshots.clone().into(),
            transfers: Transfers::default(),
            changes: Changes::default(),
            tenures: Tenures::default(),
            repair: Repair::default(),
            succession: Succession::default(),
            locks,
            belonging: Belonging::default(),
            loss: Loss::default(),
            removed: Removed::default(),
            health: Health::default(),
            caught_up: None,
            last_write: WriteSeq(0),
            writes: VecDeque::new(),
            next_demand: None,
            next_announce: options.announce.then_some(now),
            next_resolve: None,
            remembered: recovered.peers.clone(),
            stopping: None,
            stopped: false,
            failure: None,
            drops: VecMap::new(),
            warnings: Warnings::default(),
            flaps: Flaps::default(),
            options,
            identity,
            rng,
        };
        let known: Vec<SocketAddr> = recovered.peers.iter().map(|peer| peer.address).collect();
        for KnownPeer { id, name, address, generation, .. } in recovered.peers.clone() {
            node.links.learn(now, id, Contact { name, address, generation });
        }
        match &node.options.membership {
            Membership::Swim(_) => {
                node.start_swim();
                if let Some(swim) = node.swim.as_mut().filter(|_| !known.is_empty()) {
                    swim.handle(now, swim::Input::Discovered(known));
                }
            }
            Membership::Static => {
                node.roster = Some(Roster::new(node.options.strangers_max));
                node.links.add_addresses(now, known);
                node.next_resolve = Some(now);
            }
        }
        recovered.damaged.iter().for_each(|damaged| node.on_damaged(damaged.clone()));
        if let Some(mut consensus) = node.options.consensus.clone() {
            if node.repair.forbids_founding() {
                consensus.bootstrap.node_count = 0;
            }
            if let Phase::Formed { .. } = &node.identity.phase {
                let Recovered { hard_state, log, tail, mut snapshots, .. } = recovered;
                let state = snapshots.pop().unwrap_or_else(|| log.baseline().clone());
                node.start_raft(RecoveredLog { hard_state, log, tail, applied: state.last.index }, state)?;
                if !mutant!(PromiseForgottenAtStart) {
                    node.feed_raft(raft::Input::Restarted);
                }
            }
            let identity = node.identity.clone();
            node.bootstrap = Some(Bootstrap::new(consensus.bootstrap, identity, node.rng.next(), now));
        }
        node.state_cluster();
        node.update_targets();
        Ok(node)
    }

    pub(super) fn start_swim(&mut self) {
        if let Membership::Swim(options) = &self.options.membership {
            let local = swim::Local {
                id: self.identity.node,
                name: self.options.name.clone(),
                address: self.options.address,
                generation: self.identity.generation,
                meta: self.options.meta.clone(),
            };
            let rng_seed = self.rng.next();
            self.messages.forget_members(&mut self.links);
            let mut swim = Swim::new(options.clone(), local, sizer(self.options.codec), rng_seed, self.now);
            swim.handle(self.now, swim::Input::SetCluster(self.belonging.stated));
            self.swim = Some(swim);
        }
    }

    /// `state` is the baseline of the state machines.
    pub(super) fn start_raft(&mut self, log: RecoveredLog, state: Baseline) -> Result<(), String> {
        let Some(consensus) = &self.options.consensus else { return Ok(()) };
        self.applied = log.log.base().index;
        let rng_seed = self.rng.next();
        let id = self.identity.node;
        let raft = Raft::new(consensus.raft.clone(), id, self.group, log, rng_seed, self.now);
        self.raft = Some(raft.map_err(|fatal| fatal.to_string())?);
        self.outputs.push_back(Output::Restore(state));
        self.watch_for_loss();
        Ok(())
    }

    /// Begins a turn at `now`. `wall` is only written into log entries.
    ///
    /// Also tells SWIM how late this turn begins, so that members with unread answers do not count as silent. SWIM must
    /// learn this before it gets any message.
    pub fn begin_turn(&mut self, now: Instant, wall: WallTime) {
        let due = self.poll_timeout();
        self.now = self.now.max(now);
        if let Some(raft) = &mut self.raft {
            raft.set_wall_time(wall);
        }
        if let (Some(due), Some(swim)) = (due, &mut self.swim) {
            swim.handle(self.now, swim::Input::Lateness(self.now.since(due)));
        }
    }

    pub fn handle(&mut self, input: Input) {
        let now = self.now;
        if self.stopped {
            return;
        }
        match input {
            Input::Datagram { from, bytes } => self.handle_datagram(from, &bytes),
            Input::Announcement { from, bytes } => self.handle_announcement(from, &bytes),
            Input::Discovered(addresses) => self.handle_discovered(addresses),
            Input::Connected(link) => {
                let hello = self.hello();
                self.links.handle_connected(link, hello);
            }
            Input::Accepted { link, from } => self.links.handle_accepted(now, link, from),
            Input::Opened(link) => self.links.handle_opened(link),
            Input::Frame { link, bytes } => {
                // All parts must know the end of an old link before this frame can bring up a new one.
                self.take_link_events();
                let own = Self::hello_of(&self.options, &self.identity, self.bootstrap.as_ref(), self.raft.as_ref());
                let uuid = self.uuid();
                // A node whose consensus has stopped still knows the generations of its peers.
                let is_member = self.raft.is_some() || self.failure.is_some();
                let clash = |hello: &Hello| self.processes.clash(hello, uuid, self.raft.as_ref()).filter(|_| is_member);
                let format = self.format_needed();
                self.links.handle_frame(now, link, &bytes, own, format, clash);
                // Do this now: a heartbeat must reach Raft before `end_turn` checks the election timeout.
                self.take_link_events();
            }
            Input::Disconnected { link, is_refused, .. } => self.links.handle_disconnected(now, link, is_refused),
            Input::Written(seq) => self.handle_written(seq),
            Input::StorageFailed(reason) => self.fail(format!("storage failed: {reason}")),
            Input::StorageFull(why) => {
                self.health.full = why;
                self.health.look_now();
                self.next_demand = (self.is_full() || self.lacks_converted_snapshot()).then_some(now);
            }
            Input::Fetched(fetched) => self.feed_raft(raft::Input::Fetched(fetched)),
            Input::Applied(applied) => self.handle_applied(applied),
            // While it was taken, a newer one may have come from another node.
            Input::SnapshotTaken(Ok(baseline)) if self.kept.back().is_some_and(|kept| kept.last >= baseline.last) => {}
            Input::SnapshotTaken(Ok(baseline)) => self.snapshot = Some(baseline),
            Input::SnapshotTaken(Err(reason)) => self.on_snapshot_lost(reason),
            Input::SnapshotKept(baseline) => self.on_snapshot_kept(baseline),
            Input::DamagedGivenUp => self.on_damaged_given_up(),
            Input::PieceRead { to, index, piece, read } => self.on_piece_read(to, index, piece, read),
            Input::Received { index, received } => self.on_received(index, received),
            Input::Submit(submit) => match self.refusal() {
                Some(refused) => self.proposals.refuse(submit.request, refused),
                None => self.proposals.submit(now, submit),
            },
            Input::Resubmit { request, id } => self.proposals.resubmit(now, request, id),
            Input::Read { request, by_lease } => match self.refusal().filter(|refused| *refused != Refused::Overloaded)
            {
                Some(refused) => self.outputs.push_back(Output::ReadReady { request, index: Err(refused) }),
                None => self.reads.read(now, request, by_lease),
            },
            Input::Change { request, change } => self.change(request, change),
            Input::Advertise(meta) => self.advertise(meta),
            Input::Message(input) => {
                let own = self.identity.node;
                self.feed_messages(|messages, links| messages.handle(now, own, input, links));
            }
            Input::Acquire { waiter, request } => self.acquire(waiter, request),
            Input::Release { waiter } => self.locks.holder.release(now, waiter),
            Input::OwnLocks(own_locks) => self.locks.holder.on_own_locks(now, own_locks),
            Input::LeaderTasks => self.tenures.is_wanted = true,
            Input::TasksEnded => self.tenures.has_no_tasks = self.tenures.is_ending(),
            Input::TenureLost => self.tenures.lose(),
            Input::HandOver { request } => self.drain(request),
            Input::Shutdown => self.stop(false),
            Input::Leave { request } => self.leave(Some(request)),
        }
    }

    /// Ends the turn. Deadlines are checked only now, because a heartbeat that has arrived must prevent an election.
    pub fn end_turn(&mut self) {
        if self.poll_timeout().is_some_and(|due| due <= self.now) {
            self.handle_timeout();
        }
    }

    /// Returns `None` when this turn has no more outputs.
    pub fn poll_output(&mut self) -> Option<Output> {
        if self.outputs.is_empty() && !self.stopped {
            self.settle();
        }
        self.outputs.pop_front()
    }

    /// When the next turn must begin if nothing arrives. This is never before the current turn, because the node
    /// measures from this time how late its host is.
    pub fn poll_timeout(&self) -> Option<Instant> {
        if self.stopped {
            return None;
        }
        [
            self.raft.as_ref().and_then(Raft::poll_timeout),
            self.swim.as_ref().and_then(Swim::poll_timeout),
            self.bootstrap.as_ref().and_then(Bootstrap::poll_timeout),
            self.roster.as_ref().and_then(Roster::poll_timeout),
            self.links.poll_timeout(),
            self.proposals.poll_timeout(),
            self.reads.poll_timeout(),
            self.messages.poll_timeout(),
            self.flaps.poll_timeout(),
            self.next_announce,
            self.next_resolve,
            self.loss.next_look,
            self.next_demand,
            self.next_ask(),
            self.next_tick(),
            self.changes.poll_timeout(self.now),
            self.next_tenure_change(),
            self.locks.holder.poll_timeout(),
            self.stopping.map(|stopping| stopping.deadline(self.now)),
        ]
        .into_iter()
        .flatten()
        .min()
        // Some parts return a time long ago to say "immediately".
        .map(|due| due.max(self.now))
    }

    fn handle_timeout(&mut self) {
        let now = self.now;
        self.feed_raft(raft::Input::Timeout);
        if let Some(swim) = &mut self.swim {
            swim.handle(now, swim::Input::Timeout);
        }
        if let Some(bootstrap) = &mut self.bootstrap {
            bootstrap.handle(now, bootstrap::Input::Timeout);
        }
        if let Some(roster) = &mut self.roster {
            let links = &self.links;
            roster.handle_timeout(now, |id| links.is_up(id) || links.proven(id).is_some());
        }
        self.links.handle_timeout(now);
        self.proposals.handle_timeout(now);
        self.reads.handle_timeout(now);
        self.messages.handle_timeout(now);
        self.outputs.extend(self.flaps.handle_timeout(now).map(Output::Event));
        self.locks.holder.handle_timeout(now);
        self.look_after_configuration();
        if self.next_announce.is_some_and(|at| at <= now) {
            let announcement = Announcement { node: self.identity.node, port: self.options.address.port() };
            let tag = cluster_tag(&self.identity.cluster_id);
            self.outputs.push_back(Output::Announce(encode_announcement(tag, self.identity.generation, &announcement)));
            let pause = if now.since(Instant::ZERO) < NEW_FOR { ANNOUNCE_FIRST } else { ANNOUNCE_LATER };
            self.next_announce = Some(now + self.rng.duration(pause / 2, pause));
        }
        if self.next_tick().is_some_and(|at| at <= now)
            && let Some(raft) = &mut self.raft
        {
            raft.tick(now);
        }
        if self.next_demand.is_some_and(|at| at <= now) {
            self.outputs.push_back(Output::TakeSnapshot { damaged: None });
            self.next_demand = self.is_full().then(|| now + DEMAND_EVERY);
        }
        if self.loss.next_look.is_some_and(|at| at <= now) {
            self.look_for_loss();
        }
        if self.next_resolve.is_some_and(|at| at <= now) {
            self.outputs.push_back(Output::Discover);
            self.next_resolve = Some(now + RESOLVE_EVERY);
        }
    }

    fn handle_discovered(&mut self, addresses: Vec<SocketAddr>) {
        self.note_listed(&addresses);
        match &mut self.swim {
            Some(swim) => swim.handle(self.now, swim::Input::Discovered(addresses)),
            None => {
                let own = self.options.address;
                self.links.add_addresses(self.now, addresses.into_iter().filter(|address| *address != own));
            }
        }
    }

    fn handle_datagram(&mut self, from: SocketAddr, bytes: &Bytes) {
        let Some(swim) = &mut self.swim else { return };
        match decode_datagram(cluster_tag(&self.identity.cluster_id), bytes) {
            Ok((envelope, message)) => {
                let (sender, generation) = (envelope.sender, envelope.generation);
                let bytes = bytes.len();
                swim.handle(self.now, swim::Input::Message { from, sender, generation, bytes, message });
            }
            Err(reason) => *self.drops.get_or_default(format!("datagram: {reason:?}")) += 1,
        }
    }

    fn handle_announcement(&mut self, from: SocketAddr, bytes: &Bytes) {
        match decode_announcement(cluster_tag(&self.identity.cluster_id), bytes) {
            Ok(announcement) if announcement.node != self.identity.node => {
                let address = SocketAddr::new(from.ip(), announcement.port);
                match &mut self.swim {
                    Some(swim) => swim.handle(self.now, swim::Input::Announced { address, bytes: bytes.len() }),
                    None => self.links.add_addresses(self.now, [address]),
                }
            }
            Ok(_) => {}
            Err(reason) => *self.drops.get_or_default(format!("announcement: {reason:?}")) += 1,
        }
    }

    fn handle_written(&mut self, seq: WriteSeq) {
        let (mut written, mut identity) = (None, false);
        while self.writes.front().is_some_and(|(pending, _)| *pending <= seq) {
            let Some((_, source)) = self.writes.pop_front() else { break };
            match source {
                Source::Raft(seq) => written = Some(seq),
                Source::Identity => identity = true,
            }
        }
        if identity && let Some(bootstrap) = &mut self.bootstrap {
            bootstrap.handle(self.now, bootstrap::Input::IdentityWritten);
        }
        if let Some(seq) = written {
            self.feed_raft(raft::Input::Written(seq));
        }
    }

    fn handle_applied(&mut self, applied: Applied) {
        self.applied = self.applied.max(applied.through);
        (self.deadline, self.format) = (applied.deadline, applied.format);
        self.tenures.opened = applied.opened.or(self.tenures.opened);
        self.locks.learn(&applied.machines);
        let halts = matches!(applied.waiting, Some(Waiting::Halted(_)));
        self.waiting = applied.waiting;
        self.feed_raft(raft::Input::Applied(applied.through));
        if let Some(entries) = applied.unannounced {
            let before = std::mem::take(&mut self.unannounced);
            let asked =
                |entry: &MachineEntry| before.iter().find(|(known, _)| known == entry).and_then(|(_, asked)| *asked);
            self.unannounced = entries.into_iter().map(|entry| (entry.clone(), asked(&entry))).collect();
        }
        if applied.has_lost_session {
            self.proposals.lose_session();
        }
        for (id, index, outcome) in applied.outcomes {
            self.proposals.applied(id, index, outcome);
        }
        // Handle outcomes first, because they may belong to the previous session.
        if let Some(session) = applied.closed {
            self.proposals.closed(session);
        }
        if let Some(session) = applied.session {
            self.proposals.opened(session);
            self.session_asked = None;
        }
        if let Some(term) = self.raft.as_ref().and_then(|raft| raft.term_at(self.applied)) {
            self.proposals.settle(term);
        }
        if halts {
            // This process will never learn the other outcomes.
            self.proposals.shut_down(&Refused::Failed);
        }
    }

    /// When this leader must append an empty entry. Replicas learn the time only from entries, and deadlines must pass
    /// although no command comes. The next such entry waits until the last one is applied.
    fn next_tick(&self) -> Option<Instant> {
        let raft = self.raft.as_ref().filter(|raft| {
            self.applied >= raft.last().index && !raft.leadership().is_some_and(|led| led.is_handing_over)
        })?;
        let deadline = self.deadline.filter(|_| !mutant!(DeadlineWithoutEntry))?;
        raft.reaches(deadline.min(raft.log_time() + TICK_EVERY))
    }

    fn advertise(&mut self, meta: Meta) {
        let consensus = self.options.consensus.is_some() && self.failure.is_none();
        self.options.meta = Meta { consensus, ..meta };
        match &mut self.swim {
            Some(swim) => swim.handle(self.now, swim::Input::SetMeta(self.options.meta.clone())),
            // Without gossip, only the greeting on a new link carries the metadata.
            None => self.links.restart(self.now),
        }
    }

    /// The most bytes that the host may queue for one lane. If more are waiting, the peer has stopped reading, so its
    /// link is closed.
    pub fn lane_bytes_max(&self, lane: Lane) -> usize {
        match (lane, &self.options.consensus) {
            // Enough for several seconds of votes, heartbeats and answers.
            (Lane::Control, _) => 4 << 20,
            // The last piece may exceed the window, and a head in JSON may be longer than it counts.
            (Lane::Messages, _) => 4 * WINDOW_BYTES,
            (Lane::Log, None) => 0,
            // Twice the unanswered bytes that Raft and forwards allow, because messages may be sent again. The last
            // message may exceed these limits.
            (Lane::Log, Some(ConsensusOptions { raft, proposals, .. })) => {
                let message = raft.append_bytes_max.max(raft.entry_bytes_max);
                2 * (raft.inflight_bytes_max + proposals.forwarded_bytes_max + 2 * message)
            }
        }
    }

    pub(super) fn feed_raft(&mut self, input: raft::Input) {
        if let Some(raft) = &mut self.raft {
            raft.handle(self.now, input);
        }
    }

    /// The first message to a peer or from it may need a new link.
    pub(super) fn feed_messages(&mut self, feed: impl FnOnce(&mut Messages, &mut Links)) {
        let targets = self.messages.target_count();
        feed(&mut self.messages, &mut self.links);
        if self.messages.target_count() != targets {
            self.update_targets();
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.health.full.is_some()
    }

    pub(super) fn cannot_apply(&self) -> bool {
        match &self.waiting {
            Some(Waiting::Halted(_)) => true,
            Some(Waiting::Unregistered(_)) => self.now.since(Instant::ZERO) >= REGISTERS_WITHIN,
            None => false,
        }
    }

    pub(super) fn refusal(&self) -> Option<Refused> {
        if self.failure.is_some() || self.options.consensus.is_none() || self.cannot_apply() {
            Some(Refused::Failed)
        } else if self.stopping.is_some_and(|stopping| !stopping.lets_work_end) {
            // While leader tasks and the holders of locks end their work, they may still save it.
            Some(Refused::ShuttingDown)
        } else if self.is_full() {
            Some(Refused::Overloaded)
        } else if self.has_lost_the_majority() {
            Some(Refused::NoLeader)
        } else {
            None
        }
    }

    pub(super) fn fail(&mut self, reason: String) {
        if self.failure.is_some() {
            return;
        }
        self.raft = None;
        self.bootstrap = None;
        self.leader = None;
        self.caught_up = None;
        self.health.on_leader_changed();
        self.proposals.shut_down(&Refused::Failed);
        self.reads.shut_down(&Refused::Failed);
        self.outputs.push_back(Output::Event(Event::LeaderChanged(None)));
        self.outputs.push_back(Output::Event(Event::ConsensusStopped(reason.clone())));
        self.failure = Some(reason);
        // The others learn that this node no longer votes, although its process answers.
        self.advertise(self.options.meta.clone());
    }

    pub(super) fn warn(&mut self, text: String) {
        self.outputs.push_back(Output::Event(Event::Warning(text)));
    }

    pub(super) fn hello(&self) -> Hello {
        Self::hello_of(&self.options, &self.identity, self.bootstrap.as_ref(), self.raft.as_ref())()
    }

    fn hello_of<'a>(
        options: &'a NodeOptions,
        identity: &'a Identity,
        bootstrap: Option<&'a Bootstrap>,
        raft: Option<&'a Raft>,
    ) -> impl Fn() -> Hello + 'a {
        move || Hello {
            cluster_id: identity.cluster_id.clone(),
            uuid: uuid_of(identity, bootstrap),
            from: identity.node,
            to: None,
            name: options.name.clone(),
            address: options.address,
            generation: identity.generation,
            nonce: options.nonce,
            last: raft.map(Raft::last).unwrap_or_default(),
            meta: options.meta.clone(),
            bootstrap: bootstrap.map(Bootstrap::hello),
            format_max: Some(FORMAT_MAX),
            protocol: PROTOCOL,
        }
    }

    /// The cluster that this node is part of, or has met and waits to join.
    pub(super) fn uuid(&self) -> Option<ClusterUuid> {
        uuid_of(&self.identity, self.bootstrap.as_ref())
    }

    /// The base that the revisions of keys must have in this cluster (rule 50).
    pub fn revision_base(&self) -> u64 {
        let Phase::Formed { uuid, founders } = &self.identity.phase else { return 0 };
        crate::coordination::revision_base(*uuid, bootstrap::founding_uuid(&self.identity.cluster_id, founders))
    }
}

pub(super) fn uuid_of(identity: &Identity, bootstrap: Option<&Bootstrap>) -> Option<ClusterUuid> {
    match &identity.phase {
        Phase::Formed { uuid, .. } => Some(*uuid),
        _ => bootstrap.and_then(Bootstrap::uuid),
    }
}
