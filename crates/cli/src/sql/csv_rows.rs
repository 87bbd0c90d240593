//! Detects the separator of a CSV file for `slimcluster sql --import`, and splits the file into rows and fields.

use std::borrow::Cow;
use std::io::Read as _;

use slimcluster_script::quoted;

pub const SEPARATORS: [char; 4] = ['\t', ',', ';', '|'];
/// A sentinel line after the input. If a quote is not closed, the `csv` crate silently reads the rest of the file as
/// one cell, which then ends with this text.
const SENTINEL: &str = "\0end";

/// An unquoted field with this text is `NULL`, as in the exports of PostgreSQL and MySQL.
pub const NULL_MARK: &str = "\\N";

pub struct Field<'a> {
    pub text: Cow<'a, str>,
    pub is_quoted: bool,
}

#[derive(Clone, Copy)]
pub struct Dialect {
    pub separator: char,
    /// The text format of PostgreSQL and MySQL, which has backslashes instead of quotes.
    pub has_escapes: bool,
}

impl Dialect {
    pub fn plain(separator: char) -> Self {
        Dialect { separator, has_escapes: false }
    }
}

/// Takes the separator from the header line. If that has several candidates, the one wins that gives all rows the same
/// number of fields.
pub fn separator_of(text: &str, is_tsv: bool) -> Result<char, String> {
    // Every second piece between quotes is outside of them.
    let unquoted = text.trim_start_matches(['\r', '\n']).split('"').step_by(2).flat_map(str::chars);
    let head: String = unquoted.take_while(|it| !matches!(it, '\r' | '\n')).collect();
    let candidates: Vec<char> = SEPARATORS.into_iter().filter(|it| head.contains(*it)).collect();
    // Whether all rows that are not blank have the same number of fields with this separator.
    let fits = |separator: &char| {
        let is_blank = |row: &Result<(u64, Vec<Field<'_>>), _>| {
            row.as_ref().is_ok_and(|(_, it)| it.iter().all(|it| it.text.trim().is_empty()))
        };
        let mut widths = rows_of(text, Dialect::of(text, *separator))
            .filter(|row| !is_blank(row))
            .map(|row| row.ok().map(|it| it.1.len()));
        widths.next().is_some_and(|first| first.is_some() && widths.all(|width| width == first))
    };
    match candidates[..] {
        // A bar that occurs only in the header is part of the name of a single column.
        ['|'] if !is_tsv && !text.lines().skip(1).any(|line| line.contains('|')) && !fits(&'|') => Ok(','),
        // Excel's line `sep=;` overrides even the file ending `.tsv`.
        [only] if !is_tsv || head.starts_with("sep=") => Ok(only),
        _ if is_tsv => Ok('\t'),
        [] => Ok(','),
        _ => match candidates.iter().copied().filter(fits).collect::<Vec<_>>()[..] {
            // The most likely one gives the best error.
            [] => Ok(candidates.iter().copied().max_by_key(|it| head.matches(*it).count()).unwrap_or(',')),
            // The tabs only pad the cells after the commas.
            ['\t', ',', ..] if head.contains(",\t") => Ok(','),
            // If several separators fit, a tab wins, because it is the least likely one within a cell.
            [only] | [only @ '\t', ..] => Ok(only),
            [a, b, ..] => {
                Err(format!("both {a:?} and {b:?} may separate its cells: begin it with a line such as sep={b}"))
            }
        },
    }
}

/// The fields of each row, with its line.
pub fn rows_of(
    text: &str,
    Dialect { separator, has_escapes }: Dialect,
) -> impl Iterator<Item = Result<(u64, Vec<Field<'_>>), String>> {
    let first = text.split(['\r', '\n']).find(|line| !line.is_empty()).unwrap_or_default();
    let input = text.as_bytes().chain(&b"\n"[..]).chain(SENTINEL.as_bytes());
    let mut reader = csv::ReaderBuilder::new()
        .has_headers(false)
        .flexible(true)
        .quoting(!has_escapes)
        .delimiter(separator as u8)
        .from_reader(input);
    // Excel names the separator in a line of its own.
    let mut record = csv::StringRecord::new();
    if first == format!("sep={separator}") {
        let _ = reader.read_record(&mut record);
    }
    let row_of = move |record: &csv::StringRecord, is_last: bool| {
        // The position of a record lies before the line breaks that precede it.
        let (line, start) = record.position().map_or((0, 0), |at| (at.line(), at.byte() as usize));
        let rest = text.get(start..).unwrap_or_default();
        let (breaks, raw) = rest.split_at(rest.find(|it| it != '\r' && it != '\n').unwrap_or(0));
        let line = line + breaks.matches('\n').count() as u64;
        if is_last {
            return Err(format!("line {line} opens a quote that never closes: check that the file is whole"));
        }
        if has_escapes {
            return Ok((line, record.iter().map(unescaped).collect()));
        }
        let stray =
            || format!("line {line} has text after a closing quote: quote the whole cell, and double its quotes");
        Ok((line, fields_of(record, raw).ok_or_else(stray)?))
    };
    std::iter::from_fn(move || {
        let has_record = reader.read_record(&mut record).map_err(|error| error.to_string());
        // Only the last record reaches into the sentinel.
        let is_last = reader.position().byte() > text.len() as u64 + 1;
        match has_record {
            Ok(true) if !is_last || record.as_slice() != SENTINEL => Some(row_of(&record, is_last)),
            other => other.err().map(Err),
        }
    })
}

/// A field of the text format. It counts as quoted if it looks like `NULL`, but is a text.
fn unescaped(raw: &str) -> Field<'static> {
    let (mut text, mut rest) = (String::with_capacity(raw.len()), raw.chars());
    while let Some(next) = rest.next() {
        let escaped = if next == '\\' && raw != NULL_MARK { rest.next() } else { None };
        let meaning = escaped.and_then(|letter| "0bfnrtv".find(letter)).map(|at| b"\0\x08\x0c\n\r\t\x0b"[at].into());
        text.push(meaning.or(escaped).unwrap_or(next));
    }
    Field { is_quoted: raw != NULL_MARK && (text.is_empty() || text == NULL_MARK || text == "NULL"), text: text.into() }
}

/// The reader does not say which cells had quotes, and drops stray ones. So this compares with the raw text.
fn fields_of<'a>(record: &csv::StringRecord, mut raw: &'a str) -> Option<Vec<Field<'a>>> {
    let mut fields = Vec::with_capacity(record.len());
    for text in record {
        let is_quoted = raw.starts_with('"');
        // The raw text does not match if text has followed a closing quote.
        let rest = if is_quoted { raw.strip_prefix(&quoted(text, '"')) } else { raw.strip_prefix(text) }?;
        fields
            .push(Field { text: if is_quoted { text.to_owned().into() } else { raw[..text.len()].into() }, is_quoted });
        // Skip the separator after this cell.
        raw = rest.get(1..).unwrap_or_default();
    }
    Some(fields)
}

/// The number of fields up to the last non-empty one. Spreadsheets also save the empty cells to the right of the data,
/// and below it.
pub fn filled_length(fields: &[Field<'_>], quotes_all: bool) -> usize {
    fields.iter().rposition(|it| (it.is_quoted && !quotes_all) || !it.text.trim().is_empty()).map_or(0, |last| last + 1)
}
