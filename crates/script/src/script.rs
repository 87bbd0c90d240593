//! Runs all statements of a script within one transaction, which the caller begins and ends.
//!
//! SQLite would refuse `BEGIN` and `VACUUM` there, and would ignore `PRAGMA foreign_keys`. So these are emulated: the
//! script's own transactions are skipped or become savepoints, `VACUUM` is left to the caller, and foreign keys are
//! switched through `sqlite3_db_config`.

use std::fmt::Display;

use crate::kind::{Kind, Pragma, plain};
use crate::text::{begins_with, quoted, words};

/// The SQLite connection on which a script runs.
pub trait Connection {
    type Error: Display;

    /// Runs a statement of the script, with the restrictions that the caller puts on a user's SQL.
    fn execute(&mut self, sql: &str) -> Result<(), Self::Error>;

    /// Runs a statement of this crate, without those restrictions. Returns its first cell, as text.
    fn own(&mut self, sql: &str) -> Result<Option<String>, Self::Error>;

    fn switch(&mut self, switch: Switch) -> Result<(), Self::Error>;

    /// Runs `VACUUM`, now or after the commit.
    fn vacuum(&mut self) -> Result<(), Self::Error>;

    /// Builds the caller's error for a script that this crate refuses.
    fn error(refusal: Refusal, reason: String) -> Self::Error;
}

/// A call of `sqlite3_db_config`.
#[derive(Clone, Copy)]
pub enum Switch {
    ForeignKeys(bool),
    /// Switches SQLite's defensive mode off, which forbids `PRAGMA writable_schema`.
    NotDefensive,
}

/// Why this crate refuses a script.
#[derive(Clone, Copy)]
pub enum Refusal {
    /// The script is incomplete, or would damage the database.
    Invalid,
    /// It has a statement that cannot run here.
    NotAllowed,
    /// It violates a foreign key.
    Constraint,
}

/// Where a script comes from.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Origin {
    /// The program, through a `Database` of `slimcluster-sqlite`. Its foreign keys must hold at the end, even if the
    /// script has switched them off.
    #[default]
    Program,
    /// A file that `slimcluster sql` imports.
    Import,
    /// The input of `slimcluster sql`. It may roll its own transactions back.
    Typed,
}

/// The state of one running script.
#[derive(Default)]
pub struct Script {
    origin: Origin,
    has_quit: bool,
    /// The script has had a `BEGIN`, and no end of that transaction yet.
    lacks_commit: bool,
    /// The tables that the script has created since its `BEGIN`.
    new_tables: Vec<String>,
    are_keys_off: bool,
    /// Rows may have been written without foreign keys, so `finish` must check them.
    has_unchecked_keys: bool,
    /// The script has used `PRAGMA writable_schema`, so `finish` must check the database.
    has_unchecked_schema: bool,
}

impl Script {
    /// The connection must have foreign keys switched on.
    pub fn new(origin: Origin) -> Self {
        Script { origin, ..Script::default() }
    }

    /// Runs, emulates or skips the next statement.
    pub fn execute<C: Connection>(&mut self, connection: &mut C, sql: &str) -> Result<(), C::Error> {
        match Kind::of(sql) {
            _ if self.has_quit => {}
            Kind::Tuning | Kind::Display => {}
            Kind::Quit => self.has_quit = true,
            Kind::Command => {
                let reason = format!("{sql:?} is no SQL: remove it, or give the script to `slimcluster sql`");
                return Err(C::error(Refusal::NotAllowed, reason));
            }
            Kind::Vacuum => connection.vacuum()?,
            kind @ (Kind::Begin | Kind::Commit | Kind::Rollback) => self.control(connection, &kind, sql)?,
            Kind::Pragma(Pragma { name, is_on }) if name == "foreign_keys" => {
                self.are_keys_off = !is_on;
                self.has_unchecked_keys |= !is_on && self.origin == Origin::Program;
                connection.switch(Switch::ForeignKeys(is_on))?;
            }
            // A dump creates its virtual tables and its sequences in this way.
            Kind::Pragma(Pragma { name, is_on }) if name == "writable_schema" => {
                self.has_unchecked_schema = true;
                connection.switch(Switch::NotDefensive)?;
                // `RESET` switches the pragma off, and also reloads the schema.
                connection.own(if is_on { "PRAGMA writable_schema = ON" } else { "PRAGMA writable_schema = RESET" })?;
            }
            Kind::Other => {
                if self.lacks_commit && begins_with(sql, &["create", "table"]) {
                    // The name of the table is the last word before the first parenthesis.
                    self.new_tables.extend(words(sql).take_while(|word| *word != "(").last().map(plain));
                }
                connection.execute(sql).or_else(|error| self.recover_insert(connection, sql, error))?;
            }
            _ => connection.execute(sql)?,
        }
        Ok(())
    }

    /// Fails if the script ends within its own transaction, as a truncated dump does.
    pub fn check_whole<C: Connection>(&self) -> Result<(), C::Error> {
        let reason = "the dump has BEGIN without COMMIT, so its end is missing: write it again";
        if self.lacks_commit { Err(C::error(Refusal::Invalid, reason.to_owned())) } else { Ok(()) }
    }

    /// Runs the checks that were put off. The caller may commit after this.
    pub fn finish<C: Connection>(self, connection: &mut C) -> Result<(), C::Error> {
        if self.has_unchecked_schema {
            check_schema(connection)?;
        }
        if self.has_unchecked_keys {
            check_keys(|sql| connection.own(sql))?.map_err(|reason| C::error(Refusal::Constraint, reason))?;
        }
        Ok(())
    }

    /// Emulates the script's own `BEGIN`, `COMMIT` or `ROLLBACK`.
    fn control<C: Connection>(&mut self, connection: &mut C, kind: &Kind, sql: &str) -> Result<(), C::Error> {
        // Compiling the statement finds a missing semicolon.
        connection.own(&format!("EXPLAIN {sql}"))?;
        self.lacks_commit = *kind == Kind::Begin;
        self.new_tables.clear();
        // Typed transactions become a savepoint, so that they can roll back. Other scripts skip `BEGIN` and `COMMIT`.
        let instead: &[&str] = match (self.origin, kind) {
            (Origin::Typed, Kind::Begin) => &["SAVEPOINT"],
            (Origin::Typed, Kind::Commit) => &["RELEASE"],
            (Origin::Typed, _) => &["ROLLBACK TO", "RELEASE"],
            (_, Kind::Rollback) => {
                let reason = "ROLLBACK is not allowed. A dump ends with it if its database is damaged: use `.recover`";
                return Err(C::error(Refusal::NotAllowed, reason.to_owned()));
            }
            _ => &[],
        };
        instead.iter().try_for_each(|verb| connection.execute(&format!("{verb} _slimcluster_script")))
    }

    /// Recovers from two errors of an `INSERT` in a dump, and returns any other. Python dumps the tables by name, so a
    /// row may precede its parent: it is inserted without foreign keys. Python also lists the rows of a virtual table
    /// that is not loaded yet: they are skipped, because the ordinary tables behind it (its shadow tables) have them,
    /// too.
    fn recover_insert<C: Connection>(
        &mut self,
        connection: &mut C,
        sql: &str,
        error: C::Error,
    ) -> Result<(), C::Error> {
        if !self.lacks_commit || !begins_with(sql, &["insert", "into"]) {
            return Err(error);
        }
        let reason = error.to_string().to_ascii_lowercase();
        // The words are `INSERT INTO table VALUES`.
        let table = words(sql).nth(2).map(plain).unwrap_or_default();
        // The parent row is missing, or its whole table is. SQLite names a missing parent table with its schema.
        let lacks_parent = ["foreign key", "no such table: main."].iter().any(|it| reason.contains(it));
        if lacks_parent && !self.are_keys_off && self.new_tables.contains(&table) {
            self.has_unchecked_keys = true;
            connection.switch(Switch::ForeignKeys(false))?;
            connection.execute(sql)?;
            return connection.switch(Switch::ForeignKeys(true));
        }
        let is_unloaded = self.has_unchecked_schema
            && reason.ends_with(&format!("no such table: {table}"))
            && words(sql).nth(3) == Some("VALUES");
        let table = quoted(&table, '\'');
        // A table with the root page 0 is a virtual one.
        let find =
            format!("SELECT name FROM sqlite_master WHERE (type, rootpage, lower(name)) = ('table', 0, {table})");
        if is_unloaded && connection.own(&find)?.is_some() { Ok(()) } else { Err(error) }
    }
}

/// Checks all foreign keys with a scan, because SQLite's own count is wrong in a table that already has violations.
/// `ask` is like [`Connection::own`]. The inner error describes the first violation.
pub fn check_keys<E>(ask: impl FnOnce(&str) -> Result<Option<String>, E>) -> Result<Result<(), String>, E> {
    let first =
        r#"SELECT printf('a row of "%w" has no parent in "%w"', "table", parent) FROM pragma_foreign_key_check"#;
    let reason = |row| format!("FOREIGN KEY constraint failed: {row}; `PRAGMA foreign_key_check` lists such rows");
    Ok(ask(first)?.map(reason).map_or(Ok(()), Err))
}

/// Reloads and checks a schema that the script has edited. Then raises its version, so that all other connections
/// reload it, too.
fn check_schema<C: Connection>(connection: &mut C) -> Result<(), C::Error> {
    connection.own("PRAGMA writable_schema = RESET")?;
    if let Some(verdict) = connection.own("PRAGMA quick_check(1)")?.filter(|verdict| verdict != "ok") {
        return Err(C::error(Refusal::Invalid, format!("the script would damage the database: {verdict}")));
    }
    let version = connection.own("PRAGMA schema_version")?.and_then(|text| text.parse().ok()).unwrap_or(0_i32);
    connection.own(&format!("PRAGMA schema_version = {}", version.wrapping_add(1))).map(drop)
}
