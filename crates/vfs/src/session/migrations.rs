//! The migration lock: lets nodes that start together run their schema migrations one after the other.
//!
//! The drivers take no lock for that with SQLite: all nodes would find a migration missing, and all but one would fail.
//! So a node takes a lock of the cluster first, in one of two ways:
//!
//! | Lock | Begins | Ends |
//! |---|---|---|
//! | *explicit* | with `DatabaseFile::migrate` | when that call ends |
//! | *inferred* | at a statement about the record of migrations | after 1 s without migrations, or after 10 min |
//!
//! The *record of migrations* is the table in which a driver lists the applied ones, or `PRAGMA user_version`. A
//! statement is an *evident* migration if it is about that record, or may change the schema.
//!
//! A transaction that belongs to the migrations waits longer for the write lock, and may hold it longer. Under an
//! explicit lock, its commit fails once the node has lost that lock.
//!
//! Lock order: `explicit`, `gate`, the cluster's lock. The mutex `state` is never held across a wait.

use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use slimcluster::{Guard, Hold, LockError, Problem, Refused, log};
use slimcluster_pages::Instant;
use tokio::time::{sleep, timeout};

use super::statement::{Statement, StatementKind};
use crate::base::lock;
use crate::replica::Replica;
use crate::{Cause, Failure};

/// The longest time of an inferred lock. A migration under it may hold up other writers for as long.
const INFERRED_MAX: Duration = Duration::from_secs(600);
/// An inferred lock is released after this time without a sign of migrations.
const IDLE_AFTER: Duration = Duration::from_secs(1);
const POLL_EVERY: Duration = Duration::from_millis(50);
/// A longer wait is a health problem. Three nodes without new migrations pass an inferred lock around in this time.
const WAIT_SHOWN_AFTER: Duration = Duration::from_secs(3);
/// The most different statements that may begin an inferred lock. A program may have several libraries with migrations.
const TRIGGERS_MAX: usize = 16;

/// The migration lock of one database, as this process sees it.
#[derive(Default)]
pub(crate) struct Migrations {
    state: Mutex<State>,
    /// Only one caller of this process waits for the lock.
    gate: tokio::sync::Mutex<()>,
    /// A second call of `migrate` waits here. At the gate, it would block the statements of the first call.
    explicit: Arc<tokio::sync::Mutex<()>>,
    /// Each transaction that keeps an inferred lock from ending has a clone, so the reference count counts them.
    open: Arc<()>,
}

#[derive(Default)]
struct State {
    /// The hashes of the statements that have begun an inferred lock. They begin no second one, because some programs
    /// repeat them on each new connection.
    known: Vec<u64>,
    /// The lock, while this node has it.
    held: Option<MigrationLock>,
    /// A writing migration is between two statements, and waits for the program.
    is_paused: bool,
}

enum MigrationLock {
    Explicit(Hold),
    /// It is released from `ends` on, unless a transaction keeps it. A long write may be a migration of data, or
    /// ordinary work. So only the first one after each evident migration extends the lock.
    Inferred {
        ends: Instant,
        has_allowed_long_write: bool,
    },
}

/// The reasons why an inferred lock is extended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ExtensionReason {
    /// An evident migration has begun or ended.
    Migration,
    /// A transaction of the migrations has waited long before it could read.
    LongWait,
    /// A long write has ended that may have been a migration of data.
    LongWrite,
}

/// Dropping this value releases the explicit lock.
pub(crate) struct ExplicitLockGuard {
    replica: Arc<Replica>,
    _guard: Guard,
    /// The guard of `Migrations::explicit`.
    _alone: tokio::sync::OwnedMutexGuard<()>,
}

/// A transaction that counts as a part of the migrations.
pub(super) struct MigrationTransaction {
    replica: Arc<Replica>,
    /// `None` under an inferred lock.
    explicit: Option<Hold>,
    began: Instant,
    /// A clone of `Migrations::open`. `None` while the transaction only reads.
    keeps_lock: Option<Arc<()>>,
    /// The transaction changes the schema or records a migration, so its end extends an inferred lock.
    pub is_progress: bool,
}

impl Migrations {
    /// Waits for the migration lock, without a time limit.
    pub async fn lock_explicitly(replica: Arc<Replica>) -> Result<ExplicitLockGuard, Failure> {
        let Migrations { state, gate, explicit, .. } = &replica.migrations;
        let _alone = Arc::clone(explicit).lock_owned().await;
        let _gate = gate.lock().await;
        // A node that is still receiving the database must not hold the lock meanwhile.
        replica.wait_until_caught_up().await?;
        let guard = acquire(&replica).await?;
        // Pools and local readers must see the migrations of the previous holder.
        replica.wait_until_caught_up().await?;
        lock(state).held = Some(MigrationLock::Explicit(Hold::clone(&guard)));
        Ok(ExplicitLockGuard { replica: Arc::clone(&replica), _guard: guard, _alone })
    }

    /// Waits for the migration lock if `first`, the first statement of a transaction, looks like the start of
    /// migrations.
    pub(super) async fn infer_lock(replica: &Arc<Replica>, first: Statement) -> Result<(), Failure> {
        let Migrations { state, gate, .. } = &replica.migrations;
        let is_new = |state: &State| state.known.len() < TRIGGERS_MAX && !state.known.contains(&first.hash);
        // A write to the record is the end of a migration, so a lock would come too late.
        if !first.is_about_migrations || first.kind == StatementKind::Change || !is_new(&lock(state)) {
            return Ok(());
        }
        let _gate = gate.lock().await;
        // If this node already has the lock, the statement only extends it.
        let is_held =
            lock(state).held.as_mut().map(|held| held.extend(replica.now(), ExtensionReason::Migration)).is_some();
        if !is_held {
            let late = |_| Err(cannot_begin("there is no majority, or other nodes still run theirs"));
            // This is long enough for two other nodes that each hold an inferred lock for the longest time.
            let guard = timeout(2 * INFERRED_MAX, acquire(replica)).await.unwrap_or_else(late)?;
            lock(state).held =
                Some(MigrationLock::Inferred { ends: replica.now() + IDLE_AFTER, has_allowed_long_write: false });
            replica.background.runtime.spawn(release_when_idle(Arc::clone(replica), guard));
        }
        // A whole pool may have waited with the same statement.
        let mut state = lock(state);
        if is_new(&state) {
            state.known.push(first.hash);
        }
        Ok(())
    }

    /// Decides whether a transaction that begins with `first` belongs to the migrations. Returns `None` for ordinary
    /// work. `has_migrated` remembers whether this connection has run an evident migration.
    pub(super) fn transaction(
        replica: &Arc<Replica>,
        first: Statement,
        has_migrated: &mut bool,
    ) -> Option<MigrationTransaction> {
        let state = lock(&replica.migrations.state);
        let held = state.held.as_ref()?;
        let began = replica.now();
        let is_evident = first.is_about_migrations || first.kind == StatementKind::Definition;
        *has_migrated |= is_evident;
        // Under an explicit lock, each transaction belongs to the migrations. Under an inferred one, an evident
        // migration does. So does other work of a connection that has migrated, until one long write has been allowed.
        let explicit = match held {
            MigrationLock::Explicit(hold) => Some(hold.clone()),
            MigrationLock::Inferred { ends, has_allowed_long_write }
                if began < *ends && (is_evident || *has_migrated && !has_allowed_long_write) =>
            {
                None
            }
            MigrationLock::Inferred { .. } => return None,
        };
        let keeps_lock = Some(Arc::clone(&replica.migrations.open));
        Some(MigrationTransaction {
            replica: Arc::clone(replica),
            explicit,
            began,
            keeps_lock,
            is_progress: first.records_migration(),
        })
    }
}

impl MigrationLock {
    fn extend(&mut self, now: Instant, reason: ExtensionReason) {
        if let MigrationLock::Inferred { ends, has_allowed_long_write } = self
            && (reason == ExtensionReason::Migration || !*has_allowed_long_write)
        {
            *ends = now + IDLE_AFTER;
            *has_allowed_long_write = reason == ExtensionReason::LongWrite;
        }
    }
}

impl MigrationTransaction {
    /// How long the transaction may hold up other writers.
    pub fn hold_max(&self) -> Duration {
        if self.explicit.is_some() { Duration::MAX } else { INFERRED_MAX }
    }

    pub fn is_explicit(&self) -> bool {
        self.explicit.is_some()
    }

    pub fn set_paused(&self, is_paused: bool) {
        lock(&self.replica.migrations.state).is_paused = is_paused;
    }

    /// The transaction has got its version. A long wait for that extends an inferred lock. A long read does not,
    /// because a service has many.
    pub fn on_reading(&mut self) {
        if self.is_long() {
            self.extend(ExtensionReason::LongWait);
        }
        self.keeps_lock = None;
    }

    pub fn on_writing(&mut self) {
        self.keeps_lock = Some(Arc::clone(&self.replica.migrations.open));
    }

    /// Fails if this node has lost the explicit lock, because another node may run the same migrations by now.
    pub fn check_lock(&self) -> Result<(), Failure> {
        let lost = || Failure::new(Cause::Interrupted, "this node has lost the migration lock: run them again");
        if self.explicit.as_ref().is_none_or(Hold::is_held) { Ok(()) } else { Err(lost()) }
    }

    fn is_long(&self) -> bool {
        self.replica.now().since(self.began) >= IDLE_AFTER / 2
    }

    fn extend(&self, reason: ExtensionReason) {
        lock(&self.replica.migrations.state).held.iter_mut().for_each(|it| it.extend(self.replica.now(), reason));
    }
}

impl Drop for MigrationTransaction {
    fn drop(&mut self) {
        if self.keeps_lock.is_some() {
            self.set_paused(false);
        }
        if self.is_progress {
            self.extend(ExtensionReason::Migration);
        } else if self.keeps_lock.is_some() && self.is_long() {
            self.extend(ExtensionReason::LongWrite);
        }
    }
}

impl Drop for ExplicitLockGuard {
    fn drop(&mut self) {
        lock(&self.replica.migrations.state).held = None;
    }
}

/// Waits for the cluster's lock, and shows a long wait in the log and in the health.
async fn acquire(replica: &Replica) -> Result<Guard, Failure> {
    let lock = replica.cluster().lock(format!("slimcluster/migrations/{}", replica.name()));
    let acquired = async {
        loop {
            match lock.acquire().await {
                // Other nodes may still be starting.
                Err(LockError::Refused(
                    Refused::NoLeader { .. } | Refused::Unreadable { .. } | Refused::Overloaded,
                )) => sleep(POLL_EVERY).await,
                result => return result.map_err(cannot_begin),
            }
        }
    };
    let shown = async {
        sleep(WAIT_SHOWN_AFTER).await;
        let text = format!("this node waits for the migration lock of {:?}", replica.name());
        log!(INFO, node = replica.cluster().node_name(), "{text}");
        let remedy = "It goes on by itself when a majority runs, and the other nodes have finished their migrations";
        // The problem is shown until this future is dropped, when `acquired` has ended.
        let _shown = replica.cluster().show_problem(Problem::custom("migration_waits", text, remedy));
        pending().await
    };
    tokio::select! {
        acquired = acquired => acquired,
        never = shown => never,
    }
}

fn cannot_begin(reason: impl std::fmt::Display) -> Failure {
    Failure::new(Cause::Unavailable, format!("the migrations cannot begin: {reason}"))
}

/// Holds an inferred lock until the migrations seem to have ended.
async fn release_when_idle(replica: Arc<Replica>, guard: Guard) {
    let began = replica.now();
    loop {
        sleep(POLL_EVERY).await;
        let mut state = lock(&replica.migrations.state);
        let Some(MigrationLock::Inferred { ends, .. }) = state.held else { return };
        let now = replica.now();
        // A paused transaction that has lost the write lock can no longer commit, so it does not keep the lock. The `1`
        // below is the reference that `Migrations` itself holds.
        let forgotten = usize::from(state.is_paused && !replica.pages.figures().is_lock_held);
        let is_idle = Arc::strong_count(&replica.migrations.open) <= 1 + forgotten && ends <= now;
        if is_idle || now.since(began) >= INFERRED_MAX || !guard.is_held() {
            state.held = None;
            return;
        }
    }
}
