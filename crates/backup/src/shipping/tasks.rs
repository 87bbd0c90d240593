//! Each node waits for its turn to ship.

use std::time::Duration;

use slimcluster::log;
use tokio::time::{Instant, sleep};

use super::delay::{Delay, TOPIC};
use super::farewell;
use super::shipper::{Shipper, Stop};
use crate::error::BackupError;
use crate::repository::{Repository, Series};
use crate::scheduling::{Access, Cause, Context};
use crate::thread;

const LOCK: &str = "slimcluster/backup/log";
const LOOK_EVERY: Duration = Duration::from_millis(250);
const AFTER_ERROR: Duration = Duration::from_secs(2);
/// A deployment often replaces several nodes within this time, and they then share one base.
const BASE_AFTER_START: Duration = Duration::from_secs(30);

/// Unlike a backup, shipping must keep up with the service. So its thread has the usual priority.
pub(crate) fn start(context: Context, reach: Duration) -> slimcluster::Result<()> {
    let repository = context.settings.open()?;
    let messages = context.cluster.subscribe(TOPIC).map_err(BackupError::local)?;
    let last_read = context.cluster.last_read();
    Ok(thread::spawn(async move || {
        let delay = Delay::new();
        tokio::select! {
            _ = async { tokio::join!(take_turns(&context, &repository, &delay, reach), base_after_start(&context)) } => {}
            () = delay.show(&context, messages) => {}
            _ = last_read.begun() => {}
        }
        if let Some(time) = last_read.begun().await {
            // The report of a failure needs the rest of the time.
            farewell::run(&context, &repository, Instant::now() + time.mul_f32(0.95)).await;
        }
    })?)
}

async fn take_turns(context: &Context, repository: &Repository, delay: &Delay, reach: Duration) {
    let cluster = &context.cluster;
    let mut lacked = None;
    loop {
        sleep(LOOK_EVERY).await;
        if !(context.works() && context.has(Access::First)) {
            continue;
        }
        let Ok(guard) = cluster.lock(LOCK).acquire().await else { continue };
        let shipped = async { Shipper::new(context, repository, delay, lacked)?.run(&guard, reach).await };
        match shipped.await {
            Ok(()) => {}
            Err(Stop::Lacks(index)) => lacked = Some(index),
            Err(Stop::Failed(error)) => {
                drop(guard);
                if delay.figures().reason.replace(error.to_string()).is_none() {
                    log!(WARN, node = cluster.node_name(), "the log cannot be shipped: {error}");
                    if error == repository.has_other_log() {
                        // Until the next base, the abandoned log is the latest moment. `base_after_start` asks too.
                        let _ = context.keys(Series::Bases).request(&cluster.kv(), Cause::Schedule).await;
                    }
                }
                sleep(AFTER_ERROR).await;
            }
        }
    }
}

/// Any start may bring a new build, whose `apply` would replay the older entries differently.
async fn base_after_start(context: &Context) {
    let (cluster, keys) = (&context.cluster, context.keys(Series::Bases));
    let Some(started) = cluster.watch_status().wait_for(|status| status.ready).await else { return };
    loop {
        sleep(BASE_AFTER_START).await;
        let progress = keys.local(&cluster.kv());
        if progress.record.last.as_ref().is_some_and(|base| base.index >= started.applied_index.0) {
            return;
        }
        if !progress.is_due() && cluster.status().machines.iter().all(|machine| !machine.can_go_back) {
            // The next look tries again.
            let _ = keys.request(&cluster.kv(), Cause::Schedule).await;
        }
    }
}
