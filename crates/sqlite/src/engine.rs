//! The state of one database in one process. It routes each write and query to the right engine.
//!
//! The *page engine* replicates changed database pages, and serves all new databases. A database of release 0.1.2 uses
//! the *statement engine* in `legacy` until it is converted. A *blank* database has applied no command yet, and its
//! first command chooses the page engine.
//!
//! Each node announces which kinds of commands (*variants*) its build can apply.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use slimcluster::disk::{DiskError, OnDisk};
use slimcluster::{Cluster, CommandId, ReadError, Refused, ReplicateError, Status, SubmitError};
use slimcluster_pages::Command;
use slimcluster_vfs::direct::Attached;
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::boxed::SyncBoxFuture;
use crate::build::Build;
use crate::machine::{Body, Done, EngineStage, LocalState, Machine, PAGES, SQL};
use crate::readers::{InlineQueries, Pending, Pool, Source, View};
use crate::sql::Fault;
use crate::writer::{CallOptions, Task, WriteQueue};
use crate::{Error, Result, legacy, lock};

pub(crate) const QUERY_TIME_MAX: Duration = Duration::from_secs(30);
/// How long a blank database waits for all nodes to announce their variants. They do so one after the other, and a node
/// may never attach the database.
const ANNOUNCED_WITHIN: Duration = Duration::from_secs(2);
/// A refused first command is retried after this time at the latest, because no event tells that an overload has ended.
const RETRY_AFTER_MAX: Duration = Duration::from_millis(250);

pub(crate) struct Engine {
    /// Does not keep the node running.
    pub machine: OnDisk<Machine>,
    pub local: Arc<LocalState>,
    /// The database in `slimcluster-vfs`, which gives access to its pages.
    pub attached: Attached,
    pub writes: Arc<WriteQueue>,
    /// Runs fast queries on the caller's thread.
    pub inline: InlineQueries,
    /// The query threads of the page engine. The statement engine has a pool of its own.
    pool: Pool,
    started: Instant,
}

/// Whether the builds of all nodes have a kind of command.
pub(crate) enum Support {
    Everywhere,
    /// These nodes have the database, but not the command.
    OlderBuilds(Vec<String>),
    /// These nodes have not attached the database.
    Unattached(Vec<String>),
}

impl Engine {
    /// Also returns a handle that keeps the node running.
    pub async fn attach(cluster: &Cluster, name: String, build: Build) -> Result<(Arc<Self>, OnDisk<Machine>)> {
        // Install the allocator that enforces the memory limit of a call. That works only before the first use of
        // SQLite.
        slimcluster_vfs::direct::count_memory();
        let local = Arc::new(LocalState::new(build));
        // The state machine sets the flag `has_found` if its files already hold data of the page engine. `owner` is the
        // handle that keeps the node running, and its `unowned` copies do not.
        let machine = |pages, has_found| Machine::new(Arc::clone(&local), pages, has_found);
        let (attached, owner) = Attached::new(cluster, &name, machine).await.map_err(|error| match error {
            slimcluster_vfs::Error::Attach(error) => error,
            error => ReplicateError::OnDisk { name, reason: error.to_string() },
        })?;
        let source = Source::Pages(attached.clone(), Arc::clone(&local));
        let pool = Pool::default();
        pool.open(source.clone());
        let writes = WriteQueue::new(owner.unowned(), Arc::clone(&local), attached.clone());
        let engine = Arc::new(Engine {
            machine: owner.unowned(),
            local,
            attached,
            writes,
            inline: InlineQueries::new(source),
            pool,
            started: Instant::now(),
        });
        engine.attached.runtime().spawn(Arc::clone(&engine).run());
        Ok((engine, owner))
    }

    async fn run(self: Arc<Self>) {
        tokio::select! {
            () = self.writes.watch() => {}
            () = self.machine.cluster().stopped() => {}
        }
        // The node has stopped. Fail the waiting writes, and cancel the running queries.
        self.writes.close();
        self.pool.refuse_new_queries();
        self.pool.evict_queries();
    }

    /// Runs a task until the node has stopped.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let cluster = self.machine.cluster().clone();
        self.attached.runtime().spawn(async move {
            tokio::select! {
                () = task => {}
                () = cluster.stopped() => {}
            }
        });
    }

    /// Checks which nodes can apply a variant, without sending a command. A refused command would be reported as a
    /// health problem, and an accepted one could rule out a downgrade.
    pub fn support(&self, variant: &str) -> Support {
        let mut lacking = slimcluster::internal::nodes_without(&self.machine, variant);
        if lacking.is_empty() {
            return Support::Everywhere;
        }
        // A node that has attached the database announces `SQL` (any build of this crate) or `PAGES`
        // (`slimcluster-vfs`).
        let [without_sql, without_pages] =
            [SQL, PAGES].map(|it| slimcluster::internal::nodes_without(&self.machine, it));
        let is_attached = |node: &String| !without_sql.contains(node) || !without_pages.contains(node);
        // Ask again: a node that has announced its variants between the calls above must not count as an older build.
        let still_lacking = slimcluster::internal::nodes_without(&self.machine, variant);
        if still_lacking.iter().any(|node| is_attached(node) && lacking.contains(node)) {
            lacking.retain(is_attached);
            return Support::OlderBuilds(lacking);
        }
        Support::Unattached(lacking)
    }

    /// Whether every node with replicated state has announced its variants for this database.
    fn is_announced_by_all(&self, status: &Status) -> bool {
        let own = status.machines.iter().find(|machine| machine.name == self.machine.name());
        own.is_some_and(|own| own.nodes.iter().all(|node| node.version.is_some()))
    }
}

/// Writes.
impl Engine {
    pub async fn write(&self, body: Body, options: &CallOptions) -> Result<Done> {
        if self.local.stage() != EngineStage::Pages {
            self.wait_for_page_engine(options.within).await?;
        }
        self.writes.call(Task::Write(body), options).await
    }

    /// Waits until the database uses the page engine: for `within`, or the node's request timeout if that is longer. A
    /// blank database switches to it now.
    pub fn wait_for_page_engine(&self, within: Duration) -> SyncBoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let began = Instant::now();
            let left = || within.max(self.machine.cluster().request_timeout()).saturating_sub(began.elapsed());
            self.opened().await;
            // The stages are ordered: `Closed` (files not open yet), `Blank`, `Statements`, `Converting`, `Pages`.
            while self.local.stage() <= EngineStage::Blank {
                let mut status = self.machine.cluster().watch_status();
                match self.choose_page_engine().await {
                    Ok(()) => {}
                    Err(
                        Refused::NoLeader { .. }
                        | Refused::Overloaded
                        | Refused::Unreadable { .. }
                        | Refused::StateUnusable { .. },
                    ) if !left().is_zero() => {
                        self.wait_while_blank(RETRY_AFTER_MAX, status.changed()).await;
                    }
                    Err(refused) => {
                        if let Refused::Unreadable { nodes } = &refused {
                            // `Unreadable` names the nodes that have not announced the variant. Report them to the
                            // operator.
                            self.attached.report_refusal(nodes);
                        }
                        return Err(SubmitError::from(refused).into());
                    }
                }
            }
            tokio::select! {
                _ = timeout(left(), self.local.reaches(EngineStage::Pages)) => {}
                () = self.machine.cluster().stopped() => {}
            }
            legacy::unfinished_conversion(self).map_or(Ok(()), |reason| Err(Error::Unavailable(reason)))
        })
    }

    /// Chooses the page engine for a blank database, by committing an empty command. The command changes no row, so
    /// even an unknown outcome is reported as a refusal.
    async fn choose_page_engine(&self) -> Result<(), Refused> {
        // `latest` is a linearizable read. It catches up first, because another node may have chosen an engine already.
        self.machine.latest().await.map_err(|error| match error {
            ReadError::NoLeader { reason } => Refused::NoLeader { reason },
            ReadError::Failed { reason } => Refused::Failed { reason },
            ReadError::ShuttingDown => Refused::ShuttingDown,
            _ => Refused::Overloaded,
        })?;
        let mut status = self.machine.cluster().watch_status();
        self.wait_while_blank(ANNOUNCED_WITHIN, status.wait_for(|status| self.is_announced_by_all(status))).await;
        match self.support(PAGES) {
            _ if self.local.stage() > EngineStage::Blank => Ok(()),
            Support::OlderBuilds(nodes) | Support::Unattached(nodes) => Err(Refused::Unreadable { nodes }),
            Support::Everywhere => match self.machine.submit(Command::nothing().into()).await {
                Ok(_) => Ok(()),
                Err(SubmitError::NotCommitted(refused)) => Err(refused),
                Err(_) => Err(Refused::NoLeader { reason: "no majority has answered".to_owned() }),
            },
        }
    }

    async fn wait_while_blank(&self, time_max: Duration, event: impl Future) {
        tokio::select! {
            _ = timeout(time_max, event) => {}
            // `reaches` also returns at any later stage, so this fires once either engine is chosen.
            () = self.local.reaches(EngineStage::Statements) => {}
        }
    }
}

/// Queries.
impl Engine {
    /// Waits until this node has everything that a query must see. A local query needs no wait once the files are
    /// *current*: they have every write that this node has ever shown.
    pub async fn catch_up(&self, is_local: bool) -> Result<()> {
        if !is_local {
            Box::pin(self.machine.latest()).await?;
        } else if !self.local.is_current() || self.machine.cluster().is_stopped() {
            self.catch_up_locally().await?;
        }
        self.local.set_current(true);
        Ok(())
    }

    fn catch_up_locally(&self) -> SyncBoxFuture<'_, Result<(), ReadError>> {
        Box::pin(async move {
            self.opened().await;
            let is_enough = self.local.is_current() && !self.machine.cluster().is_stopped();
            // `local` waits until this node has applied all that it may have shown before its restart.
            if is_enough { Ok(()) } else { self.machine.local().await.map(drop) }
        })
    }

    /// Gives a starting node time to open its files. The wait is limited, because damaged files may never open.
    pub async fn opened(&self) {
        if self.local.stage() == EngineStage::Closed {
            let left = self.machine.cluster().request_timeout().saturating_sub(self.started.elapsed());
            let _ = timeout(left, self.local.reaches(EngineStage::Blank)).await;
        }
    }

    pub fn pool(&self) -> &Pool {
        if self.local.stage() == EngineStage::Pages { &self.pool } else { &self.local.legacy.pool }
    }

    /// Whether the files can be read, as far as this process knows.
    pub fn is_open(&self) -> bool {
        let are_page_files_usable = || self.attached.pages().trouble().is_none();
        self.pool().is_open() && (self.local.stage() != EngineStage::Pages || are_page_files_usable())
    }

    /// Runs a job on the query pool. The job runs again if the conversion to the page engine has finished meanwhile.
    pub async fn read<T: Send + 'static>(
        &self,
        time_max: Duration,
        job: impl Fn(&View<'_>) -> Result<T, Fault> + Send + Sync + 'static,
    ) -> Result<T> {
        let job = Arc::new(job);
        loop {
            let stage = self.local.stage();
            let job = Arc::clone(&job);
            match self.pool().run(self.machine.cluster().wall_time(), time_max, move |view| job(view)).await {
                // The conversion deletes the WAL of the old file, and the job may have read that file without it. So
                // even a successful result is discarded.
                _ if stage != EngineStage::Pages && legacy::has_changed_to_pages(self, stage).await => {}
                result => return result.map_err(|fault| self.error_of(fault)),
            }
        }
    }

    /// Like [`Engine::read`], for a job that may keep its thread for long. Returns once the job has its view.
    pub async fn begin_long_read<T: Send + 'static>(
        &self,
        time_max: Duration,
        job: impl FnOnce(&View<'_>) -> Result<T, Fault> + Send + 'static,
    ) -> Result<Pending<T>> {
        // The job can run only once, so it waits in this slot until an attempt takes it. The permit limits the number
        // of long jobs, so that short queries still find a thread.
        let job = Arc::new(Mutex::new(Some((job, self.pool.admit_long_job()?))));
        loop {
            let stage = self.local.stage();
            let job = Arc::clone(&job);
            let (begun, has_begun) = oneshot::channel();
            let local = Arc::clone(&self.local);
            let pending = self.pool().run(self.machine.cluster().wall_time(), time_max, move |view| {
                // Reading the position of the last applied entry begins the read transaction, which fixes the view.
                view.bookmark()?;
                if stage != EngineStage::Pages && local.stage() == EngineStage::Pages {
                    return Err(Fault::transient("the database was just converted to the current engine: try again"));
                }
                let (job, _permit) = lock(&job).take().ok_or_else(|| {
                    Fault::transient("internal error: a query was started twice; please report this bug")
                })?;
                // The send fails if the caller has gone.
                let _ = begun.send(());
                job(view)
            });
            // If the job has not begun, `pending` has the error. Retry only if the conversion has caused that.
            if has_begun.await.is_ok() || !legacy::has_changed_to_pages(self, stage).await {
                return Ok(pending);
            }
        }
    }

    /// Converts a fault, and reports a damaged file of the statement engine to the node, which begins the repair. The
    /// page store reports its own damage.
    pub fn error_of(&self, fault: Fault) -> Error {
        if let Fault::Node(DiskError::Damaged(reason)) = &fault
            && self.local.stage() != EngineStage::Pages
        {
            self.machine.report_damage(reason);
        }
        fault.into()
    }
}

/// The error of a write whose outcome this node can no longer find out.
pub(crate) fn unknown_outcome(machine: &OnDisk<Machine>) -> SubmitError {
    if machine.cluster().is_stopped() {
        SubmitError::NodeStopped
    } else {
        // `Forgotten` says that the write may have been applied. No id is given, because it cannot be resubmitted.
        SubmitError::Forgotten { id: CommandId::NONE }
    }
}
