//! A queue that is embedded as a field in the user's own state machine.
//!
//! [`Jobs`] is the state. [`Queue::within`] connects it to the usual handle and workers, through closures that wrap
//! commands and unwrap replies.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use slimcluster::{ApplyContext, LogTime, Replicated, StateMachine};

use crate::service::QueueService;
use crate::state::{Backlog, Command, Counts, JobId, Reply, StoredJob};
use crate::store::{MachineAdapter, ReadFn};
use crate::{NewJob, Pushed, Queue, QueueError};

/// A queue as a field of your state machine. So one command can change your state and push a job: both happen, or none.
///
/// The machine must pass three calls on: [`apply`](Jobs::apply), [`deadline`](Jobs::deadline) and
/// [`on_deadline`](Jobs::on_deadline). [`Queue::within`] then gives the usual handle, with the same workers. Clones are
/// cheap enough for [`StateMachine::frozen`].
#[derive(Serialize, Deserialize)]
#[serde(transparent, bound = "")]
pub struct Jobs<J> {
    /// The same state that each queue of `Queues` has.
    backlog: Backlog,
    #[serde(skip)]
    payloads: PhantomData<fn(J) -> J>,
}

/// A command of a [`Queue`] or its workers. Your command needs a variant that carries it to [`Jobs::apply`]. A codec of
/// your own must write the names of fields, as MessagePack and JSON do.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct QueueCommand(Command);

/// The result of [`Jobs::apply`]. Your reply needs a variant that carries it back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct QueueReply(Reply);

impl<J> Jobs<J> {
    /// Adds a job within `apply` or `on_deadline`. The payload must give the same JSON on every node: it must have no
    /// `HashMap`, and no field that only some builds know.
    ///
    /// `apply` cannot know the memory of the nodes. So call [`check_memory`](slimcluster::Cluster::check_memory) before
    /// you submit a command that pushes.
    ///
    /// # Errors
    /// The job is invalid, or the queue has 512 MiB. Nothing has changed, so push before you change your own state.
    pub fn push(&mut self, cx: &ApplyContext, job: impl Into<NewJob<J>>) -> Result<Pushed, QueueError>
    where
        J: Serialize + DeserializeOwned,
    {
        // `encoded` validates the job. Its argument `None` selects the default size limit of a queue.
        Pushed::from_reply(self.change(cx, Command::Push(job.into().encoded(None)?)))
    }

    /// Like [`Queue::cancel`], within `apply` or `on_deadline`.
    pub fn cancel(&mut self, cx: &ApplyContext, id: JobId) -> bool {
        self.change(cx, Command::Cancel(id)) == Reply::Done
    }

    /// Applies a command of the queue.
    pub fn apply(&mut self, cx: &ApplyContext, command: QueueCommand) -> QueueReply {
        QueueReply(self.change(cx, command.0))
    }

    /// For [`StateMachine::deadline`]. If your machine has other deadlines, return the earliest one.
    pub fn deadline(&self) -> Option<LogTime> {
        self.backlog.deadline()
    }

    /// For [`StateMachine::on_deadline`]. A call before the deadline does no harm.
    pub fn on_deadline(&mut self, cx: &ApplyContext) {
        self.backlog.on_deadline(cx);
    }

    /// The numbers of the queue at its last change.
    pub fn counts(&self) -> Counts {
        self.backlog.counts_at_last_change()
    }

    /// Like [`Queue::job`].
    pub fn job(&self, id: JobId) -> Option<StoredJob<J>> {
        self.backlog.job(id)
    }

    fn change(&mut self, cx: &ApplyContext, command: Command) -> Reply {
        // An embedded queue shares no size limit with other queues.
        self.backlog.apply(cx, command, u64::MAX)
    }
}

impl<J: 'static> Queue<J> {
    /// Returns the handle of a queue in your own state machine. Call it once on every node.
    ///
    /// `jobs` finds the queue in the state. `command` wraps a command for it, and `reply` unwraps the reply. The
    /// metrics and the dashboard call the queue `MACHINE/NAME`.
    ///
    /// # Errors
    /// [`QueueError::Option`] unless the name has 1 to 128 bytes.
    ///
    /// # Panics
    /// If it is called outside a tokio runtime.
    pub fn within<S: StateMachine>(
        machine: &Replicated<S>,
        name: &str,
        jobs: impl Fn(&S) -> &Jobs<J> + Send + Sync + 'static,
        command: impl Fn(QueueCommand) -> S::Command + Send + Sync + 'static,
        reply: impl Fn(S::Reply) -> Option<QueueReply> + Send + Sync + 'static,
    ) -> Result<Self, QueueError> {
        let full_name = format!("{}/{name}", machine.name());
        let own_name = full_name.clone();
        // The adapter hides the type of the user's machine. `find` shows a reader this one queue under its full name,
        // and `command` ignores the queue's name, because there is no other.
        let store = MachineAdapter {
            machine: machine.clone(),
            find: move |state: &S, visit: ReadFn<'_>| visit(&(own_name.as_str(), &jobs(state).backlog)),
            command: move |_: &str, wrapped| command(QueueCommand(wrapped)),
            reply: move |wrapped| reply(wrapped).map(|reply| reply.0),
        };
        // `None` tells the service that the queue is not in this crate's own state machine.
        Queue::new(name, || QueueService::new(Arc::new(store), &full_name, None))
    }
}

impl<J> Default for Jobs<J> {
    fn default() -> Self {
        Jobs { backlog: Backlog::default(), payloads: PhantomData }
    }
}

impl<J> Clone for Jobs<J> {
    fn clone(&self) -> Self {
        Jobs { backlog: self.backlog.clone(), payloads: PhantomData }
    }
}

impl<J> fmt::Debug for Jobs<J> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Jobs").field(&self.counts()).finish()
    }
}
