//! Logs the progress of a long read of the backup target, such as `slimcluster backup --verify`.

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

    /// Logs a line, at most once per [`SHOW_EVERY`]. `units` names the things that are counted, such as "objects of the
    /// log".
    pub fn show(&mut self, done: usize, all: usize, units: &str) {
        if self.shown.elapsed() >= SHOW_EVERY {
            self.shown = Instant::now();
            log!(INFO, "read {done} of {all} {units}");
        }
    }
}
