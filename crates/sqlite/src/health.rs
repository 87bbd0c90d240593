//! The background checks of a database. One reports the health problem `slow_statement` if writes make no progress
//! although the cluster works, and `not_converted`. The other notes when this node has caught up.

use std::sync::Arc;
use std::time::Duration;

use slimcluster::ProblemKind;
use tokio::time::sleep;

use crate::engine::Engine;
use crate::legacy;

/// A little more than the 10 s time limit of an ordinary write.
const SLOW_AFTER: Duration = Duration::from_secs(12);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) async fn watch(engine: Arc<Engine>) {
    loop {
        sleep(POLL_INTERVAL).await;
        // A database of release 0.1.2 runs its SQL while it applies the log, so there a log entry may be stuck.
        let text = legacy::slow_entry(&engine, SLOW_AFTER).or_else(|| slow_call(&engine));
        engine.machine.report_problem(ProblemKind::SlowStatement, text);
        engine.machine.report_problem(ProblemKind::NotConverted, legacy::unfinished_conversion(&engine));
    }
}

/// Notes when this node has caught up with every write that it has shown before a restart. A graceful shutdown records
/// that, so that local queries need no wait after the next start. Queries note it too, but a node may run none.
pub(crate) async fn watch_catch_up(engine: Arc<Engine>) {
    loop {
        // `true` asks for a local read, which contacts no other node.
        let is_current = engine.catch_up(true).await.is_ok();
        sleep(if is_current { POLL_INTERVAL } else { POLL_INTERVAL / 10 }).await;
    }
}

fn slow_call(engine: &Engine) -> Option<String> {
    // The backlog's age is the time for which writes have waited without any commit.
    let backlog = engine.writes.backlog().filter(|backlog| backlog.age >= SLOW_AFTER)?;
    if let Some(work) = engine.attached.rewrite() {
        let name = engine.machine.name();
        return Some(format!(
            "{work} rewrites {name:?}, and other writes wait: `slimcluster status` shows its progress"
        ));
    }
    let cause = if backlog.is_running {
        "one of them is still running on this node; look for a slow statement, or for a command whose code hangs"
    } else if engine.machine.cluster().leader().is_some() {
        "they wait for another transaction, or for a large commit; `slimcluster status` shows an import or VACUUM"
    } else {
        // A missing leader is a health problem of its own.
        return None;
    };
    Some(format!("no write to {:?} has ended for {SLOW_AFTER:?}: {cause}", engine.machine.name()))
}
