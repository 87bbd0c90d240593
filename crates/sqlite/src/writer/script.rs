//! Scripts: migrations, the output of `sqlite3 .dump`, and `VACUUM`. Their connection is not used again.

use rusqlite::config::DbConfig;
use rusqlite::{Connection, OptionalExtension as _};

use super::rules::{Author, Guarded, Switch};
use super::transaction::CallTransaction;
use crate::sql::Fault;
use crate::sql::text::{self, is_any_of};
use crate::{Executed, SqlError, SqlErrorKind, Statement, Value};

const REMEDY: &str = "`PRAGMA foreign_key_check` lists such rows";

/// Whether the statements of a call begin like a dump, or are `VACUUM`.
pub(super) fn is_script(statements: &[Statement]) -> bool {
    let Some(first) = statements.first().map(|first| first.sql.as_str()) else { return false };
    let mut all = statements.iter().flat_map(|statement| text::split(&statement.sql));
    if is_any_of(text::first_word(first), &["vacuum"]) {
        return all.next().is_some_and(is_vacuum) && all.next().is_none();
    }
    text::begins_with(text::without_comments(first), "PRAGMA foreign_keys") && all.nth(1).is_some()
}

fn is_vacuum(sql: &str) -> bool {
    let mut words = text::words(sql);
    words.next().is_some_and(|it| is_any_of(it, &["vacuum"]))
        && words.all(|it| is_any_of(it, &["main"]))
        && !sql.to_ascii_lowercase().contains("into")
}

pub(super) fn run(connection: &Guarded, author: Author, sql: &str) -> Result<(), Fault> {
    let mut script = Script::begin(connection, author)?;
    let result =
        script.execute(sql, &[]).and_then(|_| if author == Author::Dump { script.check_whole() } else { Ok(()) });
    script.end(result)
}

/// Returns the result of the last statement in each text.
pub(super) fn run_all(connection: &Guarded, texts: &[Statement]) -> Result<Vec<Executed>, Fault> {
    let mut script = Script::begin(connection, Author::Script)?;
    let result: Result<_, _> = texts.iter().map(|text| script.execute(&text.sql, &text.params)).collect();
    let result = result.and_then(|all| script.check_whole().map(|()| all));
    script.end(result)
}

struct Script<'a> {
    work: CallTransaction<'a>,
    count: usize,
    lacks_commit: bool,
    has_unchecked_keys: bool,
    has_unchecked_schema: bool,
}

impl<'a> Script<'a> {
    fn begin(connection: &'a Guarded, author: Author) -> Result<Self, Fault> {
        connection.set_author(author);
        // The rules see a pragma only when it is compiled.
        connection.set_prepared_statement_cache_capacity(0);
        Ok(Script {
            work: CallTransaction::begin(connection)?,
            count: 0,
            lacks_commit: false,
            has_unchecked_keys: false,
            has_unchecked_schema: false,
        })
    }

    fn execute(&mut self, sql: &str, params: &[Value]) -> Result<Executed, SqlError> {
        text::check_characters(sql)?;
        let mut last = Executed::default();
        for statement in text::split(sql) {
            self.count += 1;
            let result = self.execute_one(statement, params);
            last = result.map_err(|error| {
                let line = sql[..statement.as_ptr().addr() - sql.as_ptr().addr()].matches('\n').count() + 1;
                error.within(format_args!("statement {} in line {line}", self.count))
            })?;
        }
        self.work.keep(last)
    }

    fn execute_one(&mut self, sql: &str, params: &[Value]) -> Result<Executed, SqlError> {
        if is_vacuum(sql) {
            return self.own(|it| it.execute_batch("COMMIT; VACUUM; BEGIN")).map(|()| Executed::default());
        }
        // The script is one transaction anyway. The statement is still compiled, which finds a missing semicolon.
        if is_any_of(text::first_word(sql), &["begin", "commit", "end"]) {
            self.lacks_commit = is_any_of(text::first_word(sql), &["begin"]);
            return self.own(|it| it.prepare(sql).map(|_| Executed::default()));
        }
        if text::controls_transaction(sql) {
            let reason = "ROLLBACK is not allowed. A dump ends with it if its database is damaged: use `.recover`";
            return Err(SqlError::new(SqlErrorKind::NotAllowed, reason));
        }
        let executed = self.work.execute(sql, params)?;
        match self.work.own(|it| Ok(it.take_switch()))? {
            Some(Switch::ForeignKeys(is_on)) => {
                self.has_unchecked_keys |= !is_on;
                self.own(|it| it.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_FKEY, is_on))?;
            }
            // A dump creates its virtual tables in this way.
            Some(Switch::WritableSchema(is_on)) => {
                self.has_unchecked_schema = true;
                self.own(|it| it.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, false))?;
                self.own(|it| it.pragma_update(None, "writable_schema", if is_on { "ON" } else { "RESET" }))?;
            }
            None => {}
        }
        Ok(executed)
    }

    fn check_whole(&self) -> Result<(), SqlError> {
        let reason = "the dump has BEGIN without COMMIT, so its end is missing: write it again";
        if self.lacks_commit { Err(SqlError::invalid(reason)) } else { Ok(()) }
    }

    fn end<T>(self, result: Result<T, SqlError>) -> Result<T, Fault> {
        let result = result.and_then(|value| {
            if self.has_unchecked_schema {
                self.work.own(check_schema)?;
            }
            if self.has_unchecked_keys {
                self.work.own(check_keys)?;
            }
            Ok(value)
        });
        Ok(self.work.end(result)??)
    }

    fn own<T>(&self, run: impl FnOnce(&Connection) -> rusqlite::Result<T>) -> Result<T, SqlError> {
        self.work.own(|connection| connection.own(run))
    }
}

/// Loads the schema as the next connection will.
fn check_schema(connection: &Guarded) -> Result<(), Fault> {
    connection.own(|it| it.execute_batch("PRAGMA writable_schema = RESET"))?;
    let verdict: String = connection.own(|it| it.query_row("PRAGMA quick_check(1)", [], |row| row.get(0)))?;
    if verdict != "ok" {
        return Err(SqlError::invalid(format!("the script would damage the database: {verdict}")).into());
    }
    raise_schema_version(connection, 0)
}

pub(super) fn schema_version(connection: &Guarded) -> Result<i32, Fault> {
    connection.own(|it| it.query_row("PRAGMA schema_version", [], |row| row.get(0)))
}

/// Makes all connections load the schema again, also those that know a version up to `known`.
pub(super) fn raise_schema_version(connection: &Guarded, known: i32) -> Result<(), Fault> {
    let next = schema_version(connection)?.max(known).wrapping_add(1);
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, false)?;
    connection.own(|it| it.pragma_update(None, "schema_version", next))
}

/// SQLite counts violations wrongly in a table that has some already. So no script may leave one behind.
pub(super) fn check_keys(connection: &Guarded) -> Result<(), Fault> {
    let names = |row: &rusqlite::Row<'_>| Ok((row.get::<_, String>(0)?, row.get::<_, String>(2)?));
    let Some((table, parent)) = connection.own(|it| it.query_row("PRAGMA foreign_key_check", [], names).optional())?
    else {
        return Ok(());
    };
    let message = format!("FOREIGN KEY constraint failed: a row of {table:?} has no parent in {parent:?}; {REMEDY}");
    Err(SqlError::new(SqlErrorKind::Constraint, message).into())
}
