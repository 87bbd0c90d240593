//! The SQL shell: runs a whole script, or the lines that a person types.
//!
//! A typed transaction is collected here, and sent as one request at `COMMIT` or `ROLLBACK`. So the database's write
//! lock is never held while a person is typing.

use std::io::{self, BufWriter, IsTerminal as _, Stdout};
use std::time::Instant;

use slimcluster_script::{Kind, is_among, split};

use super::dump::dump;
use super::import::TableOptions;
use super::output::{Format, Printer, describe};
use super::remote::Remote;
use super::request::{Request, is_temporary, writes};
use super::script::{self, Item, Sql};
use super::transactions::{check_inside_transaction, normalize};
use crate::node::Failure;

/// These pragmas change the effect of later statements, so the shell repeats them in each later request.
const SESSION_PRAGMAS: &str = "case_sensitive_like foreign_keys legacy_alter_table query_only recursive_triggers";
/// The node's error texts say this about one request. It is replaced if earlier requests of the script have committed.
const NO_CHANGE: &str = "Nothing has changed";

pub struct Shell {
    pub remote: Remote,
    pub has_quit: bool,
    printer: Printer<BufWriter<Stdout>>,
    /// The statements and dot commands (*items*) that a person has typed since `BEGIN`.
    transaction: Vec<Item>,
}

impl Shell {
    pub fn new(remote: Remote, format: Format) -> Self {
        let printer =
            Printer::new(BufWriter::with_capacity(64 << 10, io::stdout()), format, io::stdout().is_terminal());
        Shell { remote, has_quit: false, printer, transaction: Vec::new() }
    }

    pub fn prompt(&self) -> String {
        format!("{}{}> ", self.remote.database, if self.transaction.is_empty() { "" } else { "*" })
    }

    pub fn run_script(&mut self, text: &str) -> Result<(), Failure> {
        // The text comes from no file, so it has no file name, and the depth of nested scripts is 0.
        let items = script::parse(text, None, 0)?;
        // If the script takes several requests, the node must keep its SQLite connection between them.
        self.remote.keeps_connection = items.len() > 1 && items.iter().any(Item::needs_own_request);
        self.run(items)
    }

    /// Runs complete statements that a person has typed, up to the first error. An error leaves a transaction open, so
    /// that its later statements do not run on their own.
    pub fn run_typed(&mut self, text: &str) -> Result<(), Failure> {
        for statement in split(text) {
            let sql = Sql::own(statement.sql);
            let kind = sql.kind.clone();
            let items = script::items_of(sql, 0)?;
            if self.transaction.is_empty() && matches!(kind, Kind::Begin | Kind::Savepoint(_)) {
                eprintln!("The next statements run together, at COMMIT or ROLLBACK.");
                // A savepoint outside a transaction begins one. Make that explicit, so that it ends at `COMMIT`.
                if kind != Kind::Begin {
                    self.transaction.push(Item::Sql(Sql::own("BEGIN")));
                }
            } else if self.transaction.is_empty()
                || matches!(items[..], [Item::List { .. } | Item::Display(_) | Item::Quit])
            {
                // Outside a transaction, everything runs at once. Inside one, only these dot commands do.
                self.run(items)?;
                continue;
            }
            items.iter().try_for_each(check_inside_transaction)?;
            self.transaction.extend(items);
            if matches!(kind, Kind::Commit | Kind::Rollback) {
                let items = std::mem::take(&mut self.transaction);
                self.run(items)?;
            }
        }
        Ok(())
    }

    pub fn finish(mut self) -> Result<(), Failure> {
        self.remote.close();
        let is_open = !self.transaction.is_empty();
        if is_open { Err("the transaction has no COMMIT, so it has not run".to_owned().into()) } else { Ok(()) }
    }

    fn run(&mut self, items: Vec<Item>) -> Result<(), Failure> {
        if !self.remote.may_write && items.iter().any(|item| matches!(item, Item::Import(_))) {
            return Err("this shell only reads: start it with --write".to_owned().into());
        }
        // `normalize` checks that the transactions are balanced; `false` says that this is no import, which could have
        // a stray `BEGIN` or `COMMIT`.
        let items = normalize(items, false)?;
        // Split the items into parts, each of which is one request.
        let parts: Vec<_> = items.chunk_by(|a, b| !a.needs_own_request() && !b.needs_own_request()).collect();
        // After an error in a later part, the rows in a temporary table would be lost.
        let has_temporary_table = |part: &&&[Item]| part.iter().filter_map(Item::sql).any(is_temporary);
        let rest = parts.iter().skip_while(|part| !has_temporary_table(part));
        let risky_parts = rest.filter(|part| part.iter().any(writes));
        if risky_parts.count() > 1 {
            return Err(
                "a .dump or .import divides the writes after a temporary table into separate transactions, so an \
                 error could lose rows: move it before the temporary table is created"
                    .to_owned()
                    .into(),
            );
        }
        let mut effect = NO_CHANGE;
        for part in parts {
            self.run_part(part).map_err(|it| Failure { reason: it.reason.replace(NO_CHANGE, effect), ..it })?;
            if part.iter().any(writes) {
                effect = "The earlier parts of the script are committed";
            }
        }
        Ok(())
    }

    fn run_part(&mut self, part: &[Item]) -> Result<(), Failure> {
        let began = Instant::now();
        match part {
            _ if self.has_quit => return Ok(()),
            [Item::Quit] => self.has_quit = true,
            [Item::Display(change)] => self.printer.change(change.clone()).map_err(print_error)?,
            [Item::Import(source)] => source.import(&mut self.remote, &TableOptions::default())?,
            [Item::Dump(pattern)] => dump(&mut self.remote, pattern)?,
            _ => self.send(part)?,
        }
        if self.printer.has_timer && !matches!(part, [Item::Quit | Item::Display(_)]) {
            eprintln!("time: {:.3} s", began.elapsed().as_secs_f64());
        }
        Ok(())
    }

    fn send(&mut self, items: &[Item]) -> Result<(), Failure> {
        let mut request = Request::of(&mut self.remote, items)?;
        // The printer applies the request's dot commands, such as `.mode`, between the right results.
        self.printer.changes = std::mem::take(&mut request.changes);
        let outcome = self.remote.run(self.remote.action(), &request, &mut |part| self.printer.take(part));
        let printed = self.printer.end_result();
        let outcome = outcome?;
        for (effect, rows) in [("changed", outcome.kept), ("changed and rolled back", outcome.undone)] {
            if rows.direct + rows.indirect > 0 {
                eprintln!("rows {effect}: {}", describe(rows));
            }
        }
        outcome.check()?;
        for sql in items.iter().filter_map(Item::sql) {
            if matches!(&sql.kind, Kind::Pragma(pragma) if is_among(&pragma.name, SESSION_PRAGMAS)) {
                // Keep only the latest of equal pragmas. The list is sent again, in order, before each later request.
                self.remote.settings.retain(|earlier| earlier.kind != sql.kind);
                self.remote.settings.push(Sql::own(&sql.text));
            }
        }
        Ok(printed.map_err(print_error)?)
    }
}

fn print_error(error: io::Error) -> String {
    format!("cannot print the rows: {error}")
}
