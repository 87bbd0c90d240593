//! The caller's side of a database that may still use the statement engine of release 0.1.2. Its writes wait for the
//! conversion to the page engine, and its queries may overlap with the end of that conversion.

use std::sync::Mutex;
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use slimcluster::Index;

use super::statements::Snapshot;
use crate::boxed::SyncBoxFuture;
use crate::build::SKIP_VARIABLE;
use crate::engine::{Engine, QUERY_TIME_MAX};
use crate::machine::{Body, Done, EngineStage, ImportStep, Write};
use crate::readers::Pool;
use crate::sql::results::Limit;
use crate::{Result, lock};

/// Everything that the old engine shares with the other threads of its process.
#[derive(Default)]
pub(crate) struct Shared {
    pub pool: Pool,
    /// The conversion's request for a consistent copy of the old file. The state machine answers before it applies its
    /// next batch.
    pub(super) wants_snapshot: Mutex<Option<Sender<Result<Snapshot, &'static str>>>>,
    /// The entry that the engine applies or has failed at, and since when.
    running_entry: Mutex<Option<(Index, Instant)>>,
    /// The progress of the conversion, or its obstacle, as far as this node knows.
    pub(super) progress: Mutex<String>,
}

impl Shared {
    pub(super) fn set_running_entry(&self, index: Option<Index>) {
        *lock(&self.running_entry) = index.map(|index| (index, Instant::now()));
    }
}

/// Why the database takes no writes, if it waits for its conversion.
pub(crate) fn unfinished_conversion(engine: &Engine) -> Option<String> {
    matches!(engine.local.stage(), EngineStage::Statements | EngineStage::Converting).then(|| {
        let (name, progress) = (engine.machine.name(), lock(&engine.local.legacy.progress));
        let progress = if progress.is_empty() { "the nodes work on that" } else { &progress };
        format!("{name:?} takes writes once it is converted from the format of release 0.1.2: {progress}")
    })
}

/// Drops the tables of an unfinished import of the statement engine. It blocks the conversion until the program imports
/// again, so that nobody takes a part of the rows for all.
pub(crate) fn discard_unfinished_import(engine: &Engine, within: Duration) -> SyncBoxFuture<'_, Result<()>> {
    Box::pin(async move {
        engine.opened().await;
        if engine.local.stage() == EngineStage::Pages {
            return Ok(());
        }
        // Without a leader, the import waits for one below, so that is no error here.
        let _ = engine.machine.latest().await;
        let unfinished = "SELECT 1 FROM _slimcluster_state WHERE import NOT NULL";
        if unfinished_conversion(engine).is_none()
            || engine.read(QUERY_TIME_MAX, |view| view.query(unfinished, &[], Limit::Whole)).await?.rows.is_empty()
        {
            return Ok(());
        }
        let submit = |body| engine.machine.submit_within(within, Write::Sql(body));
        // An import without rows takes its place. That fails if the earlier one has ended meanwhile with rows.
        if let Done::ImportBegun(import) = submit(Body::BeginImport).await?? {
            submit(Body::Import { import, step: ImportStep::End }).await??;
        }
        Ok(())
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
