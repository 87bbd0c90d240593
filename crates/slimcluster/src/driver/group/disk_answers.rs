//! Brings the replies of a machine on disk to their callers. A caller learns the index of its command from the host,
//! before or after the machine has applied it.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use slimcluster_core::machine::WINDOW_NUMBERS;
use slimcluster_core::machine::disk::Answer;
use slimcluster_core::storage::Reply;
use slimcluster_core::{CommandId, Index};
use tokio::sync::oneshot;

/// Replies that no caller has taken are forgotten beyond this size, the oldest first.
const KEPT_BYTES_MAX: usize = 32 << 20;
/// The memory for one kept reply, apart from its bytes.
const OVERHEAD_BYTES: usize = 256;

#[derive(Default)]
pub(crate) struct DiskAnswers(Mutex<Answers>);

#[derive(Default)]
struct Answers {
    // This map needs no limit, because the backlog limits the commands that are not applied.
    waiting: BTreeMap<Index, oneshot::Sender<Option<Reply>>>,
    kept: BTreeMap<Index, Reply>,
    kept_bytes: usize,
    /// The last command that was answered.
    through: Index,
    /// The commands whose callers have run out of time, for `resubmit`.
    late: BTreeMap<CommandId, Index>,
    is_closed: bool,
}

/// Gets `None` if the reply is lost, and an error if the machine ends first.
pub(crate) type Awaited = oneshot::Receiver<Option<Reply>>;

impl DiskAnswers {
    pub fn wait(&self, index: Index) -> Awaited {
        let (answer, awaited) = oneshot::channel();
        let mut answers = self.lock();
        if index <= answers.through {
            let reply = answers.kept.remove(&index);
            answers.kept_bytes -= reply.as_ref().map_or(0, size);
            let _ = answer.send(reply);
        } else if !answers.is_closed {
            answers.waiting.insert(index, answer);
        }
        awaited
    }

    pub fn note_late(&self, id: CommandId, index: Index) {
        let late = &mut self.lock().late;
        if late.len() as u64 >= WINDOW_NUMBERS {
            late.pop_first();
        }
        late.insert(id, index);
    }

    pub fn take_late(&self, id: CommandId) -> Option<Index> {
        self.lock().late.remove(&id)
    }

    /// The state includes the commands up to `through`. Those without an answer have come with an image.
    pub(super) fn deliver(&self, new: Vec<Answer>, through: Index) {
        let mut answers = self.lock();
        for Answer { index, reply } in new {
            let unsent = match answers.waiting.remove(&index) {
                Some(caller) => caller.send(reply).err().flatten(),
                None => reply,
            };
            if let Some(reply) = unsent {
                answers.kept_bytes += size(&reply);
                answers.kept.insert(index, reply);
            }
        }
        answers.through = answers.through.max(through);
        while let Some(caller) = answers.waiting.first_entry().filter(|caller| *caller.key() <= through) {
            let _ = caller.remove().send(None);
        }
        while answers.kept_bytes > KEPT_BYTES_MAX
            && let Some((_, reply)) = answers.kept.pop_first()
        {
            answers.kept_bytes -= size(&reply);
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
