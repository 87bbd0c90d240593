//! Turns items into the body of one request.

use std::collections::VecDeque;

use serde_json::json;
use slimcluster_script::{Kind, begins_with, is_among, words};

use super::csv_file;
use super::output::{Change, MARK};
use super::remote::{Remote, add_step};
use super::script::{Item, Sql};
use super::transactions::may_write;
use crate::node::Failure;

/// The tables of SQLite and of the library show only for a pattern.
pub const MATCHING: &str = "FROM sqlite_master WHERE sql NOT NULL AND CASE ?1 WHEN '' \
                            THEN tbl_name NOT GLOB 'sqlite_*' AND tbl_name NOT GLOB '_slimcluster*' \
                            ELSE tbl_name LIKE ?1 OR name LIKE ?1 END";

#[derive(Default)]
pub struct Request {
    pub steps: Vec<u8>,
    /// All steps are one transaction.
    pub is_whole: bool,
    /// That transaction is rolled back.
    pub is_trial: bool,
    /// The length of `steps` after each item.
    pub ends: Vec<usize>,
    /// One for each result whose column is [`MARK`].
    pub changes: VecDeque<Option<Change>>,
}

impl Request {
    /// No item may stand alone.
    pub fn of(remote: &mut Remote, items: &[Item]) -> Result<Request, Failure> {
        let mut request = Request { is_whole: remote.may_write && must_be_whole(items), ..Request::default() };
        for (at, item) in items.iter().enumerate() {
            match item {
                Item::Sql(sql) => request.add(sql),
                Item::List { what, pattern, clause } => {
                    let sql = format!("SELECT {what} AS \"{MARK}\" {MATCHING} {clause}");
                    add_step(&mut request.steps, &json!({ "sql": sql, "params": [pattern] }));
                    request.changes.push_back(None);
                }
                Item::Display(change) => {
                    request.add(&Sql::own(&format!("SELECT 0 AS \"{MARK}\" WHERE 0")));
                    request.changes.push_back(Some(change.clone()));
                }
                Item::Import(source) => {
                    csv_file::add(&mut request, remote, source, &items[..at]).map_err(|it| source.named(it))?;
                }
                Item::Dump(_) | Item::Quit => {}
            }
            request.ends.push(request.steps.len());
        }
        Ok(request)
    }

    pub fn add(&mut self, sql: &Sql) {
        add_step(&mut self.steps, &json!({ "sql": sql.text, "line": sql.line, "file": sql.file.as_deref() }));
    }
}

/// Half of some scripts would lose rows: those in a dropped or temporary table. Dumps need the rules of an import.
fn must_be_whole(items: &[Item]) -> bool {
    let all = || items.iter().filter_map(Item::sql);
    let is_fragile = |sql: &Sql| match &sql.kind {
        Kind::Pragma(pragma) => pragma.name == "writable_schema",
        _ => begins_with(&sql.text, &["drop", "table"]) || is_temporary(sql),
    };
    let mut outline =
        all().map(|sql| &sql.kind).filter(|it| matches!(it, Kind::Begin | Kind::Commit | Kind::Rollback | Kind::Other));
    let is_one_transaction = outline.next() == Some(&Kind::Begin)
        && outline.next_back() == Some(&Kind::Commit)
        && outline.all(|kind| *kind == Kind::Other);
    items.iter().any(|item| matches!(item, Item::Import(_)))
        || items.iter().any(writes) && (is_one_transaction || all().any(is_fragile))
}

pub fn is_temporary(sql: &Sql) -> bool {
    let mut head = words(&sql.text).take(6).take_while(|word| *word != "(");
    begins_with(&sql.text, &["create"]) && head.any(|word| is_among(word.trim_matches('"'), "temp temporary"))
}

/// A report that only creates temporary tables must hold up no writer.
pub fn writes(item: &Item) -> bool {
    matches!(item, Item::Import(_)) || item.sql().is_some_and(|sql| may_write(sql) && !is_temporary(sql))
}
