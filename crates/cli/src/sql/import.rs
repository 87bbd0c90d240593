//! Imports a SQLite file, a script or a CSV file, each in one transaction.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use serde_json::json;

use super::output::looks_like_formula;
use super::remote::{Remote, add_step};
use super::statements::{Kind, Splitter};
use crate::node::Failure;
use crate::text::number;

const MAGIC: &[u8] = b"SQLite format 3\0";
/// The reader of CSV takes the rest of a file for one cell if a quote is not closed. This last line shows that.
const LAST_LINE: &str = "\0end";
const NEVER_NULL: &str = "SELECT lower(name) FROM pragma_table_info(?) WHERE \"notnull\" AND type NOT LIKE '%int%' \
                          AND (type = '' OR type LIKE '%text%' OR type LIKE '%char%')";

/// Returns a sentence about the result. A file is CSV if it has a table, or ends with `.csv` or `.tsv`.
pub fn import(remote: &Remote, path: &Path, table: Option<&str>) -> Result<String, Failure> {
    if !remote.may_write {
        return Err("this shell only reads: start it with --write".to_owned().into());
    }
    let named = |failure: Failure| Failure { reason: format!("{}: {}", path.display(), failure.reason), ..failure };
    read_and_send(remote, path, table).map_err(named)
}

fn read_and_send(remote: &Remote, path: &Path, table: Option<&str>) -> Result<String, Failure> {
    let unread = |error: std::io::Error| error.to_string();
    let mut file = File::open(path).map_err(unread)?;
    let mut bytes = Vec::new();
    file.by_ref().take(MAGIC.len() as u64).read_to_end(&mut bytes).map_err(unread)?;
    if bytes == MAGIC {
        check_alone(&path.canonicalize().map_err(unread)?, table)?;
        remote.send("fill", File::open(path).map_err(unread)?, &mut |_| Ok(()))?;
        return Ok("the database has the content of the file".to_owned());
    }
    file.read_to_end(&mut bytes).map_err(unread)?;
    let text = decoded(bytes)?;
    let is_csv = path.extension().is_some_and(|it| it.eq_ignore_ascii_case("csv") || it.eq_ignore_ascii_case("tsv"));
    let body = match table.or(path.file_stem().and_then(|stem| stem.to_str()).filter(|_| is_csv)) {
        Some(table) => steps_of_csv(&text, table, &remote.texts(NEVER_NULL, table)?)?,
        None => steps_of_script(&text)?,
    };
    Ok(format!("rows imported: {}", number(remote.send("import", body, &mut |_| Ok(()))?)))
}

/// Only the main file travels.
fn check_alone(path: &Path, table: Option<&str>) -> Result<(), String> {
    if table.is_some() {
        return Err("a SQLite file fills the whole database, so name no table".to_owned());
    }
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
    let mut splitter = Splitter::default();
    let mut statements: Vec<_> =
        (1..).zip(text.split_inclusive('\n')).flat_map(|(n, it)| splitter.push(n, it)).collect();
    statements.extend(splitter.finish());
    let mut body = Vec::new();
    let mut has_begun = false;
    let mut lacks_commit = false;
    for statement in statements {
        let kind = statement.kind();
        // Within a transaction, SQLite ignores `PRAGMA foreign_keys`.
        if kind == Kind::Other && !std::mem::replace(&mut has_begun, true) {
            add_step(&mut body, &json!({ "sql": "BEGIN IMMEDIATE" }));
        }
        let sql = match kind {
            Kind::Rollback => {
                return Err(format!("line {} has ROLLBACK, like the dump of a damaged file", statement.line));
            }
            Kind::Setting if has_begun && statement.switches_keys_off() => {
                return Err(format!("line {} would have no effect: move it to the beginning", statement.line));
            }
            // Compiling it finds a missing semicolon.
            Kind::Begin | Kind::Commit => {
                lacks_commit = kind == Kind::Begin;
                format!("EXPLAIN {}", statement.sql)
            }
            Kind::Setting | Kind::Other => statement.sql,
        };
        add_step(&mut body, &json!({ "sql": sql, "line": statement.line }));
    }
    if lacks_commit || !has_begun {
        return Err("it has no statement, or BEGIN without COMMIT: check that the file is whole".to_owned());
    }
    add_step(&mut body, &json!({ "sql": "COMMIT" }));
    Ok(body)
}

/// An empty cell is `NULL`, except in the text columns `never_null`.
fn steps_of_csv(text: &str, table: &str, never_null: &[String]) -> Result<Vec<u8>, String> {
    let mut rows = rows_of(text);
    let (_, mut names) = rows.next().ok_or("it is empty: its first line must name the columns")??;
    names.iter_mut().for_each(|name| *name = name.trim().to_owned());
    let lower: Vec<String> = names.iter().map(|name| name.to_ascii_lowercase()).collect();
    if let Some(at) = (0..names.len()).find(|at| lower[*at].is_empty() || lower[..*at].contains(&lower[*at])) {
        return Err(format!("column {} needs a name of its own in the first line", at + 1));
    }
    let quoted = |name: &str| format!("\"{}\"", name.replace('"', "\"\""));
    let list = |suffix: &str| names.iter().map(|name| quoted(name) + suffix).collect::<Vec<_>>().join(", ");
    let table = quoted(table);
    let mut insert = Some(format!("INSERT INTO {table} ({}) VALUES ({})", list(""), vec!["?"; names.len()].join(", ")));
    let mut body = Vec::new();
    add_step(&mut body, &json!({ "sql": "BEGIN IMMEDIATE" }));
    add_step(&mut body, &json!({ "sql": format!("CREATE TABLE IF NOT EXISTS {table} ({})", list(" TEXT")) }));
    for row in rows {
        let (line, cells) = row?;
        if cells.len() != names.len() {
            return Err(format!("line {line} has {} cells, but the first line has {}", cells.len(), names.len()));
        }
        let params = cells
            .iter()
            .zip(&lower)
            .map(|(cell, name)| (!cell.is_empty() || never_null.contains(name)).then_some(cell));
        add_step(&mut body, &json!({ "sql": insert.take(), "params": params.collect::<Vec<_>>(), "line": line }));
    }
    add_step(&mut body, &json!({ "sql": "COMMIT" }));
    Ok(body)
}

/// The cells of each row, with its line. The first line shows the separator.
fn rows_of(text: &str) -> impl Iterator<Item = Result<(u64, Vec<String>), String>> {
    let first = text.split(['\r', '\n']).find(|line| !line.is_empty()).unwrap_or_default();
    let unquoted: String = first.split('"').step_by(2).collect();
    let separator = ['\t', ';', ','].into_iter().max_by_key(|it| unquoted.matches(*it).count()).unwrap_or(',');
    let input = text.as_bytes().chain(&b"\n"[..]).chain(LAST_LINE.as_bytes());
    let reader =
        csv::ReaderBuilder::new().has_headers(false).flexible(true).delimiter(separator as u8).from_reader(input);
    // Excel names the separator in a line of its own.
    let records = reader.into_records().skip(usize::from(first == format!("sep={separator}")));
    records.filter(|record| !matches!(record, Ok(it) if it.as_slice() == LAST_LINE)).map(|record| {
        let record = record.map_err(|error| error.to_string())?;
        // The position of a record lies before the line breaks that precede it.
        let line = record.position().map_or(0, |at| {
            let rest = text.as_bytes().get(at.byte() as usize..).unwrap_or_default().iter();
            at.line() + rest.take_while(|byte| b"\r\n".contains(byte)).filter(|byte| **byte == b'\n').count() as u64
        });
        if record.as_slice().ends_with(LAST_LINE) {
            return Err(format!("line {line} opens a quote that never closes: check that the file is whole"));
        }
        let unprotected =
            |cell: &str| cell.strip_prefix('\'').filter(|it| looks_like_formula(it)).unwrap_or(cell).to_owned();
        Ok((line, record.iter().map(unprotected).collect()))
    })
}
