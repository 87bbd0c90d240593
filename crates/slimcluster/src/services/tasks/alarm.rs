//! The *alarm*: one task on the leader that wakes the waiting schedules, so that none of them has to poll.
//!
//! It wakes one schedule if an operator has requested a run, and all of them if the system clock was set.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tokio::time::sleep;

use super::schedule::REQUEST_PREFIX;
use crate::base::spawn::boxed;
use crate::base::time::system_date;
use crate::services::hold::Hold;
use crate::services::keys::Change;

/// How often the alarm compares the system clock with the monotonic one, by which the schedules sleep.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// A smaller difference between the two clocks wakes nobody. Due times are whole seconds.
const CLOCK_DIFFERENCE_MIN: Duration = Duration::from_secs(1);

struct Alarm(Hold);

/// Starts the alarm until `hold` is lost, unless it runs. A schedule calls this before each wait.
pub(super) fn ensure(hold: &Hold) {
    if !hold.cluster().services().tasks.has_alarm.swap(true, Ordering::SeqCst) {
        let alarm = Alarm(hold.clone());
        tokio::spawn(boxed(async move {
            let both = async { tokio::join!(alarm.watch_requests(), alarm.watch_clock()) };
            let _ = alarm.0.run(both).await;
        }));
    }
}

impl Alarm {
    async fn watch_requests(&self) {
        let cluster = self.0.cluster();
        let mut requests = cluster.kv().watch(REQUEST_PREFIX);
        while let Some(change) = requests.next().await {
            if let Change::Put(request) = change
                && let Some(name) = request.key.strip_prefix(REQUEST_PREFIX)
                && let Some(wake) = cluster.services().tasks.get(name).and_then(|progress| progress.wake)
            {
                wake.notify_one();
            }
        }
    }

    async fn watch_clock(&self) {
        let mut compared = (system_date(), Instant::now());
        loop {
            sleep(CLOCK_CHECK_INTERVAL).await;
            let expected = compared.0 + compared.1.elapsed();
            let date = system_date();
            if date.since(expected).max(expected.since(date)) >= CLOCK_DIFFERENCE_MIN {
                compared = (date, Instant::now());
                self.wake_all();
            }
        }
    }

    fn wake_all(&self) {
        for wake in self.0.cluster().services().tasks.by_name().values().filter_map(|it| it.wake.as_ref()) {
            wake.notify_one();
        }
    }
}

impl Drop for Alarm {
    /// Schedules may outlive the alarm: those of the next tenure, or on another runtime. They then start a new one.
    fn drop(&mut self) {
        self.0.cluster().services().tasks.has_alarm.store(false, Ordering::SeqCst);
        self.wake_all();
    }
}
