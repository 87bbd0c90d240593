//! The entry point of SWIM, the failure detector. [`Swim`] is a pure state machine: it takes an [`Input`], and queues
//! [`Output`]s for its caller to carry out.
//!
//! This file dispatches the inputs, merges gossip into the member table, and sends datagrams. The other files of this
//! folder add their methods to the same type; `mod.rs` explains the protocol.
//!
//! An *opinion* ([`Key`]) says whether a member is alive, suspect, dead or has left. A *record* is the data that a
//! member publishes about itself. A *generation* counts the starts of a node's process. A *question* is a message that
//! expects an answer.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use super::amplification::{AmplificationLimit, QUESTION_BYTES_MIN};
use super::dissemination::{GossipQueue, PriorityUpdates};
use super::foreigners::Foreigners;
use super::goodbye::Goodbye;
use super::probe::Probe;
use super::roll_call::RollCall;
use super::sync::Sync;
use super::table::{Entry, Table, TokenBucket};
use super::{Body, Incarnation, Key, Member, MemberState, Message, Meta, Options, Record, Seq, Update};
use crate::base::mutants::mutant;
use crate::base::random::Random;
use crate::base::time::earliest;
use crate::{ClusterUuid, Generation, Instant, NodeId};

/// The description of this node, for [`Swim::new`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Local {
    pub id: NodeId,
    pub name: String,
    pub address: SocketAddr,
    pub generation: Generation,
    pub meta: Meta,
}

/// Measures datagrams, because SWIM does not know their encoding. The sum of head and updates is an upper bound.
#[derive(Clone, Copy, Debug)]
pub struct Sizer {
    /// Bytes of a datagram with this body and no updates, including the envelope.
    pub head: fn(&Body) -> usize,
    pub update: fn(&Update) -> usize,
}

#[derive(Clone, Debug)]
pub enum Input {
    /// The deadline of `poll_timeout` has passed, and everything that had arrived before was handled.
    Timeout,
    Message {
        /// The address for the answer. It is never stored as a member's address.
        from: SocketAddr,
        /// The sender, as the datagram states it.
        sender: NodeId,
        generation: Generation,
        bytes: usize,
        message: Message,
    },
    /// The answer to [`Output::Discover`]. May contain addresses of this node.
    Discovered(Vec<SocketAddr>),
    /// A node announced itself by multicast, or sent a message on a connection of Raft. It gets one rate-limited ping
    /// and nothing else.
    Announced {
        address: SocketAddr,
        /// The length of the datagram.
        bytes: usize,
    },
    /// How late the event loop was. Probes and suspicions get this time back, because unread answers may be waiting.
    Lateness(Duration),
    SetMeta(Meta),
    /// This node belongs to this formed cluster, or to none any more.
    SetCluster(Option<ClusterUuid>),
    /// This node stops and will be back. It may stop after [`Output::GoodbyeAcknowledged`].
    Restarting {
        /// The time until the node is back, at most 10 min.
        for_: Duration,
    },
    /// This node leaves permanently. It may stop after [`Output::GoodbyeAcknowledged`].
    Leave,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    Send {
        to: SocketAddr,
        message: Message,
        /// The datagram is padded to this length.
        bytes_min: usize,
    },
    /// Ask every discovery source, then answer with [`Input::Discovered`].
    Discover,
    Event(Event),
    /// A member of another cluster with the same cluster id has spoken to this node.
    Foreigner {
        address: SocketAddr,
        cluster: ClusterUuid,
    },
    /// This member is said to belong to a cluster that has taken the place of this node's cluster.
    Successor(NodeId),
    /// Enough members know that this node leaves or restarts, or the time to tell them is over.
    GoodbyeAcknowledged,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A member appeared, or came back from the dead.
    Joined(Member),
    Left(Member),
    Failed(Member),
    Suspected(Member),
    /// A member refuted a suspicion, announced a restart, or restarted.
    StatusChanged(Member),
    AddressChanged(Member),
    MetaChanged(Member),
    /// This node has heard no member for as long as a suspicion lasts.
    Isolated,
    Reconnected,
    /// A warning for the log, in plain words.
    Warning(String),
}

/// This node's statement about itself.
#[derive(Debug)]
pub(super) struct LocalMember {
    pub(super) id: NodeId,
    /// The rank is Alive or Left.
    pub(super) key: Key,
    /// Invariant: the record has the generation of `key`.
    pub(super) record: Record,
    pub(super) restarting_until: Option<Instant>,
    pub(super) left_at: Option<Instant>,
    joined_at: Instant,
}

impl LocalMember {
    pub(super) fn update(&self, now: Instant) -> Update {
        let restarting = self.restarting_until.map(|until| until.since(now)).filter(|remaining| !remaining.is_zero());
        let record = Record { restarting, ..self.record.clone() };
        let age = self.left_at.map_or(Duration::ZERO, |at| now.since(at));
        Update { id: self.id, key: self.key, record: Some(record), age }
    }

    fn member(&self, now: Instant) -> Member {
        Member {
            id: self.id,
            generation: self.key.generation,
            name: self.record.name.clone(),
            address: self.record.address,
            meta: self.record.meta.clone(),
            state: self.key.rank,
            restarting: self.restarting_until.is_some_and(|until| until > now),
            joined_at: self.joined_at,
            last_seen: now,
        }
    }
}

#[derive(Debug)]
pub struct Swim {
    pub(super) options: Options,
    pub(super) sizer: Sizer,
    pub(super) rng: Random,
    pub(super) now: Instant,
    pub(super) own: LocalMember,
    pub(super) table: Table,
    pub(super) queue: GossipQueue,
    pub(super) probe: Probe,
    /// The ping of many members at once, after many probes have failed.
    pub(super) roll_call: Option<RollCall>,
    /// The reads of other nodes' member tables, by which this node joins and heals partitions.
    pub(super) sync: Sync,
    /// Set while this node tells the members that it leaves or restarts.
    pub(super) goodbye: Option<Goodbye>,
    /// Limits the bytes to addresses that have never answered, because a source address can be forged.
    pub(super) amplification: AmplificationLimit,
    /// The known members of other clusters, whose messages are ignored.
    pub(super) foreigners: Foreigners,
    /// All senders outside the table share this message limit.
    strangers: TokenBucket,
    /// When this node last got an answer to a question of its own, or started.
    pub(super) answered_at: Instant,
    /// When a member last joined or returned.
    pub(super) joined_last_at: Instant,
    /// The probes that have failed since the last message of a member.
    pub(super) unanswered_probes: u32,
    refused: u64,
    pub(super) outputs: VecDeque<Output>,
}

impl Swim {
    /// A node without members. It asks for discovery immediately.
    pub fn new(options: Options, local: Local, sizer: Sizer, rng_seed: u64, now: Instant) -> Self {
        let Local { id, name, address, generation, meta } = local;
        let generation = if mutant!(GenerationRepeated) { Generation(1) } else { generation };
        let mut rng = Random::new(rng_seed);
        let mut queue = GossipQueue::default();
        // The first gossip is about this node itself, with its record (`true`).
        queue.push(id, true);
        let sync_in = rng.duration(options.sync_interval / 2, options.sync_interval * 3 / 2);
        let join_wait = rng.duration(options.join_interval / 2, options.join_interval);
        Swim {
            sizer,
            rng,
            now,
            own: LocalMember {
                id,
                key: Key::alive(generation, Incarnation(0)),
                record: Record { generation, version: 0, name, address, meta, restarting: None, cluster: None },
                restarting_until: None,
                left_at: None,
                joined_at: now,
            },
            table: Table::default(),
            queue,
            probe: Probe::default(),
            sync: Sync::new(now, join_wait, sync_in),
            roll_call: None,
            goodbye: None,
            amplification: AmplificationLimit::default(),
            foreigners: Foreigners::default(),
            strangers: TokenBucket::new(now),
            answered_at: now,
            joined_last_at: now,
            unanswered_probes: 0,
            refused: 0,
            outputs: VecDeque::from([Output::Discover]),
            options,
        }
    }

    /// Several inputs may be handled before outputs are polled.
    pub fn handle(&mut self, now: Instant, input: Input) {
        self.now = self.now.max(now);
        match input {
            Input::Timeout => self.on_timeout(),
            Input::Message { from, sender, generation, bytes, message } => {
                self.amplification.hear(from, bytes, Some(&message.body));
                self.on_message(from, sender, generation, message);
            }
            Input::Discovered(addresses) => self.on_discovered(addresses),
            Input::Announced { address, bytes } => {
                // `None`: an announcement has no SWIM body, so it cannot prove its address.
                self.amplification.hear(address, bytes, None);
                self.on_announced(address);
            }
            Input::Lateness(lateness) => self.on_lateness(lateness),
            Input::SetMeta(meta) => self.on_set_meta(meta),
            Input::SetCluster(cluster) => self.on_set_cluster(cluster),
            Input::Restarting { for_ } => self.on_restarting(for_),
            Input::Leave => self.on_leave(),
        }
        if self.table.is_touched() {
            self.outputs.extend(self.table.take_events(self.now).into_iter().map(Output::Event));
        }
    }

    /// The next thing to do. Poll until this is `None`, then sleep.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// When to handle [`Input::Timeout`]; `None` once the node has left.
    pub fn poll_timeout(&self) -> Option<Instant> {
        let goodbye = self.goodbye.as_ref().map(Goodbye::deadline);
        if self.own.key.left {
            return goodbye;
        }
        let deadline = self.table.next_deadline().map(|(at, _)| at);
        earliest([goodbye, deadline, self.probe.deadline(), self.gossip_deadline(), Some(self.sync.deadline())])
    }

    /// This node's generation. It rises after the start if members remember a higher generation.
    pub fn generation(&self) -> Generation {
        self.own.key.generation
    }

    /// All known nodes in the order of ids, including this one, and Dead and Left members while they are remembered.
    pub fn members(&self) -> impl Iterator<Item = Member> {
        let member = |(id, entry): (NodeId, &Entry)| entry.member(id, self.now);
        let before = self.table.iter().take_while(|(id, _)| *id < self.own.id);
        let entries_after = self.table.entries_after(Some(self.own.id));
        before.filter_map(member).chain([self.own.member(self.now)]).chain(entries_after.filter_map(member))
    }

    pub fn member(&self, id: NodeId) -> Option<Member> {
        if id == self.own.id {
            return Some(self.own.member(self.now));
        }
        self.table.get(id)?.member(id, self.now)
    }

    /// Whether the node is unknown or counts as dead. A node that has left misses no member.
    pub(crate) fn misses(&self, id: NodeId) -> bool {
        !self.own.key.left && self.table.get(id).is_none_or(|entry| !entry.is_present() && !entry.known.key.left)
    }

    /// Messages refused because their sender sent too many, or because they came from this node itself.
    pub fn refused(&self) -> u64 {
        self.refused
    }

    fn on_timeout(&mut self) {
        // If the event loop is late, unread answers may be waiting, so the probe gets more time. If the caller has sent
        // `Input::Lateness`, the deadline has already moved, and there is nothing to add.
        let lateness = self.probe.lateness(self.now);
        if lateness > self.options.probe_timeout / 2 {
            self.delay_probe(lateness);
        }
        if !self.own.key.left {
            while let Some((_, id)) = self.table.next_deadline().filter(|(at, _)| *at <= self.now) {
                self.on_deadline(id);
            }
            self.on_probe_timeout();
            self.on_sync_timeout();
            self.on_gossip_timeout();
        }
        self.on_goodbye_timeout();
    }

    /// The timer of a table entry has fired: that of a suspicion, or that after which a dead member is forgotten.
    fn on_deadline(&mut self, id: NodeId) {
        if self.is_suspect(id) {
            self.on_suspicion_timeout(id);
        } else {
            self.queue.remove_member(id);
            self.table.forget(id);
        }
    }

    fn on_message(&mut self, from: SocketAddr, sender: NodeId, generation: Generation, message: Message) {
        if sender == self.own.id {
            self.refused += 1;
            // The message was sent to an address of this node, which is then no longer asked as a seed.
            self.on_own_message(&message);
            return;
        }
        if !self.is_within_rate_limit(sender) {
            self.refused += 1;
            return;
        }
        // A message from a member of another cluster ends here.
        if self.handle_foreign_message(from, (sender, generation), &message) {
            return;
        }
        let Message { body, updates } = message;
        // Learn first, so that the answer includes the news.
        match body {
            Body::SyncResponse { seq, next, observed } => {
                // Ignore a page that this node has not asked for, or no longer waits for.
                if !self.expects_page(seq) {
                    return;
                }
                // An answer proves that this node is not isolated.
                self.on_answer();
                self.on_sync_response(sender, seq, next, observed, &updates);
            }
            _ => updates.iter().for_each(|update| self.learn(update)),
        }
        let urgent = self.refuting(&updates);

        let known = self.table.get(sender).filter(|entry| entry.known.record.is_some());
        let known_generation = known.map(|entry| entry.known.key.generation);
        // A stranger is unknown, or has restarted since its record. An outdated sender is an earlier process start.
        let is_stranger = known_generation.is_none_or(|known| known < generation);
        let is_outdated = known_generation.is_some_and(|known| known > generation);
        if is_stranger || self.sync.must_join() {
            // The sender is unknown or has restarted. Ask it, because only its own record counts. A node that was found
            // by another one before it could ask its seeds also joins here.
            self.sync_with_sender(from, sender);
        }
        if !is_stranger && !is_outdated {
            let now = self.now;
            // Record the sign of life. It also restores a member that this node had given up while it was isolated.
            self.table.note(sender, |entry| entry.hear(now, from));
            self.on_heard(from, sender);
        }

        // Refute even repeated accusations against this node, because the sender may not have heard the refutation yet.
        let accuses = |update: &Update| update.id == self.own.id && update.key.rank != MemberState::Alive;
        let introduce = is_stranger || updates.iter().any(accuses);
        let gets_no_answer = matches!(body, Body::Ack { .. } | Body::PingReq { .. } | Body::Gone { .. } | Body::Gossip);
        if gets_no_answer && !is_stranger && !is_outdated && !urgent.is_empty() {
            // This message gets no answer that could carry the refutation, so send the refutation with a ping.
            let body = Body::Ping { seq: self.next_seq(), target: Some((sender, generation)) };
            self.answer(
                from,
                body,
                PriorityUpdates { to: Some(sender), urgent: urgent.clone(), ..PriorityUpdates::default() },
            );
        }
        // These updates go first in the answer: this node's own, a correction for an outdated sender, and refutations.
        let asker = PriorityUpdates { to: Some(sender), introduce, correct: is_outdated, urgent };
        match body {
            Body::Ping { seq, target } => self.on_ping(from, seq, target, asker),
            Body::SyncRequest { seq, after } => self.on_sync_request(from, seq, after, asker),
            // If the sender is outdated, answer only questions. Otherwise two nodes that disagree about a generation
            // would correct each other forever.
            _ if is_outdated => {}
            Body::Ack { seq } => self.on_ack(sender, seq),
            Body::PingReq { seq, target } => self.on_ping_req(from, seq, target),
            Body::Gone { seq } => self.on_gone(sender, seq),
            Body::SyncResponse { .. } | Body::Apart { .. } | Body::Gossip => {}
        }
    }

    /// The updates that refute outdated accusations in `updates`, or that show that a suspect has announced a restart.
    /// The sender may have missed them. Call this after learning all `updates`, because one may refute another.
    fn refuting(&self, updates: &[Update]) -> Vec<Update> {
        let refuting = |update: &Update| {
            if update.key.rank == MemberState::Alive {
                return None;
            }
            let entry = self.table.get(update.id)?;
            // Without a request for the record (`false`), a suspect's update has one only if it announced a restart.
            let held = entry.update(update.id, false, self.now);
            let misses_restart = update.key == held.key && update.record.is_none() && held.record.is_some();
            if update.key < held.key || misses_restart { Some(held) } else { None }
        };
        updates.iter().filter_map(refuting).take(REFUTING_MAX).collect()
    }

    fn on_ping(&mut self, from: SocketAddr, seq: Seq, target: Option<(NodeId, Generation)>, asker: PriorityUpdates) {
        let is_target =
            mutant!(PingTargetIgnored) || target.is_none_or(|target| target == (self.own.id, self.own.key.generation));
        let body = if is_target { Body::Ack { seq } } else { Body::Gone { seq } };
        // Describe this node if the asker may not know it, has expected another one, or has missed that it left.
        let introduce = asker.introduce || !is_target || target.is_none() || self.own.key.left;
        self.answer(from, body, PriorityUpdates { introduce, ..asker });
    }

    fn on_lateness(&mut self, lateness: Duration) {
        if lateness < LATENESS_MIN {
            return;
        }
        self.delay_probe(lateness);
        // The event loop stood still, so it could not receive answers.
        self.answered_at = (self.answered_at + lateness).min(self.now);
        // A suspicion gets only the lost time back. A probe is shorter, so it also gets time for unread answers.
        let suspects: Vec<(NodeId, Instant)> = self
            .table
            .iter()
            .filter(|(id, _)| self.is_suspect(*id))
            .filter_map(|(id, e)| Some((id, e.deadline?)))
            .collect();
        for (id, deadline) in suspects {
            self.table.note(id, |entry| entry.since += lateness);
            self.table.set_deadline(id, Some(deadline + lateness));
        }
    }

    fn delay_probe(&mut self, lateness: Duration) {
        // The last argument is the time that the probe gets at least from now, for unread answers.
        self.probe.delay(self.now, lateness, lateness.min(self.options.probe_timeout));
    }

    fn on_set_meta(&mut self, meta: Meta) {
        if meta != self.own.record.meta {
            self.own.record.meta = meta;
            self.own.record.version += 1;
            // `true`: the update includes the record, which has the metadata.
            self.queue.push(self.own.id, true);
        }
    }

    /// Merges an update, and gossips it if it is news.
    pub(super) fn learn(&mut self, update: &Update) {
        self.merge_update(update, true);
    }

    /// Merges an update, and returns whether it was news. Gossips news if `spread` is true.
    pub(super) fn merge_update(&mut self, update: &Update, spread: bool) -> bool {
        let Update { id, key, age, .. } = *update;
        if id == self.own.id {
            self.hear_about_self(update);
            return false;
        }
        if self.screen_for_foreigner(update) {
            return false;
        }
        let is_tombstone = key.rank >= MemberState::Dead;
        // All nodes forget this dead member now. Adding it again would keep it in the tables forever.
        if is_tombstone && age >= self.options.tombstone_time {
            return false;
        }
        let entry = self.table.get(id);
        // Most updates are repetitions.
        if entry.is_some_and(|entry| entry.known.equals(update)) {
            return false;
        }
        let was_present = entry.is_some_and(Entry::is_present);
        // An unknown live member is useless without its record, which has its address.
        if entry.is_none() && ((key.rank == MemberState::Alive && update.record.is_none()) || !self.make_room()) {
            return false;
        }
        let changed = self.table.merge(self.now, update);
        if changed.key || changed.record {
            match self.table.get(id).map(|entry| entry.known.key.rank) {
                // Do this also if only the record is new, because it may announce a restart.
                Some(MemberState::Suspect) => self.arm_suspicion(id),
                Some(MemberState::Alive) => self.table.set_deadline(id, None),
                // The member is now dead or has left. Its timer says when it is forgotten.
                _ if changed.key => {
                    let remaining = self.options.tombstone_time.saturating_sub(age);
                    let remaining = if mutant!(TombstoneForgotten) { Duration::from_secs(1) } else { remaining };
                    self.table.set_deadline(id, Some(self.now + remaining));
                }
                _ => {}
            }
            if spread {
                self.queue.push(id, changed.record);
            }
        }
        self.update_probe_order(id, was_present);
        changed.key || changed.record
    }

    /// Changes an entry without telling others.
    pub(super) fn change(&mut self, id: NodeId, change: impl FnOnce(&mut Entry)) {
        let was_present = self.is_present(id);
        self.table.change(self.now, id, change);
        self.update_probe_order(id, was_present);
    }

    /// Keeps the probe order equal to the members that are alive or suspect.
    fn update_probe_order(&mut self, id: NodeId, was_present: bool) {
        match (was_present, self.is_present(id)) {
            (false, true) => {
                self.joined_last_at = self.now;
                self.probe.order.insert(id, &mut self.rng);
                self.start_probing();
                // A cluster that grows fast needs an early sync, because gossip may have missed members.
                self.sync_if_doubled();
            }
            (true, false) => self.probe.order.remove(id),
            _ => {}
        }
    }

    fn is_present(&self, id: NodeId) -> bool {
        self.table.get(id).is_some_and(Entry::is_present)
    }

    pub(super) fn is_suspect(&self, id: NodeId) -> bool {
        self.table.get(id).is_some_and(|entry| entry.known.key.rank == MemberState::Suspect)
    }

    /// Makes room in a full table by forgetting a Dead or Left member. False if there is none.
    fn make_room(&mut self) -> bool {
        // The `+ 1` is this node, which is not in its own table.
        if self.table.len() + 1 < self.options.members_max {
            return true;
        }
        let Some(oldest) = self.table.oldest_tombstone() else { return false };
        self.queue.remove_member(oldest);
        self.table.forget(oldest);
        true
    }

    /// Whether `sender` is within its rate limit. This takes one token.
    fn is_within_rate_limit(&mut self, sender: NodeId) -> bool {
        let now = self.now;
        let mut allowed = None;
        self.table.note(sender, |entry| allowed = Some(entry.rate_limit.take(now)));
        // A sender without an entry in the table uses the limit that all strangers share.
        allowed.unwrap_or_else(|| self.strangers.take(now)) || mutant!(AnswersUnlimited)
    }

    /// The number of members that are alive or suspect, including this node.
    pub(super) fn present(&self) -> usize {
        self.table.present() + 1
    }

    pub(super) fn next_seq(&mut self) -> Seq {
        Seq(self.rng.next())
    }

    /// Sends a message on this node's own initiative.
    pub(super) fn send(&mut self, to: SocketAddr, body: Body, priority: PriorityUpdates) {
        self.send_within(padded_length(&body)..=usize::MAX, to, body, priority);
    }

    /// Sends a message in reaction to the current datagram, if the limit in `amplification` allows it.
    pub(super) fn answer(&mut self, to: SocketAddr, body: Body, priority: PriorityUpdates) {
        let bytes = self.send_within(padded_length(&body)..=self.amplification.room(to), to, body, priority);
        self.amplification.spend(to, bytes);
    }

    /// `bytes` is the range of allowed lengths. Returns an upper bound of the length, or 0 if the body does not fit.
    pub(super) fn send_within(
        &mut self,
        bytes: RangeInclusive<usize>,
        to: SocketAddr,
        body: Body,
        priority: PriorityUpdates,
    ) -> usize {
        let bytes_max = self.options.datagram_bytes_max.min(*bytes.end());
        let bytes_min = bytes_max.min(*bytes.start());
        if (self.sizer.head)(&body) > bytes_max {
            return 0;
        }
        if let Body::Ping { seq, .. } | Body::PingReq { seq, .. } | Body::SyncRequest { seq, .. } = body {
            self.amplification.ask(to, seq);
        }
        let (message, left) = self.compose(body, priority, bytes_max);
        self.outputs.push_back(Output::Send { to, message, bytes_min });
        bytes_min.max(bytes_max.saturating_sub(left))
    }
}

/// The minimum length of a datagram. Pings are padded, so that their answers fit (see `amplification`).
fn padded_length(body: &Body) -> usize {
    if matches!(body, Body::Ping { .. } | Body::PingReq { .. }) { QUESTION_BYTES_MIN } else { 0 }
}

/// The most refutations that one answer carries before other updates.
const REFUTING_MAX: usize = 4;
/// A shorter delay is normal for a busy event loop.
const LATENESS_MIN: Duration = Duration::from_millis(10);
