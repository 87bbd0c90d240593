//! Checks and normalizes the transactions of an SQL script before any of it runs.
//!
//! It refuses unbalanced transactions. It wraps an outermost savepoint in `BEGIN` and `COMMIT`, and turns `BEGIN` into
//! `BEGIN IMMEDIATE` if the transaction writes.
//!
//! An *item* is one statement or dot command. `Kind::Other` is an ordinary statement. The word lists that `is_among`
//! and `begins_with` take are alternatives, separated by spaces.

use slimcluster_script::{Kind, begins_with, is_among, words};

use super::script::{Item, Sql};

/// The transaction that is open at the current item.
struct OpenTransaction {
    /// The place of its `BEGIN`.
    at: usize,
    /// The savepoints, if the first one has begun the transaction.
    savepoints: Option<Vec<String>>,
    /// Only pragmas have followed its beginning.
    has_only_pragmas: bool,
}

/// Returns the normalized items. An import is one transaction anyway, so it may have a stray `BEGIN` or `COMMIT`.
pub fn normalize(items: Vec<Item>, is_import: bool) -> Result<Vec<Item>, String> {
    let mut normalized = Vec::new();
    let mut open: Option<OpenTransaction> = None;
    let mut rest = items.into_iter();
    while let Some(item) = rest.next() {
        // An import may still set `foreign_keys` among the pragmas after its `BEGIN`, as the output of `.recover` does.
        let is_within = open.as_ref().is_some_and(|open| !is_import || !open.has_only_pragmas);
        if is_within && !matches!(item, Item::Quit) {
            check_inside_transaction(&item)?;
        }
        if let Some(open) = &mut open {
            open.has_only_pragmas &= matches!(item.sql().map(|sql| &sql.kind), Some(Kind::Pragma(_) | Kind::Tuning));
        }
        let Item::Sql(sql) = &item else {
            normalized.push(item);
            continue;
        };
        let mut ends = false;
        match (&sql.kind, &mut open) {
            (Kind::Begin, None) => {
                open = Some(OpenTransaction { at: normalized.len(), savepoints: None, has_only_pragmas: true })
            }
            (Kind::Savepoint(name), None) => {
                open = Some(OpenTransaction {
                    at: normalized.len(),
                    savepoints: Some(vec![name.clone()]),
                    has_only_pragmas: false,
                });
                normalized.push(Item::Sql(Sql { text: "BEGIN".to_owned(), kind: Kind::Begin, ..sql.clone() }));
            }
            (Kind::Begin, Some(_)) if !is_import => return Err(sql.refuse("a transaction is open already")),
            (Kind::Commit | Kind::Rollback, None) if !is_import => return Err(sql.refuse("no transaction is open")),
            (Kind::Commit | Kind::Rollback, _) => open = None,
            (Kind::Savepoint(name), Some(OpenTransaction { savepoints: Some(all), .. })) => all.push(name.clone()),
            (Kind::Release(name) | Kind::RollbackTo(name), Some(OpenTransaction { savepoints: Some(all), .. })) => {
                let at = all.iter().rposition(|it| it == name).ok_or_else(|| sql.refuse("no such savepoint"))?;
                // `ROLLBACK TO` keeps its savepoint, whereas `RELEASE` removes it.
                all.truncate(at + usize::from(matches!(sql.kind, Kind::RollbackTo(_))));
                // Releasing the outermost savepoint commits the transaction that it has begun.
                ends = all.is_empty() && !has_own_end(rest.as_slice());
            }
            // Drop `PRAGMA foreign_keys` inside a transaction, where SQLite ignores it anyway.
            (Kind::Pragma(pragma), _) if is_within && pragma.name == "foreign_keys" => continue,
            (_, Some(open)) if may_write(sql) => make_immediate(&mut normalized[open.at]),
            _ => {}
        }
        normalized.push(item);
        if ends {
            open = None;
            normalized.push(Item::Sql(Sql::own("COMMIT")));
        }
    }
    match open.and_then(|open| normalized[open.at].sql()) {
        Some(begin) => {
            Err(begin.refuse("the transaction has no COMMIT, so nothing has run: check that the text is whole"))
        }
        None => Ok(normalized),
    }
}

/// Refuses the items that are not allowed inside a transaction.
pub fn check_inside_transaction(item: &Item) -> Result<(), String> {
    match item {
        // SQLite would ignore `foreign_keys = OFF` here, and a later `DELETE` would cascade unexpectedly.
        Item::Sql(sql @ Sql { kind: Kind::Pragma(pragma), .. }) if pragma.name == "foreign_keys" && !pragma.is_on => {
            Err(sql.refuse("this pragma has no effect in a transaction: move it before BEGIN"))
        }
        _ if item.needs_own_request() => {
            Err(".dump or .import is a transaction of its own: first give COMMIT or ROLLBACK".to_owned())
        }
        _ => Ok(()),
    }
}

pub fn may_write(sql: &Sql) -> bool {
    match &sql.kind {
        Kind::Other if begins_with(&sql.text, &["with"]) => {
            // `WITH` may precede a query or a write. `into` stands for both `INSERT` and `REPLACE`.
            words(&sql.text).any(|it| is_among(it, "into update delete"))
        }
        Kind::Other => !begins_with(&sql.text, &["select values explain pragma"]),
        // These two pragmas store their value in the database file.
        Kind::Pragma(pragma) => is_among(&pragma.name, "user_version application_id"),
        _ => false,
    }
}

/// Whether the script itself ends the transaction after its last `RELEASE`, so that no `COMMIT` must be added.
fn has_own_end(rest: &[Item]) -> bool {
    let mut kinds = rest.iter().filter_map(Item::sql).map(|sql| &sql.kind);
    let next = kinds.find(|kind| matches!(kind, Kind::Begin | Kind::Savepoint(_) | Kind::Commit | Kind::Rollback));
    matches!(next, Some(Kind::Commit | Kind::Rollback))
}

/// A transaction that reads first would fail if another one commits before its first write.
fn make_immediate(begin: &mut Item) {
    // Leave an explicit `IMMEDIATE` or `EXCLUSIVE` as it is.
    if let Item::Sql(begin) = begin
        && words(&begin.text).all(|word| is_among(word, "begin deferred transaction ;"))
    {
        "BEGIN IMMEDIATE".clone_into(&mut begin.text);
    }
}
