//! The only queue from other threads into the event loop.

use std::any::Any;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use slimcluster_core::machine::{CommandStatus, Machine};
use slimcluster_core::node::io::{self, Change, Input, Meta, Outcome};
use slimcluster_core::{CommandId, Index, MachineId};
use slimcluster_wal::backup::Head;
use tokio::sync::oneshot;

use crate::storage::SnapshotStore;

pub(crate) enum Request {
    Submit {
        machine: MachineId,
        codec: u8,
        version: u32,
        /// The length of the command, whose bytes are in [`Waiting::commands`].
        bytes: usize,
        answer: oneshot::Sender<Outcome>,
    },
    /// Ask for the outcome of an earlier command.
    Resubmit { id: CommandId, answer: oneshot::Sender<Outcome> },
    /// Ask for the log index that a linearizable read must wait for.
    Read { by_lease: bool, answer: oneshot::Sender<Result<Index, io::Refused>> },
    /// Ask what became of a command of any node.
    CommandStatus { id: CommandId, answer: oneshot::Sender<CommandStatus> },
    /// Change the configuration.
    Change { change: Change, answer: oneshot::Sender<Result<(), io::Unchanged>> },
    /// Give the leadership to another node.
    TransferLeadership { answer: oneshot::Sender<Result<(), io::Unchanged>> },
    /// Save the state now.
    TakeSnapshot,
    /// Ask for the newest snapshot. There is no answer without one.
    Backup { answer: oneshot::Sender<(Head, Arc<dyn SnapshotStore>)> },
    /// Attach a state machine.
    Register { name: String, machine: Box<dyn Machine> },
    /// Advertise another HTTP address, or other tags.
    Advertise(Meta),
    /// A [`ServiceRequest`]. The driver passes it on unread.
    Service { room: Room, request: Box<dyn Any + Send> },
    /// Leave the cluster permanently, then stop.
    Leave { answer: oneshot::Sender<Result<(), io::Unchanged>> },
    /// Stop cleanly, and tell the other nodes.
    Shutdown,
    /// Stop without telling the other nodes, as in a crash.
    Abort,
}

/// A request of a service to its own half in the event loop. It is dropped if the node stops first.
pub(crate) trait ServiceRequest: Any + Send {
    fn room(&self) -> Room;
}

/// The part of the queue that requests of one kind may fill.
#[derive(Clone, Copy)]
pub(crate) enum Room {
    /// A full queue takes the request, too. Such requests are few, or give something back.
    Always,
    Whole {
        bytes: usize,
    },
    /// A burst of such requests leaves half of the queue to commands.
    Half {
        bytes: usize,
    },
}

impl Request {
    fn room(&self) -> Room {
        match self {
            Request::Submit { bytes, .. } => Room::Whole { bytes: *bytes },
            Request::Resubmit { .. } | Request::Read { .. } | Request::CommandStatus { .. } => Room::Whole { bytes: 0 },
            Request::Service { room, .. } => *room,
            _ => Room::Always,
        }
    }

    fn refuse(self) {
        // The send fails if the caller no longer waits.
        match self {
            Request::Submit { answer, .. } => drop(answer.send(Outcome::NotCommitted(io::Refused::ShuttingDown))),
            Request::Resubmit { id, answer } => drop(answer.send(Outcome::Unknown { id })),
            Request::Read { answer, .. } => drop(answer.send(Err(io::Refused::ShuttingDown))),
            Request::Change { answer, .. } | Request::TransferLeadership { answer } | Request::Leave { answer } => {
                drop(answer.send(Err(io::Unchanged::Unavailable("this node is stopping".to_owned()))))
            }
            _ => {}
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    Overloaded,
    Stopped,
}

impl From<Refusal> for io::Refused {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Overloaded => io::Refused::Overloaded,
            Refusal::Stopped => io::Refused::ShuttingDown,
        }
    }
}

#[derive(Default)]
pub(super) struct Waiting {
    pub reports: Vec<Input>,
    pub requests: Vec<Request>,
    /// The commands of the requests, one after the other. So each thread frees the memory that it has allocated.
    pub commands: Vec<u8>,
}

#[derive(Default)]
struct Queue {
    waiting: Waiting,
    bounded: usize,
    bytes: usize,
    closed: bool,
    /// Something has arrived that is not in this queue.
    is_woken: bool,
    /// The loop, while it waits.
    waker: Option<Waker>,
}

impl Queue {
    fn has_work(&self) -> bool {
        self.is_woken || !self.waiting.requests.is_empty() || !self.waiting.reports.is_empty()
    }
}

/// Wakes the loop without the lock, because the loop needs it next.
fn wake(mut queue: MutexGuard<'_, Queue>) {
    let waker = queue.waker.take();
    drop(queue);
    waker.into_iter().for_each(Waker::wake);
}

/// Any thread can push. The event loop takes everything at once, so many requests wake a busy loop only once.
#[derive(Default)]
pub(crate) struct Inbox {
    queue: Mutex<Queue>,
}

// The event loop empties the queue every few milliseconds. If this much is waiting, the node is stalled, and a refusal
// is better than a long queue. The core has the same limits for commands in flight and for uncommitted bytes.
const REQUESTS_MAX: usize = 65_536;
const REQUEST_BYTES_MAX: usize = 64 << 20;

impl Inbox {
    pub(crate) fn push(&self, request: Request) -> Result<(), Refusal> {
        self.push_with(request, &[])
    }

    pub(crate) fn push_for_service(&self, request: impl ServiceRequest) -> Result<(), Refusal> {
        self.push(Request::Service { room: request.room(), request: Box::new(request) })
    }

    /// Queues a [`Request::Submit`] and its command. The request must state the exact length of `command`.
    pub(crate) fn push_with(&self, request: Request, command: &[u8]) -> Result<(), Refusal> {
        let mut queue = self.lock();
        if queue.closed {
            return Err(Refusal::Stopped);
        }
        let room = request.room();
        if let Room::Whole { bytes } | Room::Half { bytes } = room {
            let parts = if matches!(room, Room::Half { .. }) { 2 } else { 1 };
            if queue.bounded >= REQUESTS_MAX / parts || queue.bytes + bytes > REQUEST_BYTES_MAX / parts {
                return Err(Refusal::Overloaded);
            }
            queue.bounded += 1;
            queue.bytes += bytes;
        }
        queue.waiting.requests.push(request);
        queue.waiting.commands.extend_from_slice(command);
        wake(queue);
        Ok(())
    }

    /// Queues a report of one of the node's own threads. The reports need no limit, because threads only report work
    /// that the loop has given them.
    pub(crate) fn report(&self, input: Input) {
        let mut queue = self.lock();
        if queue.closed {
            return;
        }
        queue.waiting.reports.push(input);
        wake(queue);
    }

    pub(super) fn take(&self) -> Waiting {
        let mut queue = self.lock();
        (queue.bounded, queue.bytes, queue.is_woken) = (0, 0, false);
        std::mem::take(&mut queue.waiting)
    }

    /// Wakes the loop for something that is not in this queue.
    pub(super) fn wake(&self) {
        let mut queue = self.lock();
        queue.is_woken = true;
        wake(queue);
    }

    /// Ready if the loop has work.
    pub(super) fn poll_work(&self, cx: &Context<'_>) -> Poll<()> {
        let mut queue = self.lock();
        if queue.has_work() {
            return Poll::Ready(());
        }
        queue.waker = Some(cx.waker().clone());
        Poll::Pending
    }

    pub(super) fn forget_waker(&self) {
        self.lock().waker = None;
    }

    pub(super) fn has_work(&self) -> bool {
        self.lock().has_work()
    }

    /// Refuses all waiting and all future requests.
    pub(super) fn close(&self) {
        let mut queue = self.lock();
        queue.closed = true;
        let waiting = std::mem::take(&mut queue.waiting);
        drop(queue);
        waiting.requests.into_iter().for_each(Request::refuse);
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::driver::{Clock, sleeper::Sleeper};

    #[tokio::test]
    async fn a_loop_that_its_timer_has_woken_leaves_no_waker() {
        let (inbox, clock) = (Inbox::default(), Clock::start());
        Sleeper::new(clock).wait(&inbox, Some(clock.now() + Duration::from_millis(5))).await;
        assert!(inbox.lock().waker.is_none());
    }

    #[test]
    fn a_burst_of_a_service_leaves_half_of_the_queue_to_commands() {
        struct Burst;
        impl ServiceRequest for Burst {
            fn room(&self) -> Room {
                Room::Half { bytes: REQUEST_BYTES_MAX / 2 }
            }
        }
        let inbox = Inbox::default();
        assert_eq!([Burst, Burst].map(|burst| inbox.push_for_service(burst)), [Ok(()), Err(Refusal::Overloaded)]);
        let (bytes, answer) = (REQUEST_BYTES_MAX / 2, oneshot::channel().0);
        assert!(inbox.push(Request::Submit { machine: MachineId(1), codec: 1, version: 1, bytes, answer }).is_ok());
    }

    #[test]
    fn a_full_queue_refuses_at_once_and_a_closed_one_answers_what_waits() {
        let inbox = Inbox::default();
        for _ in 0..REQUESTS_MAX {
            assert!(inbox.push(Request::Read { by_lease: false, answer: oneshot::channel().0 }).is_ok());
        }
        let (answer, _index) = oneshot::channel();
        assert_eq!(inbox.push(Request::Read { by_lease: false, answer }), Err(Refusal::Overloaded));
        assert!(inbox.push(Request::Shutdown).is_ok(), "a shutdown always finds room");
        assert_eq!(inbox.take().requests.len(), REQUESTS_MAX + 1);

        let (answer, mut outcome) = oneshot::channel();
        let bytes = REQUEST_BYTES_MAX;
        assert!(inbox.push(Request::Submit { machine: MachineId(1), codec: 1, version: 1, bytes, answer }).is_ok());
        inbox.close();
        assert_eq!(outcome.try_recv(), Ok(Outcome::NotCommitted(io::Refused::ShuttingDown)));
        assert_eq!(inbox.push(Request::Shutdown), Err(Refusal::Stopped));
    }
}
