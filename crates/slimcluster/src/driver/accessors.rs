//! The ways in which the layers above the driver reach [`Shared`], whose fields are private.
//!
//! Only the driver publishes. So a channel is offered as its present value or as a receiver, and never as its sender.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, MutexGuard, PoisonError, RwLock};

use slimcluster_core::MachineId;
use slimcluster_core::machine::disk::{Backlog, Listing};
use slimcluster_core::raft::ReadMark;
use tokio::sync::watch::{Receiver, Ref};

use super::DiskRunner;
use super::group::Disks;
use super::inbox::Inbox;
use super::known_format::KnownFormat;
use super::late_attach::LateAttach;
use super::memory_watch::MemoryState;
use super::shared::{AppliedState, Attached, Note, Shared, View};
use super::stop::Stop;
use super::timings::Timings;
use crate::settings::Settings;

/// The parts that have an interface of their own.
impl Shared {
    #[inline]
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    #[inline]
    pub fn inbox(&self) -> &Inbox {
        &self.inbox
    }

    pub fn stop(&self) -> &Stop {
        &self.stop
    }

    pub fn disks(&self) -> &Disks {
        &self.disks
    }

    pub fn memory(&self) -> &MemoryState {
        &self.memory
    }

    #[inline]
    pub fn late_attach(&self) -> &LateAttach {
        &self.late_attach
    }

    pub fn commits(&self) -> &Timings {
        &self.commits
    }

    pub fn syncs(&self) -> &Timings {
        &self.syncs
    }

    #[inline]
    pub fn readers(&self) -> &RwLock<()> {
        &self.readers
    }

    #[cfg(feature = "http")]
    pub fn forwarded_streams(&self) -> &super::ForwardedStreams {
        &self.forwarded_streams
    }
}

/// The values that the driver has published. A `Ref` blocks the driver, so drop it at once.
impl Shared {
    pub fn view(&self) -> Arc<View> {
        self.view.load()
    }

    pub fn format(&self) -> Arc<KnownFormat> {
        self.format.load()
    }

    pub fn applied(&self) -> Ref<'_, AppliedState> {
        self.applied.borrow()
    }

    pub fn machines(&self) -> Ref<'_, BTreeMap<String, MachineId>> {
        self.machines.borrow()
    }

    pub fn failure(&self) -> Option<Arc<str>> {
        self.failed.borrow().clone()
    }

    pub fn is_drained(&self) -> bool {
        *self.drained.borrow()
    }

    pub fn was_ready(&self) -> bool {
        self.was_ready.load(Relaxed)
    }

    pub fn may_read_locally(&self) -> bool {
        self.was_ready() || self.has_read_latest.load(Relaxed)
    }

    pub fn on_read_latest(&self) {
        // A store in each read would make the threads contend for the cache line.
        if !self.may_read_locally() {
            self.disks.backlogs().on_caught_up();
            self.has_read_latest.store(true, Relaxed);
        }
    }

    /// Whether the log has registered this machine of this process. A machine on disk has a backlog.
    pub fn knows_machine(&self, name: &str, backlog: Option<&Backlog>) -> bool {
        let is_listed = backlog.is_some_and(|it| matches!(it.listing(), Listing::Listed(_) | Listing::Removed));
        is_listed || self.machines().contains_key(name)
    }

    /// A removed machine has deleted its files, so its name is free.
    pub(super) fn on_machine_removed(&self, runner: &Arc<DiskRunner>) {
        self.disks.forget(runner);
        let mut attached = self.attached();
        if attached.get(&*runner.name).is_some_and(|known| Arc::ptr_eq(&known.wakers, &runner.wakers)) {
            attached.remove(&*runner.name);
        }
        drop(attached);
        self.disks.backlogs().on_ended(&runner.name, &runner.backlog);
    }

    pub fn commit_index(&self) -> u64 {
        self.commit_index.load(Relaxed)
    }

    pub fn read_marks(&self) -> [ReadMark; 2] {
        *self.read_marks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn notes(&self) -> MutexGuard<'_, VecDeque<Note>> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn watch_changes(&self) -> Receiver<u64> {
        self.changes.subscribe()
    }

    pub fn watch_applied(&self) -> Receiver<AppliedState> {
        self.applied.subscribe()
    }

    pub fn watch_machines(&self) -> Receiver<BTreeMap<String, MachineId>> {
        self.machines.subscribe()
    }

    pub fn watch_failure(&self) -> Receiver<Option<Arc<str>>> {
        self.failed.subscribe()
    }

    pub fn watch_drained(&self) -> Receiver<bool> {
        self.drained.subscribe()
    }
}

/// The two things that the application changes.
impl Shared {
    pub fn attached(&self) -> MutexGuard<'_, BTreeMap<String, Attached>> {
        self.attached.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn set_drained(&self) {
        self.drained.send_replace(true);
    }
}
