//! The calls of a program on a database that may not have pages yet.

use std::sync::Mutex;
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use slimcluster::{Index, Refused, SubmitError};
use tokio::time::timeout;

use super::statements::Snapshot;
use crate::boxed::SyncBoxFuture;
use crate::build::SKIP_VARIABLE;
use crate::engine::{Engine, unknown_outcome};
use crate::machine::{Body, Done, Stage, Write};
use crate::readers::Pool;
use crate::writer::CallOptions;
use crate::{Result, lock};

/// A pause of the writes ends by itself, because the converting node may die.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Everything that the old engine shares with the other threads of its process.
#[derive(Default)]
pub(crate) struct Shared {
    pub pool: Pool,
    /// The machine answers before its next batch.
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

/// Returns `None` if the database has pages.
pub(crate) fn write<'a>(
    engine: &'a Engine,
    body: &'a Body,
    options: &'a CallOptions,
) -> SyncBoxFuture<'a, Result<Option<Done>>> {
    Box::pin(async move {
        while let Some(left) = engine.local.legacy.pause_left().filter(|_| engine.local.stage() == Stage::Converting) {
            let _ = timeout(left, engine.local.reaches(Stage::Pages)).await;
        }
        if engine.has_pages(options.within).await? {
            return Ok(None);
        }
        let fenced = options.hold.as_ref().map(|hold| engine.machine.fenced(hold));
        match fenced.as_ref().unwrap_or(&engine.machine).submit_within(options.within, Write::Sql(body.clone())).await {
            Ok(Ok(Done::OtherEngine)) => Ok(None),
            Err(SubmitError::NotCommitted(Refused::Unreadable { .. })) if engine.local.stage() == Stage::Pages => {
                Ok(None)
            }
            // An image has brought the entry. If the conversion came first, the entry has changed nothing.
            Err(SubmitError::Reply(_)) if engine.local.stage() == Stage::Pages => {
                Err(unknown_outcome(&engine.machine).into())
            }
            reply => Ok(Some(reply??)),
        }
    })
}

/// Whether a query that began in the stage `before` must run again.
pub(crate) fn has_changed_to_pages(engine: &Engine, before: Stage) -> SyncBoxFuture<'_, bool> {
    Box::pin(async move {
        // A blank database closes one engine before it opens the other.
        if before == Stage::Blank && !engine.pool().is_open() {
            let _ = engine.machine.latest().await;
        }
        before != Stage::Pages && engine.local.stage() == Stage::Pages
    })
}

pub(crate) fn slow_entry(engine: &Engine, slow_after: Duration) -> Option<String> {
    let (index, _) = lock(&engine.local.legacy.running_entry).filter(|(_, since)| since.elapsed() >= slow_after)?;
    let name = engine.machine.name();
    Some(format!(
        "{name:?} has not finished the write of entry {index}. If no node ever does, each one needs \
         {SKIP_VARIABLE}={name}:{index}, also one that joins later"
    ))
}
