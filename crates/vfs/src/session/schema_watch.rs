//! Tells a pool whether a connection needs `PRAGMA slimcluster_same_schema` at all.
//!
//! That pragma fails if the schema has changed since the connection was opened. With sqlx, it takes two changes of
//! thread, which cost a tenth of a small request. But a schema rarely changes. So the process notes when it last saw
//! any database with another schema, and a connection that is younger than that needs no check. A pool does not know
//! its database, so one time stands for all of them.
//!
//! A wrong "no" is no danger for the data: `same_schema` also checks each transaction, and would fail the statement.

use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use slimcluster_pages::{CommitId, Pages};

use super::page_file::Header;
use crate::base::lock;

/// Each acquisition visits all databases under one lock. With more than these, the pragma is cheaper.
const WATCHED_MAX: usize = 64;

static WATCH: Mutex<SchemaWatch> = Mutex::new(SchemaWatch { databases: Vec::new(), changed_at: None });

struct SchemaWatch {
    /// Only the databases on which the pragma has run.
    databases: Vec<Database>,
    changed_at: Option<Instant>,
}

struct Database {
    pages: Weak<Pages>,
    seen: Option<SeenSchema>,
}

#[derive(Clone, Copy)]
pub(super) struct SeenSchema {
    /// The last commit of the version that was looked at.
    pub head: CommitId,
    /// SQLite's schema cookie, which rises with each change of the schema.
    pub cookie: u32,
}

/// Whether the schema of any replicated database may have changed within this time. It never waits for a disk.
///
/// [`sqlx_pool_options!`](crate::sqlx_pool_options) passes the age of a connection, and runs
/// `PRAGMA slimcluster_same_schema` only if the answer is true. That pragma must also have run when the connection was
/// opened.
pub fn schema_may_have_changed(within: Duration) -> bool {
    lock(&WATCH).may_have_changed(within)
}

/// The pragma runs on this database, and has read this schema.
pub(super) fn on_pragma(pages: &Arc<Pages>, seen: Option<SeenSchema>) {
    let SchemaWatch { databases, changed_at } = &mut *lock(&WATCH);
    databases.retain(|database| database.pages.strong_count() > 0);
    match (databases.iter_mut().find(|database| database.pages.as_ptr() == Arc::as_ptr(pages)), seen) {
        (Some(database), Some(seen)) => database.note(seen, changed_at),
        (Some(_), None) => {}
        // No connection has been checked on this database yet, so none is outdated.
        (None, _) => databases.push(Database { pages: Arc::downgrade(pages), seen }),
    }
}

/// A connection has met a second schema, so its pool must replace it. That holds even if the change is rolled back.
pub(super) fn on_outdated_connection() {
    lock(&WATCH).changed_at = Some(Instant::now());
}

impl SchemaWatch {
    fn may_have_changed(&mut self, within: Duration) -> bool {
        let SchemaWatch { databases, changed_at } = self;
        if databases.len() > WATCHED_MAX {
            return true;
        }
        let mut is_unknown = false;
        for database in databases {
            let Some(pages) = database.pages.upgrade() else { continue };
            // `head` fails while the node's files are closed. The next statement reports that, so it is no change.
            let has_new_commit = pages.head().is_ok_and(|head| database.seen.is_none_or(|seen| seen.head != head));
            if has_new_commit {
                match Header::peek(&pages) {
                    Some((head, header)) => {
                        database.note(SeenSchema { head, cookie: header.schema_cookie() }, changed_at);
                    }
                    // The header is not in memory.
                    None => is_unknown = true,
                }
            }
        }
        is_unknown || changed_at.is_some_and(|at| at.elapsed() <= within)
    }
}

impl Database {
    fn note(&mut self, seen: SeenSchema, changed_at: &mut Option<Instant>) {
        if self.seen.replace(seen).is_none_or(|before| before.cookie != seen.cookie) {
            *changed_at = Some(Instant::now());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_databases_are_left_to_the_pragma() {
        let database = || Database { pages: Weak::new(), seen: None };
        for (count, expected) in [(WATCHED_MAX, false), (WATCHED_MAX + 1, true)] {
            let databases = std::iter::repeat_with(database).take(count).collect();
            assert_eq!(SchemaWatch { databases, changed_at: None }.may_have_changed(Duration::MAX), expected);
        }
    }
}
