//! The state machine in which some queues live, without its type: ours, or one of the user.

use std::pin::Pin;

use slimcluster::{Cluster, Hold, ReadError, Replicated, StateMachine};

use crate::QueueError;
use crate::state::{Backlogs, Command, Reply, WorkersChanged};

pub(crate) type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;
/// Looks at the queues under the lock of the state. For [`QueueStore::wait_for`], it returns whether the wait is over.
pub(crate) type Look<'a> = &'a mut (dyn FnMut(&dyn Backlogs) -> bool + Send);

/// The methods are those of [`Replicated`].
pub(crate) trait QueueStore: Send + Sync {
    fn cluster(&self) -> &Cluster;
    fn submit(&self, queue: &str, command: Command, fence: Option<&Hold>) -> Boxed<'_, Result<Reply, QueueError>>;
    fn submit_all(&self, queue: &str, commands: Vec<Command>) -> Boxed<'_, Vec<Result<Reply, QueueError>>>;
    fn read_local(&self, look: Look<'_>) -> Result<bool, ReadError>;
    fn wait_for<'a>(&'a self, look: Look<'a>) -> Boxed<'a, Result<(), ReadError>>;
    /// Looks once. The inner future ends when the workers may have changed since then.
    fn read_and_subscribe<'a>(&'a self, look: Look<'a>) -> Boxed<'a, Result<Boxed<'static, ()>, ReadError>>;
}

pub(crate) struct InMachine<S: StateMachine, F, C, R> {
    pub machine: Replicated<S>,
    pub find: F,
    pub command: C,
    pub reply: R,
}

impl<S, F, C, R> QueueStore for InMachine<S, F, C, R>
where
    S: StateMachine,
    F: Fn(&S, Look<'_>) -> bool + Send + Sync,
    C: Fn(&str, Command) -> S::Command + Send + Sync,
    R: Fn(S::Reply) -> Option<Reply> + Send + Sync,
{
    fn cluster(&self) -> &Cluster {
        self.machine.cluster()
    }

    fn submit(&self, queue: &str, command: Command, fence: Option<&Hold>) -> Boxed<'_, Result<Reply, QueueError>> {
        let command = (self.command)(queue, command);
        let fenced = fence.map(|hold| hold.fenced(&self.machine));
        Box::pin(async move {
            let reply = fenced.as_ref().unwrap_or(&self.machine).submit(command).await?;
            (self.reply)(reply).ok_or(QueueError::NoReply)
        })
    }

    fn submit_all(&self, queue: &str, commands: Vec<Command>) -> Boxed<'_, Vec<Result<Reply, QueueError>>> {
        let commands: Vec<_> = commands.into_iter().map(|command| (self.command)(queue, command)).collect();
        Box::pin(async move {
            let results = self.machine.submit_all(commands).await;
            results.into_iter().map(|result| (self.reply)(result?).ok_or(QueueError::NoReply)).collect()
        })
    }

    fn read_local(&self, look: Look<'_>) -> Result<bool, ReadError> {
        self.machine.read_local(|state| (self.find)(state, look))
    }

    fn wait_for<'a>(&'a self, look: Look<'a>) -> Boxed<'a, Result<(), ReadError>> {
        Box::pin(self.machine.wait_for(move |state| (self.find)(state, look)))
    }

    fn read_and_subscribe<'a>(&'a self, look: Look<'a>) -> Boxed<'a, Result<Boxed<'static, ()>, ReadError>> {
        Box::pin(async move {
            let read = self.machine.read_and_subscribe::<WorkersChanged, _>(|state| (self.find)(state, look));
            let (_, mut events) = read.await?;
            // After an error, events may be missing. So that counts as a change, too.
            Ok(Box::pin(async move { drop(events.next().await) }) as Boxed<'static, ()>)
        })
    }
}

impl dyn QueueStore {
    /// Reads the latest state.
    pub async fn read<T: Send>(&self, read: impl Fn(&dyn Backlogs) -> T + Send + Sync) -> Result<T, ReadError> {
        let mut value = None;
        let mut look = |queues: &dyn Backlogs| {
            value = Some(read(queues));
            true
        };
        self.wait_for(&mut look).await?;
        value.ok_or(ReadError::Behind)
    }
}
