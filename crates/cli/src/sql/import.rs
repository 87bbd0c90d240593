//! `slimcluster sql --import` and `.import`: load a SQLite file, some of its tables, an SQL script or a CSV file into a
//! replicated database. Each import is one transaction.

use std::fs::File;
use std::io::{Cursor, Read as _};
use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::json;
use slimcluster_script::{Cell, is_among};
use ureq::SendBody;

use super::output::describe;
use super::remote::{Part, Remote};
use super::request::Request;
use super::script::{self, Item};
use super::transactions::normalize;
use super::{csv_file, text_file};
use crate::node::Failure;
use crate::text::{line, number};

/// The first bytes of every SQLite file.
const MAGIC: &[u8] = b"SQLite format 3\0";

/// A file to import.
pub struct Source {
    pub path: PathBuf,
    pub content: Content,
    /// The cells of CSV fill the columns of the table in their order, whatever the first line says.
    pub is_by_position: bool,
}

/// The kind of a file. For an SQLite file, `table` is the first table to import, or `None` for the whole database.
pub enum Content {
    Database { table: Option<String> },
    Csv { table: String, text: String },
    Script(Vec<Item>),
}

#[derive(Args, Default)]
pub struct TableOptions {
    /// For a CSV file: the destination table; the file's name by default. For a SQLite file: a table to import, of
    /// which only the rows with new primary keys are added. Repeat the option to import several tables in one
    /// transaction.
    #[arg(long, value_name = "NAME", requires = "import")]
    table: Vec<String>,
    /// Imports the SQLite file's table that --table selects into a new table with this name.
    #[arg(long, value_name = "NAME", requires = "table")]
    into: Option<String>,
    /// Fires no triggers for rows imported from a SQLite file. Use it if the triggers have already had their effects.
    #[arg(long, requires = "table")]
    no_triggers: bool,
}

impl TableOptions {
    pub fn first(&self) -> Option<&str> {
        self.table.first().map(String::as_str)
    }

    /// Whether the options make sense only for a SQLite file.
    fn needs_sqlite_file(&self) -> bool {
        self.table.len() > 1 || self.no_triggers
    }
}

impl Source {
    /// Reads the file, and detects its kind. A text file is CSV if `table` is given, or if it has an ending such as
    /// `.csv`. `depth` counts the scripts that have led to this file.
    pub fn open(path: &Path, table: Option<&str>, depth: usize) -> Result<Source, String> {
        let content = read(path, table, depth).map_err(|reason| format!("{}: {reason}", path.display()))?;
        Ok(Source { path: path.to_owned(), content, is_by_position: false })
    }

    pub fn is_csv(&self) -> bool {
        matches!(self.content, Content::Csv { .. })
    }

    /// Prints the result.
    pub fn import(&self, remote: &mut Remote, tables: &TableOptions) -> Result<(), Failure> {
        if !remote.may_write {
            return Err("this shell only reads: start it with --write".to_owned().into());
        }
        crate::print((self.send(remote, tables).map_err(|failure| self.named(failure))? + "\n").as_bytes());
        Ok(())
    }

    /// Puts the path of the file before the reason.
    pub fn named(&self, failure: Failure) -> Failure {
        Failure { reason: format!("{}: {}", self.path.display(), failure.reason), ..failure }
    }

    fn send(&self, remote: &mut Remote, tables: &TableOptions) -> Result<String, Failure> {
        let file = || File::open(&self.path).map_err(|error| error.to_string());
        let mut request = Request::default();
        match &self.content {
            Content::Database { table: Some(_) } => return import_tables(remote, file()?, tables),
            _ if tables.needs_sqlite_file() => {
                return Err("a second --table and --no-triggers need a SQLite file".to_owned().into());
            }
            _ if tables.into.is_some() => {
                return Err("--into works only with --table and a SQLite file".to_owned().into());
            }
            Content::Database { table: None } => {
                let hint =
                    |it: Failure| Failure { reason: it.reason + ". To import one table instead, add --table", ..it };
                remote.upload("fill", file()?)?.check().map_err(hint)?;
                return Ok("the database has the content of the file".to_owned());
            }
            Content::Csv { .. } => csv_file::add(&mut request, remote, self, &[])?,
            Content::Script(items) => request = Request::of(remote, items)?,
        }
        request.is_atomic = true;
        let committed_rows = remote.run("import", &request, &mut |_| Ok(()))?.check()?.kept;
        Ok(format!("rows imported: {}", describe(committed_rows)))
    }
}

/// Opens a SQLite file that has all data of its database.
pub fn open_database_file(path: &Path) -> Result<File, String> {
    let open = || {
        let mut start = Vec::new();
        File::open(path)?.take(MAGIC.len() as u64).read_to_end(&mut start)?;
        Ok((start == MAGIC, path.canonicalize()?, File::open(path)?))
    };
    let checked = match open().map_err(|error: std::io::Error| error.to_string()) {
        Ok((true, real, file)) => check_no_journal(&real).map(|()| file),
        Ok(_) => Err("this is no SQLite database: write one with `slimcluster extract`".to_owned()),
        Err(reason) => Err(reason),
    };
    checked.map_err(|reason| format!("{}: {reason}", path.display()))
}

fn read(path: &Path, table: Option<&str>, depth: usize) -> Result<Content, String> {
    let read_error = |error: std::io::Error| error.to_string();
    let mut file = File::open(path).map_err(read_error)?;
    let mut bytes = Vec::new();
    file.by_ref().take(MAGIC.len() as u64).read_to_end(&mut bytes).map_err(read_error)?;
    if bytes == MAGIC {
        check_no_journal(&path.canonicalize().map_err(read_error)?)?;
        return Ok(Content::Database { table: table.map(str::to_owned) });
    }
    let text = text_file::read_rest(bytes, file)?;
    let is_csv = path.extension().is_some_and(|it| is_among(&it.to_string_lossy(), "csv tsv psv"));
    let table_of_file = if is_csv { path.file_stem().and_then(|stem| stem.to_str()) } else { None };
    if let Some(table) = table.or(table_of_file) {
        return Ok(Content::Csv { table: table.to_owned(), text });
    }
    let mut items = script::parse(&text, None, depth)?;
    // An import prints no results, so dot commands such as `.mode` and `.tables` are dropped.
    items.retain(|item| matches!(item, Item::Sql(_) | Item::Import(_)));
    if items.iter().any(Item::needs_own_request) {
        return Err("within an import, .import takes only CSV: use .read for a script".to_owned());
    }
    if items.is_empty() {
        return Err("it has no statement: check that the file is whole".to_owned());
    }
    // Check the script's transactions. `true` marks an import, which may have a stray `BEGIN` or `COMMIT`.
    normalize(items, true).map(Content::Script)
}

/// Imports single tables of a SQLite file. It uploads the file, and the node reads it.
fn import_tables(remote: &Remote, file: File, tables: &TableOptions) -> Result<String, Failure> {
    let shell = json!({ "hold_writers": remote.holds_writers, "no_triggers": tables.no_triggers });
    // The body of the action `table` is one line of JSON with the options, followed by the SQLite file.
    let head = Cursor::new(line(&json!({ "table": tables.table, "into": tables.into, "shell": shell })));
    let mut note = String::new();
    let added = remote.send("table", SendBody::from_owned_reader(head.chain(file)), &mut |part| {
        // The node's only result is the number of rows that exist already, with other values.
        if let Part::Row(row) = part
            && let [Cell::Integer(count @ 1..)] = row[..]
        {
            note = format!(
                "\nrows left alone, because their keys now have other values: {}. To compare them, add --into NEW_TABLE. \
                 If a trigger has just written them, delete them, and import with --no-triggers",
                number(count.unsigned_abs())
            );
        }
        Ok(())
    })?;
    Ok(format!("rows imported: {}{note}", describe(added.check()?.kept)))
}

/// Refuses a SQLite file with a WAL or journal beside it. Only the main file is uploaded, so their data would be lost.
fn check_no_journal(path: &Path) -> Result<(), String> {
    let has_content = |suffix: &&str| {
        let mut companion = path.as_os_str().to_owned();
        companion.push(suffix);
        std::fs::metadata(companion).is_ok_and(|file| file.len() > 0)
    };
    let remedy = "write a whole copy with `sqlite3 FILE \"VACUUM INTO 'copy.db'\"`, and import that";
    let companion = ["-wal", "-journal"].into_iter().find(has_content);
    companion.map_or(Ok(()), |suffix| Err(format!("its {suffix} file has a part of the data: {remedy}")))
}
