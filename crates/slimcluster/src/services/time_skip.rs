//! The steps with which a test cluster advances the time of the log, without giving a lock to two processes.

use std::time::Duration;

use slimcluster_core::LogTime;
use slimcluster_core::coordination::{Command, Reply};
use tokio::sync::oneshot;

use super::locks::{Guard, Request};
use super::owner::presence_lasts;
use crate::cluster::Cluster;
use crate::error::BoxError;

impl Cluster {
    /// Makes the presence of this process last beyond a skip of `time`. The guard keeps it open until then.
    pub(crate) async fn outlast(&self, time: Duration) -> Result<Guard, BoxError> {
        let guard = self.lock(format!("slimcluster/skip/{}", self.node_id())).acquire().await?;
        let owner = self.services().owner.current();
        let lasts = time + presence_lasts(&self.shared().settings);
        self.tell(Command::Renew { owner, lasts }).await?;
        Ok(guard)
    }

    /// Ends the locks of a process that cannot reach the log, where they are about to end.
    pub(crate) async fn end_locks(&self) {
        let (answer, ended) = oneshot::channel();
        // Both fail if the node has stopped, and its locks with it.
        let _ = self.shared().inbox.push_for_service(Request::EndAll { answer });
        let _ = ended.await;
    }

    /// Lets the log continue at `time`, if this node leads.
    pub(crate) fn skip_to(&self, time: LogTime) {
        // The push fails only if the node has stopped.
        let _ = self.shared().inbox.push_for_service(Request::SkipTo(time));
    }

    /// Appends an entry, and waits until this node has applied it. Returns its time.
    pub(crate) async fn log_time(&self) -> Result<LogTime, BoxError> {
        match self.tell(Command::TellTime).await? {
            Reply::Time(time) => Ok(time),
            other => Err(format!("the reply {other:?} is no time").into()),
        }
    }

    async fn tell(&self, command: Command) -> Result<Reply, BoxError> {
        Ok(self.coordination()?.submit_within(self.shared().settings.request_timeout.now(), command).await?)
    }
}
