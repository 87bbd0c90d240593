//! Applies one command of the log in the statement engine (release 0.1.2): statements, a typed command, a migration, or
//! a step of an import. Every node runs this code, so it must be deterministic. An import takes many commands, and is
//! identified by the log index of its first one.

use slimcluster::disk::{Digest, DiskError};
use slimcluster::{ApplyContext, Index};

use super::execution::{Broken, Execution};
use crate::build::Build;
use crate::command::Backend;
use crate::machine::{Body, Done, ImportStep};
use crate::sql::text::{OWN_PREFIX, check_migration, hash_of_migration, quoted};
use crate::{Executed, SqlError, Statement, Transaction, Value};

pub(super) const IMPORT_RUNS: &str =
    "an import is not complete: wait for it, or import a file again with Database::import";

/// Applies a command within its savepoint, and ends the savepoint. The changed rows go into `digest`, which the nodes
/// compare. The outer error means that the SQLite transaction of the whole batch cannot go on.
pub(super) fn command(
    mut work: Execution<'_>,
    cx: &ApplyContext,
    build: &Build,
    body: Body,
    digest: &mut Digest,
) -> Result<Result<Done, SqlError>, Broken> {
    let mut events = Vec::new();
    // The log index at which an unfinished import began. Such an import blocks all other writes.
    let import = work.import();
    let reply = match body {
        Body::BeginImport => begin_import(&mut work, import.is_some(), cx.index().0),
        Body::Import { import: own, step } if import == Some(own) => import_step(&mut work, step),
        Body::Import { .. } => Err(SqlError::invalid("another import has taken the place of this one")),
        _ if import.is_some() => Err(SqlError::invalid(IMPORT_RUNS)),
        Body::Statements(statements) => execute(&mut work, &statements),
        Body::Migrate { number, sql } => migrate(&mut work, number, &sql),
        Body::Typed { name, version, bytes } => {
            // The log index goes back after a restore or a recovery. Adding the recovery base keeps the number rising.
            let mut backend = CommandBackend { work: &mut work, index: Index(cx.recovery_base() + cx.index().0) };
            let mut tx = Transaction::new(&mut backend, version, cx.wall_time());
            // A handler also runs the older versions of its command.
            let handler = build.commands.get(name.as_str()).filter(|handler| version <= handler.version);
            let unknown = || format!("this build does not have version {version} of it");
            let applied = handler.ok_or_else(unknown).and_then(|handler| (handler.apply)(&bytes, &mut tx));
            events = tx.events;
            // Other nodes may be able to run this command, so an error reply would make the nodes differ. `Failed`
            // stops this node's database instead.
            let unreadable = |reason| {
                let index = cx.index();
                DiskError::Failed(format!(
                    "the command {name:?} of entry {index} cannot be read: {reason}; deploy a build that has it"
                ))
            };
            applied.map_err(|reason| Broken::Node(unreadable(reason)))?.map(Done::Typed)
        }
    };
    let reply = work.end(reply, digest)?;
    if reply.is_ok() {
        events.into_iter().for_each(|event| event.emit(cx));
    }
    Ok(reply)
}

/// Runs the statements of a typed command. `index` is the result of `Transaction::index`.
struct CommandBackend<'a, 'b> {
    work: &'a mut Execution<'b>,
    index: Index,
}

impl Backend for CommandBackend<'_, '_> {
    fn execute(&mut self, sql: &str, params: &[Value]) -> Result<Executed, SqlError> {
        self.work.execute(sql, params)
    }

    fn index(&self) -> Index {
        self.index
    }
}

fn execute(work: &mut Execution<'_>, statements: &[Statement]) -> Result<Done, SqlError> {
    let run = |(at, Statement { sql, params }): (usize, &Statement)| {
        let result = work.execute(sql, params).and_then(|executed| work.count_for_reply(executed));
        result.map_err(|error| {
            if statements.len() > 1 { error.with_context(format_args!("statement {}", at + 1)) } else { error }
        })
    };
    statements.iter().enumerate().map(run).collect::<Result<_, _>>().map(Done::Statements)
}

fn migrate(work: &mut Execution<'_>, number: u64, sql: &str) -> Result<Done, SqlError> {
    let number = Value::Integer(number.cast_signed());
    let next = "SELECT number, hash FROM _slimcluster_migrations WHERE number >= ? ORDER BY number LIMIT 1";
    match work.internal(next, std::slice::from_ref(&number))?.optional::<(i64, String)>()? {
        // The migration has already run, so only check that its text is the same.
        Some((found, hash)) if Value::Integer(found) == number => check_migration(sql, &hash)?,
        Some((later, _)) => {
            return Err(SqlError::invalid(format!("migration {later} has run: give it a higher number")));
        }
        None => {
            work.script(sql)?;
            let hash = Value::Text(hash_of_migration(sql));
            work.internal("INSERT INTO _slimcluster_migrations VALUES (?, ?, CURRENT_TIMESTAMP)", &[number, hash])?;
        }
    }
    Ok(Done::Nothing)
}

/// Drops everything but the tables of this crate. It fails if a table has rows, unless they come from an unfinished
/// import.
fn begin_import(work: &mut Execution<'_>, is_unfinished: bool, index: u64) -> Result<Done, SqlError> {
    // This turns off foreign keys and SQLite's defensive mode.
    work.allow_import()?;
    // Shadow tables hold the data of a virtual table, and are dropped with it.
    let objects = "SELECT name, type FROM pragma_table_list WHERE schema = 'main' AND type <> 'shadow' ORDER BY name";
    let mut objects: Vec<(String, String)> = work.internal(objects, &[])?.decode()?;
    objects.retain(|(name, _)| !name.starts_with(OWN_PREFIX) && !name.starts_with("sqlite_"));
    for (name, _) in objects.iter().filter(|(_, kind)| kind != "view" && !is_unfinished) {
        if !work.internal(&format!("SELECT 1 FROM {} LIMIT 1", quoted(name)), &[])?.rows.is_empty() {
            return Err(SqlError::invalid(format!("the table {name:?} has rows: import into a database without any")));
        }
    }
    for (name, kind) in objects {
        work.internal(&format!("DROP {} {}", if kind == "view" { "VIEW" } else { "TABLE" }, quoted(&name)), &[])?;
    }
    work.internal("UPDATE _slimcluster_state SET import = ?", &[Value::Integer(index.cast_signed())])?;
    Ok(Done::ImportBegun(index))
}

fn import_step(work: &mut Execution<'_>, step: ImportStep) -> Result<Done, SqlError> {
    work.allow_import()?;
    match step {
        ImportStep::Create { sql, .. } => drop(work.execute(&sql, &[])?),
        ImportStep::Rows { table, columns, rows, is_first } => {
            let names = columns.iter().map(|column| quoted(column)).collect::<Vec<_>>().join(", ");
            let table = quoted(&table);
            let marks = vec!["?"; columns.len()].join(", ");
            // A new table may already have rows: a virtual table fills its shadow tables when it is created, and
            // inserts fill `sqlite_sequence`. The rows of the file replace those. Skip this if the file has none,
            // because `sqlite_sequence` may not exist then.
            if is_first && !rows.is_empty() {
                work.internal(&format!("DELETE FROM {table}"), &[])?;
            }
            let insert = format!("INSERT INTO {table} ({names}) VALUES ({marks})");
            rows.iter().try_for_each(|row| work.internal(&insert, row).map(drop))?;
        }
        ImportStep::End => {
            work.check_foreign_keys()?;
            work.internal("UPDATE _slimcluster_state SET import = NULL", &[])?;
        }
    }
    Ok(Done::Nothing)
}
