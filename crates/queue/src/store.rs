//! [`QueueStore`], a type-erased handle of the state machine that contains some queues.
//!
//! That machine is either this crate's own one, or a user's machine with an embedded queue. The trait lets handles,
//! workers and routes use both, without being generic over the machine.

use std::pin::Pin;

use slimcluster::{Cluster, Hold, ReadError, Replicated, StateMachine};

use crate::QueueError;
use crate::state::{Backlogs, Command, Reply, WorkersChanged};

pub(crate) type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;
/// A closure that reads the queues under the lock of the state. For [`QueueStore::wait_for`], it returns whether the
/// wait is over.
pub(crate) type ReadFn<'a> = &'a mut (dyn FnMut(&dyn Backlogs) -> bool + Send);

/// The methods correspond to those of [`Replicated`]. With a `fence`, the cluster rejects the command once that hold is
/// lost.
pub(crate) trait QueueStore: Send + Sync {
    fn cluster(&self) -> &Cluster;
    fn submit(&self, queue: &str, command: Command, fence: Option<&Hold>) -> BoxFuture<'_, Result<Reply, QueueError>>;
    fn submit_all(&self, queue: &str, commands: Vec<Command>) -> BoxFuture<'_, Vec<Result<Reply, QueueError>>>;
    fn read_local(&self, visit: ReadFn<'_>) -> Result<bool, ReadError>;
    /// Calls `visit` until it returns true: first as a linearizable read, and then after each change of the state.
    fn wait_for<'a>(&'a self, visit: ReadFn<'a>) -> BoxFuture<'a, Result<(), ReadError>>;
    /// Reads once. The returned future completes when the set of workers may have changed since that read.
    fn read_and_subscribe<'a>(&'a self, visit: ReadFn<'a>) -> BoxFuture<'a, Result<BoxFuture<'static, ()>, ReadError>>;
}

/// Adapts a state machine `S` to [`QueueStore`], with three closures.
pub(crate) struct MachineAdapter<S: StateMachine, F, C, R> {
    pub machine: Replicated<S>,
    /// Finds the queues in the state, and passes them to a [`ReadFn`].
    pub find: F,
    /// Wraps a queue's name and command into a command of the machine.
    pub command: C,
    /// Unwraps the queue's reply from a reply of the machine.
    pub reply: R,
}

impl<S, F, C, R> QueueStore for MachineAdapter<S, F, C, R>
where
    S: StateMachine,
    F: Fn(&S, ReadFn<'_>) -> bool + Send + Sync,
    C: Fn(&str, Command) -> S::Command + Send + Sync,
    R: Fn(S::Reply) -> Option<Reply> + Send + Sync,
{
    fn cluster(&self) -> &Cluster {
        self.machine.cluster()
    }

    fn submit(&self, queue: &str, command: Command, fence: Option<&Hold>) -> BoxFuture<'_, Result<Reply, QueueError>> {
        let command = (self.command)(queue, command);
        let fenced = fence.map(|hold| hold.fenced(&self.machine));
        Box::pin(async move {
            let reply = fenced.as_ref().unwrap_or(&self.machine).submit(command).await?;
            (self.reply)(reply).ok_or(QueueError::NoReply)
        })
    }

    fn submit_all(&self, queue: &str, commands: Vec<Command>) -> BoxFuture<'_, Vec<Result<Reply, QueueError>>> {
        let commands: Vec<_> = commands.into_iter().map(|command| (self.command)(queue, command)).collect();
        Box::pin(async move {
            let results = self.machine.submit_all(commands).await;
            results.into_iter().map(|result| (self.reply)(result?).ok_or(QueueError::NoReply)).collect()
        })
    }

    fn read_local(&self, visit: ReadFn<'_>) -> Result<bool, ReadError> {
        self.machine.read_local(|state| (self.find)(state, visit))
    }

    fn wait_for<'a>(&'a self, visit: ReadFn<'a>) -> BoxFuture<'a, Result<(), ReadError>> {
        Box::pin(self.machine.wait_for(move |state| (self.find)(state, visit)))
    }

    fn read_and_subscribe<'a>(&'a self, visit: ReadFn<'a>) -> BoxFuture<'a, Result<BoxFuture<'static, ()>, ReadError>> {
        Box::pin(async move {
            // `apply` emits `WorkersChanged` when a worker comes or goes. No event between the read and the
            // subscription is lost.
            let read = self.machine.read_and_subscribe::<WorkersChanged, _>(|state| (self.find)(state, visit));
            let (_, mut events) = read.await?;
            // After an error, events may be missing. So that counts as a change, too.
            Ok(Box::pin(async move { drop(events.next().await) }) as BoxFuture<'static, ()>)
        })
    }
}

impl dyn QueueStore {
    /// A linearizable read.
    pub async fn read<T: Send>(&self, read: impl Fn(&dyn Backlogs) -> T + Send + Sync) -> Result<T, ReadError> {
        let mut value = None;
        // The closure returns true at its first call, so `wait_for` reads once and does not wait.
        let mut visit = |queues: &dyn Backlogs| {
            value = Some(read(queues));
            true
        };
        self.wait_for(&mut visit).await?;
        // A successful `wait_for` has called `visit`, so this error does not occur.
        value.ok_or(ReadError::Behind)
    }
}
