//! [`Shards`], the application's handle of one named set of shards. It tells which node owns a key, and runs a task for
//! each shard of this node. `balancer.rs` acquires and releases the shards.

use std::fmt;
use std::sync::Arc;

use slimcluster_core::coordination::{Owners, SHARDS_MAX, shard_of};

use super::balancer::Balancer;
use super::shard::Shard;
use super::table::Table;
use crate::base::excerpt::Excerpt;
use crate::base::spawn::boxed;
use crate::cluster::Cluster;
use crate::error::BoxError;
use crate::services::locks::Holder;
use crate::services::tasks::{Runner, RunsAs, Task, TaskError, TaskFn};

/// The name is part of the names of locks and tasks.
const NAME_BYTES_MAX: usize = 128;

/// Gives each key one owner among the nodes of a service. Clones are cheap. See [`Cluster::shards`].
#[derive(Clone)]
pub struct Shards {
    cluster: Cluster,
    table: Arc<Table>,
}

/// Why this node owns no shards of a name.
///
/// Inside a `slimcluster::Error`, the HTTP status is 503 for `OtherCount` and `ShuttingDown`, and 500 for the other
/// variants. The message of each variant names the remedy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ShardError {
    /// The node does not take part in consensus.
    #[error("this node has no consensus, so it has no shards: call .consensus(..) on the builder")]
    NoConsensus,
    /// The name is empty or too long.
    #[error("the name {} of the shards is refused: give it 1 to {bytes_max} bytes", Excerpt(name))]
    Name {
        /// The name.
        name: String,
        /// The longest name allowed, in bytes.
        bytes_max: usize,
    },
    /// The number of shards is 0 or too high.
    #[error("{count} shards are refused: give 1 to {count_max}; 64 suit most services")]
    Count {
        /// The number.
        count: u32,
        /// The highest number allowed.
        count_max: u32,
    },
    /// This node has shards of this name already. The first registration stays in effect.
    #[error("this node has shards named {name:?} already: clone their handle, or use another name")]
    InUse {
        /// The name.
        name: String,
    },
    /// Other nodes have another number of shards, and came first. This node takes over when the last of them is gone.
    #[error(
        "this node has {count} shards named {name:?}, and others have {in_force}: it owns none until they are gone; \
         give all nodes the same number"
    )]
    OtherCount {
        /// The name.
        name: String,
        /// The shard count on this node.
        count: u32,
        /// The shard count on the nodes that own the keys.
        in_force: u32,
    },
    /// The node is stopping or has stopped.
    #[error("the node is stopping")]
    ShuttingDown,
}

impl ShardError {
    /// The error if the current owners use another shard count than this node.
    pub(super) fn of_count(table: &Table, owners: &Owners) -> Option<Self> {
        let count = table.set.count();
        let in_force = owners.count();
        (count != in_force).then(|| ShardError::OtherCount { name: table.name.clone(), count, in_force })
    }
}

/// # Shards
impl Cluster {
    /// Splits all keys into `count` shards, and spreads the shards evenly over the nodes that call this. No shard ever
    /// has two owners. Call this once on every node, after [`Cluster::replicate`]. The node takes part until it stops,
    /// even if the handle is dropped.
    ///
    /// ```
    /// # async fn poll_customers_of(_: &slimcluster::Shard) -> std::io::Result<()> { Ok(()) }
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), slimcluster::BoxError> {
    /// # let test = slimcluster::testing::TestCluster::start(1, |_| async { Ok(()) }).await?;
    /// # let cluster = test.node(0).clone();
    /// let customers = cluster.shards("customers", 64)?;
    /// customers.run(|shard| async move {
    ///     loop {
    ///         poll_customers_of(&shard).await?;
    ///         shard.sleep(std::time::Duration::from_secs(1)).await?;
    ///     }
    /// })?;
    /// customers.ready().await?;
    /// assert!(customers.owner_of("anna").is_some());
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// The node's status shows the library's own task for these shards, here `shards of customers`. That task acquires
    /// and releases shards for this node. A node takes part in the distribution of shards only while it is ready and is
    /// applying the replicated log.
    ///
    /// Each node takes only its quota of shards, and a crashed node counts in that calculation until its holds expire.
    /// With 12 shards, if one of three nodes crashes and another is drained, the third takes only 6. So 2 of the
    /// drained node's 4 shards have no owner for a few seconds.
    ///
    /// # Changing the number of shards
    ///
    /// You can change `count` in a rolling upgrade. No shard key may have two owners, so the nodes with the old number
    /// keep all shard keys until the last of those nodes has stopped. All shard keys then move to the upgraded nodes at
    /// the same time.
    ///
    /// Until the last old node stops, an upgraded node owns no shards, and its `Shards::owner_of` returns the old
    /// owners. The upgraded node logs an error and shows a failed task in its status, and its `Shards::ready` returns
    /// `ShardError::OtherCount`.
    ///
    /// # Errors
    /// The name or the count is invalid, the name is in use on this node, or the node has no consensus or has stopped.
    ///
    /// # Panics
    /// If it is called outside a tokio runtime.
    pub fn shards(&self, name: impl Into<String>, count: u32) -> Result<Shards, ShardError> {
        let name = name.into();
        if !self.has_consensus() {
            return Err(ShardError::NoConsensus);
        }
        if name.is_empty() || name.len() > NAME_BYTES_MAX {
            return Err(ShardError::Name { name, bytes_max: NAME_BYTES_MAX });
        }
        if !(1..=SHARDS_MAX).contains(&count) {
            return Err(ShardError::Count { count, count_max: SHARDS_MAX });
        }
        if self.is_stopped() {
            return Err(ShardError::ShuttingDown);
        }
        let table = Arc::new(Table::new(name.clone(), count));
        let loops = |runner| {
            let balancer = Balancer { runner, table: Arc::clone(&table) };
            vec![
                boxed(balancer.clone().take_part()),
                boxed(balancer.clone().follow_owners()),
                boxed(balancer.balance()),
            ]
        };
        // The loops run as one named task. That fails only if this node has a task of that name.
        self.spawn_task(format!("shards of {name}"), loops).map_err(|_| ShardError::InUse { name })?;
        self.services().shards.add(&table);
        Ok(Shards { cluster: self.clone(), table })
    }

    /// How many shards of each name this node owns.
    pub(crate) fn shards_owned(&self) -> Vec<(String, usize)> {
        self.services().shards.all().iter().map(|table| (table.name.clone(), table.count_own())).collect()
    }

    /// Whether no shard moves, and the task of each shard of this node has begun.
    #[cfg(feature = "testing")]
    pub(crate) fn have_shards_settled(&self) -> bool {
        self.services().shards.all().into_iter().all(|table| {
            let own = table.count_own();
            let have_begun =
                self.all_tasks().all(|(name, progress)| *name != table.name || progress.runs_begun() == own);
            let shards = Shards { cluster: self.clone(), table };
            have_begun && shards.readiness(&shards.table.known().owners).is_some()
        })
    }
}

impl Shards {
    /// The name that was passed to [`Cluster::shards`].
    pub fn name(&self) -> &str {
        &self.table.name
    }

    /// The shard of a key. It depends only on the key and the count, and is the same in every release.
    pub fn shard_of(&self, key: impl AsRef<[u8]>) -> u32 {
        shard_of(key.as_ref(), self.table.set.count())
    }

    /// The node that owns this key, from memory. `None` while its shard has no owner.
    ///
    /// The answer may be outdated: it names a crashed owner until its lock ends. So use it to find the owner, and use
    /// [`Shards::hold_of`] there before you act as one.
    pub fn owner_of(&self, key: impl AsRef<[u8]>) -> Option<Arc<Holder>> {
        self.table.owner_of(key.as_ref())
    }

    /// The shard of this key, if this node owns it now.
    pub fn hold_of(&self, key: impl AsRef<[u8]>) -> Option<Shard> {
        self.table.own(self.shard_of(key)).borrow().clone().filter(|shard| shard.is_held())
    }

    /// Waits until each shard has an owner, and each node that takes part has its equal part, also this one.
    ///
    /// # Errors
    /// Other nodes have [another count](ShardError::OtherCount), or this node has stopped.
    pub async fn ready(&self) -> Result<(), ShardError> {
        tokio::select! {
            biased;
            () = self.cluster.stopped() => Err(ShardError::ShuttingDown),
            result = self.table.wait_for_own(|owners| self.readiness(owners)) => result,
        }
    }

    /// The result of [`Shards::ready`], or `None` while shards move. A *candidate* is a process that wants shards, and
    /// the owners are *settled* when each candidate has its equal part.
    fn readiness(&self, owners: &Owners) -> Option<Result<(), ShardError>> {
        let table = &self.table;
        let own = self.cluster.services().owner.current();
        let is_own = |shard: &u32| owners.of(*shard).is_some_and(|(owner, _)| owner == own);
        // The log may name this process as the owner a moment before the balancer has stored the shard's handle.
        let are_taken = || (0..table.set.count()).filter(is_own).all(|shard| table.own(shard).borrow().is_some());
        // A drained node is no candidate, so it must not wait to become one.
        let takes_part = owners.is_candidate(own) || self.cluster.shared().is_drained();
        match ShardError::of_count(table, owners) {
            Some(error) => Some(Err(error)),
            None => (takes_part && owners.is_settled() && are_taken()).then_some(Ok(())),
        }
    }

    /// Runs `task` once for each shard that this node owns. When a shard moves, its task ends here and begins there.
    /// Errors, panics and `Ok(())` work as for [`Cluster::run_on_one`]. After [`Task::stop`], this node keeps its
    /// shards without a task. [`Cluster::drain`] gives them away.
    ///
    /// The node's status shows the task under the name of the shards. The task runs once per shard, but has a single
    /// status. If it is failing for even one shard, the status shows it as failed, with an error that names the shard.
    ///
    /// # Errors
    /// This node has a task with the name of the shards already. Nothing runs.
    ///
    /// # Panics
    /// If it is called outside a tokio runtime.
    pub fn run<F, Fut>(&self, task: F) -> Result<Task, TaskError>
    where
        F: Fn(Shard) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), BoxError>> + Send + 'static,
    {
        self.spawn_runs(Arc::new(move |shard| boxed(task(shard))))
    }

    fn spawn_runs(&self, task: TaskFn<Shard>) -> Result<Task, TaskError> {
        self.cluster.spawn_task(self.name().to_owned(), |runner| {
            let run = |number| boxed(run_for(runner.clone(), Arc::clone(&self.table), number, Arc::clone(&task)));
            (0..self.table.set.count()).map(run).collect()
        })
    }
}

#[cfg(feature = "http")]
impl Shards {
    pub(crate) fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// A handle that does not keep the node running.
    pub(crate) fn unowned(&self) -> Shards {
        Shards { cluster: self.cluster.unowned(), table: Arc::clone(&self.table) }
    }

    /// Returns a receiver whose value changes with the owners, and with the shards of this node.
    pub(crate) fn changes(&self) -> tokio::sync::watch::Receiver<u64> {
        self.table.changes.subscribe()
    }
}

/// Runs the task of one shard each time that this node gets it.
async fn run_for(runner: Runner, table: Arc<Table>, number: u32, task: TaskFn<Shard>) {
    let mut own = table.own(number).subscribe();
    loop {
        let is_held = |shard: &Option<Shard>| shard.as_ref().is_some_and(|shard| shard.is_held());
        // The sender lives in the table.
        let Ok(Some(shard)) = own.wait_for(is_held).await.map(|shard| shard.clone()) else { return };
        // A graceful move of the shard waits for this guard.
        let _work = shard.work_guard();
        // This restarts the task after errors, and returns only when the shard is lost.
        runner.run_during(RunsAs::Owner(number), &shard, &|| task(shard.clone())).await;
    }
}

impl fmt::Debug for Shards {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shards").field("name", &self.name()).field("count", &self.table.set.count()).finish()
    }
}
