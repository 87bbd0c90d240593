//! A leader with a majority keeps writing to the target. So a restore notices a living cluster even from another
//! network.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::cipher::{VERSION_MAX, random};
use super::manifest::unix_seconds;
use super::objects::Repository;
use crate::error::{BackupError, Result};

const PROBE: &str = "probe";
/// A cluster counts as gone after this many missing heartbeats.
pub(crate) const MISSED: u32 = 4;
/// Each heartbeat is a request that S3 charges for.
const PAUSE_MAX: Duration = Duration::from_secs(15);
/// No working clock is this wrong.
const LONG_AGO_SECONDS: u64 = 600;
const LOOK_EVERY: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
pub(crate) struct Heartbeat {
    node: String,
    time: u64,
    pause_ms: u64,
    nonce: u32,
    /// Version 1 lacks these three.
    #[serde(default)]
    version: u32,
    #[serde(default)]
    uuid: Option<u128>,
    /// A hash of the address of a leader. A cluster on copied disks has the same names, but other addresses.
    #[serde(default)]
    address: Option<u32>,
}

/// The time for which the heartbeat has not changed.
pub(crate) struct Silence {
    last: Option<Vec<u8>>,
    since: Instant,
    /// Why older releases cannot see the heartbeat that this process has written.
    pub(super) refusal: Option<BackupError>,
}

impl Heartbeat {
    /// The time between two heartbeats.
    pub fn pause(restore_after: Option<Duration>) -> Duration {
        restore_after.map_or(PAUSE_MAX, |silence| PAUSE_MAX.min(silence / MISSED))
    }

    /// Returns the silence after this heartbeat.
    pub async fn write(
        repository: &Repository,
        uuid: u128,
        node: &str,
        address: Option<u32>,
        pause: Duration,
    ) -> Result<Silence> {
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
        let refusal = repository.put_beat(bytes.clone()).await?;
        Ok(Silence { last: Some(bytes), since: Instant::now(), refusal })
    }
}

impl Silence {
    pub async fn begin(repository: &Repository) -> Result<Silence> {
        Ok(Silence { last: repository.last_beat().await?, since: Instant::now(), refusal: None })
    }

    /// Waits until the cluster counts as gone.
    pub async fn confirm(repository: &Repository) -> Result<Silence> {
        let probe = format!("{PROBE}-{:08x}", u32::from_le_bytes(random()?));
        repository.place.put(&probe, PROBE.into()).await.map_err(|error| {
            let doubt = "the target takes no writes, so a living cluster would have no heartbeat";
            BackupError::Refused(format!("{doubt}. If all its nodes are stopped, give --force. {error}"))
        })?;
        // It does no harm if it stays.
        let _ = repository.place.delete(&probe).await;
        let mut silence = Silence::begin(repository).await?;
        while !silence.proves_loss() {
            sleep(LOOK_EVERY).await;
            let asked = Instant::now();
            silence.check(repository).await?;
            // A living cluster is silent during an outage of the store, so that time does not count.
            silence.since += asked.elapsed().saturating_sub(LOOK_EVERY);
        }
        Ok(silence)
    }

    /// Fails if the silence has ended.
    pub async fn check(&self, repository: &Repository) -> Result<()> {
        let now = Silence::begin(repository).await?;
        if now.continues(self) {
            return Ok(());
        }
        let node = now.node();
        Err(BackupError::Refused(format!(
            "the cluster lives: its node {node:?} writes heartbeats to {}. Join that cluster, or stop it first",
            repository.address
        )))
    }

    pub fn continues(&self, earlier: &Silence) -> bool {
        self.last == earlier.last
    }

    /// The writer of the last heartbeat.
    pub fn node(&self) -> String {
        self.heartbeat().map(|heartbeat| heartbeat.node).unwrap_or_default()
    }

    /// Whether a leader at none of these addresses may still write its next heartbeat.
    pub fn awaits_stranger(&self, known: &[u32]) -> bool {
        let is_strange = self.heartbeat().and_then(|it| it.address).is_some_and(|address| !known.contains(&address));
        is_strange && !self.proves_loss() && self.since.elapsed() < self.needed(Duration::ZERO) / MISSED * 3 / 2
    }

    pub fn uuid(&self) -> Option<u128> {
        self.heartbeat()?.uuid
    }

    /// Unlike an empty node at its start, this trusts the date of an old heartbeat.
    pub fn proves_loss(&self) -> bool {
        let is_old = |heartbeat: Heartbeat| unix_seconds().saturating_sub(heartbeat.time) > LONG_AGO_SECONDS;
        self.heartbeat().is_some_and(is_old) || self.has_lasted(Duration::ZERO)
    }

    pub fn has_lasted(&self, time: Duration) -> bool {
        self.since.elapsed() >= self.needed(time)
    }

    /// This time, or more if the last writer has made long pauses.
    pub fn needed(&self, time: Duration) -> Duration {
        let pause = self.heartbeat().map_or(PAUSE_MAX, |it| PAUSE_MAX.min(Duration::from_millis(it.pause_ms)));
        if self.last.is_some() { time.max(MISSED * pause) } else { time }
    }

    fn heartbeat(&self) -> Option<Heartbeat> {
        serde_json::from_slice(self.last.as_ref()?).ok()
    }
}
