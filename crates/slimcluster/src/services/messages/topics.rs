//! Delivers the messages of other members to the application's subscriptions and request handlers. Each sender has its
//! own quota and queue, and the queues are read round-robin, so a flood from one sender harms no other.
//!
//! A chat may have a subscription for each of its clients. Copying a burst of messages to all of them would block the
//! event loop, and delay the heartbeats. So the messages of a topic with many subscriptions wait in a backlog. A task
//! distributes it in small slices, and yields to the event loop in between.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use bytes::Bytes;
use slimcluster_core::NodeId;
use slimcluster_core::machine::LIBRARY;
use slimcluster_core::peers::topics::QUEUE_BYTES_MAX;
use slimcluster_core::wire::message::{OVERHEAD_BYTES, Unanswered};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinHandle;

use super::message::{Message, MessageError};
use crate::os::descriptors;

/// The most bytes of all senders that wait in one subscription (its *mailbox*). `QUEUE_BYTES_MAX` is the limit for one
/// sender.
const MAILBOX_BYTES_MAX: usize = 8 * QUEUE_BYTES_MAX;
/// The most bytes of one sender's requests that a handler works on.
const HANDLED_BYTES_MAX: usize = 16 << 20;
/// A running request counts as at least this long, for its task and its answer.
const REQUEST_BYTES_MIN: usize = 16 << 10;

/// A topic with up to this many subscriptions needs no backlog.
const DIRECT_MAILBOXES_MAX: usize = 64;
/// One slice of the distribution ends after this many copies, which take about a millisecond.
const SLICE_COPIES: usize = 4_096;
/// Topics without subscriptions are removed after this many subscriptions.
const CLEANED_EVERY: usize = 1_000;

/// Starts the application's handler of one request.
type StartHandler = Box<dyn Fn(NodeId, &str, Bytes) -> JoinHandle<Bytes> + Send>;

/// Gets a message with its sender and its topic, on the node's thread.
type Listener = Box<dyn Fn(NodeId, &str, &Bytes) + Send>;

pub(in crate::services) struct Topics {
    registry: Mutex<Registry>,
    has_backlog: Notify,
    /// The most members with which messages work, because each needs a connection. It follows from the limit of open
    /// files at the start.
    pub(super) members_max_by_files: usize,
}

impl Default for Topics {
    fn default() -> Self {
        Topics {
            registry: Mutex::default(),
            has_backlog: Notify::new(),
            members_max_by_files: descriptors::strangers_max(),
        }
    }
}

#[derive(Default)]
struct Registry {
    subscribed: BTreeMap<String, Subscribers>,
    /// The topics with a backlog, in round-robin order. Invariant: each of them is here once.
    round_robin: VecDeque<String>,
    /// Counts the calls of `subscribe`.
    subscriptions: usize,
    handlers: BTreeMap<String, Handler>,
    /// The library's listeners, each for all topics in one [`folder`].
    listeners: BTreeMap<&'static str, Listener>,
    is_closed: bool,
}

#[derive(Default)]
struct Subscribers {
    mailboxes: Vec<Weak<Mailbox>>,
    /// The messages that are not yet copied to the mailboxes. It has the limits of a mailbox.
    backlog: FairQueue,
}

impl Subscribers {
    /// Delivers a message, or adds it to the backlog. `None` stands for missed messages. Returns whether a backlog has
    /// begun.
    fn take(&mut self, from: NodeId, message: Option<&Bytes>) -> bool {
        // Once a backlog exists, new messages must queue behind it, so that the order is kept.
        let had_backlog = !self.backlog.round_robin.is_empty();
        if had_backlog || self.mailboxes.len() > DIRECT_MAILBOXES_MAX {
            self.backlog.push(from, message.cloned());
            return !had_backlog;
        }
        self.copy_to_all(from, message);
        false
    }

    fn copy_to_all(&mut self, from: NodeId, message: Option<&Bytes>) {
        self.mailboxes.retain(|mailbox| {
            let Some(mailbox) = mailbox.upgrade() else { return false };
            mailbox.change(|unread| unread.push(from, message.cloned()));
            true
        });
    }
}

struct Handler {
    start: StartHandler,
    /// The remaining quota, in bytes, of each sender with running requests.
    quotas: BTreeMap<NodeId, Arc<Semaphore>>,
}

impl Topics {
    pub(super) fn subscribe(&self, topic: String) -> Arc<Mailbox> {
        let mut registry = lock(&self.registry);
        registry.subscriptions += 1;
        // The event loop waits for this lock, so most calls must not visit all subscriptions.
        if registry.subscriptions.is_multiple_of(CLEANED_EVERY) {
            registry.subscribed.retain(|_, Subscribers { mailboxes, backlog }| {
                mailboxes.retain(|mailbox| mailbox.strong_count() > 0);
                !mailboxes.is_empty() || !backlog.round_robin.is_empty()
            });
        }
        let mailbox = Arc::<Mailbox>::default();
        lock(&mailbox.unread).is_closed = registry.is_closed;
        registry.subscribed.entry(topic).or_default().mailboxes.push(Arc::downgrade(&mailbox));
        mailbox
    }

    pub(in crate::services) fn answer(&self, topic: String, start: StartHandler) -> Result<(), MessageError> {
        let mut registry = lock(&self.registry);
        if registry.is_closed {
            return Err(MessageError::ShuttingDown);
        }
        if registry.handlers.contains_key(&topic) {
            return Err(MessageError::InUse { topic });
        }
        registry.handlers.insert(topic, Handler { start, quotas: BTreeMap::new() });
        Ok(())
    }

    pub(super) fn listen(&self, folder: &'static str, listener: Listener) {
        let mut registry = lock(&self.registry);
        if !registry.is_closed {
            registry.listeners.insert(folder, listener);
        }
    }

    pub(super) fn on_heard(&self, from: NodeId, topic: &str, bytes: &Bytes) {
        let Registry { subscribed, round_robin, listeners, .. } = &mut *lock(&self.registry);
        if let Some(listener) = folder(topic).and_then(|folder| listeners.get(folder)) {
            listener(from, topic, bytes);
        }
        if subscribed.get_mut(topic).is_some_and(|subscribers| subscribers.take(from, Some(bytes))) {
            round_robin.push_back(topic.to_owned());
            self.has_backlog.notify_one();
        }
    }

    pub(super) fn on_missed(&self, from: NodeId) {
        let Registry { subscribed, round_robin, .. } = &mut *lock(&self.registry);
        // The lost messages may have had any topic, so tell the subscriptions of all topics.
        for (topic, subscribers) in subscribed {
            if subscribers.take(from, None) {
                round_robin.push_back(topic.clone());
                self.has_backlog.notify_one();
            }
        }
    }

    /// Distributes the backlogs, on the thread of the event loop. Never returns.
    pub(in crate::services) async fn distribute(&self) {
        loop {
            self.has_backlog.notified().await;
            while self.distribute_slice() {
                tokio::task::yield_now().await;
            }
        }
    }

    /// Returns whether a backlog is left.
    fn distribute_slice(&self) -> bool {
        let Registry { subscribed, round_robin, .. } = &mut *lock(&self.registry);
        let mut copies = 0;
        while copies < SLICE_COPIES
            && let Some(topic) = round_robin.pop_front()
        {
            let Some(subscribers) = subscribed.get_mut(&topic) else { continue };
            if let Some((from, message)) = subscribers.backlog.pop() {
                subscribers.copy_to_all(from, message.as_ref());
                // Count at least one, so that the slice also ends for a topic whose subscriptions are all gone.
                copies += subscribers.mailboxes.len().max(1);
            }
            if !subscribers.backlog.round_robin.is_empty() {
                round_robin.push_back(topic);
            }
        }
        !round_robin.is_empty()
    }

    /// Ends all subscriptions, and drops the handlers, which may refer to the node.
    pub(in crate::services) fn close(&self) {
        let registry =
            std::mem::replace(&mut *lock(&self.registry), Registry { is_closed: true, ..Registry::default() });
        for mailbox in registry.subscribed.values().flat_map(|topic| &topic.mailboxes).filter_map(Weak::upgrade) {
            mailbox.change(|unread| unread.is_closed = true);
        }
    }

    /// Starts the handler of a request. The permit is the part of the sender's quota that the request takes.
    pub(super) fn start(
        &self,
        from: NodeId,
        topic: &str,
        bytes: Bytes,
    ) -> Result<(JoinHandle<Bytes>, OwnedSemaphorePermit), Unanswered> {
        let mut registry = lock(&self.registry);
        let key = folder(topic).filter(|_| !registry.handlers.contains_key(topic)).unwrap_or(topic);
        let Handler { start, quotas } = registry.handlers.get_mut(key).ok_or(Unanswered::NoHandler)?;
        // Forget the senders without running requests. Their quota is full, like a new one.
        quotas.retain(|_, quota| quota.available_permits() < HANDLED_BYTES_MAX);
        let quota = quotas.entry(from).or_insert_with(|| Arc::new(Semaphore::new(HANDLED_BYTES_MAX)));
        let taken = Arc::clone(quota).try_acquire_many_owned(bytes.len().max(REQUEST_BYTES_MIN) as u32);
        taken.map(|taken| (start(from, topic, bytes), taken)).map_err(|_| Unanswered::Overloaded)
    }
}

/// A topic of the library up to its last slash. One handler serves all its topics, such as those of all databases.
fn folder(topic: &str) -> Option<&str> {
    if topic.starts_with(LIBRARY) { Some(&topic[..=topic.rfind('/')?]) } else { None }
}

/// The messages that wait in one subscription.
#[derive(Debug, Default)]
pub(super) struct Mailbox {
    unread: Mutex<FairQueue>,
    changed: Notify,
}

impl Mailbox {
    pub async fn next(&self) -> Option<Message> {
        loop {
            {
                let mut unread = lock(&self.unread);
                if unread.is_closed || !unread.round_robin.is_empty() {
                    // In a closed mailbox, the waiting messages are returned first, and then `None`.
                    let (from, message) = unread.pop()?;
                    return Some(message.map_or(Message::Missed { from }, |bytes| Message::Heard { from, bytes }));
                }
            }
            self.changed.notified().await;
        }
    }

    fn change(&self, change: impl FnOnce(&mut FairQueue)) {
        change(&mut lock(&self.unread));
        self.changed.notify_one();
    }
}

/// Unread messages, in one queue for each sender.
#[derive(Debug, Default)]
struct FairQueue {
    /// Invariant: no queue is empty.
    queues: BTreeMap<NodeId, Queue>,
    /// The senders, in round-robin order. Invariant: each sender with a queue is here once.
    round_robin: VecDeque<NodeId>,
    bytes: usize,
    is_closed: bool,
}

#[derive(Debug, Default)]
struct Queue {
    /// `None` stands for missed messages.
    messages: VecDeque<Option<Bytes>>,
    bytes: usize,
}

impl FairQueue {
    fn push(&mut self, from: NodeId, message: Option<Bytes>) {
        // Only the markers for missed messages may exceed the limit. Far beyond it, thousands of them are waiting
        // already, so even a marker is dropped.
        if self.bytes > MAILBOX_BYTES_MAX + QUEUE_BYTES_MAX {
            return;
        }
        let queue = self.queues.entry(from).or_default();
        let fits = queue.bytes + cost(&message) <= QUEUE_BYTES_MAX && self.bytes + cost(&message) <= MAILBOX_BYTES_MAX;
        // A message that does not fit becomes a marker for missed messages. Consecutive markers are merged.
        let message = if fits { message } else { None };
        match queue.messages.back() {
            // The sender had no queue, so it joins the round.
            None => self.round_robin.push_back(from),
            Some(None) if message.is_none() => return,
            Some(_) => {}
        }
        queue.bytes += cost(&message);
        self.bytes += cost(&message);
        queue.messages.push_back(message);
    }

    fn pop(&mut self) -> Option<(NodeId, Option<Bytes>)> {
        let from = self.round_robin.pop_front()?;
        let queue = self.queues.get_mut(&from)?;
        let message = queue.messages.pop_front()?;
        queue.bytes -= cost(&message);
        self.bytes -= cost(&message);
        if queue.messages.is_empty() {
            self.queues.remove(&from);
        } else {
            self.round_robin.push_back(from);
        }
        Some((from, message))
    }
}

/// The bytes that a message counts towards the limits, with a fixed amount for its bookkeeping.
fn cost(message: &Option<Bytes>) -> usize {
    OVERHEAD_BYTES + message.as_ref().map_or(0, Bytes::len)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use slimcluster_core::wire::message::BYTES_MAX;

    use super::*;

    #[test]
    fn a_crowded_topic_gets_its_messages_in_order_and_in_slices() {
        let topics = Topics::default();
        let few = topics.subscribe("few".to_owned());
        let crowd: Vec<_> = (0..SLICE_COPIES / 2).map(|_| topics.subscribe("crowd".to_owned())).collect();
        for number in 0..4 {
            ["few", "crowd"].iter().for_each(|topic| topics.on_heard(NodeId(1), topic, &vec![number].into()));
        }
        topics.on_missed(NodeId(1));
        let read = |mailbox: &Mailbox| -> Vec<Option<u8>> {
            std::iter::from_fn(|| lock(&mailbox.unread).pop()).map(|(_, message)| Some(message?[0])).collect()
        };
        assert_eq!(read(&few), [Some(0), Some(1), Some(2), Some(3), None]);
        for (expected, has_more) in [(&[Some(0), Some(1)][..], true), (&[Some(2), Some(3)], true), (&[None], false)] {
            assert!(read(&crowd[0]).is_empty());
            assert_eq!(topics.distribute_slice(), has_more);
            assert!(crowd.iter().all(|mailbox| read(mailbox) == expected));
        }
    }

    #[test]
    fn a_flood_fills_only_the_queue_of_its_sender() {
        let (mut unread, large) = (FairQueue::default(), Bytes::from(vec![0; BYTES_MAX]));
        (0..100).for_each(|_| unread.push(NodeId(1), Some(large.clone())));
        unread.push(NodeId(2), Some(large));
        let letter = |(from, message): (NodeId, Option<Bytes>)| match message {
            Some(_) => from.0.to_string(),
            None => format!(" and {} missed", from.0),
        };
        assert_eq!(std::iter::from_fn(|| unread.pop()).map(letter).collect::<String>(), "12111111 and 1 missed");
        assert!(unread.bytes == 0 && unread.queues.is_empty());
    }
}
