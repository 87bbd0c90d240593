//! The copy of one machine on disk on this node. It decides what its thread does next.

use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use super::backlog::{Backlog, Queued};
use super::batch::RawBatch;
use super::bookmark::Bookmark;
use super::comparison;
use super::machine::{DiskError, DiskMachine};
use super::transfer::Lent;
use crate::machine::Journal;
use crate::machine::host::guarded;
use crate::mutants::mutant;
use crate::situations::{Situation, sometimes, sometimes_if};
use crate::storage::Reply;
use crate::{Index, Instant, LogId};

/// The pause between two calls of [`DiskMachine::upkeep`], and after a full disk.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Some steps succeed on a full disk. Its node must not seem fit to lead after each of them.
const COUNTS_AS_FULL_FOR: Duration = Duration::from_secs(5);
/// A larger batch saves no time, and holds back the replies to its first commands.
const BATCH_COMMANDS_MAX: usize = 1_024;
const BATCH_BYTES_MAX: usize = 4 << 20;

pub struct Replica {
    machine: Box<dyn DiskMachine>,
    backlog: Arc<Backlog>,
    journal: Arc<RwLock<Journal>>,
    is_open: bool,
    bookmark: Bookmark,
    /// Readers may have seen this command, so the state must not go back before it.
    shown: LogId,
    /// The next commands. They have left the backlog, but still count for its size.
    taken: Vec<Queued>,
    trouble: Option<Trouble>,
    counts_as_full_until: Instant,
    has_reported_trouble: bool,
    next_look: Instant,
    /// The last step was an upkeep. The pause begins at its end, so that a long upkeep leaves time for commands.
    was_upkeep: bool,
    next_image: u64,
}

/// Why a replica applies no commands.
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
    /// The host may have waited for this step, so it must take one, too.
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
            shown: Default::default(),
            taken: Default::default(),
            trouble: Default::default(),
            counts_as_full_until: Default::default(),
            has_reported_trouble: false,
            next_look: Default::default(),
            was_upkeep: false,
            next_image: nonce,
        }
    }

    /// The bookmark of the state. `None` while the state must not be read.
    pub fn readable(&self) -> Option<Bookmark> {
        let is_sound = matches!(self.trouble, None | Some(Trouble::Full(_)));
        (self.is_open && is_sound).then_some(self.bookmark)
    }

    pub fn trouble(&self) -> Option<&Trouble> {
        self.trouble.as_ref()
    }

    /// When the next step is due, unless the backlog wakes the thread earlier.
    pub fn poll_timeout(&self) -> Instant {
        self.next_look
    }

    /// Does the next piece of work, which may take long. Returns `None` if there is none.
    pub fn step(&mut self, now: Instant) -> Option<Step> {
        let mut step = self.attempt(now)?;
        let has_trouble = self.trouble.is_some() || now < self.counts_as_full_until;
        if std::mem::replace(&mut self.has_reported_trouble, has_trouble) != has_trouble {
            self.backlog.lock().has_trouble = has_trouble;
            step.concerns_host = true;
        }
        Some(step)
    }

    fn attempt(&mut self, now: Instant) -> Option<Step> {
        if std::mem::take(&mut self.was_upkeep) {
            self.next_look = now + LOOK_EVERY;
        }
        let is_due = now >= self.next_look;
        if is_due {
            self.next_look = now + LOOK_EVERY;
        }
        let was_full = match self.trouble {
            Some(Trouble::Failed(_)) => return None,
            Some(Trouble::Full(_)) if !is_due => return None,
            _ => self.trouble.take_if(|trouble| matches!(trouble, Trouble::Full(_))).is_some(),
        };
        let mut step = Step::default();
        let worked = guarded(|| Ok(self.work(now, is_due && !was_full, &mut step)));
        match worked.unwrap_or_else(|panic| Err(DiskError::Failed(panic.to_string()))) {
            Ok(has_worked) => return (has_worked || was_full).then_some(step),
            Err(error) => self.on_error(now, error),
        }
        Some(Step { concerns_host: true, ..step })
    }

    fn work(&mut self, now: Instant, needs_upkeep: bool, step: &mut Step) -> Result<bool, DiskError> {
        let mut state = self.backlog.lock();
        let arrived = state.arrived;
        let damage = state.damage.take();
        let lacks = state.lacks;
        let covered = state.covered;
        let synced = state.synced;
        let to_sync = state.to_sync;
        // The image may be large, so it is dropped outside the lock.
        let unused = state.take_unused_image(now);
        drop(state);
        drop(unused);

        let last = self.bookmark.last;
        // Without an open state, a report is about files that are already given up.
        if let Some(reason) = damage.filter(|_| self.is_open) {
            return Err(DiskError::Damaged(reason));
        } else if let Some(image) = arrived {
            self.import(image)?;
        } else if let Some(lacks) = lacks {
            self.backlog.lock().lacks = Some(lacks.max(covered));
            return Ok(false);
        } else if !self.is_open {
            self.open()?;
        } else if last < covered && !mutant!(MissingStateUsed) {
            return Err(ends_early(last, covered));
        } else if to_sync.iter().any(|command| synced < *command && *command <= last) {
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

    fn open(&mut self) -> Result<(), DiskError> {
        self.bookmark = self.machine.open()?;
        let mut state = self.backlog.lock();
        let needed = state.covered.max(self.shown);
        if self.bookmark.last < needed && !mutant!(MissingStateUsed) {
            return Err(ends_early(self.bookmark.last, needed));
        }
        state.recent = [self.bookmark].into();
        drop(state);
        self.is_open = true;
        self.trouble = None;
        self.shown = self.bookmark.last;
        if self.bookmark.index() > Index(0) {
            self.journal.write().unwrap_or_else(PoisonError::into_inner).continue_after(self.bookmark.index());
        }
        Ok(())
    }

    /// The log may have brought the commands of the image meanwhile.
    fn import(&mut self, image: LogId) -> Result<(), DiskError> {
        if !self.is_open || image > self.bookmark.last {
            self.is_open = false;
            self.forget_state(None);
            self.machine.before_import(image)?;
            self.machine.import()?;
            sometimes(Situation::ImageImported);
        }
        self.backlog.lock().arrived = None;
        Ok(())
    }

    /// Nothing that is known of the state holds any more.
    fn forget_state(&self, lacks: Option<LogId>) {
        let mut state = self.backlog.lock();
        state.lacks = lacks.map(|lacks| lacks.max(state.covered));
        state.synced = LogId::default();
        state.recent.clear();
        let _image = state.lent.take();
        drop(state);
    }

    /// Makes the image that a peer or a backup has asked for. Returns false if none is wanted now.
    fn export(&mut self) -> Result<bool, DiskError> {
        let last = self.bookmark.last;
        let mut state = self.backlog.lock();
        let is_cut = state.cut.take_if(|cut| *cut <= last) == Some(last);
        let is_asked = state.asked_for.take().is_some_and(|command| command <= last);
        // A machine has one image at a time. The askers try again.
        if !(is_cut || is_asked) || state.lent.is_some() {
            return Ok(false);
        }
        drop(state);
        if let Some(image) = self.machine.export()? {
            self.next_image = self.next_image.wrapping_add(1);
            self.backlog.lock().lent = Some(Lent { image, id: self.next_image, last, used: None });
        }
        Ok(true)
    }

    /// Applies one batch, or skips commands that the state includes. Returns false if no command is ready.
    fn apply(&mut self, step: &mut Step) -> Result<bool, DiskError> {
        let ready = self.take_commands();
        let commands = &self.taken[..ready];
        let is_included = |command: &Queued| command.id() <= self.bookmark.last && !mutant!(BookmarkIgnored);
        let mut count = commands.iter().take_while(|command| is_included(command)).count();
        if count > 0 {
            sometimes(Situation::CommandSkippedOnDisk);
            let own = commands[..count].iter().filter(|command| command.cx.is_own);
            step.answers.extend(own.map(|command| Answer { index: command.cx.index, reply: None }));
        } else if ready > 0 {
            let mut batch = RawBatch::new(commands, self.bookmark);
            self.machine.apply(&mut batch)?;
            self.bookmark = batch.bookmark();
            count = batch.results.len();
            if count == 0 {
                return Err(DiskError::Failed("its apply has returned without applying a command".to_owned()));
            }
            self.shown = self.bookmark.last;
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
        if self.bookmark.last < state.covered && !mutant!(MissingStateUsed) {
            return 0;
        }
        let durable = if mutant!(StateAheadOfLog) { state.last.index } else { state.durable };
        let mut bytes: usize = self.taken.iter().map(Queued::size).sum();
        while self.taken.len() < BATCH_COMMANDS_MAX
            && bytes < BATCH_BYTES_MAX
            && state.commands.front().is_some_and(|command| command.cx.index <= durable)
            && let Some(command) = state.commands.pop_front()
        {
            bytes += command.size();
            self.taken.push(command);
        }
        sometimes_if(self.taken.is_empty() && !state.commands.is_empty(), Situation::StateWaitedForLog);
        self.taken.partition_point(|command| state.cut.is_none_or(|cut| command.id() <= cut))
    }

    fn on_error(&mut self, now: Instant, error: DiskError) {
        self.trouble = Some(match error {
            DiskError::Full(reason) => {
                self.next_look = now + LOOK_EVERY;
                self.counts_as_full_until = now + COUNTS_AS_FULL_FOR;
                Trouble::Full(reason)
            }
            DiskError::Damaged(reason) => {
                sometimes(Situation::StateUnusable);
                self.machine.on_damage(&reason);
                self.is_open = false;
                self.forget_state(Some(self.shown));
                self.backlog.lock().arrived = None;
                Trouble::Unusable(reason)
            }
            DiskError::Failed(reason) => {
                self.forget_state(None);
                self.backlog.lock().failure = Some(reason.clone());
                Trouble::Failed(reason)
            }
        });
    }
}

fn ends_early(last: LogId, needed: LogId) -> DiskError {
    DiskError::Damaged(format!("its files end with entry {}, and the log continues after {}", last.index, needed.index))
}
