//! The effect of each kind of command.

use std::any::TypeId;
use std::collections::BTreeMap;

use bytes::Bytes;
use slimcluster::disk::{Digest, DiskError};
use slimcluster::{ApplyContext, Codec as _, MessagePack};
use xxhash_rust::xxh3::xxh3_64;

use super::rules::{OWN_PREFIX, quoted};
use super::wire::{Body, Done, ImportStep};
use super::work::{Broken, Work};
use crate::{Command, SqlError, SqlErrorKind, Statement, Transaction, Value};

pub(crate) const IMPORT_RUNS: &str = "an import is not complete: wait for it, or import a file again";

/// A typed command without its type.
pub(crate) struct Handler {
    pub type_id: TypeId,
    pub(super) version: u32,
    apply: Apply,
}

/// The outer error says that this build cannot read the command.
type Apply = fn(&[u8], &mut Transaction<'_>) -> Result<Result<Bytes, SqlError>, String>;

impl Handler {
    pub fn of<C: Command>() -> Self {
        let apply = |bytes: &[u8], tx: &mut Transaction<'_>| {
            let command: C = MessagePack.decode(bytes).map_err(|error| error.to_string())?;
            let unwritable =
                |error| SqlError::new(SqlErrorKind::Mismatch, format!("the reply cannot be encoded: {error}"));
            Ok(command.apply(tx).and_then(|reply| MessagePack.encode(&reply).map_err(unwritable)))
        };
        Handler { type_id: TypeId::of::<C>(), version: C::VERSION, apply }
    }
}

/// Applies a command within its savepoint, and ends the savepoint.
pub(super) fn command(
    work: Work<'_>,
    cx: &ApplyContext,
    handlers: &BTreeMap<&'static str, Handler>,
    body: Body,
    digest: &mut Digest,
) -> Result<Result<Done, SqlError>, Broken> {
    let mut tx = Transaction { work, cx, version: 1, events: Vec::new() };
    let import = tx.work.import();
    let reply = match body {
        Body::BeginImport => begin_import(&mut tx.work, import.is_some(), cx.index().0),
        Body::Import { import: own, step } if import == Some(own) => import_step(&mut tx.work, step),
        Body::Import { .. } => Err(SqlError::invalid("another import has taken the place of this one")),
        _ if import.is_some() => Err(SqlError::invalid(IMPORT_RUNS)),
        Body::Statements(statements) => execute(&mut tx.work, &statements),
        Body::Migrate { number, sql } => migrate(&mut tx.work, number, &sql),
        Body::Typed { name, version, bytes } => {
            tx.version = version;
            let handler = handlers.get(name.as_str()).filter(|handler| version <= handler.version);
            let unknown = || format!("this build does not have version {version} of it");
            let applied = handler.ok_or_else(unknown).and_then(|handler| (handler.apply)(&bytes, &mut tx));
            let unreadable = |reason| {
                let index = cx.index();
                DiskError::Failed(format!(
                    "the command {name:?} of entry {index} cannot be read: {reason}; deploy a build that has it"
                ))
            };
            applied.map_err(|reason| Broken::Node(unreadable(reason)))?.map(Done::Typed)
        }
    };
    let reply = tx.work.end(reply, digest)?;
    if reply.is_ok() {
        tx.events.into_iter().for_each(|emit| emit(cx));
    }
    Ok(reply)
}

fn execute(work: &mut Work<'_>, statements: &[Statement]) -> Result<Done, SqlError> {
    let run = |(at, Statement { sql, params }): (usize, &Statement)| {
        let result = work.execute(sql, params).and_then(|executed| work.keep(executed));
        result.map_err(
            |error| if statements.len() > 1 { error.within(format_args!("statement {}", at + 1)) } else { error },
        )
    };
    statements.iter().enumerate().map(run).collect::<Result<_, _>>().map(Done::Statements)
}

/// White space does not count, so that another line ending or indentation changes nothing.
fn hash_of_migration(sql: &str) -> String {
    format!("{:016x}", xxh3_64(sql.trim_start_matches('\u{feff}').split_whitespace().collect::<String>().as_bytes()))
}

/// `hash` is that of the applied migration with the same number.
pub(crate) fn check_migration(sql: &str, hash: &str) -> Result<(), SqlError> {
    let changed = "the database has applied another text with this number: undo the change, and add a new migration";
    if hash_of_migration(sql) == hash { Ok(()) } else { Err(SqlError::invalid(changed)) }
}

fn migrate(work: &mut Work<'_>, number: u32, sql: &str) -> Result<Done, SqlError> {
    let number = Value::Integer(number.into());
    let next = "SELECT number, hash FROM _slimcluster_migrations WHERE number >= ? ORDER BY number LIMIT 1";
    match work.own(next, std::slice::from_ref(&number))?.optional::<(i64, String)>()? {
        Some((found, hash)) if Value::Integer(found) == number => check_migration(sql, &hash)?,
        Some((later, _)) => {
            return Err(SqlError::invalid(format!("migration {later} has run: give it a higher number")));
        }
        None => {
            work.script(sql)?;
            let hash = Value::Text(hash_of_migration(sql));
            work.own("INSERT INTO _slimcluster_migrations VALUES (?, ?, CURRENT_TIMESTAMP)", &[number, hash])?;
        }
    }
    Ok(Done::Nothing)
}

/// Drops everything but the tables of this crate. Only the rows of an unfinished import may be lost.
fn begin_import(work: &mut Work<'_>, is_unfinished: bool, index: u64) -> Result<Done, SqlError> {
    work.allow_import()?;
    let objects = "SELECT name, type FROM pragma_table_list WHERE schema = 'main' AND type <> 'shadow' ORDER BY name";
    let mut objects: Vec<(String, String)> = work.own(objects, &[])?.decode()?;
    objects.retain(|(name, _)| !name.starts_with(OWN_PREFIX) && !name.starts_with("sqlite_"));
    for (name, _) in objects.iter().filter(|(_, kind)| kind != "view" && !is_unfinished) {
        if !work.own(&format!("SELECT 1 FROM {} LIMIT 1", quoted(name)), &[])?.rows.is_empty() {
            return Err(SqlError::invalid(format!("the table {name:?} has rows: import into a database without any")));
        }
    }
    for (name, kind) in objects {
        work.own(&format!("DROP {} {}", if kind == "view" { "VIEW" } else { "TABLE" }, quoted(&name)), &[])?;
    }
    work.own("UPDATE _slimcluster_state SET import = ?", &[Value::Integer(index.cast_signed())])?;
    Ok(Done::ImportBegun(index))
}

fn import_step(work: &mut Work<'_>, step: ImportStep) -> Result<Done, SqlError> {
    work.allow_import()?;
    match step {
        ImportStep::Create { sql, .. } => drop(work.execute(&sql, &[])?),
        ImportStep::Rows { table, columns, rows, is_first } => {
            let names = columns.iter().map(|column| quoted(column)).collect::<Vec<_>>().join(", ");
            let (table, marks) = (quoted(&table), vec!["?"; columns.len()].join(", "));
            // An empty table may not exist: SQLite creates `sqlite_sequence` only when it needs it.
            if is_first && !rows.is_empty() {
                work.own(&format!("DELETE FROM {table}"), &[])?;
            }
            let insert = format!("INSERT INTO {table} ({names}) VALUES ({marks})");
            rows.iter().try_for_each(|row| work.own(&insert, row).map(drop))?;
        }
        ImportStep::End => {
            work.check_keys()?;
            work.own("UPDATE _slimcluster_state SET import = NULL", &[])?;
        }
    }
    Ok(Done::Nothing)
}
