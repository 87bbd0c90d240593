//! Detects backslash escapes and padding in a CSV file. In doubt, backslashes and spaces are a part of the values.

use std::borrow::Cow;

use super::csv_rows::{Dialect, Field, NULL_MARK, rows_of};

/// PostgreSQL or MySQL write these after a backslash.
const ESCAPED: &str = "\\0bfnrtvN\",;\t\r\n";

impl Dialect {
    /// A file counts as PostgreSQL's text format if it has tabs and a `\N`, each backslash begins an escape, and no
    /// cell is quoted as in CSV.
    pub fn of(text: &str, separator: char) -> Self {
        let needs_quotes = |it: &Field<'_>| it.is_quoted && (it.text.is_empty() || it.text.contains(['"', '\t', '\n']));
        let has_csv_quotes = || {
            let rows: Result<Vec<_>, _> = rows_of(text, Dialect::plain(separator))
                .map(|row| row.map(|it| it.1.iter().any(needs_quotes)))
                .collect();
            text.starts_with('"') || rows.is_ok_and(|rows| rows.contains(&true))
        };
        let is_text_format = separator == '\t' && has_null_mark(text, separator) && escapes(text).is_some();
        Dialect { separator, has_escapes: is_text_format && !text.contains("\\\n") && !has_csv_quotes() }
    }

    /// Refuses the escapes of MySQL, which this reader lacks. Returns a note if the backslashes may have two meanings.
    pub fn check_backslashes(self, text: &str) -> Result<Option<&'static str>, String> {
        match escapes(text) {
            None | Some(0) => Ok(None),
            _ if self.has_escapes => Ok(Some("the backslashes are read as escapes, because the file has a \\N")),
            _ if has_null_mark(text, self.separator) => {
                Err("its backslashes may be escapes of MySQL, or text: export it with empty \
                 cells for NULL, and with quotes instead of escapes"
                    .to_owned())
            }
            _ if self.separator == '\t' => Ok(Some(
                "warning: the backslashes are stored as they are. If they are escapes of \
                 PostgreSQL or MySQL, export the table as CSV instead",
            )),
            _ => Ok(None),
        }
    }
}

/// The mark of our own exports, which begins a row of only `NULL`s, does not count.
fn has_null_mark(text: &str, separator: char) -> bool {
    let is_marked = |line: &str| {
        line.trim_end_matches(separator) != NULL_MARK && line.split(separator).any(|cell| cell == NULL_MARK)
    };
    // A quote means nothing in the text format. Otherwise, every second piece between quotes is outside of them.
    let unquoted = text.split('"').step_by(if separator == '\t' { 1 } else { 2 });
    text.contains(NULL_MARK) && unquoted.flat_map(str::lines).any(is_marked)
}

/// The number of escapes other than `\N`. `None` if some backslash cannot be one.
fn escapes(mut text: &str) -> Option<usize> {
    let mut count = 0;
    while let Some((_, rest)) = text.split_once('\\') {
        text = rest.strip_prefix(|next| ESCAPED.contains(next))?;
        count += usize::from(!rest.starts_with('N'));
    }
    Some(count)
}

/// Removes the space after each separator, if every separator has one, as in a file that a person has typed.
pub fn without_padding(text: &str, separator: char) -> Cow<'_, str> {
    let padded = format!("{separator} ");
    let head = text.lines().find(|line| !line.is_empty()).unwrap_or_default();
    if !head.split('"').step_by(2).any(|piece| piece.contains(&padded)) {
        return text.into();
    }
    let is_padded = |cell: &str| cell.starts_with([' ', '\r', '\n']);
    let (mut plain, last) = (String::new(), text.matches('"').count());
    // Every second piece between quotes is outside of them, provided that all quotes enclose whole cells.
    for (at, piece) in text.split('"').enumerate() {
        plain += if at > 0 { "\"" } else { "" };
        if at % 2 == 1 {
            plain += piece;
            continue;
        }
        let ends_cell = at == 0 || piece.starts_with([separator, '\r', '\n']);
        let begins_cell = at == last || piece.ends_with(&padded) || piece.ends_with([separator, '\r', '\n']);
        // A quote may follow its separator directly.
        let cells = piece.strip_suffix(separator).unwrap_or(piece).split(separator);
        if !(piece.is_empty() || ends_cell && begins_cell && cells.skip(1).all(is_padded)) {
            return text.into();
        }
        plain += &piece.replace(&padded, separator.encode_utf8(&mut [0; 4]));
    }
    plain.into()
}

/// The empty lines outside of quotes, which the reader skips.
pub fn empty_lines(text: &str) -> usize {
    let unquoted = text.trim_start_matches(['\r', '\n']).split('"').step_by(2);
    unquoted.flat_map(|piece| piece.split_inclusive('\n').skip(1)).filter(|line| matches!(*line, "\n" | "\r\n")).count()
}
