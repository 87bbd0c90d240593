//! Prints results as a table, CSV or JSON, while their rows arrive.

use std::io::{self, Write};

use clap::ValueEnum;
use serde_json::json;
use unicode_width::UnicodeWidthStr as _;

use super::remote::{Cell, Part};
use crate::text::printable;

/// The first rows of a table decide the widths of its columns.
const ROWS_MEASURED: usize = 1_000;
/// A longer cell does not widen the other rows.
const WIDTH_MAX: usize = 80;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    Table,
    Csv,
    Json,
}

pub struct Printer<W> {
    out: W,
    format: Format,
    /// A person reads the output, so it must not control the terminal.
    is_terminal: bool,
    /// Empty between two results.
    columns: Vec<String>,
    rows: usize,
    unmeasured: Vec<Vec<Cell>>,
    widths: Vec<usize>,
}

/// Whether a spreadsheet would run this text. Leading apostrophes do not count, so an import can undo the protection.
pub fn looks_like_formula(text: &str) -> bool {
    text.trim_start_matches('\'').trim_start_matches(' ').starts_with(['=', '+', '-', '@', '\t', '\r', '\n'])
}

impl<W: Write> Printer<W> {
    pub fn new(out: W, format: Format, is_terminal: bool) -> Self {
        Printer { out, format, is_terminal, columns: Vec::new(), rows: 0, unmeasured: Vec::new(), widths: Vec::new() }
    }

    pub fn take(&mut self, part: Part) -> io::Result<()> {
        match part {
            Part::Head { columns } => self.end_result().and_then(|()| self.begin_result(columns)),
            Part::Row(row) => self.row(row),
        }
    }

    pub fn end_result(&mut self) -> io::Result<()> {
        match self.format {
            _ if self.columns.is_empty() => {}
            Format::Table => self.print_table()?,
            Format::Csv => {}
            Format::Json => writeln!(self.out, "]")?,
        }
        self.columns.clear();
        self.widths.clear();
        self.rows = 0;
        self.out.flush()
    }

    fn begin_result(&mut self, columns: Vec<String>) -> io::Result<()> {
        if self.format != Format::Json {
            self.columns.clone_from(&columns);
            return self.row(columns.into_iter().map(Cell::Text).collect());
        }
        // A reader of JSON keeps only one of two fields with the same name.
        for name in columns {
            let mut names = std::iter::once(name.clone()).chain((2..).map(|count| format!("{name}:{count}")));
            self.columns.extend(names.find(|name| !self.columns.contains(name)));
        }
        write!(self.out, "[")
    }

    fn row(&mut self, row: Vec<Cell>) -> io::Result<()> {
        self.rows += 1;
        let safe = |line: String| if self.is_terminal { printable(&line) } else { line };
        match self.format {
            Format::Table => {
                self.unmeasured.push(row);
                if self.rows > ROWS_MEASURED { self.print_table() } else { Ok(()) }
            }
            Format::Csv => {
                let line = row.iter().map(as_csv).collect::<Vec<_>>().join(",");
                // Readers skip an empty line.
                writeln!(self.out, "{}", if line.is_empty() { "\"\"".to_owned() } else { safe(line) })
            }
            Format::Json => {
                let fields =
                    self.columns.iter().zip(&row).map(|(name, cell)| format!("{}:{}", json!(name), as_json(cell)));
                let before = if self.rows > 1 { ",\n" } else { "" };
                write!(self.out, "{before}{{{}}}", safe(fields.collect::<Vec<_>>().join(",")))
            }
        }
    }

    fn print_table(&mut self) -> io::Result<()> {
        let mut rows = std::mem::take(&mut self.unmeasured);
        if self.widths.is_empty() {
            let width = |at| rows.iter().filter_map(|row| Some(as_text(row.get(at)?).width())).max().unwrap_or(0);
            self.widths = (0..self.columns.len()).map(|at| width(at).min(WIDTH_MAX)).collect();
            rows.insert(1, self.widths.iter().map(|width| Cell::Text("-".repeat(*width))).collect());
        }
        for row in rows {
            let padded = row.iter().zip(&self.widths).map(|(cell, width)| {
                let text = as_text(cell);
                let space = " ".repeat(width.saturating_sub(text.width()));
                if matches!(cell, Cell::Integer(_) | Cell::Real { .. }) { space + &text } else { text + &space }
            });
            writeln!(self.out, "{}", padded.collect::<Vec<_>>().join("  ").trim_end())?;
        }
        Ok(())
    }
}

fn as_text(cell: &Cell) -> String {
    match cell {
        Cell::Null => "NULL".to_owned(),
        Cell::Integer(number) => number.to_string(),
        Cell::Real { real } => printable(real),
        Cell::Text(text) => printable(&text.replace('\n', "\\n").replace('\r', "\\r").replace('\t', "\\t")),
        Cell::Blob { hex } => format!("x'{}'", printable(hex)),
    }
}

fn as_csv(cell: &Cell) -> String {
    match cell {
        Cell::Null => String::new(),
        Cell::Text(text) => {
            let text = if looks_like_formula(text) { format!("'{text}") } else { text.clone() };
            let needs_quotes = text.is_empty() || text.contains([',', ';', '"', '\t', '\r', '\n']);
            if needs_quotes { format!("\"{}\"", text.replace('"', "\"\"")) } else { text }
        }
        other => as_text(other),
    }
}

fn as_json(cell: &Cell) -> String {
    match cell {
        Cell::Null => "null".to_owned(),
        Cell::Integer(number) => number.to_string(),
        // SQLite writes infinity in this way, too.
        Cell::Real { real } => real.replace("inf", "9e999"),
        Cell::Text(text) => json!(text).to_string(),
        Cell::Blob { hex } => json!({ "hex": hex }).to_string(),
    }
}
