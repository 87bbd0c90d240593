//! Anti-entropy, here called *sync*: how a node gets to know all members quickly, and how a partitioned cluster
//! reunites.
//!
//! In a sync, a node reads the member table of another node page by page, in the order of ids. Each request gets one
//! datagram. A lost page is requested again, and a repeated one changes nothing. A node joins by a sync with a seed.
//! Later, a sync with a random member sometimes finds news that gossip has missed. Syncs with dead members and missing
//! seeds heal partitions. They never stop, because nothing else heals a partition.
//!
//! A *page* is as many entries as fit into one datagram. An address that has never answered gets no datagram that is
//! longer than its own, because it may be forged (`amplification.rs`). So requests are padded. An *announcement* is a
//! multicast datagram by which a node makes its address known.

use std::net::SocketAddr;
use std::time::Duration;

use super::amplification::QUESTION_BYTES_MIN;
use super::dissemination::PriorityUpdates;
use super::{Body, Event, MemberState, Message, Seq, Swim, Update, is_usable};
use crate::base::mutants::mutant;
use crate::base::sorted::{VecMap, VecSet};
use crate::{ClusterUuid, Instant, NodeId};

/// One sync that is under way: the request for one page.
#[derive(Debug)]
struct SyncExchange {
    to: SocketAddr,
    /// The member that is asked. It is `None` for a seed, whose id is not known yet.
    member: Option<NodeId>,
    /// The page begins after this id; `None` for the first page.
    after: Option<NodeId>,
    /// This node had no members when the sync began. It does not gossip the entries that it reads, because the others
    /// know them already.
    is_join: bool,
    /// Attempts left to get the current page.
    tries: u32,
    /// The request was shorter than a page, because the address `to` had never answered (see `amplification`).
    is_short: bool,
    deadline: Instant,
}

#[derive(Debug)]
pub(super) struct Sync {
    exchanges: VecMap<Seq, SyncExchange>,
    seeds: Vec<SocketAddr>,
    /// Discovery has answered.
    has_seeds: bool,
    /// The members that have answered at the address of a seed. They may advertise another address.
    seed_members: VecSet<NodeId>,
    /// Addresses that were found to be this node's own, and when.
    own_addresses: VecMap<SocketAddr, Instant>,
    /// Pings to announced addresses, and when they were sent.
    introductions: VecMap<SocketAddr, (Seq, Instant)>,
    reconnect_at: Instant,
    /// The wait before a lone node asks its seeds again. It doubles each time.
    join_wait: Duration,
    sync_at: Instant,
    /// The mean wait before the next sync. It is short after a sync with news, or when the cluster has doubled. Then it
    /// doubles up to `sync_interval`.
    sync_wait: Duration,
    /// The number of members, including this node, at the last regular sync.
    members_synced: usize,
    /// Whether this node has read a whole member table.
    has_joined: bool,
    /// The warning of `compare_observed` was given.
    has_warned: bool,
}

impl Sync {
    pub(super) fn new(now: Instant, join_wait: Duration, sync_in: Duration) -> Self {
        Sync {
            exchanges: VecMap::new(),
            seeds: Vec::new(),
            has_seeds: false,
            seed_members: VecSet::new(),
            own_addresses: VecMap::new(),
            introductions: VecMap::new(),
            reconnect_at: now + join_wait,
            join_wait,
            sync_at: now + sync_in,
            sync_wait: sync_in,
            members_synced: 1,
            has_joined: false,
            has_warned: false,
        }
    }

    /// Whether this node must still join, and waits for no member table.
    pub(super) fn must_join(&self) -> bool {
        !self.has_joined && self.exchanges.is_empty()
    }

    pub(super) fn reconnect_now(&mut self, now: Instant) {
        self.reconnect_at = now;
    }

    pub(super) fn deadline(&self) -> Instant {
        let exchange = self.exchanges.values().map(|exchange| exchange.deadline).min();
        exchange.into_iter().fold(self.reconnect_at.min(self.sync_at), Instant::min)
    }
}

impl Swim {
    /// The clusters of the members that are seeds of this node. `None` if it has seeds, and none of them has answered.
    pub fn clusters_of_seeds(&self) -> Option<Vec<ClusterUuid>> {
        let Sync { seeds, has_seeds, seed_members, .. } = &self.sync;
        let present = self.table.iter().filter(|(_, entry)| entry.is_present());
        let records = present.filter_map(|(id, entry)| {
            entry.known.record.as_ref().filter(|record| seed_members.contains(&id) || seeds.contains(&record.address))
        });
        let stated: Vec<Option<ClusterUuid>> = records.map(|record| record.cluster).collect();
        let is_alone = *has_seeds && seeds.iter().all(|seed| *seed == self.own.record.address || self.is_own(*seed));
        if is_alone || !stated.is_empty() { Some(stated.into_iter().flatten().collect()) } else { None }
    }

    pub(super) fn on_sync_timeout(&mut self) {
        let now = self.now;
        let late: Vec<Seq> =
            self.sync.exchanges.iter().filter(|(_, exchange)| exchange.deadline <= now).map(|(seq, _)| *seq).collect();
        for seq in late {
            if let Some(exchange) = self.sync.exchanges.remove(&seq)
                && exchange.tries > 1
            {
                // `usize::MAX`: a retry is this node's own initiative, so its length has no limit.
                self.request_page(usize::MAX, SyncExchange { tries: exchange.tries - 1, ..exchange });
            }
        }
        if self.sync.reconnect_at <= now {
            self.reconnect();
        }
        if self.sync.sync_at <= now {
            self.sync.sync_wait = (self.sync.sync_wait * 2).min(self.options.sync_interval);
            self.sync.sync_at = now + self.jittered(self.sync.sync_wait);
            self.sync.members_synced = self.present();
            self.outputs.push_back(super::Output::Discover);
            let partner = self.rng.pick(self.probe.order.members()).copied();
            if let Some((id, to)) = partner.and_then(|id| Some((id, self.table.get(id)?.address()?))) {
                self.start_sync(to, Some(id));
            }
        }
    }

    /// Syncs soon if the cluster has doubled since the last sync. Joining nodes do not gossip the table that they read.
    /// So if they are the majority, gossip may miss the older members.
    pub(super) fn sync_if_doubled(&mut self) {
        if self.present() == 2 * self.sync.members_synced {
            self.sync_soon();
        }
    }

    fn sync_soon(&mut self) {
        self.sync.sync_wait = self.options.reconnect_interval.min(self.options.sync_interval);
        self.sync.sync_at = self.sync.sync_at.min(self.now + self.jittered(self.sync.sync_wait));
    }

    /// Tries to reach missing seeds and one dead member.
    fn reconnect(&mut self) {
        let is_alone = self.table.present() == 0;
        let wait = if is_alone { self.sync.join_wait } else { self.options.reconnect_interval };
        self.sync.join_wait = (wait * 2).min(self.options.reconnect_interval);
        self.sync.reconnect_at = self.now + self.jittered(wait);
        if is_alone {
            self.outputs.push_back(super::Output::Discover);
        }
        self.ask_seeds(self.sync.seeds.clone());

        let present = self.present_addresses();
        let is_lost = |entry: &super::table::Entry| entry.visible && entry.state() == MemberState::Dead;
        let lost: Vec<(NodeId, SocketAddr)> = self
            .table
            .iter()
            .filter(|(_, entry)| is_lost(entry))
            .filter_map(|(id, entry)| Some((id, entry.address()?)))
            .filter(|(_, address)| !present.contains(address))
            .collect();
        if let Some((id, to)) = self.rng.pick(&lost).copied()
            && !mutant!(LostNeverAsked)
        {
            self.start_sync(to, Some(id));
        }
    }

    pub(super) fn on_discovered(&mut self, found: Vec<SocketAddr>) {
        self.sync.has_seeds = true;
        let mut seeds: Vec<SocketAddr> = Vec::new();
        for address in found {
            if is_usable(address) && !seeds.contains(&address) && seeds.len() < SEEDS_MAX {
                seeds.push(address);
            }
        }
        let new: Vec<SocketAddr> = seeds.iter().filter(|seed| !self.sync.seeds.contains(seed)).copied().collect();
        // A discovery source may fail for a moment. Then keep the known seeds.
        if !seeds.is_empty() {
            self.sync.seeds = seeds;
        }
        self.ask_seeds(new);
    }

    /// Asks a few seeds that are not known as members. Asking all of them would be a burst.
    fn ask_seeds(&mut self, mut seeds: Vec<SocketAddr>) {
        let present = self.present_addresses();
        seeds.retain(|seed| !present.contains(seed) && !self.is_own(*seed));
        self.rng.shuffle(&mut seeds);
        for to in seeds.into_iter().take(SEEDS_ASKED_MAX) {
            // `None`: the id of the node at a seed address is not known yet.
            self.start_sync(to, None);
        }
    }

    /// Verifies a multicast announcement by a ping, unless the address belongs to a known member.
    pub(super) fn on_announced(&mut self, address: SocketAddr) {
        let now = self.now;
        let pause = self.options.probe_interval;
        self.sync.introductions.retain(|_, (_, sent_at)| now.since(*sent_at) < pause);
        let is_known = self.is_own(address) || self.present_addresses().contains(&address);
        let is_busy = self.sync.introductions.len() >= INTRODUCTIONS_MAX;
        if !is_usable(address) || is_known || is_busy || self.sync.introductions.contains_key(&address) {
            return;
        }
        let seq = self.next_seq();
        self.sync.introductions.insert(address, (seq, now));
        // The ping has no target, so it accepts whichever node has this address.
        self.answer(
            address,
            Body::Ping { seq, target: None },
            PriorityUpdates { introduce: true, ..PriorityUpdates::default() },
        );
    }

    /// If `seq` is that of a ping to an announced address, the announcement was real, and a sync with that node begins.
    pub(super) fn on_introduced(&mut self, sender: NodeId, seq: Seq) {
        let announced = self.sync.introductions.iter().find(|(_, (asked, _))| *asked == seq);
        if let Some(address) = announced.map(|(address, _)| *address) {
            self.sync.introductions.remove(&address);
            self.start_sync(address, Some(sender));
        }
    }

    /// This node has received its own message. So the message was sent to an address of this node.
    pub(super) fn on_own_message(&mut self, message: &Message) {
        let own = match message.body {
            Body::SyncRequest { seq, .. } => self.sync.exchanges.remove(&seq).map(|exchange| exchange.to),
            Body::Ping { seq, target: None } => {
                let mut introductions = self.sync.introductions.iter();
                introductions.find(|(_, (asked, _))| *asked == seq).map(|(address, _)| *address)
            }
            _ => None,
        };
        let now = self.now;
        self.sync.own_addresses.retain(|_, met_at| now.since(*met_at) < OWN_ADDRESS_KEPT);
        if let Some(address) = own
            && self.sync.own_addresses.len() < SEEDS_MAX
        {
            self.sync.own_addresses.insert(address, now);
        }
    }

    fn is_own(&self, address: SocketAddr) -> bool {
        self.sync.own_addresses.get(&address).is_some_and(|met_at| self.now.since(*met_at) < OWN_ADDRESS_KEPT)
    }

    pub(super) fn start_sync(&mut self, to: SocketAddr, member: Option<NodeId>) {
        self.start_sync_within(usize::MAX, to, member);
    }

    /// Starts a sync because of a received message. If the bytes to its source are limited (see `amplification`), the
    /// request takes half of them, and the rest is for the answer to the message.
    pub(super) fn sync_with_sender(&mut self, from: SocketAddr, sender: NodeId) {
        // Unknown senders must not use up the syncs that this node needs itself.
        if self.sync.exchanges.len() < EXCHANGES_MAX / 2 {
            let bytes = self.start_sync_within(self.amplification.room(from) / 2, from, Some(sender));
            self.amplification.spend(from, bytes);
        }
    }

    fn start_sync_within(&mut self, bytes_max: usize, to: SocketAddr, member: Option<NodeId>) -> usize {
        let is_under_way = self.sync.exchanges.values().any(|exchange| exchange.to == to);
        if is_under_way || self.sync.exchanges.len() >= EXCHANGES_MAX {
            return 0;
        }
        let is_join = self.table.present() == 0;
        // A request to a seed may be long, because its address comes from discovery, not from another member.
        let is_short = member.is_some() && !self.amplification.contains(to);
        // The first page is requested only once. If it is lost, the reason for this sync soon causes another sync.
        let exchange = SyncExchange { to, member, after: None, is_join, tries: 1, is_short, deadline: self.now };
        self.request_page(bytes_max, exchange)
    }

    /// Sends the request for one page in at most `bytes_max` bytes, where `usize::MAX` means no limit. Returns the
    /// bytes that it has used, or 0 if the request did not fit.
    fn request_page(&mut self, bytes_max: usize, exchange: SyncExchange) -> usize {
        let seq = self.next_seq();
        let to = exchange.to;
        let after = exchange.after;
        // Choose the padding. A full request is as long as a page, because the answer may be no longer than the
        // request.
        let bytes_min = match (exchange.is_short, bytes_max) {
            // The receiver may not know this node. It then needs room for a request of its own, beside the answer.
            (true, usize::MAX) => QUESTION_BYTES_MIN,
            (true, _) => 0,
            (false, _) => bytes_max,
        };
        let priority = PriorityUpdates { to: exchange.member, introduce: true, ..PriorityUpdates::default() };
        let bytes = self.send_within(bytes_min..=bytes_max, to, Body::SyncRequest { seq, after }, priority);
        if bytes > 0 {
            let timeout = self.rng.duration(self.options.probe_timeout, self.options.probe_timeout * 2);
            self.sync.exchanges.insert(seq, SyncExchange { deadline: self.now + timeout, ..exchange });
        }
        bytes
    }

    /// Answers with a page of this node's table, in the order of ids. The first page begins with this node itself.
    pub(super) fn on_sync_request(
        &mut self,
        from: SocketAddr,
        seq: Seq,
        after: Option<NodeId>,
        asker: PriorityUpdates,
    ) {
        let body = |next| Body::SyncResponse { seq, next, observed: from };
        let mut message = Message { body: body(None), updates: Vec::new() };
        let bytes_max = self.amplification.room(from).min(self.options.datagram_bytes_max);
        // Measure the head with an id in `next`, because the page may turn out not to be the last one.
        let head = (self.sizer.head)(&body(Some(self.own.id)));
        let Some(mut left) = bytes_max.checked_sub(head) else { return };
        // If this node's own update does not fit, the asker still learns that a node is here, and asks again.
        let is_introduced = after.is_some() || self.add(&mut message, &mut left, self.own.update(self.now));
        let asker_entry = asker.to.and_then(|id| Some((id, self.table.get(id)?)));
        // Tell the asker if it is accused here, or uses an outdated generation, so that it can refute that.
        if is_introduced
            && let Some((id, entry)) = asker_entry
            && (asker.correct || entry.known.key.rank != MemberState::Alive)
        {
            let about_asker = Update { record: None, ..entry.update(id, false, self.now) };
            self.add(&mut message, &mut left, about_asker);
        }
        // If no other member fits on the first page, the next request asks for the ids after 0, not for the first page.
        let mut read = after.unwrap_or(NodeId(0));
        for (id, entry) in self.table.entries_after(after).take_while(|_| is_introduced) {
            if Some(id) != asker.to {
                let with_record = entry.known.key.rank != MemberState::Left;
                if !self.add(&mut message, &mut left, entry.update(id, with_record, self.now)) {
                    // The page is full. The asker continues after the last id that has fitted.
                    message.body = body(Some(read));
                    break;
                }
            }
            read = id;
        }
        self.amplification.spend(from, bytes_max - left);
        self.outputs.push_back(super::Output::Send { to: from, message, bytes_min: 0 });
    }

    pub(super) fn on_sync_response(
        &mut self,
        sender: NodeId,
        seq: Seq,
        next: Option<NodeId>,
        observed: SocketAddr,
        page: &[Update],
    ) {
        let Some(exchange) = self.sync.exchanges.remove(&seq) else { return };
        // The request went to a seed address, so the sender is the member behind that seed.
        if exchange.member.is_none() && self.sync.seed_members.len() < SEEDS_MAX {
            self.sync.seed_members.insert(sender);
        }
        // If the answer came from another address, it proves nothing about the address that was asked.
        let has_answered = exchange.member.is_none() || self.amplification.contains(exchange.to);
        // The short request left no room for a page, but its answer has proved the address. Ask again at full length.
        if exchange.is_short && page.is_empty() && has_answered {
            self.request_page(usize::MAX, SyncExchange { tries: PAGE_TRIES_MAX, is_short: false, ..exchange });
            return;
        }
        let mut has_news = false;
        for update in page {
            // News is gossiped, except during a join: the others know those entries already.
            has_news |= self.learn_from_page(update, !exchange.is_join);
        }
        if has_news {
            // There may be more news.
            self.sync_soon();
        }
        self.sync.has_joined |= next.is_none() && !page.is_empty();
        self.compare_observed(observed);
        // If the ids did not increase, the sync would never end.
        let next = next.filter(|next| has_answered && exchange.after.is_none_or(|after| *next > after));
        if let Some(next) = next {
            self.request_page(
                usize::MAX,
                SyncExchange { after: Some(next), tries: PAGE_TRIES_MAX, is_short: false, ..exchange },
            );
        }
    }

    pub(super) fn expects_page(&self, seq: Seq) -> bool {
        self.sync.exchanges.contains_key(&seq)
    }

    /// Merges an entry of another node's table, and returns whether it was news. The table of a node that was cut off
    /// is outdated. So if only one of the two nodes considers a member suspect or dead, this node asks the member. A
    /// member that is alive refutes the accusation.
    fn learn_from_page(&mut self, update: &Update, spread: bool) -> bool {
        let told = update.key;
        if let Some(entry) = self.table.get(update.id) {
            let held = entry.known.key;
            // Either the other table accuses a member that is present here, or this node has given up a member that the
            // other table has as alive or suspect.
            let accuses = matches!(told.rank, MemberState::Suspect | MemberState::Dead) && told.rank != held.rank;
            let is_accused = accuses && told > held && entry.is_present();
            let is_given_up = entry.state() == MemberState::Dead && held > told && told.rank < MemberState::Dead;
            if is_accused || is_given_up {
                self.verify(update);
                return false;
            }
        }
        self.merge_update(update, spread)
    }

    /// Pings a member about which two tables disagree, and probes it next. This happens at most once per probe
    /// interval.
    fn verify(&mut self, update: &Update) {
        let Update { id, key: told, .. } = *update;
        let Some(entry) = self.table.get(id) else { return };
        let now = self.now;
        if entry.verified_at.is_some_and(|at| now.since(at) < self.options.probe_interval) {
            return;
        }
        let held = entry.known.key;
        let Some(to) = update.record.as_ref().map(|record| record.address).or(entry.address()) else { return };
        // Pass the other table's accusation on, so that the member can refute it.
        let urgent = (told > held).then(|| Update { record: None, ..update.clone() }).into_iter().collect();
        self.table.note(id, |entry| entry.verified_at = Some(now));
        self.probe.order.prefer(id);
        let target = Some((id, held.generation.max(told.generation)));
        let seq = self.next_seq();
        self.answer(
            to,
            Body::Ping { seq, target },
            PriorityUpdates { to: Some(id), introduce: true, urgent, ..PriorityUpdates::default() },
        );
    }

    /// Warns once if others see this node at another address than it advertises. The observed address is never adopted.
    fn compare_observed(&mut self, observed: SocketAddr) {
        let advertised = self.own.record.address;
        if observed == advertised || self.sync.has_warned {
            return;
        }
        self.sync.has_warned = true;
        self.outputs.push_back(super::Output::Event(Event::Warning(format!(
            "a member sees this node at {observed}, but it advertises {advertised}; if others cannot reach that, set SLIMCLUSTER_ADVERTISE"
        ))));
    }

    fn present_addresses(&self) -> VecSet<SocketAddr> {
        let present = self.table.iter().filter(|(_, entry)| entry.is_present());
        let mut addresses: Vec<_> =
            present.filter_map(|(_, entry)| entry.address()).chain([self.own.record.address]).collect();
        // In any other order, filling the set takes quadratic time: 70 ms for 16,384 members, at each announcement.
        addresses.sort_unstable();
        addresses.into_iter().collect()
    }

    /// A random time within 50 % of `mean`, so that nodes that were started together do not act together.
    fn jittered(&mut self, mean: Duration) -> Duration {
        self.rng.duration(mean / 2, mean * 3 / 2)
    }
}

/// The most syncs at a time: one per seed that is asked, and a few for other reasons.
const EXCHANGES_MAX: usize = 8;
const PAGE_TRIES_MAX: u32 = 4;
/// The most seeds that are kept. A discovery source has no reason to name more.
const SEEDS_MAX: usize = 64;
/// How long an address counts as this node's own. Later, another node may have it.
const OWN_ADDRESS_KEPT: Duration = Duration::from_secs(60);
const SEEDS_ASKED_MAX: usize = 4;
/// The maximum number of announced addresses pinged at a time. So a flood of announcements causes no flood of pings.
const INTRODUCTIONS_MAX: usize = 16;
