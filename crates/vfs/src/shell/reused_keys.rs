//! Keeps a restore of rows from mixing up an old row with a new one that has taken its key.
//!
//! A row of the file is *lost* if the database lacks its key, and *changed* if the database has its key with other
//! values. A changed row was either updated or replaced, and its values do not tell which. A restore fails if a lost
//! row is linked with a row that may have been replaced.
//!
//! Refusing every link to a changed row would stop most restores of a busy database, where the customer of a deleted
//! order has changed since. So a changed row counts as updated, unless SQLite may have reused its id, or the operator
//! restores its table together with the rows that refer to it.

use std::collections::{BTreeMap, BTreeSet};

use slimcluster_script::{is_among, quoted, words};

use super::error::ShellError;

/// Returns the only column of a query. The connection has the uploaded file attached as the schema `file`.
type Query<'a> = &'a dyn Fn(&str) -> Result<Vec<String>, ShellError>;

/// The name of a column, as SQL.
const QUOTED_NAME: &str = r#"printf('"%w"', lower(name))"#;

/// An ordinary table of the file. The names of its columns are quoted, and in lower case.
///
/// Its methods return SQL conditions for the file's row with the alias `row`.
struct Table {
    name: String,
    is_restored: bool,
    columns: Vec<String>,
    key: Vec<String>,
    /// The columns that the database has, too. Empty if it lacks the table.
    shared: Vec<String>,
    /// The key is a rowid without `AUTOINCREMENT`, so SQLite gives a new row the highest id plus one.
    reuses_ids: bool,
    /// The key has `AUTOINCREMENT`, so a new row never gets the id of a deleted one.
    counts_ids: bool,
}

/// The columns `from` of the table `child` refer to the columns `to` of `parent`.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ForeignKey {
    child: String,
    from: Vec<String>,
    parent: String,
    /// Empty for the primary key.
    to: Vec<String>,
}

/// Returns queries that must run before the first row is restored. A row of their result is a reason to refuse.
pub(super) fn objections(query: Query<'_>, restored: &[String]) -> Result<Vec<String>, ShellError> {
    let restored: BTreeSet<String> = restored.iter().map(|name| name.to_ascii_lowercase()).collect();
    let foreign_keys = ForeignKey::all(query, &restored)?;
    let linked: BTreeSet<&String> = foreign_keys.iter().flat_map(|key| [&key.child, &key.parent]).collect();
    let mut tables = BTreeMap::new();
    for name in linked.iter().copied().chain(restored.iter().filter(|name| !linked.contains(name))) {
        tables.extend(Table::read(query, name, restored.contains(name))?.map(|table| (name, table)));
    }
    let mut objections = Vec::new();
    for key in &foreign_keys {
        if let (Some(child), Some(parent)) = (tables.get(&key.child), tables.get(&key.parent)) {
            objections.extend(key.objections(child, parent));
        }
    }
    // Many schemas declare no foreign keys. Any column of such a table may hold the ids of another restored table.
    for child in tables.values().filter(|table| table.is_restored && !linked.contains(&table.name)) {
        for parent in tables.values().filter(|it| it.is_restored && it.reuses_ids && it.name != child.name) {
            let link = format!("parent.{} IN ({})", parent.key[0], of_row("child", &child.columns));
            let condition = format!("{link} AND {} AND {}", child.is_lost("child"), parent.may_be_reused("parent"));
            objections.push(objection([child, parent], "parent", &parent.key, &condition));
        }
    }
    Ok(objections)
}

impl ForeignKey {
    /// The foreign keys from and to the restored tables, in the file and in the database.
    fn all(query: Query<'_>, restored: &BTreeSet<String>) -> Result<BTreeSet<ForeignKey>, ShellError> {
        let names = restored.iter().map(|name| quoted(name, '\'')).collect::<Vec<_>>().join(", ");
        let mut all = BTreeSet::new();
        for schema in ["file", "main"] {
            let children = query(&format!(
                "SELECT DISTINCT lower(child.name) FROM {schema}.sqlite_master AS child, \
                 pragma_foreign_key_list(child.name, '{schema}') AS key WHERE child.type = 'table' AND child.rootpage \
                 AND (lower(child.name) IN ({names}) OR lower(key.\"table\") IN ({names}))"
            ))?;
            for child in children {
                let list = format!("pragma_foreign_key_list({}, '{schema}')", quoted(&child, '\''));
                for id in query(&format!("SELECT DISTINCT id FROM {list}"))? {
                    let columns = |side: &str| {
                        let all = format!("SELECT \"{side}\" AS name, seq FROM {list} WHERE id = {id}");
                        query(&format!("SELECT {QUOTED_NAME} FROM ({all}) WHERE name NOT NULL ORDER BY seq"))
                    };
                    let parent =
                        query(&format!("SELECT DISTINCT lower(\"table\") FROM {list} WHERE id = {id}"))?.concat();
                    all.insert(ForeignKey { child: child.clone(), from: columns("from")?, parent, to: columns("to")? });
                }
            }
        }
        Ok(all)
    }

    fn objections(&self, child: &Table, parent: &Table) -> Vec<String> {
        let to = if self.to.is_empty() { &parent.key } else { &self.to };
        // A migration may have changed the columns of the foreign key since the file was written.
        if to.len() != self.from.len() || !is_within(&self.from, &child.columns) || !is_within(to, &parent.columns) {
            return Vec::new();
        }
        // A foreign key compares with the collation and the affinity of the parent. `+` removes the child's affinity.
        let link = format!("({}) = ({})", of_row("parent", to), of_row("+child", &self.from));
        let are_both_restored = child.is_restored && parent.is_restored;
        let has_reusable_id = parent.reuses_ids && *to == parent.key;

        let is_parent_replaced = if !is_within(to, &parent.shared) || parent.counts_ids && *to == parent.key {
            None
        } else if are_both_restored && child.name != parent.name {
            // The operator says that parents were deleted, and a program may reuse any other kind of key.
            Some(parent.is_changed("parent", to))
        } else if has_reusable_id && child.is_restored {
            Some(parent.may_be_reused("parent"))
        } else if has_reusable_id && parent.is_restored {
            // A restored row with a higher id would hide the reuse from a later restore of the children.
            let (id, is_hidden) = (&parent.key[0], parent.highest_id(&parent.is_lost("highest")));
            Some(format!("{} AND parent.{id} < {is_hidden}", parent.may_be_reused("parent")))
        } else {
            None
        };
        let mut objections = Vec::new();
        if let Some(is_replaced) = is_parent_replaced {
            let condition = format!("{link} AND {} AND {is_replaced}", child.is_lost("child"));
            objections.push(objection([child, parent], "parent", to, &condition));
        }
        // The parent would return without this child.
        if are_both_restored && child.reuses_ids {
            let condition = format!("{link} AND {} AND {}", child.may_be_reused("child"), parent.is_lost("parent"));
            objections.push(objection([child, parent], "child", &child.key, &condition));
        }
        objections
    }
}

impl Table {
    /// Returns `None` if the file lacks the table.
    fn read(query: Query<'_>, name: &str, is_restored: bool) -> Result<Option<Table>, ShellError> {
        let text = quoted(name, '\'');
        let definition = |schema: &str| {
            let is_ordinary = format!("type = 'table' AND rootpage AND lower(name) = {text}");
            query(&format!("SELECT sql FROM {schema}.sqlite_master WHERE {is_ordinary}")).map(|mut all| all.pop())
        };
        let columns = |schema: &str, rest: &str| {
            query(&format!("SELECT {QUOTED_NAME} FROM pragma_table_info({text}, '{schema}') {rest}"))
        };
        if definition("file")?.is_none() {
            return Ok(None);
        }
        let mut table = Table {
            name: name.to_owned(),
            is_restored,
            columns: columns("file", "")?,
            key: columns("file", "WHERE pk ORDER BY pk")?,
            shared: Vec::new(),
            reuses_ids: false,
            counts_ids: false,
        };
        if let Some(present_definition) = definition("main")? {
            table.shared = columns("main", "")?;
            table.shared.retain(|column| table.columns.contains(column));
            // A primary key without an index is the rowid.
            let key_index = query(&format!("SELECT name FROM pragma_index_list({text}, 'main') WHERE origin = 'pk'"))?;
            let has_ids = table.key.len() == 1 && table.key == columns("main", "WHERE pk")? && key_index.is_empty();
            table.counts_ids = has_ids && words(&present_definition).any(|word| is_among(word, "autoincrement"));
            table.reuses_ids = has_ids && !table.counts_ids;
        }
        Ok(Some(table))
    }

    fn is_lost(&self, row: &str) -> String {
        if self.shared.is_empty() {
            "1".to_owned()
        } else if self.key.is_empty() || !is_within(&self.key, &self.shared) {
            // No restore can add rows to this table.
            "0".to_owned()
        } else {
            format!("NOT {}", self.is_present(row, &self.key, "1"))
        }
    }

    fn is_changed(&self, row: &str, key: &[String]) -> String {
        self.is_present(row, key, &format!("NOT {}", self.has_same_values(row)))
    }

    /// SQLite reuses an id only after all higher ones are deleted. So an unchanged row vouches for all lower ids.
    fn may_be_reused(&self, row: &str) -> String {
        let last_unchanged = self.highest_id(&self.is_present("highest", &self.key, &self.has_same_values("highest")));
        format!("{row}.{} > {last_unchanged} AND {}", self.key[0], self.is_changed(row, &self.key))
    }

    /// The highest id of the file whose row `highest` meets the condition, or minus infinity. SQLite computes it once.
    fn highest_id(&self, condition: &str) -> String {
        let (name, id) = (quoted(&self.name, '"'), &self.key[0]);
        format!("coalesce((SELECT max(highest.{id}) FROM file.{name} AS highest WHERE {condition}), -9e999)")
    }

    /// The database has a row `new` with the same `key`, which meets the condition.
    fn is_present(&self, row: &str, key: &[String], condition: &str) -> String {
        let (name, new, old) = (quoted(&self.name, '"'), of_row("new", key), of_row(row, key));
        format!("EXISTS (SELECT 1 FROM main.{name} AS new WHERE ({new}) IS ({old}) AND {condition})")
    }

    /// Compares bytes, because a column may have a collation that only the program's own connections know.
    fn has_same_values(&self, row: &str) -> String {
        let columns: Vec<String> = self.shared.iter().map(|column| format!("{column} COLLATE BINARY")).collect();
        format!("(({}) IS ({}))", of_row("new", &columns), of_row(row, &columns))
    }
}

/// A query for the reason to refuse, if two rows meet the condition. `changed` is the alias of the changed one.
fn objection([child, parent]: [&Table; 2], changed: &str, key: &[String], condition: &str) -> String {
    let (table, other) = if changed == "child" { (child, parent) } else { (parent, child) };
    let value = key.iter().map(|column| format!("quote({changed}.{column})")).collect::<Vec<_>>().join(" || ', ' || ");
    let before = format!("the row of {:?} with the key ", table.name);
    let after = format!(
        " has other values than in the file, so a new row may have taken that key. The file links it with a deleted \
         row of {:?}, so the import could mix up old and new rows",
        other.name
    );
    let [before, after] = [before, after].map(|text| quoted(&text, '\''));
    let [child, parent] = [child, parent].map(|table| quoted(&table.name, '"'));
    // `CROSS JOIN` makes the children the outer loop, because only the parents are sure to have an index.
    format!(
        "SELECT {before} || substr({value}, 1, 80) || {after} \
         FROM file.{child} AS child CROSS JOIN file.{parent} AS parent WHERE {condition}"
    )
}

fn of_row(row: &str, columns: &[String]) -> String {
    columns.iter().map(|column| format!("{row}.{column}")).collect::<Vec<_>>().join(", ")
}

fn is_within(some: &[String], all: &[String]) -> bool {
    some.iter().all(|column| all.contains(column))
}
