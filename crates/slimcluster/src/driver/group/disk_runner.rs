//! Runs one on-disk state machine, such as an SQLite database, on the threads of a pool.
//!
//! The apply thread only appends the machine's committed commands to a queue, the `Backlog`. The runner steps the
//! [`Replica`], which applies them in batches. After each step, it publishes the replies, and how far the state can be
//! read. So a slow command delays only its own machine.
//!
//! If the files are missing or damaged, the replica needs an *image*: a copy of the whole state from another node.
//! `disk/transfer.rs` fetches it. A `Bookmark` names the last command that a state includes.

use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use slimcluster_core::LogId;
use slimcluster_core::machine::disk::{Backlog, Bookmark, Listing, Replica, Trouble};
use slimcluster_wal::MachineFiles;
use tokio::sync::watch;

use super::disk_answers::DiskAnswers;
use super::disks::DiskHealth;
use super::pool::{Job, Next, Ticket};
use super::returned_folder::FolderWatch;
use super::wakers::Wakers;
use crate::driver::Shared;
use crate::{Problem, ProblemKind, Receiving, log};

/// A step that delays commands for this long is reported as the health problem `slow_apply`.
const SLOW_STEP: Duration = Duration::from_secs(5);

pub(crate) struct DiskRunner {
    pub name: Arc<str>,
    pub files: MachineFiles,
    pub backlog: Arc<Backlog>,
    /// Passes the replies to their callers.
    pub answers: DiskAnswers,
    pub availability: watch::Sender<Availability>,
    /// Wakes the callers that wait for the state or for its events.
    pub wakers: Arc<Wakers>,
    /// Counts the image requests of peers that this node could not serve. A machine has one image at a time, so a
    /// backup that is reading it gives up if this count grows.
    pub unserved_requests: Arc<AtomicU64>,
    pub is_stopping: Arc<AtomicBool>,
    /// A task fetches an image from a peer.
    pub is_fetching: AtomicBool,
    /// See the method of the same name. It is set once.
    local_read_floor: OnceLock<LogId>,
    health: Mutex<DiskHealth>,
    ticket: AssertUnwindSafe<Ticket<DiskRunner>>,
    /// `None` before the start, and after the end. The pool runs one turn at a time, so no thread waits for this lock.
    work: Mutex<Option<Box<Work>>>,
}

/// The part of a machine that talks to the other nodes.
pub(crate) trait Exchange: Send {
    /// Called after each upkeep, with the bookmark of the state.
    fn on_upkeep(&mut self, runner: &Arc<DiskRunner>, bookmark: Bookmark);
    fn fetch_image(&mut self, runner: &Arc<DiskRunner>);
}

struct Work {
    replica: Replica,
    exchange: Box<dyn Exchange>,
    shared: Arc<Shared>,
    /// The bookmark at which the machine last ran out of work. A different one shows that it has applied a batch.
    last_batch: Option<Bookmark>,
    folder_watch: Option<FolderWatch>,
}

/// Whether the state can be read and written now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Availability {
    /// The last command that reads see. `None` while the state must not be read.
    pub readable: Option<Bookmark>,
    /// The state has all commands up to here.
    pub through: LogId,
    /// Why the machine applies no commands: its disk is full, its state is unusable, it has failed, or is removed.
    pub trouble: Option<Trouble>,
    /// Whether the machine takes no more steps. It may still be closing the files.
    pub has_ended: bool,
}

impl Job for DiskRunner {
    fn run(self: &Arc<Self>) -> Next {
        let mut held = self.work.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(work) = held.as_deref_mut() else { return Next::End };
        let has_failed = matches!(work.replica.trouble(), Some(Trouble::Failed(_)));
        if !self.is_stopping.load(Ordering::Relaxed) && !has_failed && !work.replica.has_ended() {
            return self.step(work);
        }
        let is_removed = work.replica.has_ended();
        let trouble = if is_removed { Some(self.removal()) } else { self.availability.borrow().trouble.clone() };
        self.publish(Availability { trouble, has_ended: true, ..Availability::default() });
        self.answers.close();
        let shared = Arc::clone(&work.shared);
        // This closes the files, and unlocks the folder.
        *held = None;
        if is_removed {
            shared.on_machine_removed(self);
        }
        Next::End
    }
}

impl DiskRunner {
    /// Returns `None` if the backlog has a replica already. The machine runs from [`DiskRunner::start`] on.
    pub fn new(shared: &Shared, name: &str, files: MachineFiles, listable: Option<Arc<Backlog>>) -> Option<Arc<Self>> {
        let ticket = shared.disks.pool_for(name, listable.is_some()).reserve();
        let by_backlog = ticket.clone();
        let wake = Box::new(move || by_backlog.wake());
        let backlog = match listable {
            Some(backlog) => backlog.set_wake(wake).then_some(backlog)?,
            None => Arc::new(Backlog::new(slimcluster_core::machine::disk::BACKLOG_BYTES_MAX, wake)),
        };
        let wakers = Arc::<Wakers>::default();
        let by_caller = AssertUnwindSafe(ticket.clone());
        wakers.batching.hurry.get_or_init(|| Box::new(move || by_caller.hurry()));
        Some(Arc::new(DiskRunner {
            name: name.into(),
            files,
            backlog,
            answers: Default::default(),
            availability: Default::default(),
            wakers,
            unserved_requests: Arc::default(),
            is_stopping: Arc::default(),
            is_fetching: false.into(),
            local_read_floor: OnceLock::new(),
            health: Mutex::default(),
            ticket: AssertUnwindSafe(ticket),
            work: Mutex::default(),
        }))
    }

    pub fn start(
        self: &Arc<Self>,
        shared: &Arc<Shared>,
        replica: Replica,
        exchange: Box<dyn Exchange>,
    ) -> io::Result<()> {
        let work = Work { replica, exchange, shared: Arc::clone(shared), last_batch: None, folder_watch: None };
        *self.work.lock().unwrap_or_else(PoisonError::into_inner) = Some(Box::new(work));
        self.ticket.start(Arc::clone(self))?;
        shared.disks.add(Arc::clone(self));
        Ok(())
    }

    fn step(self: &Arc<Self>, work: &mut Work) -> Next {
        let Work { replica, exchange, shared, last_batch, folder_watch } = work;
        let clock = shared.clock();
        // Fix the floor before the next step. If it were fixed later, it could include a slow command, and local
        // reads would wait for that command.
        self.local_read_floor(shared);
        let mut health = self.health();
        health.busy_since = Some(Instant::now());
        if health.replica_difference.is_some() {
            // The peers forget a difference unless they keep hearing of it.
            replica.keep_busy(clock.now());
        }
        drop(health);
        let step = replica.step(clock.now());
        self.health().busy_since = None;
        if let Some(Trouble::Unusable(_)) = replica.trouble() {
            let has_returned = folder_watch.get_or_insert_default().has_returned(clock.now(), self.files.folder());
            self.health().has_folder_returned = has_returned;
        } else if folder_watch.take().is_some() {
            self.health().has_folder_returned = false;
        }
        let Some(step) = step else {
            self.fetch_image_if_needed(&mut **exchange);
            let applied = replica.readable();
            // There is no more work. Pause once after each batch, so that the next batch is larger.
            if std::mem::replace(last_batch, applied) != applied
                && let Some(end) = self.wakers.batching.pause()
            {
                return Next::AfterPause(end);
            }
            return Next::At(Instant::now() + replica.poll_timeout().since(clock.now()));
        };
        // A shutdown interrupts the running batch with an error, which is not worth reporting.
        let trouble = replica.trouble().filter(|_| !self.is_stopping.load(Ordering::Relaxed)).cloned();
        self.log_damage(shared, trouble.as_ref());
        let needs_report = trouble.is_some() || self.backlog.has_overflowed();
        let (readable, through) = (replica.readable(), replica.readable_through().unwrap_or_default());
        // A caller must find its command in a local read, so the availability comes before the answers.
        self.publish(Availability { readable, through, trouble, has_ended: false });
        self.answers.deliver(step.answers, readable.unwrap_or_default().index());
        if needs_report {
            shared.disks.look_at(self);
        }
        if let (true, Some(bookmark)) = (step.was_upkeep, readable) {
            exchange.on_upkeep(self, bookmark);
        }
        self.fetch_image_if_needed(&mut **exchange);
        // The apply thread (the *host* of all machines) may wait for this step, as for room in the backlog.
        if step.concerns_host {
            shared.disks.wake_host();
        }
        Next::Again
    }

    /// The command that the state must include before a local read is allowed. It covers everything that this node may
    /// have shown before its restart, so that local reads never go back in time. Returns `None` until the node has
    /// caught up with the cluster.
    pub fn local_read_floor(&self, shared: &Shared) -> Option<LogId> {
        // The node has been ready once since its start, and the log has registered this machine.
        let has_caught_up = || shared.was_ready() && shared.knows_machine(&self.name, Some(&self.backlog));
        let known = self
            .local_read_floor
            .get()
            .or_else(|| has_caught_up().then(|| self.local_read_floor.get_or_init(|| self.backlog.awaited())));
        known.copied()
    }

    pub fn is_removed(&self) -> bool {
        self.backlog.listing() == Listing::Removed
    }

    pub fn reason_of_removal(&self) -> String {
        format!("{:?} was removed", self.name)
    }

    fn removal(&self) -> Trouble {
        Trouble::Failed(self.reason_of_removal())
    }

    pub fn wake(&self) {
        self.ticket.wake();
    }

    /// Logs new damage at once, because the repair may finish before anybody looks at the status.
    fn log_damage(&self, shared: &Shared, trouble: Option<&Trouble>) {
        if let Some(Trouble::Unusable(reason)) =
            trouble.filter(|new| self.availability.borrow().trouble.as_ref() != Some(new))
        {
            // A starting node finds no files of a database that its snapshot has and a later entry removes. If the
            // files stay missing, the health reports them.
            let backlogs = shared.disks.backlogs();
            if self.backlog.is_listable() && backlogs.is_catalog_in_force() && !self.files.has_label() {
                return;
            }
            let text = format!("the state of {:?} is not usable, so this node fetches it again: {reason}", self.name);
            log!(WARN, node = shared.settings.node_name, "{text}");
            // Show it in the list of recent events on the dashboard, too.
            shared.note(text, None);
        }
    }

    fn fetch_image_if_needed(self: &Arc<Self>, exchange: &mut dyn Exchange) {
        // `wanted` names the command that an image must include, if this node needs one.
        if self.backlog.wanted().is_some() && !self.is_fetching.swap(true, Ordering::SeqCst) {
            exchange.fetch_image(self);
        }
    }

    fn publish(&self, new: Availability) {
        if self.availability.send_if_modified(|availability| std::mem::replace(availability, new) != *availability) {
            self.wakers.wake_all();
        }
    }

    /// Changes the health, and makes sure that the status looks at it.
    pub fn change_health(self: &Arc<Self>, shared: &Shared, change: impl FnOnce(&mut DiskHealth)) {
        let mut health = self.health();
        change(&mut health);
        let has_news = health.has_news();
        drop(health);
        if has_news {
            shared.disks.look_at(self);
        }
    }

    fn health(&self) -> MutexGuard<'_, DiskHealth> {
        self.health.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The problems of this machine, and the progress of its transfer.
    pub(super) fn report(&self) -> (Vec<Problem>, Option<Receiving>) {
        let name = &self.name;
        let health = self.health();
        let transfer_obstacle = health.transfer_obstacle.as_deref();
        let text = match (&self.availability.borrow().trouble, transfer_obstacle) {
            (Some(Trouble::Full(reason)), _) => Some(format!("{name:?} cannot write its state: {reason}")),
            (Some(Trouble::Unusable(reason)), _) => {
                let transfer = transfer_obstacle.unwrap_or("This node fetches it from another one");
                Some(format!("the state of {name:?} is not usable: {reason}. {transfer}"))
            }
            (_, Some(transfer_obstacle)) => {
                Some(format!("this node needs a newer state of {name:?}. {transfer_obstacle}"))
            }
            _ => None,
        };
        let problem =
            text.map(|text| Problem::new(ProblemKind::StateOnDisk, text)).or_else(|| self.slow_apply_problem(&health));
        // A copy from a peer that is under way repairs the state, too.
        let restart = (health.has_folder_returned && health.receiving.is_none()).then(|| {
            Problem::new(
                ProblemKind::NeedsRestart,
                format!("the folder of {name:?} is back, and only a restart opens it"),
            )
        });
        (
            restart
                .iter()
                .chain(&problem)
                .chain(&health.replica_difference)
                .chain(&health.machine_problems)
                .cloned()
                .collect(),
            health.receiving,
        )
    }

    /// Reports a step that blocks waiting commands, unless the machine has reported the cause itself, with a better
    /// remedy.
    fn slow_apply_problem(&self, health: &DiskHealth) -> Option<Problem> {
        let is_slow = health.busy_since.is_some_and(|since| since.elapsed() >= SLOW_STEP);
        if !is_slow {
            let text = || format!("{:?} is more than 64 MiB of commands behind", self.name);
            return self.backlog.has_overflowed().then(|| Problem::new(ProblemKind::SlowApply, text()));
        }
        let applied = self.availability.borrow().readable?.index();
        let is_explained = health.machine_problems.iter().any(|problem| problem.kind.stops_writes());
        let text = format!("{:?} has applied none of its waiting commands for seconds", self.name);
        // Commands wait only if the backlog has a later one than the state.
        (applied < self.backlog.last().index && !is_explained).then(|| Problem::new(ProblemKind::SlowApply, text))
    }

    pub(super) fn stop(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
        self.ticket.hurry();
    }
}
