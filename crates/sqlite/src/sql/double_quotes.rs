//! Handles SQLite's double-quoted string literals, a legacy feature that turns an unknown "identifier" into a string.
//!
//! The feature is off, because it hides a misspelt "column". But the triggers and views of an imported file may rely on
//! it, and must keep working.

use rusqlite::config::DbConfig::SQLITE_DBCONFIG_DQS_DML;
use rusqlite::{Connection, Error};

use super::Failure;

/// Runs a statement. If it fails at an unknown column, it runs again with the feature on. Its own double quotes become
/// backticks for that run, so that only triggers and views can use the feature.
pub(crate) fn allow_in_schema<T>(
    connection: &Connection,
    sql: &str,
    mut run: impl FnMut(&str) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let was_autocommit = connection.is_autocommit();
    match run(sql) {
        // Do not retry if the failure has rolled the transaction back.
        Err(first) if is_unknown_column(&first) && connection.is_autocommit() == was_autocommit => {
            connection.set_db_config(SQLITE_DBCONFIG_DQS_DML, true)?;
            let second = run(&with_backticks(sql));
            connection.set_db_config(SQLITE_DBCONFIG_DQS_DML, false)?;
            second
        }
        result => result,
    }
}

fn is_unknown_column(failure: &Failure) -> bool {
    // `Unknown` is rusqlite's name for the generic `SQLITE_ERROR`.
    match failure {
        Failure::Sqlite(
            Error::SqliteFailure(code, Some(message)) | Error::SqlInputError { error: code, msg: message, .. },
        ) => code.code == rusqlite::ErrorCode::Unknown && message.contains("no such column"),
        _ => false,
    }
}

/// Replaces double quotes by backticks. SQLite never reads a name in backticks as a string.
fn with_backticks(mut sql: &str) -> String {
    let mut strict = String::new();
    while !sql.is_empty() {
        let token;
        (token, sql) = sql.split_at(slimcluster_script::token_length(sql));
        match token.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
            // Undo the escaping of double quotes, and escape backticks instead.
            Some(name) => strict.extend(["`", &name.replace("\"\"", "\"").replace('`', "``"), "`"]),
            None => strict.push_str(token),
        }
    }
    strict
}
