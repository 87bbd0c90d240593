//! Limits the memory that SQLite takes on one thread, so that one statement cannot exhaust the memory of the node.
//!
//! This wraps SQLite's allocator. Each allocation is charged to the budget of the thread, its *room*, and fails like a
//! lack of memory if that is used up.

use std::cell::Cell;
use std::ffi::{c_int, c_void};
use std::ptr;
use std::sync::OnceLock;

use libsqlite3_sys::*;

/// SQLite's own allocator.
struct Allocator {
    allocate: unsafe extern "C" fn(c_int) -> *mut c_void,
    reallocate: unsafe extern "C" fn(*mut c_void, c_int) -> *mut c_void,
    free: unsafe extern "C" fn(*mut c_void),
    size: unsafe extern "C" fn(*mut c_void) -> c_int,
}

/// Gets the missing bytes, and returns those that it grants.
type Lender<'a> = dyn Fn(u64) -> u64 + 'a;

static ALLOCATOR: OnceLock<Allocator> = OnceLock::new();

thread_local! {
    /// The bytes that SQLite may still take on this thread. `None` within the program's own statements.
    static BUDGET: Cell<Option<i64>> = const { Cell::new(None) };
    /// Raises a budget that is used up. See `with_lender`.
    static LENDER: Cell<Option<*const Lender<'static>>> = const { Cell::new(None) };
}

/// Makes [`set_room`] work. Returns false if the program has used SQLite before the first call.
///
/// SQLite's own limit is for the whole process, so it would also end the statements of other connections.
pub fn count_memory() -> bool {
    static IS_COUNTED: OnceLock<bool> = OnceLock::new();
    // SAFETY: All fields of the methods may be null. SQLite refuses both calls once it runs. Our methods pass each
    // block on unchanged, so they can be mixed with SQLite's own.
    let install = || unsafe {
        let mut methods: sqlite3_mem_methods = std::mem::zeroed();
        sqlite3_config(SQLITE_CONFIG_GETMALLOC, &raw mut methods);
        let own = Allocator {
            allocate: methods.xMalloc.replace(allocate)?,
            reallocate: methods.xRealloc.replace(reallocate)?,
            free: methods.xFree.replace(free)?,
            size: methods.xSize?,
        };
        ALLOCATOR.set(own).ok()?;
        Some(sqlite3_config(SQLITE_CONFIG_MALLOC, &raw const methods))
    };
    *IS_COUNTED.get_or_init(|| install() == Some(SQLITE_OK))
}

/// Sets the budget of this thread in bytes, or lifts it with `None`. Returns the budget that was left.
pub fn set_room(bytes: Option<i64>) -> Option<i64> {
    BUDGET.replace(bytes)
}

/// Runs `work` with a budget that begins empty, and that `lend` raises on demand. Also returns the budget that is left.
#[cfg(feature = "libsql")]
pub(crate) fn with_lender<T>(lend: &Lender<'_>, work: impl FnOnce() -> T) -> (T, u64) {
    struct Lifts;
    impl Drop for Lifts {
        fn drop(&mut self) {
            LENDER.set(None);
            BUDGET.set(None);
        }
    }
    let _lifts = Lifts;
    // SAFETY: this changes only the lifetime, and `Lifts` removes the pointer before that ends.
    LENDER.set(Some(unsafe { std::mem::transmute::<*const Lender<'_>, *const Lender<'static>>(lend) }));
    BUDGET.set(Some(0));
    (work(), BUDGET.get().unwrap_or(0).cast_unsigned())
}

/// The memory of all connections of the process.
pub fn memory_used() -> i64 {
    // SAFETY: The function only reads a counter.
    unsafe { sqlite3_memory_used() }
}

/// Takes `bytes` from the budget, and returns false if it is too small. A negative number gives memory back.
fn charge(bytes: c_int) -> bool {
    let Some(room) = BUDGET.get() else { return true };
    let mut left = room - i64::from(bytes);
    if left < 0
        && let Some(lend) = LENDER.get()
    {
        // SAFETY: see `with_lender`.
        left += unsafe { (*lend)(left.unsigned_abs()) }.cast_signed();
    }
    if left >= 0 {
        BUDGET.set(Some(left));
    }
    left >= 0
}

unsafe extern "C" fn allocate(bytes: c_int) -> *mut c_void {
    let Some(own) = ALLOCATOR.get() else { return ptr::null_mut() };
    // SAFETY: The argument is SQLite's.
    if charge(bytes) { unsafe { (own.allocate)(bytes) } } else { ptr::null_mut() }
}

unsafe extern "C" fn reallocate(block: *mut c_void, bytes: c_int) -> *mut c_void {
    // SAFETY: SQLite passes a block of its allocator.
    unsafe {
        let own = ALLOCATOR.get().filter(|own| charge(bytes - (own.size)(block)));
        own.map_or(ptr::null_mut(), |own| (own.reallocate)(block, bytes))
    }
}

unsafe extern "C" fn free(block: *mut c_void) {
    let Some(own) = ALLOCATOR.get() else { return };
    // SAFETY: SQLite passes a block of its allocator.
    unsafe {
        charge(-(own.size)(block));
        (own.free)(block);
    }
}
