//! Converts between SQL values and CSV fields, for the output and the import of `slimcluster sql`. CSV has no types, so
//! the declared type of the column decides.

use std::borrow::Cow;

use slimcluster_script::{Cell, is_among, quoted};

use super::csv_numbers::{Numbers, is_digits};
use super::csv_rows::{Field, NULL_MARK, SEPARATORS};

/// The declared types that mean a number, separated by spaces.
const NUMERIC_TYPES: &str =
    "int integer tinyint smallint mediumint bigint serial bigserial numeric decimal number money";

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ColumnType {
    Text,
    Number,
    /// A column that is declared as exactly `NUMERIC`. Unlike `Number`, it also takes dates.
    Numeric,
    Real,
    Boolean,
    /// It takes any value, such as a column without a type, or `DATE`.
    Any,
}

impl ColumnType {
    pub fn of(declared: &str) -> ColumnType {
        // `is_among` tests whether a word is in a space-separated list, ignoring case.
        let has_word = |words| declared.split(|it: char| !it.is_ascii_alphabetic()).any(|it| is_among(it, words));
        match () {
            () if ["CHAR", "CLOB", "TEXT"].iter().any(|it| declared.to_uppercase().contains(it)) => ColumnType::Text,
            () if has_word("bool boolean bit") => ColumnType::Boolean,
            () if has_word("real float double") => ColumnType::Real,
            () if is_among(declared, "numeric") => ColumnType::Numeric,
            () if has_word(NUMERIC_TYPES) => ColumnType::Number,
            () => ColumnType::Any,
        }
    }

    pub fn is_numeric(self) -> bool {
        !matches!(self, ColumnType::Text | ColumnType::Any)
    }

    /// Whether a text needs a leading apostrophe, as in a spreadsheet. That prevents formula injection, and marks a
    /// text in a numeric column.
    fn needs_apostrophe(self, text: &str) -> bool {
        // Skip leading apostrophes, so that a text like `'=1` gets one more, and `read` removes only that one.
        let start = text.trim_start_matches('\'').trim_start_matches(' ');
        self.is_numeric() || start.starts_with(['=', '+', '-', '@', '\t', '\r', '\n'])
    }

    /// Formats a text as a CSV field, so that [`ColumnType::read`] returns the same text.
    pub fn write(self, text: &str) -> Cow<'_, str> {
        let text = if self.needs_apostrophe(text) { format!("'{text}").into() } else { Cow::from(text) };
        // In a column of any type, quotes keep a text such as `12` from being read back as a number.
        let looks_like_number = self == ColumnType::Any && exact_number(&text).is_some();
        if needs_quotes(&text) || looks_like_number { quoted(&text, '"').into() } else { text }
    }

    /// Parses a field, or returns the remedy if it does not fit the type. Quotes usually mark a text, but not in a file
    /// that quotes every field (`quotes_all`).
    pub fn read(self, field: &Field<'_>, quotes_all: bool, numbers: &mut Numbers) -> Result<Cell, &'static str> {
        let text = &*field.text;
        let is_text = field.is_quoted && (!quotes_all || self == ColumnType::Text);
        if let Some(text) = text.strip_prefix('\'').filter(|rest| self.needs_apostrophe(rest)) {
            return Ok(Cell::Text(text.to_owned()));
        }
        if !is_text && let Some(hex) = blob(text) {
            return Ok(Cell::Blob { hex: hex.to_owned() });
        }
        match self {
            _ if self.is_numeric() => self.number(&numbers.plain(text.trim())?),
            // An empty field is `NULL`, whereas `""` is an empty text.
            _ if text.is_empty() && !field.is_quoted => Ok(Cell::Null),
            ColumnType::Any if !field.is_quoted => {
                Ok(exact_number(text).unwrap_or_else(|| Cell::Text(text.to_owned())))
            }
            _ => Ok(Cell::Text(text.to_owned())),
        }
    }

    /// Parses a field of a numeric column strictly. SQLite would store `1,5` as text, and compute with it as 1.
    fn number(self, text: &str) -> Result<Cell, &'static str> {
        let [yes, no] =
            if self == ColumnType::Boolean { ["true t yes y on", "false f no n off"] } else { ["true", "false"] };
        let digits = text.trim_start_matches(['-', '+']);
        // A float would lose the last digits of `9007199254740993.0`.
        let whole = match text.split_once('.') {
            Some((whole, zeros)) if self != ColumnType::Real && zeros.bytes().all(|it| it == b'0') => whole,
            _ => text,
        };
        if let Ok(number) = whole.parse() {
            return Ok(Cell::Integer(number));
        }
        match text.parse::<f64>() {
            Ok(number) if number.is_finite() && !is_digits(digits) => Ok(Cell::Real { real: text.to_owned() }),
            // R, pandas and spreadsheets have these words for a missing number.
            _ if text.is_empty() || is_among(text, "na n/a #n/a nan") => Ok(Cell::Null),
            _ if is_among(text, yes) || is_among(text, no) => Ok(Cell::Integer(is_among(text, yes).into())),

            // This is a whole number beyond the range of `i64`, which only a float could hold.
            Ok(_) if self != ColumnType::Real && is_digits(digits) => Err("it would lose digits, so use a text column"),

            // The shell prints `inf`, and PostgreSQL `Infinity`.
            Ok(number) if number.is_finite() || is_among(digits, "inf infinity") => {
                Ok(Cell::Real { real: text.to_owned() })
            }
            // SQLite has no type for dates, and suggests `NUMERIC` for them.
            _ if self == ColumnType::Numeric && begins_with_date(text) => Ok(Cell::Text(text.to_owned())),
            _ if self == ColumnType::Boolean => Err("write true or false, or import into a new table"),
            _ => Err("write numbers like -1234.5, without a unit, or import into a new table"),
        }
    }
}

pub fn needs_quotes(text: &str) -> bool {
    let is_special = text.trim().is_empty()
        || text == NULL_MARK
        || text == "NULL"
        || text.starts_with("\\x")
        || blob(text).is_some();
    // Without a branch for each byte, the compiler checks many at once.
    let is_delimiter =
        |byte: u8| SEPARATORS.iter().chain(&['"', '\r', '\n']).fold(false, |found, it| found | (byte == *it as u8));
    is_special || text.bytes().fold(false, |found, byte| found | is_delimiter(byte))
}

/// Whether the date functions of SQLite would not read this. Numbers may be Julian days or Unix times.
pub fn is_unreadable_date(text: &str) -> bool {
    if let Ok(number) = text.parse::<f64>() {
        // Julian days of our era are between 2 and 3 million, and Unix times after 1973 are above 100 million.
        return !(2e6..3e6).contains(&number) && number < 1e8;
    }
    // SQLite reads the UTC offset `+01:00`, but not `+01` or `+0100`. The date takes the first 10 bytes.
    let has_short_offset = || text[10..].split_once(['+', '-']).is_some_and(|(_, offset)| !offset.contains(':'));
    let is_iso = begins_with_date(text) && text.trim_end_matches('Z').parse::<jiff::civil::DateTime>().is_ok();
    !text.is_empty() && (!is_iso || has_short_offset())
}

fn begins_with_date(text: &str) -> bool {
    text.get(..10).is_some_and(|day| day.parse::<jiff::civil::Date>().is_ok())
}

/// The hexadecimal digits of a blob literal, such as `x'00ff'`.
fn blob(text: &str) -> Option<&str> {
    text.strip_prefix("x'")?.strip_suffix('\'').filter(|hex| is_hex(hex))
}

pub fn is_hex(digits: &str) -> bool {
    digits.len().is_multiple_of(2) && digits.bytes().all(|it| it.is_ascii_hexdigit())
}

/// Only the form in which the shell prints a number counts, so `007` and `1.50` stay texts.
fn exact_number(text: &str) -> Option<Cell> {
    let integer = text.parse().ok().filter(|number: &i64| number.to_string() == text);
    let is_real = || text.parse().is_ok_and(|number: f64| !number.is_nan() && format!("{number:?}") == text);
    integer.map(Cell::Integer).or_else(|| is_real().then(|| Cell::Real { real: text.to_owned() }))
}
