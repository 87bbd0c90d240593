//! The copy loop of the conversion. It sends this node's old database file through the log into the page store, in
//! repeated *passes*, until both are equal. `conversion/mod.rs` explains the method.
//!
//! Each commit carries a `Note`: `Copy` in an ordinary pass, `Pause` to make nodes of release 0.1.8 pause, and
//! `Converted` to finish. A *snapshot* here is the old file at one moment, and not a Raft snapshot.

use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use slimcluster::disk::DiskError;
use slimcluster::{BoxError, Hold, log};
use slimcluster_pages::{CommitId, Intent, Kind, PageError};
use slimcluster_vfs::direct::DirectFile;

use super::start::{report_obstacle, topic};
use crate::engine::Engine;
use crate::legacy::statements::{CHECKSUM_BYTES, PAGE_BYTES, Snapshot};
use crate::lock;
use crate::machine::{EngineStage, Note};

/// A commit follows after this many changed pages, so that it fits into one log entry. It also follows after
/// `COMPARED_PAGES_MAX` compared ones.
const PAGES_MAX: usize = 224;
const COMPARED_PAGES_MAX: usize = 16_384;
/// The writes pause once a pass takes less than this time, or after `UNPAUSED_PASSES_MAX` passes.
const QUICK_PASS: Duration = Duration::from_millis(300);
const UNPAUSED_PASSES_MAX: usize = 8;
/// The pass with paused writes may need repeating, because a write may already be on its way when the pause begins.
const PAUSED_PASSES_MAX: usize = 8;
/// The wait after a pause begins, for the writes that were already on their way.
const WRITES_ARRIVE_WITHIN: Duration = Duration::from_millis(10);
/// The timeout of each step: the write lock, a commit, a snapshot.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// Takes the conversion lock, and makes one attempt.
pub(super) async fn take_turn(engine: &Arc<Engine>) {
    let machine = &engine.machine;
    let Ok(guard) = machine.cluster().lock(topic(engine)).acquire().await else { return };
    let copier = Copier { file: engine.attached.open(), hold: Hold::clone(&guard), engine: Arc::clone(engine) };
    match tokio::task::spawn_blocking(move || copier.run()).await.unwrap_or_else(|panic| Err(panic.into())) {
        Ok(()) => log!(INFO, database = machine.name(), "the conversion to pages is done"),
        // Another node has finished the conversion.
        Err(_) if engine.local.stage() == EngineStage::Pages => {}
        Err(error) => {
            if let Some(DiskError::Damaged(reason)) = error.downcast_ref() {
                machine.report_damage(reason);
            }
            report_obstacle(engine, error.to_string());
            // Keep the lock for a moment, so that writes can proceed before the next node pauses them again.
            tokio::time::sleep(Duration::from_secs(2)).await;
        }
    }
}

struct Copier {
    engine: Arc<Engine>,
    file: DirectFile,
    hold: Hold,
}

impl Copier {
    fn run(&self) -> Result<(), BoxError> {
        // The copy is as large as the database, so the growth limit of an ordinary write must not apply.
        self.file.limit_space(false);
        self.begin()?;
        for pass in 0..UNPAUSED_PASSES_MAX {
            let began = Instant::now();
            let mut snapshot = self.snapshot(&Note::Copy)?;
            // The first pass compares all pages, because the page store may hold nothing, or the copy of another node.
            if pass == 0 {
                snapshot.changed = None;
            }
            self.copy(snapshot, &Note::Copy)?;
            if began.elapsed() < QUICK_PASS {
                break;
            }
        }
        for _ in 0..PAUSED_PASSES_MAX {
            self.commit_and_continue(&Note::Pause)?;
            std::thread::sleep(WRITES_ARRIVE_WITHIN);
            let snapshot = self.snapshot(&Note::Pause)?;
            let last_copied_entry = snapshot.index.0;
            self.copy(snapshot, &Note::Pause)?;
            // Commit the rest of the copy, so that a refusal of the final commit loses no pages.
            self.commit_and_continue(&Note::Pause)?;
            let version = self.file.with(|it| it.version());
            // `Kind::Import` marks the page store as complete. Each node switches to the page engine when it applies
            // this.
            match self.commit(Kind::Import, &Note::Converted { after: last_copied_entry }) {
                // A write came after the snapshot, so the commit was refused.
                Err(PageError::Displaced) => self.continue_at(version)?,
                result => return Ok(result?),
            }
        }
        Err("the writes do not pause".into())
    }

    /// Asks the state machine for a snapshot of the old file. It answers when it applies the next command, so this
    /// commits one.
    fn snapshot(&self, note: &Note) -> Result<Snapshot, BoxError> {
        let (request, answer) = mpsc::channel();
        *lock(&self.engine.local.legacy.wants_snapshot) = Some(request);
        self.commit_and_continue(note)?;
        Ok(answer.recv_timeout(WAIT_MAX)??)
    }

    /// Sends only the pages that differ, so a new attempt continues the work of an earlier one.
    fn copy(&self, Snapshot { image, changed, .. }: Snapshot, note: &Note) -> Result<(), BoxError> {
        let bytes = image.bytes();
        let offsets: Box<dyn Iterator<Item = u64>> = match changed {
            Some(changed) => Box::new(changed.into_iter().filter(|offset| *offset < bytes)),
            None => Box::new((0..bytes).step_by(PAGE_BYTES)),
        };
        let [mut old, mut new] = [[0; PAGE_BYTES]; 2];
        for (compared, offset) in (1..).zip(offsets) {
            image.read(offset, &mut old)?;
            // The old engine ends each page with a checksum of its own, which the page store does not use.
            old[PAGE_BYTES - CHECKSUM_BYTES..].fill(0);
            // A short read means that the page store does not have this page yet.
            if self.file.with(|it| it.read(offset, &mut new))? < PAGE_BYTES || old != new {
                self.file.write(offset, &old)?;
            }
            if self.file.with(|it| it.written()) >= PAGES_MAX || compared % COMPARED_PAGES_MAX == 0 {
                self.commit_and_continue(note)?;
                let sent = self.file.with(|it| it.bytes());
                *lock(&self.engine.local.legacy.progress) = format!("{} of {} MiB are sent", sent >> 20, bytes >> 20);
            }
        }
        // Give the copy exactly the size of the old file.
        Ok(self.file.resize(bytes)?)
    }

    fn commit_and_continue(&self, note: &Note) -> Result<(), BoxError> {
        // `Hidden` keeps other transactions from seeing the commit while it is pending.
        self.commit(Kind::Hidden, note)?;
        self.continue_at(self.file.with(|it| it.version()))
    }

    /// Begins the next transaction. Fails if the page store is no longer at `version`, because another node wrote to
    /// it.
    fn continue_at(&self, version: Option<CommitId>) -> Result<(), BoxError> {
        self.begin()?;
        if version == self.file.with(|it| it.version()) { Ok(()) } else { Err("another node converts, too".into()) }
    }

    fn begin(&self) -> Result<(), BoxError> {
        // End the previous transaction, if there is one.
        self.file.end();
        // Take the write lock, and read only committed pages. `true` keeps a slow node from refusing the write.
        self.file.begin(Intent::WriteSettled, WAIT_MAX, true)?;
        if self.engine.local.stage() != EngineStage::Converting || !self.hold.is_held() {
            return Err("another node has taken over the conversion".into());
        }
        Ok(())
    }

    fn commit(&self, kind: Kind, note: &Note) -> Result<(), PageError> {
        let machine = self.engine.machine.clone();
        // The 1 is the number of callers whose writes the commit combines. The closure submits it to the Raft log, and
        // reports each failure as an unknown outcome.
        self.file.commit(kind, 1, note.encode(), move |command| async move {
            let result = machine.submit_within(WAIT_MAX, command.into()).await;
            result.map(drop).map_err(|error| PageError::Unknown(error.to_string()))
        })
    }
}
