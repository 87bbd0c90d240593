//! Classifies the SQL statement that asks for a lock, by its first words and SQLite's read-only flag.
//!
//! The session uses the result to predict writes, to recognize migrations, and to notice when the columns that a driver
//! has cached may be outdated.

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The tables in which sqlx, diesel, sea-orm and refinery record migrations end like this.
const HISTORY_TABLES: [&str; 2] = ["_migrations", "_schema_history"];
/// These pragmas return the header's counts of pages, or hide the error of a read.
const WHOLE_FILE_PRAGMAS: [&str; 4] = ["integrity_check", "quick_check", "page_count", "freelist_count"];
/// A statement names its table within this many bytes. The rest may be large, and holds the user's data.
const HEAD_BYTES: usize = 96;

/// The default stands for work without a statement, such as loading the schema or a backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Statement {
    /// Identifies the statement: a hash of its text, and of whether a transaction was open.
    pub hash: u64,
    pub kind: StatementKind,
    /// It creates or writes a table in which a driver records migrations, or reads or sets `PRAGMA user_version`.
    pub is_about_migrations: bool,
    /// It begins a transaction, or belongs to one.
    pub is_of_transaction: bool,
    /// Its text has a `*`, so the schema may decide which columns it returns.
    pub has_star: bool,
    pub is_vacuum: bool,
    /// It is one of the `WHOLE_FILE_PRAGMAS`.
    pub is_about_whole_file: bool,
    /// It has the exact text with which `sqlite3_serialize` begins: `PRAGMA "main".page_count`, or another schema.
    pub may_serialize: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum StatementKind {
    #[default]
    Query,
    /// It takes the write lock of the same files each time, such as `INSERT` and `BEGIN IMMEDIATE`.
    Change,
    /// It may change the schema, such as `CREATE TABLE IF NOT EXISTS`.
    Definition,
    /// It may write, such as a pragma.
    Other,
}

impl Statement {
    pub fn new(sql: &[u8], is_read_only: bool, is_in_transaction: bool) -> Self {
        let text = without_comments(sql);
        // The head ends at the first string literal, so that a value cannot look like the name of a table.
        let head = text[..text.len().min(HEAD_BYTES)].split(|byte| *byte == b'\'').next().unwrap_or_default();
        let begins = |word: &&str| head.get(..word.len()).is_some_and(|it| it.eq_ignore_ascii_case(word.as_bytes()));
        let names = |word: &&str| head.windows(word.len()).any(|it| it.eq_ignore_ascii_case(word.as_bytes()));
        let kind = match is_read_only {
            true => StatementKind::Query,
            // `VACUUM INTO` writes only another file. That name is new each time, so the predictor could not learn
            // this.
            false if begins(&"vacuum") && names(&"into") => StatementKind::Query,
            false if ["insert", "update", "delete", "replace", "with", "begin"].iter().any(begins) => {
                StatementKind::Change
            }
            false if ["create", "alter", "drop"].iter().any(begins) => StatementKind::Definition,
            false => StatementKind::Other,
        };
        let is_about_migrations =
            if begins(&"pragma") { names(&"user_version") } else { !is_read_only && HISTORY_TABLES.iter().any(names) };
        Statement {
            hash: xxh3_64_with_seed(sql, is_in_transaction.into()),
            kind,
            is_about_migrations,
            is_of_transaction: is_in_transaction || begins(&"begin"),
            has_star: text.contains(&b'*'),
            is_vacuum: kind == StatementKind::Other && begins(&"vacuum"),
            is_about_whole_file: begins(&"pragma") && words_before_arguments(head).any(is_whole_file_pragma),
            may_serialize: sql.starts_with(b"PRAGMA \"") && sql.ends_with(b"\".page_count"),
        }
    }

    pub fn has_sql(self) -> bool {
        self.hash != 0
    }

    /// Whether it records a migration as done.
    pub fn records_migration(self) -> bool {
        self.is_about_migrations && matches!(self.kind, StatementKind::Change | StatementKind::Other)
    }
}

fn words_before_arguments(pragma: &[u8]) -> impl Iterator<Item = &[u8]> {
    let name = pragma.split(|byte| b"(=".contains(byte)).next().unwrap_or_default();
    name.split(|byte| !byte.is_ascii_alphanumeric() && *byte != b'_')
}

pub(crate) fn is_whole_file_pragma(name: &[u8]) -> bool {
    WHOLE_FILE_PRAGMAS.iter().any(|pragma| name.eq_ignore_ascii_case(pragma.as_bytes()))
}

/// Skips everything at the beginning that SQLite skips: spaces, comments, semicolons and a byte order mark.
pub(crate) fn without_comments(mut sql: &[u8]) -> &[u8] {
    loop {
        let (rest, end): (_, &[u8]) = match sql.trim_ascii_start() {
            [b'-', b'-', rest @ ..] => (rest, b"\n"),
            [b'/', b'*', rest @ ..] => (rest, b"*/"),
            [b';', rest @ ..] | [0xef, 0xbb, 0xbf, rest @ ..] => {
                sql = rest;
                continue;
            }
            text => return text,
        };
        sql = rest.windows(end.len()).position(|it| it == end).map_or(&[], |at| &rest[at + end.len()..]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statements_are_told_apart_by_their_first_words() {
        for (sql, is_read_only, kind, is_about_migrations) in [
            ("SELECT * FROM _sqlx_migrations", true, StatementKind::Query, false),
            ("PRAGMA user_version", true, StatementKind::Query, true),
            (" -- insert\r\n/* a */ Insert INTO t VALUES (1)", false, StatementKind::Change, false),
            ("/* insert */ CREATE TABLE IF NOT EXISTS t (a)", false, StatementKind::Definition, false),
            ("\nCREATE TABLE IF NOT EXISTS __diesel_schema_migrations (", false, StatementKind::Definition, true),
            ("INSERT INTO \"seaql_migrations\" VALUES (?)", false, StatementKind::Change, true),
            ("\u{feff} ;; DELETE FROM t WHERE a = 'bird_migrations'", false, StatementKind::Change, false),
            ("/* open", false, StatementKind::Other, false),
        ] {
            let statement = Statement::new(sql.as_bytes(), is_read_only, false);
            assert_eq!((statement.kind, statement.is_about_migrations), (kind, is_about_migrations), "{sql}");
        }
    }

    #[test]
    fn only_some_pragmas_are_about_the_whole_file() {
        for (sql, is_about_whole_file) in [
            ("SELECT page_count FROM quick_checkouts", false),
            ("PRAGMA table_list", false),
            ("PRAGMA max_page_count", false),
            ("PRAGMA table_info(page_count)", false),
            ("PRAGMA quick_check(t)", true),
            ("/* check */ pragma main.Integrity_Check", true),
            ("PRAGMA \"main\".page_count", true),
        ] {
            assert_eq!(Statement::new(sql.as_bytes(), true, true).is_about_whole_file, is_about_whole_file, "{sql}");
        }
    }
}
