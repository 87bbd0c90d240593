//! Runs SQL scripts with many statements as one write call: migrations, the output of `sqlite3 .dump`, and `VACUUM`.
//!
//! The crate `slimcluster_script` splits a script, and handles its `BEGIN`, `COMMIT` and pragmas. A script may change
//! the settings of its connection, so that connection is not used again.

use rusqlite::config::DbConfig;
use rusqlite::{OptionalExtension as _, Row};
use slimcluster_script::{Connection, Kind, Origin, Refusal, Script, Switch, split};

use super::rules::{Author, GuardedConnection};
use super::transaction::CallTransaction;
use crate::sql::Fault;
use crate::sql::text::{self, is_any_of};
use crate::{Executed, SqlError, SqlErrorKind, Statement, Value};

/// Whether the statements of a call begin like a dump, or are `VACUUM`.
pub(super) fn is_script(statements: &[Statement]) -> bool {
    let Some(first) = statements.first().map(|first| first.sql.as_str()) else { return false };
    let mut all = statements.iter().flat_map(|statement| split(&statement.sql));
    if is_vacuum(statements) {
        return all.next().is_some_and(|it| Kind::of(it.sql) == Kind::Vacuum) && all.next().is_none();
    }
    // The output of `sqlite3 .dump` begins with this pragma.
    // `nth(1)` requires a second statement, so that the pragma alone is no script.
    text::begins_with(text::without_comments(first), "PRAGMA foreign_keys") && all.nth(1).is_some()
}

pub(super) fn is_vacuum(statements: &[Statement]) -> bool {
    statements.first().is_some_and(|first| is_any_of(text::first_word(&first.sql), &["vacuum"]))
}

pub(super) fn run(connection: &GuardedConnection, author: Author, sql: &str) -> Result<(), Fault> {
    within_call(connection, author, |script, call| {
        call.run(script, sql, &[])?;
        // A dump that ends within its transaction is truncated.
        if author == Author::Dump { script.check_whole::<ScriptCall<'_>>() } else { Ok(()) }
    })
}

/// Returns the result of the last statement in each text.
pub(super) fn run_all(connection: &GuardedConnection, texts: &[Statement]) -> Result<Vec<Executed>, Fault> {
    within_call(connection, Author::User, |script, call| {
        let all = texts.iter().map(|text| call.run(script, &text.sql, &text.params)).collect::<Result<_, _>>()?;
        // `check_whole` fails if the script has a `BEGIN` without its `COMMIT`.
        script.check_whole::<ScriptCall<'_>>().map(|()| all)
    })
}

/// Runs a script in the transaction of one call. `author` chooses the rules of the authorizer.
fn within_call<'a, T>(
    connection: &'a GuardedConnection,
    author: Author,
    run: impl FnOnce(&mut Script, &mut ScriptCall<'a>) -> Result<T, SqlError>,
) -> Result<T, Fault> {
    connection.set_author(author);
    // Turn the cache off, because the authorizer sees a pragma only when it is compiled.
    connection.set_prepared_statement_cache_capacity(0);
    let mut call =
        ScriptCall { work: CallTransaction::begin(connection)?, count: 0, params: &[], last: Executed::default() };
    // `Origin::Program` requires that the foreign keys hold at the end, even if the script has switched them off.
    let mut script = Script::new(Origin::Program);
    // `finish` runs the checks of the schema and of the foreign keys that the script has put off.
    let result = run(&mut script, &mut call).and_then(|value| script.finish(&mut call).map(|()| value));
    // `end` commits or rolls back. Its outer error is one that aborts the whole batch, and the inner one is the
    // script's.
    Ok(call.work.end(result)??)
}

/// The connection on which `slimcluster_script` runs the statements.
struct ScriptCall<'a> {
    work: CallTransaction<'a>,
    /// The number of the current statement, for error messages.
    count: usize,
    params: &'a [Value],
    last: Executed,
}

impl<'a> ScriptCall<'a> {
    fn run(&mut self, script: &mut Script, sql: &str, params: &'a [Value]) -> Result<Executed, SqlError> {
        text::check_characters(sql)?;
        self.params = params;
        for statement in split(sql) {
            self.count += 1;
            self.last = Executed::default();
            let result = script.execute(self, statement.sql);
            result.map_err(|error| {
                error.with_context(format_args!("statement {} in line {}", self.count, statement.line))
            })?;
        }
        self.work.count_for_reply(std::mem::take(&mut self.last))
    }
}

impl Connection for ScriptCall<'_> {
    type Error = SqlError;

    fn execute(&mut self, sql: &str) -> Result<(), SqlError> {
        self.last = self.work.execute(sql, self.params)?;
        Ok(())
    }

    /// Runs a statement of `slimcluster_script` itself, without the authorizer, and returns its first cell.
    fn own(&mut self, sql: &str) -> Result<Option<String>, SqlError> {
        self.work.internal(|connection| first_cell(connection, sql))
    }

    fn switch(&mut self, switch: Switch) -> Result<(), SqlError> {
        let (setting, is_on) = match switch {
            Switch::ForeignKeys(is_on) => (DbConfig::SQLITE_DBCONFIG_ENABLE_FKEY, is_on),
            Switch::NotDefensive => (DbConfig::SQLITE_DBCONFIG_DEFENSIVE, false),
        };
        // The outer `internal` fails if the call is already broken, and the inner one lifts the authorizer's rules.
        self.work.internal(|connection| connection.internal(|it| it.set_db_config(setting, is_on).map(drop)))
    }

    /// `VACUUM` cannot run in a transaction. This `COMMIT` changes only private pages, which are replicated after the
    /// whole call, so the call stays atomic.
    fn vacuum(&mut self) -> Result<(), SqlError> {
        self.work.internal(|connection| connection.internal(|it| it.execute_batch("COMMIT; VACUUM; BEGIN")))
    }

    fn error(refusal: Refusal, reason: String) -> SqlError {
        match refusal {
            Refusal::Invalid => SqlError::invalid(reason),
            Refusal::NotAllowed => SqlError::new(SqlErrorKind::NotAllowed, reason),
            Refusal::Constraint => SqlError::new(SqlErrorKind::Constraint, reason),
        }
    }
}

fn first_cell(connection: &GuardedConnection, sql: &str) -> Result<Option<String>, Fault> {
    let as_text = |row: &Row<'_>| row.get(0).or_else(|_| row.get(0).map(|number: i64| number.to_string()));
    connection.internal(|it| it.query_row(sql, [], as_text).optional())
}

pub(super) fn schema_version(connection: &GuardedConnection) -> Result<i32, Fault> {
    connection.internal(|it| it.query_row("PRAGMA schema_version", [], |row| row.get(0)))
}

/// Makes all connections load the schema again, also those that know a version up to `known`.
pub(super) fn raise_schema_version(connection: &GuardedConnection, known: i32) -> Result<(), Fault> {
    let next = schema_version(connection)?.max(known).wrapping_add(1);
    // Defensive mode ignores a write to `schema_version`.
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, false)?;
    connection.internal(|it| it.pragma_update(None, "schema_version", next))
}

pub(super) fn check_foreign_keys(connection: &GuardedConnection) -> Result<(), Fault> {
    let verdict = slimcluster_script::check_keys(|sql| first_cell(connection, sql))?;
    Ok(verdict.map_err(|reason| ScriptCall::error(Refusal::Constraint, reason))?)
}
