//! [`Replica`]: one database on this node, with the state that all its connections share.
//!
//! It attaches the state machine, and makes readers wait until the node has *caught up*: applied the log as far as
//! their kind of reads requires. It also adds the node's knowledge to the failures of statements, and logs them.

use std::fmt::Display;
use std::hash::{BuildHasher as _, RandomState};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

use slimcluster::ShownProblem;
use slimcluster::disk::{DiskStateMachine, OnDisk};
use slimcluster::internal::Slot;
use slimcluster::{Cluster, Problem, ProblemKind, ReadError, Refused, Stage, log};
use slimcluster_pages::{Command, CommitId, Connection, Host as _, Instant, PageError, Pages, WriterId};
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::sleep;

use super::background::Background;
use super::feeds::Feeds;
use super::folder::Folder;
use super::log::{AnyOnDisk, MarkedCommits};
use super::metrics::Gauges;
use super::outages::Outages;
use super::signals::Signals;
use crate::shell::Shells;

use super::{Machine, Node, registry, tasks};
use crate::base::address::{self, Access, Reads, Scheme};
use crate::base::lock;
use crate::direct::Wrapper;
use crate::session::{Migrations, Schemas, WritePredictor};
use crate::{Cause, Error, Failure, Options};

/// A program ends if its first statements fail. So these wait while people start the other nodes.
const START_WAIT_MAX: Duration = Duration::from_secs(300);
/// A failed read counts as permanent once the node has stayed in the same `Stage` of its status for this time.
const FAILURE_LASTS_FOR: Duration = Duration::from_secs(5);
const POLL_EVERY: Duration = Duration::from_millis(20);
/// A node without a majority may fail thousands of statements per second.
const LOG_EVERY: Duration = Duration::from_secs(1);
/// How long the health problem of a refused write stays. A caller that keeps retrying renews it within this time.
const REFUSAL_SHOWN_FOR: Duration = Duration::from_secs(8);

const IGNORED_ERROR: &str =
    "the driver reads only the first row of a write with RETURNING, and ignores errors of its commit";
const IGNORED_ERROR_REMEDY: &str = "This one cannot commit before that row, so put it into a transaction";

pub(crate) struct Replica {
    /// The replicated file: its versions, its write lock and its commits.
    pub pages: Arc<Pages>,
    options: Mutex<Options>,
    pub node: Arc<Node>,
    /// The database's place in the catalog. `None` for a `Database` of `slimcluster-sqlite`.
    pub slot: Option<Slot>,
    /// The `Tenants` that have migrated this database, and its epoch at that time.
    pub migrated: tokio::sync::Mutex<Option<(u64, u64)>>,
    /// Set at the first request of `slimcluster sql`.
    pub shells: Mutex<Option<Arc<Shells>>>,
    /// The program has a layer that brings its writes to the leader.
    pub are_writes_forwarded: watch::Sender<bool>,
    /// Counts the statements that have failed in an outage of the cluster.
    pub(super) outages: Outages,
    /// The task that compares the file of the last import call with the imported one.
    pub source_watch: Mutex<Option<AbortHandle>>,
    /// A private runtime. The databases of a node share one, but each `Database` has its own.
    pub background: Arc<Background>,
    /// The migration lock.
    pub migrations: Migrations,
    /// Predicts which transactions will write.
    pub predictor: WritePredictor,
    /// The rate limit that the live feeds share.
    pub feeds: Feeds,
    /// The latest schema, for `PRAGMA slimcluster_same_schema`.
    pub schemas: Schemas,
    /// A connection has asked for WAL mode. In SQLite, that holds for all connections to a file.
    pub wants_wal: AtomicBool,
    /// The commits that a `Database` submits itself, to add data or a fencing token.
    pub marked: MarkedCommits,
    pub gauges: Gauges,
    /// The import or `VACUUM` that runs on this node.
    pub(super) rewrite: Mutex<Weak<super::Rewrite>>,
    /// The `Database` around this replica, if there is one.
    pub wrapper: OnceLock<Weak<dyn Wrapper>>,
    /// The handle for submitting commands and for reads. It does not keep the node running.
    pub(super) machine: Box<dyn AnyOnDisk>,
    /// The clock, and the wake-ups of the background tasks.
    pub signals: Arc<Signals>,

    /// The name of the database in its address, unique in this process.
    id: String,
    /// The folder in the addresses for drivers.
    folder: OnceLock<Folder>,
    /// The files had data when they were opened, so local reads need no other node.
    has_found_state: Arc<AtomicBool>,
    /// The wait for the cluster at the start is over.
    has_started: AtomicBool,
    /// Each commit that must not be given up early has a clone, so the reference count counts them.
    long_retries: Arc<()>,
    has_warned_of_ignored_errors: AtomicBool,
    /// The last failure of a statement, with the time at which its cause was last logged.
    last_failure: Mutex<Option<(Failure, Instant)>>,
    /// The health problem of [`Replica::report_refusal`], and the time of the last refusal.
    last_refusal: Mutex<Option<(ShownProblem, Instant)>>,
}

/// The parts that a replica shares with its state machine.
#[derive(Clone)]
struct Parts {
    pages: Arc<Pages>,
    signals: Arc<Signals>,
    has_found_state: Arc<AtomicBool>,
}

impl Parts {
    fn new(node: &Node, name: Arc<str>, options: &Options) -> Result<Self, Error> {
        let limits = options.limits()?;
        crate::ffi::register()?;
        let signals = Signals::new(node, name);
        // `RandomState` makes the id random, so a restarted node is a new writer.
        let own = WriterId(RandomState::new().hash_one(node.cluster.node_id().0));
        Ok(Parts {
            pages: Pages::new(Arc::clone(&signals) as _, own, limits),
            signals,
            has_found_state: Arc::default(),
        })
    }
}

impl Replica {
    /// Attaches this crate's own state machine, and starts the tasks. No call waits for a disk.
    pub(super) fn start(node: &Arc<Node>, slot: Slot, options: Options) -> Result<Arc<Self>, Error> {
        let parts = Parts::new(node, Arc::clone(slot.name()), &options)?;
        let Parts { pages, signals, has_found_state } = parts.clone();
        let machine = Machine::new(pages, signals, has_found_state);
        let machine = slot.attach(&node.cluster, machine, node.background.runtime.clone())?;
        Ok(Replica::new(node, Some(slot), options, parts, Arc::clone(&node.background), &machine))
    }

    /// The same for the state machine of a `Database`, which `machine` builds. Its flag becomes `has_found_state`.
    pub async fn start_wrapped<M: DiskStateMachine<Command: From<Command>>>(
        cluster: &Cluster,
        name: &str,
        machine: impl FnOnce(Arc<Pages>, Arc<AtomicBool>) -> M,
    ) -> Result<(Arc<Self>, OnDisk<M>), Error> {
        let (node, options) = (Node::of(cluster)?, Options::default());
        let parts = Parts::new(&node, name.into(), &options)?;
        let background = Background::start()?;
        let machine = machine(Arc::clone(&parts.pages), Arc::clone(&parts.has_found_state));
        let (cluster, name) = (cluster.clone(), name.to_owned());
        let machine = background.run(async move { cluster.replicate_on_disk(name, machine).await }).await??;
        Ok((Replica::new(&node, None, options, parts, background, &machine), machine))
    }

    fn new<M: DiskStateMachine<Command: From<Command>>>(
        node: &Arc<Node>,
        slot: Option<Slot>,
        options: Options,
        Parts { pages, signals, has_found_state }: Parts,
        background: Arc<Background>,
        machine: &OnDisk<M>,
    ) -> Arc<Self> {
        let replica = registry::register(machine.name(), |id| Replica {
            pages,
            options: Mutex::new(options),
            node: Arc::clone(node),
            slot,
            migrated: Default::default(),
            shells: Mutex::default(),
            are_writes_forwarded: Default::default(),
            outages: Outages::default(),
            source_watch: Mutex::default(),
            background,
            migrations: Default::default(),
            predictor: Default::default(),
            marked: MarkedCommits::default(),
            gauges: Gauges::default(),
            rewrite: Mutex::default(),
            wrapper: OnceLock::new(),
            machine: Box::new(machine.unowned()),
            signals,
            id,
            folder: OnceLock::new(),
            feeds: Feeds::default(),
            schemas: Schemas::default(),
            wants_wal: AtomicBool::default(),
            has_found_state,
            has_started: Default::default(),
            long_retries: Default::default(),
            has_warned_of_ignored_errors: Default::default(),
            last_failure: Default::default(),
            last_refusal: Default::default(),
        });
        tasks::start(&replica, node.add(&replica));
        replica
    }

    pub fn is_removed(&self) -> bool {
        self.slot.as_ref().is_some_and(Slot::is_removed)
    }

    /// Tells this database from a later one with its name. It is 0 for one that is older than the catalog.
    pub fn creation(&self) -> u64 {
        self.slot.as_ref().and_then(Slot::creation).unwrap_or(0)
    }

    /// The number in the API tokens of this database, once the catalog lists it.
    #[cfg(feature = "libsql")]
    pub fn identity(&self) -> Option<u64> {
        self.slot.as_ref()?.identity()
    }

    /// Rises when the content of the database may have been replaced.
    pub fn epoch(&self) -> u64 {
        self.signals.epoch.load(Ordering::SeqCst)
    }

    /// The database is removed, and its files are deleted. Ends all that still uses it.
    pub(super) fn on_removed(&self) {
        self.pages.on_removed();
        self.signals.is_removed.store(true, Ordering::SeqCst);
        self.signals.head.send_modify(|_| {});
        registry::on_removed(&self.id);
        self.node.changes.on_removed(&self.signals.name);
        // In an earlier process, the id was usually the name.
        for id in [&self.id, self.name()] {
            Folder::remove(self.cluster(), id);
        }
        if let Some(watch) = lock(&self.source_watch).take() {
            watch.abort();
        }
    }

    pub fn name(&self) -> &str {
        self.machine.name()
    }

    pub fn cluster(&self) -> &Cluster {
        self.machine.cluster()
    }

    pub fn options(&self) -> Options {
        lock(&self.options).clone()
    }

    pub fn set_options(&self, options: Options) -> Result<(), Error> {
        self.pages.set_transaction_bytes_max(options.limits()?.transaction_bytes_max);
        *lock(&self.options) = options;
        Ok(())
    }

    /// Watches the id of the last commit that this node has applied.
    pub fn watch_head(&self) -> watch::Receiver<CommitId> {
        self.signals.head.subscribe()
    }

    /// The time since the replica began.
    pub fn now(&self) -> Instant {
        self.signals.now()
    }

    /// The address for the connections of this crate.
    pub fn address(&self, reads: Reads) -> String {
        address::encoded(address::NO_FOLDER.as_ref(), &self.id, Access { reads, scheme: Scheme::File })
    }

    pub fn address_for_drivers(&self, access: Access) -> String {
        address::encoded(self.folder(), &self.id, access)
    }

    pub fn folder(&self) -> &Path {
        self.folder.get_or_init(|| Folder::choose(self.cluster(), &self.id)).create(self.cluster(), &self.id)
    }

    /// Waits until this node can serve such reads for the first time, for five minutes at most. It returns no error,
    /// because the caller's next read meets the same one.
    pub async fn wait_for_start(&self, reads: Reads) {
        if self.has_started.load(Ordering::Relaxed) || self.can_read_locally(reads) {
            return;
        }
        let has_caught_up = async {
            while self.now().since(Instant::ZERO) < START_WAIT_MAX
                && let Err(ReadError::NoLeader { .. } | ReadError::Behind) =
                    self.machine.catch_up(Reads::Linearizable).await
            {
                sleep(POLL_EVERY).await;
            }
            self.has_started.store(true, Ordering::Relaxed);
        };
        // Local reads need no other node once the files are open and have data.
        let has_opened = async {
            while !self.can_read_locally(reads) {
                sleep(POLL_EVERY).await;
            }
        };
        tokio::select! {
            () = has_caught_up => {}
            () = has_opened => {}
        }
    }

    /// From now on, a statement without a majority fails, instead of waiting for the start of the cluster.
    pub fn end_wait_for_start(&self) {
        self.has_started.store(true, Ordering::Relaxed);
    }

    /// Waits until this node has caught up, however long its peers take.
    pub async fn wait_until_caught_up(&self) -> Result<(), Failure> {
        let mut stage = self.cluster().status().stage;
        let mut since = self.now();
        while let Err(error) = self.machine.catch_up(Reads::Linearizable).await {
            if std::mem::replace(&mut stage, self.cluster().status().stage) != stage {
                since = self.now();
            }
            if self.is_removed() {
                return Err(Failure::of(PageError::Removed));
            }
            // The log has a command for a state machine that this node lacks. `attach_stored` may still bring it.
            let lacks_machine = matches!(stage, Stage::WaitingForMachine { .. });
            let has_lasted = self.now().since(since) > FAILURE_LASTS_FOR;
            match error {
                ReadError::Failed { .. } if has_lasted && lacks_machine => {
                    let remedy = "If it is only late: attach all queues, databases and state machines first";
                    return Err(Failure::new(Cause::Unavailable, format!("{error}. {remedy}")));
                }
                // These errors can pass, so the loop tries again.
                ReadError::Failed { .. } if !has_lasted => {}
                ReadError::NoLeader { .. } | ReadError::Behind | ReadError::Overloaded => {}
                _ => return Err(Failure::of(self.unreadable(error))),
            }
            sleep(POLL_EVERY).await;
        }
        Ok(())
    }

    /// Waits until the current version is new enough.
    pub async fn catch_up(&self, reads: Reads) -> Result<(), PageError> {
        self.try_catch_up(reads).await.map_err(|error| self.unreadable(error))
    }

    pub(super) async fn try_catch_up(&self, reads: Reads) -> Result<(), ReadError> {
        if self.can_read_locally(reads) {
            return Ok(());
        }
        #[cfg(test)]
        super::seams::Lag::of(&self.pages).ended().await;
        self.machine.catch_up(reads).await
    }

    /// Waits until the database has applied all commands that the rest of this node has. No other node is asked.
    pub async fn catch_up_with_node(&self) -> Result<(), PageError> {
        #[cfg(test)]
        if super::seams::Lag::of(&self.pages).lasts() {
            return Ok(());
        }
        self.machine.applied().await.map_err(|error| self.unreadable(error))
    }

    /// The error for a failed read. A problem of the local store comes first, because it is the likely cause.
    pub(super) fn unreadable(&self, error: ReadError) -> PageError {
        if self.is_removed() {
            return PageError::Removed;
        }
        self.pages.trouble().unwrap_or_else(|| PageError::Unavailable(self.with_problems(error)))
    }

    pub fn wrapper(&self) -> Option<Arc<dyn Wrapper>> {
        self.wrapper.get()?.upgrade()
    }

    /// Catches up for `slimcluster sql`. Unlike a program at its start, a person does not wait minutes for a majority.
    pub async fn prepare_for_shell(&self, writes: bool) -> slimcluster::Result<()> {
        self.catch_up(Reads::Linearizable).await.map_err(Failure::of)?;
        match self.wrapper() {
            Some(wrapper) => wrapper.prepare(writes).await,
            None => Ok(()),
        }
    }

    /// A reader of the whole file. This blocks.
    pub fn snapshot(&self, reads: Reads) -> Result<Connection, Failure> {
        self.background.block_on(self.wait_for_start(reads));
        self.background.block_on(self.catch_up(reads)).map_err(Failure::of)?;
        Connection::reader(Arc::clone(&self.pages)).map_err(Failure::of)
    }

    /// Makes the sender retry commands for minutes, as long as the result exists: those of all connections to this
    /// database, because commits share commands and build on each other. This is for a commit whose error the driver
    /// would ignore.
    pub fn retry_for_long(&self) -> Arc<()> {
        if !self.has_warned_of_ignored_errors.swap(true, Ordering::Relaxed) {
            let node = self.cluster().node_name();
            let database = self.name();
            log!(
                WARN,
                node,
                database,
                "{IGNORED_ERROR}. If such a commit ever fails, its call hangs. {IGNORED_ERROR_REMEDY}"
            );
        }
        Arc::clone(&self.long_retries)
    }

    pub(super) fn needs_long_retries(&self) -> bool {
        Arc::strong_count(&self.long_retries) > 1 && !self.cluster().is_stopped()
    }

    /// Reports a connection that hangs on purpose, because its driver would treat a failed commit as a success.
    pub fn report_stuck(&self) {
        let text = format!(
            "a connection to {:?} hangs after a failed commit, because {IGNORED_ERROR}. {IGNORED_ERROR_REMEDY}",
            self.name()
        );
        log!(ERROR, node = self.cluster().node_name(), "{text}");
        self.report_problem(ProblemKind::NeedsRestart, Some(text));
    }

    pub fn report_problem(&self, kind: ProblemKind, text: Option<String>) {
        self.machine.report_problem(kind, text);
    }

    /// Shows in the health that a write was given up, because these nodes lack the database.
    pub fn report_refusal(&self, nodes: &[String]) {
        let text = format!("{} cannot read the commands of {:?}", nodes.join(", "), self.name());
        // The problem lasts until `keep_recent_refusal` drops this value.
        let shown = self.cluster().show_problem(Problem::new(ProblemKind::OlderBuild, text));
        *lock(&self.last_refusal) = Some((shown, self.now()));
        self.signals.refusal.notify_one();
    }

    /// Ends the health problem of an old refusal. Returns whether a recent one remains.
    pub(super) fn keep_recent_refusal(&self) -> bool {
        let mut last = lock(&self.last_refusal);
        last.take_if(|(_, at)| self.now().since(*at) >= REFUSAL_SHOWN_FOR);
        last.is_some()
    }

    /// Replaces a vague failure by its cause: nodes that lack the database, or a full disk. A writer itself sees only
    /// that its commands are refused or unanswered.
    pub fn explain(&self, failure: Failure) -> Failure {
        if self.is_removed() && failure.cause() != Cause::Unknown {
            return Failure::of(PageError::Removed);
        }
        // An empty database takes no write until all nodes have attached it.
        let may_lack_nodes =
            matches!(failure.cause(), Cause::Busy | Cause::Unavailable) && self.pages.figures().bytes == 0;
        if may_lack_nodes
            && self.has_started.load(Ordering::Relaxed)
            && let nodes = self.machine.nodes_without_database()
            && !nodes.is_empty()
        {
            let remedy = format!("all nodes must attach {:?}, or call attach_stored", self.name());
            return Failure::new(Cause::Unavailable, format!("{}; {remedy}", Refused::Unreadable { nodes }));
        }
        if failure.cause() != Cause::Unavailable {
            return failure;
        }
        let full = self.cluster().status().problems.into_iter().find(|it| it.kind == ProblemKind::StorageFull);
        full.map_or(failure, |problem| Failure::new(Cause::DiskFull, problem.text))
    }

    /// Remembers the last failure, and logs it. Repetitions of a cause are logged once per second, and `Busy` never.
    pub fn record_failure(&self, failure: &Failure) {
        let now = self.now();
        let mut last = lock(&self.last_failure);
        // Each refusal has a remedy of its own.
        let is_same = |last: &Failure| match failure.cause() {
            Cause::Refused => last == failure,
            cause => last.cause() == cause,
        };
        // `Some` if the same was logged less than `LOG_EVERY` ago. The time of that log line then stays.
        let logged = last.take().filter(|(last, at)| is_same(last) && now.since(*at) < LOG_EVERY);
        *last = Some((failure.clone(), logged.as_ref().map_or(now, |(_, at)| *at)));
        drop(last);
        if logged.is_none() && failure.cause() != Cause::Busy {
            log!(WARN, node = self.cluster().node_name(), database = self.name(), "a statement fails: {failure}");
        }
    }

    pub fn last_failure(&self) -> Option<Failure> {
        lock(&self.last_failure).as_ref().map(|(failure, _)| failure.clone())
    }

    /// Appends the node's health problems to an error, because they often name its cause, such as a full disk.
    pub(super) fn with_problems(&self, error: impl Display) -> String {
        self.cluster().status().problems.iter().fold(error.to_string(), |text, problem| text + "; " + &problem.text)
    }

    fn can_read_locally(&self, reads: Reads) -> bool {
        reads == Reads::Local && self.has_found_state.load(Ordering::Relaxed) && !self.is_removed()
    }
}
