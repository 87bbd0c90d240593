//! SQLite's temporary files: sorts, statement journals, temporary tables and `VACUUM`.
//!
//! `pages/src/scratch.rs` chooses their folder, and needs the data directory of a node for that. But SQLite does not
//! say for which connection it opens such a file. So thread-local values link the two: the file belongs to the database
//! that last began a transaction on this thread, and its failure counts against the statement that runs on this thread.
//!
//! # Assumption: an I/O error in a temporary file occurs on the statement's thread
//!
//! When a temporary file has an I/O error, the VFS blames the transaction that runs on the current thread, and makes
//! its remaining statements fail too. This assumption is not checked, and is false if `PRAGMA threads` lets SQLite sort
//! on helper threads. The sorting statement then still fails, and SQLite rolls back the transaction, but each later
//! statement commits by itself. A program may then continue only if rusqlite's `is_autocommit()`, or its driver's
//! equivalent, is false.

use std::cell::{Cell, RefCell};
use std::sync::{Arc, Weak};

use super::journal::Journal;
use crate::replica::{Node, Replica};

thread_local! {
    static LAST_USED: RefCell<Weak<Replica>> = const { RefCell::new(Weak::new()) };
    static HAS_FAILED: Cell<bool> = const { Cell::new(false) };
}

/// A transaction of this database begins on this thread.
pub(super) fn on_transaction(replica: &Arc<Replica>) {
    HAS_FAILED.set(false);
    // This fails only while the thread ends.
    let _ = LAST_USED.try_with(|last| last.replace(Arc::downgrade(replica)));
}

/// Creates a temporary file. `None` if no node of this process runs.
pub(crate) fn open() -> Option<Journal> {
    let last = LAST_USED.try_with(|last| last.borrow().upgrade()).ok().flatten();
    let last = last.filter(|replica| !replica.cluster().is_stopped() && !replica.is_removed());
    last.or_else(Node::any_replica).map(Journal::new)
}

pub(crate) fn note_failure() {
    HAS_FAILED.set(true);
}

/// Whether a temporary file has failed on this thread since the last call.
pub(crate) fn take_failure() -> bool {
    HAS_FAILED.take()
}

/// Like [`take_failure`], but leaves the flag set.
pub(crate) fn has_failed() -> bool {
    HAS_FAILED.get()
}
