//! Imports a SQLite file, one of its tables, a script or a CSV file, each in one transaction.

use std::fs::File;
use std::io::{Cursor, Read as _};
use std::path::Path;

use serde_json::json;
use ureq::SendBody;

use super::csv_file;
use super::remote::{Cell, Part, Remote, add_step};
use super::statements::{Kind, Splitter};
use crate::node::Failure;
use crate::text::{line, number};

const MAGIC: &[u8] = b"SQLite format 3\0";

/// Returns a sentence about the result. A text is CSV if it has a table, or ends with `.csv` or `.tsv`.
/// `into` is a new name for the table of a SQLite file.
pub fn import(remote: &Remote, path: &Path, table: Option<&str>, into: Option<&str>) -> Result<String, Failure> {
    if !remote.may_write {
        return Err("this shell only reads: start it with --write".to_owned().into());
    }
    let named = |failure: Failure| Failure { reason: format!("{}: {}", path.display(), failure.reason), ..failure };
    read_and_send(remote, path, table, into).map_err(named)
}

fn read_and_send(remote: &Remote, path: &Path, table: Option<&str>, into: Option<&str>) -> Result<String, Failure> {
    let unread = |error: std::io::Error| error.to_string();
    let mut file = File::open(path).map_err(unread)?;
    let mut bytes = Vec::new();
    file.by_ref().take(MAGIC.len() as u64).read_to_end(&mut bytes).map_err(unread)?;
    if bytes == MAGIC {
        check_alone(&path.canonicalize().map_err(unread)?)?;
        if let Some(table) = table {
            return one_table(remote, File::open(path).map_err(unread)?, table, into);
        }
        remote.send("fill", File::open(path).map_err(unread)?, &mut |_| Ok(()))?;
        return Ok("the database has the content of the file".to_owned());
    }
    if into.is_some() {
        return Err("only the table of a SQLite file takes a new name".to_owned().into());
    }
    file.read_to_end(&mut bytes).map_err(unread)?;
    let text = decoded(bytes)?;
    let is_csv = path.extension().is_some_and(|it| it.eq_ignore_ascii_case("csv") || it.eq_ignore_ascii_case("tsv"));
    let mut body = match table.or(path.file_stem().and_then(|stem| stem.to_str()).filter(|_| is_csv)) {
        Some(table) => csv_file::steps(remote, &text, table)?,
        None => steps_of_script(&text)?,
    };
    body.splice(..0, remote.settings.iter().copied());
    Ok(format!("rows imported: {}", number(remote.send("import", body, &mut |_| Ok(()))?)))
}

/// This program has no SQLite, so the node reads the file.
fn one_table(remote: &Remote, file: File, table: &str, into: Option<&str>) -> Result<String, Failure> {
    let head = Cursor::new(line(&json!({ "table": table, "into": into })));
    let mut note = String::new();
    let added = remote.send("table", SendBody::from_owned_reader(head.chain(file)), &mut |part| {
        if let Part::Row(row) = part
            && let [Cell::Integer(count @ 1..)] = row[..]
        {
            note = format!(
                "\nrows left alone, because their keys now have other values: {}. To compare them, add --into NEW_TABLE",
                number(count.unsigned_abs())
            );
        }
        Ok(())
    })?;
    Ok(format!("rows imported: {}{note}", number(added)))
}

/// Only the main file travels.
fn check_alone(path: &Path) -> Result<(), String> {
    let has_content = |suffix: &&str| {
        let mut companion = path.as_os_str().to_owned();
        companion.push(suffix);
        std::fs::metadata(companion).is_ok_and(|file| file.len() > 0)
    };
    let remedy = "write a whole copy with `sqlite3 FILE \"VACUUM INTO 'copy.db'\"`, and import that";
    let companion = ["-wal", "-journal"].into_iter().find(has_content);
    companion.map_or(Ok(()), |suffix| Err(format!("its {suffix} file has a part of the data: {remedy}")))
}

/// Reads UTF-8, or UTF-16 with a byte order mark. Other encodings are refused, because a guess would change the data.
pub fn decoded(bytes: Vec<u8>) -> Result<String, String> {
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        let (units, rest) = bytes.as_chunks();
        let text = char::decode_utf16(units.iter().copied().map(unit)).collect::<Result<String, _>>();
        text.ok().filter(|_| rest.is_empty()).ok_or("its UTF-16 is damaged: save it as UTF-8")
    };
    let mut text = match bytes[..] {
        [0xff, 0xfe, ..] => utf16(u16::from_le_bytes)?,
        [0xfe, 0xff, ..] => utf16(u16::from_be_bytes)?,
        _ => String::from_utf8(bytes).map_err(|error| {
            let line = error.as_bytes()[..error.utf8_error().valid_up_to()].split(|byte| *byte == b'\n').count();
            format!("line {line} is not UTF-8: save the file as UTF-8, or unpack it")
        })?,
    };
    text.drain(..text.len() - text.trim_start_matches('\u{feff}').len());
    Ok(text)
}

/// The script's own `BEGIN` and `COMMIT` only show whether it is whole.
fn steps_of_script(text: &str) -> Result<Vec<u8>, String> {
    // Only a line feed ends a comment, so one would hide all later statements.
    if !text.contains('\n') && text.contains('\r') {
        return Err("its lines end with CR alone: save it with the line ends of Unix or Windows".to_owned());
    }
    let mut splitter = Splitter::default();
    let mut statements: Vec<_> =
        (1..).zip(text.split_inclusive('\n')).flat_map(|(n, it)| splitter.push(n, it)).collect();
    statements.extend(splitter.finish());
    let mut body = Vec::new();
    let mut has_begun = false;
    let mut lacks_commit = false;
    for statement in statements {
        let kind = statement.kind();
        if has_begun {
            statement.check_for_transaction()?;
        } else if matches!(kind, Kind::Savepoint | Kind::Other) {
            has_begun = true;
            add_step(&mut body, &json!({ "sql": "BEGIN IMMEDIATE" }));
        }
        let sql = match kind {
            Kind::Rollback => {
                return Err(format!("line {} has ROLLBACK, like the dump of a damaged file", statement.line));
            }
            _ if statement.writes_schema() => {
                let remedy = "make a SQLite file with `sqlite3 new.db < FILE`, and import that";
                return Err(format!(
                    "line {} edits the schema, like a dump of virtual tables: {remedy}",
                    statement.line
                ));
            }
            // Compiling it finds a missing semicolon.
            Kind::Begin | Kind::Commit => {
                lacks_commit = kind == Kind::Begin;
                format!("EXPLAIN {}", statement.sql)
            }
            Kind::Savepoint | Kind::Setting | Kind::Other => statement.sql,
        };
        add_step(&mut body, &json!({ "sql": sql, "line": statement.line }));
    }
    if lacks_commit || !has_begun {
        return Err("it has no statement, or BEGIN without COMMIT: check that the file is whole".to_owned());
    }
    add_step(&mut body, &json!({ "sql": "COMMIT" }));
    Ok(body)
}
