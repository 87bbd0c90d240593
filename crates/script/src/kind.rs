//! Classifies the statements of a script that need special handling: transaction control, pragmas, `VACUUM`, and the
//! dot commands of the `sqlite3` program. All other SQL is [`Kind::Other`].

use crate::text::{begins_with, is_among, is_command, words};

/// These pragmas tune a local file, and change no result.
const TUNING: &str = "automatic_index busy_timeout cache_size cache_spill checkpoint_fullfsync fullfsync journal_mode \
                      journal_size_limit locking_mode mmap_size page_size synchronous temp_store threads \
                      wal_autocheckpoint wal_checkpoint";
/// These dot commands of `sqlite3` change only what it prints, or how it reacts to errors.
const DISPLAY: &str = "bail changes crlf databases echo eqp fullschema header headers indexes indices mode nullvalue \
                       print schema separator show stats tables timeout timer width";
/// Only this many words are examined, because a statement without its semicolon may run on for megabytes.
const WORDS_MAX: usize = 16;

/// Names and values are in lower case, and without quotes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    Begin,
    Commit,
    Rollback,
    Savepoint(String),
    Release(String),
    RollbackTo(String),
    /// A pragma with an argument.
    Pragma(Pragma),
    /// A pragma that means nothing in a cluster.
    Tuning,
    /// `VACUUM` of the database itself.
    Vacuum,
    /// A dot command without an effect on any file.
    Display,
    /// `.quit`, `.exit`, or either word without its dot. The script ends here.
    Quit,
    /// Any other dot command.
    Command,
    Other,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pragma {
    pub name: String,
    /// The argument, read as a boolean.
    pub is_on: bool,
}

impl Kind {
    pub fn of(sql: &str) -> Kind {
        if !is_command(sql) && !begins_with(sql, &["begin commit end rollback savepoint release pragma vacuum"]) {
            return Kind::Other;
        }
        let words: Vec<String> = words(sql).filter(|word| *word != ";").take(WORDS_MAX).map(plain).collect();
        match &words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
            ["begin", ..] => Kind::Begin,
            ["commit" | "end", ..] => Kind::Commit,
            ["rollback", between @ .., name] if between.contains(&"to") => Kind::RollbackTo((*name).to_owned()),
            ["rollback", ..] => Kind::Rollback,
            ["savepoint", name] => Kind::Savepoint((*name).to_owned()),
            ["release", .., name] => Kind::Release((*name).to_owned()),
            // The first form names a schema, as in `PRAGMA main.foreign_keys`.
            ["pragma", _, ".", rest @ ..] | ["pragma", rest @ ..] => of_pragma(rest),
            ["vacuum"] | ["vacuum", "main"] => Kind::Vacuum,
            ["exit" | "quit"] | [".", "exit" | "quit" | "q"] | [".", "exit", "0"] => Kind::Quit,
            // `#` begins a comment. Dumps switch the defensive mode off, which `Script` does itself where it is needed.
            ["#", ..] | [".", "dbconfig", "defensive", _] => Kind::Display,
            [".", name, ..] if is_among(name, DISPLAY) => Kind::Display,
            [".", ..] => Kind::Command,
            _ => Kind::Other,
        }
    }
}

/// Classifies the words after `PRAGMA`. Only complete forms count: if a missing semicolon has joined the next statement
/// to a pragma that is skipped, that statement would be skipped too.
fn of_pragma(words: &[&str]) -> Kind {
    let (name, value) = match *words {
        ["wal_checkpoint"] => return Kind::Tuning,
        [name, "=", value] | [name, "(", value, ")"] => (name, value),
        // A sign and a decimal point are words of their own. SQLite reads a negative number as false.
        [name, "=", "+", value] | [name, "(", "+", value, ")"] | [name, "=", value, ".", _] => (name, value),
        [name, "=", "-", _] | [name, "(", "-", _, ")"] => (name, "off"),
        _ => return Kind::Other,
    };
    if is_among(name, TUNING) || name == "encoding" && is_among(value, "utf-8 utf8") {
        return Kind::Tuning;
    }
    let is_on = is_among(value, "on true yes") || value.parse::<u8>().is_ok_and(|number| number > 0);
    Kind::Pragma(Pragma { name: name.to_owned(), is_on })
}

/// A word in lower case, and without its quotes.
pub(crate) fn plain(word: &str) -> String {
    word.trim_matches(['\'', '"', '`', '[', ']']).to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_spelling_has_its_kind() {
        let keys = |is_on| Kind::Pragma(Pragma { name: "foreign_keys".to_owned(), is_on });
        for (sql, kind) in [
            ("PRAGMA main.\"foreign_keys\" ('ON');", keys(true)),
            ("pragma /* a */ foreign_keys=0", keys(false)),
            ("PRAGMA foreign_keys = +0", keys(false)),
            ("PRAGMA foreign_keys", Kind::Other),
            ("PRAGMA cache_size = -2000;", Kind::Tuning),
            ("PRAGMA synchronous = OFF\nDELETE FROM a;", Kind::Other),
            ("rollback transaction to savepoint [A];", Kind::RollbackTo("a".to_owned())),
            ("End;", Kind::Commit),
            ("VACUUM INTO 'a'", Kind::Other),
            (".headers on", Kind::Display),
            (".backup a", Kind::Command),
            ("EXIT;", Kind::Quit),
        ] {
            assert_eq!(Kind::of(sql), kind, "{sql}");
        }
    }
}
