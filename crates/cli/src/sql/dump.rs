//! The shell's command `.dump`: prints the schema and the rows as SQL, in the format of `sqlite3`.
//!
//! It takes two requests. The first reads the schema, and the second reads all rows in one transaction, so that they
//! are consistent. The dump fails if the schema version has changed in between.

use std::io::{self, BufWriter, Write as _};

use serde_json::json;
use slimcluster_script::{Cell, begins_with, is_complete, quoted};

use super::remote::{Part, Remote, add_step};
use super::request::{MATCHING, Request};
use super::script::Sql;
use crate::node::Failure;

/// A longer row gets a warning, because a node takes statements of up to 64 MiB, and so could not import the dump.
const IMPORTED_BYTES_MAX: usize = 63 << 20;
/// Selects the version as a text, because [`Remote::texts`] returns only those.
const SCHEMA_VERSION: &str = "SELECT schema_version || '' FROM pragma_schema_version";
/// The columns that an `INSERT` takes. Only ordinary tables have rows of their own.
const COLUMNS: &str = r#"CASE WHEN type = 'table' AND rootpage
    THEN (SELECT group_concat(printf('"%w"', it.name)) FROM pragma_table_info(tbl_name, 'main') AS it) END"#;
/// Also selects the shadow tables, in which a virtual table keeps its rows.
const SHADOW_TABLES: &str = "OR name IN (SELECT part.name FROM pragma_table_list AS part, pragma_table_list AS whole
    WHERE part.type = 'shadow' AND whole.type = 'virtual' AND whole.name LIKE ?1
    AND rtrim(part.name, 'abcdefghijklmnopqrstuvwxyz') = whole.name || '_')";

pub fn dump(remote: &mut Remote, pattern: &str) -> Result<(), Failure> {
    let mut request = Request::default();
    request.add(&Sql::own(SCHEMA_VERSION));
    // `MATCHING` is the `FROM` and `WHERE` that select the schema objects by the pattern.
    let objects = format!("SELECT name, sql, {COLUMNS} {MATCHING} {SHADOW_TABLES} ORDER BY rowid");
    add_step(&mut request.steps, &json!({ "sql": objects, "params": [pattern] }));
    let schema = remote.texts(&request)?;
    // The first row is the schema version, and the others are the schema objects.
    let Some((version, objects)) = schema.split_first() else { return Ok(()) };
    let Plan { request, tables, end } = Plan::of(objects);

    let mut out = BufWriter::new(io::stdout());
    let mut tables = tables.into_iter();
    let mut table = None;
    let outcome = remote.run(remote.action(), &request, &mut |part| match (part, &table) {
        // The result of the next query begins.
        (Part::Head { .. }, _) => {
            let before;
            (before, table) = tables.next().unwrap_or_default();
            write!(out, "{before}")
        }
        (Part::Row(row), Some(table)) => {
            let values = row.iter().map(literal).collect::<Vec<_>>().join(",");
            if values.len() > IMPORTED_BYTES_MAX {
                eprintln!("a row is too large for --import: load this dump with sqlite3, and import that file");
            }
            writeln!(out, "INSERT INTO {table} VALUES({values});")
        }
        // This is the result of the first query: the schema version must be unchanged.
        (Part::Row(row), None) if matches!(&row[..], [Cell::Text(now)] if version.contains(now)) => Ok(()),
        _ => Err(io::Error::other("the schema changed during the dump: run .dump again")),
    });
    outcome?.check()?;
    Ok(writeln!(out, "{end}COMMIT;").and_then(|()| out.flush()).map_err(|error| format!("cannot print: {error}"))?)
}

/// The queries of the second request, and the SQL text to print around their rows.
#[derive(Default)]
struct Plan {
    request: Request,
    /// For each query: the text before its rows, and their table.
    tables: Vec<(String, Option<String>)>,
    /// Indexes and triggers come after all rows.
    end: String,
}

impl Plan {
    fn of(objects: &[Vec<String>]) -> Plan {
        let mut plan = Plan::default();
        plan.request.add(&Sql::own("BEGIN"));
        // This query has no table. Its result is only compared with the first request's version.
        plan.query(SCHEMA_VERSION, "PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;\n".to_owned(), None);
        // The tables with `AUTOINCREMENT`, whose counters are dumped too.
        let mut autoincrement_tables = Vec::new();
        for object in objects {
            let [name, sql, columns] = &object[..] else { continue };
            // The stored SQL may end within a comment, which would swallow the semicolon. Use the first ending that
            // completes it.
            let ended = ["", "\n", "*/"].map(|end| format!("{sql}{end};\n")).into_iter().find(|it| is_complete(it));
            let (table, text) = (quoted(name, '"'), quoted(name, '\''));
            // SQLite creates its internal tables by itself.
            if name.starts_with("sqlite_") {
                continue;
            } else if begins_with(sql, &["create", "virtual"]) {
                // As `sqlite3` does, write a virtual table directly into the schema. `CREATE` would make its shadow
                // tables again.
                let row = format!("INSERT INTO sqlite_master VALUES('table',{text},{text},0,{});", quoted(sql, '\''));
                plan.end += &format!("PRAGMA writable_schema=ON;\n{row}\nPRAGMA writable_schema=RESET;\n");
            } else if columns.is_empty() {
                // An index, view or trigger has no rows, and comes after all tables.
                plan.end.extend(ended);
            } else {
                let has_autoincrement =
                    slimcluster_script::words(sql).any(|it| it.eq_ignore_ascii_case("autoincrement"));
                autoincrement_tables.extend(has_autoincrement.then_some(text));
                // `NOT INDEXED` keeps the rows in the order of the table itself.
                let select = format!("SELECT {columns} FROM main.{table} NOT INDEXED");
                plan.query(&select, ended.unwrap_or_default(), Some(table));
            }
        }
        if !autoincrement_tables.is_empty() {
            let those = format!("sqlite_sequence WHERE name IN ({})", autoincrement_tables.join(","));
            // The `INSERT`s above have already created these counters, so the dump deletes them before it sets the true
            // values.
            plan.query(
                &format!("SELECT * FROM main.{those}"),
                format!("DELETE FROM {those};\n"),
                Some("sqlite_sequence".to_owned()),
            );
        }
        plan.request.add(&Sql::own("COMMIT"));
        plan
    }

    fn query(&mut self, sql: &str, before: String, table: Option<String>) {
        self.request.add(&Sql::own(sql));
        self.tables.push((before, table));
    }
}

fn literal(cell: &Cell) -> String {
    match cell {
        Cell::Null => "NULL".to_owned(),
        Cell::Integer(number) => number.to_string(),
        // SQL has no literal for infinity, but SQLite reads a number that overflows as one.
        Cell::Real { real } => real.replace("inf", "9e999"),
        Cell::Blob { hex } => format!("X'{hex}'"),
        Cell::Bytes { text } => format!("CAST(X'{text}' AS TEXT)"),
        // `sqlite3` drops a CR before a line feed, and a NUL would end the statement.
        Cell::Text(text) if text.contains(|it: char| it.is_control() && !matches!(it, '\n' | '\t')) => {
            literal(&Cell::Bytes { text: hex::encode(text) })
        }
        Cell::Text(text) => quoted(text, '\''),
    }
}
