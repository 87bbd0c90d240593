//! Replaces the database by a file, and runs the migrations that the file lacks. One commit has all of that.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Read as _;
use std::path::PathBuf;

use rusqlite::backup::{Backup, StepResult};
use rusqlite::{Connection, OpenFlags};
use slimcluster_vfs::direct::checked_source;
use tokio::sync::watch;

use super::rules::{Author, Guarded};
use super::session::Session;
use super::{schema, script};
use crate::sql::connection::equip;
use crate::sql::{Fault, limits, text};
use crate::{Error, Progress, Result, SqlError};

const PAGES_PER_STEP: i32 = 1_024;
/// A dump shows within this many bytes that it is one.
const HEAD_BYTES: u64 = 512;
/// A dump is read into memory.
const DUMP_BYTES_MAX: u64 = 1 << 30;
/// The tables in which sqlx, diesel and refinery list their migrations.
const HISTORIES: [&str; 3] = ["_sqlx_migrations", "__diesel_schema_migrations", "refinery_schema_history"];

pub(crate) struct Import {
    pub path: PathBuf,
    pub progress: watch::Sender<Progress>,
}

impl Import {
    pub(super) fn run(&self, session: &Session, before: Guarded) -> Result<()> {
        if !before.own(schema::has_only_seeds)? {
            let reason = "the database has rows that no migration has added: import into a new one";
            return Err(SqlError::invalid(reason).into());
        }
        let due = before.own(schema::applied_migrations)?;
        let version = script::schema_version(&before)?;
        drop(before);
        session.pages.file.resize(0).map_err(Fault::passing)?;
        let of_file = |fault| match fault {
            Fault::Sql(error) => self.unusable(error),
            fault => fault.into(),
        };
        match self.read_dump()? {
            Some(dump) => script::run(&session.connect()?, Author::Dump, &dump).map_err(of_file)?,
            None => {
                let (path, _folder) = checked_source(&self.path).map_err(|error| match error {
                    slimcluster_vfs::Error::File { reason, .. } => self.unusable(reason),
                    error => self.unusable(error),
                })?;
                self.copy(path, session.connect()?).map_err(of_file)?;
            }
        }
        let migrations = &session.local.build.migrations;
        let rows = adopt(&session.connect().map_err(of_file)?, migrations).map_err(of_file)?;
        for number in due.keys() {
            let unknown = || SqlError::invalid("this build does not have it").into();
            let sql = migrations.get(number).ok_or_else(unknown);
            sql.and_then(|sql| schema::migrate(&session.connect()?, *number, sql)).map_err(|fault| match fault {
                Fault::Sql(error) => Error::of_migration(*number, error),
                fault => fault.into(),
            })?;
        }
        script::raise_schema_version(&session.connect()?, version)?;
        self.progress.send_modify(|progress| progress.total = rows);
        Ok(())
    }

    /// Returns `None` for any other kind of file.
    fn read_dump(&self) -> Result<Option<String>> {
        let mut head = Vec::new();
        let read = File::open(&self.path).and_then(|file| file.take(HEAD_BYTES).read_to_end(&mut head));
        read.map_err(|error| self.unusable(error))?;
        if !text::is_any_of(text::first_word(&String::from_utf8_lossy(&head)), &["pragma", "begin", "create"]) {
            return Ok(None);
        }
        if self.path.metadata().is_ok_and(|file| file.len() > DUMP_BYTES_MAX) {
            return Err(self.unusable("the dump has more than 1 GiB: load it with sqlite3, and import that file"));
        }
        fs::read_to_string(&self.path).map(Some).map_err(|error| self.unusable(error))
    }

    fn copy(&self, path: PathBuf, mut target: Guarded) -> Result<(), Fault> {
        let source = Connection::open_with_flags(path, OpenFlags::SQLITE_OPEN_READ_ONLY).and_then(equip)?;
        source.execute_batch("BEGIN")?;
        let total = count_rows(&source)?;
        let backup = Backup::new(&source, &mut target.connection)?;
        loop {
            match backup.step(PAGES_PER_STEP)? {
                StepResult::Done => return Ok(()),
                StepResult::More => limits::check()?,
                _ => return Err(SqlError::invalid("another program writes this file").into()),
            }
            let pages = backup.progress();
            let share = 1.0 - f64::from(pages.remaining) / f64::from(pages.pagecount);
            self.progress.send_replace(Progress { done: (share * total as f64) as u64, total });
        }
    }

    fn unusable(&self, reason: impl ToString) -> Error {
        Error::File { path: self.path.clone(), reason: reason.to_string() }
    }
}

fn count_rows(connection: &Connection) -> rusqlite::Result<u64> {
    let count = |table| connection.query_row(&format!("SELECT count(*) FROM {table}"), [], |row| row.get::<_, i64>(0));
    schema::tables(connection)?.iter().map(count).sum::<rusqlite::Result<i64>>().map(i64::cast_unsigned)
}

/// Checks the imported file, and records which migrations it has had. Returns the number of its rows.
fn adopt(file: &Guarded, migrations: &BTreeMap<u64, String>) -> Result<u64, Fault> {
    if file.own(schema::tables)?.is_empty() {
        return Err(SqlError::invalid("the file has no tables").into());
    }
    script::check_keys(file)?;
    if file.own(schema::applied_migrations)?.is_empty() {
        let listed = file.own(listed_by_other_tools)?;
        let is_same_history = !listed.is_empty() && listed.iter().all(|number| migrations.contains_key(number));
        let applied = if is_same_history { listed } else { by_schema(file, migrations)? };
        tracing::info!("the imported file has had the migrations {applied:?}");
        for (number, sql) in migrations.iter().filter(|(number, _)| applied.contains(number)) {
            file.own(|it| schema::record_migration(it, *number, sql))?;
        }
    }
    file.own(count_rows)
}

fn listed_by_other_tools(file: &Connection) -> rusqlite::Result<BTreeSet<u64>> {
    let mut listed = BTreeSet::new();
    for table in HISTORIES {
        if schema::has_table(file, table)? {
            let mut query = file.prepare(&format!("SELECT CAST(version AS INTEGER) FROM {table}"))?;
            for number in query.query_map([], |row| row.get::<_, i64>(0))? {
                listed.insert(number?.cast_unsigned());
            }
        }
    }
    Ok(listed)
}

/// Runs the migrations in memory, and finds the last one after which the schema is that of the file. The columns must
/// agree, and the other objects as far as possible. Objects that no migration knows do not count.
fn by_schema(file: &Guarded, migrations: &BTreeMap<u64, String>) -> Result<BTreeSet<u64>, Fault> {
    let model = Connection::open_in_memory().and_then(equip).and_then(Guarded::new)?;
    let mut stages = vec![BTreeSet::new()];
    for sql in migrations.values() {
        // A migration may rely on tables that only the file has. It then runs on the file, like all later ones.
        if script::run(&model, Author::Script, sql).is_err() {
            break;
        }
        stages.push(model.own(objects)?);
    }
    let mut found = file.own(objects)?;
    found.retain(|object| stages.iter().any(|stage| stage.contains(object)));
    let differences = stages
        .iter()
        .map(|stage| stage.symmetric_difference(&found).partition::<Vec<_>, _>(|object| object.starts_with("column ")));
    let closest = differences.enumerate().rev().min_by_key(|(_, (columns, others))| (columns.len(), others.len()));
    let (count, (columns, _)) = closest.unwrap_or_default();
    if let Some(column) = columns.first() {
        let reason = format!("its schema is not that after any migration: compare the {column}, and correct the file");
        return Err(SqlError::invalid(reason).into());
    }
    Ok(migrations.keys().copied().take(count).collect())
}

fn objects(connection: &Connection) -> rusqlite::Result<BTreeSet<String>> {
    let all = "SELECT lower(type || ' ' || name) FROM sqlite_schema WHERE name NOT GLOB 'sqlite_*'
               UNION SELECT lower('column ' || t.name || '.' || c.name) FROM sqlite_schema t, pragma_table_xinfo(t.name) c
               WHERE t.type = 'table' AND t.rootpage AND t.name NOT GLOB 'sqlite_*'";
    connection.prepare(all)?.query_map([], |row| row.get(0))?.collect()
}
