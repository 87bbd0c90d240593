//! The thread of one state machine on disk. It runs the [`Replica`], and publishes the results of each step.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use slimcluster_core::LogId;
use slimcluster_core::machine::disk::{Backlog, Bookmark, Replica, Trouble};
use tokio::sync::{Notify, watch};

use super::disk_answers::DiskAnswers;
use super::disks::DiskHealth;
use super::wakers::Wakers;
use crate::driver::shared::Shared;
use crate::driver::threads::ends_within;
use crate::log;
use crate::status::{Problem, ProblemKind, Receiving};

/// The host waits for a machine that is this far behind, and so do all other machines of the node.
const BACKLOG_BYTES_MAX: usize = 64 << 20;
/// A database may compile a large command recursively. An overflow would end every node.
/// Only the used part of a stack takes memory.
const STACK_BYTES: usize = 256 << 20;
/// A step that holds up commands for this long is a problem.
const SLOW_STEP: Duration = Duration::from_secs(5);
const END_WAIT_MAX: Duration = Duration::from_secs(1);
/// A machine that has finished its commands gets this time more to put its files in order.
const CLOSE_WAIT_MAX: Duration = Duration::from_secs(4);

pub(crate) struct DiskThread {
    pub backlog: Arc<Backlog>,
    pub answers: DiskAnswers,
    pub availability: watch::Sender<Availability>,
    pub wakers: Arc<Wakers>,
    /// Says that the replica needs an image of a peer.
    pub needs_image: Notify,
    /// Counts the requests of peers that have got no image.
    pub unserved: Arc<AtomicU64>,
    pub is_stopping: Arc<AtomicBool>,
    name: String,
    shown_before: OnceLock<LogId>,
    health: Mutex<DiskHealth>,
    wake: SyncSender<()>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Availability {
    /// `None` while the state must not be read.
    pub readable: Option<Bookmark>,
    pub trouble: Option<Trouble>,
    pub has_ended: bool,
}

impl DiskThread {
    pub fn start(
        shared: &Arc<Shared>,
        name: &str,
        replica: impl FnOnce(&DiskThread) -> Replica,
    ) -> io::Result<Arc<Self>> {
        // One waiting signal is enough, because the thread then looks at everything.
        let (wake, woken) = mpsc::sync_channel(1);
        let by_backlog = wake.clone();
        let backlog =
            Arc::new(Backlog::new(BACKLOG_BYTES_MAX, Box::new(move || by_backlog.try_send(()).unwrap_or(()))));
        let disk = Arc::new(DiskThread {
            unserved: Arc::default(),
            backlog,
            answers: Default::default(),
            availability: Default::default(),
            wakers: Default::default(),
            needs_image: Default::default(),
            is_stopping: Default::default(),
            name: name.to_owned(),
            shown_before: Default::default(),
            health: Default::default(),
            wake,
            thread: Default::default(),
        });
        let replica = replica(&disk);
        let on_thread = Arc::clone(&disk);
        let shared = Arc::clone(shared);
        let builder = std::thread::Builder::new().name(format!("disk-{name}")).stack_size(STACK_BYTES);
        let thread = builder.spawn(move || on_thread.run(replica, &woken, &shared))?;
        *disk.thread.lock().unwrap_or_else(PoisonError::into_inner) = Some(thread);
        Ok(disk)
    }

    fn run(&self, mut replica: Replica, woken: &Receiver<()>, shared: &Shared) {
        let clock = shared.pulse.clock;
        let mut last_batch = None;
        while !self.is_stopping.load(Ordering::Relaxed) && !matches!(replica.trouble(), Some(Trouble::Failed(_))) {
            // This must be noted before a slow command, or else local reads would wait for that one.
            self.shown_before(shared);
            self.health().busy_since = Some(Instant::now());
            let step = replica.step(clock.now());
            self.health().busy_since = None;
            let Some(step) = step else {
                self.look_for_need();
                let applied = replica.readable();
                if std::mem::replace(&mut last_batch, applied) != applied {
                    self.wakers.batching.pause();
                }
                let _ = woken.recv_timeout(replica.poll_timeout().since(clock.now()));
                continue;
            };
            // A batch that the stop has interrupted is no trouble.
            let trouble = replica.trouble().filter(|_| !self.is_stopping.load(Ordering::Relaxed)).cloned();
            self.narrate(shared, trouble.as_ref());
            // A caller must find its command in a local read, so the availability comes before the answers.
            self.publish(Availability { readable: replica.readable(), trouble, has_ended: false });
            self.answers.deliver(step.answers, replica.readable().unwrap_or_default().index());
            self.look_for_need();
            if step.concerns_host {
                shared.disks.wake_host();
            }
        }
        let trouble = self.availability.borrow().trouble.clone();
        self.publish(Availability { readable: None, trouble, has_ended: true });
        self.answers.close();
    }

    /// A state with this command has everything that an earlier process of this node may have shown. Returns `None`
    /// until the host has caught up.
    pub fn shown_before(&self, shared: &Shared) -> Option<LogId> {
        let has_caught_up =
            || shared.was_ready.load(Ordering::Relaxed) && shared.machines.borrow().contains_key(&self.name);
        let known = self
            .shown_before
            .get()
            .or_else(|| has_caught_up().then(|| self.shown_before.get_or_init(|| self.backlog.last())));
        known.copied()
    }

    /// A repair may be over before anybody looks at the status, so damage is logged at once.
    fn narrate(&self, shared: &Shared, trouble: Option<&Trouble>) {
        if let Some(Trouble::Unusable(reason)) =
            trouble.filter(|new| self.availability.borrow().trouble.as_ref() != Some(new))
        {
            let text = format!("the state of {:?} is not usable, so this node fetches it again: {reason}", self.name);
            log!(WARN, node = shared.settings.node_name, "{text}");
            shared.note(text, None);
        }
    }

    fn look_for_need(&self) {
        if self.backlog.wanted().is_some() {
            self.needs_image.notify_one();
        }
    }

    fn publish(&self, new: Availability) {
        if self.availability.send_if_modified(|availability| std::mem::replace(availability, new) != *availability) {
            self.wakers.wake_all();
        }
    }

    pub fn health(&self) -> MutexGuard<'_, DiskHealth> {
        self.health.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The problems of this machine, and the progress of its transfer.
    pub(super) fn report(&self) -> (Vec<Problem>, Option<Receiving>) {
        let name = &self.name;
        let health = self.health();
        let hindrance = health.hindrance.as_deref();
        let text = match (&self.availability.borrow().trouble, hindrance) {
            (Some(Trouble::Full(reason)), _) => Some(format!("{name:?} cannot write its state: {reason}")),
            (Some(Trouble::Unusable(reason)), _) => {
                let transfer = hindrance.unwrap_or("This node fetches it from another one");
                Some(format!("the state of {name:?} is not usable: {reason}. {transfer}"))
            }
            (_, Some(hindrance)) => Some(format!("this node needs a newer state of {name:?}. {hindrance}")),
            _ => None,
        };
        let problem = text.map(|text| Problem::new(ProblemKind::StateOnDisk, text)).or_else(|| self.slowness(&health));
        (problem.iter().chain(&health.difference).chain(&health.reported).cloned().collect(), health.receiving)
    }

    /// A machine may report the cause itself, with a better remedy.
    fn slowness(&self, health: &DiskHealth) -> Option<Problem> {
        health.busy_since.filter(|since| since.elapsed() >= SLOW_STEP)?;
        let applied = self.availability.borrow().readable?.index();
        let is_explained = health.reported.iter().any(|problem| problem.kind.stops_writes());
        let text = format!("{:?} has applied none of its waiting commands for seconds", self.name);
        (applied < self.backlog.last().index && !is_explained).then(|| Problem::new(ProblemKind::SlowApply, text))
    }

    pub(super) fn stop(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
        // The send fails if a signal waits already, or the thread has ended.
        let _ = self.wake.try_send(());
    }

    /// A machine that does not return in time is left running. It keeps its folder locked until it ends.
    pub(super) fn join(&self) {
        let thread = self.thread.lock().unwrap_or_else(PoisonError::into_inner).take();
        let is_closing = || self.availability.borrow().has_ended;
        let ends = |thread| ends_within(END_WAIT_MAX, &thread) || is_closing() && ends_within(CLOSE_WAIT_MAX, &thread);
        if !thread.is_none_or(ends) {
            log!(WARN, "a state machine on disk still works; its thread is left to itself");
        }
    }
}
