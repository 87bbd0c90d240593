//! The log shipping tasks of one node. It competes for the shipping lock, and uploads the log while it holds that lock.
//! At a graceful shutdown, it ships the rest.
//!
//! A restore replays the shipped log from a *base backup*, so these tasks also request one when the old one is no
//! longer a safe start.

use std::time::Duration;

use slimcluster::log;
use tokio::time::{Instant, sleep};

use super::lag::{ShippingLag, TOPIC};
use super::on_shutdown;
use super::shipper::{Shipper, TurnEnd};
use crate::error::BackupError;
use crate::repository::{Repository, Series};
use crate::scheduling::{Access, Cause, Context};
use crate::thread;

const LOCK: &str = "slimcluster/backup/log";
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// The delay of the base backup after a start. A deployment often replaces several nodes within this time, and they
/// then share one base backup.
const BASE_AFTER_START: Duration = Duration::from_secs(30);

/// Unlike a backup, shipping must keep up with the service. So its thread has the usual priority.
pub(crate) fn start(context: Context, recovery_window: Duration) -> slimcluster::Result<()> {
    let repository = context.settings.open()?;
    let messages = context.cluster.subscribe(TOPIC).map_err(BackupError::local)?;
    // While this guard lives, a stopping node keeps its log readable for a few seconds. They begin once the node has
    // answered its last command.
    let last_read = slimcluster::internal::last_read(&context.cluster);
    Ok(thread::spawn(async move || {
        let lag = ShippingLag::new();
        let turns = take_turns(&context, &repository, &lag, recovery_window);
        tokio::select! {
            _ = async { tokio::join!(turns, base_after_start(&context)) } => {}
            () = lag.show(&context, messages) => {}
            _ = last_read.begun() => {}
        }
        if let Some(time_left) = last_read.begun().await {
            // Keep a twentieth of the time for the shutdown to log a failure.
            on_shutdown::run(&context, &repository, Instant::now() + time_left.mul_f32(0.95)).await;
        }
    })?)
}

/// Takes the shipping lock again and again. Each *turn* ships until it fails or loses the lock.
async fn take_turns(context: &Context, repository: &Repository, lag: &ShippingLag, recovery_window: Duration) {
    let cluster = &context.cluster;
    // The entry after which this node's last turn found its log compacted. If no other node has shipped the next entry
    // by the following turn, that turn leaves a gap.
    let mut compacted_after = None;
    loop {
        sleep(POLL_INTERVAL).await;
        // `Claimed` is the least access that allows writing to the backup target.
        if !(context.is_node_ready() && context.has_access(Access::Claimed)) {
            continue;
        }
        let Ok(guard) = cluster.lock(LOCK).acquire().await else { continue };
        let shipped =
            async { Shipper::new(context, repository, lag, compacted_after)?.run(&guard, recovery_window).await };
        match shipped.await {
            Ok(()) => {}
            Err(TurnEnd::Compacted(index)) => compacted_after = Some(index),
            Err(TurnEnd::Failed(error)) => {
                drop(guard);
                // Log only the first failure in a row. Progress of the shipping clears the reason.
                if lag.stats().reason.replace(error.to_string()).is_none() {
                    log!(WARN, node = cluster.node_name(), "the log cannot be shipped: {error}");
                    if error == repository.diverged_log_error() {
                        // The disks were rolled back. Until the next base backup, a restore would choose the abandoned
                        // log as the latest state. If this request fails, `base_after_start` makes one too.
                        let _ = context.progress_keys(Series::Bases).request(&cluster.kv(), Cause::Schedule).await;
                    }
                }
                sleep(RETRY_DELAY).await;
            }
        }
    }
}

/// Requests a base backup after each start. A start may bring a new build, whose `apply` would replay the older entries
/// differently. The request waits until no downgrade is possible any more.
async fn base_after_start(context: &Context) {
    let (cluster, keys) = (&context.cluster, context.progress_keys(Series::Bases));
    let Some(started) = cluster.watch_status().wait_for(|status| status.ready).await else { return };
    loop {
        sleep(BASE_AFTER_START).await;
        let progress = keys.read_local(&cluster.kv());
        // A base backup from after this start exists, perhaps on the request of another node.
        if progress.record.last.as_ref().is_some_and(|base| base.index >= started.applied_index.0) {
            return;
        }
        let can_downgrade = || cluster.status().machines.iter().any(|machine| machine.can_go_back);
        if !progress.is_due() && !can_downgrade() {
            // After a failure, the next round tries again.
            let _ = keys.request(&cluster.kv(), Cause::Schedule).await;
        }
    }
}
