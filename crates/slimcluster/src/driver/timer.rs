//! The high-resolution timer of the event loop.
//!
//! The timers of tokio count whole milliseconds, which is longer than a commit takes. They also wake their thread once
//! more on the way to most deadlines. So on Linux, the loop uses a `timerfd`. Elsewhere, or if that fails, it falls
//! back to tokio.

use slimcluster_core::Instant;

use super::clock::Clock;

pub(super) struct Timer {
    clock: Clock,
    #[cfg(target_os = "linux")]
    timerfd: Option<linux::Timer>,
}

impl Timer {
    pub fn new(clock: Clock) -> Self {
        Timer {
            clock,
            #[cfg(target_os = "linux")]
            timerfd: linux::Timer::new().ok(),
        }
    }

    pub async fn sleep_until(&mut self, deadline: Instant) {
        #[cfg(target_os = "linux")]
        if let Some(timer) = &mut self.timerfd
            && timer.sleep_until(self.clock, deadline).await.is_ok()
        {
            return;
        }
        tokio::time::sleep_until(self.clock.at(deadline)).await;
    }
}

#[cfg(target_os = "linux")]
mod linux {
    use std::io;
    use std::os::fd::OwnedFd;

    use rustix::time::{
        Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime,
    };
    use tokio::io::Interest;
    use tokio::io::unix::AsyncFd;

    use super::{Clock, Instant};

    pub struct Timer {
        descriptor: AsyncFd<OwnedFd>,
        /// The time at which the armed timer fires.
        set_to: Option<Instant>,
    }

    impl Timer {
        #[allow(deprecated, reason = "`register_with_interest` would require tokio 1.53.3")]
        pub fn new() -> io::Result<Self> {
            let descriptor = timerfd_create(TimerfdClockId::Boottime, TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK)?;
            // The advisory RUSTSEC-2026-0386 against this function concerns a descriptor that is closed or replaced
            // while it is registered. This one is owned, and never replaced.
            let descriptor = AsyncFd::with_interest(descriptor, Interest::READABLE)?;
            Ok(Timer { descriptor, set_to: None })
        }

        pub async fn sleep_until(&mut self, clock: Clock, deadline: Instant) -> io::Result<()> {
            loop {
                let now = clock.now();
                if deadline <= now {
                    return Ok(());
                }
                // Keep a timer that fires too early, and arm it again afterwards. Each message of the leader postpones
                // a follower's deadline, and must not cost a system call.
                if self.set_to.is_none_or(|at| at <= now || at > deadline) {
                    let it_value = Timespec::try_from(deadline.since(now)).map_err(io::Error::other)?;
                    let once = Itimerspec { it_value, it_interval: Timespec::default() };
                    timerfd_settime(&self.descriptor, TimerfdTimerFlags::empty(), &once)?;
                    self.set_to = Some(deadline);
                }
                // Setting the timer also clears it, so it needs no read.
                self.descriptor.readable().await?.clear_ready();
                self.set_to = None;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn a_sleep_ends_at_its_own_deadline_after_another_was_given_up() {
        let clock = Clock::start();
        let of_tokio = Timer {
            clock,
            #[cfg(target_os = "linux")]
            timerfd: None,
        };
        for mut timer in [Timer::new(clock), of_tokio] {
            for micros in [[3_600_000_000, 300], [10_000, 30_000]] {
                let [given_up, deadline] = micros.map(|micros| clock.now() + Duration::from_micros(micros));
                futures_util::FutureExt::now_or_never(timer.sleep_until(given_up));
                timeout(Duration::from_secs(20), timer.sleep_until(deadline)).await.unwrap();
                assert!(clock.now() >= deadline);
            }
        }
    }
}
