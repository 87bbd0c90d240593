//! Failure detection through the backup target: the heartbeat, and the wait for its absence.
//!
//! A leader with a majority rewrites the heartbeat at least every 15 s. A restore beside a running cluster would cause
//! a split brain, so it first waits for *silence*: a time in which the heartbeat does not change. That works even if
//! the cluster runs in another network.
//!
//! The observer measures the silence with its own monotonic clock, so the clocks of the hosts need not agree. Only
//! [`HeartbeatWatch::is_cluster_gone`] also trusts the date in a heartbeat, if that is more than ten minutes old.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::cipher::{VERSION_MAX, random};
use super::manifest::unix_seconds;
use super::objects::Repository;
use crate::error::{BackupError, Result};

/// The name and the content of a temporary object that tests whether the target accepts writes.
const PROBE: &str = "probe";
/// A cluster counts as gone after this many missing heartbeats.
pub(crate) const MISSED_HEARTBEATS: u32 = 4;
/// The longest interval between two heartbeats. It is long because S3 charges for each request.
const INTERVAL_MAX: Duration = Duration::from_secs(15);
/// A heartbeat with an older date proves that its cluster is gone. No working clock is this wrong.
const LONG_AGO_SECONDS: u64 = 600;
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The content of the heartbeat object, as JSON.
#[derive(Serialize, Deserialize)]
pub(crate) struct Heartbeat {
    node: String,
    /// In Unix seconds.
    time: u64,
    /// The writer's interval between two heartbeats.
    pause_ms: u64,
    /// Makes each heartbeat differ from the one before.
    nonce: u32,
    /// The format version of the target. Heartbeats of version 1 lack this field and the next two.
    #[serde(default)]
    version: u32,
    /// The writer's cluster.
    #[serde(default)]
    uuid: Option<u128>,
    /// A hash of the address of a leader. A cluster on copied disks has the same names, but other addresses.
    #[serde(default)]
    address: Option<u32>,
}

/// One observed heartbeat, and the time for which it has not changed.
pub(crate) struct HeartbeatWatch {
    last: Option<Vec<u8>>,
    since: Instant,
    /// Set if this process wrote the heartbeat, and the store refused to overwrite the previous one. The heartbeat is
    /// then in a fallback object (see `heartbeat_objects.rs`).
    pub(super) refusal: Option<BackupError>,
}

impl Heartbeat {
    /// The time between two heartbeats. It is short enough that [`MISSED_HEARTBEATS`] of them fit into `restore_after`,
    /// the silence that starts an automatic restore.
    pub fn interval(restore_after: Option<Duration>) -> Duration {
        restore_after.map_or(INTERVAL_MAX, |silence| INTERVAL_MAX.min(silence / MISSED_HEARTBEATS))
    }

    /// Writes a heartbeat. The returned watch notices if another one replaces it.
    pub async fn write(
        repository: &Repository,
        uuid: u128,
        node: &str,
        address: Option<u32>,
        pause: Duration,
    ) -> Result<HeartbeatWatch> {
        let nonce = u32::from_le_bytes(random()?);
        let heartbeat = Heartbeat {
            node: node.to_owned(),
            time: unix_seconds(),
            pause_ms: pause.as_millis() as u64,
            nonce,
            version: VERSION_MAX,
            uuid: Some(uuid),
            address,
        };
        let bytes = serde_json::to_vec(&heartbeat).map_err(BackupError::local)?;
        let refusal = repository.put_heartbeat(bytes.clone()).await?;
        Ok(HeartbeatWatch { last: Some(bytes), since: Instant::now(), refusal })
    }
}

impl HeartbeatWatch {
    /// Reads the current heartbeat, and starts to measure the silence.
    pub async fn start(repository: &Repository) -> Result<HeartbeatWatch> {
        Ok(HeartbeatWatch { last: repository.read_heartbeat().await?, since: Instant::now(), refusal: None })
    }

    /// Waits until the cluster counts as gone. Fails if it writes a heartbeat meanwhile.
    pub async fn wait_until_gone(repository: &Repository) -> Result<HeartbeatWatch> {
        // Silence proves nothing if the target rejects all writes, so test that with a probe object.
        let probe = format!("{PROBE}-{:08x}", u32::from_le_bytes(random()?));
        repository.store.put(&probe, PROBE.into()).await.map_err(|error| {
            let doubt = "the backup target takes no writes, so the restore cannot tell from heartbeats whether the \
                         original cluster still runs";
            BackupError::Refused(format!("{doubt}. If all its nodes are stopped, give --force. {error}"))
        })?;
        // A probe that cannot be deleted does no harm.
        let _ = repository.store.delete(&probe).await;
        let mut silence = HeartbeatWatch::start(repository).await?;
        while !silence.is_cluster_gone() {
            sleep(POLL_INTERVAL).await;
            let asked = Instant::now();
            silence.check_still_silent(repository).await?;
            silence.discount_stall(asked);
        }
        Ok(silence)
    }

    /// A running cluster cannot write during an outage of the store. So a slow read, which began at `asked` and has
    /// just ended, does not count as silence.
    pub fn discount_stall(&mut self, asked: Instant) {
        self.since += asked.elapsed().saturating_sub(POLL_INTERVAL);
    }

    /// Fails if the heartbeat has changed.
    pub async fn check_still_silent(&self, repository: &Repository) -> Result<()> {
        let now = HeartbeatWatch::start(repository).await?;
        if now.has_same_heartbeat(self) {
            return Ok(());
        }
        let node = now.node();
        Err(BackupError::Refused(format!(
            "the cluster lives: its node {node:?} writes heartbeats to {}. Join that cluster, or stop it first",
            repository.address
        )))
    }

    pub fn has_same_heartbeat(&self, earlier: &HeartbeatWatch) -> bool {
        self.last == earlier.last
    }

    /// The writer of the last heartbeat.
    pub fn node(&self) -> String {
        self.heartbeat().map(|heartbeat| heartbeat.node).unwrap_or_default()
    }

    /// Whether the heartbeat comes from none of the `known` address hashes, and its writer may still be alive. That
    /// holds for one and a half heartbeat intervals.
    pub fn may_have_foreign_writer(&self, known: &[u32]) -> bool {
        let is_foreign = self.heartbeat().and_then(|it| it.address).is_some_and(|address| !known.contains(&address));
        // The division gives one interval. The extra half allows for a heartbeat that is a little late.
        is_foreign
            && !self.is_cluster_gone()
            && self.since.elapsed() < self.required_silence(Duration::ZERO) / MISSED_HEARTBEATS * 3 / 2
    }

    pub fn uuid(&self) -> Option<u128> {
        self.heartbeat()?.uuid
    }

    /// Whether the silence is long enough, or the heartbeat's date is long ago. An automatic restore does not use this,
    /// because it must not depend on a clock.
    pub fn is_cluster_gone(&self) -> bool {
        let is_old = |heartbeat: Heartbeat| unix_seconds().saturating_sub(heartbeat.time) > LONG_AGO_SECONDS;
        // A zero duration asks for the minimum silence, which is `MISSED_HEARTBEATS` intervals.
        self.heartbeat().is_some_and(is_old) || self.is_silent_for(Duration::ZERO)
    }

    pub fn is_silent_for(&self, time: Duration) -> bool {
        self.since.elapsed() >= self.required_silence(time)
    }

    /// The silence to wait for: `time`, but at least [`MISSED_HEARTBEATS`] intervals of the last writer, if the target
    /// has a heartbeat.
    pub fn required_silence(&self, time: Duration) -> Duration {
        // The writer's own interval. Assume the longest one if its heartbeat cannot be parsed.
        let pause = self.heartbeat().map_or(INTERVAL_MAX, |it| INTERVAL_MAX.min(Duration::from_millis(it.pause_ms)));
        if self.last.is_some() { time.max(MISSED_HEARTBEATS * pause) } else { time }
    }

    fn heartbeat(&self) -> Option<Heartbeat> {
        serde_json::from_slice(self.last.as_ref()?).ok()
    }
}
