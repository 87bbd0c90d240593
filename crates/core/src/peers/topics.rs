//! Messages between the applications of members: best effort, at most once, and in order per sender.
//!
//! A *topic* is the name of a channel. A *plain* message needs no answer, unlike a request.
//!
//! This part owns the queues, and knows when a message may be lost. It does not depend on Raft, and needs only the list
//! of live members.
//!
//! A message travels in pieces of one frame, so that all other traffic can overtake it. A link is reliable while it
//! lasts, so pieces need no numbers, and no message is repeated. A loss is reported in three ways:
//!
//! * The sender begins with [`Kind::Gap`] after a lost link, after a full queue, and for a member that it has just met.
//! * The receiver notices the end of a link that carried messages, because the sender may be unable to dial again.
//! * The receiver learns that the sender's process has ended, and its queue with it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;

use super::links::Links;
use crate::base::mutants::mutant;
use crate::base::sorted::{VecMap, VecSet};
use crate::io::topics::{Input, Output};
use crate::io::{Member, MemberState, RequestId};
use crate::wire::message::{BYTES_MAX, OVERHEAD_BYTES, PIECE_BYTES_MAX, Unanswered};
use crate::wire::message::{Kind, Piece};
use crate::{Generation, Instant, NodeId};

/// Every member dials every other one, so larger clusters cannot use messages.
pub const MEMBERS_MAX: usize = 500;
/// The most bytes that wait for one peer. The queues of all peers share the bytes of a broadcast.
pub const QUEUE_BYTES_MAX: usize = 8 << 20;
/// The most bytes of unfinished messages of all peers together.
const UNFINISHED_BYTES_MAX: usize = 64 << 20;
/// The most requests that wait for the answers of one peer.
const REQUESTS_MAX: usize = 4_096;

#[derive(Clone, Debug)]
struct Message {
    kind: Kind,
    topic: String,
    bytes: Bytes,
}

impl Message {
    fn empty(kind: Kind) -> Self {
        Message { kind, topic: String::new(), bytes: Bytes::new() }
    }
}

/// The messages that wait for one peer.
#[derive(Debug, Default)]
struct SendQueue {
    messages: VecDeque<Arc<Message>>,
    /// Invariant: the bytes of `messages` with their overhead, at most [`QUEUE_BYTES_MAX`].
    bytes: usize,
    /// The rest of a message whose first pieces are on the link. It is never dropped from a full queue. Otherwise no
    /// large message would arrive under overload.
    rest: Option<Message>,
    /// Messages before the first one in `messages` may be lost, and the peer was not told yet.
    has_gap: bool,
}

impl SendQueue {
    fn push(&mut self, message: Arc<Message>) {
        self.bytes += message.bytes.len() + OVERHEAD_BYTES;
        self.messages.push_back(message);
    }

    fn pop(&mut self) -> Option<Arc<Message>> {
        self.messages.pop_front().inspect(|message| self.bytes -= message.bytes.len() + OVERHEAD_BYTES)
    }

    /// Skips messages that are obsolete before their first piece.
    fn next_piece(&mut self, is_obsolete: impl Fn(Kind) -> bool) -> Option<Piece> {
        let mut rest = match self.rest.take() {
            Some(rest) => rest,
            None if std::mem::take(&mut self.has_gap) && !mutant!(GapUnreported) => Message::empty(Kind::Gap),
            None => Arc::unwrap_or_clone(std::iter::from_fn(|| self.pop()).find(|next| !is_obsolete(next.kind))?),
        };
        let bytes = rest.bytes.split_to(rest.bytes.len().min(PIECE_BYTES_MAX));
        let piece = Piece { kind: rest.kind, topic: rest.topic.clone(), bytes, is_last: rest.bytes.is_empty() };
        // The next piece continues this message.
        self.rest = (!piece.is_last).then_some(rest);
        Some(piece)
    }
}

/// The message that a peer is sending.
#[derive(Debug, Default)]
struct PartialMessage {
    bytes: Vec<u8>,
    /// There was no room for it, so its other pieces are ignored.
    is_dropped: bool,
}

#[derive(Debug)]
struct PendingRequest {
    request: RequestId,
    deadline: Instant,
}

#[derive(Debug, Default)]
pub(crate) struct Topics {
    /// The other members that are alive or suspect, each with the count of its starts.
    members: VecMap<NodeId, Generation>,
    /// The peers whose present link has carried a piece. They may need answers before they are known as members.
    senders: VecMap<NodeId, PartialMessage>,
    /// Invariant: the bytes in `senders`.
    unfinished_bytes: usize,
    /// Invariant: one queue for each node in `members` or `senders`.
    queues: VecMap<NodeId, SendQueue>,
    /// Until the application sends something, no peer can miss anything.
    has_sent: bool,
    /// Any member may have missed a plain message, and needs a link to learn that.
    needs_all_links: bool,
    /// The peers in `queues` that this node has sent something to.
    receivers: VecSet<NodeId>,
    /// The requests that wait for an answer, by peer and number.
    pending: VecMap<NodeId, BTreeMap<u64, PendingRequest>>,
    /// Invariant: one entry for each request in `pending`.
    deadlines: BTreeSet<(Instant, NodeId, u64)>,
    next_number: u64,
    outputs: VecDeque<Output>,
    pub(crate) drops: VecMap<String, u64>,
}

impl Topics {
    /// Requests of earlier processes had numbers below `next_number`.
    pub(crate) fn new(next_number: u64) -> Self {
        Topics { next_number, ..Topics::default() }
    }

    pub(crate) fn handle(&mut self, now: Instant, own: NodeId, input: Input, links: &mut Links) {
        self.has_sent = true;
        self.needs_all_links |= matches!(input, Input::Broadcast { .. } | Input::Send { .. });
        let (to, message) = match input {
            Input::Broadcast { topic, bytes } => {
                let message = Arc::new(Message { kind: Kind::Plain, topic, bytes });
                let twice = self.senders.keys().filter(|_| mutant!(MessageRepeated));
                let peers: Vec<NodeId> = self.queues.keys().chain(twice).copied().collect();
                return peers.into_iter().for_each(|to| self.send(to, Arc::clone(&message), links));
            }
            Input::Send { to, topic, bytes } => (to, Message { kind: Kind::Plain, topic, bytes }),
            Input::Request { request, to, topic, bytes, timeout } => {
                let number = self.next_number;
                self.next_number += 1;
                let pending = self.pending.get_or_default(to);
                pending.insert(number, PendingRequest { request, deadline: now + timeout });
                self.deadlines.insert((now + timeout, to, number));
                if pending.len() > REQUESTS_MAX {
                    return self.finish(to, number, Err(Unanswered::Overloaded));
                }
                (to, Message { kind: Kind::Request(number), topic, bytes })
            }
            Input::Answer { to, number, answer } => {
                let kind = Kind::Answer(number, answer.as_ref().err().copied());
                (to, Message { kind, topic: String::new(), bytes: answer.unwrap_or_default() })
            }
        };
        if to == own { self.deliver(own, message) } else { self.send(to, Arc::new(message), links) }
    }

    pub(crate) fn handle_timeout(&mut self, now: Instant) {
        while let Some(&(_, to, number)) = self.deadlines.first().filter(|(deadline, ..)| *deadline <= now) {
            self.finish(to, number, Err(Unanswered::Timeout));
        }
    }

    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.deadlines.first().map(|(deadline, ..)| *deadline)
    }

    pub(crate) fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// The peers to which this node needs a link, but at most `limit`.
    pub(crate) fn targets(&self, limit: usize) -> impl Iterator<Item = NodeId> {
        // Exactly one of the two lists is used: all peers with a queue, or only those that were sent something.
        let all = self.queues.keys().take_while(|_| self.needs_all_links);
        all.chain(self.receivers.iter().take_while(|_| !self.needs_all_links)).copied().take(limit)
    }

    pub(crate) fn target_count(&self) -> usize {
        if self.needs_all_links { self.queues.len() } else { self.receivers.len() }
    }

    /// Whether all messages are on their links.
    pub(crate) fn is_idle(&self) -> bool {
        self.queues.values().all(|queue| queue.messages.is_empty() && queue.rest.is_none())
    }

    /// Puts as many waiting pieces on the link to a peer as it has room for.
    pub(crate) fn flush(&mut self, to: NodeId, links: &mut Links) {
        let Some(queue) = self.queues.get_mut(&to) else { return };
        let is_pending = |number| self.pending.get(&to).is_some_and(|pending| pending.contains_key(&number));
        // A request that has timed out or failed in the queue is not sent any more.
        let is_obsolete = |kind| matches!(kind, Kind::Request(number) if !is_pending(number));
        links.send_pieces(to, || queue.next_piece(is_obsolete));
    }

    pub(crate) fn on_member(&mut self, member: &Member, links: &mut Links) {
        // `None` if the member is dead or has left.
        let generation = (member.state <= MemberState::Suspect).then_some(member.generation);
        let before = match generation {
            Some(generation) => self.members.insert(member.id, generation),
            None => self.members.remove(&member.id),
        };
        // The member has ended or restarted, and its send queue with it.
        if before.is_some() && before != generation {
            self.outputs.push_back(Output::Missed { from: member.id });
        }
        if before.zip(generation).is_some_and(|(before, now)| before != now) {
            self.give_up_requests(member.id);
        }
        self.review_queue(member.id, links);
    }

    /// The membership begins again with an empty table.
    pub(crate) fn forget_members(&mut self, links: &mut Links) {
        while let Some((from, _)) = self.members.pop_first() {
            self.outputs.push_back(Output::Missed { from });
            self.review_queue(from, links);
        }
    }

    pub(crate) fn on_outbound_lost(&mut self, to: NodeId) {
        if let Some(queue) = self.queues.get_mut(&to) {
            // The first pieces of this message are lost with the link, so its rest is useless.
            queue.rest = None;
            queue.has_gap = self.has_sent;
        }
    }

    pub(crate) fn on_inbound_lost(&mut self, from: NodeId, links: &mut Links) {
        if let Some(unfinished) = self.senders.remove(&from) {
            self.unfinished_bytes -= unfinished.bytes.len();
            self.outputs.push_back(Output::Missed { from });
            self.review_queue(from, links);
        }
    }

    pub(crate) fn on_piece(&mut self, from: NodeId, piece: Piece, links: &mut Links) {
        let Piece { kind, topic, bytes, is_last } = piece;
        let mut unfinished = self.senders.insert(from, PartialMessage::default()).unwrap_or_default();
        self.unfinished_bytes -= unfinished.bytes.len();
        self.review_queue(from, links);
        // The copy also frees the buffer of the link, which is much larger than most messages.
        unfinished.bytes.extend_from_slice(&bytes);
        // A complete message is delivered at once, so it needs no share of the memory for unfinished ones.
        let room = if is_last { BYTES_MAX } else { BYTES_MAX.min(UNFINISHED_BYTES_MAX - self.unfinished_bytes) };
        if unfinished.is_dropped || unfinished.bytes.len() > room {
            unfinished = PartialMessage { bytes: Vec::new(), is_dropped: true };
        }
        if !is_last {
            self.unfinished_bytes += unfinished.bytes.len();
            self.senders.insert(from, unfinished);
        } else if unfinished.is_dropped {
            self.count_drop("a message of a member for which there was no memory");
            match kind {
                Kind::Gap | Kind::Plain => self.outputs.push_back(Output::Missed { from }),
                Kind::Request(number) => self.send(from, failure(number, Unanswered::Overloaded), links),
                Kind::Answer(number, _) => self.finish(from, number, Err(Unanswered::Dropped)),
            }
        } else {
            self.deliver(from, Message { kind, topic, bytes: unfinished.bytes.into() });
        }
    }

    fn send(&mut self, to: NodeId, message: Arc<Message>, links: &mut Links) {
        let Some(queue) = self.queues.get_mut(&to) else { return self.give_up_requests(to) };
        queue.push(message);
        self.receivers.insert(to);
        // A full queue drops its oldest messages. A dropped answer becomes a short error, so that the asker need not
        // wait for its timeout.
        while let Some(queue) = self.queues.get_mut(&to).filter(|queue| queue.bytes > QUEUE_BYTES_MAX)
            && let Some(oldest) = queue.pop()
        {
            match oldest.kind {
                Kind::Gap | Kind::Plain => queue.has_gap = true,
                Kind::Request(number) => self.finish(to, number, Err(Unanswered::Overloaded)),
                Kind::Answer(number, None) => queue.push(failure(number, Unanswered::Dropped)),
                Kind::Answer(_, Some(_)) => {}
            }
            self.count_drop("a message to a member whose queue was full");
        }
        self.flush(to, links);
    }

    fn deliver(&mut self, from: NodeId, Message { kind, topic, bytes }: Message) {
        match kind {
            Kind::Gap => self.outputs.push_back(Output::Missed { from }),
            Kind::Plain => self.outputs.push_back(Output::Heard { from, topic, bytes }),
            Kind::Request(number) => self.outputs.push_back(Output::Asked { from, number, topic, bytes }),
            Kind::Answer(number, failure) => self.finish(from, number, failure.map_or(Ok(bytes), Err)),
        }
    }

    /// Creates or removes the queue of a peer, after a change of `members` or `senders`.
    fn review_queue(&mut self, peer: NodeId, links: &mut Links) {
        if self.members.contains_key(&peer) || self.senders.contains_key(&peer) {
            // The peer may have listened while this node did not know it.
            self.queues.get_or_insert_with(peer, || SendQueue { has_gap: self.has_sent, ..SendQueue::default() });
            self.flush(peer, links);
        } else if self.queues.remove(&peer).is_some() {
            self.receivers.remove(&peer);
            self.give_up_requests(peer);
        }
    }

    fn give_up_requests(&mut self, peer: NodeId) {
        for (number, PendingRequest { request, deadline }) in self.pending.remove(&peer).unwrap_or_default() {
            self.deadlines.remove(&(deadline, peer, number));
            self.outputs.push_back(Output::Answered { request, answer: Err(Unanswered::Gone) });
        }
    }

    fn finish(&mut self, peer: NodeId, number: u64, answer: Result<Bytes, Unanswered>) {
        if let Some(PendingRequest { request, deadline }) =
            self.pending.get_mut(&peer).and_then(|all| all.remove(&number))
        {
            self.deadlines.remove(&(deadline, peer, number));
            self.outputs.push_back(Output::Answered { request, answer });
        } else if answer.is_ok() {
            self.count_drop("an answer after its deadline");
        }
    }

    fn count_drop(&mut self, reason: &str) {
        *self.drops.get_or_default(reason.to_owned()) += 1;
    }
}

fn failure(number: u64, reason: Unanswered) -> Arc<Message> {
    Arc::new(Message::empty(Kind::Answer(number, Some(reason))))
}
