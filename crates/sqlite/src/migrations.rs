//! Applies the migrations of this build that the database lacks. Every node tries, and the first one succeeds.

use std::collections::BTreeMap;
use std::time::Duration;

use slimcluster::disk::OnDisk;
use slimcluster::{Refused, SubmitError};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::engine::{Body, IMPORT_RUNS, Machine, Write, check_migration};
use crate::queries::rows_of;
use crate::{Error, Result, SqlError, Statement};

/// The default `request_timeout` of a node.
const CALLS_WAIT_MAX: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(100);
/// Each attempt during a deployment is an entry of the log, with the whole text of the migration.
const PAUSE_OF_A_DEPLOYMENT: Duration = Duration::from_secs(2);

#[derive(Clone, Debug)]
pub(crate) struct Migrations(watch::Receiver<Stage>);

#[derive(Clone, Debug)]
enum Stage {
    /// Calls wait, because they expect the new schema. The text says for what.
    Running(String),
    /// Some node lacks the next migration. Calls use the old schema.
    Deferred,
    Ended(Result<()>),
}

impl Migrations {
    pub fn start(machine: OnDisk<Machine>, migrations: BTreeMap<u32, String>) -> Self {
        let first = if migrations.is_empty() { Stage::Ended(Ok(())) } else { Stage::Running("it starts".to_owned()) };
        let (stage, watched) = watch::channel(first);
        if !migrations.is_empty() {
            tokio::spawn(async move {
                tokio::select! {
                    result = migrate(&machine, &migrations, &stage) => drop(stage.send_replace(Stage::Ended(result))),
                    () = machine.cluster().stopped() => {}
                }
            });
        }
        Migrations(watched)
    }

    /// Waits until calls may use the database.
    pub async fn settled(&self) -> Result<()> {
        let has_settled = |stage: &Stage| !matches!(stage, Stage::Running(_));
        if !has_settled(&self.0.borrow()) {
            let _ = Box::pin(timeout(CALLS_WAIT_MAX, self.0.clone().wait_for(has_settled))).await;
        }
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
            Stage::Deferred => "a migration waits until all nodes have the new build".to_owned(),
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

async fn migrate(machine: &OnDisk<Machine>, all: &BTreeMap<u32, String>, stage: &watch::Sender<Stage>) -> Result<()> {
    let (node, database) = (machine.cluster().node_name(), machine.name());
    let running = |reason: String| {
        stage.send_if_modified(|stage| {
            if let Stage::Running(before) = stage {
                *before = reason;
            }
            false
        })
    };
    loop {
        match apply_missing(machine, all, running).await {
            Ok(()) => return Ok(()),
            Err(error @ Error::Migration { .. }) => {
                tracing::error!(node, database, "{error}");
                return Err(error);
            }
            Err(Error::Submit(SubmitError::NotCommitted(refused @ Refused::Unreadable { .. }))) => {
                if matches!(stage.send_replace(Stage::Deferred), Stage::Running(_)) {
                    tracing::info!(node, database, "a migration waits: {refused}");
                }
                sleep(PAUSE_OF_A_DEPLOYMENT).await;
            }
            // Calls must not wait, because one of them may complete the import.
            Err(Error::Sql(error)) if error.message == IMPORT_RUNS => {
                stage.send_replace(Stage::Deferred);
                sleep(PAUSE_OF_A_DEPLOYMENT).await;
            }
            Err(error) => {
                running(error.to_string());
                sleep(PAUSE).await;
            }
        }
    }
}

/// It does no harm to send a migration twice.
async fn apply_missing(
    machine: &OnDisk<Machine>,
    all: &BTreeMap<u32, String>,
    running: impl Fn(String) -> bool,
) -> Result<()> {
    let query = Statement::new("SELECT number, hash FROM _slimcluster_migrations", ())?;
    let applied = rows_of(machine, machine.latest().await?, query).await?.decode::<(u32, String)>()?;
    let applied: BTreeMap<u32, String> = applied.into_iter().collect();
    for (&number, sql) in all {
        let failed = |error| Error::Migration { number, error };
        if let Some(hash) = applied.get(&number) {
            check_migration(sql, hash).map_err(failed)?;
            continue;
        }
        running(format!("migration {number} runs"));
        let mut outcome = machine.submit(Write::new(Body::Migrate { number, sql: sql.clone() })).await;
        while let Err(SubmitError::Unknown { id }) = outcome {
            sleep(PAUSE).await;
            outcome = machine.resubmit(id).await;
        }
        match outcome {
            Err(SubmitError::NotCommitted(large @ Refused::TooLarge { .. })) => {
                return Err(failed(SqlError::invalid(format!("{large}: split it"))));
            }
            Ok(Err(error)) if error.message == IMPORT_RUNS => return Err(error.into()),
            outcome => drop(outcome?.map_err(failed)?),
        }
        tracing::info!(
            node = machine.cluster().node_name(),
            database = machine.name(),
            "migration {number} is applied"
        );
    }
    Ok(())
}
