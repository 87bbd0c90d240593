//! [`Standing`]: the few facts of a node's status that its replicas follow.
//!
//! The status changes often, and a node may have thousands of replicas. So one task per node watches it, and wakes the
//! replicas only if these facts change.

use slimcluster::internal::{SqlWrites, sql_writes};
use slimcluster::{Cluster, Status};
use tokio::runtime::Handle;
use tokio::sync::watch;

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
    pub fn watch(node: &Cluster, runtime: &Handle) -> watch::Receiver<Standing> {
        let mut statuses = node.watch_status();
        let (sender, receiver) = watch::channel(Standing::of(&statuses.current()));
        runtime.spawn(async move {
            while let Some(status) = statuses.changed().await {
                let new = Standing::of(&status);
                sender.send_if_modified(|standing| std::mem::replace(standing, new) != new);
            }
        });
        receiver
    }

    fn of(Status { leader, condition, .. }: &Status) -> Self {
        Standing {
            writes: sql_writes(*condition),
            leader_term: leader.as_ref().map(|leader| leader.term.0),
            is_leader: leader.as_ref().is_some_and(|leader| leader.is_self),
        }
    }
}
