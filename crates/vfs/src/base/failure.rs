//! Why a statement has failed. SQLite takes only a number from a VFS, so the cause travels in the extended error code.
//!
//! The details do not fit into that code. They stay in a thread-local [`Failure`], which the program can take.

use std::cell::Cell;
use std::ffi::c_int;
use std::fmt;

use libsqlite3_sys::{SQLITE_BUSY, SQLITE_CANTOPEN, SQLITE_FULL, SQLITE_INTERRUPT, SQLITE_IOERR};
use slimcluster::disk::DiskError;
use slimcluster_pages::PageError;

thread_local! {
    static LAST: Cell<Option<Failure>> = const { Cell::new(None) };
}

/// Why the cluster has failed a statement. The statement has committed nothing, except with [`Cause::Unknown`].
///
/// A failed statement returns the usual error type of your driver, such as `sqlx::Error`. Pass its SQLite extended
/// result code to [`Cause::of_code`] to get the cause. Except for `Busy`, the number of a variant is the second byte of
/// that code (`code >> 8`).
///
/// A `Cause` and a [`Failure`] both convert into `slimcluster::Error`. The HTTP status is 504 for `Unknown`, 413 for
/// `TooLarge`, 500 for `Refused`, and 503 for the other causes.
// The numbers are the second byte of the extended code. Those of SQLite itself are below 40.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Cause {
    /// `SQLITE_BUSY`, as with a local file: another transaction holds the write lock, or has committed since this
    /// transaction first read. Run the transaction again.
    Busy = 0,
    /// **The commit may have happened, or may still happen.** So a plain read cannot prove that it has failed. Check
    /// for its effect within the write transaction that repeats it, for example by a unique request id.
    ///
    /// No majority has acknowledged the commit in time, or this node has stopped or lost its disk during the commit.
    /// `SQLITE_INTERRUPT` also maps to this cause.
    Unknown = 200,
    /// This node cannot reach a majority, is repairing its files, or has stopped. Or some node has not attached the
    /// database yet. Try again, preferably on another node.
    Unavailable = 201,
    /// Another node has taken the write lock, an earlier commit or statement has failed, the schema has changed, or the
    /// database version that the transaction reads was discarded. Run the transaction again.
    Interrupted = 202,
    /// The transaction has blocked other writers for longer than [`Options::hold_max`](crate::Options::hold_max)
    /// allows. Shorten the transaction, or raise that setting.
    TooSlow = 203,
    /// The transaction has changed more data than
    /// [`Options::transaction_bytes_max`](crate::Options::transaction_bytes_max) allows. Split the transaction, or
    /// raise that setting.
    TooLarge = 204,
    /// The disk of this node is full or has no room for a large commit, or the process has no free file descriptor.
    DiskFull = 205,
    /// The connection URL does not name an attached database, the database is removed, or the program uses an SQLite
    /// feature that cannot work in a cluster. `docs/reference/sqlite-differences.md` lists those features.
    Refused = 206,
}

/// A [`Cause`] with its details and its remedy. The node also logs it, unless it is [`Cause::Busy`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
#[non_exhaustive]
pub struct Failure {
    cause: Cause,
    reason: String,
}

impl Cause {
    /// Reads an extended error code of SQLite. Returns `None` for other errors, such as a duplicate key.
    ///
    /// `SQLITE_INTERRUPT` gives [`Cause::Unknown`], because a write with `RETURNING` has no other code for a failed
    /// commit. Its [`Failure`] has the true cause.
    pub fn of_code(extended_code: i32) -> Option<Self> {
        use Cause::*;
        let all = [Unknown, Unavailable, Interrupted, TooSlow, TooLarge, DiskFull, Refused];
        // The low byte is SQLite's primary code, and the next one is the number of a `Cause`.
        match extended_code & 0xff {
            SQLITE_BUSY => Some(Busy),
            SQLITE_INTERRUPT => Some(Unknown),
            SQLITE_CANTOPEN | SQLITE_FULL | SQLITE_IOERR => all.into_iter().find(|it| *it as i32 == extended_code >> 8),
            _ => None,
        }
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Cause::Busy => "not committed: another transaction came first",
            Cause::Unknown => "the commit may have happened, or may still happen",
            Cause::Unavailable => "not committed: this node reaches no majority, repairs its files, or has stopped",
            Cause::Interrupted => "not committed: the transaction has lost its write lock or its version",
            Cause::TooSlow => "not committed: the transaction has held up other writers for too long",
            Cause::TooLarge => "not committed: the transaction changes too much",
            Cause::DiskFull => "not committed: the disk is full",
            Cause::Refused => "not committed: the database is unknown or removed, or this cannot work in a cluster",
        })
    }
}

impl Failure {
    /// The kind of the failure.
    pub fn cause(&self) -> Cause {
        self.cause
    }

    /// Takes the failure of the last transaction on this thread. This is for diesel, which hides SQLite's codes. Call
    /// it right after the error.
    pub fn take_from_thread() -> Option<Self> {
        LAST.try_with(Cell::take).ok().flatten()
    }

    pub(crate) fn new(cause: Cause, reason: impl fmt::Display) -> Self {
        Failure { cause, reason: reason.to_string() }
    }

    /// Stores the failure for [`Failure::take_from_thread`].
    pub(crate) fn leave_on_thread(self) {
        // This fails only while the thread ends.
        let _ = LAST.try_with(|last| last.set(Some(self)));
    }

    /// The extended code for SQLite. `primary` is the code with which this call of the VFS usually fails, such as
    /// `SQLITE_IOERR`.
    pub(crate) fn code(&self, primary: c_int) -> c_int {
        match self.cause {
            Cause::Busy => SQLITE_BUSY,
            Cause::TooLarge | Cause::DiskFull => SQLITE_FULL | (self.cause as c_int) << 8,
            cause => primary | (cause as c_int) << 8,
        }
    }

    /// Converts an error of `slimcluster-pages`. It is not a `From`, which would make the inner crate a part of the
    /// interface.
    pub(crate) fn of(error: impl Into<PageError>) -> Self {
        let error = error.into();
        let cause = match error {
            PageError::Busy | PageError::Outdated | PageError::BaseLost => Cause::Busy,
            PageError::TooSlow(_) => Cause::TooSlow,
            PageError::Displaced | PageError::Expired(_) => Cause::Interrupted,
            PageError::TooLarge(_) => Cause::TooLarge,
            PageError::Removed => Cause::Refused,
            PageError::Disk(DiskError::Full(_)) | PageError::NoRoom { .. } => Cause::DiskFull,
            PageError::Unavailable(_) | PageError::Disk(_) => Cause::Unavailable,
            PageError::Unknown(_) => Cause::Unknown,
        };
        if matches!(error, PageError::Disk(DiskError::Damaged(_))) {
            // The store only describes the damage. It may be that of a temporary file, which no repair replaces.
            return Failure::new(cause, format!("{error}: try again on another node, and check the disk of this one"));
        }
        Failure::new(cause, error)
    }
}
