//! The format versions of replicated data. `docs/upgrade/compatibility.md` has the promises about them.
//!
//! | Version | Written by | Commands with codec 1 |
//! |---|---|---|
//! | 1 | release 0.1.0 | Postcard |
//! | 1 | release 0.1.1, and later builds in a cluster that 0.1.0 did not begin | MessagePack |
//! | 2 | 0.1.2 and later, in a cluster that 0.1.0 began | Postcard up to the conversion, then MessagePack |
//! | 3 | 0.1.2 and later, from the first fenced command on | as in the version before; codec 3 wraps a command |
//! | 4 | 0.1.2 and later, from the first command for a machine on disk on | as before; codec 4 is for that machine |
//! | 5 | 0.1.3 and later, from the first engine-free command for a machine on disk on | as before |
//! | 6 | 0.1.3 and later, from a machine entry that asks for it on | as before |
//! | 7 | 0.1.5 and later, in the same way, before the first secret | as before |
//! | 8 | 0.1.6 and later, in the same way, for a `HUMAN_READABLE` machine | as before; codec 7 is for that machine |
//! | 9 | 0.1.8 and later, in the same way, before the first compaction of the keys | as before |
//! | 10 | 0.1.9 and later, in the same way, for the catalog of databases | as before |
//!
//! Some terms: a *fenced* command carries the fencing token of a hold. The effect of an *engine-free* command does not
//! depend on the software that stores its on-disk state machine, such as the version of SQLite. A *machine entry* is a
//! log entry in which a node announces what its build can read. A *codec* is the number in a log entry that says how
//! its commands are encoded, and a *run* is consecutive entries of one term.
//!
//! No file says which kind of version 1 it holds, but the log does: a machine entry of 0.1.0 names no node. The
//! *conversion* rewrites nothing. It is the first machine entry that asks for version 2. So it is atomic, and it has
//! the same place on every replica.
//!
//! A node writes the lowest version that can hold its data. So an operator can go back to an older build until the
//! cluster needs a newer format.

use crate::Index;

/// The version that data has unless it needs a later one.
pub const FORMAT_FIRST: u32 = 1;
/// The version of a log that continues one of release 0.1.0.
pub const FORMAT_CONVERTED: u32 = 2;
/// The version of a log with a fenced command. Snapshots hold no commands, so they never need it.
pub const FORMAT_FENCED: u32 = 3;
/// The version of a log with a command for a machine on disk, and of a snapshot after such a command.
pub const FORMAT_DISK: u32 = 4;
/// The version of a log with an engine-free command, such as the pages of a database, and of a snapshot after one.
pub const FORMAT_ENGINE_FREE: u32 = 5;
/// The version of a log after a machine entry that asks for it. A node asks after a recovery, and for the commands of
/// queues that release 0.1.2 lacks.
pub const FORMAT_RAISED: u32 = 6;
/// The same for a log whose built-in state machine may hold secrets. It includes version 6.
pub const FORMAT_SECRETS: u32 = 7;
/// The same for a log whose commands, replies and states may be human-readable MessagePack. It includes version 7.
pub const FORMAT_HUMAN_READABLE: u32 = 8;
/// The same for a log that may compact the history of the keys. It includes version 8.
pub const FORMAT_COMPACTED: u32 = 9;
/// The same for a log with a catalog of databases. It includes version 9.
pub const FORMAT_CATALOG: u32 = 10;
/// This build reads all versions up to this one.
pub const FORMAT_MAX: u32 = FORMAT_CATALOG;

/// The facts that only a log of version 6 or later has: its requested version, and the offset of its last recovery.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Era {
    /// The highest of these versions that a machine entry has asked for, or 0.
    pub raised_to: u32,
    /// The offset that keeps new ids and fencing tokens above those that a recovery has lost. See
    /// [`crate::log::recovery`].
    pub base: u64,
}

impl Era {
    pub fn is_raised(self) -> bool {
        self.raised_to >= FORMAT_RAISED
    }
}

/// How the commands at some place of a log are encoded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogFormat {
    #[default]
    MessagePack,
    /// Release 0.1.0 has written the commands. Its nodes did not announce which commands they read.
    Postcard,
    /// The entry `at` has ended the Postcard commands.
    Converted { at: Index },
}

impl LogFormat {
    /// The version of a snapshot at this place.
    pub fn version(self) -> u32 {
        match self {
            LogFormat::MessagePack => FORMAT_FIRST,
            LogFormat::Postcard | LogFormat::Converted { .. } => FORMAT_CONVERTED,
        }
    }
}

/// A newer build has written the data. The text continues a sentence that names this data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "has format version {found}, and this build reads versions up to {FORMAT_MAX}: start the build that wrote it, or a \
     newer one"
)]
pub struct UnknownFormat {
    pub found: u32,
}

/// Checks the version of a file, a snapshot or an entry.
pub fn check(version: u32) -> Result<(), UnknownFormat> {
    if (FORMAT_FIRST..=FORMAT_MAX).contains(&version) { Ok(()) } else { Err(UnknownFormat { found: version }) }
}
