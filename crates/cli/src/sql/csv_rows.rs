//! Detects the separator of a CSV file for `slimcluster sql --import`, and splits the file into rows and fields.

use std::io::Read as _;

use slimcluster_script::quoted;

pub const SEPARATORS: [char; 4] = ['\t', ',', ';', '|'];
/// A sentinel line after the input. If a quote is not closed, the `csv` crate silently reads the rest of the file as
/// one cell, which then ends with this text.
const SENTINEL: &str = "\0end";

pub struct Field {
    pub text: String,
    pub is_quoted: bool,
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
        let is_blank = |row: &Result<(u64, Vec<Field>), _>| {
            row.as_ref().is_ok_and(|(_, it)| it.iter().all(|it| it.text.trim().is_empty()))
        };
        let mut widths =
            rows_of(text, *separator).filter(|row| !is_blank(row)).map(|row| row.ok().map(|it| it.1.len()));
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
pub fn rows_of(text: &str, separator: char) -> impl Iterator<Item = Result<(u64, Vec<Field>), String>> {
    let first = text.split(['\r', '\n']).find(|line| !line.is_empty()).unwrap_or_default();
    let input = text.as_bytes().chain(&b"\n"[..]).chain(SENTINEL.as_bytes());
    let reader =
        csv::ReaderBuilder::new().has_headers(false).flexible(true).delimiter(separator as u8).from_reader(input);
    // Excel names the separator in a line of its own.
    let records = reader.into_records().skip(usize::from(first == format!("sep={separator}")));
    records.filter(|record| !matches!(record, Ok(it) if it.as_slice() == SENTINEL)).map(|record| {
        let record = record.map_err(|error| error.to_string())?;
        // The position of a record lies before the line breaks that precede it.
        let (line, start) = record.position().map_or((0, 0), |at| (at.line(), at.byte() as usize));
        let rest = text.get(start..).unwrap_or_default();
        let (breaks, raw) = rest.split_at(rest.find(|it| it != '\r' && it != '\n').unwrap_or(0));
        let line = line + breaks.matches('\n').count() as u64;
        if record.as_slice().ends_with(SENTINEL) {
            return Err(format!("line {line} opens a quote that never closes: check that the file is whole"));
        }
        let stray =
            || format!("line {line} has text after a closing quote: quote the whole cell, and double its quotes");
        Ok((line, fields_of(&record, raw).ok_or_else(stray)?))
    })
}

/// The reader does not say which cells had quotes, and drops stray ones. So this compares with the raw text.
fn fields_of(record: &csv::StringRecord, mut raw: &str) -> Option<Vec<Field>> {
    let cell = |text: &str| {
        let is_quoted = raw.starts_with('"');
        let rest = if is_quoted { raw.strip_prefix(&quoted(text, '"')) } else { raw.strip_prefix(text) };
        // Skip the separator after this cell. The raw text does not match if text has followed a closing quote.
        raw = rest?.get(1..).unwrap_or_default();
        Some(Field { text: text.to_owned(), is_quoted })
    };
    record.iter().map(cell).collect()
}
