//! A second store that begins with an image and follows for some batches. Few transfers between nodes happen in the
//! middle of a large commit, so a twin begins there.

use std::sync::Arc;

use slimcluster_core::base::random::Random;
use slimcluster_core::base::situations::uncounted;
use slimcluster_core::machine::disk::{Bookmark, DiskError};
use slimcluster_pages::{Command, Folder, Limits, MAIN_FILE, Pages, Store, WriterId};

use super::application::Signals;
use super::folder::SimFolder;
use crate::cluster::disk::SimDisk;

const BATCHES: usize = 8;

pub(super) struct Twin {
    store: Store,
    batches: usize,
}

impl Twin {
    pub fn new(image: &[u8]) -> Result<Self, DiskError> {
        let folder: Arc<dyn Folder> = Arc::new(SimFolder::new(SimDisk::new(Random::new(0)).mount_resizable()));
        let mut store = Store::new(Pages::new(Arc::new(Signals::default()), WriterId(0), Limits::default()));
        let file = folder.create("image")?;
        file.write(0, image)?;
        store.import(&*folder, &*file, || folder.rename("image", MAIN_FILE))?;
        store.open(&folder)?;
        Ok(Twin { store, batches: 0 })
    }

    /// Returns `None` after the last batch. The checksums in the patches compare the blocks.
    pub fn follow(mut self, commands: Vec<Command>, bookmark: Bookmark) -> Result<Option<Self>, DiskError> {
        self.store.apply(|draft| {
            uncounted(|| commands.into_iter().try_for_each(|command| draft.apply(command, None))).map(|()| bookmark)
        })?;
        self.batches += 1;
        if self.batches < BATCHES { Ok(Some(self)) } else { self.store.close().map(|()| None) }
    }
}
