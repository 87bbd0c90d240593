//! [`Standing`]: the few facts of a node's status that its replicas follow.
//!
//! Each new database changes the status, and the status lists all databases. If each replica watched it, the work of
//! attaching would grow with the cube of their number. So one thread per node watches, and wakes the replicas only if
//! these facts change.

use slimcluster::status::SqlWrites;
use slimcluster::{Cluster, Status};
use tokio::sync::watch;

use super::background::Background;
use super::registry;
use crate::Error;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Standing {
    /// The writes that the node's health allows.
    pub writes: SqlWrites,
    /// The term of the leader, while one is known.
    pub leader_term: Option<u64>,
    pub is_leader: bool,
}

impl Standing {
    /// The channel closes when the node has stopped.
    pub async fn watch(node: &Cluster) -> Result<watch::Receiver<Standing>, Error> {
        // Two first databases may each start a thread, which does no harm.
        if let Some(other) = registry::of_node(node).first() {
            return Ok(other.standing.clone());
        }
        let mut statuses = node.watch_status();
        let (sender, receiver) = watch::channel(Standing::of(&statuses.current()));
        let background = Background::start().await?;
        // The task owns `background`, so the thread lives until the node stops.
        background.runtime.clone().spawn(async move {
            while let Some(status) = statuses.changed().await {
                let new = Standing::of(&status);
                sender.send_if_modified(|standing| std::mem::replace(standing, new) != new);
            }
            drop(background);
        });
        Ok(receiver)
    }

    fn of(Status { leader, condition, .. }: &Status) -> Self {
        Standing {
            writes: condition.sql_writes(),
            leader_term: leader.as_ref().map(|leader| leader.term.0),
            is_leader: leader.as_ref().is_some_and(|leader| leader.is_self),
        }
    }
}
