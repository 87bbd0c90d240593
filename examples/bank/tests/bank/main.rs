//! The example as real processes, and sqlx on a test cluster.

mod driver;
#[path = "../../../counter/src/demo/http.rs"]
#[expect(dead_code, reason = "the demo of the counter needs more of it")]
mod http;
#[path = "../../../counter/src/demo/nodes.rs"]
#[expect(dead_code, reason = "the demo of the counter needs more of it")]
mod nodes;
mod processes;

use std::time::Duration;

const LOOK_INTERVAL: Duration = Duration::from_millis(20);
/// Generous: only a hang exceeds it.
const PATIENCE: Duration = Duration::from_secs(60);
