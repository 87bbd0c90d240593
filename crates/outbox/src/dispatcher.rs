//! The dispatcher: the one leader task for the outboxes of all databases that drivers use, whichever node has opened
//! them.
//!
//! It looks at each database when the node becomes the leader, and then after each commit. The first few databases
//! with an outbox keep their *relay*, which moves the rows to the queues. Each other one has a relay only while it has
//! rows, so an idle database costs no connection.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use slimcluster::{BoxError, Cluster, Hold, TaskError, log};
use slimcluster_queue::Queues;
use slimcluster_queue::internal::{remove_owner, schedule_owners};
use slimcluster_vfs::DatabaseFile;
use slimcluster_vfs::direct::{self, Changes};
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, sleep, sleep_until};

use crate::driver::Driver;
use crate::relay::Relay;
use crate::table::{TASK, Table, database_of};

/// The databases that keep their relay, with two connections and a row in the metrics.
const LASTING_MAX: usize = 16;

/// The other databases that are looked at together. Each takes a thread meanwhile.
const VISITS_MAX: usize = 8;

/// A database without jobs is looked at again only after this time, however many commits it has.
const VISIT_SPACING: Duration = Duration::from_millis(50);

/// The pause between two searches for the schedules of removed databases, and after a failure.
const PAUSE: Duration = Duration::from_secs(1);

/// The nodes of this process that have a dispatcher.
static STARTED: Mutex<Vec<(Cluster, Arc<Dispatcher>)>> = Mutex::new(Vec::new());

#[derive(Default)]
pub(crate) struct Dispatcher {
    /// The databases whose outbox the program has started on this node. Only these get the table if they lack it.
    named: Mutex<HashMap<Arc<str>, DatabaseFile>>,
    /// Those of them that the leader task has not looked at since.
    new: Mutex<Vec<Arc<str>>>,
    has_new: Notify,
}

/// The dispatcher during one leadership.
struct Run<'a> {
    dispatcher: &'a Dispatcher,
    queues: &'a Queues,
    hold: &'a Hold,
    visits: Semaphore,
    lasting: Semaphore,
}

impl Dispatcher {
    /// Starts the leader task, unless this node has it.
    pub fn start(queues: &Queues) -> Result<Arc<Self>, TaskError> {
        let cluster = queues.cluster();
        let mut started = lock(&STARTED);
        // A restarted node has the id of its predecessor.
        let is_meant = |node: &Cluster| node.node_id() == cluster.node_id() && !node.is_stopped();
        if let Some((_, dispatcher)) = started.iter().find(|(node, _)| is_meant(node)) {
            return Ok(Arc::clone(dispatcher));
        }
        let dispatcher = Arc::<Dispatcher>::default();
        let (own, queues) = (Arc::clone(&dispatcher), queues.clone());
        cluster.run_on_leader(TASK, move |hold| Arc::clone(&own).run(queues.clone(), hold))?;
        started.push((cluster.unowned(), Arc::clone(&dispatcher)));
        let (node, own) = (cluster.unowned(), Arc::downgrade(&dispatcher));
        tokio::spawn(async move {
            node.stopped().await;
            lock(&STARTED).retain(|(_, dispatcher)| !own.ptr_eq(&Arc::downgrade(dispatcher)));
        });
        Ok(dispatcher)
    }

    /// The leader creates the table of this database if it lacks one.
    pub fn add(&self, db: &DatabaseFile) {
        let name: Arc<str> = db.name().into();
        let mut named = lock(&self.named);
        if named.len() == named.capacity() {
            named.retain(|_, db| !direct::is_removed(db));
        }
        if named.insert(Arc::clone(&name), direct::unowned(db)).is_none() {
            lock(&self.new).push(name);
            self.has_new.notify_one();
        }
    }

    async fn run(self: Arc<Self>, queues: Queues, hold: Hold) -> Result<(), BoxError> {
        let changes = Changes::watch(queues.cluster())?;
        let (visits, lasting) = (Semaphore::new(VISITS_MAX), Semaphore::new(LASTING_MAX));
        let run = Run { dispatcher: &self, queues: &queues, hold: &hold, visits, lasting };
        // The loop ends only with the node, so the only result is the loss of the hold.
        let _ = hold.run(run.dispatch(&changes)).await;
        Ok(())
    }
}

impl Run<'_> {
    async fn dispatch(&self, changes: &Changes) {
        // The databases with a relay, and whether each has changed since that began.
        let mut busy: HashMap<Arc<str>, bool> = HashMap::new();
        let mut relays = FuturesUnordered::new();
        let mut cleanups = FuturesUnordered::new();
        // A database may have been removed while another node led.
        let mut needs_cleanup = true;
        let mut next_cleanup = Instant::now();
        loop {
            tokio::select! {
                // The turn comes before the name, so that thousands of databases wait as names, and not as relays.
                (turn, name) = async { (self.visits.acquire().await, changes.next().await) } => {
                    let Some(name) = name else { return };
                    match (busy.get_mut(&name), changes.find(&name)) {
                        (Some(has_changed), _) => *has_changed = true,
                        (None, Some(db)) if direct::is_wrapped(&db) => {}
                        (None, Some(db)) => {
                            busy.insert(Arc::clone(&name), false);
                            relays.push(async move {
                                self.serve(&db, turn).await;
                                (name, direct::is_removed(&db))
                            });
                        }
                        (None, None) => {}
                    }
                    needs_cleanup |= changes.take_removal();
                }
                Some((name, is_removed)) = relays.next() => {
                    needs_cleanup |= is_removed;
                    if busy.remove(&name) == Some(true) {
                        changes.add(&name);
                    }
                }
                () = self.dispatcher.has_new.notified() => {
                    std::mem::take(&mut *lock(&self.dispatcher.new)).iter().for_each(|name| changes.add(name));
                }
                () = sleep_until(next_cleanup), if needs_cleanup && cleanups.is_empty() => {
                    needs_cleanup = false;
                    cleanups.push(self.remove_orphaned_schedules(changes));
                }
                Some(is_done) = cleanups.next() => {
                    needs_cleanup |= !is_done;
                    next_cleanup = Instant::now() + PAUSE;
                }
            }
        }
    }

    /// Moves the rows of one database. It drops `turn` when it would wait.
    async fn serve(&self, db: &DatabaseFile, turn: impl Send) {
        let table = Table(Arc::new(Driver::new(db)));
        let is_named = lock(&self.dispatcher.named).get(db.name()).is_some_and(|named| !direct::is_removed(named));
        // After an error, the relay tries again, and reports it.
        let rows = table.has_rows().await.unwrap_or(if direct::is_removed(db) { None } else { Some(true) });
        if rows.is_some() || is_named {
            let relay = Relay::new(table, self.queues.clone(), self.hold.clone(), is_named);
            if let Ok(_place) = self.lasting.try_acquire() {
                drop(turn);
                return relay.run().await;
            }
            if rows != Some(false) {
                return relay.run_until_idle(turn).await;
            }
        }
        drop(turn);
        sleep(VISIT_SPACING).await;
    }

    /// Removes the schedules that the outboxes of removed databases have set. Returns false after a failure.
    async fn remove_orphaned_schedules(&self, changes: &Changes) -> bool {
        let remove = async || -> Result<(), BoxError> {
            // In this order, each owner is a database that this node knows, unless it is removed.
            let owners = schedule_owners(self.queues).await?;
            if owners.is_empty() || !changes.catch_up_with_removals().await? {
                return Ok(());
            }
            for owner in owners {
                if database_of(&owner).is_some_and(|(name, creation)| !changes.exists(name, creation)) {
                    remove_owner(self.queues, &owner, self.hold).await?;
                }
            }
            Ok(())
        };
        let node = self.queues.cluster().node_name();
        let warn = |error: &BoxError| log!(DEBUG, node, "the schedules of removed databases stay for now: {error}");
        remove().await.inspect_err(warn).is_ok()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
