//! How the event loop waits between two iterations (*turns*): adaptive spinning, and then sleeping.
//!
//! Waking a sleeping CPU takes longer than a turn. So while work arrives without long pauses, the loop polls for it (it
//! *spins*) for up to 500 µs. Between two polls, it yields the CPU to other threads. It does not spin on a host with
//! one CPU, or while other threads compete for the CPU.
//!
//! The *inbox* is the queue through which other threads give the loop work. The sockets are read by tasks on the loop's
//! own thread, which run only while the loop yields.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use slimcluster_core::Instant;

use super::inbox::Inbox;
use super::timer::Timer;
use crate::base::clock::Clock;

pub(super) struct Sleeper {
    clock: Clock,
    timer: Timer,
    spin_policy: SpinPolicy,
    /// With a single CPU, spinning would take processor time from the application.
    has_several_cpus: bool,
    /// Whether the last wait has returned without polling the sockets.
    has_skipped_poll: bool,
}

impl Sleeper {
    pub fn new(clock: Clock) -> Self {
        let has_several_cpus = std::thread::available_parallelism().is_ok_and(|cores| cores.get() >= 2);
        Sleeper {
            clock,
            has_several_cpus,
            timer: Timer::new(clock),
            spin_policy: SpinPolicy::default(),
            has_skipped_poll: false,
        }
    }

    /// Waits for work or for the deadline. The socket tasks run meanwhile, even if there is work already.
    pub async fn wait(&mut self, inbox: &Inbox, deadline: Option<Instant>) {
        // Let the connection tasks write the frames of this turn first.
        run_woken_tasks().await;
        let began = self.clock.now();
        let has_work = inbox.has_work();
        if !has_work {
            // Spin until the deadline, but at most for `SPIN_MAX`.
            if !self.spin(inbox, deadline.into_iter().fold(began + SPIN_MAX, Instant::min)).await {
                self.sleep(inbox, deadline).await;
            }
            self.spin_policy.on_waited(self.clock.now().since(began));
        }
        // Spinning and sleeping poll the sockets. A turn often causes a second one, as after applying commands, and
        // that needs no poll of its own. But a busy loop must not starve its sockets.
        let is_starving = has_work && self.has_skipped_poll;
        // The election timeout must not expire while the leader's heartbeat is still unread in a socket.
        let must_poll = is_starving || deadline.is_some_and(|deadline| deadline <= self.clock.now());
        self.has_skipped_poll = has_work && !must_poll;
        // Tokio polls the sockets before it continues a task that has yielded.
        if must_poll {
            tokio::task::yield_now().await;
        }
    }

    /// Stops spinning for the next waits. The loop calls this when a commit wakes the thread of an on-disk state
    /// machine, because spinning would take the CPU from that thread.
    pub fn stop_spinning(&mut self) {
        // Count all recent waits as long.
        self.spin_policy.short_waits = 0;
    }

    /// Returns whether work has arrived.
    async fn spin(&mut self, inbox: &Inbox, until: Instant) -> bool {
        let mut now = self.clock.now();
        while self.has_several_cpus && now < until && self.spin_policy.allows_spinning(now) {
            // The first yield is for other threads. The second one polls the sockets, and runs their tasks.
            std::thread::yield_now();
            tokio::task::yield_now().await;
            let yielded_at = std::mem::replace(&mut now, self.clock.now());
            self.spin_policy.contention.on_yield_ended(now, now.since(yielded_at));
            if inbox.has_work() {
                return true;
            }
        }
        false
    }

    async fn sleep(&mut self, inbox: &Inbox, deadline: Option<Instant>) {
        tokio::select! {
            biased;
            () = poll_fn(|cx| inbox.poll_work(cx)) => {}
            () = self.timer.sleep_until(deadline.unwrap_or_default()), if deadline.is_some() => {}
        }
        // Remove the waker. A wake-up through it could otherwise end a later `yield_now` before the sockets are polled.
        inbox.forget_waker();
    }
}

/// Yields to the other tasks of this thread. Tokio's `yield_now` would also poll the sockets, which costs a system
/// call.
async fn run_woken_tasks() {
    let mut has_yielded = false;
    let once = poll_fn(|cx| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    });
    once.await;
}

/// Decides whether spinning is useful.
#[derive(Default)]
struct SpinPolicy {
    /// One bit for each of the last 32 waits. It is set if the wait was short.
    short_waits: u32,
    contention: CpuContention,
}

impl SpinPolicy {
    fn allows_spinning(&self, now: Instant) -> bool {
        self.short_waits.count_zeros() <= LONG_WAITS_MAX && !self.contention.lasts_at(now)
    }

    fn on_waited(&mut self, time: Duration) {
        self.short_waits = self.short_waits << 1 | u32::from(time < SPIN_MAX);
    }
}

/// Detects that other threads compete for the CPU, and suspends spinning then.
///
/// After a yield, a busy thread keeps the CPU for milliseconds, whereas a sleeping loop would get it back at once when
/// it is woken. So after a slow yield, spinning is off for 20 times as long, but at most for 2 s. The attempts thus
/// cost about 5 % of the time.
#[derive(Default)]
struct CpuContention {
    /// Spinning is off until then.
    until: Instant,
}

impl CpuContention {
    fn lasts_at(&self, now: Instant) -> bool {
        now < self.until
    }

    fn on_yield_ended(&mut self, now: Instant, yield_time: Duration) {
        if yield_time > YIELD_TIME_MAX {
            self.until = now + (20 * yield_time).min(Duration::from_secs(2));
        }
    }
}

/// Enough for the sync of a fast disk, or for a round trip in a data centre.
const SPIN_MAX: Duration = Duration::from_micros(500);
/// The loop spins only if at most this many of its last 32 waits were longer than `SPIN_MAX`.
const LONG_WAITS_MAX: u32 = 3;
/// A yield that takes longer shows that another thread wants the CPU.
const YIELD_TIME_MAX: Duration = Duration::from_millis(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_loop_spins_only_for_work_without_pauses_and_on_a_free_core() {
        let (mut spin_policy, now, millis) = (SpinPolicy::default(), Instant::ZERO, Duration::from_millis);
        // A leader gets the answers to each heartbeat from four followers.
        for wait in [50, 0, 0, 0, 0].repeat(20) {
            spin_policy.on_waited(millis(wait));
            assert!(!spin_policy.allows_spinning(now));
        }
        (0..32).for_each(|_| spin_policy.on_waited(millis(0)));
        assert!(spin_policy.allows_spinning(now));
        spin_policy.contention.on_yield_ended(now, millis(3));
        assert!(!spin_policy.allows_spinning(now + millis(59)) && spin_policy.allows_spinning(now + millis(60)));
    }
}
