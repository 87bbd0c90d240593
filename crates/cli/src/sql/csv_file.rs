//! Turns a CSV file into the statements of one transaction.

use std::io::Read as _;

use serde_json::json;

use super::output::looks_like_formula;
use super::remote::{Remote, add_step};
use crate::node::Failure;

/// The reader of CSV takes the rest of a file for one cell if a quote is not closed. This last line shows that.
const LAST_LINE: &str = "\0end";
const IS_REQUIRED_TEXT: &str = "\"notnull\" AND (type = '' OR type LIKE '%text%' OR type LIKE '%char%')";
const IS_NUMBER: &str = "lower(type) IN ('int', 'integer', 'smallint', 'bigint', 'real', 'float') \
                         OR type LIKE 'double%' OR type LIKE 'decimal%' OR type LIKE 'numeric(%'";

struct Column {
    name: String,
    is_required_text: bool,
    is_number: bool,
    is_blob: bool,
}

struct Cell {
    text: String,
    is_quoted: bool,
}

pub fn steps(remote: &Remote, text: &str, table: &str) -> Result<Vec<u8>, Failure> {
    let mut rows = rows_of(text);
    let (_, head) = rows.next().ok_or("it is empty: its first line must name the columns".to_owned())??;
    let columns = columns_of(remote, &head, table)?;
    let list = |suffix: &str| columns.iter().map(|column| quoted(&column.name) + suffix).collect::<Vec<_>>().join(", ");
    let table = quoted(table);
    let marks = (1..).zip(&columns).map(|(place, column)| column.parameter(place)).collect::<Vec<_>>().join(", ");
    let mut insert = Some(format!("INSERT INTO {table} ({}) VALUES ({marks})", list("")));
    let mut body = Vec::new();
    add_step(&mut body, &json!({ "sql": "BEGIN IMMEDIATE" }));
    add_step(&mut body, &json!({ "sql": format!("CREATE TABLE IF NOT EXISTS {table} ({})", list(" TEXT")) }));
    let mut empty_rows = 0;
    for row in rows {
        let (line, cells) = row?;
        let filled = filled_length(&cells);
        if filled == 0 && columns.len() > 1 {
            empty_rows += 1;
            continue;
        }
        if cells.len() != head.len() || filled > columns.len() {
            return Err(
                format!("line {line} has {} cells, but the first line names {}", cells.len(), columns.len()).into()
            );
        }
        let params: Result<Vec<_>, _> =
            columns.iter().zip(&cells).map(|(column, cell)| column.value(cell, line)).collect();
        add_step(&mut body, &json!({ "sql": insert.take(), "params": params?, "line": line }));
    }
    if empty_rows > 0 {
        eprintln!("empty rows left out: {empty_rows}");
    }
    add_step(&mut body, &json!({ "sql": "COMMIT" }));
    Ok(body)
}

impl Column {
    fn parameter(&self, place: usize) -> String {
        match self.is_blob {
            true => format!("coalesce(CASE WHEN ?{place} GLOB 'x''*''' THEN unhex(?{place}, 'x''') END, ?{place})"),
            false => format!("?{place}"),
        }
    }

    /// SQLite would store `1,5` as text, and count it as 1.
    fn value<'a>(&self, cell: &'a Cell, line: u64) -> Result<Option<&'a str>, String> {
        let is_text = self.is_required_text || cell.is_quoted && !self.is_number;
        let cell = if self.is_number { cell.text.trim() } else { &cell.text };
        if self.is_number && !cell.is_empty() && !cell.parse().is_ok_and(f64::is_finite) {
            let remedy = "write numbers like -1234.5, or import into a new table";
            return Err(format!("line {line} has {cell:?} in the numeric column {:?}: {remedy}", self.name));
        }
        Ok((!cell.is_empty() || is_text).then_some(cell))
    }
}

fn columns_of(remote: &Remote, head: &[Cell], table: &str) -> Result<Vec<Column>, Failure> {
    let those = |condition| remote.texts(&format!("SELECT name FROM pragma_table_info(?) WHERE {condition}"), table);
    let required_texts = those(IS_REQUIRED_TEXT)?;
    let numbers = those(IS_NUMBER)?;
    let blobs = those("type LIKE 'blob'")?;
    let names: Vec<String> = head.iter().take(filled_length(head).max(1)).map(|it| it.text.trim().to_owned()).collect();
    let mut columns = Vec::new();
    for (at, name) in names.iter().enumerate() {
        let is_among = |names: &[String]| names.iter().any(|other| other.eq_ignore_ascii_case(name));
        if name.is_empty() || is_among(&names[..at]) {
            return Err(format!("column {} needs a name of its own in the first line", at + 1).into());
        }
        columns.push(Column {
            name: name.to_owned(),
            is_required_text: is_among(&required_texts),
            is_number: is_among(&numbers),
            is_blob: is_among(&blobs),
        });
    }
    Ok(columns)
}

/// Spreadsheets also save the empty cells to the right of the data, and below it.
fn filled_length(cells: &[Cell]) -> usize {
    cells.iter().rposition(|cell| !cell.text.trim().is_empty()).map_or(0, |last| last + 1)
}

/// The cells of each row, with its line. The first line shows the separator.
fn rows_of(text: &str) -> impl Iterator<Item = Result<(u64, Vec<Cell>), String>> {
    let first = text.split(['\r', '\n']).find(|line| !line.is_empty()).unwrap_or_default();
    let unquoted: String = first.split('"').step_by(2).collect();
    let separator = ['\t', ';', ','].into_iter().max_by_key(|it| unquoted.matches(*it).count()).unwrap_or(',');
    let input = text.as_bytes().chain(&b"\n"[..]).chain(LAST_LINE.as_bytes());
    let reader =
        csv::ReaderBuilder::new().has_headers(false).flexible(true).delimiter(separator as u8).from_reader(input);
    // Excel names the separator in a line of its own.
    let records = reader.into_records().skip(usize::from(first == format!("sep={separator}")));
    records.filter(|record| !matches!(record, Ok(it) if it.as_slice() == LAST_LINE)).map(|record| {
        let record = record.map_err(|error| error.to_string())?;
        // The position of a record lies before the line breaks that precede it.
        let (line, start) = record.position().map_or((0, 0), |at| (at.line(), at.byte() as usize));
        let rest = text.get(start..).unwrap_or_default();
        let (breaks, raw) = rest.split_at(rest.find(|it| it != '\r' && it != '\n').unwrap_or(0));
        let line = line + breaks.matches('\n').count() as u64;
        if record.as_slice().ends_with(LAST_LINE) {
            return Err(format!("line {line} opens a quote that never closes: check that the file is whole"));
        }
        let stray =
            || format!("line {line} has text after a closing quote: quote the whole cell, and double its quotes");
        Ok((line, cells_of(&record, raw).ok_or_else(stray)?))
    })
}

/// The reader does not say which cells had quotes, and drops stray ones. So this compares with the raw text.
fn cells_of(record: &csv::StringRecord, mut raw: &str) -> Option<Vec<Cell>> {
    let cell = |text: &str| {
        let is_quoted = raw.starts_with('"');
        let rest = if is_quoted { raw.strip_prefix(&quoted(text)) } else { raw.strip_prefix(text) };
        raw = rest?.get(1..).unwrap_or_default();
        let text = text.strip_prefix('\'').filter(|it| looks_like_formula(it)).unwrap_or(text);
        Some(Cell { text: text.to_owned(), is_quoted })
    };
    record.iter().map(cell).collect()
}

fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('"', "\"\""))
}
