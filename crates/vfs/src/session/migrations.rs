//! Lets nodes that start together run their migrations one after the other.
//!
//! The drivers take no lock for that with SQLite: all nodes would find a migration missing, and all but one would fail.
//! So a node holds the cluster's *migration lock*, for a time that this file calls a *turn*. `DatabaseFile::migrate`
//! takes an exact turn. Without it, the first statement about migrations begins a guessed one, which ends when they
//! have come to rest.

use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use slimcluster::{Guard, Hold, LockError, Problem, Refused, log};
use slimcluster_pages::Instant;
use tokio::time::{sleep, timeout};

use super::statement::{Sort, Statement};
use crate::replica::{Replica, lock};
use crate::{Cause, Failure};

/// The longest guessed turn. A migration in it may hold up other writers for as long.
const GUESSED_MAX: Duration = Duration::from_secs(600);
const REST: Duration = Duration::from_secs(1);
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// Three nodes without new migrations take their guessed turns within this time.
const WAIT_SHOWN_AFTER: Duration = Duration::from_secs(3);
/// A program may have several libraries with migrations of their own.
const TURNS_MAX: usize = 16;

#[derive(Default)]
pub(crate) struct Migrations {
    state: Mutex<State>,
    /// Only one caller of this process waits for the lock.
    gate: tokio::sync::Mutex<()>,
    /// A second exact turn waits here. At the gate, it would keep the first one from going on.
    exact: Arc<tokio::sync::Mutex<()>>,
    /// Each transaction that keeps a guessed turn open has a clone.
    open: Arc<()>,
}

#[derive(Default)]
struct State {
    /// The statements that have begun a turn. Some programs repeat them on each new connection.
    known: Vec<u64>,
    turn: Option<Turn>,
    /// A writing transaction waits for the program.
    is_paused: bool,
}

enum Turn {
    Exact(Hold),
    /// A long write may be a migration of data, or ordinary work. Only the first one after each certain migration gets
    /// the benefit of the doubt.
    Guessed {
        ends: Instant,
        has_doubted: bool,
    },
}

/// The reasons why a guessed turn goes on.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Sign {
    Migration,
    LongWait,
    LongWrite,
}

/// Dropping this value ends the turn.
pub(crate) struct ExactTurn {
    replica: Arc<Replica>,
    _guard: Guard,
    _alone: tokio::sync::OwnedMutexGuard<()>,
}

/// A transaction within a turn.
pub(super) struct Step {
    replica: Arc<Replica>,
    exact: Option<Hold>,
    began: Instant,
    /// `None` while it only reads.
    keeps_turn: Option<Arc<()>>,
    /// It shows that the migrations go on.
    pub is_progress: bool,
}

impl Migrations {
    pub async fn take_exact_turn(replica: Arc<Replica>) -> Result<ExactTurn, Failure> {
        let Migrations { state, gate, exact, .. } = &replica.migrations;
        let _alone = Arc::clone(exact).lock_owned().await;
        let _gate = gate.lock().await;
        // A node that still gets the database must not keep the others from their turn.
        replica.joined().await?;
        let guard = acquire(&replica).await?;
        // Pools and local readers must see the migrations of the last turn.
        replica.joined().await?;
        lock(state).turn = Some(Turn::Exact(Hold::clone(&guard)));
        Ok(ExactTurn { replica: Arc::clone(&replica), _guard: guard, _alone })
    }

    /// Waits for a turn, if `first` begins migrations.
    pub(super) async fn guess_turn(replica: &Arc<Replica>, first: Statement) -> Result<(), Failure> {
        let Migrations { state, gate, .. } = &replica.migrations;
        let is_new = |state: &State| state.known.len() < TURNS_MAX && !state.known.contains(&first.hash);
        if !first.is_about_migrations || first.sort == Sort::Change || !is_new(&lock(state)) {
            return Ok(());
        }
        let _gate = gate.lock().await;
        if lock(state).turn.as_mut().map(|turn| turn.extend(replica.now(), Sign::Migration)).is_none() {
            let late = |_| Err(cannot_begin("there is no majority, or other nodes still run theirs"));
            let guard = timeout(2 * GUESSED_MAX, acquire(replica)).await.unwrap_or_else(late)?;
            lock(state).turn = Some(Turn::Guessed { ends: replica.now() + REST, has_doubted: false });
            replica.background.runtime.spawn(release_at_rest(Arc::clone(replica), guard));
        }
        // A whole pool may have waited with the same statement.
        let mut state = lock(state);
        if is_new(&state) {
            state.known.push(first.hash);
        }
        Ok(())
    }

    /// Returns `None` for ordinary work. `has_migrated` is the memory of the connection.
    pub(super) fn step(replica: &Arc<Replica>, first: Statement, has_migrated: &mut bool) -> Option<Step> {
        let state = lock(&replica.migrations.state);
        let turn = state.turn.as_ref()?;
        let began = replica.now();
        let is_evident = first.is_about_migrations || first.sort == Sort::Definition;
        *has_migrated |= is_evident;
        let exact = match turn {
            Turn::Exact(hold) => Some(hold.clone()),
            Turn::Guessed { ends, has_doubted } if began < *ends && (is_evident || *has_migrated && !has_doubted) => {
                None
            }
            Turn::Guessed { .. } => return None,
        };
        let keeps_turn = Some(Arc::clone(&replica.migrations.open));
        Some(Step { replica: Arc::clone(replica), exact, began, keeps_turn, is_progress: first.records_migration() })
    }
}

impl Turn {
    fn extend(&mut self, now: Instant, sign: Sign) {
        if let Turn::Guessed { ends, has_doubted } = self
            && (sign == Sign::Migration || !*has_doubted)
        {
            *ends = now + REST;
            *has_doubted = sign == Sign::LongWrite;
        }
    }
}

impl Step {
    /// How long the transaction may hold up other writers.
    pub fn hold_max(&self) -> Duration {
        if self.exact.is_some() { Duration::MAX } else { GUESSED_MAX }
    }

    pub fn is_exact(&self) -> bool {
        self.exact.is_some()
    }

    pub fn set_paused(&self, is_paused: bool) {
        lock(&self.replica.migrations.state).is_paused = is_paused;
    }

    /// A long wait for the cluster does not use up the turn. A long read does, since a service has many.
    pub fn on_reading(&mut self) {
        if self.is_long() {
            self.extend(Sign::LongWait);
        }
        self.keeps_turn = None;
    }

    pub fn on_writing(&mut self) {
        self.keeps_turn = Some(Arc::clone(&self.replica.migrations.open));
    }

    /// Another node may run the same migrations by now.
    pub fn check_turn(&self) -> Result<(), Failure> {
        let lost = || Failure::new(Cause::Interrupted, "this node has lost the migration lock: run them again");
        if self.exact.as_ref().is_none_or(Hold::is_held) { Ok(()) } else { Err(lost()) }
    }

    fn is_long(&self) -> bool {
        self.replica.now().since(self.began) >= REST / 2
    }

    fn extend(&self, sign: Sign) {
        lock(&self.replica.migrations.state).turn.iter_mut().for_each(|it| it.extend(self.replica.now(), sign));
    }
}

impl Drop for Step {
    fn drop(&mut self) {
        if self.keeps_turn.is_some() {
            self.set_paused(false);
        }
        if self.is_progress {
            self.extend(Sign::Migration);
        } else if self.keeps_turn.is_some() && self.is_long() {
            self.extend(Sign::LongWrite);
        }
    }
}

impl Drop for ExactTurn {
    fn drop(&mut self) {
        lock(&self.replica.migrations.state).turn = None;
    }
}

async fn acquire(replica: &Replica) -> Result<Guard, Failure> {
    let lock = replica.cluster().lock(format!("slimcluster/migrations/{}", replica.name()));
    let acquired = async {
        loop {
            match lock.acquire().await {
                // Other nodes may still be starting.
                Err(LockError::Refused(
                    Refused::NoLeader { .. } | Refused::Unreadable { .. } | Refused::Overloaded,
                )) => sleep(LOOK_EVERY).await,
                result => return result.map_err(cannot_begin),
            }
        }
    };
    let shown = async {
        sleep(WAIT_SHOWN_AFTER).await;
        let text = format!("this node waits for the migration lock of {:?}", replica.name());
        log!(INFO, node = replica.cluster().node_name(), "{text}");
        let remedy = "It goes on by itself when a majority runs, and the other nodes have finished their migrations";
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

async fn release_at_rest(replica: Arc<Replica>, guard: Guard) {
    let began = replica.now();
    loop {
        sleep(LOOK_EVERY).await;
        let mut state = lock(&replica.migrations.state);
        let Some(Turn::Guessed { ends, .. }) = state.turn else { return };
        let now = replica.now();
        // Only the loss of the write lock makes it certain that a forgotten transaction will not commit any more.
        let forgotten = usize::from(state.is_paused && !replica.pages.figures().is_lock_held);
        let is_at_rest = Arc::strong_count(&replica.migrations.open) <= 1 + forgotten && ends <= now;
        if is_at_rest || now.since(began) >= GUESSED_MAX || !guard.is_held() {
            state.turn = None;
            return;
        }
    }
}
