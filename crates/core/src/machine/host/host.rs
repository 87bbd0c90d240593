//! The apply loop. The [`Host`] runs the state machines of one Raft group: it applies the committed log entries in
//! order, and each command at most once.
//!
//! Entries arrive in *runs*: consecutive entries of one term, kind and state machine. Each call of [`Host::step`]
//! applies one *slice*, which is a bounded amount of work, so that the thread stays responsive. For each entry, the
//! host first runs the deadlines (timers of state machines) that are due, and then applies the entry.
//!
//! The host never skips an entry, because replicas would then differ. It *waits* at a command whose machine is not
//! registered yet. It *halts* at an entry that it cannot decode or that causes a panic.
//!
//! `host/announcements.rs` applies the entries in which nodes announce the commands that they can read.
//! `host/snapshots.rs` writes, receives and restores snapshots, and `host/snapshot_schedule.rs` decides when a snapshot
//! is due. `host/sampling.rs` decides when the states are sampled for a comparison with the other nodes.
//! `host/catalog.rs` applies the commands of the catalog of databases, and of the machines that it lists.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use super::catalog::CatalogRun;
use super::outcome::{Applied, CommandStatus, Waiting};
use super::replicated::{BUILT_IN, Replicated};
use super::sampling::Sampling;
use super::slice::{Budget, Slice};
use super::snapshot::{EncodedState, StoredState};
use super::snapshot_schedule::{Rank, SnapshotSchedule};
use super::snapshots;
use crate::base::invariant::Broken;
use crate::base::mutants::mutant;
use crate::base::situations::{Situation, sometimes, sometimes_if};
use crate::base::sorted::VecMap;
use crate::log::format::LogFormat;
use crate::log::run::{Cursor, EntryRef};
use crate::log::snapshots::{Received, SnapshotStore};
use crate::log::storage::Baseline;
use crate::machine::builds::entry::SessionEntry;
use crate::machine::builds::readable::{MARK_CATALOG, MARK_RAISED, ReadableCommands};
use crate::machine::builds::usage::CommandUsage;
use crate::machine::disk::{Backlogs, RequiredCommands};
use crate::machine::encoding::codec::CODEC_HUMAN_READABLE;
use crate::machine::typed::fenced::{CODEC_FENCED, Fences};
use crate::machine::typed::state_machine::ApplyContext;
use crate::machine::typed::to_apply::{LastChange, Progress, ToApply};
use crate::machine::typed::typed::{Machine, MachineError, catch_panic};
use crate::{CommandId, Generation, Index, LogTime, MachineId, NodeId, Opening, Run, RunHeader, RunKind, SessionId};

pub struct Host {
    /// The id of this node.
    pub(super) owner: NodeId,
    /// The number of this process start.
    pub(super) generation: Generation,
    /// The last session of this process. Kept after the session is closed, so that its late commands get an answer.
    pub(super) own_session: Option<SessionId>,
    /// The machines of this process by name, each with the commands that it can read.
    pub(super) registered: VecMap<String, (Arc<dyn Machine>, ReadableCommands)>,
    /// The command queues of the on-disk state machines.
    pub(super) disks: Arc<Backlogs>,
    /// The registered machines that the catalog has taken over since the last step.
    pub(super) left_to_catalog: Vec<String>,
    /// Checks that the sender of a fenced command still has its lock or leadership. Without it, all such commands are
    /// refused.
    fences: Option<Box<dyn Fences>>,
    /// The sessions, the ids of the machines and the announcements, which are equal on all nodes.
    pub(super) replicated: Replicated,
    /// The kinds of commands that each machine has recently applied.
    pub(super) usage: VecMap<MachineId, CommandUsage>,
    /// When each node has joined, if this process has applied that entry.
    pub(super) join_times: VecMap<NodeId, LogTime>,
    /// The states in the snapshot that belong to machines which are not registered yet.
    pub(super) unregistered_states: VecMap<String, StoredState>,
    /// The last entry that the states in `unregistered_states` cover.
    pub(super) restored_at: Index,
    pub(super) snapshots: Arc<dyn SnapshotStore>,
    pub(super) snapshot_schedule: SnapshotSchedule,
    pub(super) sampling: Sampling,
    /// The last entry that a snapshot covers. 0 if that snapshot is damaged.
    pub(super) snapshot_at: Index,
    pub(super) snapshot_stage: snapshots::SnapshotStage,
    /// The commands that the machines on disk must have before a snapshot from another node can be used.
    pub(super) commands_to_fetch: RequiredCommands,
    /// The machines of the last snapshot that was received or restored, until the driver takes them.
    pub in_snapshot: Option<Vec<crate::machine::Versions>>,
    /// A snapshot from another node: its index, and the pieces that have arrived.
    pub(super) receiving: Option<(Index, Received)>,
    /// The node needs a snapshot to free its log, or to replace a damaged one.
    pub(super) is_snapshot_demanded: bool,
    /// The log position and the configuration at the last restore, snapshot or configuration change.
    pub(super) baseline: Baseline,
    /// The last run that was applied as a whole since then.
    pub(super) last_applied_run: Option<Run>,
    // The node limits this queue: it hands over no more runs while too many bytes are not applied yet.
    pub(super) queue: VecDeque<Run>,
    /// How far the first run of the queue is applied.
    pub(super) cursor: Cursor,
    /// The deadlines that are due before this entry have run. The entry itself may still wait for its machine.
    pub(super) deadlines_run_through: Index,
    /// The last entry that was queued.
    pub(super) queued_through: Index,
    /// The values of `waiting` and `has_disk_trouble` that the last step has reported.
    pub(super) waiting: Option<Waiting>,
    has_disk_trouble: bool,
    /// The reason why apply has halted. Only a restore clears it.
    pub(super) halted: Option<String>,
    /// Whether this build, or what the log says about builds, has changed since the last step.
    pub(super) readable_changed: bool,
    /// Whether `usage` has changed, or a machine has got its first command, since the last step.
    pub(super) usage_changed: bool,
    /// The state was restored since the last step.
    pub(super) is_restored: bool,
    /// Since the last step, the node has changed its id while it had a session. The outcomes of that session's commands
    /// are lost.
    has_lost_session: bool,
}

impl Host {
    /// Creates the host of the node `owner`. It reports outcomes only for the session of this node and `generation`. It
    /// writes a snapshot when the log has grown by `snapshot_after` bytes, or by the size of the last snapshot if that
    /// is more.
    pub fn new(owner: NodeId, generation: Generation, snapshots: Arc<dyn SnapshotStore>, snapshot_after: u64) -> Self {
        Host {
            owner,
            generation,
            own_session: None,
            registered: VecMap::new(),
            disks: Arc::default(),
            left_to_catalog: Vec::new(),
            fences: None,
            replicated: Replicated::default(),
            usage: VecMap::new(),
            join_times: VecMap::new(),
            unregistered_states: VecMap::new(),
            restored_at: Index(0),
            snapshots,
            snapshot_schedule: SnapshotSchedule::new(snapshot_after),
            sampling: Sampling::default(),
            snapshot_at: Index(0),
            snapshot_stage: snapshots::SnapshotStage::Idle,
            commands_to_fetch: RequiredCommands::new(),
            in_snapshot: None,
            receiving: None,
            is_snapshot_demanded: false,
            baseline: Baseline::default(),
            last_applied_run: None,
            queue: VecDeque::new(),
            cursor: Cursor::default(),
            deadlines_run_through: Index(0),
            queued_through: Index(0),
            waiting: None,
            has_disk_trouble: false,
            halted: None,
            readable_changed: false,
            usage_changed: false,
            is_restored: false,
            has_lost_session: false,
        }
    }

    /// Sets the new id of this node. From now on, the host reports outcomes for the session of this id.
    pub fn change_owner(&mut self, owner: NodeId, generation: Generation) {
        self.owner = owner;
        self.generation = generation;
        // The outcomes of the old session are not reported any more. The next step tells the node so.
        self.has_lost_session |= self.own_session.is_some();
        self.own_session = self.replicated.sessions.of(owner, generation);
        self.readable_changed = true;
    }

    /// Makes this host use backlogs that the driver has created. Call this before any other method.
    pub fn share_backlogs(&mut self, backlogs: Arc<Backlogs>) {
        self.disks = backlogs;
    }

    /// Lets this host apply fenced commands. The machines that are registered from now on announce that.
    pub fn judge_fences_by(&mut self, fences: Box<dyn Fences>) {
        self.fences = Some(fences);
    }

    /// Registers a machine under its name, and restores its state if a snapshot had one.
    ///
    /// After an error the machine is not registered. If its state could not be restored, apply halts too.
    pub fn register(&mut self, name: impl Into<String>, machine: Box<dyn Machine>) -> Result<(), MachineError> {
        let name = name.into();
        let backlog = machine.backlog();
        if self.is_left_to_catalog(&name, backlog.as_ref().is_some_and(|it| it.is_listable())) {
            return Ok(());
        }
        if self.registered.contains_key(&name) || self.replicated.catalog.has_name(&name) {
            return Err(MachineError::AlreadyRegistered(name));
        }
        if let Some(state) = self.unregistered_states.get(&name) {
            if let Err(error) = catch_panic(|| machine.restore(Some(state as &dyn EncodedState))) {
                self.halted = Some(format!("the state of {name:?} cannot be restored: {error}"));
                return Err(error);
            }
            // Tell subscribers that the events up to the snapshot are lost.
            machine.continue_after(self.restored_at);
            self.unregistered_states.remove(&name);
            // The state was left out of the samples so far. Plan one, so that it is compared with the other nodes.
            self.sampling.plan(self.log_time());
        }
        // Only a machine on disk has a backlog: the queue of commands for its own thread. `continue_after` tells it the
        // last command of the snapshot, which its files must include.
        if let Some(backlog) = backlog {
            self.disks.add(&name, backlog)?;
        }
        let last_on_disk =
            self.replicated.machines.values().find(|info| info.name == name).and_then(|it| it.last_on_disk);
        if let Some(Err(error)) = last_on_disk.map(|last| self.disks.continue_after(&name, last)) {
            self.halted = Some(format!("the state of {name:?} cannot be restored: {error}"));
            return Err(error);
        }
        // This asks the user's `Deserialize` for the variants of the command.
        let mut readable = match catch_panic(|| Ok(machine.readable())) {
            Ok(readable) => readable,
            Err(error) => {
                self.halted = Some(format!("the commands of {name:?} cannot be described: {error}"));
                return Err(error);
            }
        };
        readable.codecs.extend(self.fences.is_some().then_some(CODEC_FENCED));
        // The announcement of the built-in machine also says which format versions this build reads. These three codec
        // ids stand for the versions 6, 8 and 10.
        if name == BUILT_IN {
            readable.codecs.extend([MARK_RAISED, CODEC_HUMAN_READABLE, MARK_CATALOG]);
        }
        // Tell the machine the log's format version, which decides the encodings that it may write.
        machine.follow_era(self.replicated.era);
        self.registered.insert(name, (Arc::from(machine), readable));
        self.readable_changed = true;
        Ok(())
    }

    /// Queues committed runs, which must follow each other without a gap. Skips entries that were queued before.
    pub fn apply(&mut self, runs: Vec<Run>) {
        for run in runs {
            if run.first() > self.queued_through.next() {
                let reason = format!(
                    "entries are missing between {} and {}: restart the node, and report this as a bug",
                    self.queued_through,
                    run.first()
                );
                self.halted.get_or_insert(reason);
                return;
            }
            if run.last() > self.queued_through {
                self.queued_through = run.last();
                self.queue.push_back(run);
            }
        }
    }

    /// Applies the next slice. Returns `None` if there is no news for the node.
    pub fn step(&mut self, budget: Budget) -> Option<Applied> {
        let before = self.replicated.applied;
        let mut applied =
            Applied { has_lost_session: std::mem::take(&mut self.has_lost_session), ..Applied::default() };
        if let Some(session) = self.own_session
            && std::mem::take(&mut self.is_restored)
        {
            // The entries that the snapshot covers are not applied here, but the node waits for their outcomes.
            // A command without a known index, such as a refused one, is reported with the index `before`.
            match self.replicated.sessions.outcomes(session, before) {
                Some(outcomes) => (applied.session, applied.outcomes) = (Some(session), outcomes),
                None => applied.has_lost_session = true,
            }
        }
        let mut waiting = self.apply_queued(budget, &mut applied).err();
        if cfg!(debug_assertions)
            && let Err(broken) = self.check()
        {
            waiting = Some(self.halt(self.replicated.applied.next(), broken.to_string()));
        }
        applied.has_disk_trouble = self.disks.has_trouble();
        let is_as_before = self.waiting == waiting && self.has_disk_trouble == applied.has_disk_trouble;
        if self.replicated.applied == before && is_as_before && !self.readable_changed {
            return None;
        }
        if std::mem::take(&mut self.usage_changed) || self.readable_changed {
            applied.builds = Some(Box::new(self.builds()));
        }
        if std::mem::take(&mut self.readable_changed) {
            // This also fills `applied.machines` with the machines whose announcements are up to date.
            let unannounced = self.compare_announcements(&mut applied.machines);
            applied.unannounced = Some(unannounced);
            applied.left_to_catalog = std::mem::take(&mut self.left_to_catalog);
        }
        self.waiting.clone_from(&waiting);
        self.has_disk_trouble = applied.has_disk_trouble;
        applied.through = self.replicated.applied;
        applied.deadline = self.deadline();
        applied.format = self.replicated.format;
        applied.waiting = waiting;
        Some(applied)
    }

    /// Checks the invariants of the sessions. In a debug build, each step does that.
    pub fn check(&self) -> Result<(), Broken> {
        self.replicated.sessions.check()
    }

    pub fn applied(&self) -> Index {
        self.replicated.applied
    }

    /// The log time of the last run that was applied as a whole.
    pub(super) fn log_time(&self) -> LogTime {
        self.last_applied_run.as_ref().map_or(self.baseline.log_time, |run| run.header().log_time)
    }

    /// The earliest deadline of the machines.
    pub fn deadline(&self) -> Option<LogTime> {
        self.replicated.with_deadline().map(|(.., deadline)| deadline).min()
    }

    /// The fate of a command, as far as this replica has applied the log.
    pub fn command_status(&self, command: CommandId) -> CommandStatus {
        self.replicated.sessions.command_status(command)
    }

    /// Whether the node's own thread may apply the next runs: no run is queued, and every registered machine allows it.
    pub fn is_inline(&self) -> bool {
        self.queue.is_empty()
            && !self.registered.is_empty()
            && self.registered.values().all(|(machine, _)| machine.inline())
    }

    /// Applies queued entries until the budget is used up, or until a sample or a snapshot is due. Fails with the
    /// reason why the next entry cannot be applied.
    fn apply_queued(&mut self, budget: Budget, applied: &mut Applied) -> Result<(), Waiting> {
        if self.halted.is_none() {
            // An on-disk state machine that has failed permanently halts the whole host.
            self.halted = self.disks.failure();
        }
        if let Some(reason) = &self.halted {
            return Err(Waiting::Halted(reason.clone()));
        }
        let mut slice = Slice::new(budget);
        while let Some(run) = self.queue.front().cloned() {
            let mut rest = run.entries_from(self.cursor);
            while let Some(entry) = rest.next() {
                // A run may begin with entries that were applied before, or that a restored snapshot covers.
                if entry.index > self.replicated.applied {
                    let is_sample_due = self.sampling.is_due_before(run.header().log_time);
                    if !slice.has_room_for(entry.payload) || is_sample_due || self.waits_for_backlog(&run) {
                        return Ok(());
                    }
                    self.run_deadlines(run.header(), entry.index)?;
                    match run.kind() {
                        RunKind::Command => {
                            self.on_commands(&run, &entry, &mut slice, applied)?;
                            // The machine has applied several commands in one call, and the cursor has moved past them.
                            rest = run.entries_from(self.cursor);
                            continue;
                        }
                        RunKind::Session => self.on_session(&entry, applied)?,
                        RunKind::Machine => self.on_machine(run.header(), &entry)?,
                        RunKind::Noop => self.on_noop(&entry, applied),
                        RunKind::Configuration => {}
                    }
                    slice.add(entry.payload);
                    self.replicated.applied = entry.index;
                }
                self.cursor = rest.cursor();
            }
            self.queue.pop_front();
            self.cursor = Cursor::default();
            self.note_applied(run, applied)?;
            if self.is_snapshot_due() {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Whether the machine of this run is on disk, and too far behind. Its replica says when it has room again.
    fn waits_for_backlog(&self, run: &Run) -> bool {
        let backlog = if self.disks.is_empty() { None } else { self.disks.get(self.name_of(run.header().machine)) };
        let is_full = backlog.is_some_and(|backlog| backlog.is_full());
        sometimes_if(is_full, Situation::BacklogFull);
        is_full
    }

    /// Updates the configuration and the snapshot schedule after a whole run was applied.
    fn note_applied(&mut self, run: Run, applied: &mut Applied) -> Result<(), Waiting> {
        if run.kind() == RunKind::Configuration {
            let before = self.baseline.clone();
            // The baseline takes the new configuration from the run.
            self.baseline.advance(&run).map_err(|error| self.halt(run.last(), error.to_string()))?;
            self.record_join_times(&before, run.header().log_time);
            // Forget the nodes that were removed. Their commands can no longer be applied.
            let configuration = &self.baseline.configuration;
            self.replicated.keep_nodes(|node| configuration.contains(node) || mutant!(RemovedNodeRemembered));
            applied.closed = self.own_session.filter(|own| !self.replicated.sessions.is_open(*own));
            self.readable_changed = true;
        }
        // The closure gives this node's position among all nodes, sorted by id, so that the nodes write their snapshots
        // in turns. The `+ 1` is this node.
        self.snapshot_schedule.add(run.last(), run.count(), run.encoded_len() as u64, || {
            let others = self.baseline.configuration.nodes().iter().filter(|node| node.id != self.owner);
            let position = others.clone().filter(|node| node.id < self.owner).count() as u64;
            Rank { position, nodes: others.count() as u64 + 1 }
        });
        self.last_applied_run = Some(run);
        Ok(())
    }

    /// Calls `on_deadline` of each machine whose deadline is due before the entry `index`.
    fn run_deadlines(&mut self, header: &RunHeader, index: Index) -> Result<(), Waiting> {
        if self.deadlines_run_through >= index {
            return Ok(());
        }
        // Find all machines first. If one is not registered, no deadline may run, or the retry would run it twice.
        let due: Vec<_> = self
            .replicated
            .due_at(header.log_time)
            .map(|(id, info)| match self.registered.get(&info.name) {
                Some((machine, _)) => Ok((id, info.version, Arc::clone(machine))),
                None => Err(Waiting::Unregistered(info.name.clone())),
            })
            .collect::<Result<_, _>>()?;
        for (id, version, machine) in due {
            let cx = ApplyContext::without_command(&RunHeader { machine: id, ..*header }, index, version);
            let cx = ApplyContext { era: self.replicated.era, ..cx };
            let deadline = catch_panic(|| {
                // Ask again, because another version may have come into force since the deadline was recorded.
                if machine.deadline(&cx)?.is_some_and(|deadline| deadline <= cx.log_time()) {
                    sometimes(Situation::DeadlineCame);
                    machine.on_deadline(&cx)?;
                }
                machine.deadline(&cx)
            });
            let deadline = deadline.map_err(|error| self.halt_for(id, index, &error))?;
            if let Some(info) = self.replicated.machines.get_mut(&id) {
                info.note_change(version, deadline);
                self.sampling.on_change(id, &info.name, index, header.log_time);
            }
        }
        self.deadlines_run_through = index;
        Ok(())
    }

    /// Applies the commands of `run` from `first` on, until the slice is full or a deadline comes.
    fn on_commands(
        &mut self,
        run: &Run,
        first: &EntryRef<'_>,
        slice: &mut Slice,
        applied: &mut Applied,
    ) -> Result<(), Waiting> {
        if first.command.is_none() {
            return Err(self
                .halt(first.index, "it is a command that does not name its sender: report this as a bug".to_owned()));
        }
        let id = run.header().machine;
        // The builds of release 0.1.0 announced nothing, so its commands say nothing about later ones.
        let is_announced = self.replicated.format != LogFormat::Postcard;
        // The announcements of the catalog also count for the machines that it lists.
        let (mut of_catalog, announced) = CatalogRun::take(&mut self.replicated, id).unzip();
        let announced = announced.unwrap_or(id);
        let registered = self.replicated.machines.get(&announced).and_then(|info| self.registered.get(&info.name));
        let rest = run.entries_from(self.cursor);
        let own_version = registered.map(|(_, readable)| readable.version);
        let outcomes = &mut applied.outcomes;
        let fences = self.fences.as_deref();
        let mut commands = ToApply::new(
            rest,
            (&mut self.replicated, announced),
            slice,
            self.own_session,
            outcomes,
            own_version,
            fences,
        );
        // The error `None` means that the machine is not registered.
        let result = match (registered, &mut of_catalog) {
            (Some((_, own)), Some(run)) => run.apply(&mut commands, &self.disks, own.version).map_err(Some),
            (Some((machine, _)), None) => catch_panic(|| machine.apply_run(&mut commands)).map_err(Some),
            // Duplicates and refused commands need no machine.
            (None, _) => commands.apply_each(|_, _| Err(None)),
        };
        let admission = commands.admission();
        if is_announced {
            for &(codec, variant) in &admission.admitted {
                // The leader needs the kinds of commands to find downgraded nodes.
                let is_new_kind =
                    self.usage.get_or_default(announced).note(first.index, codec, admission.version(), variant);
                self.usage_changed |= is_new_kind;
            }
        }
        let has_engine_free = admission.has_engine_free;
        let Progress { applied: last, cursor, last_change } = commands.progress();
        self.replicated.applied = last;
        self.cursor = cursor;
        // A command whose effect does not depend on the version of SQLite or a similar library raises the format
        // version of the snapshots.
        self.replicated.has_engine_free |= has_engine_free;
        if let Some(run) = of_catalog {
            self.replicated.catalog = run.catalog;
        } else if let (Some(info), Some(LastChange { command, version, deadline })) =
            (self.replicated.machines.get_mut(&id), last_change)
        {
            // The first command of a machine makes it used, which changes the nodes that count as incompatible.
            self.usage_changed |= !info.is_used();
            // A snapshot holds the state of a machine in memory, but only the last command of a machine on disk.
            // The list of backlogs cannot tell which, because it may follow a later snapshot already.
            match self.registered.get(&info.name).and_then(|(machine, _)| machine.backlog()) {
                None => {
                    info.note_change(version, deadline);
                    self.sampling.on_change(id, &info.name, last, run.header().log_time);
                }
                Some(backlog) => {
                    info.last_on_disk = Some(command);
                    self.disks.on_queued(backlog);
                }
            }
        }
        // No deadline is due before an entry that has failed, because `apply_each` stops at a due deadline. So the
        // deadlines count as run for that entry, too.
        self.deadlines_run_through = if result.is_ok() { last } else { last.next() };
        match result {
            Ok(()) if last < first.index => {
                Err(self.halt(first.index, "its machine has ignored it: report this as a bug".to_owned()))
            }
            Ok(()) => Ok(()),
            // The failed command is the one after the last applied entry.
            Err(Some(error)) => Err(self.halt_for(id, last.next(), &error)),
            Err(None) => Err(Waiting::Unregistered(self.name_of(announced).to_owned())),
        }
    }

    /// The first entry of a leader states the length of its *tenure*: how long it may run leader tasks after its last
    /// contact with a majority. This records the longest tenure that may still be running, because a new leader must
    /// wait for its end.
    fn on_noop(&mut self, entry: &EntryRef<'_>, applied: &mut Applied) {
        let Some(Opening { tenure, is_handed_over }) = Opening::decode(entry.payload) else { return };
        // After an orderly leadership transfer, the tasks of the earlier leader have ended.
        let before = if is_handed_over { Duration::ZERO } else { self.replicated.tenure };
        applied.opened = Some((entry.index, before));
        self.replicated.tenure = before.max(tenure);
    }

    /// Applies an entry that opens or closes the session of a process.
    fn on_session(&mut self, entry: &EntryRef<'_>, applied: &mut Applied) -> Result<(), Waiting> {
        match SessionEntry::decode(entry.payload) {
            Ok(SessionEntry::Open { node, generation }) if self.is_configured(node) => {
                // The base keeps the ids unique, although a disaster recovery reuses log indices.
                let id = SessionId(self.replicated.era.base + entry.index.0);
                let opened = self.replicated.sessions.open(id, node, generation);
                if opened.is_some() && (node, generation) == (self.owner, self.generation) {
                    self.own_session = opened;
                    applied.session = opened;
                }
            }
            // The node was removed from the cluster; see `is_configured`.
            Ok(SessionEntry::Open { .. }) => {}
            Ok(SessionEntry::Close { session }) => self.replicated.sessions.close(session),
            Err(error) => return Err(self.halt(entry.index, error.to_string())),
        }
        Ok(())
    }

    /// Whether entries about `node` count. A node may have sent such an entry just before it was removed. The entry
    /// must not bring the node back, because its build would then block commands forever.
    pub(super) fn is_configured(&self, node: NodeId) -> bool {
        let configuration = &self.baseline.configuration;
        configuration.is_empty() || configuration.contains(node)
    }

    pub(super) fn name_of(&self, machine: MachineId) -> &str {
        match self.replicated.machines.get(&machine) {
            Some(info) => &info.name,
            None => self.replicated.catalog.get(machine).map_or("", |listed| &listed.name),
        }
    }

    fn halt_for(&mut self, machine: MachineId, index: Index, error: &MachineError) -> Waiting {
        self.halt(index, format!("machine {:?}: {error}", self.name_of(machine)))
    }

    pub(super) fn halt(&mut self, index: Index, reason: String) -> Waiting {
        let reason = format!("entry {index} cannot be applied: {reason}");
        Waiting::Halted(self.halted.insert(reason).clone())
    }
}
