//! The member table of SWIM: all nodes except this one, with everything that the protocol remembers about each.
//!
//! An entry holds the latest *opinion* about the member (alive, suspect, dead or left), and its *record* (the name,
//! address and metadata that it publishes). The table also keeps the timers of the entries, and turns their changes
//! into events for the application.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use super::member::{Changed, MemberKnowledge};
use super::{Event, Key, Member, MemberState, Meta, Record, Update};
use crate::base::sorted::VecMap;
use crate::{Generation, Instant, NodeId};

/// A member, a tombstone (a member that is Dead or Left), or a node whose record has not arrived yet.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    /// The latest opinion (`key`, whose `rank` is the state) and the latest record.
    pub(super) known: MemberKnowledge,
    /// The application knows the member. A member that was already dead when this node first heard of it stays hidden.
    pub(super) visible: bool,
    /// This node was isolated and gave up the member. This is never gossiped.
    pub(super) unreachable: bool,
    /// Another node answered at the member's address. Do not ping the member until this time or an address change.
    pub(super) address_stale_until: Option<Instant>,
    /// The member's latest datagram came from its advertised host, but from this other port.
    pub(super) source_port: Option<u16>,
    pub(super) joined_at: Instant,
    pub(super) last_seen: Instant,
    /// When this node adopted the opinion in `known`.
    pub(super) since: Instant,
    /// For a suspect: how long this node was isolated after `since`.
    pub(super) silence: Duration,
    /// For a tombstone: how old it already was at `since`.
    pub(super) age: Duration,
    /// When to handle the suspicion or forget the tombstone. Invariant: `Table::deadlines` has the same time.
    pub(super) deadline: Option<Instant>,
    /// The member has announced a restart, and expects to be back by this time.
    pub(super) restarting_until: Option<Instant>,
    /// When the member was last asked to settle a disagreement about it.
    pub(super) verified_at: Option<Instant>,
    pub(super) rate_limit: TokenBucket,
}

impl Entry {
    pub(super) fn state(&self) -> MemberState {
        if self.unreachable { MemberState::Dead } else { self.known.key.rank }
    }

    /// Whether the member is alive or suspect. Only such members are probed, asked and counted.
    pub(super) fn is_present(&self) -> bool {
        self.visible && matches!(self.state(), MemberState::Alive | MemberState::Suspect)
    }

    /// Restarts the clock of the present opinion.
    pub(super) fn reset_since(&mut self, now: Instant) {
        self.since = now;
        self.silence = Duration::ZERO;
    }

    pub(super) fn address(&self) -> Option<SocketAddr> {
        self.known.record.as_ref().map(|record| record.address)
    }

    /// Notes a datagram of the member, and its source port. Ignores a source on another host, so that a forged one
    /// cannot direct probes there.
    pub(super) fn hear(&mut self, now: Instant, from: SocketAddr) {
        self.last_seen = now;
        if let Some(address) = self.address().filter(|address| address.ip() == from.ip()) {
            // The port is kept only if it differs from the advertised one.
            self.source_port = Some(from.port()).filter(|port| *port != address.port());
        }
    }

    /// The part of the entry whose changes cause events. `None` if the application does not know the member.
    fn view(&self, now: Instant) -> Option<View> {
        let record = self.visible_record()?;
        Some(View {
            state: self.state(),
            generation: self.known.key.generation,
            restarting: self.restarting_until.is_some_and(|until| until > now),
            address: record.address,
            meta: record.meta.clone(),
        })
    }

    fn visible_record(&self) -> Option<&Record> {
        if self.visible { self.known.record.as_ref() } else { None }
    }

    /// `None` if the node was never a member.
    pub(super) fn member(&self, id: NodeId, now: Instant) -> Option<Member> {
        let record = self.visible_record()?;
        Some(Member {
            id,
            generation: self.known.key.generation,
            name: record.name.clone(),
            address: record.address,
            meta: record.meta.clone(),
            state: self.state(),
            restarting: self.restarting_until.is_some_and(|until| until > now),
            joined_at: self.joined_at,
            last_seen: self.last_seen,
        })
    }
}

/// A token bucket that limits the messages handled per sender.
#[derive(Clone, Copy, Debug)]
pub(super) struct TokenBucket {
    tokens: u32,
    filled_at: Instant,
}

impl TokenBucket {
    pub(super) fn new(now: Instant) -> Self {
        TokenBucket { tokens: BURST_MAX, filled_at: now }
    }

    pub(super) fn take(&mut self, now: Instant) -> bool {
        let earned = now.since(self.filled_at).as_micros() / MESSAGE_MICROS;
        if earned > 0 {
            self.tokens = self.tokens.saturating_add(u32::try_from(earned).unwrap_or(u32::MAX)).min(BURST_MAX);
            self.filled_at = now;
        }
        let has_token = self.tokens > 0;
        self.tokens = self.tokens.saturating_sub(1);
        has_token
    }
}

/// The application's knowledge about a member.
#[derive(Clone, Debug, PartialEq, Eq)]
struct View {
    state: MemberState,
    generation: Generation,
    restarting: bool,
    address: SocketAddr,
    meta: Meta,
}

#[derive(Debug, Default)]
pub(super) struct Table {
    entries: BTreeMap<NodeId, Entry>,
    deadlines: BTreeSet<(Instant, NodeId)>,
    /// Invariant: the number of entries with `is_present`.
    present: usize,
    /// The previous view of each entry that changed since the last `take_events`.
    touched: VecMap<NodeId, Option<View>>,
}

impl Table {
    pub(super) fn get(&self, id: NodeId) -> Option<&Entry> {
        self.entries.get(&id)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (NodeId, &Entry)> {
        self.entries.iter().map(|(id, entry)| (*id, entry))
    }

    /// The entries with higher ids than `after`, in order.
    pub(super) fn entries_after(&self, after: Option<NodeId>) -> impl Iterator<Item = (NodeId, &Entry)> {
        use std::ops::Bound::{Excluded, Unbounded};
        self.entries.range((after.map_or(Unbounded, Excluded), Unbounded)).map(|(id, entry)| (*id, entry))
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// The number of members that are alive or suspect, without this node.
    pub(super) fn present(&self) -> usize {
        self.present
    }

    /// Merges an opinion. An unknown node gets an entry. If it is Dead or Left, the entry is only a tombstone.
    pub(super) fn merge(&mut self, now: Instant, update: &Update) -> Changed {
        if !self.entries.contains_key(&update.id) {
            // `None`: the application had no view of this member before.
            self.touched.get_or_insert_with(update.id, || None);
            self.entries.insert(update.id, Entry::new(update, now));
            self.update_derived_fields(update.id, now);
            return Changed { key: true, record: update.record.is_some() };
        }
        self.change(now, update.id, |entry| {
            let address = entry.address();
            let changed = entry.known.merge(update.key, update.record.as_ref());
            if entry.address() != address {
                entry.source_port = None;
            }
            if changed.key {
                entry.reset_since(now);
                entry.age = update.age;
                entry.unreachable = false;
                entry.verified_at = None;
            }
            if changed.record {
                entry.address_stale_until = None;
                entry.restarting_until = restarting_until(update.record.as_ref(), now);
            }
            changed
        })
        .unwrap_or_default()
    }

    /// Changes an entry and everything that is derived from it.
    pub(super) fn change<T>(&mut self, now: Instant, id: NodeId, change: impl FnOnce(&mut Entry) -> T) -> Option<T> {
        let entry = self.entries.get_mut(&id)?;
        self.touched.get_or_insert_with(id, || entry.view(now));
        // `update_derived_fields` counts the entry again if it is still present.
        self.present -= usize::from(entry.is_present());
        let result = change(entry);
        self.update_derived_fields(id, now);
        Some(result)
    }

    /// Changes fields that cause no events and that no other field depends on.
    pub(super) fn note(&mut self, id: NodeId, note: impl FnOnce(&mut Entry)) {
        if let Some(entry) = self.entries.get_mut(&id) {
            note(entry);
        }
    }

    pub(super) fn set_deadline(&mut self, id: NodeId, deadline: Option<Instant>) {
        if let Some(entry) = self.entries.get_mut(&id) {
            if let Some(old) = entry.deadline.take() {
                self.deadlines.remove(&(old, id));
            }
            entry.deadline = deadline;
            self.deadlines.extend(deadline.map(|at| (at, id)));
        }
    }

    pub(super) fn forget(&mut self, id: NodeId) {
        self.set_deadline(id, None);
        if let Some(entry) = self.entries.remove(&id) {
            self.present -= usize::from(entry.is_present());
            self.touched.remove(&id);
        }
    }

    pub(super) fn oldest_tombstone(&self) -> Option<NodeId> {
        let is_tombstone = |id: &NodeId| self.get(*id).is_some_and(|entry| entry.known.key.rank >= MemberState::Dead);
        // The deadline of a tombstone is the time at which it is forgotten, so the oldest one comes first.
        self.deadlines.iter().map(|(_, id)| *id).find(is_tombstone)
    }

    pub(super) fn next_deadline(&self) -> Option<(Instant, NodeId)> {
        self.deadlines.first().copied()
    }

    /// Whether [`Table::take_events`] has changes to look at.
    pub(super) fn is_touched(&self) -> bool {
        !self.touched.is_empty()
    }

    /// The events for all changes since the last call. Each member causes only a few, however often it changed.
    pub(super) fn take_events(&mut self, now: Instant) -> Vec<Event> {
        let mut events = Vec::new();
        for (id, before) in std::mem::take(&mut self.touched) {
            let Some(entry) = self.entries.get(&id) else { continue };
            if let (Some(after), Some(member)) = (entry.view(now), entry.member(id, now)) {
                events
                    .extend(events_for_change(before.as_ref(), &after).into_iter().map(|event| event(member.clone())));
            }
        }
        events
    }

    /// Updates `visible` and `present` after a change.
    fn update_derived_fields(&mut self, id: NodeId, now: Instant) {
        let before = self.touched.get(&id).cloned().flatten();
        let Some(entry) = self.entries.get_mut(&id) else { return };
        let is_live =
            entry.known.record.is_some() && matches!(entry.state(), MemberState::Alive | MemberState::Suspect);
        // The member joins: it is new for the application, or comes back from the dead.
        if is_live && (!entry.visible || before.is_some_and(|view| view.state >= MemberState::Dead)) {
            entry.visible = true;
            entry.joined_at = now;
            entry.last_seen = now;
        }
        self.present += usize::from(entry.is_present());
    }

    pub(super) fn check(&self) -> Result<(), String> {
        let present = self.entries.values().filter(|entry| entry.is_present()).count();
        if present != self.present {
            return Err(format!("the table has {present} live members, but its counter says {}", self.present));
        }
        let deadlines: BTreeSet<_> = self.iter().filter_map(|(id, entry)| Some((entry.deadline?, id))).collect();
        if deadlines != self.deadlines {
            return Err("the table's index of deadlines and its entries disagree".into());
        }
        for (id, Entry { known: MemberKnowledge { key, record }, deadline, unreachable, visible, .. }) in self.iter() {
            if key.left != (key.rank == MemberState::Left) {
                return Err(format!("the fields `left` and `rank` in the key of {id} disagree"));
            }
            if record.as_ref().is_some_and(|record| record.generation > key.generation) {
                return Err(format!("the record of {id} has a higher generation than its key"));
            }
            if deadline.is_some() != (key.rank != MemberState::Alive && !*unreachable) {
                return Err(format!("{id} is {:?} with the deadline {deadline:?}", key.rank));
            }
            if *visible && record.is_none() {
                return Err(format!("{id} is a member without a record"));
            }
        }
        Ok(())
    }
}

impl Entry {
    fn new(update: &Update, now: Instant) -> Self {
        Entry {
            known: MemberKnowledge { key: update.key, record: update.record.clone() },
            visible: false,
            unreachable: false,
            address_stale_until: None,
            source_port: None,
            joined_at: now,
            last_seen: now,
            since: now,
            silence: Duration::ZERO,
            age: update.age,
            deadline: None,
            restarting_until: restarting_until(update.record.as_ref(), now),
            verified_at: None,
            rate_limit: TokenBucket::new(now),
        }
    }

    /// The opinion, as it is gossiped. It includes the record of a suspect that has announced a restart.
    pub(super) fn update(&self, id: NodeId, with_record: bool, now: Instant) -> Update {
        let MemberKnowledge { key, record } = &self.known;
        let remaining = self.restarting_until.map(|until| until.since(now)).filter(|remaining| !remaining.is_zero());
        let is_restarting_suspect = key.rank == MemberState::Suspect && remaining.is_some();
        let needs_record = with_record || is_restarting_suspect || key.rank == MemberState::Alive;
        let record = if needs_record { record.as_ref() } else { None };
        let age = if is_tombstone(*key) { self.age + now.since(self.since) } else { Duration::ZERO };
        Update { id, key: *key, record: record.map(|record| Record { restarting: remaining, ..record.clone() }), age }
    }
}

fn is_tombstone(key: Key) -> bool {
    key.rank >= MemberState::Dead
}

fn restarting_until(record: Option<&Record>, now: Instant) -> Option<Instant> {
    record.and_then(|record| record.restarting).map(|time| now + time)
}

/// The events that tell the application about the change from `before` to `after`.
fn events_for_change(before: Option<&View>, after: &View) -> Vec<fn(Member) -> Event> {
    let Some(before) = before else {
        return vec![Event::Joined];
    };
    let mut events: Vec<fn(Member) -> Event> = Vec::new();
    match (before.state, after.state) {
        (MemberState::Dead | MemberState::Left, MemberState::Alive | MemberState::Suspect) => {
            return vec![Event::Joined];
        }
        (MemberState::Left, MemberState::Left) => return events,
        (_, MemberState::Left) => return vec![Event::Left],
        (MemberState::Alive | MemberState::Suspect, MemberState::Dead) => return vec![Event::Failed],
        // An announced restart is no failure, so the suspicion is not reported.
        (MemberState::Alive, MemberState::Suspect) if !after.restarting => events.push(Event::Suspected),
        _ if before.state != after.state
            || before.generation != after.generation
            || (after.restarting && !before.restarting) =>
        {
            events.push(Event::StatusChanged);
        }
        _ => {}
    }
    if before.address != after.address {
        events.push(Event::AddressChanged);
    }
    if before.meta != after.meta {
        events.push(Event::MetaChanged);
    }
    events
}

/// The most messages of one sender in a burst. Reading a table of 10,000 members page by page still takes only seconds.
const BURST_MAX: u32 = 512;
/// The time per message after a burst: 500 messages per second. An honest sender sends only a few.
const MESSAGE_MICROS: u128 = 2_000;
