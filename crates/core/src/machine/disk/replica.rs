//! The apply loop of one on-disk state machine. It runs on its own thread, and takes its commands from the [`Backlog`].
//!
//! Each [`Replica::step`] does one piece of work, the first of these that is due:
//!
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

use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use super::backlog::{Backlog, QueuedCommand};
use super::batch::RawBatch;
use super::bookmark::Bookmark;
use super::comparison;
use super::machine::{DiskError, DiskMachine};
use super::transfer::ExportedImage;
use crate::machine::Journal;
use crate::machine::host::catch_panic;
use crate::mutants::mutant;
use crate::situations::{Situation, sometimes, sometimes_if};
use crate::storage::Reply;
use crate::{Index, Instant, LogId};

/// The pause between two calls of [`DiskMachine::upkeep`], and after a full disk.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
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
        }
    }

    /// The bookmark of the state. `None` while the state must not be read.
    pub fn readable(&self) -> Option<Bookmark> {
        let is_sound = matches!(self.trouble, None | Some(Trouble::Full(_)));
        if self.is_open && is_sound { Some(self.bookmark) } else { None }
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
        let has_trouble = self.trouble.is_some() || now < self.counts_as_full_until;
        if std::mem::replace(&mut self.has_reported_trouble, has_trouble) != has_trouble {
            self.backlog.lock_for_trouble().has_trouble = has_trouble;
            step.concerns_host = true;
        }
        Some(step)
    }

    /// Runs `work` unless an earlier error forbids that, and turns an error or a panic into a [`Trouble`].
    fn attempt(&mut self, now: Instant) -> Option<Step> {
        if std::mem::take(&mut self.was_upkeep) {
            self.next_poll = now + POLL_INTERVAL;
        }
        let is_due = now >= self.next_poll;
        if is_due {
            self.next_poll = now + POLL_INTERVAL;
        }
        let was_full = match self.trouble {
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

    /// Does the most urgent piece of work. Returns false if there is none.
    fn work(&mut self, now: Instant, needs_upkeep: bool, step: &mut Step) -> Result<bool, DiskError> {
        let mut state = self.backlog.lock();
        // Copy the requests, so that the lock is free while the disk works.
        let received_image = state.received_image;
        let damage = state.damage.take();
        let image_must_include = state.image_must_include;
        let last_in_snapshot = state.last_in_snapshot;
        let last_synced = state.synced;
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
        } else if last < last_in_snapshot && !mutant!(MissingStateUsed) {
            // The host has restored a snapshot with a command that the state lacks. The error leads to the fetch of an
            // image.
            return Err(state_too_old(last, last_in_snapshot));
        } else if awaited_by_snapshots.iter().any(|command| last_synced < *command && *command <= last) {
            // A snapshot waits for a command that is applied, but not yet durable.
            self.machine.sync()?;
            self.backlog.lock().synced = last;
        } else if needs_upkeep {
            self.machine.upkeep()?;
            self.was_upkeep = true;
            return Ok(true);
        } else {
            return Ok(self.export()? || self.apply(step)?);
        }
        step.concerns_host = true;
        Ok(true)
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
    fn apply(&mut self, step: &mut Step) -> Result<bool, DiskError> {
        let ready = self.take_commands();
        let commands = &self.taken[..ready];
        let is_included = |command: &QueuedCommand| command.id() <= self.bookmark.last && !mutant!(BookmarkIgnored);
        let mut count = commands.iter().take_while(|command| is_included(command)).count();
        if count > 0 {
            sometimes(Situation::CommandSkippedOnDisk);
            // The replies to skipped commands are unknown. Their callers get an answer without one.
            let own = commands[..count].iter().filter(|command| command.cx.is_own);
            step.answers.extend(own.map(|command| Answer { index: command.cx.index, reply: None }));
        } else if ready > 0 {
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
        let bytes: usize = self.taken.drain(..count).map(|command| command.size()).sum();
        step.concerns_host = count > 0 && self.backlog.release(bytes);
        Ok(count > 0)
    }

    /// Moves commands from the backlog to `taken`. Returns how many of these may be applied now.
    fn take_commands(&mut self) -> usize {
        let mut state = self.backlog.lock();
        // The host may have restored a snapshot since this step began. The next step finds that the state lacks it.
        if self.bookmark.last < state.last_in_snapshot && !mutant!(MissingStateUsed) {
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
                self.backlog.lock_for_trouble().failure = Some(reason.clone());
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
