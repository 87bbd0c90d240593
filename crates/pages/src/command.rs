//! The commands of a replicated file, as they stand in the Raft log. Their names and fields are a stored format.
//!
//! A command either moves the write token, or carries changes of the file. `ledger.rs` accepts or refuses it, and that
//! decision is its *verdict*.
//!
//! Each command is encoded as MessagePack with field names, in a map under the key `"\u{1}pages"`. It contains the
//! random id of the process that sent it, and one `Action`: `Ask`, `Pass`, `Take`, `Stage` or `Commit`. A commit made
//! through the `Database` of `slimcluster-sqlite` may also carry a *note*: additional MessagePack data with either
//! events for subscribers or a step of a conversion (see `store/mod.rs`).
//!
//! The *ledger* is the replicated record of the last commit and of the queue for the write token. The *store* applies
//! the log to the files of one node, and the *host* is the code around this crate.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// One process that writes the file. The number is random, so a restarted node is a new writer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriterId(pub u64);

/// Names one version of the file, by its writer and a number of that writer. No id is used twice, even if its commit is
/// lost. The default names the empty file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitId(pub WriterId, pub u64);

/// The name of [`Entry::Pages`]. Nodes announce such names, so that the log knows which commands each can read. The
/// first character tells the log that the result does not depend on a node's version of SQLite.
pub const VARIANT: &str = "\u{1}pages";

/// A command as the log has it.
#[derive(Debug, Serialize, Deserialize)]
#[serde(try_from = "EntryFields")]
pub enum Entry {
    #[serde(rename = "\u{1}pages")]
    Pages(Command),
    /// The older form, without the name of the variant. A log with format version 4 still has it.
    #[serde(untagged)]
    Bare(Command),
}

/// The fields of both forms. Serde would read an untagged variant through a buffer, which hides unknown fields, and
/// reserves up to 1 MiB for each nested map.
#[derive(Deserialize)]
struct EntryFields {
    #[serde(rename = "\u{1}pages")]
    named: Option<Command>,
    writer: Option<WriterId>,
    serial: Option<u64>,
    action: Option<Action>,
    #[serde(default)]
    note: Bytes,
}

impl TryFrom<EntryFields> for Entry {
    type Error = &'static str;

    fn try_from(EntryFields { named, writer, serial, action, note }: EntryFields) -> Result<Self, Self::Error> {
        match (named, writer, serial, action) {
            (Some(command), None, None, None) => Ok(Entry::Pages(command)),
            (None, Some(writer), Some(serial), Some(action)) => {
                Ok(Entry::Bare(Command { note, ..Command::new(writer, serial, action) }))
            }
            _ => Err("this is no command of slimcluster-vfs"),
        }
    }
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
    /// Data that commits atomically with the transaction, such as the events of a `Database`. The host may add it to a
    /// command that has a `mark`. This crate does not read it.
    #[serde(default, skip_serializing_if = "Bytes::is_empty")]
    pub note: Bytes,
    /// The number by which the host recognizes a commit that it has [marked](crate::Connection::mark), to add a `note`
    /// or a fencing token. It stays in this process.
    #[serde(skip)]
    pub mark: Option<u64>,
}

impl Command {
    pub(crate) fn new(writer: WriterId, serial: u64, action: Action) -> Self {
        Command { writer, serial, action, note: Bytes::new(), mark: None }
    }

    /// A command that changes neither the file nor the token.
    pub fn nothing() -> Self {
        // Writers have random ids, so the default one is not in the queue, and its leaving has no effect.
        Command::new(WriterId::default(), 0, Action::Pass(Pass::Leave))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Action {
    /// Gets the write token, or a place in its queue. From the holder, this is a keepalive.
    Ask,
    /// Takes the write token from a silent holder. It is refused unless the ledger's `activity`, a counter of the
    /// holder's commands, still has this value. It also empties the queue, so waiting nodes that are still alive send
    /// `Ask` again.
    Take {
        activity: u64,
    },
    /// Gives up the token, or the place in its queue.
    Pass(Pass),
    /// A chunk of a large commit, which is sent ahead of its `Commit`: up to 256 whole blocks, by rising number.
    /// `before` blocks were in earlier chunks.
    Stage {
        id: CommitId,
        before: u32,
        numbers: Vec<u32>,
        blocks: Bytes,
    },
    Commit(Commit),
}

/// Whether a writer leaves the queue, or goes to its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Pass {
    Leave,
    AskAgain,
}

/// One or more transactions. They include every block by which the file grows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Commit {
    /// The predecessor: the commit that these transactions build on.
    pub after: CommitId,
    /// Equals `after` if the transactions have changed nothing.
    pub id: CommitId,
    /// The new size of the file.
    pub bytes: u64,
    pub content: Content,
    /// The commit copies an existing file into the cluster.
    pub is_import: bool,
    /// Also passes the write token on, which saves a command.
    pub pass: Option<Pass>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Content {
    /// The changed bytes, in the format of `patch.rs`.
    Patch(Bytes),
    /// The `count` blocks that earlier [`Action::Stage`] commands have brought.
    Staged { count: u32 },
}

#[cfg(test)]
mod tests {
    use slimcluster_core::machine::{Codec, MessagePack};

    use super::*;

    #[test]
    fn both_forms_are_read_unless_they_have_a_field_of_a_newer_build() {
        let command = Command { note: "text".into(), ..Command::nothing() };
        for entry in [Entry::Pages(command.clone()), Entry::Bare(command.clone())] {
            let read = |bytes: &[u8]| Codec::<Entry>::decode(&MessagePack, bytes).map(Command::from);
            let mut bytes = rmp_serde::to_vec_named(&entry).unwrap();
            assert_eq!(read(&bytes).unwrap(), command);
            let at = bytes.windows(4).position(|name| name == b"note").unwrap();
            bytes[at] = b'v';
            assert!(read(&bytes).unwrap_err().to_string().contains("vote"));
        }
    }
}
