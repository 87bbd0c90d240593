//! The state of one connection to a replicated database, and its trace hook.
//!
//! A VFS sees only files. SQLite's trace hook also tells when a statement begins, has a row, and ends. Three safeguards
//! need that: `session/transaction_tracker.rs` (no half transactions), `ffi/early_commit.rs` (`RETURNING`), and
//! `ffi/veto.rs` (turns a false result into an error).
//!
//! An auto-extension sets the hook on each new connection. A program may replace it by its own. This crate then takes
//! it back when a transaction fails.
//!
//! When a failure makes SQLite roll a transaction back, the tracker opens a *stand-in*: an empty transaction whose
//! statements fail, so that they cannot commit one by one. If the program had replaced the trace hook, the transaction
//! is only *lost*: reads work, and writes fail.
//!
//! # Assumption: SQLite runs automatic extensions for each connection
//!
//! Besides the hooks, the extension gives each connection an SQL function `slimcluster_request` and a virtual table
//! module `slimcluster_flush`. A program can safely remove the function and the module.
//!
//! The VFS checks the result of `sqlite3_auto_extension`, and checks for the hooks whenever a connection takes the
//! write lock. If a check fails, `attach` or the write fails, with the advice to use a bundled SQLite. The system
//! SQLite of macOS fails here.

use std::cell::{Cell, OnceCell, Ref, RefCell};
use std::collections::BTreeMap;
use std::ffi::{CStr, CString, c_char, c_int, c_uint, c_void};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::ptr;
use std::sync::{Arc, Mutex, Weak};
use std::time::Instant;

use libsqlite3_sys::*;

use super::columns::CachedColumns;
use super::early_commit::{self, EarlyCommit};
use super::file::File;
use super::owner::{describe, running};
use super::private_fields::has_violated_constraint;
use super::veto::{self, Veto};
use super::vfs::is_ours;
use crate::Failure;
use crate::base::address::Scheme;
use crate::base::lock;
use crate::mutants::mutant;
use crate::replica::Request;
use crate::session::{Event, Failures, Session, Statement, TransactionTracker, WAIT_MIN, temporary};

// `SQLITE_TRACE_STMT`, `_PROFILE` and `_ROW`, whose type differs between the versions of `libsqlite3-sys`.
const BEGINS: c_uint = 1;
/// This event follows a commit in `sqlite3_step`, and precedes one in `sqlite3_reset`.
const ENDS: c_uint = 2;
/// After a change of the schema, a statement ends and runs again without `BEGINS`. Only this event shows that.
const HAS_ROW: c_uint = 4;
/// `SQLITE_DBCONFIG_ENABLE_QPSG`, which the oldest bindings lack.
const STABLE_QUERY_PLANS: c_int = 1007;
/// `SQLITE_DIRECTONLY`, which keeps a function out of triggers and views. The oldest bindings lack it, too.
const DIRECT_ONLY: c_int = 0x80000;
/// From this version on, `sqlite3_serialize` reports the error of a read.
const SERIALIZE_FAILS_SINCE: c_int = 3_055_000;

/// The hooks of all connections, by the path of the main file. Each connection spells that path differently.
static ALL: Mutex<BTreeMap<Vec<u8>, Weak<Hooks>>> = Mutex::new(BTreeMap::new());

/// All methods run within calls of the connection. So it is open, and no other thread uses it.
pub(super) struct Hooks {
    pub connection: *mut sqlite3,
    path: Vec<u8>,
    pub veto: Veto,
    pub early: EarlyCommit,
    /// The open transaction is a migration under an *inferred* migration lock: one that the library has taken because a
    /// statement looked like the start of migrations.
    pub is_migrating: Cell<bool>,
    /// SQLite re-enters the hooks, so no borrow may last through a call into it.
    failures: RefCell<Failures>,
    /// The connection has compiled a pragma about the whole file, which may run at any later time.
    pub has_whole_file_work: Cell<bool>,
    /// The connection has asked for a journal mode without a file.
    pub may_lack_journal: Cell<bool>,
    /// A blob has taken the write lock, outside a transaction.
    pub is_lock_of_blob: Cell<bool>,
    /// The request that a pool has passed to this connection.
    pooled_request: RefCell<Option<Arc<Request>>>,
    /// The open transaction reads pending commits, which is safe only within its request.
    relies_on_request: Cell<bool>,
    /// Set for a connection of sqlx.
    columns: OnceCell<CachedColumns>,
    /// This crate runs statements of its own, which the trace hook must ignore.
    runs_own_sql: Cell<bool>,

    /// The writes whose rows the driver still reads, so that it will see the result of their commit.
    stepped_writes: RefCell<Vec<*mut sqlite3_stmt>>,
}

// SAFETY: see above.
unsafe impl Send for Hooks {}
// SAFETY: see above.
unsafe impl Sync for Hooks {}

/// Lets SQLite call [`on_open`]. Returns false if it refuses. A repeated call changes nothing.
pub(super) fn install() -> bool {
    // SAFETY: the function has the signature of an extension.
    unsafe { sqlite3_auto_extension(Some(on_open)) == SQLITE_OK }
}

/// SQLite calls this for each new connection of the process. The type of the message differs between the versions.
unsafe extern "C" fn on_open<M>(connection: *mut sqlite3, _: *mut M, routines: *const sqlite3_api_routines) -> c_int {
    // SAFETY: the connection is open, and its name is null or a C string.
    unsafe {
        let path = sqlite3_db_filename(connection, c"main".as_ptr());
        if !is_ours(path) {
            return SQLITE_OK;
        }
        // The early commit needs two newer functions of SQLite, which only this table offers without linking them.
        early_commit::find_functions(routines);
        // Lets SQLite borrow pages from the shared block cache, instead of copying them.
        super::mapped::enable(connection);
        let hooks = Arc::new(Hooks {
            connection,
            path: CStr::from_ptr(path).to_bytes().to_vec(),
            veto: Veto::new(connection),
            early: Default::default(),
            is_migrating: Default::default(),
            failures: Default::default(),
            has_whole_file_work: Default::default(),
            may_lack_journal: Default::default(),
            is_lock_of_blob: Default::default(),
            pooled_request: Default::default(),
            relies_on_request: Default::default(),
            columns: Default::default(),
            runs_own_sql: Default::default(),

            stepped_writes: Default::default(),
        });
        lock(&ALL).insert(hooks.path.clone(), Arc::downgrade(&hooks));
        // Callbacks have no destructor. So the main file, a module and a function each keep the hooks alive. A program
        // can lose any of them while its connection is open, for example the file by `sqlite3_deserialize`.
        // The first call of `hooks()` makes the file keep its reference.
        hooks.with_file(|file| file.owner.is_main = file.owner.hooks().is_some());
        if hooks.with_session(|session| session.access.scheme) == Some(Scheme::Sqlx) {
            hooks.columns.get_or_init(CachedColumns::default);
        }
        if hooks.with_session(|session| session.replica.options().has_stable_plans) == Some(true) {
            sqlite3_db_config(connection, STABLE_QUERY_PLANS, c_int::from(true), ptr::null_mut::<c_int>());
        }
        let this = hooks.share();
        let name = c"slimcluster_request".as_ptr();
        let code = sqlite3_create_function_v2(
            connection,
            name,
            1,
            SQLITE_UTF8 | DIRECT_ONLY,
            this,
            Some(set_request),
            None,
            None,
            Some(release),
        );
        if code == SQLITE_OK {
            sqlite3_trace_v2(connection, BEGINS | ENDS | HAS_ROW, Some(trace), this);
            // diesel sets none. Only the busy handler repeats a statement that was not expected to write.
            sqlite3_busy_timeout(connection, WAIT_MIN.as_millis() as c_int);
            // Sets the progress handler of the veto, and registers the virtual table that the early commit needs.
            hooks.veto.arm();
            hooks.add_failing_table();
        }
        code
    }
}

/// `slimcluster_request(number)`, by which a pool of sqlx tells the connection its request.
unsafe extern "C" fn set_request(context: *mut sqlite3_context, _: c_int, arguments: *mut *mut sqlite3_value) {
    // SAFETY: `on_open` has passed the hooks, and has declared one argument.
    let (hooks, number) = unsafe { (&*sqlite3_user_data(context).cast::<Hooks>(), sqlite3_value_int64(*arguments)) };
    hooks.pooled_request.replace(Request::with_number(number));
}

pub(super) unsafe extern "C" fn release(hooks: *mut c_void) {
    // SAFETY: the value comes from `Hooks::share`, and SQLite calls a destructor once.
    drop(unsafe { Arc::from_raw(hooks.cast::<Hooks>()) });
}

impl Drop for Hooks {
    fn drop(&mut self) {
        lock(&ALL).remove(&self.path);
    }
}

#[inline(never)]
unsafe extern "C" fn trace(event: c_uint, hooks: *mut c_void, statement: *mut c_void, sql: *mut c_void) -> c_int {
    // SAFETY: `on_open` has passed the hooks. SQLite passes a statement of their connection, and with `BEGINS` a text.
    let _ = catch_unwind(AssertUnwindSafe(|| unsafe {
        let hooks = &*hooks.cast::<Hooks>();
        match event {
            _ if hooks.runs_own_sql.get() => {}
            BEGINS => hooks.on_begin(statement.cast(), sql.cast()),
            HAS_ROW => hooks.on_row(statement.cast()),
            _ => hooks.on_end(statement.cast()),
        }
    }));
    0
}

impl Hooks {
    /// # Safety
    /// The caller runs within a call of the connection that has this main file.
    pub unsafe fn of(path: &[u8]) -> Option<Arc<Hooks>> {
        lock(&ALL).get(path)?.upgrade()
    }

    /// Keeps the hooks alive until [`release`].
    pub fn share(self: &Arc<Self>) -> *mut c_void {
        Arc::into_raw(Arc::clone(self)).cast_mut().cast()
    }

    /// Updates the failures, and runs the SQL that they ask for.
    pub fn report(&self, event: Event<'_>) {
        let sql = self.failures.borrow_mut().on(event);
        if let Some(Ok(sql)) = sql.map(|sql| CString::new(sql.into_owned())) {
            self.run(&sql);
        }
    }

    pub fn has_failed_statement(&self) -> bool {
        self.failures.borrow().has_failed_statement()
    }

    fn transaction(&self) -> Ref<'_, TransactionTracker> {
        Ref::map(self.failures.borrow(), Failures::transaction)
    }

    /// Whether a failure has undone the writes of the open transaction.
    pub fn is_write_lost(&self) -> bool {
        self.failures.borrow().has_lost_write() || temporary::has_failed()
    }

    /// Whether the veto works: the program has replaced neither the trace hook nor the progress handler, and that
    /// handler was set when the running write began.
    pub fn can_veto(&self) -> bool {
        self.has_trace() == Some(true) && self.veto.is_planned()
    }

    /// The innermost request to which the running statement belongs.
    pub fn request(&self) -> Option<Arc<Request>> {
        Request::current().or_else(|| self.pooled_request.borrow().clone())
    }

    /// `session` has chosen its version for the statement `first`.
    pub fn on_version(&self, session: &mut Session, first: Statement) -> Result<(), Failure> {
        if session.relies_on_request() {
            self.relies_on_request.set(true);
        }
        if needs_preload(first) {
            // SQLite releases no lock that it has not got.
            session.preload().inspect_err(|_| drop(session.end()))?;
        }
        Ok(())
    }

    /// # Safety
    /// The statement runs.
    pub unsafe fn check_columns(&self, statement: *mut sqlite3_stmt) -> Result<(), Failure> {
        // SAFETY: see above.
        self.columns.get().map_or(Ok(()), |columns| unsafe { columns.check(statement) })
    }

    /// Whether the trace hook is still this crate's. `None` if the callbacks of this SQLite cannot be read.
    pub fn has_trace(&self) -> Option<bool> {
        // SAFETY: see `Hooks`.
        let hook = veto::callbacks().map(|callbacks| unsafe { callbacks.trace.read(self.connection) });
        hook.map(|hook| hook == trace as *const () as usize)
    }

    /// A file has failed. Restores this crate's trace hook if that was within a transaction, and the program had
    /// replaced the hook. Returns whether it did.
    pub fn take_trace_back(&self) -> bool {
        let is_needed = self.has_trace() == Some(false) && (self.is_in_transaction() || self.is_lost());
        if is_needed {
            self.report(Event::TraceTakenBack(Instant::now()));
            let this = ptr::from_ref(self).cast_mut().cast();
            // SAFETY: see `Hooks`. This is the pointer that `on_open` has passed.
            unsafe { sqlite3_trace_v2(self.connection, BEGINS | ENDS | HAS_ROW, Some(trace), this) };
        }
        is_needed
    }

    pub fn is_lost(&self) -> bool {
        self.transaction().is_lost()
    }

    /// Whether this write has given a row, and has neither ended nor been reset.
    pub fn is_still_stepped(&self, statement: *mut sqlite3_stmt) -> bool {
        self.stepped_writes.borrow().contains(&statement)
    }

    pub fn is_stand_in(&self) -> bool {
        self.transaction().is_stand_in() && self.is_in_transaction()
    }

    /// Runs `work` on the main file. No method of that file may be running, and `work` must not make SQLite call one.
    pub fn with_file<T>(&self, work: impl FnOnce(&mut File) -> T) -> Option<T> {
        let mut file: *mut sqlite3_file = ptr::null_mut();
        // SAFETY: see `Hooks`, and above.
        unsafe {
            sqlite3_file_control(self.connection, c"main".as_ptr(), SQLITE_FCNTL_FILE_POINTER, (&raw mut file).cast());
            File::if_ours(file).map(work)
        }
    }

    pub fn with_session<T>(&self, work: impl FnOnce(&mut Session) -> T) -> Option<T> {
        self.with_file(|file| file.session().map(work))?
    }

    /// Returns false if `check` fails. That failure is recorded like one of the main file.
    fn admits(&self, check: impl FnOnce(&mut Session) -> Result<(), Failure>) -> bool {
        self.with_file(|file| file.call_session(SQLITE_IOERR, |session, _| check(session)))
            .is_none_or(|code| code == SQLITE_OK)
    }

    /// Runs `work` while the trace hook ignores all statements.
    pub fn untraced<T>(&self, work: impl FnOnce() -> T) -> T {
        let before = self.runs_own_sql.replace(true);
        let result = work();
        self.runs_own_sql.set(before);
        result
    }

    pub fn run(&self, sql: &CStr) -> c_int {
        // SAFETY: see `Hooks`.
        self.untraced(|| unsafe { sqlite3_exec(self.connection, sql.as_ptr(), None, ptr::null_mut(), ptr::null_mut()) })
    }

    unsafe fn on_begin(&self, statement: *mut sqlite3_stmt, sql: *const c_char) {
        self.veto.on_step();
        // SAFETY: the statement runs. These functions only read its fields.
        unsafe {
            // A trace hook cannot return an error, so it interrupts the statement.
            // A write gets here for each run of a trigger, and describing its text each time would be quadratic.
            if self.has_whole_file_work.get()
                && sqlite3_stmt_readonly(statement) != 0
                && !self.admits_whole_file_work(describe(statement))
            {
                sqlite3_interrupt(self.connection);
            }
            // Triggers, and the statements that SQLite runs within another one, come with a comment as their text.
            if sql != sqlite3_sql(statement) {
                return;
            }
            // Forgets an earlier failure of a temporary file on this thread, which was that of another connection.
            temporary::take_failure();
            // A file may have failed outside any statement: in incremental blob IO, or in a compilation.
            if self.has_failed_statement() {
                self.track_transaction();
            }
            if self.is_lost() {
                self.report(Event::Waited(Instant::now()));
            }
            // A statement runs, so an inferred migration is no longer paused.
            let is_running = true;
            self.note_activity(is_running);
            let has_rows = sqlite3_column_count(statement) > 0;
            if has_rows && let Some(columns) = self.columns.get() {
                columns.on_begin(statement, CStr::from_ptr(sql));
                // Without a version, the lock refuses the statement, with a better code.
                let admits = |failure| self.admits(|session| if session.is_reading() { Err(failure) } else { Ok(()) });
                if columns.check(statement).is_err_and(|failure| !admits(failure)) {
                    sqlite3_interrupt(self.connection);
                }
            }
            if !has_rows {
                self.report(Event::Began(CStr::from_ptr(sql).to_bytes()));
            }
            if self.relies_on_request.get()
                && !TransactionTracker::is_rollback(CStr::from_ptr(sql).to_bytes())
                && !self.admits_pending_reads()
            {
                sqlite3_interrupt(self.connection);
            }
            if sqlite3_stmt_readonly(statement) == 0 {
                // A write with rows outside a transaction (`RETURNING`) needs the veto if its early commit fails.
                self.veto.on_write(statement, has_rows && !self.is_in_transaction());
                // After an early commit, the session must take the write lock again for this write, which can fail.
                if !self.admits(|session| session.on_write_statement(|| describe(statement))) {
                    sqlite3_interrupt(self.connection);
                }
                if has_rows && !self.is_in_transaction() {
                    self.prepare_early_commit();
                }
            }
        }
    }

    unsafe fn on_row(&self, statement: *mut sqlite3_stmt) {
        self.veto.on_step();
        // SQLite plans the calls of the progress handler when a step begins, so it must be set before the next one.
        self.veto.arm();
        // SAFETY: the statement runs, and has a row.
        unsafe {
            // This is the first row of a statement that may write: a pragma about the WAL, or a write with `RETURNING`.
            let is_first_of_write = sqlite3_stmt_readonly(statement) == 0
                && sqlite3_column_count(statement) > 0
                && !self.is_still_stepped(statement);
            if is_first_of_write {
                self.stepped_writes.borrow_mut().push(statement);
            }
            let has_wrong_columns = self.check_columns(statement).is_err_and(|failure| !self.admits(|_| Err(failure)));
            if has_wrong_columns || self.relies_on_request.get() && !self.admits_pending_reads() {
                return self.veto.fail_row(statement);
            }
            if is_first_of_write {
                self.answer_like_wal(statement);
                self.commit_early(statement);
                // Without an early commit, nothing has proved the row yet.
                if !self.is_in_transaction() && !self.admits(Session::prove_reads) {
                    self.veto.fail_row(statement);
                }
            }
        }
    }

    /// Whether the transaction may go on with its pending commits. Outside its request, this waits for them.
    fn admits_pending_reads(&self) -> bool {
        let is_committing = self.transaction().is_committing();
        self.admits(|session| {
            session.check_request(self.request().as_ref())?;
            if is_committing && session.relies_on_request() {
                session.before_commit_statement()?;
            }
            self.relies_on_request.set(session.relies_on_request());
            Ok(())
        })
    }

    /// Most pragmas never get this far, because SQLite compiles them again for each run (`ffi/pragmas.rs`).
    fn admits_whole_file_work(&self, statement: Statement) -> bool {
        // Beside an open query, an interrupt lasts. It must not fail the rollback of a failed transaction, whose
        // results are void anyway.
        if statement.is_about_whole_file && !self.is_in_transaction() && !self.admits(Session::before_whole_file_work) {
            return false;
        }
        // Without a version, the lock does this.
        !needs_preload(statement)
            || self.admits(|session| if session.is_reading() { session.preload() } else { Ok(()) })
    }

    fn on_end(&self, statement: *mut sqlite3_stmt) {
        self.stepped_writes.borrow_mut().retain(|write| *write != statement);
        self.veto.on_end(statement);
        if self.has_whole_file_work.get() {
            self.with_session(Session::end_preload);
        }
        // A temporary file does not know its connection, so it has left its failure on this thread.
        if temporary::take_failure() {
            self.report(Event::FileFailed);
        }
        self.release_leaked_read_lock(statement);
        // SAFETY: see `Hooks`. The statement lives during its event.
        if unsafe { has_violated_constraint(statement) }
            && !self.is_within_write(statement)
            && !mutant!(ViolationShownAtOnce)
        {
            self.with_session(Session::on_violation);
        }
        // After a failure in an inner statement, the outer one still runs. Its end updates the tracker.
        if !(self.has_failed_statement() && self.is_inner(statement)) {
            self.track_transaction();
        }
        self.maybe_note_pause(statement);
    }

    /// Before SQLite 3.53, the rollback of a write to an FTS5 table can leave the read lock held. The next query would
    /// then read that old version. The end of any read releases the lock, so this runs one.
    fn release_leaked_read_lock(&self, ended: *mut sqlite3_stmt) {
        // SAFETY: see `Hooks`. The statement lives during its event.
        let is_idle_after_write = unsafe {
            sqlite3_stmt_readonly(ended) == 0 && !self.is_in_transaction() && running(self.connection).next().is_none()
        };
        if is_idle_after_write && self.with_session(|session| session.is_reading()) == Some(true) {
            // Unlike a `SELECT`, this does not load the schema first, which would take a second lock.
            self.run(c"PRAGMA main.schema_version");
        }
    }

    /// Whether the statement runs within a step of another one.
    fn is_inner(&self, statement: *mut sqlite3_stmt) -> bool {
        // A running statement with a row only waits for the program. Without a row, it is in the middle of a step.
        // SAFETY: see `Hooks`.
        unsafe { running(self.connection).any(|it| it != statement && sqlite3_data_count(it) == 0) }
    }

    /// Whether another write has run the statement, as a full-text index does. That write may ignore its violation.
    fn is_within_write(&self, statement: *mut sqlite3_stmt) -> bool {
        // An open blob looks like such a write, but has no SQL.
        // SAFETY: see `Hooks`.
        unsafe {
            let is_write = |it| sqlite3_stmt_readonly(it) == 0 && !sqlite3_sql(it).is_null();
            running(self.connection).any(|it| it != statement && sqlite3_data_count(it) == 0 && is_write(it))
        }
    }

    /// This statement ends. SQLite does not say when an open query takes its next step, so that counts as running.
    fn maybe_note_pause(&self, statement: *mut sqlite3_stmt) {
        // The migration pauses only if no other statement is open.
        // SAFETY: see `Hooks`.
        if self.is_migrating.get() && unsafe { running(self.connection).all(|it| it == statement) } {
            self.note_activity(false);
        }
    }

    /// Tells an inferred migration whether it runs a statement, or waits for the program.
    fn note_activity(&self, is_running: bool) {
        if self.is_migrating.get() {
            self.with_session(|session| session.on_migration_activity(is_running));
        }
    }

    /// Updates the tracker after a statement, and opens a stand-in if a failure has ended the transaction.
    fn track_transaction(&self) {
        self.report(Event::Ended { is_open: self.is_in_transaction() });
    }

    pub fn is_in_transaction(&self) -> bool {
        // SAFETY: see `Hooks`.
        unsafe { sqlite3_get_autocommit(self.connection) == 0 }
    }
}

fn needs_preload(statement: Statement) -> bool {
    // SAFETY: this function only returns a constant.
    statement.may_serialize && unsafe { sqlite3_libversion_number() } < SERIALIZE_FAILS_SINCE
}
