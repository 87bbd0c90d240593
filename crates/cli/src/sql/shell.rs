//! Runs the lines of the user: statements, and commands that begin with a dot.

use std::io::{self, BufWriter, IsTerminal as _};

use clap::ValueEnum as _;
use serde_json::json;
use slimcluster::settings;

use super::import::import;
use super::output::{Format, Printer};
use super::remote::{Remote, add_step};
use super::statements::{Kind, Splitter, Statement};
use crate::node::Failure;
use crate::text::{number, printable};

const HELP: &str = "\
.tables [PATTERN]      lists the tables and views
.schema [PATTERN]      shows how they were created
.indexes [PATTERN]     lists their indexes
.mode table|csv|json   sets the form of results
.import FILE [TABLE]   imports a SQLite file or one of its tables, a script, or CSV
.quit
A statement ends with a semicolon. Those after BEGIN run together, at COMMIT or ROLLBACK.";
/// The tables of SQLite and of the library show only for a pattern.
const MATCHING: &str = "FROM sqlite_master WHERE sql NOT NULL AND CASE ?1 WHEN '' \
                        THEN tbl_name NOT GLOB 'sqlite_*' AND tbl_name NOT GLOB '_slimcluster*' \
                        ELSE tbl_name LIKE ?1 OR name LIKE ?1 END";

pub struct Shell {
    pub remote: Remote,
    pub has_quit: bool,
    format: Format,
    is_interactive: bool,
    splitter: Splitter,
    lines: u64,
    /// The request with the statements since `BEGIN`.
    transaction: Option<Vec<u8>>,
}

impl Shell {
    pub fn new(remote: Remote, format: Format, is_interactive: bool) -> Self {
        let splitter = Splitter::default();
        Shell { remote, has_quit: false, format, is_interactive, splitter, lines: 0, transaction: None }
    }

    pub fn prompt(&self) -> String {
        let mark = if self.transaction.is_some() { "*" } else { "" };
        if self.is_between_statements() { format!("{}{mark}> ", self.remote.database) } else { "...> ".to_owned() }
    }

    pub fn is_between_statements(&self) -> bool {
        self.splitter.is_idle()
    }

    /// Runs whole lines, up to the first error.
    pub fn take(&mut self, text: &str) -> Result<(), Failure> {
        for line in text.split_inclusive('\n') {
            self.lines += 1;
            match line.trim().strip_prefix('.').filter(|_| self.is_between_statements()) {
                _ if self.has_quit => break,
                Some(command) => self.command(command)?,
                None => self.splitter.push(self.lines, line).into_iter().try_for_each(|it| self.statement(&it))?,
            }
        }
        Ok(())
    }

    /// Forgets an unfinished statement. A transaction stays open, so that the next statements do not run alone.
    pub fn forget_statement(&mut self) {
        self.splitter.finish();
    }

    pub fn finish(mut self) -> Result<(), Failure> {
        self.splitter.finish().map_or(Ok(()), |last| self.statement(&last))?;
        self.transaction.map_or(Ok(()), |_| Err("the transaction has no COMMIT, so it has not run".to_owned().into()))
    }

    fn statement(&mut self, statement: &Statement) -> Result<(), Failure> {
        let kind = statement.kind();
        let begins = self.transaction.is_none() && matches!(kind, Kind::Begin | Kind::Savepoint);
        let is_in_transaction = self.transaction.is_some() || begins;
        if is_in_transaction {
            statement.check_for_transaction()?;
        }
        let mut body = self.transaction.take().unwrap_or_else(|| self.remote.settings.clone());
        if begins && kind == Kind::Savepoint {
            add_step(&mut body, &json!({ "sql": "BEGIN" }));
        }
        add_step(&mut body, &json!({ "sql": statement.sql, "line": (!self.is_interactive).then_some(statement.line) }));
        if is_in_transaction && !matches!(kind, Kind::Commit | Kind::Rollback) {
            if begins && self.is_interactive {
                eprintln!("The next statements run together, at COMMIT or ROLLBACK.");
            }
            self.transaction = Some(body);
            return Ok(());
        }
        let mut printer = Printer::new(BufWriter::new(io::stdout().lock()), self.format, io::stdout().is_terminal());
        let changes = self.remote.send(self.remote.action(), &body[..], &mut |part| printer.take(part));
        let printed = printer.end_result();
        match (changes?, kind) {
            (_, Kind::Setting) => self.remote.settings = body,
            (0, _) => {}
            (changes, Kind::Rollback) => eprintln!("rows changed and rolled back: {}", number(changes)),
            (changes, _) => eprintln!("rows changed: {}", number(changes)),
        }
        Ok(printed.map_err(|error| format!("cannot print the rows: {error}"))?)
    }

    fn command(&mut self, line: &str) -> Result<(), Failure> {
        let words = words_of(line.trim_end_matches(';'));
        let listed = |what: &str, rest: &str| {
            self.remote.texts(&format!("SELECT {what} {MATCHING} {rest}"), words.get(1).unwrap_or(&""))
        };
        let texts = match words[..] {
            ["help"] => vec![HELP.to_owned()],
            ["tables"] | ["tables", _] => listed("name", "AND type IN ('table', 'view') ORDER BY name")?,
            ["indexes"] | ["indexes", _] => listed("name", "AND type = 'index' ORDER BY name")?,
            ["schema"] | ["schema", _] => listed("sql || ';'", "ORDER BY rowid")?,
            ["import", ..] if self.transaction.is_some() => {
                return Err("an import is a transaction of its own: first give COMMIT or ROLLBACK".to_owned().into());
            }
            ["import", file] | ["import", file, _] => {
                vec![import(&self.remote, &settings::path(file)?, words.get(2).copied(), None)?]
            }
            ["import", ..] => return Err("give .import FILE [TABLE], without options".to_owned().into()),
            ["mode", name] => {
                self.format = Format::from_str(name, true)
                    .map_err(|_| format!("{name:?} is no mode: give table, csv or json"))?;
                Vec::new()
            }
            ["quit" | "exit" | "q"] => {
                self.has_quit = true;
                Vec::new()
            }
            _ => return Err(format!("{:?} is no command: .help lists them", format!(".{line}")).into()),
        };
        let safe = |line: &str| line.split('\t').map(printable).collect::<Vec<_>>().join("\t") + "\n";
        crate::print(texts.iter().flat_map(|text| text.lines()).map(safe).collect::<String>().as_bytes());
        Ok(())
    }
}

/// Quotes keep a word with spaces together.
fn words_of(mut line: &str) -> Vec<&str> {
    let mut words = Vec::new();
    while let Some(first) = line.chars().next() {
        let quoted = line.strip_prefix(['"', '\'']).and_then(|rest| rest.split_once(first));
        let (word, rest) = quoted.or_else(|| line.split_once(char::is_whitespace)).unwrap_or((line, ""));
        words.push(word);
        line = rest.trim_start();
    }
    words
}
