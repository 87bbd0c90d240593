//! Logs how far a long verification has come.

use std::time::Duration;

use slimcluster::log;
use tokio::time::Instant;

const SHOW_EVERY: Duration = Duration::from_secs(5);

pub(crate) struct ProgressLog {
    shown: Instant,
}

impl ProgressLog {
    pub fn new() -> ProgressLog {
        ProgressLog { shown: Instant::now() }
    }

    pub fn show(&mut self, done: usize, all: usize, units: &str) {
        if self.shown.elapsed() >= SHOW_EVERY {
            self.shown = Instant::now();
            log!(INFO, "read {done} of {all} {units}");
        }
    }
}
