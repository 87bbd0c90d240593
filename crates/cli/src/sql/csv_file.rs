//! Imports a CSV file: matches its header to the columns of a table, and turns each row into an `INSERT` step of the
//! request to the node.
//!
//! A *step* is one JSON line of that request, with a statement or its parameters. An *item* is one statement or dot
//! command of the user's script.

use std::collections::BTreeSet;

use serde_json::json;
use slimcluster_script::{begins_with, quoted, words};

use super::csv_cells::{ColumnType, NULL_ROW, is_unreadable_date, needs_quotes};
use super::csv_rows::{Field, SEPARATORS, rows_of, separator_of};
use super::import::{Content, Source};
use super::remote::{Cell, Remote, add_step};
use super::request::Request;
use super::script::{Item, Sql};
use crate::node::Failure;

/// Lists the columns of a table: name, declared type, and whether the column is generated or `NOT NULL`.
const COLUMNS_QUERY: &str = "SELECT name, type, iif(hidden, 'generated', iif(\"notnull\", 'required', '')) \
                       FROM pragma_table_xinfo(?) WHERE hidden <> 1";

#[derive(Clone)]
struct Column {
    name: String,
    kind: ColumnType,
    role: Role,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Plain,
    /// A `NOT NULL` text column, in which an empty cell becomes an empty text.
    RequiredText,
    /// SQLite takes any text there, but computes and sorts only with dates such as `2024-01-31`.
    Date,
    Generated,
    /// pandas and R number their rows, in a first column without a name.
    RowNumber,
}

/// Adds the steps that import `source` to `request`. `before` are the earlier items of the same request.
pub fn add(request: &mut Request, remote: &mut Remote, source: &Source, before: &[Item]) -> Result<(), Failure> {
    let Content::Csv { table, text } = &source.content else { return Ok(()) };
    // A table that does not exist yet has no columns. It is created below, with text columns.
    let table_columns = columns_of_table(remote, table, request, before)?;
    let is_tsv = source.path.extension().is_some_and(|it| it.eq_ignore_ascii_case("tsv"));
    let separator = separator_of(text, is_tsv && !is_misnamed(text, &table_columns))?;
    let mut rows = rows_of(text, separator);
    let (_, head) = rows.next().ok_or("it is empty: its first line must name the columns".to_owned())??;
    // Needless quotes in the header show that the file quotes every field. Quotes then do not mark a text.
    let quotes_all = head.iter().any(|name| name.is_quoted && !needs_quotes(&name.text));
    let columns =
        if source.is_by_position { by_position(&head, &table_columns)? } else { by_name(&head, &table_columns)? };
    let names: Vec<_> = columns.iter().filter(|it| it.is_stored()).map(|it| quoted(&it.name, '"')).collect();
    let table = quoted(table, '"');
    // Only the first row's step carries the SQL. The later steps have only parameters, and reuse it.
    let mut insert =
        Some(format!("INSERT INTO {table} ({}) VALUES ({})", names.join(", "), vec!["?"; names.len()].join(", ")));
    if table_columns.is_empty() {
        request.add(&Sql::own(&format!("CREATE TABLE IF NOT EXISTS {table} ({} TEXT)", names.join(" TEXT, "))));
    }
    // Within a script, the node's errors must say that the line number belongs to this file.
    let file = (!before.is_empty()).then(|| source.path.display().to_string());
    let mut empty_rows = 0;
    // The last value in the column of row numbers, if the file has one.
    let mut counter = None;
    let mut warned = BTreeSet::new();
    for row in rows {
        let (line, mut fields) = row?;
        let filled = filled_length(&fields, quotes_all);
        // With only one column, an empty row may be a real value, so it is kept.
        if filled == 0 && columns.len() > 1 {
            empty_rows += 1;
            continue;
        }
        if fields.len() != head.len() || filled > columns.len() {
            let (found, named) = (fields.len(), columns.len());
            let hint = title_hint(&head);
            return Err(format!("line {line} has {found} cells, but the first line names {named}{hint}").into());
        }
        // The shell's own CSV output marks a row of only `NULL`s in this way.
        if filled == 1 && fields[0].text == NULL_ROW && !fields[0].is_quoted {
            fields[0].text.clear();
        }
        if columns[0].role == Role::RowNumber {
            counter = Some(check_row_number(counter, &fields[0].text, line)?);
        }
        let mut params = Vec::new();
        for (Column { name, kind, role }, field) in columns.iter().zip(&fields).filter(|(it, _)| it.is_stored()) {
            if *role == Role::Date && is_unreadable_date(&field.text) && warned.insert(name) {
                eprintln!(
                    "warning: line {line} has {:?} in the date column {name:?}. SQLite stores that, but does not \
                     read it as this date: write dates like 2024-01-31",
                    field.text
                );
            }
            let refuse = |remedy| format!("line {line} has {:?} in the numeric column {name:?}: {remedy}", field.text);
            params.push(match kind.read(field, quotes_all, separator).map_err(refuse)? {
                Cell::Null if *role == Role::RequiredText => Cell::Text(String::new()),
                cell => cell,
            });
        }
        let mut step = json!({ "params": params, "line": line });
        for (name, value) in [("sql", insert.take()), ("file", file.clone())] {
            value.into_iter().for_each(|value| step[name] = value.into());
        }
        add_step(&mut request.steps, &step);
    }
    if empty_rows > 0 {
        eprintln!("empty rows left out: {empty_rows}");
    }
    if counter.is_some() {
        eprintln!("the first column only numbers the rows, and is left out");
    }
    Ok(())
}

/// Whether a `.tsv` has another separator. Without a tab, it could also have one column, such as `Name, first name`.
fn is_misnamed(text: &str, table_columns: &[Column]) -> bool {
    let head = text.lines().find(|line| !line.is_empty()).unwrap_or_default();
    let names_one_column = match table_columns {
        // Without a table to compare with, a space suggests one name like `Name, first name`.
        [] => head.contains(' '),
        _ => table_columns.iter().any(|column| column.name.eq_ignore_ascii_case(head.trim())),
    };
    !head.contains('\t') && head.contains(SEPARATORS) && !names_one_column
}

impl Column {
    fn is_stored(&self) -> bool {
        matches!(self.role, Role::Plain | Role::RequiredText | Role::Date)
    }
}

/// The columns of the table, or none if it does not exist. If the script itself defines the table, it first runs up to
/// there in a transaction that is rolled back.
fn columns_of_table(
    remote: &mut Remote,
    table: &str,
    script: &Request,
    before: &[Item],
) -> Result<Vec<Column>, Failure> {
    let is_meant = |word: &str| word.trim_matches(['"', '\'', '`', '[', ']']).eq_ignore_ascii_case(table);
    // `begins_with` takes the alternatives for the first word, separated by spaces.
    let defines = |sql: &Sql| begins_with(&sql.text, &["create alter drop"]) && words(&sql.text).any(is_meant);
    // A *trial* request is rolled back.
    let mut request = Request::default();
    if let Some(last) = before.iter().rposition(|item| item.sql().is_some_and(defines)) {
        request = Request {
            steps: script.steps[..script.item_ends[last]].to_vec(),
            is_atomic: true,
            is_trial: true,
            ..request
        };
    }
    add_step(&mut request.steps, &json!({ "sql": COLUMNS_QUERY, "params": [table] }));
    let rows = remote.texts(&request)?.into_iter().flat_map(<[String; 3]>::try_from);
    let columns = rows.map(|[name, declared, role]| {
        let kind = ColumnType::of(&declared);
        let role = match role.as_str() {
            "generated" => Role::Generated,
            "required" if kind == ColumnType::Text || declared.is_empty() => Role::RequiredText,
            _ if ["DATE", "TIMESTAMP"].iter().any(|word| declared.to_uppercase().contains(word)) => Role::Date,
            _ => Role::Plain,
        };
        Column { name, kind, role }
    });
    Ok(columns.collect())
}

fn by_name(head: &[Field], table_columns: &[Column]) -> Result<Vec<Column>, String> {
    // `true`: an empty name at the end of the header does not count, even if it has quotes.
    let count = filled_length(head, true).max(1);
    let mut columns: Vec<Column> = Vec::new();
    for (at, field) in head.iter().take(count).enumerate() {
        // Read the name like a text cell, which removes the apostrophe that the shell's own output may have added.
        let name =
            if let Ok(Cell::Text(name)) = ColumnType::Text.read(field, false, ',') { name } else { field.text.clone() };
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

fn by_position(head: &[Field], table_columns: &[Column]) -> Result<Vec<Column>, String> {
    let columns: Vec<_> = table_columns.iter().filter(|it| it.is_stored()).cloned().collect();
    let misfit = format!("--skip 1 needs a table with {} columns: leave it out to match them by name", head.len());
    if columns.len() == head.len() { Ok(columns) } else { Err(misfit + title_hint(head)) }
}

/// The likely cause of a refusal, if the first line has one cell. Reports and spreadsheets often begin with a title.
fn title_hint(head: &[Field]) -> &'static str {
    match filled_length(head, true) {
        1 => ". The first line is probably a title above the header: if so, delete it",
        _ => "",
    }
}

/// Checks that the unnamed first column counts up from 0 or 1. Other values may be data, which must not be dropped
/// silently.
fn check_row_number(last: Option<u64>, text: &str, line: u64) -> Result<u64, String> {
    let next = text.parse().ok().filter(|number| last.map_or(*number <= 1, |last| *number == last + 1));
    next.ok_or_else(|| {
        format!("line {line} has {text:?} in a column without a name: name it, or give pandas index=False")
    })
}

/// The number of fields up to the last non-empty one. Spreadsheets also save the empty cells to the right of the data,
/// and below it.
fn filled_length(fields: &[Field], quotes_all: bool) -> usize {
    fields.iter().rposition(|it| (it.is_quoted && !quotes_all) || !it.text.trim().is_empty()).map_or(0, |last| last + 1)
}
