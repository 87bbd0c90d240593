//! Lets copies that start together run their migrations one after the other.
//!
//! The drivers take no lock for that with SQLite: all copies would find a migration missing, and all but one would
//! fail. So the first statement about migrations takes a lock of the cluster. The *turn* ends when they have come to
//! rest.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use slimcluster::{Guard, LockError, Refused};
use slimcluster_pages::{Instant, PageError};
use tokio::time::{sleep, timeout};

use super::statement::{Sort, Statement};
use crate::replica::{Replica, lock};

/// The longest turn. A migration may hold up other writers for as long.
pub(super) const TURN_MAX: Duration = Duration::from_secs(600);
const REST: Duration = Duration::from_secs(1);
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// A program may have several libraries with migrations of their own.
const TURNS_MAX: usize = 16;

#[derive(Default)]
pub(crate) struct Migrations {
    state: Mutex<State>,
    /// Only one connection of this process waits for the lock.
    gate: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct State {
    /// The statements that have begun a turn. Some programs repeat them on each new connection.
    known: Vec<u64>,
    /// The turn ends at this time, or with the last transaction that has begun before it.
    ends: Option<Instant>,
    transactions: usize,
}

/// A transaction within a turn.
pub(super) struct Step {
    replica: Arc<Replica>,
    began: Instant,
    /// It shows that the migrations go on.
    pub is_progress: bool,
}

impl Migrations {
    /// Waits for the turn, if `first` begins migrations.
    pub(super) async fn take_turn(replica: &Arc<Replica>, first: Statement) -> Result<(), PageError> {
        let Migrations { state, gate } = &replica.migrations;
        let is_new = |state: &State| state.known.len() < TURNS_MAX && !state.known.contains(&first.hash);
        if !first.is_about_migrations || first.sort == Sort::Change || !is_new(&lock(state)) {
            return Ok(());
        }
        let _alone = gate.lock().await;
        let is_running = lock(state).ends.as_mut().map(|ends| *ends = replica.now() + REST).is_some();
        if !is_running {
            let guard = acquire(replica).await?;
            lock(state).ends = Some(replica.now() + REST);
            replica.background.runtime.spawn(release_at_rest(Arc::clone(replica), guard));
        }
        // A whole pool may have waited with the same statement.
        let mut state = lock(state);
        if is_new(&state) {
            state.known.push(first.hash);
        }
        Ok(())
    }

    /// Returns `None` outside a turn.
    pub(super) fn step(replica: &Arc<Replica>, first: Statement) -> Option<Step> {
        let mut state = lock(&replica.migrations.state);
        let ends = state.ends?;
        let began = replica.now();
        (began < ends).then(|| {
            state.transactions += 1;
            Step {
                replica: Arc::clone(replica),
                began,
                is_progress: first.is_about_migrations && first.sort == Sort::Change,
            }
        })
    }
}

impl Step {
    /// A long wait or a long write may belong to a migration. A long read does not count, since a service has many.
    pub fn count_time(&mut self) {
        self.is_progress |= self.replica.now().since(self.began) >= REST / 2;
    }
}

impl Drop for Step {
    fn drop(&mut self) {
        let mut state = lock(&self.replica.migrations.state);
        let now = self.replica.now();
        state.transactions -= 1;
        if self.is_progress {
            state.ends = state.ends.map(|_| now + REST);
        }
    }
}

async fn acquire(replica: &Replica) -> Result<Guard, PageError> {
    let lock = replica.cluster().lock(format!("slimcluster/migrations/{}", replica.name()));
    let acquired = async {
        loop {
            match lock.acquire().await {
                // Other copies may still be starting.
                Err(LockError::Refused(
                    Refused::NoLeader { .. } | Refused::Unreadable { .. } | Refused::Overloaded,
                )) => sleep(LOOK_EVERY).await,
                result => return result.map_err(|error| format!("the migrations cannot begin: {error}")),
            }
        }
    };
    let late =
        |_| Err("the migrations cannot begin: there is no majority, or other copies still run theirs".to_owned());
    timeout(2 * TURN_MAX, acquired).await.unwrap_or_else(late).map_err(PageError::Unavailable)
}

async fn release_at_rest(replica: Arc<Replica>, guard: Guard) {
    let began = replica.now();
    loop {
        sleep(LOOK_EVERY).await;
        let mut state = lock(&replica.migrations.state);
        let now = replica.now();
        let is_at_rest = state.transactions == 0 && state.ends <= Some(now);
        if is_at_rest || now.since(began) >= TURN_MAX || !guard.is_held() {
            state.ends = None;
            return;
        }
    }
}
