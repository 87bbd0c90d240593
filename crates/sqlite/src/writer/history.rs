//! Adopts the migration history of a database that another tool (sqlx, diesel, refinery, ..) has migrated, so that
//! those migrations do not run again. This is also known as baselining.
//!
//! The other tool's history table is used if its numbers match this build's migrations. Otherwise the schema decides.

use std::collections::{BTreeMap, BTreeSet};

use rusqlite::Connection;
use slimcluster::log;

use super::rules::{Author, GuardedConnection};
use super::{schema, script};
use crate::SqlError;
use crate::sql::Fault;
use crate::sql::connection::add_functions_and_limits;

/// The tables in which sqlx, diesel and refinery list their migrations.
const HISTORY_TABLES: [&str; 3] = ["_sqlx_migrations", "__diesel_schema_migrations", "refinery_schema_history"];

/// Where the database comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// The database comes from an imported file.
    Import,
    /// The database is the running one, which a driver may have migrated itself.
    InPlace,
}

/// Records those of `migrations` as applied that the database already has.
pub(super) fn adopt(file: &GuardedConnection, migrations: &BTreeMap<u64, String>, origin: Origin) -> Result<(), Fault> {
    let recorded = file.internal(schema::applied_migrations)?;
    let mut listed = file.internal(listed_by_other_tools)?;
    let counted = file.internal(counted_by_other_tools)?;
    let applied = if !recorded.is_empty() {
        // This crate already has a history. Take only timestamps from the other one, because the two may use the same
        // small numbers for different migrations.
        // `split_off` returns the numbers from that bound on.
        listed.split_off(&schema::TIMESTAMP_NUMBER_MIN)
    } else if !listed.is_empty() && listed.iter().all(|number| migrations.contains_key(number)) {
        // The other tool has listed only migrations of this build, so its list can be trusted.
        listed
    } else if origin == Origin::Import || !listed.is_empty() || counted != 0 {
        applied_by_schema(file, migrations, counted)?
    } else {
        // No other tool has migrated this database.
        return Ok(());
    };
    for (number, sql) in migrations.iter().filter(|(it, _)| applied.contains(it) && !recorded.contains_key(it)) {
        log!(INFO, "migration {number} counts as applied, because the database has had it before");
        file.internal(|it| schema::record_migration(it, *number, sql))?;
    }
    Ok(())
}

fn listed_by_other_tools(file: &Connection) -> rusqlite::Result<BTreeSet<u64>> {
    let mut listed = BTreeSet::new();
    for table in HISTORY_TABLES {
        if schema::has_table(file, table)? {
            let mut query = file.prepare(&format!("SELECT CAST(version AS INTEGER) FROM {table}"))?;
            for number in query.query_map([], |row| row.get::<_, i64>(0))? {
                listed.insert(number?.cast_unsigned());
            }
        }
    }
    Ok(listed)
}

/// `rusqlite_migration` counts its migrations in `user_version`. sea-orm lists them by names, which match no number.
fn counted_by_other_tools(file: &Connection) -> rusqlite::Result<i32> {
    let number = |query: &str| file.query_row(query, [], |row| row.get(0));
    match number("PRAGMA user_version")? {
        0 if schema::has_table(file, "seaql_migrations")? => number("SELECT count(*) FROM seaql_migrations"),
        user_version => Ok(user_version),
    }
}

/// Runs the migrations in memory, and finds the last one after which the schema is that of the file. The columns must
/// agree, and the other objects as far as possible. Objects that no migration knows do not count. Among equals,
/// the number of migrations that another tool has `counted` decides.
fn applied_by_schema(
    file: &GuardedConnection,
    migrations: &BTreeMap<u64, String>,
    counted: i32,
) -> Result<BTreeSet<u64>, Fault> {
    let model = Connection::open_in_memory().and_then(add_functions_and_limits).and_then(GuardedConnection::new)?;
    let mut schemas = vec![BTreeSet::new()];
    for sql in migrations.values() {
        // A migration may rely on tables that only the file has. It then runs on the file, like all later ones.
        if script::run(&model, Author::User, sql).is_err() {
            break;
        }
        schemas.push(model.internal(objects)?);
    }
    let mut found = file.internal(objects)?;
    found.retain(|object| schemas.iter().any(|schema| schema.contains(object)));
    let differences = schemas.iter().map(|schema| {
        schema.symmetric_difference(&found).partition::<Vec<_>, _>(|object| object.starts_with("column "))
    });
    // `schemas[n]` is the schema after `n` migrations. The reversal makes the highest `n` win a tie.
    let closest = differences
        .enumerate()
        .rev()
        .min_by_key(|(count, (columns, others))| (columns.len(), others.len(), usize::try_from(counted) != Ok(*count)));
    let (count, (columns, _)) = closest.unwrap_or_default();
    if let Some(column) = columns.first() {
        let reason = format!("its schema is not that after any migration: compare the {column}, and correct the file");
        return Err(SqlError::invalid(reason).into());
    }
    Ok(migrations.keys().copied().take(count).collect())
}

/// The schema as a set of texts, such as "table items" and "column items.name".
fn objects(connection: &Connection) -> rusqlite::Result<BTreeSet<String>> {
    let all = "SELECT lower(type || ' ' || name) FROM sqlite_schema WHERE name NOT GLOB 'sqlite_*'
               UNION SELECT lower('column ' || t.name || '.' || c.name) FROM sqlite_schema t, pragma_table_xinfo(t.name) c
               WHERE t.type = 'table' AND t.rootpage AND t.name NOT GLOB 'sqlite_*'";
    connection.prepare(all)?.query_map([], |row| row.get(0))?.collect()
}
