//! How the event loop waits between two turns. This module knows nothing about the work that it waits for.
//!
//! A sleeping core needs longer to wake than the loop needs for a turn. So while work arrives without pauses, the loop
//! looks for it again and again (it spins). Between two looks, it offers its core to other threads.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use slimcluster_core::Instant;

use super::clock::Clock;
use super::inbox::Inbox;
use super::timer::Timer;

pub(super) struct Sleeper {
    clock: Clock,
    timer: Timer,
    pace: Pace,
    /// With fewer than two cores, spinning would take processor time from the application.
    has_cores: bool,
    /// The last wait has not asked the kernel for news of the sockets.
    has_skipped_poll: bool,
}

impl Sleeper {
    pub fn new(clock: Clock) -> Self {
        let has_cores = std::thread::available_parallelism().is_ok_and(|cores| cores.get() >= 2);
        Sleeper { clock, has_cores, timer: Timer::new(clock), pace: Pace::default(), has_skipped_poll: false }
    }

    /// Waits for work or for the deadline. The socket tasks run meanwhile, even if there is work already.
    pub async fn wait(&mut self, inbox: &Inbox, deadline: Option<Instant>) {
        // The links write the frames of this turn first.
        run_woken_tasks().await;
        let began = self.clock.now();
        let has_work = inbox.has_work();
        if !has_work {
            if !self.spin(inbox, deadline.into_iter().fold(began + SPIN_MAX, Instant::min)).await {
                self.sleep(inbox, deadline).await;
            }
            self.pace.on_waited(self.clock.now().since(began));
        }
        // Spinning and sleeping poll the sockets. A turn often causes a second one, as after applying commands, and
        // that needs no poll of its own. But a busy loop must not starve its sockets.
        let is_starving = has_work && self.has_skipped_poll;
        // The election timeout must not expire while the leader's heartbeat is still unread in a socket.
        let must_poll = is_starving || deadline.is_some_and(|deadline| deadline <= self.clock.now());
        self.has_skipped_poll = has_work && !must_poll;
        if must_poll {
            tokio::task::yield_now().await;
        }
    }

    /// Each commit now wakes the thread of a machine on disk. Spinning would only take the core from that thread.
    pub fn leave_core(&mut self) {
        self.pace.short_waits = 0;
    }

    /// Returns whether work has arrived.
    async fn spin(&mut self, inbox: &Inbox, until: Instant) -> bool {
        let mut now = self.clock.now();
        while self.has_cores && now < until && self.pace.allows_spinning(now) {
            std::thread::yield_now();
            tokio::task::yield_now().await;
            let offered = std::mem::replace(&mut now, self.clock.now());
            self.pace.crowding.on_core_returned(now, now.since(offered));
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
        // A later wake-up would end a `yield_now` before the sockets are read.
        inbox.forget_waker();
    }
}

/// Goes to the end of this thread's queue of tasks. Tokio's `yield_now` also polls the sockets, with a system call.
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
struct Pace {
    /// One bit for each of the last 32 waits. It is set if the wait was short.
    short_waits: u32,
    crowding: Crowding,
}

impl Pace {
    fn allows_spinning(&self, now: Instant) -> bool {
        self.short_waits.count_zeros() <= LONG_WAITS_MAX && !self.crowding.lasts_at(now)
    }

    fn on_waited(&mut self, time: Duration) {
        self.short_waits = self.short_waits << 1 | u32::from(time < SPIN_MAX);
    }
}

/// A busy thread keeps an offered core for milliseconds, but a thread that wakes would get it at once. So the loop
/// does not offer its core on a crowded machine, and loses at most 5 % of its time by trying again.
#[derive(Default)]
struct Crowding {
    until: Instant,
}

impl Crowding {
    fn lasts_at(&self, now: Instant) -> bool {
        now < self.until
    }

    fn on_core_returned(&mut self, now: Instant, away: Duration) {
        if away > AWAY_MAX {
            self.until = now + (20 * away).min(Duration::from_secs(2));
        }
    }
}

/// Enough for the sync of a fast disk, or for a round trip in a data centre.
const SPIN_MAX: Duration = Duration::from_micros(500);
const LONG_WAITS_MAX: u32 = 3;
const AWAY_MAX: Duration = Duration::from_millis(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_loop_spins_only_for_work_without_pauses_and_on_a_free_core() {
        let (mut pace, now, millis) = (Pace::default(), Instant::ZERO, Duration::from_millis);
        // A leader gets the answers to each heartbeat from four followers.
        for wait in [50, 0, 0, 0, 0].repeat(20) {
            pace.on_waited(millis(wait));
            assert!(!pace.allows_spinning(now));
        }
        (0..32).for_each(|_| pace.on_waited(millis(0)));
        assert!(pace.allows_spinning(now));
        pace.crowding.on_core_returned(now, millis(3));
        assert!(!pace.allows_spinning(now + millis(59)) && pace.allows_spinning(now + millis(60)));
    }
}
