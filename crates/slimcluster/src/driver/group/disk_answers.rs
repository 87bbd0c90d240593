//! Delivers the replies of an on-disk state machine to their callers, by the log index of each command.
//!
//! A caller learns that index when its command is committed. The machine applies the command on its own thread, so the
//! reply may be ready before or after the caller asks for it. This table keeps whichever comes first: the waiting
//! caller, or the unclaimed reply.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use slimcluster_core::log::storage::Reply;
use slimcluster_core::machine::WINDOW_NUMBERS;
use slimcluster_core::machine::disk::Answer;
use slimcluster_core::{CommandId, Index};
use tokio::sync::oneshot;

/// Beyond this size, the oldest unclaimed replies are dropped.
const UNCLAIMED_BYTES_MAX: usize = 32 << 20;
/// The memory for one kept reply, apart from its bytes.
const OVERHEAD_BYTES: usize = 256;

#[derive(Default)]
pub(crate) struct DiskAnswers(Mutex<Answers>);

#[derive(Default)]
struct Answers {
    // This map needs no limit, because the machine's queue limits the commands that are not applied.
    waiting: BTreeMap<Index, oneshot::Sender<Option<Reply>>>,
    /// The replies that no caller has asked for yet.
    unclaimed: BTreeMap<Index, Reply>,
    unclaimed_bytes: usize,
    /// The index of the last applied command.
    through: Index,
    /// The indices of the commands whose callers have timed out. `resubmit` finds their replies by this.
    timed_out: BTreeMap<CommandId, Index>,
    /// Whether the machine's thread has ended.
    is_closed: bool,
}

/// Receives a reply. It yields `None` if the reply is lost, and an error if the machine stops first.
pub(crate) type Awaited = oneshot::Receiver<Option<Reply>>;

impl DiskAnswers {
    /// Asks for the reply to the command at `index`.
    pub fn wait(&self, index: Index) -> Awaited {
        let (answer, awaited) = oneshot::channel();
        let mut answers = self.lock();
        // The command is already applied, so its reply is either unclaimed or lost. After `close`, neither branch keeps
        // `answer`, and dropping it tells the caller that the machine has stopped.
        if index <= answers.through {
            let reply = answers.unclaimed.remove(&index);
            answers.unclaimed_bytes -= reply.as_ref().map_or(0, size);
            let _ = answer.send(reply);
        } else if !answers.is_closed {
            answers.waiting.insert(index, answer);
        }
        awaited
    }

    /// Remembers the index of a command whose caller has stopped waiting.
    pub fn note_timed_out(&self, id: CommandId, index: Index) {
        let timed_out = &mut self.lock().timed_out;
        // A node can resubmit only its last `WINDOW_NUMBERS` (65,536) commands, so older entries are useless.
        if timed_out.len() as u64 >= WINDOW_NUMBERS {
            timed_out.pop_first();
        }
        timed_out.insert(id, index);
    }

    pub fn take_timed_out(&self, id: CommandId) -> Option<Index> {
        self.lock().timed_out.remove(&id)
    }

    /// Delivers the replies of a batch. The state now includes all commands up to `through`.
    pub(super) fn deliver(&self, new: Vec<Answer>, through: Index) {
        let mut answers = self.lock();
        for Answer { index, reply } in new {
            // A failed send returns the reply. Keep it then, because its caller may ask again with `resubmit`.
            let unsent = match answers.waiting.remove(&index) {
                Some(caller) => caller.send(reply).err().flatten(),
                None => reply,
            };
            if let Some(reply) = unsent {
                answers.unclaimed_bytes += size(&reply);
                answers.unclaimed.insert(index, reply);
            }
        }
        answers.through = answers.through.max(through);
        // The remaining callers up to `through` get no reply. This node has not applied their commands, but has fetched
        // a copy of the state that includes them.
        while let Some(caller) = answers.waiting.first_entry().filter(|caller| *caller.key() <= through) {
            let _ = caller.remove().send(None);
        }
        while answers.unclaimed_bytes > UNCLAIMED_BYTES_MAX
            && let Some((_, reply)) = answers.unclaimed.pop_first()
        {
            answers.unclaimed_bytes -= size(&reply);
        }
    }

    pub(super) fn close(&self) {
        let mut answers = self.lock();
        answers.is_closed = true;
        answers.waiting.clear();
    }

    fn lock(&self) -> MutexGuard<'_, Answers> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn size(reply: &Reply) -> usize {
    OVERHEAD_BYTES + reply.len()
}
