//! Simple checks on SQL text, without a parser: the first keywords of a statement, the quoting of names, and the hash
//! of a migration.

use xxhash_rust::xxh3::xxh3_64;

use crate::{SqlError, SqlErrorKind};

/// The names of the tables of this crate begin with this.
pub(crate) const OWN_PREFIX: &str = "_slimcluster";
/// This and the next are reasons for refusing a statement.
pub(crate) const TRANSACTIONS: &str = "transaction control is not allowed: each call is one transaction already";
pub(crate) const OTHER_FILES: &str = "ATTACH and DETACH are not allowed, because other files are not on every node";

pub(crate) fn check_characters(sql: &str) -> Result<(), SqlError> {
    let reason =
        "the SQL has a NUL character, after which SQLite would ignore the rest: pass such a text as a parameter";
    if sql.contains('\0') { Err(SqlError::new(SqlErrorKind::NotAllowed, reason)) } else { Ok(()) }
}

pub(crate) fn first_word(sql: &str) -> &str {
    without_comments(sql).split(|letter: char| !letter.is_ascii_alphabetic()).next().unwrap_or_default()
}

/// Skips everything before the first statement.
pub(crate) fn without_comments(mut sql: &str) -> &str {
    loop {
        sql = sql.trim_start_matches(|letter: char| letter.is_whitespace() || matches!(letter, ';' | '\u{feff}'));
        sql = match (sql.strip_prefix("--"), sql.strip_prefix("/*")) {
            (Some(rest), _) => rest.split_once('\n').map_or("", |(_, rest)| rest),
            (_, Some(rest)) => rest.split_once("*/").map_or("", |(_, rest)| rest),
            _ => return sql,
        };
    }
}

pub(crate) fn is_any_of(name: &str, names: &[&str]) -> bool {
    names.iter().any(|known| name.eq_ignore_ascii_case(known))
}

pub(crate) fn begins_with(name: &str, prefix: &str) -> bool {
    name.get(..prefix.len()).is_some_and(|beginning| beginning.eq_ignore_ascii_case(prefix))
}

/// A name as an identifier of SQL.
pub(crate) fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// White space does not count, so that another line ending or indentation changes nothing.
pub(crate) fn hash_of_migration(sql: &str) -> String {
    format!("{:016x}", xxh3_64(sql.trim_start_matches('\u{feff}').split_whitespace().collect::<String>().as_bytes()))
}

/// `hash` is that of the applied migration with the same number.
pub(crate) fn check_migration(sql: &str, hash: &str) -> Result<(), SqlError> {
    let changed = "the database has applied another text with this number: undo the change, and add a new migration";
    if hash_of_migration(sql) == hash { Ok(()) } else { Err(SqlError::invalid(changed)) }
}

/// Whether the statement begins or ends a whole transaction.
pub(crate) fn controls_transaction(sql: &str) -> bool {
    // `ROLLBACK TO` only goes back to a savepoint.
    let is_rollback = is_any_of(first_word(sql), &["rollback"]) && !words(sql).take(4).any(|it| is_any_of(it, &["to"]));
    is_rollback || is_any_of(first_word(sql), &["begin", "commit", "end"])
}

/// Whether a pragma changes no setting and no file.
pub(crate) fn only_reads(pragma: &str, argument: Option<&str>) -> bool {
    if argument.is_none() {
        return !is_any_of(pragma, &["wal_checkpoint"]);
    }
    is_any_of(pragma, &["table_info", "table_xinfo", "table_list", "index_info", "index_xinfo", "index_list"])
        || is_any_of(pragma, &["foreign_key_list", "foreign_key_check", "integrity_check", "quick_check"])
}

/// The words at the beginning of a statement, up to the first other sign.
pub(crate) fn words(mut sql: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let word = first_word(sql);
        sql = &without_comments(sql)[word.len()..];
        (!word.is_empty()).then_some(word)
    })
}
