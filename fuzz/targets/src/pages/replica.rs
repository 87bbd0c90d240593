//! One page store with small limits, whose time stands still.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use slimcluster_core::machine::disk::{Bookmark, DiskError};
use slimcluster_pages::{
    Command, Connection, Folder as _, Host, Instant, Intent, Kind, Limits, LockTimes, MAIN_FILE, Pages, Store, WriterId,
};

use super::folder::MemoryFolder;
use crate::store::Files;

/// A replica imports the file of this name at its start.
pub const IMAGE: &str = "image";

pub struct Replica {
    pages: Arc<Pages>,
    store: Store,
    folder: Arc<MemoryFolder>,
}

struct StoppedClock;

impl Host for StoppedClock {
    fn now(&self) -> Instant {
        Instant::ZERO
    }

    fn wake_sender(&self) {}

    fn wake_checkpoint(&self) {}
}

impl Replica {
    pub fn open(files: Files) -> Result<Replica, DiskError> {
        let limits = Limits { command_blocks_max: 1, step_blocks: 2, ..Limits::default() };
        let pages = Pages::new(Arc::new(StoppedClock), WriterId(1), limits);
        let mut store = Store::new(Arc::clone(&pages));
        let folder = Arc::new(MemoryFolder::of(files));
        if let Ok(image) = folder.open(IMAGE) {
            store.import(&*folder, &*image, || folder.rename(IMAGE, MAIN_FILE))?;
        }
        store.open(&(Arc::clone(&folder) as _))?;
        Ok(Replica { pages, store, folder })
    }

    pub fn apply(&mut self, command: Command) -> Result<(), DiskError> {
        self.store.apply(|draft| draft.apply(command, None).map(|()| Bookmark::default()))
    }

    pub fn bytes(&self) -> usize {
        self.pages.figures().bytes as usize
    }

    pub fn files(&self) -> Files {
        self.folder.files()
    }

    pub fn image(&mut self) -> Result<Vec<u8>, DiskError> {
        let image = self.store.export()?;
        let mut bytes = vec![0; image.bytes() as usize];
        image.read(0, &mut bytes).map(|()| bytes)
    }

    /// Commits a write, and returns its commands.
    pub fn write(&mut self, offset: u64, bytes: &[u8]) -> Vec<Command> {
        let time = Duration::from_secs(1);
        let times =
            || LockTimes { since: Instant::ZERO, deadline: Instant::ZERO + time, hold_max: time, is_essential: false };
        let mut connection = Connection::new(Arc::clone(&self.pages));
        let mut work = pin!(async {
            connection.begin(Intent::Write, times(), async { Ok(()) }).await?;
            connection.reserve(times()).await?;
            connection.write(offset, bytes)?;
            connection.commit(Kind::Ordinary).await
        });
        let mut commands = Vec::new();
        while work.as_mut().poll(&mut Context::from_waker(Waker::noop())).map(Result::unwrap).is_pending() {
            let command = self.pages.poll_command().expect("the only writer waits for nothing else");
            self.apply(command.clone()).unwrap();
            commands.push(command);
        }
        commands
    }
}
