//! Prints results as a table, lines, CSV or JSON, while their rows arrive.

use std::collections::VecDeque;
use std::io::{self, Write};

use clap::ValueEnum;
use serde_json::json;
use unicode_width::UnicodeWidthStr as _;

use super::csv_cells::{NULL_ROW, Type};
use super::remote::{Cell, Part, Rows};
use crate::text::{number, printable};

/// A result with this column stands for a dot command. Its rows are plain lines.
pub const MARK: &str = "\u{1}command";
/// The first rows of a table decide the widths of its columns.
const ROWS_MEASURED: usize = 1_000;
/// A longer cell does not widen the other rows.
const WIDTH_MAX: usize = 80;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    Table,
    Csv,
    Json,
    Line,
}

/// A dot command for the printer.
#[derive(Clone)]
pub enum Change {
    Format(Format),
    Head(bool),
    Timer(bool),
    Print(String),
    Warn(String),
}

pub struct Printer<W> {
    /// One for each coming result with [`MARK`].
    pub changes: VecDeque<Option<Change>>,
    pub has_timer: bool,
    out: W,
    format: Format,
    has_head: bool,
    /// A person reads the output, so it must not control the terminal.
    is_terminal: bool,
    /// Empty between two results.
    columns: Vec<String>,
    types: Vec<Type>,
    rows: usize,
    unmeasured: Vec<Vec<Cell>>,
    widths: Vec<usize>,
}

pub fn describe(rows: Rows) -> String {
    match rows.indirect {
        0 => number(rows.direct),
        more => {
            format!("{}, and {} more by triggers, foreign keys or virtual tables", number(rows.direct), number(more))
        }
    }
}

impl<W: Write> Printer<W> {
    pub fn new(out: W, format: Format, is_terminal: bool) -> Self {
        Printer {
            changes: VecDeque::new(),
            has_timer: false,
            out,
            format,
            has_head: true,
            is_terminal,
            columns: Vec::new(),
            types: Vec::new(),
            rows: 0,
            unmeasured: Vec::new(),
            widths: Vec::new(),
        }
    }

    pub fn take(&mut self, part: Part) -> io::Result<()> {
        match part {
            Part::Head { columns, types } => {
                self.end_result()?;
                if columns == [MARK] {
                    return self.changes.pop_front().flatten().map_or(Ok(()), |change| self.change(change));
                }
                self.begin_result(columns)?;
                self.types = types.iter().flatten().map(|declared| Type::of(declared)).collect();
                Ok(())
            }
            Part::Row(row) if self.columns.is_empty() => {
                row.iter().filter_map(text_of).try_for_each(|text| self.change(Change::Print(text)))
            }
            Part::Row(row) => self.row(row),
        }
    }

    pub fn change(&mut self, change: Change) -> io::Result<()> {
        match change {
            Change::Format(format) => self.format = format,
            Change::Head(is_on) => self.has_head = is_on,
            Change::Timer(is_on) => self.has_timer = is_on,
            Change::Print(text) => writeln!(self.out, "{}", safe_lines(&text, "\n"))?,
            Change::Warn(text) => eprintln!("{text}"),
        }
        self.out.flush()
    }

    pub fn end_result(&mut self) -> io::Result<()> {
        match self.format {
            _ if self.columns.is_empty() => {}
            Format::Table => self.print_table()?,
            Format::Csv | Format::Line => {}
            Format::Json => writeln!(self.out, "]")?,
        }
        self.columns.clear();
        self.types.clear();
        self.widths.clear();
        self.rows = 0;
        self.out.flush()
    }

    fn begin_result(&mut self, columns: Vec<String>) -> io::Result<()> {
        if self.format != Format::Json {
            self.columns.clone_from(&columns);
            let is_shown = self.has_head && self.format != Format::Line;
            return if is_shown { self.row(columns.into_iter().map(Cell::Text).collect()) } else { Ok(()) };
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
                let types = self.types.iter().chain(std::iter::repeat(&Type::Text));
                let line = row.iter().zip(types).map(|(cell, kind)| as_csv(cell, *kind)).collect::<Vec<_>>().join(",");
                let mark = if row.iter().all(|cell| matches!(cell, Cell::Null)) { NULL_ROW } else { "" };
                writeln!(self.out, "{mark}{}", safe(line))
            }
            Format::Line => {
                let width = self.columns.iter().map(|name| name.width()).max().unwrap_or(0).min(WIDTH_MAX);
                let indent = format!("\n{}", " ".repeat(width + 3));
                write!(self.out, "{}", if self.rows > 1 { "\n" } else { "" })?;
                self.columns.iter().zip(&row).try_for_each(|(name, cell)| {
                    let value = text_of(cell).map_or_else(|| as_text(cell), |text| safe_lines(&text, &indent));
                    writeln!(
                        self.out,
                        "{}{} = {value}",
                        " ".repeat(width.saturating_sub(name.width())),
                        printable(name)
                    )
                })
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
            if self.has_head {
                rows.insert(1, self.widths.iter().map(|width| Cell::Text("-".repeat(*width))).collect());
            }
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
        Cell::Text(_) | Cell::Bytes { .. } => {
            printable(&text_of(cell).unwrap_or_default().replace('\n', "\\n").replace('\r', "\\r").replace('\t', "\\t"))
        }
        Cell::Blob { hex } => format!("x'{}'", printable(hex)),
    }
}

fn text_of(cell: &Cell) -> Option<String> {
    match cell {
        Cell::Text(text) => Some(text.clone()),
        Cell::Bytes { text } => {
            let bytes = (0..text.len()).step_by(2).filter_map(|at| u8::from_str_radix(text.get(at..at + 2)?, 16).ok());
            Some(String::from_utf8_lossy(&bytes.collect::<Vec<_>>()).into_owned())
        }
        _ => None,
    }
}

/// Keeps lines and tabs.
fn safe_lines(text: &str, between: &str) -> String {
    let safe = |line: &str| line.split('\t').map(printable).collect::<Vec<_>>().join("\t");
    text.lines().map(safe).collect::<Vec<_>>().join(between)
}

fn as_csv(cell: &Cell, kind: Type) -> String {
    match (cell, text_of(cell)) {
        (Cell::Null, _) => String::new(),
        (_, Some(text)) => kind.write(&text),
        _ => as_text(cell),
    }
}

fn as_json(cell: &Cell) -> String {
    match cell {
        Cell::Null => "null".to_owned(),
        Cell::Integer(number) => number.to_string(),
        // SQLite writes infinity in this way, too.
        Cell::Real { real } => real.replace("inf", "9e999"),
        Cell::Text(_) | Cell::Bytes { .. } => json!(text_of(cell)).to_string(),
        Cell::Blob { hex } => json!({ "hex": hex }).to_string(),
    }
}
