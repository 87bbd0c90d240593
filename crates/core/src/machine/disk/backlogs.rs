//! The backlogs of all on-disk state machines of a node, which the host (the apply loop) and the driver share.
//!
//! A commit looks only at the backlogs that have commands. The host creates the backlog of a *listed* machine itself
//! (see `catalog.rs`), so it never waits for the driver, which adds the replica later.
//!
//! # Removal
//!
//! A removal *retires* the backlog: its replica deletes the files, and ends. A later machine of that name has a backlog
//! of its own, whose replica begins after that. So an old handle never reaches the new state.
//!
//! There is one exception. A starting node replays old removals, and the program may have attached that name already.
//! It then means the present machine. So until the node has caught up, a removal only empties a *claimed* backlog.
//!
//! Lock order: this list, and then one backlog.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use super::backlog::{Backlog, Listing, SnapshotOrigin, Totals};
use super::transfer::{ImageWish, PieceRequest, PieceResponse};
use crate::log::storage::StorageReader;
use crate::machine::MachineError;
use crate::machine::catalog::Listed;
use crate::machine::host::replicated::Replicated;
use crate::{Index, LogId, MachineId};

/// The size of the commands that the backlog of a machine keeps in memory.
pub const BACKLOG_BYTES_MAX: usize = 64 << 20;

/// The last command of each machine on disk, as a snapshot has it.
pub(in crate::machine) type RequiredCommands = Vec<(String, LogId)>;

pub struct Backlogs {
    state: Mutex<State>,
    totals: Arc<Totals>,
    bytes_max: usize,
    has_caught_up: AtomicBool,
    is_catalog_in_force: AtomicBool,
    on_change: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

#[derive(Default)]
struct State {
    by_name: BTreeMap<Arc<str>, Arc<Backlog>>,
    /// The latest removed backlog of each name, until its replica has ended.
    retiring: BTreeMap<Arc<str>, Arc<Backlog>>,
    /// The backlogs that may have commands.
    busy: Vec<Arc<Backlog>>,
    durable: Index,
    arrivals: Vec<(Arc<str>, Arc<Backlog>)>,
    orphans: Option<Orphans>,
    /// The backlogs match the catalog after this entry. A snapshot from the leader may be ahead of the host.
    catalog_through: Index,
    /// The last removal that the backlogs have followed.
    last_removal: LogId,
}

/// Describes the files that removed machines may have left: after a crash, or while this node was away.
#[derive(Debug)]
pub struct Orphans {
    /// The last removal in the snapshot. The snapshot has each machine with an earlier command, unless it is removed.
    pub before: LogId,
    /// The ordinary machines of the snapshot.
    ordinary: BTreeSet<String>,
}

impl Default for Backlogs {
    fn default() -> Self {
        Backlogs::new(BACKLOG_BYTES_MAX)
    }
}

/// The calls of the driver.
impl Backlogs {
    /// `bytes_max` is the limit of each backlog that this list creates.
    pub fn new(bytes_max: usize) -> Self {
        Backlogs {
            state: Mutex::default(),
            totals: Arc::default(),
            bytes_max,
            has_caught_up: false.into(),
            is_catalog_in_force: false.into(),
            on_change: OnceLock::new(),
        }
    }

    /// `on_change` is called when the catalog has come into force or has changed. It must not block.
    pub fn watch(&self, on_change: Box<dyn Fn() + Send + Sync>) {
        self.on_change.get_or_init(|| on_change);
    }

    /// With a log, a full backlog leaves its commands there, instead of holding up the other machines.
    pub fn set_log(&self, log: Option<Arc<dyn StorageReader>>) {
        *self.totals.log.lock().unwrap_or_else(PoisonError::into_inner) = log;
    }

    /// The log of this node holds the committed entries up to `index` durably.
    pub fn on_durable(&self, index: Index) {
        let mut state = self.lock();
        state.durable = state.durable.max(index);
        state.busy.retain(|backlog| {
            backlog.on_durable(index);
            let mut backlog = backlog.lock();
            backlog.is_busy = backlog.bytes > 0;
            backlog.is_busy
        });
    }

    /// The node has applied every entry that was committed before its start.
    pub fn on_caught_up(&self) {
        if !self.has_caught_up() {
            self.has_caught_up.store(true, Ordering::SeqCst);
        }
    }

    pub fn has_caught_up(&self) -> bool {
        self.has_caught_up.load(Ordering::SeqCst)
    }

    pub fn is_catalog_in_force(&self) -> bool {
        self.is_catalog_in_force.load(Ordering::SeqCst)
    }

    /// The backlog for a machine that the program attaches by its name, and that the catalog may list. Returns `None`
    /// if another kind of machine has the name.
    pub fn claim(&self, name: &str) -> Option<Arc<Backlog>> {
        let mut state = self.lock();
        let backlog = state.by_name.get(name).cloned().unwrap_or_else(|| self.create(&mut state, &name.into()));
        backlog.lock().is_claimed = true;
        backlog.is_listable().then_some(backlog)
    }

    /// The backlog for an ordinary machine of the catalog's kind that the log has, and the program has not named.
    /// Returns `None` if it has one already, or if the catalog brings the machines by now.
    pub fn add_stored(&self, name: &str) -> Option<Arc<Backlog>> {
        let mut state = self.lock();
        // A snapshot that the host has yet to restore may have removed the machine.
        let has_catalog = self.is_catalog_in_force() || state.catalog_through > Index(0);
        let is_needed = !has_catalog && !state.by_name.contains_key(name);
        is_needed.then(|| self.create(&mut state, &name.into()))
    }

    /// Takes the backlogs that the catalog has brought. Each needs a replica, also a removed one, which must delete its
    /// files. The program may have claimed some of them meanwhile.
    pub fn take_arrivals(&self) -> Vec<(Arc<str>, Arc<Backlog>)> {
        std::mem::take(&mut self.lock().arrivals)
    }

    /// After a snapshot, this asks for a search of the disk. Pass each find to [`Backlogs::on_orphan`].
    pub fn take_orphan_search(&self) -> Option<Orphans> {
        self.lock().orphans.take()
    }

    /// Whether the files with this name may be those of a removed machine.
    pub fn may_be_orphan(&self, orphans: &Orphans, name: &str) -> bool {
        !orphans.ordinary.contains(name) && self.get(name).is_none_or(|it| it.listing() == Listing::Unlisted)
    }

    /// The files with this name have a command before `orphans.before`.
    pub fn on_orphan(&self, orphans: &Orphans, name: &str) {
        let mut state = self.lock();
        match state.by_name.get(name) {
            _ if orphans.ordinary.contains(name) => {}
            Some(claimed) if claimed.listing() == Listing::Unlisted => claimed.empty(orphans.before, Listing::Unlisted),
            Some(_) => {}
            None => {
                let name = name.into();
                let backlog = self.create(&mut state, &name);
                state.arrivals.push((Arc::clone(&name), backlog));
                self.remove(&mut state, &name, orphans.before);
            }
        }
        self.notify();
    }

    /// The replica of a removed machine has ended, so that of its successor may begin.
    pub fn on_ended(&self, name: &str, backlog: &Arc<Backlog>) {
        let mut state = self.lock();
        if state.retiring.get(name).is_some_and(|latest| Arc::ptr_eq(latest, backlog)) {
            state.retiring.remove(name);
        }
        let successor = backlog.lock().successor.take();
        if let Some(successor) = successor {
            successor.change(|successor| successor.awaits_predecessor = false);
        }
    }

    pub fn get(&self, name: &str) -> Option<Arc<Backlog>> {
        self.lock().by_name.get(name).cloned()
    }

    /// The answer to a peer that asks for the image of a machine which this node has removed.
    pub fn answer_if_removed(&self, name: &str, request: &PieceRequest) -> Option<PieceResponse> {
        let state = self.lock();
        // A node that is behind the request may lack the machine only because it has not met its creation.
        let is_past_request = state.last_removal.index.0 > request.index.max(request.created);
        let has_machine = state.by_name.get(name).is_some_and(|backlog| {
            let known = backlog.lock();
            let is_only_claimed = known.listing == Listing::Unlisted && known.last == LogId::default();
            known.created.index.0 == request.created && !is_only_claimed
        });
        (is_past_request && !has_machine).then(|| PieceResponse { is_removed: true, ..PieceResponse::default() })
    }

    /// The names and the backlogs of all machines that are not removed.
    pub fn all(&self) -> Vec<(Arc<str>, Arc<Backlog>)> {
        self.lock().by_name.iter().map(|(name, backlog)| (Arc::clone(name), Arc::clone(backlog))).collect()
    }

    /// The first command that a replica has not applied yet.
    pub fn first_unapplied(&self) -> Option<Index> {
        self.lock().busy.iter().filter_map(|backlog| backlog.first_unapplied()).min()
    }

    /// Like [`Backlog::cut_at_next_snapshot`], which also covers all machines.
    #[must_use = "the request ends when this value is dropped"]
    pub fn cut_at_next_snapshot(&self) -> Arc<ImageWish> {
        self.totals.request_backup()
    }

    /// Creates a backlog that the catalog does not list yet.
    fn create(&self, state: &mut State, name: &Arc<str>) -> Arc<Backlog> {
        let backlog = Arc::new(Backlog::listable(self.bytes_max, Arc::clone(&self.totals)));
        if let Some(predecessor) = state.retiring.get(name) {
            backlog.lock().awaits_predecessor = true;
            predecessor.lock().successor = Some(Arc::clone(&backlog));
        }
        state.by_name.insert(Arc::clone(name), Arc::clone(&backlog));
        self.totals.machines.store(state.by_name.len(), Ordering::Relaxed);
        backlog
    }

    fn notify(&self) {
        if let Some(on_change) = self.on_change.get() {
            on_change();
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The host follows the catalog.
impl Backlogs {
    pub(in crate::machine) fn on_catalog_in_force(&self) {
        if !self.is_catalog_in_force.swap(true, Ordering::SeqCst) {
            self.notify();
        }
    }

    pub(in crate::machine) fn on_created(&self, id: MachineId, listed: &Listed) -> Result<(), MachineError> {
        let mut state = self.lock();
        if listed.created.index > state.catalog_through {
            self.list(&mut state, id, listed)?;
            self.notify();
        }
        Ok(())
    }

    pub(in crate::machine) fn on_adopted(&self, id: MachineId, listed: &Listed, at: Index) -> Result<(), MachineError> {
        let mut state = self.lock();
        if at > state.catalog_through {
            self.list(&mut state, id, listed)?;
        } else if state.by_name.get(&listed.name).is_some_and(|it| !matches!(it.listing(), Listing::Listed(_))) {
            // The snapshot lacks the machine, which has got commands from the log since.
            let at = state.last_removal;
            self.remove(&mut state, &listed.name, at);
        }
        // The host has waited at each command of an unregistered machine, so the last one is that of its snapshot.
        if let (Some(backlog), Some(last)) = (state.by_name.get(&listed.name), listed.last_command)
            && backlog.last() == LogId::default()
        {
            backlog.continue_after(last);
        }
        self.notify();
        Ok(())
    }

    pub(in crate::machine) fn on_removed(&self, name: &Arc<str>, at: LogId) {
        let mut state = self.lock();
        if at.index > state.catalog_through {
            state.last_removal = at;
            self.remove(&mut state, name, at);
            self.notify();
        }
    }

    /// Notes the id of an ordinary machine, by which [`Backlogs::follow_snapshot`] notices its removal.
    pub(in crate::machine) fn note_id(&self, name: &str, id: MachineId) {
        if let Some(backlog) = self.get(name) {
            let mut state = backlog.lock();
            if state.listing == Listing::Unlisted && state.begins_after == LogId::default() {
                state.listing = Listing::Ordinary(id);
            }
        }
    }

    /// Makes the backlogs match the catalog of a snapshot.
    pub(in crate::machine) fn follow_snapshot(&self, snapshot: &Replicated) -> Result<(), MachineError> {
        let mut state = self.lock();
        // The host calls this at the arrival and again at the restore. In between, it may have met a removed machine.
        if snapshot.applied < state.catalog_through {
            return Ok(());
        }
        state.catalog_through = snapshot.applied;
        let last_removal = snapshot.catalog.last_removal;
        state.last_removal = last_removal;
        let is_gone = |backlog: &Backlog| match backlog.listing() {
            Listing::Ordinary(id) | Listing::Listed(id) => {
                snapshot.catalog.get(id).is_none() && !snapshot.machines.contains_key(&id)
            }
            Listing::Never | Listing::Unlisted | Listing::Removed => false,
        };
        let gone: Vec<_> = state.by_name.iter().filter(|(_, it)| is_gone(it)).map(|(name, _)| name).cloned().collect();
        for name in gone {
            // The files of a later machine with this name must stay.
            self.remove(&mut state, &name, snapshot.catalog.created_at(&name).unwrap_or(last_removal));
        }
        for (id, listed) in snapshot.catalog.iter() {
            self.list(&mut state, id, listed)?;
        }
        let ordinary = snapshot.machines.values().map(|info| info.name.clone()).collect();
        state.orphans = (last_removal != LogId::default()).then_some(Orphans { before: last_removal, ordinary });
        self.notify();
        Ok(())
    }

    fn list(&self, state: &mut State, id: MachineId, listed: &Listed) -> Result<Arc<Backlog>, MachineError> {
        let backlog = match state.by_name.get(&listed.name) {
            Some(known) if known.listing() == Listing::Listed(id) => return Ok(Arc::clone(known)),
            Some(known) if known.is_listable() => Arc::clone(known),
            Some(_) => return Err(MachineError::AlreadyRegistered(listed.name.to_string())),
            None => {
                let backlog = self.create(state, &listed.name);
                state.arrivals.push((Arc::clone(&listed.name), Arc::clone(&backlog)));
                backlog
            }
        };
        backlog.change(|state| {
            state.listing = Listing::Listed(id);
            state.created = listed.created;
            state.salt = listed.salt;
            state.begins_after = state.begins_after.max(listed.created);
        });
        Ok(backlog)
    }

    fn remove(&self, state: &mut State, name: &Arc<str>, at: LogId) {
        let Some(backlog) = state.by_name.get(name).cloned() else { return };
        if backlog.lock().is_claimed && !self.has_caught_up() {
            return backlog.empty(at, Listing::Unlisted);
        }
        backlog.empty(at, Listing::Removed);
        state.by_name.remove(name);
        state.retiring.insert(Arc::clone(name), backlog);
        self.totals.machines.store(state.by_name.len(), Ordering::Relaxed);
    }
}

/// The questions of the host about commands and snapshots.
impl Backlogs {
    /// Adds the backlog of a registered machine, unless it came from [`Backlogs::claim`].
    pub(in crate::machine) fn add(&self, name: &str, backlog: Arc<Backlog>) -> Result<(), MachineError> {
        let mut state = self.lock();
        if backlog.is_listable() {
            return Ok(());
        }
        if state.by_name.get(name).is_some_and(|known| known.is_listable()) {
            return Err(MachineError::AlreadyRegistered(name.to_owned()));
        }
        backlog.share(&self.totals);
        state.by_name.insert(name.into(), backlog);
        self.totals.machines.store(state.by_name.len(), Ordering::Relaxed);
        Ok(())
    }

    pub(in crate::machine) fn is_empty(&self) -> bool {
        self.totals.machines.load(Ordering::Relaxed) == 0
    }

    /// The host has added commands to this backlog.
    pub(in crate::machine) fn on_queued(&self, backlog: Arc<Backlog>) {
        let mut state = self.lock();
        if !std::mem::replace(&mut backlog.lock().is_busy, true) {
            // An idle backlog has not heard how far the log is durable.
            backlog.on_durable(state.durable);
            state.busy.push(backlog);
        }
    }

    /// Whether some replica cannot apply commands because of an error, such as a full disk.
    pub(in crate::machine) fn has_trouble(&self) -> bool {
        self.totals.troubled.load(Ordering::Acquire) > 0
    }

    /// The reason why some replica has stopped for the rest of this process.
    pub(in crate::machine) fn failure(&self) -> Option<String> {
        if !self.totals.has_failure.load(Ordering::Acquire) {
            return None;
        }
        let state = self.lock();
        let mut all = state.by_name.iter().chain(&state.retiring);
        all.find_map(|(name, backlog)| Some(format!("machine {name:?}: {}", backlog.lock().failure.as_ref()?)))
    }

    /// The host continues after a snapshot in which `last` is the last command of this registered machine.
    pub(in crate::machine) fn continue_after(&self, name: &str, last: LogId) -> Result<(), MachineError> {
        self.get(name).ok_or(MachineError::OtherKind { is_on_disk: false })?.continue_after(last);
        Ok(())
    }

    /// The host begins a snapshot. A backup needs images (full copies) of the same moment, so a pending request of a
    /// backup is fixed to the last commands now.
    pub(in crate::machine) fn on_snapshot_begun(&self) {
        let Some(request) = self.totals.take_backup_request() else { return };
        for backlog in self.lock().by_name.values() {
            backlog.change(|state| {
                // The replica pauses at this command to export the image, which is kept while the backup waits.
                state.export_at = Some(state.last);
                state.reserved_at = state.last;
                state.reserved_by = Arc::downgrade(&request);
            });
        }
    }

    /// Asks the machines to sync the commands of a snapshot of this node, and leaves in `needs` those that have not.
    /// `covered` is the end of the previous snapshot, up to which the listed machines need not be asked again.
    pub(in crate::machine) fn begin_sync(&self, needs: &mut RequiredCommands, covered: Index) {
        needs.retain(|(name, last)| {
            // A machine that is not registered has had no command since the previous snapshot.
            let Some(backlog) = self.get(name) else { return false };
            let is_covered = backlog.is_listable() && last.index <= covered;
            !is_covered && !backlog.has_synced(SnapshotOrigin::Own, *last)
        });
    }

    /// Asks the machines to sync or to fetch the commands of a snapshot from the leader, and leaves in `needs` those
    /// that have not.
    pub(in crate::machine) fn begin_fetch(&self, needs: &mut RequiredCommands) -> Result<(), String> {
        let mut missing = None;
        needs.retain(|(name, last)| match self.get(name) {
            Some(backlog) if backlog.is_listable() && *last <= backlog.lock().last_in_snapshot => false,
            Some(backlog) => !backlog.has_synced(SnapshotOrigin::Leader, *last),
            None => {
                missing.get_or_insert_with(|| name.clone());
                true
            }
        });
        missing.map_or(Ok(()), |name| {
            Err(format!("it needs the state machine {name:?} on disk: attach it, or deploy a build that does"))
        })
    }

    /// Whether all machines have done what `begin_sync` or `begin_fetch` has asked for. It drops the needs that are
    /// met, so that all calls together look at each machine about once.
    pub(in crate::machine) fn have_synced(&self, origin: SnapshotOrigin, needs: &mut RequiredCommands) -> bool {
        while needs.pop_if(|(name, last)| self.get(name).is_none_or(|it| it.has_synced(origin, *last))).is_some() {}
        needs.is_empty()
    }
}
