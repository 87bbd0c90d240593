//! The private tokio runtime of a node's databases, on a thread of its own, and the ways to block on a future.
//!
//! SQLite calls the VFS synchronously, often on a thread of the program's runtime. The work that such a call waits for
//! must therefore run elsewhere, or the program would deadlock.

use std::panic::resume_unwind;
use std::pin::pin;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::thread;

use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::task::coop::unconstrained;

use crate::Error;
use crate::base::lock;

/// The thread ends when this value is dropped.
pub(crate) struct Background {
    pub runtime: Handle,
    _alive: oneshot::Sender<()>,
}

impl Background {
    pub fn start() -> Result<Arc<Self>, Error> {
        Background::start_with(|threads| threads.thread_name("vfs-disk"))
    }

    /// `configure` sets up the threads for blocking work.
    pub fn start_with(configure: fn(&mut Builder) -> &mut Builder) -> Result<Arc<Self>, Error> {
        let (_alive, dropped) = oneshot::channel();
        let (started, has_started) = std::sync::mpsc::channel();
        // The thread builds the runtime, because no async code may drop one.
        let run = move || match configure(Builder::new_current_thread().enable_time()).build() {
            Ok(runtime) => {
                let _ = started.send(Ok(runtime.handle().clone()));
                let _ = runtime.block_on(dropped);
            }
            Err(error) => drop(started.send(Err(error))),
        };
        thread::Builder::new().name("vfs".to_owned()).spawn(run).map_err(system)?;
        Ok(Arc::new(Background { runtime: has_started.recv().map_err(system)?.map_err(system)?, _alive }))
    }

    pub async fn run<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> Result<T, Error> {
        self.runtime.spawn(work).await.map_err(system)
    }

    pub async fn run_blocking<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
        self.runtime.spawn_blocking(work).await.map_err(system)
    }

    /// Like [`block_on`], for work that uses tokio. Unlike tokio's own function, this one may be called within a task,
    /// where a synchronous driver often is.
    pub fn block_on<T: Send>(&self, work: impl Future<Output = T> + Send) -> T {
        // The destructor of a thread-local value may run SQL. Tokio would then panic on this thread.
        if Handle::try_current().is_err_and(|error| error.is_thread_local_destroyed()) {
            let done = thread::scope(|threads| threads.spawn(|| self.runtime.block_on(work)).join());
            return done.unwrap_or_else(|panic| resume_unwind(panic));
        }
        let _timers = self.runtime.enter();
        // Tokio's cooperative budget is refilled only when the surrounding task yields, which it cannot do here.
        block_on(unconstrained(work))
    }
}

/// Runs `work` on the caller's thread.
pub(crate) fn block_on<T>(work: impl Future<Output = T>) -> T {
    thread_local!(static SIGNAL: Arc<Signal> = Arc::default());
    // A connection may close while its thread ends. The thread-local value is gone then, so a new signal serves.
    let signal = SIGNAL.try_with(Arc::clone).unwrap_or_default();
    let mut work = pin!(work);
    #[cfg_attr(test, expect(unused_variables))]
    let waker = Waker::from(Arc::clone(&signal));
    loop {
        // A late wake-up from an earlier wait would give a seed of `interleavings` other events.
        #[cfg(test)]
        let signal = Arc::<Signal>::default();
        #[cfg(test)]
        let waker = Waker::from(Arc::clone(&signal));
        if let Poll::Ready(done) = work.as_mut().poll(&mut Context::from_waker(&waker)) {
            return done;
        }
        #[cfg(test)]
        super::seams::before_wait(Box::new({
            let signal = Arc::clone(&signal);
            move || *lock(&signal.is_woken)
        }));
        let woken = signal.changed.wait_while(lock(&signal.is_woken), |is_woken| !*is_woken);
        *woken.unwrap_or_else(PoisonError::into_inner) = false;
    }
}

pub(super) fn system(error: impl std::fmt::Display) -> Error {
    Error::System(error.to_string())
}

/// The waker of `block_on`. Parking the thread instead could swallow a wake-up that is meant for the caller's own
/// executor.
#[derive(Default)]
struct Signal {
    is_woken: Mutex<bool>,
    changed: Condvar,
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        *lock(&self.is_woken) = true;
        self.changed.notify_one();
    }
}
