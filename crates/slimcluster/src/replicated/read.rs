//! Reads of the state: linearizable, by lease, and local.

use std::sync::PoisonError;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use slimcluster_core::node::io;
use slimcluster_core::{Index, MachineId};

use crate::driver::Shared;
use crate::error::ReadError;
use crate::time::until;
use crate::{Replicated, StateMachine};

impl<S: StateMachine> Replicated<S> {
    /// Waits until the machine is attached and has its state. Commands carry its id instead of its name. A log entry
    /// assigns the id once the cluster has formed.
    pub(crate) async fn machine_id(&self, deadline: Instant) -> Result<MachineId, io::Refused> {
        let shared = self.cluster.shared();
        if let Some(id) = shared.machines.borrow().get(&*self.name) {
            return Ok(*self.id.get_or_init(|| *id));
        }
        // If this node cannot serve requests, this finds out at once.
        read_index(shared, false, deadline).await?;
        let (mut machines, mut applied) = (shared.machines.subscribe(), shared.applied.subscribe());
        let known = machines.wait_for(|machines| machines.contains_key(&*self.name));
        let waited = tokio::select! {
            waited = until(deadline, known) => waited,
            Ok(_) = applied.wait_for(|applied| applied.halted.is_some()) => return Err(io::Refused::Failed),
            () = shared.wait_stopped() => return Err(io::Refused::ShuttingDown),
        };
        match waited {
            Some(Ok(machines)) => machines.get(&*self.name).copied().ok_or(io::Refused::NoLeader),
            Some(Err(_)) => Err(io::Refused::ShuttingDown),
            None => Err(io::Refused::NoLeader),
        }
    }

    /// Reads the latest state (linearizable): it includes every command that any node acknowledged before this call.
    /// `read` must be quick, because no command is applied while it runs.
    ///
    /// # Errors
    /// Nothing was read. It is safe to try again.
    pub async fn read<R>(&self, read: impl FnOnce(&S) -> R) -> Result<R, ReadError> {
        self.read_latest(false, read).await
    }

    /// Like [`Replicated::read`], but one round trip faster: the leader trusts its clock instead of asking a majority.
    ///
    /// The result may be stale if a clock breaks the bound of [`Raft::leases`](crate::Raft::leases). For example, the
    /// clock of a paused virtual machine may stand still. A paused process and a sleeping machine are safe.
    ///
    /// # Errors
    /// Like [`Replicated::read`], or [`ReadError::LeasesOff`].
    pub async fn read_leased<R>(&self, read: impl FnOnce(&S) -> R) -> Result<R, ReadError> {
        if !self.cluster.shared().settings.has_leases() {
            return Err(ReadError::LeasesOff);
        }
        self.read_latest(true, read).await
    }

    async fn read_latest<R>(&self, by_lease: bool, read: impl FnOnce(&S) -> R) -> Result<R, ReadError> {
        let shared = self.cluster.shared();
        let deadline = shared.deadline();
        if self.id.get().is_none() {
            Box::pin(self.machine_id(deadline)).await.map_err(|refused| ReadError::new(refused, shared))?;
        }
        let index = read_index(shared, by_lease, deadline).await.map_err(|refused| ReadError::new(refused, shared))?;
        wait_applied(shared, index, deadline).await?;
        self.read_applied(read)
    }

    /// Reads the state on this node without asking other nodes. The state may be stale, but never goes back in time.
    ///
    /// # Errors
    /// [`ReadError::Behind`] if this node has restarted and has not caught up yet. [`ReadError::Failed`] if the state
    /// machine has panicked.
    pub fn read_local<R>(&self, read: impl FnOnce(&S) -> R) -> Result<R, ReadError> {
        let shared = self.cluster.shared();
        let is_loaded = shared.machines.borrow().contains_key(&*self.name);
        if !is_loaded && shared.applied.borrow().halted.is_some() {
            return Err(ReadError::failed(shared));
        }
        if !is_loaded || !shared.was_ready.load(Ordering::Relaxed) {
            return Err(ReadError::Behind);
        }
        self.read_applied(read)
    }

    /// Fails if the state on this node will never change again.
    pub(super) fn check_running(&self) -> Result<(), ReadError> {
        let shared = self.cluster.shared();
        let has_failed = shared.applied.borrow().halted.is_some() || shared.failed.borrow().is_some();
        if has_failed {
            return Err(ReadError::failed(shared));
        }
        if self.cluster.is_stopped() { Err(ReadError::ShuttingDown) } else { Ok(()) }
    }

    pub(crate) fn read_applied<R>(&self, read: impl FnOnce(&S) -> R) -> Result<R, ReadError> {
        let readers = &self.cluster.shared().readers;
        // The lock guards no data, so a panic under it does no harm.
        let _reading = readers.read().unwrap_or_else(PoisonError::into_inner);
        self.machine.read(read).map_err(|_| ReadError::failed(self.cluster.shared()))
    }
}

/// Asks the leader for the index that a linearizable read must wait for.
async fn read_index(shared: &Shared, by_lease: bool, deadline: Instant) -> Result<Index, io::Refused> {
    let index = shared.inbox.read(by_lease)?;
    // The core always answers before the deadline. The margin is for a core that hangs.
    until(deadline + MARGIN, index.wait()).await.unwrap_or(Err(io::Refused::NoLeader))
}

async fn wait_applied(shared: &Shared, index: Index, deadline: Instant) -> Result<(), ReadError> {
    if shared.applied.borrow().index >= index {
        return Ok(());
    }
    let mut applied = shared.applied.subscribe();
    let caught_up = applied.wait_for(|applied| applied.index >= index || applied.halted.is_some());
    let waited = tokio::select! {
        waited = until(deadline, caught_up) => waited,
        () = shared.wait_stopped() => return Err(ReadError::ShuttingDown),
    };
    match waited {
        Some(Ok(applied)) if applied.index >= index => Ok(()),
        Some(Ok(_)) => Err(ReadError::failed(shared)),
        Some(Err(_)) => Err(ReadError::ShuttingDown),
        None => Err(ReadError::Behind),
    }
}

const MARGIN: Duration = Duration::from_millis(500);
