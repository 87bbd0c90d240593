//! The untyped part of a state machine's handle, which `Replicated` (in memory) and `OnDisk` share.
//!
//! It has the steps of the three kinds of calls:
//!
//! * A command gets its *fence* (the proof that a hold is still valid) if it has a hold, and goes to the event loop.
//! * A linearizable read asks the leader for its commit index (Raft's ReadIndex), and waits until the *host*, which
//!   runs the state machines, has applied that index.
//! * A subscriber reads the *journal*, the buffer of the machine's recent events.
//!
//! A `ReadMark` is the leader's term, commit index and lease at one moment. The event loop publishes it, so that a read
//! on the leader need not ask the loop. A *quorum round* is a heartbeat that a majority answers.

use std::sync::{Arc, OnceLock, PoisonError, RwLock};
use std::time::{Duration, Instant};

use slimcluster_core::io::{self, CommandKind, Outcome};
use slimcluster_core::log::storage::Reply;
use slimcluster_core::machine::{CODEC_FENCED, Journal, Missed, Place, StateEvent};
use slimcluster_core::node::ProposalOptions;
use slimcluster_core::raft::ReadMark;
use slimcluster_core::{ClusterUuid, CommandId, Index, MachineId};
use tokio::sync::oneshot;

use super::position::EventPosition;
use super::subscriber::{Emitted, EventError};
use crate::base::boxed::SyncBoxFuture;
use crate::base::time::until;
use crate::driver::{DiskRunner, Request, Shared, StopPhase, Wakers};
use crate::error::{ReadError, Refused, SubmitError};
use crate::{Cluster, Hold};

/// The event loop always answers a read before its deadline. A caller waits this much longer, in case the loop hangs.
const MARGIN: Duration = Duration::from_millis(500);
/// A leader may postpone the confirmation of a read only if a quorum has answered it this recently.
/// `latest_during` documents this bound.
const UNCONFIRMED_AGE_MAX: Duration = Duration::from_millis(500);

#[derive(Clone)]
pub(crate) struct Attachment {
    pub cluster: Cluster,
    pub name: Arc<str>,
    /// Wakes the callers that wait for the state or for its events.
    pub wakers: Arc<Wakers>,
    /// The commands are fenced by this hold.
    pub hold: Option<Hold>,
    /// The format of the log that the encoding of the machine needs, if it is a later one.
    pub format_wanted: Option<u32>,
    /// Set for a machine on disk that the catalog may list.
    pub listable: Option<Arc<DiskRunner>>,
    /// The id of the machine in the log, once it is known.
    id: Arc<OnceLock<MachineId>>,
    journal: Arc<RwLock<Journal>>,
}

impl Attachment {
    pub fn new(cluster: Cluster, name: &str, wakers: Arc<Wakers>, journal: Arc<RwLock<Journal>>) -> Self {
        Attachment {
            cluster,
            name: name.into(),
            wakers,
            hold: None,
            format_wanted: None,
            listable: None,
            id: Arc::default(),
            journal,
        }
    }

    /// Waits until the machine is attached and has its state. Commands carry its id instead of its name. A log entry
    /// assigns the id once the cluster has formed.
    pub fn machine_id(&self, deadline: Instant) -> SyncBoxFuture<'_, Result<MachineId, io::Refused>> {
        Box::pin(async move {
            let id = match &self.listable {
                Some(runner) => self.listed_id(runner, deadline).await?,
                None => self.announced_id(deadline).await?,
            };
            if let Some(version) = self.format_wanted {
                // The node raises the log format by itself, but the first command must not overtake that. An error is
                // ignored: while an older node is in the cluster, the machine uses the usual encoding.
                let _ = until(deadline, self.cluster.use_format(version)).await;
            }
            Ok(*self.id.get_or_init(|| id))
        })
    }

    /// Waits for the log entry that registers this machine, and returns the id that it assigns.
    async fn announced_id(&self, deadline: Instant) -> Result<MachineId, io::Refused> {
        let shared = self.cluster.shared();
        if let Some(id) = shared.machines().get(&*self.name) {
            return Ok(*id);
        }
        // Fail early, with the right reason, if this node cannot serve requests.
        read_index(shared, false, deadline).await?;
        let mut machines = shared.watch_machines();
        let mut applied = shared.watch_applied();
        let known = machines.wait_for(|machines| machines.contains_key(&*self.name));
        let waited = tokio::select! {
            waited = until(deadline, known) => waited,
            Ok(_) = applied.wait_for(|applied| applied.halted.is_some()) => return Err(io::Refused::Failed),
            () = shared.stop().reached(StopPhase::Ended) => return Err(io::Refused::ShuttingDown),
        };
        match waited {
            Some(Ok(machines)) => machines.get(&*self.name).copied().ok_or(io::Refused::NoLeader),
            Some(Err(_)) => Err(io::Refused::ShuttingDown),
            None => Err(io::Refused::NoLeader),
        }
    }

    /// Like `machine_id`, but cached, and with the request timeout.
    pub async fn known_id(&self) -> Result<MachineId, Refused> {
        if let Some(id) = self.id.get() {
            return Ok(*id);
        }
        let id = self.machine_id(self.cluster.shared().deadline()).await;
        id.map_err(|refused| self.refused(refused))
    }
}

/// Commands.
impl Attachment {
    /// Puts the fence before an encoded command, if there is one, and checks its size.
    #[inline]
    pub fn prepare(&self, mut kind: CommandKind, bytes: &mut Vec<u8>) -> Result<CommandKind, Refused> {
        if let Some(hold) = &self.hold {
            let fence = hold.fence_in(&self.cluster).ok_or(Refused::Lost)?;
            let prefix = fence
                .prefix(kind.codec)
                .ok_or_else(|| Refused::Codec("the proof of its hold (its fence) is too long".to_owned()))?;
            bytes.splice(..0, prefix);
            // The prefix has the original codec. This id tells each node to check the fence before it decodes the rest.
            kind.codec = CODEC_FENCED;
        }
        let bytes_max = ProposalOptions::default().command_bytes_max;
        if bytes.len() > bytes_max {
            return Err(self.refused(io::Refused::TooLarge { bytes: bytes.len(), bytes_max }));
        }
        Ok(kind)
    }

    pub fn send(&self, kind: CommandKind, bytes: &mut Vec<u8>) -> Result<oneshot::Receiver<Outcome>, Refused> {
        let (answer, outcome) = oneshot::channel();
        self.cluster.shared().inbox().submit(kind, bytes, answer).map_err(|refusal| self.refused(refusal.into()))?;
        Ok(outcome)
    }

    pub async fn resubmit(&self, id: CommandId) -> Result<Outcome, SubmitError> {
        let (answer, outcome) = oneshot::channel();
        // If the node cannot take the request, the outcome stays unknown.
        let pushed = self.cluster.shared().inbox().push(Request::Resubmit { id, answer });
        pushed.map_err(|_| SubmitError::Unknown { id })?;
        outcome.await.or(Err(SubmitError::NodeStopped))
    }

    /// The id, the index and the encoded reply of a committed command.
    #[inline]
    pub fn committed(&self, outcome: Outcome) -> Result<(CommandId, Index, Reply), SubmitError> {
        match outcome {
            Outcome::Committed { id, index, reply } => {
                // The program has waited for the cluster. A state machine that it attaches from now on causes a
                // warning.
                self.cluster.shared().late_attach().on_waited();
                Ok((id, index, reply))
            }
            Outcome::NotCommitted(refused) => Err(self.refused(refused).into()),
            // A halted node can never learn the outcome, so report the halt instead.
            Outcome::Unknown { id } => Err(self.halted(id).unwrap_or(SubmitError::Unknown { id })),
            Outcome::Forgotten { id } => Err(self.halted(id).unwrap_or(SubmitError::Forgotten { id })),
        }
    }

    pub fn refused(&self, refused: io::Refused) -> Refused {
        Refused::new(refused, self.cluster.shared())
    }

    /// The error for a node that applies nothing any more, as after a panic in `apply`.
    fn halted(&self, id: CommandId) -> Option<SubmitError> {
        let reason = self.cluster.shared().applied().halted.as_ref()?.to_string();
        Some(SubmitError::Halted { id, reason })
    }
}

/// Reads.
impl Attachment {
    /// Waits until the host has applied every command that any node acknowledged before this call.
    pub async fn catch_up(&self, by_lease: bool, deadline: Instant) -> Result<(), ReadError> {
        let shared = self.cluster.shared();
        // The state can be read only once the log has registered the machine.
        if self.id.get().is_none() {
            self.machine_id(deadline).await.map_err(|refused| ReadError::new(refused, shared))?;
        }
        let index = read_index(shared, by_lease, deadline).await.map_err(|refused| ReadError::new(refused, shared))?;
        wait_applied(shared, index, deadline).await?;
        shared.on_read_latest();
        // `on_waited` records that the program has waited for the cluster. A state machine that it attaches from now on
        // causes a warning; see `late_attach.rs`.
        shared.late_attach().on_waited();
        Ok(())
    }

    /// Like [`Attachment::catch_up`], but a leader does not ask a quorum first. It returns a `ReadMark` instead, and
    /// the read is valid only after `confirm` has accepted that mark.
    pub async fn catch_up_unconfirmed(&self, deadline: Instant) -> Result<Option<ReadMark>, ReadError> {
        let [mark, _] = self.read_marks();
        let last_answered_round_began = mark.heard;
        let is_recent = self.cluster.shared().clock().now().since(last_answered_round_began) < UNCONFIRMED_AGE_MAX;
        // The mark has an index only if the read may go ahead of its round.
        match mark.index.filter(|_| is_recent && self.id.get().is_some()) {
            Some(index) => wait_applied(self.cluster.shared(), index, deadline).await.map(|()| Some(mark)),
            // Fall back to the usual read with a quorum round (`false`: no lease), which needs no later confirmation.
            None => self.catch_up(false, deadline).await.map(|()| None),
        }
    }

    /// Checks that this node was still the leader when it took `mark`. A later commit or quorum round in the same term
    /// proves that.
    pub async fn confirm(&self, mark: ReadMark) -> Result<(), ReadError> {
        let shared = self.cluster.shared();
        let is_confirmed = || self.read_marks().iter().any(|later| mark.is_confirmed_by(later));
        if is_confirmed() {
            return Ok(());
        }
        // Start a quorum round. Its success alone proves nothing, because another leader may have answered. So check
        // the marks again.
        let refused = read_index(shared, false, shared.deadline()).await.err().unwrap_or(io::Refused::NoLeader);
        if is_confirmed() { Ok(()) } else { Err(ReadError::new(refused, shared)) }
    }

    /// The latest mark, and the last one of the previous term.
    fn read_marks(&self) -> [ReadMark; 2] {
        self.cluster.shared().read_marks()
    }

    /// Fails until this node has caught up after its start. An earlier local read could go back in time.
    pub fn check_local(&self) -> Result<(), ReadError> {
        let shared = self.cluster.shared();
        // The machine is listed once the log has registered it, and it has its state.
        let is_loaded = shared.knows_machine(&self.name, self.listable.as_ref().map(|runner| &*runner.backlog));
        if !is_loaded && shared.applied().halted.is_some() {
            return Err(ReadError::failed(shared));
        }
        if is_loaded && shared.may_read_locally() { Ok(()) } else { Err(ReadError::Behind) }
    }

    /// Fails if the state on this node will never change again.
    pub fn check_running(&self) -> Result<(), ReadError> {
        let shared = self.cluster.shared();
        let has_failed = shared.applied().halted.is_some() || shared.failure().is_some();
        if has_failed {
            return Err(ReadError::failed(shared));
        }
        if self.cluster.is_stopped() { Err(ReadError::ShuttingDown) } else { Ok(()) }
    }
}

/// Events.
impl Attachment {
    /// Adds the identity of the cluster to a `Place`, which is a log index with the number of an event in that entry.
    pub async fn position_of(&self, place: Place) -> Result<EventPosition, ReadError> {
        Ok(EventPosition::new(self.formed().await.ok_or(ReadError::ShuttingDown)?, place))
    }

    /// Waits for the next event of the type `E` after `position`, and moves the position there.
    pub async fn next_event<E: StateEvent>(&self, position: &mut EventPosition) -> Result<Emitted<E>, EventError> {
        // A subscriber that is far behind must let other tasks run.
        tokio::task::coop::consume_budget().await;
        loop {
            // Register for the notification before reading the journal, so that no event in between is missed.
            let emitted = self.wakers.events.notified();
            let uuid = self.formed().await;
            // Check for a stop before reading the journal, so that the last events are delivered before the error.
            let running = self.check_running();
            let next = match uuid.map(|uuid| EventPosition::new(uuid, position.place)) {
                // The position is from another cluster.
                Some(here) if here != *position => Err(Missed),
                Some(_) => self.journal.read().unwrap_or_else(PoisonError::into_inner).next(&mut position.place),
                None => Ok(None),
            };
            match (next, running) {
                (Ok(Some(event)), _) => return Ok(Emitted { event, position: *position }),
                (Err(Missed), _) => return Err(EventError::Missed { after: *position }),
                (Ok(None), Ok(())) => {
                    // An on-disk machine pauses between its batches while no caller waits. End that pause.
                    self.wakers.batching.on_caller_waiting();
                    emitted.await;
                }
                (Ok(None), Err(ReadError::Failed { reason })) => return Err(EventError::Stopped { reason }),
                (Ok(None), Err(_)) => return Err(EventError::Stopped { reason: "the node has stopped".to_owned() }),
            }
        }
    }

    /// Waits until this node knows its cluster. Returns `None` if it stops first.
    async fn formed(&self) -> Option<ClusterUuid> {
        let known = self.cluster.shared().view().status.uuid;
        match known {
            Some(uuid) => Some(uuid),
            None => Box::pin(self.cluster.watch_status().wait_for(|status| status.uuid.is_some())).await?.uuid,
        }
    }
}

/// Asks the leader for the index that a linearizable read must wait for.
pub(super) async fn read_index(shared: &Shared, by_lease: bool, deadline: Instant) -> Result<Index, io::Refused> {
    if by_lease && let Some(index) = leased_index(shared) {
        // A loop of such reads must let other tasks run.
        tokio::task::coop::consume_budget().await;
        return Ok(index);
    }
    let index = shared.inbox().read(by_lease)?;
    until(deadline + MARGIN, index.wait()).await.unwrap_or(Err(io::Refused::NoLeader))
}

/// The fast path of a lease read: a leader with a valid lease knows the index without asking its event loop.
fn leased_index(shared: &Shared) -> Option<Index> {
    let [mark, _] = shared.read_marks();
    // A stopped event loop no longer withdraws its lease, and the next process on this storage may lead before that
    // lease expires. So ignore the lease from then on.
    if shared.stop().has_reached(StopPhase::NodeEnds) { None } else { mark.leased_index(shared.clock().now()) }
}

pub(super) async fn wait_applied(shared: &Shared, index: Index, deadline: Instant) -> Result<(), ReadError> {
    if shared.applied().index >= index {
        return Ok(());
    }
    let mut applied = shared.watch_applied();
    let caught_up = applied.wait_for(|applied| applied.index >= index || applied.halted.is_some());
    let waited = tokio::select! {
        waited = until(deadline, caught_up) => waited,
        () = shared.stop().reached(StopPhase::Ended) => return Err(ReadError::ShuttingDown),
    };
    match waited {
        Some(Ok(applied)) if applied.index >= index => Ok(()),
        // The node has halted before it reached `index`.
        Some(Ok(_)) => Err(ReadError::failed(shared)),
        Some(Err(_)) => Err(ReadError::ShuttingDown),
        None => Err(ReadError::Behind),
    }
}
