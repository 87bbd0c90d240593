//! `OnDisk`, the application's handle of an on-disk state machine: it submits commands, and waits until reads are safe.
//!
//! A command takes two steps. The apply thread (the *host*) takes it from the log and queues it in the machine's
//! *backlog*. The machine's own thread applies it later. So each method first waits for the host, through `Attachment`,
//! and then for that thread. A `Bookmark` names the last command that the state includes.
//!
//! A *fence* is the proof in a command that its hold is still valid; the log rejects the command otherwise. The thread
//! publishes its `availability`: `readable` is the bookmark that reads see, and `trouble` says why it applies nothing.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use slimcluster_core::io::CommandKind;
use slimcluster_core::machine::decode_reply;
use slimcluster_core::machine::disk::{CODEC_DISK, Listing, Trouble};
use slimcluster_core::{LogId, MachineId};

use super::erased::encode;
use super::{Bookmark, DiskStateMachine};
use crate::base::time::until;
use crate::driver::{Availability, DiskRunner};
use crate::replicated::{Attachment, Retries, checked_version};
use crate::{Cluster, CommandId, Found, Hold, Index, Problem, ProblemKind, ReadError, Refused, SubmitError};

/// A state on disk that all nodes share. Clones are cheap, and every method works on every node, leader or not.
pub struct OnDisk<M: DiskStateMachine> {
    pub(super) attachment: Attachment,
    pub(super) runner: Arc<DiskRunner>,
    reader: M::Reader,
}

impl<M: DiskStateMachine> OnDisk<M> {
    pub(super) fn new(attachment: Attachment, runner: Arc<DiskRunner>, reader: M::Reader) -> Self {
        OnDisk { attachment, runner, reader }
    }

    /// The name that was passed to [`Cluster::replicate_on_disk`].
    pub fn name(&self) -> &str {
        &self.attachment.name
    }

    /// The node that this state machine is attached to.
    pub fn cluster(&self) -> &Cluster {
        &self.attachment.cluster
    }

    /// Returns a handle whose commands are fenced like those of [`Hold::submit`].
    #[must_use]
    pub fn fenced(&self, hold: &Hold) -> Self {
        let mut fenced = self.clone();
        fenced.attachment.hold = Some(hold.clone());
        fenced
    }

    /// Returns a handle that does not keep the node running, for a task in the background.
    #[must_use]
    pub fn unowned(&self) -> Self {
        let mut unowned = self.clone();
        unowned.attachment.cluster = self.cluster().unowned();
        unowned
    }

    /// Like [`Replicated::submit`](crate::Replicated::submit).
    ///
    /// # Errors
    /// A command that takes longer than the `request_timeout` ends as [`SubmitError::Unknown`], and goes on. A node
    /// refuses commands as [`Refused::Overloaded`] while its copy of the state is far behind or its disk is full, and
    /// as [`Refused::StateUnusable`] while that copy is damaged or missing.
    ///
    /// # Cancel safety
    /// Dropping the future does not cancel the command, and loses its outcome. A second call submits a second command.
    pub async fn submit(&self, command: M::Command) -> Result<M::Reply, SubmitError> {
        // Commands name their machine by an id, which the log assigns once the cluster has formed.
        let machine = self.attachment.known_id().await?;
        let (kind, bytes) = self.encoded(machine, command)?;
        self.attempt(kind, bytes).await
    }

    /// Like [`Replicated::submit_within`](crate::Replicated::submit_within).
    ///
    /// # Errors
    /// The error of the last attempt.
    ///
    /// # Cancel safety
    /// Dropping the future does not cancel the command, and loses its outcome. A second call submits a second command.
    pub async fn submit_within(&self, time: Duration, command: M::Command) -> Result<M::Reply, SubmitError> {
        let retries = Retries::new(time);
        let machine = retries.known_id(&self.attachment).await?;
        let (kind, bytes) = self.encoded(machine, command)?;
        retries.submit(&self.attachment, || self.attempt(kind, bytes.clone()), |id| self.resubmit(id)).await
    }

    /// Like [`Replicated::resubmit`](crate::Replicated::resubmit).
    ///
    /// # Errors
    /// Like [`OnDisk::submit`], or [`SubmitError::Forgotten`].
    pub async fn resubmit(&self, id: CommandId) -> Result<M::Reply, SubmitError> {
        let deadline = self.cluster().shared().deadline();
        // If only the wait for the machine has timed out, the command is committed, and its log index is known.
        let index = match self.runner.answers.take_timed_out(id) {
            Some(index) => index,
            // Otherwise ask the log.
            None => {
                let (_id, index, _host_reply) = self.attachment.committed(self.attachment.resubmit(id).await?)?;
                index
            }
        };
        self.reply(id, index, deadline).await
    }

    /// Encodes a command, and adds the fence if this handle has a hold. `CommandKind` has its machine, codec and
    /// version.
    fn encoded(&self, machine: MachineId, command: M::Command) -> Result<(CommandKind, Vec<u8>), Refused> {
        // The command must not need a newer machine version than that of this build.
        let version = checked_version(M::since(&command), M::VERSION)?;
        let mut bytes = encode::<M>(&command)?;
        Ok((self.attachment.prepare(CommandKind { machine, codec: CODEC_DISK, version }, &mut bytes)?, bytes))
    }

    /// Submits an encoded command once, unless this node's replica could not apply it now.
    async fn attempt(&self, kind: CommandKind, mut bytes: Vec<u8>) -> Result<M::Reply, SubmitError> {
        let deadline = self.cluster().shared().deadline();
        let refusal = match &self.runner.availability.borrow().trouble {
            _ if self.runner.is_removed() => Some(Refused::Failed { reason: self.runner.reason_of_removal() }),
            Some(Trouble::Failed(reason)) => Some(Refused::Failed { reason: reason.clone() }),
            Some(Trouble::Unusable(reason)) => Some(Refused::StateUnusable { reason: reason.clone() }),
            Some(Trouble::Full(_)) => Some(Refused::Overloaded),
            // A full backlog would block the host, and with it all other machines. So refuse commands before that.
            None => self.runner.backlog.is_crowded().then_some(Refused::Overloaded),
        };
        let outcome = refusal.map_or_else(|| self.attachment.send(kind, &mut bytes), Err)?;
        drop(bytes);
        // While no caller waits, the machine's thread pauses between batches. End that pause.
        self.runner.wakers.batching.on_caller_waiting();
        // The host has only queued the command, so its reply is not the real one. That comes from the machine's thread.
        let (id, index, _) = self.attachment.committed(outcome.await.or(Err(SubmitError::NodeStopped))?)?;
        self.reply(id, index, deadline).await
    }

    /// Waits until the machine has applied the committed command at `index`, and returns its reply.
    async fn reply(&self, id: CommandId, index: Index, deadline: Instant) -> Result<M::Reply, SubmitError> {
        let mut awaited = self.runner.answers.wait(index);
        let answer = until(deadline, &mut awaited).await.map(Result::ok).or_else(|| {
            // A reply that comes after this line is kept for `resubmit`.
            awaited.close();
            awaited.try_recv().ok().map(Some)
        });
        // From the outside in, the three options say: in time, the machine still runs, and the reply exists.
        match answer {
            Some(Some(Some(reply))) => decode_reply(&reply).map_err(|error| SubmitError::Reply(error.to_string())),
            Some(Some(None)) => {
                Err(SubmitError::Reply("this node does not have it any more; read the state instead".to_owned()))
            }
            Some(None) => Err(match self.failure() {
                Some(reason) => SubmitError::Halted { id, reason },
                None => SubmitError::NodeStopped,
            }),
            None => {
                self.runner.answers.note_timed_out(id, index);
                Err(SubmitError::Unknown { id })
            }
        }
    }

    /// Waits until the state on this node includes every command that any node acknowledged before this call. So a
    /// read through the result is linearizable.
    ///
    /// # Errors
    /// Like [`Replicated::read`](crate::Replicated::read).
    ///
    /// # Cancel safety
    /// Dropping the future has no effect.
    pub async fn latest(&self) -> Result<&M::Reader, ReadError> {
        // `false`: a majority confirms the read, not the leader's lease.
        self.catch_up(false).await.map(|_| &self.reader)
    }

    /// Returns the reader without asking other nodes. The state may be stale, but never goes back in time. The call
    /// waits only while this node opens or replaces its state.
    ///
    /// # Errors
    /// [`ReadError::Behind`] if this node has restarted and has not caught up yet, or lacks its state.
    pub async fn local(&self) -> Result<&M::Reader, ReadError> {
        // The floor is the last command that this node may have shown before its restart. It is unknown until the node
        // has caught up.
        let Some(local_read_floor) = self.runner.local_read_floor(self.cluster().shared()) else {
            // `check_local` tells a halted node from one that is only behind.
            return Err(self.attachment.check_local().err().unwrap_or(ReadError::Behind));
        };
        // `None` stands for the usual request timeout, which then begins only if the call has to wait.
        self.wait_until_readable(local_read_floor, None).await.map(|_| &self.reader)
    }

    /// Returns the reader once its state is as new as the locks, the queues and the other machines in the memory of
    /// this node. So it has each command that came before a job or a lock of this node. No other node is asked.
    pub async fn applied(&self) -> Result<&M::Reader, ReadError> {
        // The last command in the backlog is the newest one that the host has seen for this machine.
        self.wait_until_readable(self.runner.backlog.awaited(), None).await.map(|_| &self.reader)
    }

    /// Like [`Replicated::wait_for`](crate::Replicated::wait_for). The condition is async, so that it can read on
    /// another thread.
    ///
    /// # Errors
    /// The condition or the first read has failed, or this node has stopped.
    ///
    /// # Cancel safety
    /// Dropping the future has no effect.
    pub async fn wait_for<F: Found, E: From<ReadError>, C: Future<Output = Result<F, E>>>(
        &self,
        mut condition: impl FnMut(M::Reader) -> C,
    ) -> Result<F::Value, E> {
        // Begin with the latest state, as `latest` does.
        self.catch_up(false).await?;
        loop {
            // Register for the notification before checking the condition, so that no change in between is missed.
            let changed = self.attachment.wakers.state.notified();
            // Check for a stop first, but report it only after the condition has seen the final state.
            let running = self.attachment.check_running();
            let is_readable = self.runner.availability.borrow().readable.is_some();
            if is_readable && let Some(value) = condition(self.reader.clone()).await?.value() {
                return Ok(value);
            }
            running?;
            self.runner.wakers.batching.on_caller_waiting();
            changed.await;
        }
    }

    /// Tells the node that a reader has found its files damaged. The node then fetches the state from another one.
    pub fn report_damage(&self, reason: impl Into<String>) {
        self.runner.backlog.report_damage(reason.into());
    }

    /// Sets a problem in the status of this node, or clears it with `None`. A machine has at most one problem of each
    /// kind. The text should name the machine.
    pub fn report_problem(&self, kind: ProblemKind, text: Option<String>) {
        self.runner.change_health(self.cluster().shared(), |health| {
            let reported = &mut health.machine_problems;
            reported.retain(|problem| problem.kind != kind);
            reported.extend(text.map(|text| Problem::new(kind, text)));
            reported.sort_by_key(|problem| problem.kind);
        });
    }

    /// The fence that this handle would send now, or `None` if it has no hold. A command has one fence, so only writes
    /// with equal fences can share a command. The bytes have no other meaning.
    ///
    /// # Errors
    /// [`Refused::Lost`] if the hold has ended.
    pub fn fence(&self) -> Result<Option<Vec<u8>>, Refused> {
        let Some(hold) = &self.attachment.hold else { return Ok(None) };
        let fence = hold.fence_in(self.cluster()).ok_or(Refused::Lost)?;
        fence.encode().map(Some).ok_or_else(|| {
            Refused::Codec(
                "the proof of its hold (its fence) cannot be encoded; please report this as a bug".to_owned(),
            )
        })
    }

    /// Waits until the state includes every command that any node acknowledged before this call.
    pub(super) async fn catch_up(&self, by_lease: bool) -> Result<Bookmark, ReadError> {
        let deadline = self.cluster().shared().deadline();
        // After this, the backlog has every acknowledged command. The machine's thread must then apply them.
        self.attachment.catch_up(by_lease, deadline).await?;
        self.wait_until_readable(self.runner.backlog.awaited(), Some(deadline)).await
    }

    /// Waits until the state can be read, and includes `command`.
    async fn wait_until_readable(&self, command: LogId, deadline: Option<Instant>) -> Result<Bookmark, ReadError> {
        let result_of = |availability: &Availability| match (availability.readable, &availability.trouble) {
            (Some(bookmark), _) if availability.through >= command => Some(Ok(bookmark)),
            (_, Some(Trouble::Failed(reason))) => Some(Err(ReadError::Failed { reason: reason.clone() })),
            _ => availability.has_ended.then_some(Err(ReadError::ShuttingDown)),
        };
        if let Some(result) = result_of(&self.runner.availability.borrow()) {
            return result;
        }
        let deadline = deadline.unwrap_or_else(|| self.cluster().shared().deadline());
        self.runner.wakers.batching.on_caller_waiting();
        let mut availability = self.runner.availability.subscribe();
        let reached = until(deadline, availability.wait_for(|availability| result_of(availability).is_some())).await;
        reached.and_then(|availability| result_of(&*availability.ok()?)).unwrap_or(Err(ReadError::Behind))
    }

    /// Why the machine has failed permanently, if it has.
    fn failure(&self) -> Option<String> {
        match &self.runner.availability.borrow().trouble {
            Some(Trouble::Failed(reason)) => Some(reason.clone()),
            _ => None,
        }
    }
}

impl<M: DiskStateMachine> Clone for OnDisk<M> {
    fn clone(&self) -> Self {
        OnDisk { attachment: self.attachment.clone(), runner: Arc::clone(&self.runner), reader: self.reader.clone() }
    }
}

impl<M: DiskStateMachine> fmt::Debug for OnDisk<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OnDisk").field("name", &self.name()).field("cluster", self.cluster()).finish()
    }
}

/// Like [`OnDisk::latest`], but the leader trusts its clock, as in
/// [`Replicated::read_leased`](crate::Replicated::read_leased).
///
/// # Errors
/// Like [`OnDisk::latest`], or [`ReadError::LeasesOff`].
pub async fn latest_leased<M: DiskStateMachine>(machine: &OnDisk<M>) -> Result<&M::Reader, ReadError> {
    if !machine.cluster().shared().settings().has_leases() {
        return Err(ReadError::LeasesOff);
    }
    machine.catch_up(true).await.map(|_| &machine.reader)
}

/// Like [`OnDisk::latest`] and then `work`, but the leader confirms its role afterwards. It needs no round for that
/// if `work` has committed a command.
///
/// # Errors
/// Those of `latest`. A leader that has lost its role fails **after** `work`, which may have missed the
/// commands of the last half second.
pub async fn latest_during<M: DiskStateMachine, T>(
    machine: &OnDisk<M>,
    work: impl Future<Output = T>,
) -> Result<T, ReadError> {
    let deadline = machine.cluster().shared().deadline();
    // A leader gets a mark of its term and commit index, and must confirm later that it still led at that moment.
    let mark = machine.attachment.catch_up_unconfirmed(deadline).await?;
    machine.wait_until_readable(machine.runner.backlog.awaited(), Some(deadline)).await?;
    let result = work.await;
    if let Some(mark) = mark {
        machine.attachment.confirm(mark).await?;
    }
    Ok(result)
}

/// Tells the node that a caller will wait forever. The node goes on, but has the problem
/// [`NeedsRestart`](ProblemKind::NeedsRestart) from now on, and `/livez` answers 503.
pub fn report_stuck<M: DiskStateMachine>(machine: &OnDisk<M>, reason: impl Into<String>) {
    machine.report_problem(ProblemKind::NeedsRestart, Some(reason.into()));
}

/// The sorted names of the nodes whose builds lack this machine, or do not list `variant` in
/// [`DiskStateMachine::variants`]. A node counts from its first state machine on, until it is removed. This node is
/// in the list until the log has its build.
///
/// The call asks no other node. Its answer is current once [`OnDisk::latest`] has returned.
pub fn nodes_without<M: DiskStateMachine>(machine: &OnDisk<M>, variant: &str) -> Vec<String> {
    let shared = machine.cluster().shared();
    let own = machine.cluster().node_id();
    // The catalog is on all nodes, and so is each machine that it lists.
    if matches!(machine.runner.backlog.listing(), Listing::Listed(_) | Listing::Removed) {
        return Vec::new();
    }
    // Until this process has registered the machine in the log, the log may describe the node's previous build.
    let is_announced = shared.machines().contains_key(machine.name());
    let mut nodes = shared.nodes_without(machine.name(), variant);
    nodes.retain(|node| is_announced || *node != own);
    let mut names = shared.names_of(&nodes);
    names.extend((!is_announced).then(|| machine.cluster().node_name().to_owned()));
    names.sort_unstable();
    names
}
