//! The replica's access to the Raft log: submitting commands, and catching up for reads.
//!
//! The state machine is this crate's own, or that of `slimcluster-sqlite`. [`AnyOnDisk`] hides that type. A `Database`
//! of that crate submits its commits itself, to add data or a fencing token. It *marks* them for that, and
//! [`MarkedCommits`] leads from a mark to the function that submits.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use slimcluster::disk::{DiskStateMachine, OnDisk};
use slimcluster::{Cluster, CommandId, ProblemKind, ReadError, SubmitError};
use slimcluster_pages::{Command, PageError, VARIANT};

use crate::base::address::Reads;
use crate::base::lock;

type Outcome<'a, E> = Pin<Box<dyn Future<Output = Result<(), E>> + Send + 'a>>;
#[cfg(feature = "http")]
type Work<'a> = Pin<&'a mut (dyn Future<Output = ()> + Send)>;
type Submit = Box<dyn FnOnce(Command) -> Outcome<'static, PageError> + Send>;

/// An [`OnDisk`] without the type of its machine.
pub(super) trait AnyOnDisk: Send + Sync {
    fn name(&self) -> &str;
    fn cluster(&self) -> &Cluster;
    /// Waits until the state machine takes no more steps.
    fn ended(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>>;
    /// The nodes that cannot apply the commands of this database.
    fn nodes_without_database(&self) -> Vec<String>;
    /// Waits until the local state is new enough for this kind of reads.
    fn catch_up(&self, reads: Reads) -> Outcome<'_, ReadError>;
    /// Waits until the database has applied all commands that the rest of this node has. No other node is asked.
    fn applied(&self) -> Outcome<'_, ReadError>;
    /// Runs `work` as a linearizable read. A leader confirms its role only afterwards, which a commit does for free.
    #[cfg(feature = "http")]
    fn latest_during<'a>(&'a self, work: Work<'a>) -> Outcome<'a, ReadError>;
    fn submit_within(&self, time: Duration, command: Command) -> Outcome<'_, SubmitError>;
    /// Sends a command with an unknown outcome again. The log applies it at most once.
    fn resubmit(&self, id: CommandId) -> Outcome<'_, SubmitError>;
    /// Shows a health problem, or with `None` ends it.
    fn report_problem(&self, kind: ProblemKind, text: Option<String>);
}

impl<M: DiskStateMachine<Command: From<Command>>> AnyOnDisk for OnDisk<M> {
    fn name(&self) -> &str {
        self.name()
    }

    fn cluster(&self) -> &Cluster {
        self.cluster()
    }

    fn ended(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(slimcluster::internal::ended(self))
    }

    fn nodes_without_database(&self) -> Vec<String> {
        // Each node announces the kinds of commands that it can read. `VARIANT` names those of a database.
        slimcluster::internal::nodes_without(self, VARIANT)
    }

    fn catch_up(&self, reads: Reads) -> Outcome<'_, ReadError> {
        Box::pin(async move {
            #[cfg(test)]
            let _catching_up = super::seams::CatchingUp::begin();
            let reader = match reads {
                Reads::Linearizable | Reads::PerRequest => self.latest().await,
                Reads::Leased => slimcluster::internal::latest_leased(self).await,
                Reads::Local => match self.local().await {
                    // A new node may have all commits before it counts as ready.
                    Err(ReadError::Behind) => self.latest().await,
                    local => local,
                },
            };
            reader.map(drop)
        })
    }

    fn applied(&self) -> Outcome<'_, ReadError> {
        Box::pin(async move {
            #[cfg(test)]
            let _catching_up = super::seams::CatchingUp::begin();
            self.applied().await.map(drop)
        })
    }

    #[cfg(feature = "http")]
    fn latest_during<'a>(&'a self, work: Work<'a>) -> Outcome<'a, ReadError> {
        Box::pin(slimcluster::internal::latest_during(self, work))
    }

    fn submit_within(&self, time: Duration, command: Command) -> Outcome<'_, SubmitError> {
        Box::pin(async move { self.submit_within(time, command.into()).await.map(drop) })
    }

    fn resubmit(&self, id: CommandId) -> Outcome<'_, SubmitError> {
        Box::pin(async move { self.resubmit(id).await.map(drop) })
    }

    fn report_problem(&self, kind: ProblemKind, text: Option<String>) {
        self.report_problem(kind, text);
    }
}

/// The submit functions of marked commits, by the number of the mark. Each connection of a `Database` has at most one.
#[derive(Default)]
pub(crate) struct MarkedCommits {
    next: AtomicU64,
    by_number: Mutex<BTreeMap<u64, Submit>>,
}

impl MarkedCommits {
    pub fn add(&self, submit: Submit) -> u64 {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        lock(&self.by_number).insert(number, submit);
        number
    }

    pub fn take(&self, number: u64) -> Option<Submit> {
        lock(&self.by_number).remove(&number)
    }
}
