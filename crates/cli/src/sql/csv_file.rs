//! Imports a CSV file: turns each row into an `INSERT` step of the
//! request to the node.
//!
//! A *step* is one JSON line of that request, with a statement or its parameters. An *item* is one statement or dot
//! command of the user's script.

use std::collections::BTreeSet;

use serde::Serialize;
use slimcluster_script::{Cell, quoted};

use super::csv_cells::{is_hex, is_unreadable_date, needs_quotes};
use super::csv_columns::{Column, Role, by_name, by_position, columns_of_table, title_bytes, title_hint};
use super::csv_dialect::{empty_lines, without_padding};
use super::csv_numbers::Numbers;
use super::csv_rows::{Dialect, Field, NULL_MARK, SEPARATORS, filled_length, rows_of, separator_of};
use super::import::{Content, Source};
use super::remote::{Remote, add_step};
use super::request::Request;
use super::script::{Item, Sql};
use crate::node::Failure;
use crate::text::printable;

/// The step of one row.
#[derive(Serialize)]
struct RowStep<'a> {
    params: Vec<Cell>,
    line: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    sql: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    file: Option<&'a str>,
}

/// Adds the steps that import `source` to `request`. `before` are the earlier items of the same request.
pub fn add(request: &mut Request, remote: &mut Remote, source: &Source, before: &[Item]) -> Result<(), Failure> {
    let Content::Csv { table, text } = &source.content else { return Ok(()) };
    // A table that does not exist yet has no columns. It is created below, with text columns.
    let table_columns = columns_of_table(remote, table, request, before)?;
    let whole = text.as_str();
    let (title, text) = text.split_at(if source.is_by_position { 0 } else { title_bytes(text, &table_columns) });
    if let Some(first) = title.lines().find(|line| !line.trim().is_empty() && !line.starts_with("sep=")) {
        eprintln!("the lines above the header are left out, from \"{:.60}\" on", printable(first));
    }
    let is_tsv = source.path.extension().is_some_and(|it| it.eq_ignore_ascii_case("tsv"));
    let names_separator = title.trim_start().starts_with("sep=");
    let separator =
        separator_of(if names_separator { whole } else { text }, is_tsv && !is_misnamed(text, &table_columns))?;
    // An export of such a table has spaces that are a part of its names and values.
    let has_spaced_name = table_columns.iter().any(|column| column.name.starts_with(' '));
    let text = &if has_spaced_name { text.into() } else { without_padding(text, separator) };
    let dialect = Dialect::of(text, separator);
    if let Some(note) = dialect.check_backslashes(text)? {
        eprintln!("{note}");
    }
    let title_lines = title.matches('\n').count() as u64;
    let mut rows = rows_of(text, dialect).map(|row| row.map(|(line, fields)| (line + title_lines, fields)));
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
    let mut numbers = Numbers::of(separator);
    for row in rows {
        let (line, fields) = row?;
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

        if columns[0].role == Role::RowNumber {
            counter = Some(check_row_number(counter, &fields[0].text, line)?);
        }
        let mut params = Vec::with_capacity(columns.len());
        for (column, field) in columns.iter().zip(&fields).filter(|(it, _)| it.is_stored()) {
            let name = &column.name;
            let cell = cell_of(column, field, quotes_all, &mut numbers);
            let cell = cell.map_err(|reason| format!("line {line} has {:?} in the {reason}", field.text))?;
            if column.role == Role::Date
                && !matches!(cell, Cell::Null)
                && is_unreadable_date(&field.text)
                && warned.insert(name)
            {
                eprintln!(
                    "warning: line {line} has {:?} in the date column {name:?}. SQLite stores that, but does not \
                     read it as this date: write dates like 2024-01-31, or 2024-01-31 10:00:00+01:00",
                    field.text
                );
            }
            params.push(cell);
        }
        add_step(&mut request.steps, &RowStep { params, line, sql: insert.take(), file: file.as_deref() });
    }
    if empty_rows > 0 {
        eprintln!("empty rows left out: {empty_rows}");
    }
    if columns.len() == 1
        && let count @ 1.. = empty_lines(text)
    {
        eprintln!("empty lines left out: {count}. If they mean NULL, write {NULL_MARK} there");
    }
    if counter.is_some() {
        eprintln!("the first column only numbers the rows, and is left out");
    }
    Ok(())
}

/// The value of a field. An error has the column, and the remedy.
fn cell_of(
    Column { name, kind, role }: &Column,
    field: &Field<'_>,
    quotes_all: bool,
    numbers: &mut Numbers,
) -> Result<Cell, String> {
    let bare = if field.is_quoted { "" } else { &*field.text };
    match bare {
        NULL_MARK => return Ok(Cell::Null),
        // MySQL and SQL Server export this word. Quotes around all texts, or the column, may rule out its other
        // meaning.
        "NULL" if quotes_all || kind.is_numeric() || matches!(role, Role::Date | Role::Binary) => {
            return Ok(Cell::Null);
        }
        "NULL" if *role != Role::RequiredText => {
            return Err(format!(
                "column {name:?}, which is ambiguous: leave the cell empty for NULL, or quote it for the word"
            ));
        }
        _ => {}
    }
    if *role == Role::Binary
        && let Some(hex) = bare.strip_prefix("\\x").filter(|hex| is_hex(hex))
    {
        return Ok(Cell::Blob { hex: hex.to_owned() });
    }
    match kind.read(field, quotes_all, numbers).map_err(|remedy| format!("numeric column {name:?}: {remedy}"))? {
        Cell::Null if *role == Role::RequiredText => Ok(Cell::Text(String::new())),
        cell => Ok(cell),
    }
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

/// Checks that the unnamed first column counts up from 0 or 1. Other values may be data, which must not be dropped
/// silently.
fn check_row_number(last: Option<u64>, text: &str, line: u64) -> Result<u64, String> {
    let next = text.parse().ok().filter(|number| last.map_or(*number <= 1, |last| *number == last + 1));
    next.ok_or_else(|| {
        format!("line {line} has {text:?} in a column without a name: name it, or give pandas index=False")
    })
}
