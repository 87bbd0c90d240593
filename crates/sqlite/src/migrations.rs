//! Applies the migrations of this build that the database lacks. Every node tries, and the first one succeeds.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use slimcluster::{Cluster, log};
use slimcluster::{ProblemKind, Refused, SubmitError};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::engine::{Engine, QUERY_TIME_MAX, Support};
use crate::legacy::IMPORT_RUNS;
use crate::machine::{Body, variant_of_migration};
use crate::sql::text::check_migration;
use crate::writer::{CallOptions, applied_migrations};
use crate::{Error, Result, SqlError};

/// Calls wait this long for the migrations, or for the `request_timeout` of their node if that is longer.
const CALLS_WAIT_MIN: Duration = Duration::from_secs(5);
/// A migration waits this long for other writes. Then it is sent again.
const PATIENCE: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(100);
const LONG_PAUSE: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
pub(crate) struct Migrations(watch::Receiver<Stage>);

#[derive(Clone, Debug)]
enum Stage {
    /// Calls wait, because they expect the new schema. The text says for what.
    Running(String),
    /// The next migration waits for this. Calls use the old schema.
    Deferred(String),
    Ended(Result<()>),
}

impl Migrations {
    pub fn start(engine: &Arc<Engine>) -> Self {
        if engine.local.build.migrations.is_empty() {
            return Migrations(watch::channel(Stage::Ended(Ok(()))).1);
        }
        let (stage, watched) = watch::channel(Stage::Running("it starts".to_owned()));
        engine.spawn(Migrator { engine: Arc::clone(engine), stage }.run());
        Migrations(watched)
    }

    /// Waits until calls may use the database.
    pub async fn settled(&self, cluster: &Cluster) -> Result<()> {
        self.settled_within(CALLS_WAIT_MIN.max(cluster.request_timeout())).await
    }

    pub async fn settled_within(&self, time: Duration) -> Result<()> {
        let has_settled = |stage: &Stage| !matches!(stage, Stage::Running(_));
        if has_settled(&self.0.borrow()) {
            return Ok(());
        }
        // The clock of the caller's runtime may be paused, and then jumps to the next timer.
        let began = Instant::now();
        while let Some(left) = time.checked_sub(began.elapsed())
            && Box::pin(timeout(left, self.0.clone().wait_for(has_settled))).await.is_err()
        {}
        match &*self.0.borrow() {
            Stage::Running(reason) => Err(Error::Unavailable(format!("its migrations are not done: {reason}"))),
            _ => Ok(()),
        }
    }

    pub async fn ended(&self) -> Result<()> {
        match self.0.clone().wait_for(|stage| matches!(stage, Stage::Ended(_))).await.as_deref() {
            Ok(Stage::Ended(result)) => result.clone(),
            _ => Err(Error::Unavailable("the node has stopped".to_owned())),
        }
    }

    /// SQL often fails because a migration is missing. The error then says so.
    pub fn explain(&self, error: Error) -> Error {
        let hint = match &*self.0.borrow() {
            Stage::Deferred(reason) => format!("a migration waits until {reason}"),
            Stage::Ended(Err(failure)) => failure.to_string(),
            _ => return error,
        };
        match error {
            Error::Sql(error) if error.kind == crate::SqlErrorKind::Invalid => {
                SqlError::invalid(format!("{error} ({hint})")).into()
            }
            error => error,
        }
    }
}

struct Migrator {
    engine: Arc<Engine>,
    stage: watch::Sender<Stage>,
}

/// The numbers and the hashes.
type Applied = BTreeMap<u64, String>;

impl Migrator {
    async fn run(self) {
        let machine = &self.engine.machine;
        let node = machine.cluster().node_name();
        let database = machine.name();
        loop {
            match self.apply_missing().await {
                Ok(None) => {
                    machine.report_problem(ProblemKind::Migration, None);
                    return drop(self.stage.send_replace(Stage::Ended(Ok(()))));
                }
                Ok(Some(reason)) => {
                    machine.report_problem(ProblemKind::Migration, None);
                    if !matches!(self.stage.send_replace(Stage::Deferred(reason.clone())), Stage::Deferred(_)) {
                        log!(INFO, node, database, "a migration waits until {reason}");
                    }
                    sleep(LONG_PAUSE).await;
                }
                Err(error @ Error::Migration { .. }) => {
                    log!(ERROR, node, database, "{error}");
                    machine.report_problem(ProblemKind::Migration, Some(format!("in {database:?}, {error}")));
                    let before = self.circumstances().await;
                    self.stage.send_replace(Stage::Ended(Err(error)));
                    while self.circumstances().await.is_none_or(|now| Some(now) == before) {
                        sleep(LONG_PAUSE).await;
                    }
                }
                Err(error) => {
                    self.show(error.to_string());
                    sleep(PAUSE).await;
                }
            }
        }
    }

    /// A failed migration is tried again after the conversion, or after another node has applied it.
    async fn circumstances(&self) -> Option<(bool, Applied)> {
        Some((self.engine.local.stage() == crate::machine::Stage::Pages, self.applied(true).await.ok()?))
    }

    async fn applied(&self, is_local: bool) -> Result<Applied> {
        self.engine.catch_up(is_local).await?;
        self.engine.read(QUERY_TIME_MAX, |view| Ok(applied_migrations(view.connection)?)).await
    }

    /// Returns what the next migration waits for, if one is left.
    async fn apply_missing(&self) -> Result<Option<String>> {
        let all = &self.engine.local.build.migrations;
        // A restarted node needs no majority if it has all migrations.
        let applied = match self.applied(true).await {
            Ok(applied) if all.keys().all(|number| applied.contains_key(number)) => applied,
            _ => self.applied(false).await?,
        };
        for (&number, sql) in all {
            if let Some(hash) = applied.get(&number) {
                check_migration(sql, hash).map_err(|error| Error::of_migration(number, error))?;
            } else if let Some(reason) = self.apply(number, sql).await? {
                return Ok(Some(reason));
            }
        }
        Ok(None)
    }

    async fn apply(&self, number: u64, sql: &str) -> Result<Option<String>> {
        let engine = &self.engine;
        let has_pages = engine.has_pages(Duration::ZERO).await?;
        match engine.support(&variant_of_migration(number)) {
            Support::Everywhere => {}
            Support::OlderBuilds(_) => return Ok(Some("all nodes have the new build".to_owned())),
            Support::Unattached(nodes) => return Err(SubmitError::from(Refused::Unreadable { nodes }).into()),
        }
        // Release 0.1.2 could not read such a number.
        if !has_pages && u32::try_from(number).is_err() {
            return Ok(Some("the database is converted".to_owned()));
        }
        self.show(format!("migration {number} runs"));
        let body = Body::Migrate { number, sql: sql.to_owned() };
        match engine.write(body, &CallOptions { hold: None, within: PATIENCE }).await {
            Err(Error::Submit(SubmitError::NotCommitted(large @ Refused::TooLarge { .. }))) => {
                Err(Error::of_migration(number, SqlError::invalid(format!("{large}: split it"))))
            }
            // Calls must not wait, because one of them may complete the import.
            Err(Error::Sql(error)) if error.message == IMPORT_RUNS => Ok(Some("the import is complete".to_owned())),
            Err(Error::Sql(error)) => Err(Error::of_migration(number, error)),
            Err(error) => Err(error),
            Ok(_) => {
                let node = engine.machine.cluster().node_name();
                let database = engine.machine.name();
                log!(INFO, node, database, "migration {number} is applied");
                Ok(None)
            }
        }
    }

    fn show(&self, reason: String) {
        self.stage.send_if_modified(|stage| {
            if let Stage::Running(before) = stage {
                *before = reason;
            }
            false
        });
    }
}
