//! The commands in the log. Their names and fields are a stored format.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// One process that writes the file. The number is random.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriterId(pub u64);

/// Names one content of the file. No id is used twice, even if its commit is lost. The default names the empty file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitId(pub WriterId, pub u64);

/// The name of [`Entry::Pages`]. Its first character tells the log that all versions of SQLite apply it alike.
pub const VARIANT: &str = "\u{1}pages";

/// A command as the log has it.
#[derive(Debug, Serialize, Deserialize)]
pub enum Entry {
    #[serde(rename = "\u{1}pages")]
    Pages(Command),
    /// A log of format 4 has the command without a name.
    #[serde(untagged)]
    Bare(Command),
}

impl From<Command> for Entry {
    fn from(command: Command) -> Self {
        Entry::Pages(command)
    }
}

impl From<Entry> for Command {
    fn from((Entry::Pages(command) | Entry::Bare(command)): Entry) -> Self {
        command
    }
}

/// A command has no reply. Its writer sees the verdict when its own store applies the command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    pub(crate) writer: WriterId,
    /// Counts the commands of this writer.
    pub serial: u64,
    pub(crate) action: Action,
    /// The host may add these bytes to a marked commit. This crate does not read them.
    #[serde(default, skip_serializing_if = "Bytes::is_empty")]
    pub note: Bytes,
    /// The [mark](crate::Connection::mark) of the transaction that this command commits. It stays in this process.
    #[serde(skip)]
    pub mark: Option<u64>,
}

impl Command {
    pub(crate) fn new(writer: WriterId, serial: u64, action: Action) -> Self {
        Command { writer, serial, action, note: Bytes::new(), mark: None }
    }

    /// A command that changes neither the file nor the token.
    pub fn nothing() -> Self {
        Command::new(WriterId::default(), 0, Action::Pass(Pass::Leave))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Action {
    /// Gets the token, or a place in its queue. From the holder, this is a sign of life.
    Ask,
    /// Takes the token from a holder that has been silent since the ledger had this count.
    Take {
        activity: u64,
    },
    /// Gives up the token, or the place in its queue.
    Pass(Pass),
    /// A chunk of a large commit: whole blocks, by rising number. `before` blocks were in earlier chunks.
    Stage {
        id: CommitId,
        before: u32,
        numbers: Vec<u32>,
        blocks: Bytes,
    },
    Commit(Commit),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Pass {
    Leave,
    AskAgain,
}

/// One or more transactions. They include every block by which the file grows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Commit {
    pub after: CommitId,
    /// Equals `after` if the transactions have changed nothing.
    pub id: CommitId,
    /// The new size of the file.
    pub bytes: u64,
    pub content: Content,
    pub is_import: bool,
    /// Saves the command that would pass the token on.
    pub pass: Option<Pass>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Content {
    Patch(Bytes),
    Staged { count: u32 },
}
