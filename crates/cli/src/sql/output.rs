//! Prints the results of `slimcluster sql` as a table, lines, CSV or JSON, while their rows arrive.
//!
//! A script goes to the node as one request, but its dot commands, such as `.mode csv`, must take effect between the
//! right results. So each becomes a query with the special column name [`DOT_COMMAND_COLUMN`]. When that result
//! arrives, the printer applies the next queued [`DisplayCommand`].

use core::fmt::NumBuffer;
use std::borrow::Cow;
use std::collections::VecDeque;
use std::io::{self, Write};

use clap::ValueEnum;
use serde_json::json;
use slimcluster_script::Cell;
use unicode_width::UnicodeWidthStr as _;

use super::csv_cells::ColumnType;
use super::csv_rows::NULL_MARK;
use super::remote::{Part, Rows};
use crate::text::{number, printable};

/// A result with this column stands for a dot command. Its rows, if any, are printed as plain lines.
pub const DOT_COMMAND_COLUMN: &str = "\u{1}command";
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

/// A dot command that the printer carries out.
#[derive(Clone)]
pub enum DisplayCommand {
    Format(Format),
    /// `.headers`: whether the column names are shown.
    Head(bool),
    Timer(bool),
    Print(String),
    Warn(String),
}

pub struct Printer<W> {
    /// One entry for each coming result with [`DOT_COMMAND_COLUMN`]. `None` is a command that only lists rows, such as
    /// `.tables`.
    pub changes: VecDeque<Option<DisplayCommand>>,
    pub has_timer: bool,
    out: W,
    format: Format,
    has_head: bool,
    /// The output goes to a terminal, so control characters in the data are replaced.
    is_terminal: bool,
    /// Empty between two results.
    columns: Vec<String>,
    types: Vec<ColumnType>,
    /// The text before each value in JSON, such as `,"id":`.
    json_names: Vec<String>,
    /// The row that is being printed.
    line: String,
    has_replaced_bytes: bool,
    rows: usize,
    /// The rows of a table that are held back until the widths of its columns are known.
    buffered_rows: Vec<Vec<Cell>>,
    widths: Vec<usize>,
}

/// Formats a count of changed rows.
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
            json_names: Vec::new(),
            line: String::new(),
            has_replaced_bytes: false,
            rows: 0,
            buffered_rows: Vec::new(),
            widths: Vec::new(),
        }
    }

    /// Prints the next part of the node's response: the header of a result, or one of its rows.
    pub fn take(&mut self, part: Part) -> io::Result<()> {
        match part {
            Part::Head { columns, types } => {
                self.end_result()?;
                if columns == [DOT_COMMAND_COLUMN] {
                    return self.changes.pop_front().flatten().map_or(Ok(()), |change| self.change(change));
                }
                self.begin_result(columns)?;
                self.types = types.iter().flatten().map(|declared| ColumnType::of(declared)).collect();
                Ok(())
            }
            // This row belongs to a dot command, such as `.tables`.
            Part::Row(row) if self.columns.is_empty() => row
                .iter()
                .filter_map(text_of)
                .try_for_each(|text| self.change(DisplayCommand::Print(text.into_owned()))),
            Part::Row(row) => self.row(row),
        }
    }

    pub fn change(&mut self, change: DisplayCommand) -> io::Result<()> {
        match change {
            DisplayCommand::Format(format) => self.format = format,
            DisplayCommand::Head(is_on) => self.has_head = is_on,
            DisplayCommand::Timer(is_on) => self.has_timer = is_on,
            DisplayCommand::Print(text) => writeln!(self.out, "{}", safe_lines(&text, "\n"))?,
            DisplayCommand::Warn(text) => eprintln!("{text}"),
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
            // The column names are printed as the first row.
            return if is_shown { self.row(columns.into_iter().map(Cell::Text).collect()) } else { Ok(()) };
        }
        // A reader of JSON keeps only one of two fields with the same name.
        for name in columns {
            let mut names = std::iter::once(name.clone()).chain((2..).map(|count| format!("{name}:{count}")));
            self.columns.extend(names.find(|name| !self.columns.contains(name)));
        }
        let start = |(at, name)| format!("{}{}:", if at > 0 { "," } else { "" }, json!(name));
        self.json_names = self.columns.iter().enumerate().map(start).collect();
        write!(self.out, "[")
    }

    /// Prints `line`, and empties it.
    fn print_line(&mut self, before: &str, after: &str) -> io::Result<()> {
        if self.is_terminal {
            self.line = printable(&self.line);
        }
        let printed = [before, &self.line, after].iter().try_for_each(|text| self.out.write_all(text.as_bytes()));
        self.line.clear();
        printed
    }

    fn row(&mut self, row: Vec<Cell>) -> io::Result<()> {
        self.rows += 1;
        if !self.has_replaced_bytes && row.iter().any(|cell| matches!(cell, Cell::Bytes { .. })) {
            self.has_replaced_bytes = true;
            eprintln!("warning: a text is not UTF-8, so some of its bytes are replaced: .dump and hex() keep them");
        }

        match self.format {
            Format::Table => {
                self.buffered_rows.push(row);
                if self.rows > ROWS_MEASURED { self.print_table() } else { Ok(()) }
            }
            Format::Csv => {
                let types = self.types.iter().chain(std::iter::repeat(&ColumnType::Text));
                // Mark a row of only `NULL`s, because an import would skip it as empty.
                if row.iter().all(|cell| matches!(cell, Cell::Null)) {
                    self.line += NULL_MARK;
                }
                for (at, (cell, kind)) in row.iter().zip(types).enumerate() {
                    self.line += if at > 0 { "," } else { "" };
                    match (cell, text_of(cell)) {
                        (Cell::Null, _) => {}
                        (_, Some(text)) => self.line += &kind.write(&text),
                        _ => push_as_text(&mut self.line, cell),
                    }
                }
                self.print_line("", "\n")
            }
            Format::Line => {
                let width = self.columns.iter().map(|name| name.width()).max().unwrap_or(0).min(WIDTH_MAX);
                // Further lines of a value begin below its first one, after the name and the three characters of ` = `.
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
                for (start, cell) in self.json_names.iter().zip(&row) {
                    self.line += start;
                    self.line += &as_json(cell);
                }
                self.print_line(if self.rows > 1 { ",\n{" } else { "{" }, "}")
            }
        }
    }

    fn print_table(&mut self) -> io::Result<()> {
        let mut rows = std::mem::take(&mut self.buffered_rows);
        if self.widths.is_empty() {
            let width = |at| rows.iter().filter_map(|row| Some(as_text(row.get(at)?).width())).max().unwrap_or(0);
            self.widths = (0..self.columns.len()).map(|at| width(at).min(WIDTH_MAX)).collect();
            if self.has_head {
                // Underline the first row, which has the column names.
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

fn text_of(cell: &Cell) -> Option<Cow<'_, str>> {
    match cell {
        Cell::Text(text) => Some(text.into()),
        Cell::Bytes { text } => {
            // `Bytes` has the hexadecimal digits of a text that is not UTF-8.
            Some(String::from_utf8_lossy(&hex::decode(text).unwrap_or_default()).into_owned().into())
        }
        _ => None,
    }
}

/// Replaces control characters, but keeps tabs, and joins the lines with `between`.
fn safe_lines(text: &str, between: &str) -> String {
    let safe = |line: &str| line.split('\t').map(printable).collect::<Vec<_>>().join("\t");
    text.lines().map(safe).collect::<Vec<_>>().join(between)
}

/// Like [`as_text`], but a number needs no allocation.
fn push_as_text(line: &mut String, cell: &Cell) {
    match cell {
        Cell::Integer(number) => *line += number.format_into(&mut NumBuffer::new()),
        Cell::Real { real } => *line += real,
        _ => *line += &as_text(cell),
    }
}

fn as_json(cell: &Cell) -> String {
    match cell {
        Cell::Null => "null".to_owned(),
        Cell::Integer(number) => number.to_string(),
        // SQLite writes infinity in this way, too.
        Cell::Real { real } => real.replace("inf", "9e999"),
        Cell::Text(_) | Cell::Bytes { .. } => serde_json::to_string(&text_of(cell)).unwrap_or_default(),
        Cell::Blob { hex } => json!({ "hex": hex }).to_string(),
    }
}
