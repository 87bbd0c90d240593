//! Reports a database that takes no writes, although its cluster works.

use std::sync::Arc;
use std::time::Duration;

use slimcluster::ProblemKind;
use tokio::time::sleep;

use crate::engine::Engine;
use crate::legacy;

/// An ordinary write has reached its limit by then.
const SLOW_AFTER: Duration = Duration::from_secs(12);
const LOOK_EVERY: Duration = Duration::from_secs(1);

pub(crate) async fn watch(engine: Arc<Engine>) {
    loop {
        sleep(LOOK_EVERY).await;
        let text = legacy::slow_entry(&engine, SLOW_AFTER).or_else(|| slow_call(&engine));
        engine.machine.report_problem(ProblemKind::SlowStatement, text);
    }
}

/// Notes when this node has caught up, so that an orderly stop can say so even if no query has run.
pub(crate) async fn watch_progress(engine: Arc<Engine>) {
    loop {
        let is_current = engine.catch_up(true).await.is_ok();
        sleep(if is_current { LOOK_EVERY } else { LOOK_EVERY / 10 }).await;
    }
}

fn slow_call(engine: &Engine) -> Option<String> {
    let (_, is_running) = engine.writes.busy_for().filter(|(time, _)| *time >= SLOW_AFTER)?;
    let cause = match is_running {
        true => "one of them is still running on this node",
        false => {
            engine.machine.cluster().leader().map(|_| "they wait for another transaction, or for a large commit")?
        }
    };
    Some(format!("no write to {:?} has ended for {SLOW_AFTER:?}: {cause}", engine.machine.name()))
}
