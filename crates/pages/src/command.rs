//! The commands in the log. Their names and fields are a stored format.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// One process that writes the file. The number is random.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriterId(pub u64);

/// Names one content of the file. No id is used twice, even if its commit is lost. The default names the empty file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CommitId(pub WriterId, pub u64);

/// A command has no reply. Its writer sees the verdict when its own store applies the command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    pub(crate) writer: WriterId,
    /// Counts the commands of this writer.
    pub serial: u64,
    pub(crate) action: Action,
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
