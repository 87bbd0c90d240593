//! The entry point of `slimcluster sql`: its options, and its input. Statements come from an argument, from standard
//! input, or from an interactive prompt with line editing and a history.

use std::io::{self, IsTerminal as _, Read as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use clap::Args;
use rustyline::error::ReadlineError;
use rustyline::{Behavior, Config, DefaultEditor};
use signal_hook::consts::SIGINT;
use signal_hook::flag;
use slimcluster_script::{decode, is_complete};

use super::import::{Source, TableOptions};
use super::output::Format;
use super::remote::Remote;
use super::shell::Shell;
use crate::node::{Failure, Node};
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
    sql: Option<String>,
    /// Allows statements that change the database.
    #[arg(long)]
    write: bool,
    /// Allows a long write to block the application's writes for up to an hour. The application's writes fail during
    /// that time.
    #[arg(long, requires = "write")]
    hold_writers: bool,
    /// The output format of query results.
    #[arg(long, default_value = "table", ignore_case = true)]
    format: Format,
    /// Imports a file: loads a SQLite file into an empty database, runs a SQL script, or inserts the rows of a CSV
    /// file.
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
        shell.run_script(&options.sql.map_or_else(standard_input, Ok)?)
    };
    result.and(shell.finish())
}

fn standard_input() -> Result<String, String> {
    let mut bytes = Vec::new();
    io::stdin().read_to_end(&mut bytes).map_err(|error| format!("cannot read standard input: {error}"))?;
    // This accepts UTF-8, and UTF-16 with a byte order mark.
    decode(bytes)
}

fn run_interactive(shell: &mut Shell) -> Result<(), ReadlineError> {
    let is_interrupted = Arc::clone(&shell.remote.is_interrupted);
    // The first Ctrl-C ends a statement. The second one ends a shell whose node is silent.
    flag::register_conditional_default(SIGINT, Arc::clone(&is_interrupted))?;
    flag::register(SIGINT, Arc::clone(&is_interrupted))?;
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
