//! Everything that the machine shares with the other threads of its process.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use slimcluster_pages::MAIN_FILE;
use tokio::sync::watch;

use crate::build::Build;
use crate::legacy;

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
    pub legacy: legacy::Shared,
    /// The files have everything that this node has ever shown, so local queries need not wait for the log.
    is_current: AtomicBool,
}

impl Local {
    pub fn new(build: Build) -> Self {
        Local { build, ..Local::default() }
    }

    pub fn stage(&self) -> Stage {
        *self.stage.borrow()
    }

    /// Waits for this stage, or a later one.
    pub async fn reaches(&self, wanted: Stage) {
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
        if self.is_current() != is_current {
            self.is_current.store(is_current, Ordering::Release);
        }
    }
}
