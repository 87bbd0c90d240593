//! This crate's own tables in a database, and the step that applies a migration. Each table is created with its first
//! row.
//!
//! * `_slimcluster_migrations` lists the applied migrations, each with the hash of its SQL.
//! * `_slimcluster_numbers` has the last `Transaction::index` (a rising number that typed commands can ask for), and a
//!   fingerprint of the *seed rows*: the rows that migrations have inserted. An import may replace those, but no other
//!   rows.

use std::collections::BTreeMap;

use rusqlite::types::ValueRef;
use rusqlite::{Connection, OptionalExtension as _};

use super::rules::{Author, GuardedConnection};
use super::script;
use crate::SqlError;
use crate::sql::text::{self, OWN_PREFIX};
use crate::sql::{Fault, results};

const MIGRATIONS: &str = "CREATE TABLE IF NOT EXISTS main._slimcluster_migrations
                          (number INTEGER PRIMARY KEY, hash TEXT NOT NULL, applied_at TEXT NOT NULL)";
const NUMBERS: &str = "CREATE TABLE IF NOT EXISTS main._slimcluster_numbers (name PRIMARY KEY, value) WITHOUT ROWID";
/// A migration number from here on is a date. Such migrations may run out of order, because they come from different
/// branches of a program.
pub(super) const TIMESTAMP_NUMBER_MIN: u64 = 19_700_101;

/// The applied migrations: each number with the hash of its SQL.
pub(crate) fn applied_migrations(connection: &Connection) -> rusqlite::Result<BTreeMap<u64, String>> {
    if !has_table(connection, "_slimcluster_migrations")? {
        return Ok(BTreeMap::new());
    }
    let mut all = connection.prepare("SELECT number, hash FROM main._slimcluster_migrations")?;
    all.query_map([], |row| Ok((row.get::<_, i64>(0)?.cast_unsigned(), row.get(1)?)))?.collect()
}

/// Applies and records a migration. If it is already applied, this only checks that its text is unchanged.
pub(super) fn migrate(connection: &GuardedConnection, number: u64, sql: &str) -> Result<(), Fault> {
    // The first applied migration from this number on.
    match connection.internal(applied_migrations)?.range(number..).next() {
        Some((found, hash)) if *found == number => return Ok(text::check_migration(sql, hash)?),
        Some((later, _)) if number < TIMESTAMP_NUMBER_MIN => {
            return Err(SqlError::invalid(format!("migration {later} has run: give it a higher number")).into());
        }
        _ => {}
    }
    let has_only_seeds = connection.internal(has_only_seeds)?;
    script::run(connection, Author::User, sql)?;
    connection.internal(|it| {
        // If all rows were seed rows before, those that exist now are too. `i64::MAX` counts all of them.
        if has_only_seeds && let (rows @ 1.., hash) = fingerprint(it, i64::MAX)? {
            store(it, "seed rows", rows)?;
            store(it, "seed hash", hash)?;
        }
        record_migration(it, number, sql)
    })
}

pub(super) fn record_migration(connection: &Connection, number: u64, sql: &str) -> rusqlite::Result<()> {
    connection.execute_batch(MIGRATIONS)?;
    let insert = "INSERT INTO main._slimcluster_migrations VALUES (?, ?, CURRENT_TIMESTAMP)";
    connection.execute(insert, (number.cast_signed(), text::hash_of_migration(sql))).map(drop)
}

/// Whether the database has no rows, or exactly those that its migrations have added.
pub(super) fn has_only_seeds(connection: &Connection) -> rusqlite::Result<bool> {
    let (seed_rows, seed_hash) = (load(connection, "seed rows")?, load(connection, "seed hash")?);
    let (rows, hash) = fingerprint(connection, seed_rows)?;
    Ok(rows == 0 || (rows, hash) == (seed_rows, seed_hash))
}

/// The last result of `Transaction::index`.
pub(super) fn last_index(connection: &GuardedConnection) -> Result<u64, Fault> {
    connection.internal(|it| load(it, "index")).map(i64::cast_unsigned)
}

pub(super) fn store_index(connection: &GuardedConnection, index: u64) -> Result<(), Fault> {
    connection.internal(|it| store(it, "index", index.cast_signed()))
}

pub(super) fn has_table(connection: &Connection, name: &str) -> rusqlite::Result<bool> {
    connection.prepare("SELECT 1 FROM main.sqlite_schema WHERE type = 'table' AND name = ?")?.exists([name])
}

/// The quoted names of the user's tables. A virtual table is represented by its shadow tables, because its module may
/// be missing.
pub(super) fn tables(connection: &Connection) -> rusqlite::Result<Vec<String>> {
    // A virtual table has no root page.
    let all = "SELECT name FROM main.sqlite_schema WHERE type = 'table' AND rootpage ORDER BY name";
    let names: Vec<String> = connection.prepare(all)?.query_map([], |row| row.get(0))?.collect::<Result<_, _>>()?;
    let is_users = |name: &&String| !name.starts_with(OWN_PREFIX) && !name.starts_with("sqlite_");
    Ok(names.iter().filter(is_users).map(|name| text::quoted(name)).collect())
}

/// Counts and hashes the rows, up to one more than `rows_max`.
fn fingerprint(connection: &Connection, rows_max: i64) -> rusqlite::Result<(i64, i64)> {
    let mut count = 0;
    let mut hash = 0;
    for table in tables(connection)? {
        let mut query = connection.prepare(&format!("SELECT * FROM main.{table}"))?;
        let mut rows = query.raw_query();
        while count <= rows_max
            && let Some(row) = rows.next()?
        {
            count += 1;
            let values = (0..row.as_ref().column_count()).map(|at| row.get_ref_unwrap(at));
            hash = values.fold(results::hash(hash, ValueRef::Text(table.as_bytes())), results::hash);
        }
    }
    Ok((count, hash.cast_signed()))
}

fn load(connection: &Connection, name: &str) -> rusqlite::Result<i64> {
    if !has_table(connection, "_slimcluster_numbers")? {
        return Ok(0);
    }
    let select = "SELECT value FROM main._slimcluster_numbers WHERE name = ?";
    Ok(connection.query_row(select, [name], |row| row.get(0)).optional()?.unwrap_or(0))
}

fn store(connection: &Connection, name: &str, value: i64) -> rusqlite::Result<()> {
    connection.execute_batch(NUMBERS)?;
    connection.execute("REPLACE INTO main._slimcluster_numbers VALUES (?, ?)", (name, value)).map(drop)
}
