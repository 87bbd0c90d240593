//! [`Machine`], this crate's state machine: a map from names to queues, with their common size limit and timers.
//!
//! A queue is created by its first push, or when it is paused.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use slimcluster::{ApplyContext, LogTime, StateMachine};

use super::backlog::Backlog;
use super::command::{Command, Reply};
use crate::limits::{ALL_BYTES_MAX, QUEUES_MAX};

/// Read access to queues by name: to all queues of [`Machine`], or to the one that is embedded in a user's state.
pub(crate) trait Backlogs {
    fn get(&self, name: &str) -> Option<&Backlog>;
    fn all(&self) -> Vec<(&str, &Backlog)>;
}

/// An embedded queue with its name. It is the only one, so `get` ignores the name.
impl Backlogs for (&str, &Backlog) {
    fn get(&self, _: &str) -> Option<&Backlog> {
        Some(self.1)
    }

    fn all(&self) -> Vec<(&str, &Backlog)> {
        vec![*self]
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Machine {
    queues: BTreeMap<String, Backlog>,
    /// The next deadline of each queue that has one.
    deadlines: BTreeSet<(LogTime, String)>,
    /// The size of all queues.
    bytes: u64,
    /// The highest job id or claim token of all removed queues. A new queue of the same name must not repeat them.
    last_number: u64,
}

impl Backlogs for Machine {
    fn get(&self, name: &str) -> Option<&Backlog> {
        self.queues.get(name)
    }

    fn all(&self) -> Vec<(&str, &Backlog)> {
        self.queues.iter().map(|(name, queue)| (name.as_str(), queue)).collect()
    }
}

impl StateMachine for Machine {
    type Command = (String, Command);
    type Reply = Reply;
    /// Every step is short, so the event loop may apply the commands itself.
    const INLINE: bool = true;

    /// A clone is cheap, so a snapshot is written from one while commands continue.
    fn frozen(&self) -> Option<Self> {
        Some(self.clone())
    }

    fn apply(&mut self, cx: &ApplyContext, (name, command): (String, Command)) -> Reply {
        let is_new = !self.queues.contains_key(&name);
        if is_new {
            // The commands that do not create a queue have a fixed reply.
            if let Some(reply) = command.without_queue() {
                return reply;
            }
            if self.queues.len() >= QUEUES_MAX {
                return Reply::TooManyQueues;
            }
            // The job ids and claim tokens of the new queue start above `last_number`.
            self.queues.insert(name.clone(), Backlog::after(self.last_number));
        }
        let is_removal = matches!(command, Command::Remove);
        // A push may use only what all queues together leave of their common limit.
        let room = ALL_BYTES_MAX.saturating_sub(self.bytes);
        let reply = self.change(&name, |queue| queue.apply(cx, command, room)).unwrap_or(Reply::Conflict);
        // A refused push must not leave an empty queue behind.
        let is_failed_creation = is_new && !matches!(reply, Reply::Added(_) | Reply::Done);
        // For `Remove`, the queue itself only checks that it may be removed.
        if is_removal && reply == Reply::Done || is_failed_creation {
            self.remove(name);
        }
        reply
    }

    fn deadline(&self, _: &ApplyContext) -> Option<LogTime> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    fn on_deadline(&mut self, cx: &ApplyContext) {
        // One call serves one queue. If others are due, too, the deadline stays due, and further calls follow.
        if let Some((_, name)) = self.deadlines.first().cloned() {
            self.change(&name, |queue| queue.on_deadline(cx));
        }
    }
}

impl Machine {
    pub const NAME: &str = "slimcluster/queues";

    /// Whether all nodes must have this machine, because it has a queue or had a job.
    pub fn is_used(&self) -> bool {
        !self.queues.is_empty() || self.last_number > 0
    }

    /// Runs `change` on a queue, and keeps `bytes` and `deadlines` up to date.
    fn change<R>(&mut self, name: &str, change: impl FnOnce(&mut Backlog) -> R) -> Option<R> {
        let queue = self.queues.get_mut(name)?;
        let deadline = due(queue);
        let bytes = queue.bytes();
        let result = change(queue);
        self.bytes = self.bytes - bytes + queue.bytes();
        let next = due(queue);
        if next != deadline {
            deadline.map(|deadline| self.deadlines.remove(&(deadline, name.to_owned())));
            self.deadlines.extend(next.map(|next| (next, name.to_owned())));
        }
        Some(result)
    }

    fn remove(&mut self, name: String) {
        let Some(queue) = self.queues.remove(&name) else { return };
        self.bytes -= queue.bytes();
        self.last_number = self.last_number.max(queue.last_id).max(queue.last_token);
        due(&queue).map(|deadline| self.deadlines.remove(&(deadline, name)));
    }
}

/// The deadline of a queue, but not earlier than its last change. So a queue with work left over goes behind those that
/// are due already, and a busy queue does not starve the others.
fn due(queue: &Backlog) -> Option<LogTime> {
    queue.deadline().map(|deadline| deadline.max(queue.now))
}
