//! The entry point of `slimcluster sql`: its options, and its input. Statements come from an argument, from standard
//! input, or from an interactive prompt with line editing and a history.

use std::io::{self, IsTerminal as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use clap::Args;
use rustyline::error::ReadlineError;
use rustyline::{Behavior, Config, DefaultEditor};
use slimcluster_script::is_complete;

use super::import::{Source, TableOptions};
use super::output::Format;
use super::remote::Remote;
use super::shell::Shell;
use super::text_file;
use crate::node::{Failure, Node};
use crate::os::signals;
use crate::values;

/// In the home directory.
const HISTORY_FILE: &str = ".slimcluster_sql_history";
const HISTORY_MAX: usize = 1_000;

#[derive(Args)]
pub struct Options {
    /// The name of the database. Optional if the node has only one database and no SQL argument follows.
    database: Option<String>,
    /// The SQL statements to run, or a dot command such as .schema. Without this argument, the shell reads standard
    /// input.
    ///
    /// A script differs from one in sqlite3 in three ways. A multi-line string literal keeps the carriage returns of
    /// CRLF line endings, .import follows the CSV rules of --import, and .dump omits the statistics that ANALYZE has
    /// collected.
    ///
    /// The node keeps one SQLite connection open for an interactive session, so temporary tables survive between
    /// statements. Behind a load balancer, the shell resends each request until it reaches that node. The node closes
    /// the connection when it restarts, after 12 idle hours, or when 32 newer sessions are open. Your next statement
    /// then reports the lost connection, and does not run. The command history is in ~/.slimcluster_sql_history.
    sql: Option<String>,
    /// Allows statements that change the database.
    ///
    /// A write reports how many rows it changed, including changes by triggers and foreign key actions. SQLite does not
    /// count rows that REPLACE deletes, or that CREATE and DROP statements add or remove.
    #[arg(long)]
    write: bool,
    /// Allows a long write to block the application's writes for up to an hour. The application's writes fail during
    /// that time.
    ///
    /// Without this option, a write fails if it blocks other writers for longer than the application's hold_max
    /// setting. An import of several megabytes fails early rather than near its end. During the first seconds, the node
    /// estimates the total duration, and aborts the import if other writers are waiting and the estimate exceeds
    /// hold_max. Once the import has passed that check, hold_max limits each of its statements, but not its total
    /// duration.
    #[arg(long, requires = "write")]
    hold_writers: bool,
    /// The output format of query results.
    ///
    /// The help of --import describes how CSV represents values. In JSON, a blob looks like {"hex":"00ff"}.
    #[arg(long, default_value = "table", ignore_case = true)]
    format: Format,
    /// Imports a file: loads a SQLite file into an empty database, runs a SQL script, or inserts the rows of a CSV
    /// file.
    ///
    /// Text files must be UTF-8, or UTF-16 with a byte order mark, and have at most 4 GiB.
    ///
    /// Two kinds of dump cannot be imported, so import the original SQLite file instead: a dump with full-text search
    /// (FTS) tables from Python 3.10 or older, and a dump that calls unistr() if your service's SQLite is older than
    /// 3.50.
    ///
    /// A CSV file must begin with a header that contains the column names. A title above it is skipped if the table
    /// exists. A new table gets only TEXT columns, so create it first if it has numbers. The import detects the
    /// separator from the header: comma, semicolon, tab or |. If a space follows every separator, that space is left
    /// out. It skips empty rows and generated columns. It also skips the unnamed index column that pandas writes, if
    /// its row numbers have no gaps. The following rules for values also apply to --format csv.
    ///
    /// NULL is an empty cell, or \N without quotes. A row with only NULLs begins with \N, so that the import does not
    /// skip it as empty. In a NOT NULL text column, an empty cell is imported as an empty string. The word NULL without
    /// quotes is NULL in a column of numbers or dates, or if the header is quoted. In a text column that may be NULL,
    /// it is otherwise refused as ambiguous. A tab-separated file with a \N has the backslash escapes of PostgreSQL,
    /// unless it has other backslashes or the quotes of CSV.
    ///
    /// Numbers look like -1234.5. A numeric column also accepts other spellings, such as "12,50", "1,234.5" or
    /// "(7.25)". NA, N/A and NaN are NULL there. A number with a unit is refused. "1,234" is refused as ambiguous, and
    /// so is "1.234" in a file with semicolons or decimal commas.
    ///
    /// The booleans TRUE and FALSE are imported into a numeric column as 1 and 0. A BOOLEAN column also accepts t, f,
    /// yes and no.
    ///
    /// Dates look like 2024-01-31. Other formats, such as 31/01/2024, are imported as text with a warning, because
    /// SQLite's date functions cannot read them.
    ///
    /// Blobs look like x'00ff'. A BLOB column also accepts \x00ff.
    ///
    /// Text is quoted if it could be read as another type. The export puts an apostrophe before text in a numeric
    /// column, and before text that a spreadsheet would run as a formula. The import removes such an apostrophe,
    /// whichever program wrote the file: '+49 becomes +49.
    #[arg(long, value_name = "FILE", value_parser = values::path(), conflicts_with = "sql")]
    import: Option<PathBuf>,
    #[command(flatten)]
    tables: TableOptions,
    #[command(flatten)]
    node: Node,
}

pub fn run(options: Options) -> Result<(), Failure> {
    let mut remote = Remote::open(options.node, options.database, options.write, options.hold_writers)?;
    if let Some(file) = &options.import {
        // The depth is 0, because no script has led to this file.
        return Source::open(file, options.tables.first(), 0)?.import(&mut remote, &options.tables);
    }
    let mut shell = Shell::new(remote, options.format);
    let result = if options.sql.is_none() && io::stdin().is_terminal() {
        // The node keeps its SQLite connection between the requests, so that temporary tables survive.
        shell.remote.keeps_connection = true;
        run_interactive(&mut shell).map_err(|error| format!("the terminal does not work: {error}").into())
    } else {
        shell.run_script(&options.sql.map_or_else(text_file::read_standard_input, Ok)?)
    };
    result.and(shell.finish())
}

fn run_interactive(shell: &mut Shell) -> Result<(), ReadlineError> {
    let is_interrupted = Arc::clone(&shell.remote.is_interrupted);
    // The first Ctrl-C ends a statement. The second one ends a shell whose node is silent.
    signals::flag_first_interrupt(&is_interrupted)?;
    let config = Config::builder().max_history_size(HISTORY_MAX)?.history_ignore_space(true);
    // The prompt must stay out of a file with the results.
    let behavior = if io::stdout().is_terminal() { Behavior::Stdio } else { Behavior::PreferTerm };
    let mut editor = DefaultEditor::with_config(config.behavior(behavior).build())?;
    let history = std::env::home_dir().unwrap_or_default().join(HISTORY_FILE);
    // The shell also works without a home directory.
    let _ = editor.load_history(&history);
    let access = if shell.remote.may_write { "may write" } else { "only reads" };
    eprintln!("This shell {access}. .help lists its commands.");
    let mut entry = String::new();
    while !shell.has_quit {
        let prompt = if entry.is_empty() { shell.prompt() } else { "...> ".to_owned() };
        entry += &match editor.readline(&prompt) {
            Ok(line) => line + "\n",
            Err(ReadlineError::Interrupted) => {
                entry.clear();
                continue;
            }
            Err(ReadlineError::Eof) => break,
            Err(error) => return Err(error),
        };
        // Collect lines until the statement is complete, as with a final semicolon.
        if is_complete(&entry) {
            is_interrupted.store(false, Ordering::Relaxed);
            if let Err(failure) = shell.run_typed(&entry) {
                eprintln!("{}", failure.reason);
            }
            editor.add_history_entry(std::mem::take(&mut entry).trim_end())?;
            let _ = editor.append_history(&history);
        }
    }
    Ok(())
}
