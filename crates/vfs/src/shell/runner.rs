//! Runs single statements of `slimcluster sql`: sends their rows, and counts their changes.

use libsqlite3_sys::SQLITE_CONSTRAINT;
use slimcluster_script::{Connection, Kind, Refusal, Switch, begins_with};

use super::drop_guard::DropGuard;
use super::error::ShellError;
use super::output::Output;
use super::tally::{Rows, Tally};
use crate::ffi::{Cell, OperatorConnection, Prepared};

pub(super) struct Runner<'a> {
    pub connection: &'a OperatorConnection<'a>,
    pub output: Output<'a>,
    /// The script has a `VACUUM`, which must wait until its transaction has committed.
    pub wants_vacuum: bool,
    tally: &'a mut Tally,
    /// The last statement, which the next lines can repeat with other parameters.
    last: Option<Compiled<'a>>,
    drops: DropGuard,
}

struct Compiled<'a> {
    statement: Prepared<'a>,
    kind: Kind,
    /// SQLite's counters of changes are valid only after such a statement.
    changes_rows: bool,
}

impl<'a> Runner<'a> {
    pub fn new(connection: &'a OperatorConnection<'a>, output: Output<'a>, tally: &'a mut Tally) -> Self {
        Runner { connection, output, wants_vacuum: false, tally, last: None, drops: DropGuard::default() }
    }

    /// Without `sql`, it repeats the last statement.
    pub fn run(&mut self, sql: Option<&str>, params: &[Cell<'_>]) -> Result<(), ShellError> {
        if let Some(sql) = sql {
            let kind = Kind::of(sql);
            // Pragmas that tune a local file, such as `synchronous`, mean nothing in a cluster.
            if kind == Kind::Tuning {
                return Ok(());
            }
            self.last = None;
            let statement = self.connection.prepare(sql)?;
            if let Some(reason) = self.drops.objection(self.connection, sql)? {
                return Err(ShellError::new(reason));
            }
            let changes_rows = begins_with(sql, &["insert update delete replace with"]);
            self.last = Some(Compiled { statement, kind, changes_rows });
        }
        let last = self.last.as_mut().ok_or_else(|| ShellError::new("the first line has no `sql`"))?;
        let was_in_transaction = self.connection.is_in_transaction();
        let (total_before, _) = self.connection.changes();
        let result = last.statement.bind(params).and_then(|()| self.output.send_rows(&mut last.statement));
        // The total includes the rows of triggers and foreign keys. It has 32 bits, and may wrap.
        let (total_after, direct) = self.connection.changes();
        let all = if last.changes_rows { total_after.wrapping_sub(total_before).cast_unsigned().into() } else { 0 };
        let direct = u64::from(direct.cast_unsigned()).min(all);
        // `OR FAIL` commits the rows before its error.
        if result.as_ref().err().is_none_or(|it| it.code == SQLITE_CONSTRAINT && !was_in_transaction && direct > 0) {
            let rows = Rows { direct, indirect: all - direct };
            self.tally.note(last.kind.clone(), rows, self.connection.is_in_transaction());
        }
        Ok(result?)
    }

    /// When a script runs as one transaction, its own `COMMIT` does not reach SQLite. Its deferred foreign keys must
    /// still be checked at that point.
    pub fn check_deferred_keys(&mut self, kind: &Kind) -> Result<(), ShellError> {
        match kind {
            Kind::Commit if self.connection.has_open_violations() => {
                Err(ShellError::new("FOREIGN KEY constraint failed"))
            }
            // SQLite would reset this pragma at the end of a real transaction.
            Kind::Commit | Kind::Rollback => self.own("PRAGMA defer_foreign_keys = OFF").map(drop),
            _ => Ok(()),
        }
    }
}

impl Connection for Runner<'_> {
    type Error = ShellError;

    fn execute(&mut self, sql: &str) -> Result<(), ShellError> {
        // A trigger can roll everything back, with any message.
        if !self.connection.is_in_transaction() {
            return Err(ShellError::new("the statement has rolled the transaction back"));
        }
        self.run(Some(sql), &[])
    }

    /// Runs a statement of the library, without the restrictions for operators.
    fn own(&mut self, sql: &str) -> Result<Option<String>, ShellError> {
        Ok(self.connection.own(sql, 1)?.pop())
    }

    fn switch(&mut self, switch: Switch) -> Result<(), ShellError> {
        match switch {
            Switch::ForeignKeys(is_on) => Ok(self.connection.enforce_foreign_keys(is_on)?),
            // This crate never switches SQLite's defensive mode on.
            Switch::NotDefensive => Ok(()),
        }
    }

    fn vacuum(&mut self) -> Result<(), ShellError> {
        self.wants_vacuum = true;
        Ok(())
    }

    fn error(_: Refusal, reason: String) -> ShellError {
        ShellError::new(reason)
    }
}
