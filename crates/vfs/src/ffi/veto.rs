//! The *veto*: turns the result of a single statement into an error, after SQLite has computed it.
//!
//! This is required if the commit before the first row of `RETURNING` fails, or if the statement has read a stale
//! version, or a commit that is then lost. At both moments, SQLite accepts no error from the VFS.
//!
//! The veto rests on three assumptions. `ffi/mod.rs` describes the *self-test* and the *slow path*.
//!
//! # Assumption: SQLite calls the progress handler once more before a step returns
//!
//! That call comes after the trace of a row, and after the rollback of a failed statement. If the handler says "stop"
//! then, the step gives `SQLITE_INTERRUPT`. SQLite does not document that. If the self-test does not see this last
//! call, the VFS logs a warning and uses the slow path.
//!
//! The VFS also checks each write with `RETURNING`: it commits the write before the first row only if SQLite has
//! already called the handler in that `sqlite3_step`. Otherwise the VFS could not replace the row with an error if the
//! commit failed.
//!
//! # Assumption: SQLite restarts a step if taking a lock returns `SQLITE_SCHEMA`
//!
//! SQLite plans the calls of the handler when a step begins. So the handler must be *armed* by then: set, with an
//! interval of one instruction. A program that removes its own handler leaves none. A write that needs the veto then
//! reinstalls the handler, and gets `SQLITE_SCHEMA` for its lock, which makes SQLite begin the step again. No check is
//! required: if SQLite does not restart the step, the statement fails with `SQLITE_SCHEMA`, and has changed nothing.
//!
//! # Assumption: `sqlite3_reset` of a halted statement works inside the progress handler
//!
//! **SQLite's documentation forbids calling `sqlite3_reset` there.** The VFS uses this reset to erase the message
//! "UNIQUE constraint failed" when the conflicting row belonged to a commit that was lost. No other call erases the
//! message.
//!
//! The self-test checks the resulting error code and message. If the test fails, the VFS logs a warning and uses the
//! slow path.

use std::cell::Cell;
use std::ffi::{CStr, c_int, c_void};
use std::ptr;
use std::sync::OnceLock;

use libsqlite3_sys::*;
use slimcluster::log;

use super::Handle;
use super::owner::statements;
use super::private_fields::{Callbacks, find_result_code};
use super::veto_state::{Interval, Pace, Plan, Watch};

const NO_RESULT_CODE: &str = "this SQLite hides the result code of a statement, so after a duplicate key, other \
                              connections may miss that row until the transaction has ended";

/// Set only if the linked SQLite has passed the probe.
static CALLBACKS: OnceLock<Callbacks> = OnceLock::new();

pub(super) struct Veto {
    connection: *mut sqlite3,
    watch: Cell<Watch<*mut sqlite3_stmt>>,
    plan: Cell<Plan<*mut sqlite3_stmt>>,
    pace: Cell<Pace>,
}

/// The places at which a connection stores its callbacks. `None` if the veto does not work with this SQLite.
pub(super) fn callbacks() -> Option<&'static Callbacks> {
    CALLBACKS.get()
}

/// Tests on a database in memory that the veto works with the linked SQLite, and that its result codes can be read.
pub(super) fn probe_linked_sqlite() {
    let probe = || {
        let handle = Handle::open(":memory:".as_ref(), SQLITE_OPEN_READWRITE).ok()?;
        handle.run(c"CREATE TABLE t (a UNIQUE); INSERT INTO t VALUES (1)").ok()?;
        let veto = Veto::new(handle.0);
        // SAFETY: the connection is this function's own, and runs no statement after `veto` is dropped.
        unsafe {
            if !find_result_code(handle.0) {
                log!(WARN, "{NO_RESULT_CODE}");
            }
            let callbacks = Callbacks::find(handle.0)?;
            veto.set_interval(Interval::Short);
            let is_vetoed = |sql: &CStr| {
                let mut statement = ptr::null_mut();
                sqlite3_prepare_v2(handle.0, sql.as_ptr(), -1, &raw mut statement, ptr::null_mut());
                veto.fail_row(statement);
                let error = handle.check(sqlite3_step(statement));
                sqlite3_finalize(statement);
                error.is_err_and(|error| error.code == SQLITE_INTERRUPT && error.message == "interrupted")
            };
            // The two moments of a veto: after a row, and after a statement has failed on a duplicate key.
            [c"SELECT a FROM t", c"INSERT INTO t VALUES (1)"].into_iter().all(is_vetoed).then_some(callbacks)
        }
    };
    match probe() {
        Some(callbacks) => drop(CALLBACKS.set(callbacks)),
        None => log!(
            WARN,
            "this SQLite cannot turn a computed result into an error, so writes outside a transaction wait for \
             earlier commits, and are slower"
        ),
    }
}

/// All methods run within calls of the connection, which outlives them.
impl Veto {
    pub fn new(connection: *mut sqlite3) -> Self {
        Veto { connection, watch: Watch::Idle.into(), plan: Plan::Planned.into(), pace: Cell::default() }
    }

    /// Sets the handler, unless the program has its own. This value must not move afterwards.
    pub fn arm(&self) {
        let was_long = self.pace.replace(self.pace.get().with_interval(Interval::Short)).interval == Interval::Long;
        // Either no handler is set, or it is ours and needs the short interval back.
        if self.handler() == Some(0) || was_long && self.is_armed() {
            self.set_interval(Interval::Short);
        }
    }

    /// Whether SQLite should call the handler in the running step. A lock comes before the first call, so `was_called`
    /// cannot tell that yet.
    pub fn is_planned(&self) -> bool {
        self.is_armed() && self.plan.get() == Plan::Planned
    }

    pub fn was_called(&self) -> bool {
        self.pace.get().was_called
    }

    /// The first step of a write begins. `needs_veto` says that it returns rows outside a transaction.
    pub fn on_write(&self, statement: *mut sqlite3_stmt, needs_veto: bool) {
        self.pace.update(Pace::with_new_write);
        let was_armed = self.is_armed();
        // A handler that is set only now comes too late for the running step.
        self.arm();
        self.plan.set(Plan::of_write(statement, was_armed, needs_veto && self.is_armed()));
    }

    /// Whether the present lock must answer `SQLITE_SCHEMA`. It is true only once.
    pub fn take_restart(&self) -> bool {
        matches!(self.plan.replace(self.plan.get().restarted()), Plan::MustRestart(_))
    }

    fn is_armed(&self) -> bool {
        self.handler() == Some(on_progress as *const () as usize) && self.pace.get().interval == Interval::Short
    }

    /// Chooses the statement that a veto would fail.
    pub fn watch(&self, statement: *mut sqlite3_stmt) {
        self.watch.update(|watch| watch.watch(statement));
    }

    /// Makes the present step of the watched statement fail. Returns false if there is none.
    pub fn request(&self) -> bool {
        self.watch.update(Watch::request);
        self.watch.get() != Watch::Idle
    }

    /// Turns the row that this statement is about to return into an error.
    pub fn fail_row(&self, statement: *mut sqlite3_stmt) {
        self.watch(statement);
        self.request();
    }

    /// A statement begins, or has a row. The count towards the long interval starts again.
    pub fn on_step(&self) {
        self.pace.update(Pace::stepped);
    }

    pub fn on_end(&self, statement: *mut sqlite3_stmt) {
        self.pace.update(Pace::ended);
        self.plan.update(|plan| plan.ended(statement));
        self.watch.update(|watch| watch.ended(statement));
        self.arm();
    }

    /// The address of the connection's progress handler, or 0. `None` if it cannot be read.
    fn handler(&self) -> Option<usize> {
        // SAFETY: see above.
        callbacks().map(|callbacks| unsafe { callbacks.progress.read(self.connection) })
    }

    fn set_interval(&self, interval: Interval) {
        self.pace.update(|pace| pace.with_interval(interval));
        let instructions = if interval == Interval::Short { 1 } else { c_int::MAX };
        let this = ptr::from_ref(self).cast_mut().cast();
        // SAFETY: see above.
        unsafe { sqlite3_progress_handler(self.connection, instructions, Some(on_progress), this) };
    }

    /// Returns true to interrupt, once the watched statement has its row or has halted.
    #[cold]
    fn fire(&self, statement: *mut sqlite3_stmt) -> bool {
        // SAFETY: the statement is in the list of the connection. SQLite has halted it before the reset.
        unsafe {
            // The program has finalized the watched statement meanwhile.
            if statements(self.connection).all(|known| known != statement) {
                self.watch.update(Watch::served);
                return false;
            }
            // A blob is a statement without SQL or columns. It is watched only at its row, and its end is not reported.
            if sqlite3_sql(statement).is_null() {
                self.watch.update(|watch| watch.ended(statement));
                return true;
            }
            let has_halted = sqlite3_stmt_busy(statement) == 0;
            // The statement is still computing its result, so the request waits for a later call.
            if !has_halted && sqlite3_data_count(statement) == 0 {
                return false;
            }
            self.watch.update(Watch::served);
            // Otherwise the message would stay, such as "UNIQUE constraint failed". SQLite's documents forbid this
            // call here, but nothing else erases a message. The probe checks that it works.
            if has_halted {
                sqlite3_reset(statement);
            }
        }
        true
    }
}

#[inline(never)]
unsafe extern "C" fn on_progress(veto: *mut c_void) -> c_int {
    // SAFETY: `set_interval` has passed this value.
    let veto = unsafe { &*veto.cast::<Veto>() };
    let watch = veto.watch.get();
    if let Watch::Requested(statement) = watch {
        return veto.fire(statement).into();
    }
    let pace = veto.pace.get().called(watch != Watch::Idle);
    if veto.pace.replace(pace).interval != pace.interval {
        veto.set_interval(pace.interval);
    }
    0
}
