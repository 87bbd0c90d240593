//! `DiskStateMachine`, the trait that an application implements to replicate a state that it keeps in files.
//!
//! A *bookmark* names the last command that the state includes. An *image* is a copy of the whole state as one sequence
//! of bytes, for another node or a backup.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use slimcluster_core::machine::ReadableCommands;

use super::{Batch, Bookmark, DiskError, Image};

/// A replicated state in files: every node applies the same commands in the same order.
///
/// Commands must be as deterministic as those of a [`StateMachine`](crate::StateMachine). The machine stores a
/// [`Bookmark`] with its data, and the node continues there after a start. One thread calls all methods that take
/// `&mut self`, and they may block.
///
/// A refusal of a command is a `Reply`, and is the same on every node. A [`DiskError`] concerns this node alone. A
/// panic counts as [`DiskError::Failed`].
pub trait DiskStateMachine: Sized + Send + 'static {
    /// The commands that change the state. They are always encoded as MessagePack.
    type Command: Serialize + DeserializeOwned + Send + 'static;
    /// The result of a command, for the caller of `submit`.
    type Reply: Serialize + DeserializeOwned + Send + 'static;
    /// Reads the state on other threads, while commands are applied. It must see whole batches only, and each batch
    /// from the end of its `apply` on. It must keep working after an `import`.
    type Reader: Clone + Send + Sync + 'static;

    /// Like [`StateMachine::VERSION`](crate::StateMachine::VERSION).
    const VERSION: u32 = 1;

    /// Like [`StateMachine::since`](crate::StateMachine::since).
    fn since(_command: &Self::Command) -> u32 {
        1
    }

    /// The variants of `Command` that this build can apply. A command is refused while some node lacks its variant.
    /// The default asks serde. At most 999 names of up to 255 bytes are allowed.
    fn variants(&self) -> Vec<String> {
        ReadableCommands::of::<Self::Command>(Self::VERSION).variants
    }

    /// The version of a library that decides what commands do, if two versions may decide differently. All commands
    /// are refused while two nodes name different ones.
    ///
    /// The exception is an *engine-free* command: a variant with data whose name begins with U+0001. Its effect must
    /// not depend on the engine. It is applied if all nodes list it in [`variants`](Self::variants), whatever their
    /// engines are.
    fn engine(&self) -> String {
        String::new()
    }

    /// Called once, before `open`.
    fn reader(&self) -> Self::Reader;

    /// Opens the state in `folder`, and returns its bookmark. An empty folder is the state before the first command.
    /// The call should not read the whole state. It is repeated after an `import`, and after [`DiskError::Full`].
    ///
    /// After a power loss, the state may lack whole batches since the last `sync`. The node then applies them again.
    ///
    /// # Errors
    /// [`DiskError::Damaged`] makes the node fetch the state from another one.
    fn open(&mut self, folder: &Path) -> Result<Bookmark, DiskError>;

    /// Applies at least one command of `batch`, and stores the changes and [`Batch::bookmark`] atomically. They need
    /// not be durable yet. The nodes cut their batches differently, so no result may depend on the batch.
    ///
    /// # Errors
    /// Nothing of the batch may stay. After [`DiskError::Full`], the same commands come again.
    fn apply(&mut self, batch: &mut Batch<'_, Self>) -> Result<(), DiskError>;

    /// Makes all batches so far durable. The node calls this before it frees a part of its log.
    ///
    /// # Errors
    /// See [`DiskError`].
    fn sync(&mut self) -> Result<(), DiskError>;

    /// Returns the present state with its bookmark as an image, for another node or a backup. Commands wait during the
    /// call, so it should copy nothing large. The node drops one image before it asks for the next one.
    ///
    /// Returns `None` if the machine cannot make an image now. The node then asks again.
    ///
    /// # Errors
    /// See [`DiskError`].
    fn export(&mut self) -> Result<Option<Arc<dyn Image>>, DiskError>;

    /// Durably replaces everything in `folder` by the state in `file`, which has the bytes of an image and is synced.
    /// The machine may be open, damaged, or not opened yet. `open` follows.
    ///
    /// The last step may be to rename `file` into the folder. After a crash, the call is repeated while `file` exists.
    ///
    /// # Errors
    /// See [`DiskError`].
    fn import(&mut self, folder: &Path, file: &Path) -> Result<(), DiskError>;

    /// Names a file in `folder` that mostly has the same bytes as an image, at the same offsets. A node whose state is
    /// outdated or damaged then copies the equal pieces from that file, and fetches only the others.
    ///
    /// The node calls this before each fetch, on another thread, and only reads the file. The file may be missing,
    /// damaged or changing, because each piece must have the hash that the sender names. Do not name a file on which
    /// this process holds `fcntl` locks, as SQLite does: closing it would release them.
    fn similar_file(_folder: &Path) -> Option<PathBuf> {
        None
    }

    /// Does a little work in the background, such as verifying a part of the files. Called about once a second.
    /// Store the position of a pass that takes hours, or regular restarts keep it from reaching the end.
    ///
    /// # Errors
    /// See [`DiskError`].
    fn upkeep(&mut self) -> Result<(), DiskError> {
        Ok(())
    }
}
