//! The apply loop of one on-disk state machine. It runs off the event loop, and takes its commands from the
//! [`Backlog`].
//!
//! Each [`Replica::step`] does one piece of work, the first of these that is due:
//!
//! 0. Delete the files of a removed machine.
//! 1. Give up a state in which a reader has found damage.
//! 2. Import an *image* (a full copy of the state) that has arrived from a peer.
//! 3. Wait for an image, if the state is missing or damaged.
//! 4. Open the state, and check that it includes the last command of the snapshot.
//! 5. Sync the state, if a snapshot waits for that.
//! 6. Run the machine's periodic maintenance.
//! 7. Export an image for a peer or a backup.
//! 8. Apply a batch of commands that are durable in this node's log.
//!
//! An error becomes a [`Trouble`], which says how the replica continues.
//!
//! A *bookmark* is the last applied command of the state, with a digest of all changes. The *host* is the node's main
//! apply loop, which fills the backlog.

use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use super::backlog::{Backlog, Listing, QueuedCommand};
use super::batch::RawBatch;
use super::bookmark::Bookmark;
use super::comparison;
use super::machine::{DiskError, DiskMachine, UnknownFiles};
use super::transfer::ExportedImage;
use crate::base::mutants::mutant;
use crate::base::situations::{Situation, sometimes, sometimes_if};
use crate::log::storage::Reply;
use crate::machine::Journal;
use crate::machine::typed::typed::catch_panic;
use crate::{GroupId, Index, Instant, LogId};

/// The pause between two calls of [`DiskMachine::upkeep`], and after a full disk.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The idle listable machines of a node share one upkeep in this time, so that thousands of them cost little.
const IDLE_UPKEEP_SPACING: Duration = Duration::from_millis(40);

/// A machine is idle after this many upkeeps without a command. A database begins its checkpoint after five.
const BUSY_UPKEEPS: u8 = 8;
/// A full disk is reported for at least this long. Some steps succeed on a full disk, and the node must not seem fit to
/// lead after each of them.
const COUNTS_AS_FULL_FOR: Duration = Duration::from_secs(5);
/// A larger batch saves no time, and holds back the replies to its first commands.
const BATCH_COMMANDS_MAX: usize = 1_024;
const BATCH_BYTES_MAX: usize = 4 << 20;

pub struct Replica {
    machine: Box<dyn DiskMachine>,
    backlog: Arc<Backlog>,
    /// The buffer of the machine's latest events, which subscribers read.
    journal: Arc<RwLock<Journal>>,
    is_open: bool,
    /// The last command that the state includes.
    bookmark: Bookmark,
    /// Readers may have seen this command, so the state must not go back before it.
    visible_through: LogId,
    /// The next commands. They have left the backlog, but still count for its size.
    taken: Vec<QueuedCommand>,
    trouble: Option<Trouble>,
    counts_as_full_until: Instant,
    /// The value that the backlog's `has_trouble` was last set to.
    has_reported_trouble: bool,
    next_poll: Instant,
    /// The last step was an upkeep. The pause begins at its end, so that a long upkeep leaves time for commands.
    was_upkeep: bool,
    /// The id of the last exported image. It starts at a random number.
    last_image_id: u64,
    /// The files are known not to be those of a machine that was removed before this entry.
    begins_after: LogId,
    /// The last removal that this replica has carried out.
    removed: LogId,
    /// The host knows that a later entry removes the machine.
    is_removed_ahead: bool,
    has_ended: bool,
    /// The last command of an imported image of a listed machine, until the host has passed that command on. A peer
    /// that replays its log may have sent the files of a later machine with this name, and no reader may see those.
    unproven_image: Option<LogId>,
    /// The upkeeps until the machine counts as idle.
    busy_upkeeps: u8,
}

/// Why a replica applies no commands.
#[doc(alias = "error")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Trouble {
    /// It tries again each second. The state can be read.
    Full(String),
    /// The state is missing or damaged, and must not be read. An image of a peer ends this.
    Unusable(String),
    /// It has stopped for the rest of this process.
    Failed(String),
}

/// The reply to a command of this process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    pub index: Index,
    /// `None` if an image has brought the effect of the command.
    pub reply: Option<Reply>,
}

/// The results of one step.
#[derive(Debug, Default)]
pub struct Step {
    pub answers: Vec<Answer>,
    /// The host (the apply loop of the node) may have waited for this step, so the caller must wake it.
    pub concerns_host: bool,
    /// The step was the periodic maintenance.
    pub was_upkeep: bool,
}

impl Replica {
    /// `nonce` tells the images of this process from those of all others. The first step opens the machine.
    pub fn new(
        machine: Box<dyn DiskMachine>,
        backlog: Arc<Backlog>,
        journal: Arc<RwLock<Journal>>,
        nonce: u64,
    ) -> Self {
        Replica {
            machine,
            backlog,
            journal,
            is_open: false,
            bookmark: Default::default(),
            visible_through: Default::default(),
            taken: Default::default(),
            trouble: Default::default(),
            counts_as_full_until: Default::default(),
            has_reported_trouble: false,
            next_poll: Default::default(),
            was_upkeep: false,
            last_image_id: nonce,
            begins_after: LogId::default(),
            removed: LogId::default(),
            is_removed_ahead: false,
            has_ended: false,
            unproven_image: None,

            busy_upkeeps: 0,
        }
    }

    /// The bookmark of the state. `None` while the state must not be read.
    pub fn readable(&self) -> Option<Bookmark> {
        let is_sound = matches!(self.trouble, None | Some(Trouble::Full(_)));
        if self.is_open && is_sound && self.unproven_image.is_none() { Some(self.bookmark) } else { None }
    }

    /// The position up to which the state has all commands. An empty state has them up to its creation.
    pub fn readable_through(&self) -> Option<LogId> {
        Some(self.readable()?.last.max(self.begins_after))
    }

    /// Whether the machine is removed, and its files are deleted.
    pub fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Gives the machine an upkeep each second for a while, as after a command.
    pub fn keep_busy(&mut self, now: Instant) {
        self.busy_upkeeps = BUSY_UPKEEPS;
        self.next_poll = self.next_poll.min(now + POLL_INTERVAL);
    }

    pub fn trouble(&self) -> Option<&Trouble> {
        self.trouble.as_ref()
    }

    /// When the next step is due, unless the backlog wakes the thread earlier.
    pub fn poll_timeout(&self) -> Instant {
        self.next_poll
    }

    /// Does the next piece of work, which may take long. Returns `None` if there is none.
    pub fn step(&mut self, now: Instant) -> Option<Step> {
        let mut step = self.attempt(now)?;
        let has_trouble = !self.has_ended && (self.trouble.is_some() || now < self.counts_as_full_until);
        if std::mem::replace(&mut self.has_reported_trouble, has_trouble) != has_trouble {
            self.backlog.lock().set_trouble(has_trouble);
            step.concerns_host = true;
        }
        Some(step)
    }

    /// Runs `work` unless an earlier error forbids that, and turns an error or a panic into a [`Trouble`].
    fn attempt(&mut self, now: Instant) -> Option<Step> {
        if std::mem::take(&mut self.was_upkeep) {
            self.next_poll = now + self.upkeep_interval();
        }
        let is_due = now >= self.next_poll;
        if is_due {
            self.next_poll = now + POLL_INTERVAL;
        }
        let was_full = match self.trouble {
            _ if self.has_ended => return None,
            Some(Trouble::Failed(_)) => return None,
            Some(Trouble::Full(_)) if !is_due => return None,
            // A retry after a full disk is due, so clear that trouble. It returns if the disk is still full.
            _ => self.trouble.take_if(|trouble| matches!(trouble, Trouble::Full(_))).is_some(),
        };
        let mut step = Step::default();
        // After a full disk, retry the work that has failed instead of the maintenance, which would use up the retry.
        let worked = catch_panic(|| Ok(self.work(now, is_due && !was_full, &mut step)));
        match worked.unwrap_or_else(|panic| Err(DiskError::Failed(panic.to_string()))) {
            // The end of a full disk is news for the caller, even if there was no work.
            Ok(has_worked) => return if has_worked || was_full { Some(step) } else { None },
            Err(error) => self.on_error(now, error),
        }
        Some(Step { concerns_host: true, ..step })
    }

    /// The pause until the next upkeep. A machine that becomes idle also frees its memory here.
    fn upkeep_interval(&mut self) -> Duration {
        self.busy_upkeeps = self.busy_upkeeps.saturating_sub(1);
        let Some(idle) = self.idle_interval() else { return POLL_INTERVAL };
        self.taken.shrink_to_fit();
        let mut state = self.backlog.lock();
        state.commands.shrink_to_fit();
        let older = state.recent.len().saturating_sub(1);
        state.recent.drain(..older);
        state.recent.shrink_to_fit();
        idle
    }

    /// `None` unless this is an idle machine among many.
    fn idle_interval(&self) -> Option<Duration> {
        let state = self.backlog.lock();
        let interval = IDLE_UPKEEP_SPACING * state.totals.machines.load(Ordering::Relaxed) as u32;
        let is_idle = self.busy_upkeeps == 0 && !self.has_reported_trouble && state.listing != Listing::Never;
        (is_idle && interval > POLL_INTERVAL).then_some(interval)
    }

    /// Does the most urgent piece of work. Returns false if there is none.
    fn work(&mut self, now: Instant, needs_upkeep: bool, step: &mut Step) -> Result<bool, DiskError> {
        let mut state = self.backlog.lock();
        if state.awaits_predecessor {
            return Ok(false);
        }
        if state.begins_after > self.begins_after || state.listing == Listing::Removed {
            drop(state);
            self.remove_earlier_files()?;
            step.concerns_host = true;
            return Ok(true);
        }
        if std::mem::replace(&mut self.is_removed_ahead, state.is_removed_ahead()) != self.is_removed_ahead {
            // A snapshot may have waited for this machine.
            step.concerns_host = true;
            return Ok(true);
        }
        // Copy the requests, so that the lock is free while the disk works.
        let received_image = state.received_image;
        let damage = state.damage.take();
        let image_must_include = state.image_must_include;
        let last_in_snapshot = state.last_in_snapshot;
        let last_synced = state.synced;
        let last_queued = state.last;
        let awaited_by_snapshots = state.to_sync;
        // The image may be large, so it is dropped outside the lock.
        let unused = state.take_unused_image(now);
        drop(state);
        drop(unused);

        let last = self.bookmark.last;
        // Without an open state, a report is about files that are already given up.
        if self.is_open
            && let Some(reason) = damage
        {
            return Err(DiskError::Damaged(reason));
        } else if let Some(image) = received_image {
            self.import(image)?;
        } else if let Some(image_must_include) = image_must_include {
            // The state is unusable until an image arrives. A newer snapshot may have raised what that image must
            // include.
            self.backlog.lock().image_must_include = Some(image_must_include.max(last_in_snapshot));
            return Ok(false);
        } else if !self.is_open {
            self.open()?;
            // The machines of a starting node take turns from the beginning.
            if let Some(interval) = self.idle_interval() {
                self.next_poll = now + Duration::from_micros(self.last_image_id % interval.as_micros() as u64);
            }
        } else if last < last_in_snapshot && !mutant!(MissingStateUsed) {
            // The host has restored a snapshot with a command that the state lacks. The error leads to the fetch of an
            // image.
            return Err(state_too_old(last, last_in_snapshot));
        } else if self.unproven_image.is_some_and(|image| image <= last_queued) {
            self.unproven_image = None;
        } else if awaited_by_snapshots.iter().any(|command| last_synced < *command && *command <= last) {
            // A snapshot waits for a command that is applied, but not yet durable.
            self.machine.sync()?;
            self.backlog.lock().synced = last;
        } else if needs_upkeep {
            self.machine.upkeep()?;
            self.was_upkeep = true;
            step.was_upkeep = true;
            return Ok(true);
        } else {
            return Ok(self.export()? || self.apply(now, step)?);
        }
        step.concerns_host = true;
        Ok(true)
    }

    /// Deletes the files if they are those of a removed machine: of this one, or of an earlier one with its name. A
    /// restarted node replays old removals, so the files may also be those of a later one, and then they stay.
    fn remove_earlier_files(&mut self) -> Result<(), DiskError> {
        let mut state = self.backlog.lock();
        let (begins_after, removed, listing) = (state.begins_after, state.removed, state.listing);
        state.release(&std::mem::take(&mut self.taken));
        state.first_taken = None;
        drop(state);
        let is_removal = removed > self.removed;
        let unknown = if is_removal { UnknownFiles::Remove } else { UnknownFiles::Keep };
        let are_deleted = self.machine.remove_before(begins_after, unknown)?;
        if are_deleted || is_removal && !self.is_open {
            self.is_open = false;
            self.trouble = None;
            self.bookmark = Bookmark::default();
            self.unproven_image = None;
            self.visible_through = LogId::default();
            self.forget_state(None);
        }
        (self.begins_after, self.removed) = (begins_after, removed);
        self.backlog.lock().cleared_for = begins_after;
        if listing == Listing::Removed {
            self.is_open = false;
            self.has_ended = true;
        }
        Ok(())
    }

    /// Opens the state. It counts as damaged if it lacks a command that the log cannot replay, or that readers have
    /// seen.
    fn open(&mut self) -> Result<(), DiskError> {
        self.bookmark = self.machine.open()?;
        let mut state = self.backlog.lock();
        let needed = state.last_in_snapshot.max(self.visible_through);
        if self.bookmark.last < needed && !mutant!(MissingStateUsed) {
            return Err(state_too_old(self.bookmark.last, needed));
        }
        if self.bookmark != Bookmark::default() && self.bookmark.last < self.begins_after {
            return Err(DiskError::Damaged("its files are those of a removed machine with this name".to_owned()));
        }

        // The bookmarks that are compared with other nodes begin anew.
        state.recent = [self.bookmark].into();
        drop(state);
        self.is_open = true;
        self.trouble = None;
        self.visible_through = self.bookmark.last;
        // The commands that the state includes are not applied again, so their events are lost for subscribers.
        if self.bookmark.index() > Index(0) {
            self.journal.write().unwrap_or_else(PoisonError::into_inner).continue_after(self.bookmark.index());
        }
        Ok(())
    }

    /// Replaces the state by the image whose last command is `image`. The image is ignored if the state has caught up
    /// through the log meanwhile.
    fn import(&mut self, image: LogId) -> Result<(), DiskError> {
        if !self.is_open || image > self.bookmark.last {
            self.is_open = false;
            // `None`: no further image is needed, because this one replaces the state.
            self.forget_state(None);
            self.unproven_image = matches!(self.backlog.listing(), Listing::Listed(_)).then_some(image);
            self.machine.before_import(image)?;
            self.machine.import()?;
            sometimes(Situation::ImageImported);
        }
        self.backlog.lock().received_image = None;
        Ok(())
    }

    /// Resets what the backlog knows about the state, which is being replaced or has failed. `image_must_include` is
    /// the command that an image must include, if one is needed.
    fn forget_state(&self, image_must_include: Option<LogId>) {
        let mut state = self.backlog.lock();
        state.image_must_include =
            image_must_include.map(|image_must_include| image_must_include.max(state.last_in_snapshot));
        state.synced = LogId::default();
        state.recent.clear();
        // The image may be large, so it is dropped after the lock.
        let _image = state.exported.take();
        drop(state);
    }

    /// Makes the image that a peer or a backup has asked for. Returns false if none is wanted now.
    fn export(&mut self) -> Result<bool, DiskError> {
        let last = self.bookmark.last;
        let mut state = self.backlog.lock();
        // A backup needs the image after exactly its command. The request is dropped if the state is past that.
        let is_for_backup = state.export_at.take_if(|export_at| *export_at <= last) == Some(last);
        // A peer accepts any image that includes its command.
        let is_asked = state.peer_request.take().is_some_and(|command| command <= last);
        // A machine has one image at a time. The askers try again.
        if !(is_for_backup || is_asked) || state.exported.is_some() {
            return Ok(false);
        }
        drop(state);
        if let Some(image) = self.machine.export()? {
            self.last_image_id = self.last_image_id.wrapping_add(1);
            self.backlog.lock().exported = Some(ExportedImage::new(image, self.last_image_id, last));
        }
        Ok(true)
    }

    /// Applies one batch, or skips commands that the state includes. Returns false if no command is ready.
    fn apply(&mut self, now: Instant, step: &mut Step) -> Result<bool, DiskError> {
        let ready = self.take_commands();
        if ready == 0 {
            return Ok(false);
        }
        self.read_commands_from_log()?;
        self.keep_busy(now);
        let commands = &self.taken[..ready];
        let is_included = |command: &QueuedCommand| command.id() <= self.bookmark.last && !mutant!(BookmarkIgnored);
        let mut count = commands.iter().take_while(|command| is_included(command)).count();
        if count > 0 {
            sometimes(Situation::CommandSkippedOnDisk);
            // The replies to skipped commands are unknown. Their callers get an answer without one.
            let own = commands[..count].iter().filter(|command| command.cx.is_own);
            step.answers.extend(own.map(|command| Answer { index: command.cx.index, reply: None }));
        } else {
            if self.bookmark == Bookmark::default() {
                self.machine.before_first_batch(commands[0].id())?;
            }
            let mut batch = RawBatch::new(commands, self.bookmark);
            self.machine.apply(&mut batch)?;
            self.bookmark = batch.bookmark();
            count = batch.results.len();
            if count == 0 {
                return Err(DiskError::Failed(
                    "its apply has returned without applying a command: it must apply at least one command of the batch"
                        .to_owned(),
                ));
            }
            self.visible_through = self.bookmark.last;
            // Keep the bookmarks, by which this node compares its state with those of its peers.
            comparison::remember(&self.backlog, batch.results.iter().map(|applied| applied.bookmark));
            let mut journal = self.journal.write().unwrap_or_else(PoisonError::into_inner);
            for applied in batch.results {
                let index = applied.bookmark.index();
                applied.events.into_iter().for_each(|event| journal.push(index, event));
                step.answers.extend(applied.reply.map(|reply| Answer { index, reply: Some(reply) }));
            }
        }
        let mut state = self.backlog.lock();
        step.concerns_host = state.release(&self.taken[..count]);
        state.first_taken = self.taken.get(count).map(|command| command.cx.index);
        drop(state);
        self.taken.drain(..count);
        Ok(true)
    }

    /// Fills in the taken commands that the backlog has left in the log.
    fn read_commands_from_log(&mut self) -> Result<(), DiskError> {
        let applied = self.bookmark.last;
        for command in self.taken.iter_mut().filter(|it| it.bytes.len() < it.length as usize && it.id() > applied) {
            let index = command.cx.index;
            let lacks =
                |reason: &dyn std::fmt::Display| DiskError::Full(format!("entry {index} cannot be read: {reason}"));
            let log = self.backlog.lock().totals.log().ok_or_else(|| lacks(&"the node stops"))?;
            let fetched = log.fetch(GroupId::DEFAULT, index, index, 0).map_err(|error| lacks(&error))?;
            let entry = fetched.runs.iter().flat_map(|run| run.entries()).find(|entry| entry.index == index);
            // The log may have a fence before the command.
            let bytes = entry.and_then(|it| it.payload.get(it.payload.len().checked_sub(command.length as usize)?..));
            command.bytes = bytes.ok_or_else(|| DiskError::Damaged(format!("the log has freed entry {index}")))?.into();
        }
        Ok(())
    }

    /// Moves commands from the backlog to `taken`. Returns how many of these may be applied now.
    fn take_commands(&mut self) -> usize {
        let mut state = self.backlog.lock();
        // The host may have restored a snapshot since this step began. The next step finds that the state lacks it.
        if self.bookmark.last < state.last_in_snapshot && !mutant!(MissingStateUsed) {
            return 0;
        }
        // The same holds for a removal. These commands would be those of a later machine.
        if state.begins_after > self.begins_after {
            return 0;
        }
        let durable = if mutant!(StateAheadOfLog) { state.last.index } else { state.durable };
        let mut bytes: usize = self.taken.iter().map(QueuedCommand::size).sum();
        while self.taken.len() < BATCH_COMMANDS_MAX
            && bytes < BATCH_BYTES_MAX
            && state.commands.front().is_some_and(|command| command.cx.index <= durable)
            && let Some(command) = state.commands.pop_front()
        {
            bytes += command.size();
            self.taken.push(command);
        }
        state.first_taken = self.taken.first().map(|command| command.cx.index);
        sometimes_if(self.taken.is_empty() && !state.commands.is_empty(), Situation::StateWaitedForLog);
        // Stop at the command after which a backup needs an image.
        self.taken.partition_point(|command| state.export_at.is_none_or(|export_at| command.id() <= export_at))
    }

    fn on_error(&mut self, now: Instant, error: DiskError) {
        self.trouble = Some(match error {
            DiskError::Full(reason) => {
                self.next_poll = now + POLL_INTERVAL;
                self.counts_as_full_until = now + COUNTS_AS_FULL_FOR;
                Trouble::Full(reason)
            }
            DiskError::Damaged(reason) => {
                sometimes(Situation::StateUnusable);
                self.machine.on_damage(&reason);
                self.is_open = false;
                // Ask for an image that includes all commands which readers may have seen.
                self.forget_state(Some(self.visible_through));
                self.backlog.lock().received_image = None;
                Trouble::Unusable(reason)
            }
            DiskError::Failed(reason) => {
                // `None`: an image would not help, because the replica has stopped.
                self.forget_state(None);
                self.backlog.lock().set_failure(reason.clone());
                Trouble::Failed(reason)
            }
        });
    }
}

fn state_too_old(last: LogId, needed: LogId) -> DiskError {
    DiskError::Damaged(format!(
        "its files end with entry {}, and the log continues after {}: they may have been deleted, or replaced by \
         older ones",
        last.index, needed.index
    ))
}
