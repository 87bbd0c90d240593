//! Runs the schema migrations of this build that the database lacks, in a background task. Every node tries, and the
//! first one succeeds; repeating an applied migration does nothing.
//!
//! A migration runs only when all nodes have a build with it, so during a rolling upgrade it is *deferred*. Calls wait
//! while migrations run, but not while they are deferred.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use slimcluster::{Cluster, log};
use slimcluster::{ProblemKind, Refused, SubmitError};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::engine::{Engine, QUERY_TIME_MAX, Support};
use crate::machine::{Body, variant_of_migration};
use crate::sql::text::check_migration;
use crate::writer::{CallOptions, applied_migrations};
use crate::{Error, Result, SqlError, legacy};

/// Calls wait this long for the migrations, or for the `request_timeout` of their node if that is longer.
const CALLS_WAIT_MIN: Duration = Duration::from_secs(5);
/// A migration waits this long for other writes. Then it is sent again.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
/// The pause before a retry after a transient error.
const PAUSE: Duration = Duration::from_millis(100);
/// The poll interval while a migration is deferred or has failed.
const LONG_PAUSE: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
pub(crate) struct Migrations(watch::Receiver<MigrationStage>);

#[derive(Clone, Debug)]
enum MigrationStage {
    /// Calls wait, because they expect the new schema. The text is the current step or the last error.
    Running(String),
    /// The next migration waits for the condition in the text. Calls use the old schema.
    Deferred(String),
    Ended(Result<()>),
}

impl Migrations {
    pub fn start(engine: &Arc<Engine>) -> Self {
        if engine.local.build.migrations.is_empty() {
            return Migrations(watch::channel(MigrationStage::Ended(Ok(()))).1);
        }
        let (stage, watched) = watch::channel(MigrationStage::Running("the database is still starting".to_owned()));
        engine.spawn(Migrator { engine: Arc::clone(engine), stage }.run());
        Migrations(watched)
    }

    /// Waits until calls may use the database.
    pub async fn wait_until_usable(&self, cluster: &Cluster) -> Result<()> {
        self.wait_until_usable_within(CALLS_WAIT_MIN.max(cluster.request_timeout())).await
    }

    pub async fn wait_until_usable_within(&self, time: Duration) -> Result<()> {
        let has_settled = |stage: &MigrationStage| !matches!(stage, MigrationStage::Running(_));
        if has_settled(&self.0.borrow()) {
            return Ok(());
        }
        // Measure real time. In a test, the caller's tokio clock may be paused, and would then skip the timeout at
        // once.
        let began = Instant::now();
        while let Some(left) = time.checked_sub(began.elapsed())
            && Box::pin(timeout(left, self.0.clone().wait_for(has_settled))).await.is_err()
        {}
        match &*self.0.borrow() {
            MigrationStage::Running(reason) => {
                Err(Error::Unavailable(format!("its migrations are not done: {reason}")))
            }
            _ => Ok(()),
        }
    }

    pub async fn ended(&self) -> Result<()> {
        match self.0.clone().wait_for(|stage| matches!(stage, MigrationStage::Ended(_))).await.as_deref() {
            Ok(MigrationStage::Ended(result)) => result.clone(),
            _ => Err(Error::Unavailable("the node has stopped".to_owned())),
        }
    }

    /// SQL often fails because a migration is missing. The error then says so.
    pub fn add_hint(&self, error: Error) -> Error {
        let hint = match &*self.0.borrow() {
            MigrationStage::Deferred(reason) => format!("a migration waits until {reason}"),
            MigrationStage::Ended(Err(failure)) => failure.to_string(),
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
    stage: watch::Sender<MigrationStage>,
}

/// The applied migrations: each number with the hash of its SQL.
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
                    return drop(self.stage.send_replace(MigrationStage::Ended(Ok(()))));
                }
                Ok(Some(reason)) => {
                    machine.report_problem(ProblemKind::Migration, None);
                    if !matches!(
                        self.stage.send_replace(MigrationStage::Deferred(reason.clone())),
                        MigrationStage::Deferred(_)
                    ) {
                        log!(INFO, node, database, "a migration waits until {reason}");
                    }
                    sleep(LONG_PAUSE).await;
                }
                Err(error @ Error::Migration { .. }) => {
                    log!(ERROR, node, database, "{error}");
                    machine.report_problem(ProblemKind::Migration, Some(format!("in {database:?}, {error}")));
                    // Retry only after the applied migrations have changed. `true` asks for a local read.
                    let before = self.applied(true).await.ok();
                    self.stage.send_replace(MigrationStage::Ended(Err(error)));
                    while self.applied(true).await.ok().is_none_or(|now| Some(now) == before) {
                        sleep(LONG_PAUSE).await;
                    }
                }
                Err(error) => {
                    self.set_running_reason(error.to_string());
                    sleep(PAUSE).await;
                }
            }
        }
    }

    async fn applied(&self, is_local: bool) -> Result<Applied> {
        self.engine.catch_up(is_local).await?;
        self.engine.read(QUERY_TIME_MAX, |view| Ok(applied_migrations(view.connection)?)).await
    }

    /// Returns what the next migration waits for, if one is left.
    async fn apply_missing(&self) -> Result<Option<String>> {
        let all = &self.engine.local.build.migrations;
        // Read locally (`true`) first, so that a restarted node needs no majority if it has all migrations. Otherwise
        // the read must be linearizable (`false`), because another node may have applied some.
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

    /// Applies one migration. Returns what it waits for, if it is deferred.
    async fn apply(&self, number: u64, sql: &str) -> Result<Option<String>> {
        let engine = &self.engine;
        // A new database chooses its engine here. The zero duration adds no wait beyond the node's request timeout.
        if let Err(error) = engine.wait_for_page_engine(Duration::ZERO).await {
            // Calls must not wait for a slow conversion, because queries work meanwhile.
            let deferred = legacy::unfinished_conversion(engine).map(|_| Some("the database is converted".to_owned()));
            return deferred.ok_or(error);
        }
        // Each node announces the migrations of its build, as kinds of commands (*variants*) that it can apply.
        match engine.support(&variant_of_migration(number)) {
            Support::Everywhere => {}
            Support::OlderBuilds(_) => return Ok(Some("all nodes have the new build".to_owned())),
            // These nodes have not attached the database yet. The error makes `run` retry, and calls keep waiting.
            Support::Unattached(nodes) => return Err(SubmitError::from(Refused::Unreadable { nodes }).into()),
        }
        self.set_running_reason(format!("migration {number} runs"));
        let body = Body::Migrate { number, sql: sql.to_owned() };
        match engine.write(body, &CallOptions { hold: None, within: WRITE_TIMEOUT }).await {
            Err(Error::Submit(SubmitError::NotCommitted(large @ Refused::TooLarge { .. }))) => {
                Err(Error::of_migration(number, SqlError::invalid(format!("{large}: split it"))))
            }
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

    /// Updates the text of [`MigrationStage::Running`], without waking the callers that wait.
    fn set_running_reason(&self, reason: String) {
        self.stage.send_if_modified(|stage| {
            if let MigrationStage::Running(before) = stage {
                *before = reason;
            }
            // `false` tells the channel that nothing has changed, so it wakes no receiver.
            false
        });
    }
}
