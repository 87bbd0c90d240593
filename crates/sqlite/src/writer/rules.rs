//! The SQLite authorizer of the writing connection, which all write calls of a process share. It keeps a call from
//! changing the connection for later calls, and from touching other files or this crate's own tables.

use std::ops::Deref;
use std::sync::{Arc, Mutex};

use rusqlite::Connection;
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};

use crate::sql::text::{self, OTHER_FILES, OWN_PREFIX, TRANSACTIONS, is_any_of};
use crate::sql::versions::Checked as _;
use crate::sql::{Failure, Fault, limits};
use crate::{SqlError, SqlErrorKind, lock};

/// The connection that writes has a page cache of 16 MiB.
const SETTINGS: &str = "PRAGMA foreign_keys = ON; PRAGMA cache_size = -16384";

/// The pragmas that a call may set. They either write the database, or affect only the connection, which is then not
/// reused.
const ALLOWED: [&str; 9] = [
    "user_version",
    "application_id",
    "optimize",
    "analysis_limit",
    "auto_vacuum",
    "incremental_vacuum",
    "defer_foreign_keys",
    "legacy_alter_table",
    "recursive_triggers",
];

/// The author of a statement decides which rules hold for it.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Author {
    #[default]
    User,
    /// A script that fills a whole database. It may bring this crate's tables.
    Dump,
    /// This crate itself, which may do everything.
    Library,
}

/// A connection with the authorizer installed.
pub(super) struct GuardedConnection {
    pub connection: Connection,
    rules: Arc<Mutex<Rules>>,
}

#[derive(Default)]
struct Rules {
    author: Author,
    /// The reason for the first denial. SQLite's own error would only say "not authorized".
    refusal: Option<String>,
    /// A call has left a temporary object or a setting.
    is_altered: bool,
}

impl GuardedConnection {
    #[allow(unused_mut, reason = "the hooks need it from rusqlite 0.41 on")]
    pub fn new(mut connection: Connection) -> rusqlite::Result<Self> {
        connection.execute_batch(SETTINGS)?;
        let rules = Arc::<Mutex<Rules>>::default();
        let of_hook = Arc::clone(&rules);
        connection.authorizer(Some(move |context: AuthContext<'_>| lock(&of_hook).authorize(&context))).checked()?;
        Ok(GuardedConnection { connection, rules })
    }

    /// Whether the connection may serve another call.
    pub fn is_clean(&self) -> bool {
        !lock(&self.rules).is_altered
    }

    /// Begins or ends a transaction.
    pub fn control(&self, sql: &str) -> rusqlite::Result<()> {
        self.prepare_cached(sql)?.raw_execute().map(drop)
    }

    /// Returns the previous author.
    pub fn set_author(&self, author: Author) -> Author {
        std::mem::replace(&mut lock(&self.rules).author, author)
    }

    /// Runs internal statements, to which no rules apply. They must not be cached: a user could send the same text, and
    /// a cached statement is not authorized again.
    pub fn internal<T>(&self, run: impl FnOnce(&Connection) -> rusqlite::Result<T>) -> Result<T, Fault> {
        let author = self.set_author(Author::Library);
        let result = run(self).map_err(Failure::from);
        self.set_author(author);
        // `explain` names the limit that has ended the statement, if any. `None`: the authorizer has denied nothing.
        result.map_err(|failure| limits::explain(failure, None))
    }

    pub fn take_refusal(&self) -> Option<String> {
        lock(&self.rules).refusal.take()
    }
}

impl Deref for GuardedConnection {
    type Target = Connection;

    fn deref(&self) -> &Connection {
        &self.connection
    }
}

impl Rules {
    fn authorize(&mut self, context: &AuthContext<'_>) -> Authorization {
        use AuthAction as A;
        // A temporary table, view or trigger would be visible to later calls.
        self.is_altered |= context.database_name == Some("temp");
        match context.action {
            _ if self.author == Author::Library => Authorization::Allow,
            A::Attach { .. } | A::Detach { .. } => self.deny(OTHER_FILES.to_owned()),
            A::Pragma { pragma_name, pragma_value } => self.authorize_pragma(pragma_name, pragma_value),
            A::Insert { table_name: name }
            | A::Update { table_name: name, .. }
            | A::Delete { table_name: name }
            | A::CreateTable { table_name: name }
            | A::CreateView { view_name: name }
            | A::CreateVtable { table_name: name, .. }
            | A::DropTable { table_name: name }
            | A::AlterTable { table_name: name, .. }
            | A::CreateIndex { table_name: name, .. }
            | A::CreateTrigger { table_name: name, .. }
                if text::begins_with(name, OWN_PREFIX) && self.author != Author::Dump =>
            {
                self.deny(format!("{name} belongs to SlimCluster: change only your own tables"))
            }
            _ => Authorization::Allow,
        }
    }

    fn authorize_pragma(&mut self, name: &str, value: Option<&str>) -> Authorization {
        if text::only_reads(name, value) {
            return Authorization::Allow;
        }
        if is_any_of(name, &ALLOWED) {
            self.is_altered = true;
            return Authorization::Allow;
        }
        self.deny(format!("PRAGMA {name} is not allowed, because the calls share a connection"))
    }

    fn deny(&mut self, reason: String) -> Authorization {
        self.refusal.get_or_insert(reason);
        Authorization::Deny
    }
}

/// Refuses a statement by its first words.
pub(super) fn check_text(sql: &str) -> Result<(), SqlError> {
    let reason = if text::controls_transaction(sql) {
        TRANSACTIONS
    } else if is_any_of(text::first_word(sql), &["vacuum"]) {
        "VACUUM must be a call of its own, without arguments; Database::backup writes a copy"
    } else {
        return text::check_characters(sql);
    };
    Err(SqlError::new(SqlErrorKind::NotAllowed, reason))
}
