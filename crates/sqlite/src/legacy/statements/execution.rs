//! Runs the statements of one command in the statement engine (release 0.1.2), within a savepoint and within
//! deterministic limits.
//!
//! Each node must end an endless statement with the same result, so the limit counts *steps* of SQLite's virtual
//! machine, and not time. There are two counts:
//!
//! * The statement's *own steps* are the same on all nodes, but are known only after it has ended. They decide the
//!   result.
//! * The count of all steps includes SQLite's internal statements, and depends on its caches. It only interrupts the
//!   statement, a little above the limit.
//!
//! If the interrupt comes before the own steps have reached the limit, the result is undecided. `batch.rs` then runs
//! the command again with an extended budget.

use rusqlite::config::DbConfig;
use rusqlite::{ErrorCode, StatementStatus};
use slimcluster::ApplyContext;
use slimcluster::disk::{Digest, DiskError};

use super::rules::{self, Author, INTERNAL_MARK};
use super::vfs;
use super::writer::Writer;
use crate::sql::results::{self, Limit};
use crate::sql::{Failure, Fault, text, versions};
use crate::{Executed, Rows, SqlError, SqlErrorKind, Value};

/// The steps of SQLite's virtual machine in one command: a few seconds.
pub(super) const STEPS_MAX: u64 = 100_000_000;
/// The steps of a migration. SQLite counts those of a statement in 32 bits.
const STEPS_OF_A_MIGRATION_MAX: u64 = 4_000_000_000;
/// The extended budget is this many times the limit. Full-text search runs mostly internal steps.
const EXTENDED_BUDGET_FACTOR: u64 = 16;
/// The growth of the file by one command. An endless insert must not fill the disks of all nodes.
pub(super) const GROWTH_BYTES_MAX: u64 = 1 << 30;
/// The rows of one statement within a command, and of all statements in a reply.
const RESULT_BYTES_MAX: usize = 4 << 20;

/// Why a transaction cannot go on.
pub(super) enum Broken {
    /// The command fails with this reply.
    Reply(SqlError),
    /// The file has grown too much in this batch.
    GrowthLimit,
    /// The command was interrupted before its own steps had reached the limit.
    Undecided,
    Node(DiskError),
}

impl Broken {
    pub(super) fn reply(&self) -> SqlError {
        let limit = |message| SqlError::new(SqlErrorKind::Limit, message);
        match self {
            Broken::Reply(error) => error.clone(),
            Broken::GrowthLimit => limit(
                "the command adds more than 1 GiB, sorts more than 4 GiB, or has used up a table's rowids: split it"
                    .to_owned(),
            ),
            Broken::Undecided => limit("the command takes too many steps".to_owned()),
            Broken::Node(error) => SqlError::invalid(error.to_string()),
        }
    }

    /// The error of a statement of this crate.
    pub(super) fn of(error: rusqlite::Error) -> Self {
        // A really full disk becomes `Fault::Node`. Otherwise, this code means that `max_page_count` or another size
        // limit is reached.
        let is_full = error.sqlite_error_code() == Some(ErrorCode::DiskFull);
        match Fault::from(error) {
            Fault::Node(error) => Broken::Node(error),
            Fault::Sql(_) if is_full => Broken::GrowthLimit,
            Fault::Sql(error) => Broken::Reply(error),
        }
    }
}

pub(crate) struct Execution<'a> {
    writer: &'a Writer,
    steps: u64,
    steps_max: u64,
    has_extended_budget: bool,
    reply_bytes: usize,
    /// Once this is set, all later statements fail. So a typed command cannot swallow the error and commit.
    broken: Option<Broken>,
    /// Sets SQLite's clock to the time of the log entry, while the command runs.
    _time: vfs::CommandTime,
}

impl<'a> Execution<'a> {
    /// Opens the savepoint. `is_large` is for a migration or a step of an import, which may take more steps.
    pub(super) fn begin(
        writer: &'a Writer,
        cx: &ApplyContext,
        is_large: bool,
        has_extended_budget: bool,
    ) -> Result<Self, Broken> {
        writer.run("SAVEPOINT command").map_err(Broken::of)?;
        let steps_max = if is_large { STEPS_OF_A_MIGRATION_MAX } else { STEPS_MAX };
        // The arguments are the seed of `random()`, which is equal on all nodes, and the count of all steps at which
        // the command is interrupted. That is normally 5 % above the limit.
        writer.begin_command(
            cx.rng().next(),
            if has_extended_budget { steps_max * EXTENDED_BUDGET_FACTOR } else { steps_max + steps_max / 20 },
        );
        let _time = vfs::CommandTime::set(cx.wall_time());
        Ok(Execution { writer, steps: 0, steps_max, has_extended_budget, reply_bytes: 0, broken: None, _time })
    }

    /// The log index at which an unfinished import began, if there is one.
    pub(super) fn import(&self) -> Option<u64> {
        self.writer.import
    }

    /// Runs one statement of the user.
    pub fn execute(&mut self, sql: &str, params: &[Value]) -> Result<Executed, SqlError> {
        rules::check_text(sql)?;
        self.run_cached(Author::User, sql, params)
    }

    /// Runs one statement of this crate, which may do everything.
    pub(super) fn internal(&mut self, sql: &str, params: &[Value]) -> Result<Rows, SqlError> {
        // The mark is an SQL comment. It keeps users from reusing this cached statement, which would bypass the
        // authorizer.
        Ok(self.run_cached(Author::Library, &format!("{INTERNAL_MARK}{sql}"), params)?.returned)
    }

    /// Counts a result that becomes a part of the reply.
    pub(super) fn count_for_reply(&mut self, executed: Executed) -> Result<Executed, SqlError> {
        self.reply_bytes += executed.size();
        if self.reply_bytes > RESULT_BYTES_MAX { Err(Limit::too_large(RESULT_BYTES_MAX)) } else { Ok(executed) }
    }

    /// Runs the statements of a migration. If it switches foreign keys off, they are checked at its end.
    pub(super) fn script(&mut self, sql: &str) -> Result<(), SqlError> {
        text::check_characters(sql)?;
        let writer = self.writer;
        let mut is_unchecked = false;
        // Editors on Windows begin a file with this mark.
        let mut statements = versions::statements(&writer.connection, sql.trim_start_matches('\u{feff}'));
        for number in 1.. {
            let run = || match statements.next()? {
                Ok(mut statement) => Some(run_counting_steps(&mut statement, &[])),
                Err(error) => Some((0, Err(error.into()))),
            };
            let Some((steps, result)) = writer.as_author(Author::Migration, run) else { break };
            self.classify(steps, result).map_err(|error| error.with_context(format_args!("statement {number}")))?;
            // SQLite ignores `PRAGMA foreign_keys` within a transaction. So the authorizer notes its value, and it is
            // applied here.
            if let Some(is_on) = writer.take_foreign_keys() {
                self.configure(DbConfig::SQLITE_DBCONFIG_ENABLE_FKEY, is_on)?;
                is_unchecked |= !is_on;
            }
        }
        if is_unchecked { self.check_foreign_keys() } else { Ok(()) }
    }

    /// SQLite counts violations wrongly in a table that has some already. So no command may leave one behind.
    pub(super) fn check_foreign_keys(&mut self) -> Result<(), SqlError> {
        let check = r#"SELECT "table", parent FROM pragma_foreign_key_check ORDER BY 1, 2 LIMIT 1"#;
        match self.internal(check, &[])?.optional::<(String, String)>()? {
            Some((table, parent)) => Err(violated(format!("a row of {table:?} has no parent in {parent:?}"))),
            None => Ok(()),
        }
    }

    /// Turns off foreign keys and defensive mode, because imported rows come in any order, and also go into the shadow
    /// tables of full-text search. The connection is replaced afterwards.
    pub(super) fn allow_import(&mut self) -> Result<(), SqlError> {
        self.configure(DbConfig::SQLITE_DBCONFIG_ENABLE_FKEY, false)?;
        self.configure(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, false)
    }

    fn configure(&mut self, setting: DbConfig, is_on: bool) -> Result<(), SqlError> {
        let result = self.writer.connection.set_db_config(setting, is_on);
        // A setting takes no steps.
        self.classify(0, result.map(drop).map_err(Failure::Sqlite))
    }

    fn run_cached(&mut self, author: Author, sql: &str, params: &[Value]) -> Result<Executed, SqlError> {
        if let Some(broken) = &self.broken {
            return Err(broken.reply());
        }
        let writer = self.writer;
        let before = self.writer.count_changes();
        let (steps, result) = writer.as_author(author, || match versions::prepare_one(&writer.connection, sql) {
            Ok(mut statement) => run_counting_steps(&mut statement, params),
            Err(failure) => (0, Err(failure)),
        });
        let returned = self.classify(steps, result)?;
        // This returns the number of changed rows. The parameters go into the digest for rows that SQLite does not
        // report.
        let changes = writer.end_statement(before, params);
        Ok(Executed { changes, last_insert_rowid: writer.connection.last_insert_rowid(), returned })
    }

    /// Decides what the result of a statement means, alike on all nodes.
    fn classify<T>(&mut self, steps: u64, result: Result<T, Failure>) -> Result<T, SqlError> {
        self.steps += steps;
        // The reason, if the authorizer or a function has denied the statement.
        let refusal = self.writer.take_refusal();
        let code = result.as_ref().err().and_then(Failure::code);
        let is_interrupted = code == Some(ErrorCode::OperationInterrupted);
        let result = result.map_err(|failure| failure.into_fault(refusal));
        let broken = match (result, Fault::take_file_failure()) {
            (Err(Fault::Node(error)), _) | (_, Some(Fault::Node(error))) => Broken::Node(error),
            _ if self.writer.is_stopping() => Broken::Node(DiskError::Failed("the node is stopping".to_owned())),
            _ if self.steps > self.steps_max || is_interrupted && self.has_extended_budget => {
                Broken::Reply(too_long(self.steps_max))
            }
            _ if is_interrupted => Broken::Undecided,
            _ if code == Some(ErrorCode::DiskFull) => Broken::GrowthLimit,
            _ if self.writer.has_largest_rowid() => Broken::Reply(SqlError::new(
                SqlErrorKind::NotAllowed,
                format!("the rowid {} is refused, because SQLite would choose the next ones at random", i64::MAX),
            )),
            // Autocommit mode means that SQLite has rolled back the transaction of the whole batch.
            (Err(Fault::Sql(error)), _) if self.writer.connection.is_autocommit() => Broken::Reply(error),
            (Err(Fault::Sql(error)), _) => {
                // SQLite has undone only this statement, so the command may go on. `on_rollback` marks the connection
                // for replacement if it may remember a setting that was undone.
                self.writer.on_rollback();
                return Err(error);
            }
            (Ok(value), _) => return Ok(value),
        };
        Err(self.broken.insert(broken).reply())
    }

    /// After a change of the schema (which makes the writer *stale*), rejects two cases that SQLite accepts but that
    /// could make nodes differ.
    fn check_schema(&mut self) -> Result<(), SqlError> {
        if !self.writer.is_stale() || self.import().is_some() {
            return Ok(());
        }
        // `CREATE TABLE .. AS` numbers the columns that have one name, and takes random numbers after the fourth.
        let numbered = r#"SELECT name FROM sqlite_schema WHERE type = 'table' AND sql GLOB '*:3",*:4"*' LIMIT 1"#;
        if let Some(table) = self.internal(numbered, &[])?.optional::<String>()? {
            let reason = format!("five columns of {table:?} have one name: rename them with AS");
            return Err(SqlError::new(SqlErrorKind::NotAllowed, reason));
        }
        // A new generated column gives old rows a value, and SQLite does not check its foreign key.
        let generated = r#"SELECT 1 FROM sqlite_schema s, pragma_foreign_key_list(s.name) k, pragma_table_xinfo(s.name) c
                           WHERE s.type = 'table' AND s.rootpage AND c.name = k."from" AND c.hidden LIMIT 1"#;
        if self.internal(generated, &[])?.rows.is_empty() { Ok(()) } else { self.check_foreign_keys() }
    }

    /// Keeps the changes if the command has succeeded, and adds them to the digest.
    pub(super) fn end<T>(
        mut self,
        reply: Result<T, SqlError>,
        digest: &mut Digest,
    ) -> Result<Result<T, SqlError>, Broken> {
        let reply = reply.and_then(|reply| self.check_schema().map(|()| reply));
        if let Some(broken) = self.broken {
            return Err(broken);
        }
        // Check deferred foreign keys now. At the commit, the result would depend on the other commands of the batch:
        // one of them could repair the violation, or all of them would fail.
        let is_violated = reply.is_ok() && vfs::has_violated_foreign_keys(&self.writer.connection);
        let reply = if is_violated { Err(violated("a deferred key is violated at the end".to_owned())) } else { reply };
        match reply {
            Ok(_) => self.writer.add_changes_to(digest).map_err(Broken::Node)?,
            Err(_) => {
                self.writer.on_rollback();
                self.writer.run("ROLLBACK TO command").map_err(Broken::of)?;
            }
        }
        self.writer.run("RELEASE command").map_err(Broken::of)?;
        Ok(reply)
    }
}

fn violated(reason: String) -> SqlError {
    SqlError::new(SqlErrorKind::Constraint, format!("FOREIGN KEY constraint failed: {reason}"))
}

/// Runs a statement. Returns its own steps, too.
fn run_counting_steps(statement: &mut rusqlite::Statement<'_>, params: &[Value]) -> (u64, Result<Rows, Failure>) {
    statement.reset_status(StatementStatus::VmStep);
    let result = bind(statement, params).and_then(|()| results::collect(statement, Limit::Bytes(RESULT_BYTES_MAX)));
    (statement.get_status(StatementStatus::VmStep).cast_unsigned().into(), result)
}

/// Binds the parameters, with `$2` meaning the second value. Unlike [`results::bind`], this may give one value to two
/// parameters. Old logs rely on that.
fn bind(statement: &mut rusqlite::Statement<'_>, params: &[Value]) -> Result<(), Failure> {
    results::check_count(statement, params)?;
    for (place, param) in (1..).zip(params) {
        let meant = results::dollar_number(statement, place).and_then(|meant| params.get(meant.checked_sub(1)?));
        versions::bind(statement, place, meant.unwrap_or(param))?;
    }
    Ok(())
}

fn too_long(steps_max: u64) -> SqlError {
    let message = format!("the SQL takes more than {steps_max} steps: add an index, or do the work in parts");
    SqlError::new(SqlErrorKind::Limit, message)
}
