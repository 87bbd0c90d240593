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
    let applied = applied_by_others(file, migrations, !recorded.is_empty(), origin)?;
    for (number, sql) in migrations.iter().filter(|(it, _)| applied.contains(it) && !recorded.contains_key(it)) {
        log!(INFO, "migration {number} counts as applied, because the database has had it before");
        file.internal(|it| schema::record_migration(it, *number, sql))?;
    }
    Ok(())
}

fn applied_by_others(
    file: &GuardedConnection,
    migrations: &BTreeMap<u64, String>,
    has_own_history: bool,
    origin: Origin,
) -> Result<BTreeSet<u64>, Fault> {
    let mut listed = file.internal(listed_by_other_tools)?;
    let counted = file.internal(counted_by_other_tools)?;
    if has_own_history {
        // Take only timestamps from the other history, because the two may use the same small numbers for different
        // migrations. `split_off` returns the numbers from that bound on.
        Ok(listed.split_off(&schema::TIMESTAMP_NUMBER_MIN))
    } else if !listed.is_empty() && listed.iter().all(|number| migrations.contains_key(number)) {
        // The other tool has listed only migrations of this build, so its list can be trusted.
        Ok(listed)
    } else if origin == Origin::Import || !listed.is_empty() || counted != 0 {
        applied_by_schema(file, migrations, counted)
    } else {
        // No other tool has migrated this database.
        Ok(BTreeSet::new())
    }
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

/// Runs the migrations in memory, and finds the one after which the schema is that of the file. Objects that no
/// migration knows do not count, and the columns must agree. If several migrations fit equally, or the best one differs
/// in an index, view or trigger, the number that another tool has `counted` must confirm the choice.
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
    // `differences[n]` has the columns and the other objects in which the file differs from the first `n` migrations.
    let differences: Vec<(Vec<_>, Vec<_>)> = schemas
        .iter()
        .map(|schema| schema.symmetric_difference(&found).partition(|object| object.starts_with("column ")))
        .collect();
    let distance = |count: &usize| (differences[*count].0.len(), differences[*count].1.len());
    let first = (0..differences.len()).min_by_key(distance).unwrap_or(0);
    let closest: Vec<usize> = (first..differences.len()).filter(|count| distance(count) == distance(&first)).collect();
    let (columns, others) = &differences[first];
    let confirmed = usize::try_from(counted).ok().filter(|count| closest.contains(count));

    let refuse = |reason: String| Err(SqlError::invalid(reason).into());
    if let Some(column) = columns.first() {
        return refuse(format!(
            "its schema is not that after any migration: compare the {column}, and correct the file"
        ));
    }
    if confirmed.is_none() {
        // A guess would skip a migration that only changes rows, or run it twice.
        if let [_, .., last] = closest[..]
            && let Some(number) = migrations.keys().nth(first)
        {
            return refuse(format!(
                "it has no history of migrations, and its schema does not show whether migration {number} has run: \
                 give it `PRAGMA user_version = {first}` if not, or else the count of the migrations that it has had, \
                 up to {last}"
            ));
        }
        if let Some(object) = others.first() {
            return refuse(format!(
                "it has no history of migrations, and its schema is not that after any of them: correct the {object}, \
                 or give it `PRAGMA user_version = {first}` if that is the count of the migrations that it has had"
            ));
        }
    }
    Ok(migrations.keys().copied().take(confirmed.unwrap_or(first)).collect())
}

/// The schema as a set of texts, such as "table items" and "column items.name".
fn objects(connection: &Connection) -> rusqlite::Result<BTreeSet<String>> {
    let all = "SELECT lower(type || ' ' || name) FROM sqlite_schema WHERE name NOT GLOB 'sqlite_*'
               UNION SELECT lower('column ' || t.name || '.' || c.name) FROM sqlite_schema t, pragma_table_xinfo(t.name) c
               WHERE t.type = 'table' AND t.rootpage AND t.name NOT GLOB 'sqlite_*'";
    connection.prepare(all)?.query_map([], |row| row.get(0))?.collect()
}
