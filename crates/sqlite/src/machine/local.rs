//! The state that the database's state machine shares with the other threads of its process: above all, which engine
//! the database uses.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use slimcluster_pages::MAIN_FILE;
use tokio::sync::watch;

use crate::build::Build;
use crate::legacy;

/// The engine that a database uses. `legacy/mod.rs` shows the transitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum EngineStage {
    /// This process has not opened the files yet.
    #[default]
    Closed,
    /// No command was applied. The first one chooses the engine.
    Blank,
    /// The statement engine of release 0.1.2, which runs the SQL on every node.
    Statements,
    /// The statement engine serves, while its file is copied into the files of the page engine.
    Converting,
    /// The page engine, which replicates changed database pages.
    Pages,
}

#[derive(Default)]
pub(crate) struct LocalState {
    /// The migrations, typed commands and event types of this build.
    pub build: Build,
    pub stage: watch::Sender<EngineStage>,
    /// The folder of the database in the data directory. It is set when the files are first opened.
    pub folder: OnceLock<PathBuf>,
    /// The state that only the statement engine uses.
    pub legacy: legacy::Shared,
    /// The files have every write that this node has ever shown to a reader. So a local query cannot go back in time,
    /// and need not wait for the log.
    is_current: AtomicBool,
}

impl LocalState {
    pub fn new(build: Build) -> Self {
        LocalState { build, ..LocalState::default() }
    }

    pub fn stage(&self) -> EngineStage {
        *self.stage.borrow()
    }

    /// Waits for this stage, or a later one.
    pub async fn reaches(&self, wanted: EngineStage) {
        // The sender lives as long as `self`.
        let _ = self.stage.subscribe().wait_for(|stage| *stage >= wanted).await;
    }

    pub fn folder(&self) -> &Path {
        self.folder.get().map_or(Path::new(""), PathBuf::as_path)
    }

    pub fn main_file(&self) -> PathBuf {
        self.folder().join(MAIN_FILE)
    }

    pub fn is_current(&self) -> bool {
        self.is_current.load(Ordering::Acquire)
    }

    pub fn set_current(&self, is_current: bool) {
        // Each query comes here. Avoid the write, which would make the cores contend for the cache line.
        if self.is_current() != is_current {
            self.is_current.store(is_current, Ordering::Release);
        }
    }
}
