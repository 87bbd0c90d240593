//! The host's part in snapshots: it writes its own, receives those of the leader, and restores the state machines from
//! either kind.
//!
//! A snapshot of this node takes four calls: [`Host::begin_snapshot`], [`NewSnapshot::write`], its
//! [check](crate::machine::Loadability::check_snapshot), and [`Host::end_snapshot`]. The two in the middle may run on
//! another thread.
//!
//! A state machine on disk keeps its state in its own files, and a snapshot holds only the id of its last command. So a
//! snapshot counts only when those files durably include that command. Otherwise the log could be compacted, and the
//! commands in between lost. [`Host::poll_disks`] ends that wait.
//!
//! A *baseline* describes the log at the last entry of a snapshot: its position, its hash and the configuration.

use std::io;
use std::sync::Arc;

use bytes::Bytes;

use super::host::Host;
use super::outcome::Unblocked;
use super::replicated::{MachineInfo, Replicated};
use super::snapshot::{Contents, EncodedState, NewSnapshot, Source, Written, unwritable};
use crate::base::mutants::mutant;
use crate::base::situations::{Situation, sometimes};
use crate::base::sorted::VecMap;
use crate::log::format::LogFormat;
use crate::log::run::Cursor;
use crate::log::snapshots::{PieceReader, Received};
use crate::log::storage::Baseline;
use crate::machine::builds::builds::FOUNDERS_JOIN_TIME;
use crate::machine::disk::SnapshotOrigin;
use crate::machine::host::snapshot;
use crate::machine::typed::typed::MachineError;
use crate::machine::typed::typed::catch_panic;
use crate::{Index, MachineId, Run};

/// The entry with the first configuration of the cluster.
const FOUNDING: Index = Index(1);

/// How far the host is with a snapshot of its own state.
pub(super) enum SnapshotStage {
    Idle,
    Writing,
    /// A machine on disk has not synced the commands that the snapshot covers.
    AwaitingSync(Written),
}

impl Host {
    /// Lets the log between two snapshots grow to four times the size of the state, up to `bytes_max`.
    pub fn space_snapshots_up_to(&mut self, bytes_max: u64) {
        self.snapshot_schedule.bytes_max = bytes_max;
    }

    /// Whether [`Host::begin_snapshot`] returns a snapshot.
    pub fn is_snapshot_due(&self) -> bool {
        let is_due = self.is_snapshot_demanded || self.snapshot_schedule.is_due() && self.is_build_in_force();
        let applied = self.replicated.applied;
        let last = self.last_applied_run.as_ref().map_or(self.baseline.last.index, Run::last);
        // The state must be that at the end of a whole run, before any deadline of the next entry has run.
        let is_between_entries = last == applied && self.deadlines_run_through <= applied;
        let is_idle = matches!(self.snapshot_stage, SnapshotStage::Idle);
        is_due && is_between_entries && applied > self.snapshot_at && is_idle && self.halted.is_none()
    }

    /// Whether all nodes run at least this build's version of each state machine. Until then, no regular snapshot is
    /// due: an operator may still roll back to the old build, which could not read a state of this one.
    fn is_build_in_force(&self) -> bool {
        let versions = |info: &MachineInfo| Some((info.version, self.registered.get(&info.name)?.1.version));
        self.replicated.machines.values().filter_map(versions).all(|(in_force, own)| own <= in_force)
    }

    /// Makes a snapshot due, even if the old build could then not read the state any more. `damaged` is a snapshot that
    /// cannot be read.
    pub fn demand_snapshot(&mut self, damaged: Option<Index>) {
        self.is_snapshot_demanded = true;
        if damaged == Some(self.snapshot_at) {
            // A snapshot is due only beyond `snapshot_at`. The reset lets a new one be written at the same index.
            self.snapshot_at = Index(0);
        }
    }

    /// Returns a snapshot to write, if one is due. No other snapshot becomes due before [`Host::end_snapshot`].
    pub fn begin_snapshot(&mut self) -> Option<NewSnapshot> {
        if !self.is_snapshot_due() {
            return None;
        }
        self.snapshot_schedule.restart();
        // The next sample tries the states again that were too large for it.
        self.sampling.forget_sizes();
        self.is_snapshot_demanded = false;
        self.snapshot_stage = SnapshotStage::Writing;
        let (sources, is_frozen) = match self.freeze() {
            Ok((sources, is_frozen)) => (Ok(sources), is_frozen),
            Err(error) => (Err(error), false),
        };
        // A backup that waits gets copies of the machines on disk from this same moment.
        self.disks.on_snapshot_begun();
        let baseline = self.baseline.clone();
        let replicated = self.replicated.clone();
        Some(NewSnapshot { baseline, replicated, sources, store: Arc::clone(&self.snapshots), is_frozen })
    }

    /// Returns the source of each state for a snapshot. If every machine offers a cheap immutable copy, the sources are
    /// those copies, and the flag is true. Apply can then continue while the snapshot is written.
    fn freeze(&mut self) -> Result<(VecMap<MachineId, Source>, bool), MachineError> {
        // The baseline is updated only when it is needed. Move it to the last applied entry.
        if let Some(run) = self.last_applied_run.take() {
            self.baseline.advance(&run).map_err(|error| unwritable(io::Error::other(error)))?;
        }
        let sources = self.sources();
        let copy = |(id, source): (&MachineId, &Source)| {
            let copy = match source {
                Source::Machine(machine) => {
                    let copy = catch_panic(|| machine.frozen())?;
                    copy.map(|copy| Source::Machine(if mutant!(StateNotFrozen) { Arc::clone(machine) } else { copy }))
                }
                Source::Snapshot(stored) => Some(Source::Snapshot(stored.clone())),
            };
            Ok(copy.map(|copy| (*id, copy)))
        };
        // `None` if any machine offers no copy.
        let copies: Option<_> = sources.iter().map(copy).collect::<Result<_, _>>()?;
        let is_frozen = copies.is_some();
        Ok((copies.unwrap_or(sources), is_frozen))
    }

    /// Takes note of a snapshot that was written. Returns its baseline, or why it could not be written. Returns `None`
    /// if the storage has given it up for a newer one from another node, or if [`Host::poll_disks`] ends it later.
    pub fn end_snapshot(&mut self, mut written: Written) -> Option<Result<Baseline, String>> {
        if written.bytes.is_ok() {
            self.disks.begin_sync(&mut written.needs, self.snapshot_at);
        }
        self.end_if_synced(written)
    }

    fn end_if_synced(&mut self, mut written: Written) -> Option<Result<Baseline, String>> {
        if written.bytes.is_ok() && !self.disks.have_synced(SnapshotOrigin::Own, &mut written.needs) {
            sometimes(Situation::SnapshotAwaitedSync);
            self.snapshot_stage = SnapshotStage::AwaitingSync(written);
            return None;
        }
        let Written { baseline, bytes, .. } = written;
        self.snapshot_stage = SnapshotStage::Idle;
        let index = baseline.last.index;
        match bytes {
            Ok(bytes) => {
                if index > self.snapshot_at {
                    // `usage` lists the kinds of commands in the log. The log is kept back to the previous snapshot, so
                    // only the commands up to that one are forgotten.
                    for usage in self.usage.values_mut() {
                        self.usage_changed |= usage.forget_through(self.snapshot_at);
                    }
                    self.snapshot_at = index;
                    self.snapshot_schedule.state_bytes = bytes;
                }
                // A log of release 0.1.0 has commands in the Postcard encoding, up to the entry that converts it. They
                // must leave the log, so demand snapshots until one covers that entry.
                self.is_snapshot_demanded =
                    matches!(self.replicated.format, LogFormat::Converted { at } if self.snapshot_at < at);
                Some(Ok(baseline))
            }
            // The write has failed because a newer snapshot from another node has replaced it. That is no error.
            Err(_) if self.receiving.as_ref().is_some_and(|(newer, _)| *newer > index) => None,
            Err(error) => Some(Err(format!("the snapshot at {index} is given up: {error}"))),
        }
    }

    /// Tells the node of a snapshot that no longer waits for the machines on disk. Call this until it returns
    /// `None` whenever a step of a replica concerns the host.
    pub fn poll_disks(&mut self) -> Option<Unblocked> {
        if let Some((index, received)) = self.receiving.as_mut().filter(|(_, received)| received.awaits_disk)
            && self.disks.have_synced(SnapshotOrigin::Leader, &mut self.commands_to_fetch)
        {
            received.awaits_disk = false;
            return Some(Unblocked::Received(*index, *received));
        }
        let written = match std::mem::replace(&mut self.snapshot_stage, SnapshotStage::Idle) {
            SnapshotStage::AwaitingSync(written) => written,
            stage => {
                self.snapshot_stage = stage;
                return None;
            }
        };
        // The storage may have given it up for a newer one from another node.
        let newer = self.receiving.as_ref().map_or(Index(0), |(index, _)| *index).max(self.snapshot_at);
        if newer > written.baseline.last.index {
            return None;
        }
        // This returns to `AwaitingSync` if a machine has still not synced.
        self.end_if_synced(written).map(Unblocked::Taken)
    }

    /// Stores the next piece of a snapshot from another node. Returns how much of the snapshot is here now. After an
    /// interruption, a call without a piece finds this out.
    pub fn receive(&mut self, index: Index, piece: Option<(u64, Bytes)>) -> Result<Received, String> {
        if index <= self.replicated.applied {
            // From here on, this host may write a snapshot of its own at the same index.
            return Err(format!("the snapshot at {index} is no longer needed"));
        }
        // Continue the transfer of the same snapshot. But if a complete snapshot is offered again, the storage has lost
        // it, so ask the storage what it still has.
        let begun =
            self.receiving.take().filter(|(at, begun)| *at == index && (!begun.is_complete || begun.awaits_disk));
        let mut received = match begun {
            Some((_, received)) => received,
            None => Received::of(&*self.snapshots, index).map_err(|error| error.to_string())?,
        };
        // Only the next piece in order is stored. The result tells the sender which one that is.
        if let Some((number, bytes)) = piece.filter(|(number, _)| *number == received.pieces) {
            // Each piece begins with the hash of the piece before it.
            if received.is_next(&bytes) {
                self.snapshots.write(index, number, &bytes).map_err(|error| error.to_string())?;
                received.add(&bytes);
            } else {
                // The sender has written this snapshot again, or another node sends it now.
                received = Received::default();
            }
        }
        if received.is_complete {
            let snapshot = self.snapshots.open_unfinished(index).map_err(|error| error.to_string())?;
            // The application may learn only here which machines it must attach.
            let contents = snapshot::read(PieceReader::new(Arc::clone(&snapshot)), index);
            self.commands_to_fetch = snapshot::last_commands_on_disk(snapshot).map_err(|error| error.to_string())?;
            if let Ok(Contents { replicated, .. }) = contents {
                self.in_snapshot = Some(replicated.versions());
                self.follow_catalog(&replicated).map_err(|error| error.to_string())?;
            }
            // This makes each machine on disk fetch a peer's state, if it lacks its command.
            self.disks.begin_fetch(&mut self.commands_to_fetch)?;
            received.awaits_disk = !self.commands_to_fetch.is_empty();
        }
        self.receiving = Some((index, received));
        Ok(received)
    }

    /// Writes the replicated state. Replicas that have applied the same log write equal bytes.
    pub fn write_snapshot(&self, out: &mut dyn io::Write) -> Result<(), MachineError> {
        if let Some(reason) = &self.halted {
            // A machine that panicked may be half changed. No other node may get such a state.
            return Err(MachineError::Panicked(reason.clone()));
        }
        snapshot::write(out, &self.replicated, &self.sources()).map(drop)
    }

    /// Where the state of each machine is now. Machines without a command have no state.
    pub(super) fn sources(&self) -> VecMap<MachineId, Source> {
        let source = |(id, info): (&MachineId, &MachineInfo)| {
            let source = match (self.unregistered_states.get(&info.name), self.registered.get(&info.name)) {
                (Some(stored), _) => Source::Snapshot(stored.clone()),
                (None, Some((machine, _))) if info.has_state => Source::Machine(Arc::clone(machine)),
                _ => return None,
            };
            Some((*id, source))
        };
        self.replicated.machines.iter().filter_map(source).collect()
    }

    /// Begins after `baseline`, with the state from its snapshot. At the founding of the cluster, there is no snapshot,
    /// and all states are empty.
    ///
    /// If the snapshot cannot be read, or a machine refuses its part, apply halts.
    pub fn restore(&mut self, baseline: Baseline) -> Result<(), MachineError> {
        self.halted = None;
        let result = self.restore_states(&baseline);
        if let Err(error) = &result {
            let index = baseline.last.index;
            self.halted = Some(format!("the snapshot at log entry {index} cannot be restored: {error}"));
        }
        let applied = baseline.last.index;
        self.baseline = baseline;
        self.last_applied_run = None;
        // The snapshot may have another format version, which decides the encodings that the machines may write.
        self.pass_era_to_machines();
        // All states have changed, so a new sample must be compared with the other nodes.
        self.sampling.on_all_changed(applied, self.log_time());
        // The driver tells the application which machines the snapshot has.
        self.in_snapshot = Some(self.replicated.versions());
        self.snapshot_at = applied;
        self.snapshot_schedule.restart();
        self.waiting = None;
        self.deadlines_run_through = applied;
        self.readable_changed = true;
        self.is_restored = true;
        while self.queue.front().is_some_and(|run| run.last() <= applied) {
            self.queue.pop_front();
        }
        self.cursor = Cursor::default();
        self.queued_through = self.queue.back().map_or(applied, Run::last);
        result
    }

    fn restore_states(&mut self, baseline: &Baseline) -> Result<(), MachineError> {
        self.unregistered_states.clear();
        self.usage.clear();
        self.join_times.clear();
        let applied = baseline.last.index;
        if applied <= FOUNDING {
            self.replicated = Replicated { applied, ..Replicated::default() };
            self.join_times = baseline.configuration.nodes().iter().map(|node| (node.id, FOUNDERS_JOIN_TIME)).collect();
            return Ok(());
        }
        let snapshot = self.snapshots.open(applied).map_err(|error| snapshot::unreadable(io::Error::other(error)))?;
        let Contents { replicated, mut states, bytes } = snapshot::read(PieceReader::new(snapshot), applied)?;
        self.follow_catalog(&replicated)?;
        for (_, listed) in replicated.catalog.iter() {
            if let (Some(last), Some(backlog)) = (listed.last_command, self.disks.get(&listed.name)) {
                backlog.continue_after(last);
            }
        }
        self.replicated = replicated;
        self.forget_listed_registrations();
        self.snapshot_schedule.state_bytes = bytes;
        self.restored_at = applied;
        // Keep the old id if the snapshot lacks the session. The next step then reports that session as lost.
        self.own_session = self.replicated.sessions.of(self.owner, self.generation).or(self.own_session);
        for (id, info) in self.replicated.machines.iter() {
            let state = states.remove(id);
            match (self.registered.get(&info.name), state) {
                (Some((machine, _)), state) => {
                    // Tell a machine on disk the last command of the snapshot, which its files must include.
                    info.last_on_disk.map(|last| self.disks.continue_after(&info.name, last)).transpose()?;
                    catch_panic(|| machine.restore(state.as_ref().map(|state| state as &dyn EncodedState)))?;
                    // This comes second: a reader in between must not get the old state with the new position of the
                    // event buffer.
                    if state.is_some() {
                        machine.continue_after(applied);
                    }
                }
                (None, Some(state)) => {
                    // The application has not registered this machine yet. `register` restores it later.
                    self.unregistered_states.insert(info.name.clone(), state);
                }
                (None, None) => {}
            }
        }
        Ok(())
    }
}
