//! Parses the input of the SQL shell into *items*: statements, and dot commands as in `sqlite3`. It also reads the
//! files that `.read` and `.import` name. Nothing runs yet, so a wrong dot command is found before any write.

use std::rc::Rc;

use clap::ValueEnum as _;
use slimcluster::settings;
use slimcluster_script::{Kind, is_among, split};

use super::import::Source;
use super::output::{DisplayCommand, Format};
use super::text_file;

const HELP: &str = "\
.tables [PATTERN]          lists the tables and views
.schema [PATTERN]          shows how they were created
.indexes [PATTERN]         lists their indexes
.dump [PATTERN]            prints them with their rows, as SQL
.read FILE                 runs a script
.import FILE [TABLE]       imports a SQLite file or one of its tables, a script, or CSV
.mode table|line|csv|json  sets the form of results; line is for wide rows
.headers on|off            shows the names of columns
.timer on|off              shows the time of each request
.print TEXT
.quit, or exit
A statement ends with a semicolon. Those after BEGIN run together, at COMMIT or ROLLBACK.";
/// The output modes of `sqlite3` that this shell shows as `table`.
const TABLE_MODES: &str = "box column columns markdown qbox";
/// Limits the nesting of `.read`, because a script may read itself.
const DEPTH_MAX: usize = 16;

pub enum Item {
    Sql(Sql),
    /// `.tables`, `.indexes` or `.schema`: prints the SQL expression `what` for each schema object that matches
    /// `pattern` and `clause`.
    List {
        what: &'static str,
        pattern: String,
        clause: &'static str,
    },
    Display(DisplayCommand),
    Import(Source),
    Dump(String),
    Quit,
}

/// One statement, with its place in the input for error messages.
#[derive(Clone)]
pub struct Sql {
    pub text: String,
    pub kind: Kind,
    pub line: Option<u64>,
    pub file: Option<Rc<str>>,
}

impl Sql {
    /// A statement without a file and line, such as one that the shell adds itself.
    pub fn own(text: &str) -> Sql {
        Sql { text: text.to_owned(), kind: Kind::of(text), line: None, file: None }
    }

    /// An error text that begins with the file and line of this statement.
    pub fn refuse(&self, reason: &str) -> String {
        let file = self.file.as_ref().map(|file| format!("{file}: ")).unwrap_or_default();
        format!("{file}{}{reason}", self.line.map(|line| format!("line {line}: ")).unwrap_or_default())
    }
}

impl Item {
    pub fn sql(&self) -> Option<&Sql> {
        if let Item::Sql(sql) = self { Some(sql) } else { None }
    }

    /// Whether the item cannot share one request to the node with the statements around it.
    pub fn needs_own_request(&self) -> bool {
        matches!(self, Item::Dump(_) | Item::Quit) || matches!(self, Item::Import(source) if !source.is_csv())
    }
}

/// `depth` counts the files that have led to this text.
pub fn parse(text: &str, file: Option<Rc<str>>, depth: usize) -> Result<Vec<Item>, String> {
    if depth > DEPTH_MAX {
        return Err(format!("more than {DEPTH_MAX} scripts read each other: check for a .read that loops"));
    }
    // Only a line feed ends an SQL comment, so in a file without any, a comment would hide all later statements.
    if !text.contains('\n') && text.trim_end().contains('\r') {
        return Err("its lines end with CR alone: save it with the line ends of Unix or Windows".to_owned());
    }
    let mut items = Vec::new();
    for statement in split(text) {
        items.extend(items_of(
            Sql { line: Some(statement.line), file: file.clone(), ..Sql::own(statement.sql) },
            depth,
        )?);
        if let Some(Item::Quit) = items.last() {
            // As in `sqlite3`, `.quit` ends only the file that has it.
            if depth > 0 && statement.sql.starts_with(".q") {
                items.pop();
            }
            break;
        }
    }
    Ok(items)
}

pub fn items_of(sql: Sql, depth: usize) -> Result<Vec<Item>, String> {
    match sql.kind {
        Kind::Quit => Ok(vec![Item::Quit]),
        // Both are dot commands. `Display` are those without an effect on any file, so unsupported ones only get a
        // warning.
        Kind::Display | Kind::Command => dot_command(&sql, depth).map_err(|reason| sql.refuse(&reason)),
        _ => Ok(vec![Item::Sql(sql)]),
    }
}

fn dot_command(sql: &Sql, depth: usize) -> Result<Vec<Item>, String> {
    let Some(line) = sql.text.strip_prefix('.') else { return Ok(Vec::new()) };
    let words = words_of(line.trim_end_matches(';'));
    let pattern = words.get(1).copied().unwrap_or_default().to_owned();
    let item = match words[..] {
        ["help", ..] => Item::Display(DisplayCommand::Print(HELP.to_owned())),
        ["print", ref rest @ ..] => Item::Display(DisplayCommand::Print(rest.join(" "))),
        ["import", ref rest @ ..] => Item::Import(import(rest, depth)?),
        [name, ..]
            if is_among(name, "tables indexes indices schema dump")
                && (pattern.starts_with('-') || words.len() > 2) =>
        {
            return Err(format!("give .{name} [PATTERN], without options"));
        }
        ["tables", ..] => Item::List { what: "name", pattern, clause: "AND type IN ('table', 'view') ORDER BY name" },
        ["indexes" | "indices", ..] => Item::List { what: "name", pattern, clause: "AND type = 'index' ORDER BY name" },
        ["schema", ..] => Item::List { what: "sql || ';'", pattern, clause: "ORDER BY rowid" },
        ["dump", ..] => Item::Dump(pattern),
        ["read", file] => return parse(&text_file::read_path(&settings::path(file)?)?, Some(file.into()), depth + 1),
        ["read", ..] => return Err("give .read FILE".to_owned()),
        ["mode", name, ..] if is_among(name, TABLE_MODES) => Item::Display(DisplayCommand::Format(Format::Table)),
        ["mode", name] if !is_among(name, "list tabs") => {
            let unknown = |_| format!("{name:?} is no mode: give table, line, csv or json");
            // `true` makes the comparison ignore case.
            Item::Display(DisplayCommand::Format(Format::from_str(name, true).map_err(unknown)?))
        }
        ["header" | "headers", ..] => Item::Display(DisplayCommand::Head(is_on(&pattern)?)),
        ["timer", ..] => Item::Display(DisplayCommand::Timer(is_on(&pattern)?)),
        // Ignore these silently: the shell behaves so anyway, or the node has the setting.
        ["bail", "on"] | ["changes", "on"] | ["timeout" | "dbconfig", ..] if sql.kind == Kind::Display => {
            return Ok(Vec::new());
        }
        _ if sql.kind == Kind::Display => {
            Item::Display(DisplayCommand::Warn(format!("{:?} has no effect here", sql.text)))
        }
        _ => return Err(format!("{:?} is no command: .help lists them", sql.text)),
    };
    Ok(vec![item])
}

fn import(words: &[&str], depth: usize) -> Result<Source, String> {
    let mut words: Vec<&str> = words.iter().copied().filter(|word| !is_among(word, "--csv -csv")).collect();
    // With `--skip 1`, the header line is ignored, and the cells fill the columns by position.
    let skip = words.windows(2).position(|pair| matches!(pair, ["--skip" | "-skip", "1"]));
    if let Some(at) = skip {
        words.drain(at..at + 2);
    }
    match words[..] {
        [file] | [file, _] if !words.iter().any(|word| word.starts_with("--")) => {
            let source = Source::open(&settings::path(file)?, words.get(1).copied(), depth + 1)?;
            Ok(Source { is_by_position: skip.is_some(), ..source })
        }
        _ => Err("give .import [--csv] [--skip 1] FILE [TABLE]".to_owned()),
    }
}

fn is_on(word: &str) -> Result<bool, String> {
    let is_on = is_among(word, "on yes true 1");
    if is_on || is_among(word, "off no false 0") { Ok(is_on) } else { Err(format!("give on or off, not {word:?}")) }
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
