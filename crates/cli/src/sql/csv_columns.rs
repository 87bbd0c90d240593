//! Finds the columns of the table that a CSV file goes into, and matches the file's header to them.
//!
//! An *item* is one statement or dot command of the user's script. A *trial* is a request that is rolled back.

use serde_json::json;
use slimcluster_script::{Cell, begins_with, is_among, words};

use super::csv_cells::ColumnType;
use super::csv_numbers::Numbers;
use super::csv_rows::{Dialect, Field, SEPARATORS, filled_length, rows_of};
use super::import::Content;
use super::remote::{Remote, add_step};
use super::request::Request;
use super::script::{Item, Sql};
use crate::node::Failure;

/// The limit of SQLite.
const COLUMNS_MAX: usize = 2_000;
/// A header is searched among this many lines.
const TITLE_LINES_MAX: usize = 20;
/// Lists the columns of a table: name, declared type, and whether the column is generated or `NOT NULL`.
const COLUMNS_QUERY: &str = "SELECT name, type, iif(hidden, 'generated', iif(\"notnull\", 'required', '')) \
                       FROM pragma_table_xinfo(?) WHERE hidden <> 1";

#[derive(Clone)]
pub struct Column {
    pub name: String,
    pub kind: ColumnType,
    pub role: Role,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Plain,
    /// A `NOT NULL` text column, in which an empty cell becomes an empty text.
    RequiredText,
    /// SQLite takes any text there, but computes and sorts only with dates such as `2024-01-31`.
    Date,
    /// PostgreSQL exports such a column as `\x00ff`.
    Binary,
    Generated,
    /// pandas and R number their rows, in a first column without a name.
    RowNumber,
}

impl Column {
    pub fn is_stored(&self) -> bool {
        matches!(self.role, Role::Plain | Role::RequiredText | Role::Date | Role::Binary)
    }
}

/// The columns of the table, or none if it does not exist. If the script itself defines the table, that runs as a trial
/// first.
pub fn columns_of_table(
    remote: &mut Remote,
    table: &str,
    script: &Request,
    before: &[Item],
) -> Result<Vec<Column>, Failure> {
    let ask = |remote: &mut Remote, steps: Option<Vec<u8>>| {
        let is_trial = steps.is_some();
        let mut request =
            Request { steps: steps.unwrap_or_default(), is_atomic: is_trial, is_trial, ..Request::default() };
        add_step(&mut request.steps, &json!({ "sql": COLUMNS_QUERY, "params": [table] }));
        remote.texts(&request)
    };
    let defines =
        |sql: &Sql| begins_with(&sql.text, &["create alter drop"]) && words(&sql.text).any(|word| names(word, table));
    let rows = match before.iter().rposition(|item| item.sql().is_some_and(defines)) {
        None => ask(remote, None)?,
        // The whole script would repeat all earlier imports, so the table's own statements get the first chance.
        Some(last) => match own_definition(table, &before[..=last]).map(|steps| ask(remote, Some(steps))) {
            Some(Ok(rows)) => rows,
            _ => ask(remote, Some(script.steps[..script.item_ends[last]].to_vec()))?,
        },
    };
    let rows = rows.into_iter().flat_map(<[String; 3]>::try_from);
    let columns = rows.map(|[name, declared, role]| {
        let kind = ColumnType::of(&declared);
        let role = match role.as_str() {
            "generated" => Role::Generated,
            "required" if kind == ColumnType::Text || declared.is_empty() => Role::RequiredText,
            _ if ["DATE", "TIMESTAMP"].iter().any(|word| declared.to_uppercase().contains(word)) => Role::Date,
            _ if is_among(&declared, "blob bytea") => Role::Binary,
            _ => Role::Plain,
        };
        Column { name, kind, role }
    });
    Ok(columns.collect())
}

/// The steps that drop and create `table`, if no other item can decide its columns.
fn own_definition(table: &str, items: &[Item]) -> Option<Vec<u8>> {
    let mut own = Request::default();
    for item in items {
        match item {
            Item::Import(source)
                if let Content::Csv { table: into, .. } = &source.content
                    && names(into, table) =>
            {
                return None;
            }
            Item::Sql(sql) if begins_with(&sql.text, &["rollback"]) => return None,
            Item::Sql(sql) if begins_with(&sql.text, &["create alter drop"]) => {
                let head: Vec<_> = words(&sql.text)
                    .filter(|word| !is_among(word, "if not exists temp temporary unique ;"))
                    .take(4)
                    .collect();
                match head[..] {
                    [verb, kind, name, ref rest @ ..]
                        if is_among(verb, "create drop") && is_among(kind, "table") && matches!(rest, [] | ["("]) =>
                    {
                        if names(name, table) {
                            own.add(sql);
                        }
                    }
                    [_, kind, ..] if is_among(kind, "index trigger") => {}
                    _ if words(&sql.text).any(|word| names(word, table)) => return None,
                    _ => {}
                }
            }
            _ => {}
        }
    }
    Some(own.steps)
}

fn names(word: &str, table: &str) -> bool {
    word.trim_matches(['"', '\'', '`', '[', ']']).eq_ignore_ascii_case(table)
}

/// The bytes of a title: the lines above the first one that names only columns of the table. It is 0 without such a
/// line. A single name would prove too little, unless it is the table's only column.
pub fn title_bytes(text: &str, table_columns: &[Column]) -> usize {
    let is_column =
        |field: &Field<'_>| table_columns.iter().any(|it| it.name.trim().eq_ignore_ascii_case(field.text.trim()));
    let mut start = 0;
    for line in text.split_inclusive(['\n', '\r']).filter(|_| !table_columns.is_empty()).take(2 * TITLE_LINES_MAX) {
        for separator in SEPARATORS {
            let Some(Ok((_, cells))) = rows_of(line, Dialect::plain(separator)).next() else { continue };
            let cells = &cells[..filled_length(&cells, true).min(COLUMNS_MAX)];
            let named = cells.iter().filter(|cell| is_column(cell)).count();
            if named == cells.len() && named >= table_columns.len().min(2) {
                return start;
            }
            // This line is a header with a wrong name, and the lines below it are data.
            if named > 1 || named == 1 && cells.len() == 1 {
                return 0;
            }
        }
        start += line.len();
    }
    0
}

pub fn by_name(head: &[Field<'_>], table_columns: &[Column]) -> Result<Vec<Column>, String> {
    // `true`: an empty name at the end of the header does not count, even if it has quotes.
    let count = filled_length(head, true).max(1);
    if count > COLUMNS_MAX {
        return Err(format!(
            "the header names {count} columns, and a table has at most {COLUMNS_MAX}: check its line ends"
        ));
    }
    let mut columns: Vec<Column> = Vec::new();
    for (at, field) in head.iter().take(count).enumerate() {
        // Read the name like a text cell, which removes the apostrophe that the shell's own output may have added.
        let name = if let Ok(Cell::Text(name)) = ColumnType::Text.read(field, false, &mut Numbers::default()) {
            name
        } else {
            field.text.to_string()
        };
        let name = name.trim().to_owned();
        let is_meant = |other: &&Column| other.name.trim().eq_ignore_ascii_case(&name);
        // Only a first column of row numbers may have no name.
        let lacks_name = name.is_empty() && (at > 0 || count == 1);
        if lacks_name || columns.iter().any(|it| is_meant(&it)) {
            return Err(format!("column {} needs a name of its own in the first line", at + 1));
        }
        let role = if name.is_empty() { Role::RowNumber } else { Role::Plain };
        let found = table_columns.iter().find(is_meant).cloned();
        // A title hides the separator of the file, so its rows may seem to have one cell, too.
        let is_rowid = ["rowid", "oid", "_rowid_"].iter().any(|it| it.eq_ignore_ascii_case(&name));
        if count == 1 && found.is_none() && !table_columns.is_empty() && !is_rowid {
            return Err(format!("the table has no column named {name:?}{}", title_hint(head)));
        }
        columns.push(found.unwrap_or(Column { name, kind: ColumnType::Text, role }));
    }
    Ok(columns)
}

pub fn by_position(head: &[Field<'_>], table_columns: &[Column]) -> Result<Vec<Column>, String> {
    let columns: Vec<_> = table_columns.iter().filter(|it| it.is_stored()).cloned().collect();
    let misfit = format!("--skip 1 needs a table with {} columns: leave it out to match them by name", head.len());
    if columns.len() == head.len() { Ok(columns) } else { Err(misfit + title_hint(head)) }
}

/// The likely cause of a refusal, if the first line has one cell. Reports and spreadsheets often begin with a title.
pub fn title_hint(head: &[Field<'_>]) -> &'static str {
    match filled_length(head, true) {
        1 => ". The first line is probably a title above the header: if so, delete it",
        _ => "",
    }
}
