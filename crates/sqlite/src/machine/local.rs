//! Everything that the machine shares with the other threads of its process.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Sender;
use std::sync::{Mutex, OnceLock};
use std::time::{Duration, Instant};

use slimcluster::Index;
use slimcluster_pages::MAIN_FILE;
use tokio::sync::watch;

use crate::build::Build;
use crate::lock;
use crate::readers::Pool;
use crate::statements::Snapshot;

/// A pause of the writes ends by itself, because the converting node may die.
const PAUSE_MAX: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    /// This process has not opened the files yet.
    #[default]
    Closed,
    /// No command was applied. The first one chooses the engine.
    Blank,
    Statements,
    /// The engine of statements serves, while its file is copied into pages.
    Converting,
    Pages,
}

#[derive(Default)]
pub(crate) struct Local {
    pub build: Build,
    pub stage: watch::Sender<Stage>,
    pub folder: OnceLock<PathBuf>,
    /// The queries before the stage `Pages`.
    pub old_pool: Pool,
    /// The files have everything that this node has ever shown, so local queries need not wait for the log.
    is_current: AtomicBool,
    /// The machine answers before its next batch.
    pub wants_snapshot: Mutex<Option<Sender<Result<Snapshot, &'static str>>>>,
    running_entry: Mutex<Option<(Index, Instant)>>,
    paused_at: Mutex<Option<Instant>>,
}

impl Local {
    pub fn new(build: Build) -> Self {
        Local { build, ..Local::default() }
    }

    pub fn stage(&self) -> Stage {
        *self.stage.borrow()
    }

    pub fn main_file(&self) -> PathBuf {
        self.folder.get().cloned().unwrap_or_default().join(MAIN_FILE)
    }

    pub fn is_current(&self) -> bool {
        self.is_current.load(Ordering::Acquire)
    }

    pub fn set_current(&self, is_current: bool) {
        if self.is_current() != is_current {
            self.is_current.store(is_current, Ordering::Release);
        }
    }

    /// The entry that the engine of statements applies or has failed at, and since when.
    pub fn running_entry(&self) -> Option<(Index, Instant)> {
        *lock(&self.running_entry)
    }

    pub fn set_running_entry(&self, index: Option<Index>) {
        *lock(&self.running_entry) = index.map(|index| (index, Instant::now()));
    }

    pub fn is_paused(&self) -> bool {
        self.stage() == Stage::Converting && lock(&self.paused_at).is_some_and(|at| at.elapsed() < PAUSE_MAX)
    }

    pub(super) fn pause(&self) {
        *lock(&self.paused_at) = Some(Instant::now());
    }
}
