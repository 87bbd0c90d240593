//! The example as real processes, and sqlx on a test cluster.

mod driver;
mod processes;

use std::time::Duration;

/// Generous: only a hang exceeds it.
const PATIENCE: Duration = Duration::from_secs(60);
