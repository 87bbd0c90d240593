//! A tokenizer for SQL scripts: decodes a file, and splits it into statements by the rules of `sqlite3_complete`.

use std::borrow::Cow;

use encoding_rs::{Encoding, UTF_8};

/// One statement or dot command, without the comments before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Statement<'a> {
    pub sql: &'a str,
    /// The line on which it begins, from 1.
    pub line: u64,
}

/// Reads UTF-8, or UTF-16 with a byte order mark. Other encodings are refused, because a guess would change the data.
pub fn decode(bytes: Vec<u8>) -> Result<String, String> {
    let mut text = match UTF_8.decode(&bytes) {
        (_, encoding, true) if encoding != UTF_8 => return Err("its UTF-16 is damaged: save it as UTF-8".to_owned()),
        (.., true) => {
            let line = bytes[..Encoding::utf8_valid_up_to(&bytes)].split(|byte| *byte == b'\n').count();
            return Err(format!("line {line} is not UTF-8: save the file as UTF-8, or unpack it"));
        }
        (Cow::Owned(text), ..) => text,
        // A dump may be large, so its bytes are not copied.
        (Cow::Borrowed(_), ..) => String::from_utf8(bytes).map_err(|error| error.to_string())?,
    };
    // Drops the byte order mark.
    text.drain(..text.len() - text.trim_start_matches('\u{feff}').len());
    Ok(text)
}

/// Splits a script into its statements. The last one needs no semicolon.
pub fn split(text: &str) -> impl Iterator<Item = Statement<'_>> {
    // `start..end` is the previous statement, and `line` is the line on which it began.
    let (mut start, mut end, mut line) = (0, 0, 1);
    std::iter::from_fn(move || {
        let first = offset(text, words(&text[end..]).find(|word| *word != ";")?);
        line += text[start..first].matches('\n').count() as u64;
        (start, end) = (first, first + statement_length(&text[first..]));
        Some(Statement { sql: &text[start..end], line })
    })
}

/// Whether `text` ends between two statements, so that a further line would begin a new one.
pub fn is_complete(text: &str) -> bool {
    // A dot on a new line becomes a statement of its own only if nothing before it is still open.
    split(&format!("{text}\n.")).last().is_some_and(|last| last.sql == ".")
}

/// The tokens, without spaces and comments.
pub fn words(mut sql: &str) -> impl Iterator<Item = &str> + Clone {
    let tokens = std::iter::from_fn(move || {
        sql = sql.trim_start_matches(|it: char| it.is_whitespace() || it == '\u{feff}');
        // A name or a number runs up to this position. If that is 0, the token is a quote, a comment or a symbol.
        let name_end = sql.find(|it: char| it.is_ascii() && !it.is_ascii_alphanumeric() && !matches!(it, '_' | '$'));
        let token;
        (token, sql) =
            sql.split_at(if name_end == Some(0) { token_length(sql) } else { name_end.unwrap_or(sql.len()) });
        (!token.is_empty()).then_some(token)
    });
    tokens.filter(|token| !token.starts_with("--") && !token.starts_with("/*"))
}

/// The bytes of the comment, the quoted text or the single character with which `sql` begins.
pub fn token_length(sql: &str) -> usize {
    let end = |from: usize, closing: &str| sql[from..].find(closing).map_or(sql.len(), |at| from + at + closing.len());
    match sql.as_bytes() {
        [quote @ (b'\'' | b'"' | b'`'), ..] => {
            let mut length = 0;
            // A doubled quote belongs to the text.
            while sql[length..].starts_with(&sql[..1]) {
                let closing = sql[length + 1..].find(char::from(*quote));
                length = closing.map_or(sql.len(), |at| length + at + 2);
            }
            length
        }
        [b'[', ..] => end(1, "]"),
        [b'-', b'-', ..] => end(2, "\n"),
        [b'/', b'*', ..] => end(2, "*/"),
        _ => sql.chars().next().map_or(0, char::len_utf8),
    }
}

/// Whether the first words of `sql` match `pattern`. Each of its parts lists the choices for one word, as for
/// [`is_among`].
pub fn begins_with(sql: &str, pattern: &[&str]) -> bool {
    let mut words = words(sql);
    pattern.iter().all(|choices| words.next().is_some_and(|word| is_among(word, choices)))
}

/// Whether `word` is one of the `choices`, which spaces separate. Case does not count.
pub fn is_among(word: &str, choices: &str) -> bool {
    // For such short pieces, a loop over bytes is faster than the search of `str::split`.
    choices.as_bytes().split(|byte| *byte == b' ').any(|choice| word.as_bytes().eq_ignore_ascii_case(choice))
}

/// Quotes and escapes `text` for SQL. A name takes `"`, and a string `'`.
pub fn quoted(text: &str, quote: char) -> String {
    let mut quoted = String::with_capacity(text.len() + 2);
    // Each piece gets quotes of its own, which doubles those between two pieces.
    for piece in text.split(quote) {
        quoted.push(quote);
        quoted.push_str(piece);
        quoted.push(quote);
    }
    quoted
}

/// Whether `text` begins with a command of the `sqlite3` program, which ends with its line. A line with `#` is a
/// comment there.
pub(crate) fn is_command(text: &str) -> bool {
    text.starts_with(['.', '#']) || begins_with(text, &["exit quit"])
}

/// The bytes of the first statement of `text`, with its semicolon.
fn statement_length(text: &str) -> usize {
    if is_command(text) {
        return text.lines().next().map_or(0, |line| line.trim_end().len());
    }
    // Skips the optional words of `EXPLAIN QUERY PLAN CREATE TEMP TRIGGER`.
    let mut head = words(text).filter(|word| !is_among(word, "explain query plan temp temporary"));
    let is_trigger = ["create", "trigger"].iter().all(|wanted| head.next().is_some_and(|it| is_among(it, wanted)));
    // The two words before the present one.
    let mut before = ["", ""];
    for word in words(text) {
        // The body of a trigger has semicolons of its own, so a trigger ends only at `; END ;`.
        if word == ";" && (!is_trigger || before[0] == ";" && is_among(before[1], "end")) {
            return offset(text, word) + 1;
        }
        before = [before[1], word];
    }
    text.len()
}

/// The position of `part`, which must be a slice of `text`.
fn offset(text: &str, part: &str) -> usize {
    part.as_ptr().addr() - text.as_ptr().addr()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_semicolon_outside_texts_comments_and_triggers_ends_a_statement() {
        let statements = [
            "SELECT 'é'';\r\n;', [;], \";\" /* ; ' */ -- ;\n, 1-2;",
            "create temp trigger t after insert on a begin select case 1 when 1 then 2 end;\n END ;",
            ".print it's; here",
            "SELECT\n.5;",
            "exit",
            "SELECT 'open; end",
        ];
        let script = format!("\u{feff}{}", statements.join("\r\n ; -- it's\n/* a\n; */"));
        assert_eq!(split(&script).map(|it| it.sql).collect::<Vec<_>>(), statements);
        assert_eq!(split(&script).nth(1).unwrap().line, 6);
        assert!(["", "a; -- b", ".a"].into_iter().all(is_complete));
        assert!(!["a", "a; /* b", "a ';"].into_iter().any(is_complete));
    }
}
