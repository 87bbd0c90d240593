//! The caller's side of a database that may still use the statement engine of release 0.1.2: submits a write as SQL,
//! and handles calls that overlap with the end of the conversion to the page engine.

use std::sync::Mutex;
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use slimcluster::{Index, Refused, SubmitError};
use tokio::time::timeout;

use super::statements::Snapshot;
use crate::boxed::SyncBoxFuture;
use crate::build::SKIP_VARIABLE;
use crate::engine::{Engine, unknown_outcome};
use crate::machine::{Body, Done, EngineStage, Write};
use crate::readers::Pool;
use crate::writer::CallOptions;
use crate::{Result, lock};

/// The conversion copies the database in passes, and pauses writes for the last one. The pause ends by itself after
/// this time, because the converting node may crash.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Everything that the old engine shares with the other threads of its process.
#[derive(Default)]
pub(crate) struct Shared {
    pub pool: Pool,
    /// The conversion's request for a consistent copy of the old file. The state machine answers before it applies its
    /// next batch.
    pub(super) wants_snapshot: Mutex<Option<Sender<Result<Snapshot, &'static str>>>>,
    /// The entry that the engine applies or has failed at, and since when.
    running_entry: Mutex<Option<(Index, Instant)>>,
    paused_at: Mutex<Option<Instant>>,
}

impl Shared {
    pub(super) fn set_running_entry(&self, index: Option<Index>) {
        *lock(&self.running_entry) = index.map(|index| (index, Instant::now()));
    }

    pub(super) fn pause(&self) {
        *lock(&self.paused_at) = Some(Instant::now());
    }

    fn pause_left(&self) -> Option<Duration> {
        lock(&self.paused_at).and_then(|at| PAUSE_MAX.checked_sub(at.elapsed()))
    }
}

/// Submits a write to the statement engine. Returns `None` if the database uses the page engine; nothing was written
/// then.
pub(crate) fn write<'a>(
    engine: &'a Engine,
    body: &'a Body,
    options: &'a CallOptions,
) -> SyncBoxFuture<'a, Result<Option<Done>>> {
    Box::pin(async move {
        while let Some(left) = engine.local.legacy.pause_left()
            && engine.local.stage() == EngineStage::Converting
        {
            let _ = timeout(left, engine.local.reaches(EngineStage::Pages)).await;
        }
        if engine.uses_page_engine(options.within).await? {
            return Ok(None);
        }
        let fenced = options.hold.as_ref().map(|hold| engine.machine.fenced(hold));
        match fenced.as_ref().unwrap_or(&engine.machine).submit_within(options.within, Write::Sql(body.clone())).await {
            // The page engine was chosen before this entry, so the write has changed nothing.
            Ok(Ok(Done::OtherEngine)) => Ok(None),
            // The conversion has finished meanwhile, and some node no longer accepts SQL commands.
            Err(SubmitError::NotCommitted(Refused::Unreadable { .. }))
                if engine.local.stage() == EngineStage::Pages =>
            {
                Ok(None)
            }
            // This node got the entry within a copy of another node's database, so it has no reply. If the conversion
            // finished before that entry, the write has changed nothing. So the outcome is unknown.
            Err(SubmitError::Reply(_)) if engine.local.stage() == EngineStage::Pages => {
                Err(unknown_outcome(&engine.machine).into())
            }
            // The two errors are that of the submission, and that of the SQL.
            reply => Ok(Some(reply??)),
        }
    })
}

/// Whether a query that began in the stage `before` must run again.
pub(crate) fn has_changed_to_pages(engine: &Engine, before: EngineStage) -> SyncBoxFuture<'_, bool> {
    Box::pin(async move {
        // A blank database, which has applied no command yet, closes one engine before it opens the other. A
        // linearizable read waits until that switch is done.
        if before == EngineStage::Blank && !engine.pool().is_open() {
            let _ = engine.machine.latest().await;
        }
        before != EngineStage::Pages && engine.local.stage() == EngineStage::Pages
    })
}

/// The text of the health problem, if one log entry has been applying for `slow_after`.
pub(crate) fn slow_entry(engine: &Engine, slow_after: Duration) -> Option<String> {
    let (index, _) = lock(&engine.local.legacy.running_entry).filter(|(_, since)| since.elapsed() >= slow_after)?;
    let name = engine.machine.name();
    Some(format!(
        "{name:?} has not finished the write of entry {index}. If no node ever does, each one needs \
         {SKIP_VARIABLE}={name}:{index}, also one that joins later"
    ))
}
