//! Brings the rows of one table back from a SQLite file, in one transaction. It never changes a present row.

use std::ffi::CString;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::sync::Arc;

use serde::Deserialize;
use serde_json::json;
use slimcluster_script::quoted;

use super::connections;
use super::script::Mode;
use super::steps::Wishes;
use super::stop::Stop;
use crate::ffi::Handle;
use crate::replica::Replica;
use crate::session::Journal;
use crate::transfer;

const ASIDE: &str = "--into NEW_TABLE copies the rows beside it, for your own SQL";

#[derive(Deserialize)]
pub(super) struct Wanted {
    pub shell: Option<Wishes>,
    table: String,
    into: Option<String>,
}

/// A connection with the file as the schema `file`.
struct Both(Handle);

/// Returns a connection that has the file, and the steps for it.
pub(super) fn plan(replica: &Arc<Replica>, head: &[u8], path: &Path) -> Result<(Wanted, Handle, Journal), Stop> {
    let wanted: Wanted =
        serde_json::from_slice(head).map_err(|it| Stop::new(format!("the first line is malformed: {it}")))?;
    let checked = transfer::checked_source(path).map(drop);
    transfer::remove_companions(path);
    checked.map_err(|error| Stop::new(error.to_string().replace(&*path.to_string_lossy(), "the file")))?;

    let both = Both(connections::open(replica, Mode::Write)?);
    let escaped: String = path.as_os_str().as_bytes().iter().map(|byte| format!("%{byte:02x}")).collect();
    both.value(&format!("ATTACH 'file:{escaped}?mode=ro&immutable=1&vfs=unix' AS file"))?;
    let steps: String = both.statements(&wanted)?.iter().map(|sql| format!("{}\n", json!({ "sql": sql }))).collect();
    let mut body = Journal::new(Arc::clone(replica));
    body.write(0, steps.as_bytes()).map_err(Stop::new)?;
    Ok((wanted, both.0, body))
}

impl Wanted {
    pub fn with_remedy(&self, stop: Stop) -> Stop {
        if self.into.is_none() { stop.with_effect(ASIDE) } else { stop }
    }
}

impl Both {
    fn statements(&self, Wanted { table, into, .. }: &Wanted) -> Result<Vec<String>, Stop> {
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
            return Err(Stop::new(format!("it has no table {table:?}; it has these: {}", known.join(", "))));
        };
        let (all, keys) = (columns("1")?, columns("pk")?);
        let list = all.join(", ");
        let select = format!("SELECT {list} FROM file.{name} AS old");
        // A table may say ON CONFLICT REPLACE. Only then is that overruled, because the clause also binds its triggers.
        let present_definition = schema("main", "'table'")?.pop();
        let resolves = present_definition.as_ref().is_some_and(|sql| sql.to_uppercase().contains("CONFLICT"));
        let verb = if resolves { "INSERT OR ABORT" } else { "INSERT" };
        let insert = |target: &str| format!("{verb} INTO main.{target} ({list}) {select}");
        let mut statements = Vec::new();
        let changes = if let Some(into) = into.as_ref().map(|into| quoted(into, '"')) {
            vec![format!("CREATE TABLE main.{into} AS {select} WHERE 0"), insert(&into)]
        } else if definition.starts_with("CREATE VIRTUAL") {
            return Err(Stop::new(format!("{table:?} is a virtual table. {ASIDE}")));
        } else if present_definition.is_none() {
            // The triggers have had their effects already.
            [vec![definition, insert(&name)], schema("file", "'index', 'trigger'")?].concat()
        } else if keys.is_empty() {
            return Err(Stop::new(format!("{table:?} has no primary key, so its lost rows cannot be told. {ASIDE}")));
        } else {
            let present = |columns: &[String]| {
                let [new, old] = ["new", "old"].map(|of| format!("{of}.{}", columns.join(&format!(", {of}."))));
                format!("EXISTS (SELECT 1 FROM main.{name} AS new WHERE ({new}) IS ({old}))")
            };
            let differs = format!("{} AND NOT {}", present(&keys), present(&all));
            statements.push(format!("SELECT count(*) FROM file.{name} AS old WHERE {differs}"));
            vec![format!("{} WHERE NOT {}", insert(&name), present(&keys))]
        };
        Ok([statements, vec!["BEGIN IMMEDIATE".to_owned()], changes, vec!["COMMIT".to_owned()]].concat())
    }

    fn value(&self, sql: &str) -> Result<String, Stop> {
        Ok(self.0.run(&CString::new(sql).map_err(|_| Stop::new("the name has a NUL character"))?)?)
    }

    /// The only column of a query, up to its first empty value.
    fn values(&self, sql: &str) -> Result<Vec<String>, Stop> {
        let all = (0..).map(|skipped| self.value(&format!("{sql} LIMIT 1 OFFSET {skipped}")));
        all.take_while(|value| !value.as_ref().is_ok_and(String::is_empty)).collect()
    }
}
