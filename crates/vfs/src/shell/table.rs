//! Restores tables or deleted rows from an uploaded SQLite file, such as an extracted backup, in one transaction.
//!
//! A table that is missing is created with all its rows. An existing table gets the rows whose primary key it lacks,
//! and no present row is changed. With `--into`, the rows go to a new table instead. This file only writes the SQL for
//! that, which then runs like any other script.

use std::ffi::CString;
use std::path::Path;
use std::sync::Arc;

use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use serde::Deserialize;
use serde_json::json;
use slimcluster_script::{is_among, quoted, words};

use super::error::ShellError;
use super::script::Mode;
use super::steps::RequestOptions;
use super::{connections, reused_keys};
use crate::ffi::Handle;
use crate::replica::Replica;
use crate::session::Journal;
use crate::transfer;

const INTO_HINT: &str = "--into NEW_TABLE copies the rows into a new table, from which your own SQL can take them";

/// The first line of the request: the tables to restore.
#[derive(Deserialize)]
pub(super) struct Wanted {
    /// The options of the request.
    #[serde(default)]
    pub shell: RequestOptions,
    table: Names,
    /// The new table of `--into`.
    into: Option<String>,
    /// The plan changes this many rows of `sqlite_sequence`, which are no imported rows.
    #[serde(skip)]
    pub sequences: u64,
    /// The checks of `reused_keys`.
    #[serde(skip)]
    pub objections: Vec<String>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Names {
    One(String),
    Several(Vec<String>),
}

/// The statements for all tables, in the order in which they run. So the tables may refer to each other.
#[derive(Default)]
struct Plan {
    /// Creates tables and indexes.
    definitions: Vec<String>,
    /// Inserts all rows of the tables that the database lacks. They come before any trigger of a present table can look
    /// for them.
    whole_tables: Vec<String>,
    /// Creates the triggers of those tables. They come after the rows, on which they have had their effects already.
    triggers: Vec<String>,
    /// Inserts the missing rows of present tables.
    missing_rows: Vec<String>,
    /// Raises the counters of `AUTOINCREMENT`. Each pair of an `UPDATE` and an `INSERT` changes exactly one row.
    sequences: Vec<[String; 2]>,
    /// Each one counts the present rows of a table that differ from the file. A trigger may just have added one.
    counts: Vec<String>,
}

/// A connection to the replicated database, with the uploaded file attached as the schema `file`.
struct SourceConnection(Handle);

/// Parses `head`, the first line of the request. Returns it, a connection that has the file at `path` attached, and the
/// script that restores the tables.
pub(super) fn plan(replica: &Arc<Replica>, head: &[u8], path: &Path) -> Result<(Wanted, Handle, Journal), ShellError> {
    let mut wanted: Wanted =
        serde_json::from_slice(head).map_err(|it| ShellError::new(format!("the first line is malformed: {it}")))?;
    // Refuses a file that is no sound database. The path of the upload means nothing to the operator.
    let checked = transfer::checked_source(replica.cluster(), path).map(drop);
    checked.map_err(|error| ShellError::new(error.to_string().replace(&*path.to_string_lossy(), "the file")))?;

    let source = SourceConnection(connections::open(replica, Mode::Write)?);
    let escaped = percent_encode(path.as_os_str().as_encoded_bytes(), NON_ALPHANUMERIC);
    // This VFS reads an ordinary file, and `immutable` spares it locks and a WAL index.
    let vfs = crate::os::SYSTEM_VFS.to_string_lossy();
    source.value(&format!("ATTACH 'file:{escaped}?mode=ro&immutable=1&vfs={vfs}' AS file"))?;
    let mut plan = Plan::default();
    let tables = match &wanted.table {
        Names::One(table) => std::slice::from_ref(table),
        Names::Several(tables) => tables,
    };
    if tables.len() > 1 && wanted.into.is_some() {
        return Err(ShellError::new("--into takes only one table"));
    }
    tables.iter().try_for_each(|table| source.add(&mut plan, table, wanted.into.as_deref()))?;
    if wanted.into.is_none() {
        wanted.objections = reused_keys::objections(&|sql| source.values(sql), tables)?;
    }
    wanted.sequences = plan.sequences.len() as u64;
    let steps: String = plan.into_statements().iter().map(|sql| format!("{}\n", json!({ "sql": sql }))).collect();
    let mut body = Journal::new(Arc::clone(replica));
    body.write(0, steps.as_bytes()).map_err(ShellError::new)?;
    Ok((wanted, source.0, body))
}

impl Wanted {
    /// Adds the hint at `--into`, unless the operator has used it.
    pub fn with_remedy(&self, error: ShellError) -> ShellError {
        if self.into.is_none() { error.with_effect(INTO_HINT) } else { error }
    }
}

impl Plan {
    fn into_statements(self) -> Vec<String> {
        let Plan { counts, definitions, whole_tables, triggers, missing_rows, sequences } = self;
        // This is the only query of the script. Its result is the answer: the number of rows that differ.
        let count = counts.iter().fold("SELECT 0".to_owned(), |sum, count| format!("{sum} + ({count})"));
        let begin = vec!["BEGIN IMMEDIATE".to_owned(), "PRAGMA defer_foreign_keys = ON".to_owned()];
        [begin, definitions, whole_tables, sequences.concat(), triggers, missing_rows, vec![count, "COMMIT".to_owned()]]
            .concat()
    }
}

impl SourceConnection {
    /// Adds the statements for one table to the plan.
    fn add(&self, plan: &mut Plan, table: &str, into: Option<&str>) -> Result<(), ShellError> {
        // The table as an SQL name, and as a string literal.
        let (name, text) = (quoted(table, '"'), quoted(table, '\''));
        let schema = |of: &str, kinds: &str| {
            self.values(&format!(
                "SELECT sql FROM {of}.sqlite_master WHERE tbl_name = {text} COLLATE NOCASE AND type IN ({kinds}) \
                 AND sql NOT NULL ORDER BY rowid"
            ))
        };
        let columns = |condition: &str| {
            self.values(&format!(
                "SELECT printf('\"%w\"', name) FROM pragma_table_info({text}, 'file') WHERE {condition}"
            ))
        };
        let Some(definition) = schema("file", "'table'")?.pop() else {
            let known = self.values("SELECT name FROM file.sqlite_master WHERE type = 'table' ORDER BY name")?;
            return Err(ShellError::new(format!("it has no table {table:?}; it has these: {}", known.join(", "))));
        };
        // All columns, and then those of the primary key.
        let all = columns("1")?;
        let keys = columns("pk")?;
        let list = all.join(", ");
        // A table may say ON CONFLICT REPLACE. Only then is that overruled, because the clause also binds its triggers.
        let present_definition = schema("main", "'table'")?.pop();
        let has_conflict_clause =
            present_definition.as_ref().is_some_and(|sql| sql.to_uppercase().contains("CONFLICT"));
        let verb = if has_conflict_clause { "INSERT OR ABORT" } else { "INSERT" };
        let insert = |target: &str, list: &str| {
            format!("{verb} INTO main.{target} ({list}) SELECT {list} FROM file.{name} AS old")
        };
        let rowid = self.hidden_rowid("file", table)?;
        let with_rowid = rowid.map_or(list.clone(), |rowid| format!("{rowid}, {list}"));
        if let Some(into) = into.map(|into| quoted(into, '"')) {
            // `WHERE 0` copies only the columns. The rows follow in an `INSERT`, which can keep their rowids.
            plan.definitions.push(format!("CREATE TABLE main.{into} AS SELECT {list} FROM file.{name} WHERE 0"));
            plan.whole_tables.push(insert(&into, &with_rowid));
            return Ok(());
        }
        if words(present_definition.as_ref().unwrap_or(&definition)).any(|word| is_among(word, "autoincrement")) {
            plan.sequences.extend(self.sequence(table)?);
        }
        if definition.starts_with("CREATE VIRTUAL") {
            return Err(ShellError::new(format!("{table:?} is a virtual table. {INTO_HINT}")));
        } else if present_definition.is_none() {
            // A foreign key may need a unique index of its parent.
            plan.definitions.extend([vec![definition], schema("file", "'index'")?].concat());
            plan.whole_tables.push(insert(&name, &with_rowid));
            plan.triggers.extend(schema("file", "'trigger'")?);
        } else if keys.is_empty() {
            return Err(ShellError::new(format!(
                "{table:?} has no primary key, so its lost rows cannot be told. {INTO_HINT}"
            )));
        } else {
            // The condition that the database has a row (`new`) which equals the file's row (`old`) in these columns.
            let present = |columns: &[String]| {
                let [new, old] = ["new", "old"].map(|of| format!("{of}.{}", columns.join(&format!(", {of}."))));
                format!("EXISTS (SELECT 1 FROM main.{name} AS new WHERE ({new}) IS ({old}))")
            };
            let has_key = present(&keys);
            plan.counts
                .push(format!("SELECT count(*) FROM file.{name} AS old WHERE {has_key} AND NOT {}", present(&all)));
            // A row gets a new rowid only if another row has taken its old one.
            if let Some(rowid) = rowid
                && self.hidden_rowid("main", table)? == Some(rowid)
            {
                let is_taken = present(&[rowid.to_owned()]);
                plan.missing_rows
                    .push(format!("{} WHERE NOT {has_key} AND NOT {is_taken}", insert(&name, &with_rowid)));
            }
            plan.missing_rows.push(format!("{} WHERE NOT {has_key}", insert(&name, &list)));
        }
        Ok(())
    }

    /// A name for the rowid of a table, if it has one that is no column. A full-text index may refer to it.
    fn hidden_rowid(&self, schema: &str, table: &str) -> Result<Option<&'static str>, ShellError> {
        let arguments = format!("({}, '{schema}')", quoted(table, '\''));
        let has = |rows: String| self.value(&format!("SELECT EXISTS (SELECT 1 FROM {rows})")).map(|found| found == "1");
        // A primary key without an index is the rowid.
        if has(format!("pragma_table_info{arguments} WHERE pk"))?
            && !has(format!("pragma_index_list{arguments} WHERE origin = 'pk'"))?
        {
            return Ok(None);
        }
        // A column can hide each of SQLite's three names for the rowid, so this takes the first free one.
        for rowid in ["rowid", "_rowid_", "oid"] {
            if !has(format!("pragma_table_xinfo{arguments} WHERE name = '{rowid}' COLLATE NOCASE"))? {
                // This fails for a table WITHOUT ROWID.
                let probe = self.value(&format!("SELECT {rowid} FROM {schema}.{} LIMIT 0", quoted(table, '"')));
                return Ok(probe.ok().and(Some(rowid)));
            }
        }
        Ok(None)
    }

    /// Raises the counter of `AUTOINCREMENT` to that of the file, which also remembers the ids of deleted rows.
    fn sequence(&self, table: &str) -> Result<Option<[String; 2]>, ShellError> {
        if self.value("SELECT name FROM file.sqlite_master WHERE name = 'sqlite_sequence'")?.is_empty() {
            return Ok(None);
        }
        let is_own = format!("name = {} COLLATE NOCASE", quoted(table, '\''));
        let old = format!("(SELECT coalesce(max(seq), 0) FROM file.sqlite_sequence WHERE {is_own})");
        Ok(Some([
            format!("UPDATE main.sqlite_sequence SET seq = max(seq, {old}) WHERE {is_own}"),
            format!(
                "INSERT INTO main.sqlite_sequence SELECT name, {old} FROM main.sqlite_master WHERE type = 'table' \
                 AND {is_own} AND NOT EXISTS (SELECT 1 FROM main.sqlite_sequence WHERE {is_own})"
            ),
        ]))
    }

    fn value(&self, sql: &str) -> Result<String, ShellError> {
        Ok(self.0.run(&CString::new(sql).map_err(|_| ShellError::new("the name has a NUL character"))?)?)
    }

    /// The only column of a query, up to its first empty value.
    fn values(&self, sql: &str) -> Result<Vec<String>, ShellError> {
        // `Handle::run` returns only one value, so the query runs once for each row.
        let all = (0..).map(|skipped| self.value(&format!("{sql} LIMIT 1 OFFSET {skipped}")));
        all.take_while(|value| !value.as_ref().is_ok_and(String::is_empty)).collect()
    }
}
