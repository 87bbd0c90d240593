//! [`Shard`], the application's handle of one shard that this process owns.

use std::fmt;
use std::ops::Deref;

use slimcluster_core::coordination::shard_of;
use tokio::sync::watch;

use crate::services::hold::Hold;

/// A shard that this node owns. It derefs to [`Hold`], which knows when another node may take over. Clones are cheap.
#[derive(Clone)]
pub struct Shard {
    hold: Hold,
    number: u32,
    count: u32,
    /// Counts the running work on this shard: each piece of work holds a receiver.
    workers: watch::Sender<()>,
}

impl Shard {
    pub(super) fn new(hold: Hold, number: u32, count: u32) -> Self {
        Shard { hold, number, count, workers: watch::Sender::new(()) }
    }

    /// The number of the shard. It is below the count of the shards.
    pub fn number(&self) -> u32 {
        self.number
    }

    /// Whether this key belongs to the shard.
    pub fn contains(&self, key: impl AsRef<[u8]>) -> bool {
        shard_of(key.as_ref(), self.count) == self.number
    }

    /// Returns a guard for a piece of work. A graceful move of the shard waits up to 3 s until all guards are dropped.
    pub(crate) fn work_guard(&self) -> impl Send + use<> {
        self.workers.subscribe()
    }

    pub(super) async fn all_work_ended(&self) {
        self.workers.closed().await;
    }
}

impl Deref for Shard {
    type Target = Hold;

    fn deref(&self) -> &Hold {
        &self.hold
    }
}

impl fmt::Debug for Shard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shard").field("number", &self.number).field("hold", &self.hold).finish()
    }
}
