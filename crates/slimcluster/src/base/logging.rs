//! Logging that never waits for the output.
//!
//! A `tracing` subscriber usually writes on the thread that logs. If the log collector hangs, the pipe fills, and that
//! thread stands still. So the library gives all its lines to a thread of their own, which calls your subscriber. Use
//! [`log!`](crate::log!) for the same in code that the node calls, such as a state machine or a plug-in.
//!
//! At most 4,096 lines of a process wait. Further ones are lost, and the metric `log_lines_lost_total` counts them.

// A dispatcher on the node's threads would also catch the lines of other code. But it would hide a subscriber that is
// installed later, and it would end the fallback of `tracing` to the crate `log` for the whole process.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tracing::level_filters::LevelFilter;
use tracing::subscriber::NoSubscriber;
use tracing::{Dispatch, Level, Span, dispatcher};

/// Like `tracing::event!`, but never waits for the output: a thread of the library calls your subscriber. Your
/// crate needs `tracing` as a dependency.
///
/// ```
/// let (customer, cents) = ("ada", 250);
/// slimcluster::log!(WARN, customer, limit = 100, "a payment of {cents} cents is refused");
/// ```
///
/// The level comes first, after an optional `target: "name",`. Each field is copied with `to_owned`, and the message is
/// formatted at once.
#[macro_export]
macro_rules! log {
    (target: $target:expr, $level:ident, $($field:ident $(= $value:expr)?,)* $format:literal $($arguments:tt)*) => {{
        let text = ::std::format!($format $($arguments)*);
        $(let $field = { $(let $field = &$value;)? $field.to_owned().to_owned() };)*
        $crate::internal::defer_log(
            ::tracing::Level::$level,
            ::std::boxed::Box::new(move || {
                ::tracing::event!(target: $target, ::tracing::Level::$level, $($field,)* "{text}")
            }),
        )
    }};
    ($level:ident, $($field:ident $(= $value:expr)?,)* $format:literal $($arguments:tt)*) => {
        $crate::log!(target: ::std::module_path!(), $level, $($field $(= $value)?,)* $format $($arguments)*)
    };
}

/// Lets the thread for logs call `emit`, in the present span. [`log!`](crate::log!) expands to this.
pub fn defer(level: Level, emit: Box<dyn FnOnce() + Send>) {
    // Skip debug and trace lines that no subscriber wants. Without any subscriber, a logger of the crate `log` may want
    // them. They then get only an eighth of the queue, so that they cannot displace important lines.
    let may_be_wanted = || LevelFilter::current() == LevelFilter::OFF && queue().lines.len() < LINES_MAX / 8;
    // In `tracing`, a greater level is more verbose.
    if level > Level::INFO && level > LevelFilter::current() && !may_be_wanted() {
        return;
    }
    let line = Line { emit, span: Span::current(), dispatch: dispatcher::get_default(Dispatch::clone) };
    let mut queue = queue();
    if queue.lines.len() < LINES_MAX {
        queue.lines.push_back(line);
    } else {
        queue.lost += 1;
    }
    // The thread ends with its work, so that a stopped node leaves none behind. If it cannot start, the next line tries
    // again.
    if queue.busy_since.is_none() && std::thread::Builder::new().name("logging".to_owned()).spawn(write_all).is_ok() {
        queue.busy_since = Some(Instant::now());
    }
}

/// Waits a moment for the waiting lines, because the process may be about to exit.
pub(crate) fn flush() {
    // Do not wait at all for a thread that has already been stuck in one line for that long.
    let is_at_work = |queue: &mut Queue| queue.busy_since.is_some_and(|since| since.elapsed() < FLUSH_MAX);
    drop(EMPTIED.wait_timeout_while(queue(), FLUSH_MAX, is_at_work));
}

pub(crate) fn lost_lines() -> u64 {
    queue().lost
}

/// Whether one line has been stuck in the subscriber for 2 s.
pub(crate) fn is_blocked() -> bool {
    queue().busy_since.is_some_and(|since| since.elapsed() >= BLOCKED_AFTER)
}

struct Queue {
    lines: VecDeque<Line>,
    /// Since when the thread has been writing its present line. `None` if there is no thread.
    busy_since: Option<Instant>,
    lost: u64,
    /// The part of `lost` that needs no further warning.
    lost_reported: u64,
}

struct Line {
    emit: Box<dyn FnOnce() + Send>,
    span: Span,
    /// The caller's thread may have a subscriber of its own.
    dispatch: Dispatch,
}

/// The main function of the logging thread. It ends when the queue is empty.
fn write_all() {
    while let Some(line) = next_line() {
        // The usual subscriber panics if stdout and stderr are both closed. Later lines need this thread.
        if catch_unwind(AssertUnwindSafe(|| line.write())).is_err() {
            let mut queue = queue();
            queue.lost += 1;
            // A warning about this line would only panic again.
            queue.lost_reported += 1;
        }
    }
    EMPTIED.notify_all();
}

/// The next waiting line. After the last one comes a warning about lost lines, if there were any.
fn next_line() -> Option<Line> {
    let mut queue = queue();
    let mut line = queue.lines.pop_front();
    if line.is_none() && queue.lost > queue.lost_reported {
        let count = queue.lost - queue.lost_reported;
        queue.lost_reported = queue.lost;
        let emit = Box::new(move || tracing::warn!("{count} log lines were lost, because the output was too slow"));
        line = Some(Line { emit, span: Span::none(), dispatch: Dispatch::none() });
    }
    queue.busy_since = line.as_ref().map(|_| Instant::now());
    line
}

impl Line {
    fn write(self) {
        let Line { emit, span, dispatch } = self;
        if dispatch.is::<NoSubscriber>() {
            // Setting any dispatcher would end the fallback to the crate `log`.
            emit();
        } else {
            dispatcher::with_default(&dispatch, move || span.in_scope(emit));
        }
    }
}

fn queue() -> MutexGuard<'static, Queue> {
    // No subscriber runs under this lock.
    QUEUE.lock().unwrap_or_else(PoisonError::into_inner)
}

static QUEUE: Mutex<Queue> = Mutex::new(Queue { lines: VecDeque::new(), busy_since: None, lost: 0, lost_reported: 0 });
/// Signals to `flush` that the thread has written all lines.
static EMPTIED: Condvar = Condvar::new();

/// About 1 MiB of usual lines.
const LINES_MAX: usize = 4_096;
/// The longest wait in `flush`. It is short, because a whole shutdown may take only 10 s.
const FLUSH_MAX: Duration = Duration::from_millis(500);
const BLOCKED_AFTER: Duration = Duration::from_secs(2);
