//! The commands that an on-disk state machine applies in one transaction. Each command advances the [`Bookmark`] (the
//! last applied command, and a digest of all changes), which the machine stores in the same transaction.

use std::fmt;

use super::backlog::QueuedCommand;
use super::bookmark::{Bookmark, Digest};
use crate::log::storage::Reply;
use crate::machine::ApplyContext;
use crate::machine::typed::journal::UntypedEvent;

/// Commands that are still encoded. Their replies and events count only once the machine has stored the whole batch.
pub struct RawBatch<'a> {
    commands: &'a [QueuedCommand],
    /// The bookmark before the first command.
    before: Bookmark,
    pub(super) results: Vec<Applied>,
}

/// The result of one command.
pub(super) struct Applied {
    pub(super) bookmark: Bookmark,
    /// `None` if no caller of this process waits for it.
    pub(super) reply: Option<Reply>,
    pub(super) events: Vec<UntypedEvent>,
}

impl<'a> RawBatch<'a> {
    pub(super) fn new(commands: &'a [QueuedCommand], before: Bookmark) -> Self {
        RawBatch { commands, before, results: Vec::with_capacity(commands.len()) }
    }

    /// Calls `apply` with the next command. Returns false if none is left. After an error, the command is not applied.
    pub fn apply_next<E>(
        &mut self,
        apply: impl FnOnce(&ApplyContext, &[u8], &mut Digest) -> Result<Reply, E>,
    ) -> Result<bool, E> {
        let Some(command) = self.commands.get(self.results.len()) else { return Ok(false) };
        // Use a fresh context, so that a command gets the same random numbers if the batch is applied again.
        let cx = command.cx.again();
        // The digest continues from the previous command, so it covers the whole history.
        let mut digest = Digest(self.bookmark().digest);
        digest.add(&cx.index.0.to_le_bytes());
        let reply = apply(&cx, &command.bytes, &mut digest)?;
        let bookmark = Bookmark { last: command.id(), digest: digest.0 };
        self.results.push(Applied { bookmark, reply: cx.is_own.then_some(reply), events: cx.emitted.take() });
        Ok(true)
    }

    /// Begins again with the first command.
    pub fn rewind(&mut self) {
        self.results.clear();
    }

    /// The bookmark after the commands that are applied so far.
    pub fn bookmark(&self) -> Bookmark {
        self.results.last().map_or(self.before, |applied| applied.bookmark)
    }
}

impl fmt::Debug for RawBatch<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Batch").field("commands", &self.commands.len()).field("applied", &self.results.len()).finish()
    }
}
