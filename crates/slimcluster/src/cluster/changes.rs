//! The methods of `Cluster` with which an operator changes the cluster: choose the voters, remove a node, transfer the
//! leadership, drain this node, or let it leave.
//!
//! Each looks its nodes up in the `View`, which is the last published copy of the members and of Raft's configuration
//! (the voters and learners). It then sends a request to the node's event loop, and waits for the result. `Unchanged`
//! is the error of such a request: it was refused, no leader was available, or its outcome is unknown.

use std::collections::BTreeSet;

use slimcluster_core::NodeId;
use slimcluster_core::io::{Change, Unchanged};
use tokio::sync::oneshot;

use crate::base::boxed::SyncBoxFuture;
use crate::base::time::until;
use crate::driver::{Request, View};
use crate::error::{ChangeError, LeaveError, TransferError};
use crate::status::{Member, MemberState, Status};
use crate::{Cluster, log};

/// # Change the cluster
impl Cluster {
    /// Sets how many voters the leader keeps. It makes learners voters, or the other way round. At first, this is the
    /// number of nodes that formed the cluster. With 0, the leader leaves the voters alone.
    ///
    /// Returns once the number is in the log. The voters change soon after, as [`Status::next_change`] shows.
    ///
    /// After `set_voters(0)`, the leader promotes no learner in place of a voter that is lost or shuts down, and moves
    /// no vote back.
    ///
    /// # How votes move
    ///
    /// Before each change of the voters, the leader asks all nodes for a sign of life, and counts only those that
    /// answer. "Who votes" in `docs/operate/deploy.md` says which nodes the leader prefers. Shutdowns and failures can
    /// leave votes on other nodes. The leader then moves them back, one at a time:
    ///
    /// * It waits until the better node and the running voters have worked for 3 s. So two votes return within 10 s.
    /// * If the leader has seen a node end or fall silent twice within ten minutes, that node waits 12 s. Each further
    ///   time multiplies the wait by four, up to `SLIMCLUSTER_REPLACE_AFTER`.
    /// * It skips a learner that is drained, has trouble that the outgoing voter lacks, or cannot reach a running voter
    ///   that stays. A chosen node, or one with a persistent disk, may be slower than that voter. A swap that only
    ///   spreads the votes over zones also waits while a voter is absent.
    /// * A leader that must give up its own vote first transfers the leadership. The only voter has no successor, so it
    ///   steps down, and its leader tasks end without their grace period.
    ///
    /// # Errors
    /// The error says what is missing. The number may still change if no leader answered in time.
    ///
    /// # Cancel safety
    /// Dropping the future does not take the request back.
    pub async fn set_voters(&self, count: u32) -> Result<(), ChangeError> {
        self.change(Change::KeepVoters(count)).await
    }

    /// Makes exactly these nodes the voters, by their names or ids. All other voters become learners. Returns once the
    /// change is complete.
    ///
    /// The cluster remembers their names. The leader keeps this number of voters, so it still replaces one that is
    /// lost, and returns the vote when a node of that name works again. After `set_voters(0)`, it does neither.
    /// [`Cluster::set_voters`] clears the choice, and [`Cluster::remove`] drops one name from it.
    ///
    /// The choice also holds for a node that returns with an empty disk. A chosen node that the leader has replaced is
    /// no member any more, so `remove` cannot take its name out of the choice. Call this method or `set_voters`
    /// instead.
    ///
    /// # Errors
    /// A node is unknown, has not caught up or must not vote, or too few of them answer. The voters may still change if
    /// no leader answered in time.
    ///
    /// # Cancel safety
    /// Dropping the future does not take the request back.
    pub async fn change_voters(&self, names: &[impl AsRef<str>]) -> Result<(), ChangeError> {
        let view = self.shared().view();
        // A node that came back without its data shares its name with its old self. The living one is meant here.
        let voters = names.iter().map(|name| node_named(&view, name.as_ref(), |id| is_alive(&view, id)));
        let voters: BTreeSet<NodeId> = voters.collect::<Result<_, _>>()?;
        if voters.is_empty() || voters.len() < names.len() {
            return Err(ChangeError { reason: "name at least one voter, and each of them only once".to_owned() });
        }
        self.change(Change::Voters(voters.into_iter().collect())).await
    }

    /// Removes a node from the cluster, by its name or its id. If it runs, it leaves and stops. If it is lost, the
    /// cluster no longer waits for it. Another node takes its vote, if there is one.
    ///
    /// # Errors
    /// The error says what would have happened: there would be no voter, or no majority that answers. The node may
    /// still be removed if no leader answered in time.
    ///
    /// # Cancel safety
    /// Dropping the future does not take the request back.
    pub async fn remove(&self, name: &str) -> Result<(), ChangeError> {
        let view = self.shared().view();
        // A node that came back without its data has the name of its old self, which is the one to remove.
        let id = node_named(&view, name, |id| !is_alive(&view, id))?;
        // The member list may still show a removed node of this name. An operator who sees it does not mean its working
        // successor.
        let is_former = |member: &Member| member.name == name && member.id != id;
        if is_alive(&view, id) && view.members.iter().any(is_former) {
            let reason = format!(
                "the former {name} is removed already, and another {name} works: give its id {id} to remove it"
            );
            return Err(ChangeError { reason });
        }
        self.change(Change::Remove(id)).await
    }

    /// Makes the voter with this name the leader. Any node may ask. Returns when this node knows the new leader.
    ///
    /// Leader tasks get up to 3 s to end first. Commands do not fail: they wait some milliseconds for the new leader. A
    /// leader that stops transfers its leadership by itself, so a deployment needs no call.
    ///
    /// The leader replicates its remaining log entries to the successor, and steps down. The transfer fails if the
    /// successor does not catch up within one election timeout, or longer in a slow cluster. The old leader then stays,
    /// and restarts its leader tasks. It also rejects a successor that is much slower than the other voters.
    ///
    /// A leader also transfers its leadership by itself if its disk hangs or is full, if one of its files is corrupt,
    /// or if one of its state machines has halted. That requires another voter without these faults.
    ///
    /// # Errors
    /// [`TransferError`] says whether the leadership may still move.
    ///
    /// # Cancel safety
    /// Dropping the future does not take the request back.
    pub async fn transfer_leadership(&self, name: &str) -> Result<(), TransferError> {
        let view = self.shared().view();
        let is_meant = |id: &NodeId| view.configuration.get(*id).is_some_and(|node| node.name == name);
        let voter = view.configuration.voters().find(is_meant);
        let result = match voter {
            Some(voter) => self.ask(|answer| Request::Change { change: Change::Lead(voter), answer }).await,
            // The cluster has not formed yet, so the name may still become that of a voter.
            None if view.configuration.is_empty() => Err(Unchanged::Unavailable(view.status.why_no_leader())),
            None => Err(Unchanged::Refused(format!("the voters are {}", view.status.voters.join(", ")))),
        };
        let name = name.to_owned();
        result.map_err(|unchanged| match unchanged {
            Unchanged::Refused(reason) => TransferError::Refused { name, reason },
            Unchanged::Unavailable(reason) => TransferError::Unavailable { name, reason },
            Unchanged::Unknown(reason) => TransferError::Unknown { name, reason },
        })
    }

    async fn change(&self, change: Change) -> Result<(), ChangeError> {
        self.ask(|answer| Request::Change { change, answer }).await.map_err(ChangeError::new)
    }

    /// Transfers the leadership to any other node, if this one leads.
    async fn give_up_leadership(&self) -> Result<(), Unchanged> {
        self.ask(|answer| Request::TransferLeadership { answer }).await
    }

    /// Sends a request to the event loop, and waits for its result.
    async fn ask(
        &self,
        request: impl FnOnce(oneshot::Sender<Result<(), Unchanged>>) -> Request,
    ) -> Result<(), Unchanged> {
        let stopping = || "this node is stopping".to_owned();
        let (answer, answered) = oneshot::channel();
        self.shared().inbox().push(request(answer)).map_err(|_| Unchanged::Unavailable(stopping()))?;
        answered.await.map_err(|_| Unchanged::Unknown(stopping()))?
    }

    /// Takes the work from this node, for example before maintenance: `/readyz` says no, and leadership and tasks move
    /// to other nodes. The node continues to run and to vote. It works again only if no other node can. A restart ends
    /// this.
    ///
    /// # Errors
    /// No other node can lead, or none has taken over in time. `/readyz` and the shared tasks are as before.
    ///
    /// # Cancel safety
    /// After a dropped future, the node may have given up its leadership without being drained. Call it again.
    #[doc(alias = "cordon")]
    pub async fn drain(&self) -> Result<(), ChangeError> {
        self.drain_boxed().await
    }

    /// The box keeps this body from being compiled again in each calling crate; see `boxed.rs`.
    fn drain_boxed(&self) -> SyncBoxFuture<'_, Result<(), ChangeError>> {
        Box::pin(async move {
            let shared = self.shared();
            if shared.settings().has_consensus() {
                self.give_up_leadership().await.map_err(ChangeError::new)?;
                let is_led_elsewhere = |status: &Status| status.leader.as_ref().is_some_and(|leader| !leader.is_self);
                let elected = until(shared.deadline(), self.watch_status().wait_for(is_led_elsewhere)).await;
                elected.ok_or_else(|| ChangeError {
                    reason: "no other node has become the leader: try again".to_owned(),
                })?;
            }
            shared.set_drained();
            shared.announce_change();
            let text = "an operator has taken the work from this node; a restart ends this";
            log!(INFO, node = self.node_name(), "{text}");
            // Show it in the list of recent events on the dashboard, too.
            shared.note(text.to_owned(), None);
            Ok(())
        })
    }

    /// Waits until this node is [drained](Cluster::drain). Use it to stop taking work of your own. The future borrows
    /// nothing, and never ends on a node that stops without being drained.
    pub fn drained(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut drained = self.shared().watch_drained();
        async move {
            // The wait fails once the node and all its handles are gone. That is no drain, so never resolve.
            if drained.wait_for(|is_drained| *is_drained).await.is_err() {
                std::future::pending().await
            }
        }
    }

    /// Leaves the cluster permanently, then stops the node. Another node takes its vote, if there is one.
    ///
    /// # Errors
    /// The cluster needs this node, or the node is already stopping. The node continues as before. If no leader
    /// answered in time, it may still be removed.
    ///
    /// # Cancel safety
    /// Dropping the future does not take the request back.
    pub async fn leave_cluster(&self) -> Result<(), LeaveError> {
        let (answer, left) = oneshot::channel();
        self.shared().inbox().push(Request::Leave { answer }).map_err(|_| LeaveError::ShuttingDown)?;
        left.await
            .map_err(|_| LeaveError::ShuttingDown)?
            .map_err(|why| LeaveError::Needed { reason: why.to_string() })?;
        self.stopped().await;
        Ok(())
    }
}

/// The node of the cluster with this name or id. Of two with the same name, `is_preferred` selects one.
fn node_named(view: &View, name: &str, is_preferred: impl Fn(NodeId) -> bool) -> Result<NodeId, ChangeError> {
    let nodes = view.configuration.nodes();
    let named = nodes.iter().filter(|node| node.name == name || node.id.to_string() == name);
    // `false` sorts first, so a preferred node is the minimum.
    named.map(|node| node.id).min_by_key(|id| !is_preferred(*id)).ok_or_else(|| {
        let mut names: Vec<&str> = nodes.iter().map(|node| node.name.as_str()).collect();
        names.sort_unstable();
        ChangeError { reason: format!("no node is named {name:?}; the cluster has {}", names.join(", ")) }
    })
}

fn is_alive(view: &View, id: NodeId) -> bool {
    view.members.iter().any(|member| member.id == id && member.state == MemberState::Alive)
}
