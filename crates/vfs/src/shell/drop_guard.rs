//! Refuses a `DROP TABLE` that would change the rows of other tables.
//!
//! With foreign keys on, SQLite deletes all rows of a table before it drops it. So the usual way to rebuild a table
//! would silently empty its child tables.

use slimcluster_script::{begins_with, quoted};

use crate::ffi::{OperatorConnection, SqliteError};

/// For each foreign key that reacts to deletes in `{table}`, a query that names its table if a row uses it.
const QUERIES_FOR_CHILDREN: &str = r#"
    SELECT printf('SELECT %Q FROM main."%w" WHERE "%w" NOT NULL', child.name, child.name, key."from")
    FROM main.sqlite_master AS child, pragma_foreign_key_list(child.name, 'main') AS key, pragma_foreign_keys
    WHERE foreign_keys AND child.type = 'table' AND key.seq = 0 AND key."table" = {table} COLLATE NOCASE
    AND key.on_delete IN "#;

#[derive(Default)]
pub(crate) struct DropGuard {
    /// These do no harm if the next statements drop the child tables, too.
    side_effects: Vec<DropSideEffect>,
}

/// Dropping the table `parent` changes rows of `child`, through foreign keys.
struct DropSideEffect {
    child: String,
    parent: String,
}

impl DropGuard {
    /// The reason to refuse `sql`, which the connection has just compiled. Within a transaction, changed rows are
    /// tolerated while further drops follow, because those may remove their tables.
    pub fn objection(&mut self, connection: &OperatorConnection<'_>, sql: &str) -> Result<Option<String>, SqliteError> {
        if let Some(table) = connection.take_dropped_table() {
            // A breadth-first search over the tables that `ON DELETE CASCADE` would empty.
            let mut emptied = vec![table.clone()];
            let mut next = 0;
            while let Some(parent) = emptied.get(next).cloned() {
                let changed = children(connection, &parent, "('CASCADE', 'SET NULL', 'SET DEFAULT')")?;
                self.side_effects
                    .extend(changed.into_iter().map(|child| DropSideEffect { child, parent: table.clone() }));
                let mut further = children(connection, &parent, "('CASCADE')")?;
                further.retain(|child| !emptied.contains(child));
                emptied.extend(further);
                next += 1;
            }
            // Changes to the table that is dropped now no longer matter.
            self.side_effects.retain(|effect| effect.child != table);
        }
        let mut may_wait = begins_with(sql, &["drop"]) && connection.is_in_transaction();
        for DropSideEffect { child, .. } in &self.side_effects {
            // Its triggers could change further tables.
            let triggers = "SELECT name FROM sqlite_master WHERE type = 'trigger' AND tbl_name COLLATE NOCASE = ";
            may_wait &= connection.own(&(triggers.to_owned() + &quoted(child, '\'')), 1)?.is_empty();
        }
        match self.side_effects.first() {
            Some(DropSideEffect { child, parent }) if !may_wait => Ok(Some(format!(
                "DROP TABLE {parent:?} would delete or change rows of {child:?}, by a foreign key. To keep them, \
                 run `PRAGMA foreign_keys = OFF;` before the transaction begins. Otherwise delete them first"
            ))),
            _ => Ok(None),
        }
    }
}

/// The tables with rows that refer to `table`, by a foreign key with one of these `ON DELETE` actions.
fn children(connection: &OperatorConnection<'_>, table: &str, actions: &str) -> Result<Vec<String>, SqliteError> {
    let sql = QUERIES_FOR_CHILDREN.replace("{table}", &quoted(table, '\'')) + actions;
    let queries = connection.own(&sql, usize::MAX)?;
    Ok(queries.iter().map(|query| connection.own(query, 1)).collect::<Result<Vec<_>, _>>()?.concat())
}
