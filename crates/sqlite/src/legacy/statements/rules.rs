//! The SQLite authorizer of the statement engine (release 0.1.2). Every node runs each write, so it refuses SQL whose
//! effect could differ between nodes, and SQL that changes this crate's own tables.

use rusqlite::hooks::{AuthAction, AuthContext, Authorization, TransactionOperation};

use crate::sql::text::{OTHER_FILES, OWN_PREFIX, TRANSACTIONS, begins_with, check_characters, first_word, is_any_of};
use crate::{SqlError, SqlErrorKind};

/// Internal statements begin with this comment, and users' statements must not. Otherwise a user could hit an internal
/// statement in the cache, which the authorizer does not check again.
pub(super) const INTERNAL_MARK: &str = "/*slimcluster*/";

const PRAGMAS: &str = "PRAGMA is not allowed, because all nodes need the same settings; queries may use \
                       pragma_table_info(..) and its relatives";
const TEMPORARY: &str = "temporary objects are not allowed, because a restart of one node would lose them";

/// The author of a statement decides which rules hold for it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Author {
    /// This crate itself, which may do everything.
    #[default]
    Library,
    User,
    Migration,
}

/// The authorizer of the writer.
#[derive(Default)]
pub(super) struct Rules {
    author: Author,
    /// A statement of a command is running, so the step limit may interrupt it.
    pub(super) is_in_statement: bool,
    /// The present or the last statement changes the schema or the statistics.
    pub(super) has_changed_schema: bool,
    /// The connection must be replaced before the next command. Otherwise its query plans could differ from those of a
    /// node that has just started.
    pub(super) is_stale: bool,
    /// The reason for the first denial. SQLite's own error would only say "not authorized".
    pub(super) refusal: Option<String>,
    /// A migration has set `PRAGMA foreign_keys`. SQLite itself ignores that within a transaction.
    pub(super) foreign_keys: Option<bool>,
}

impl Rules {
    pub(super) fn begin_statement(&mut self, author: Author) {
        self.author = author;
        self.is_in_statement = true;
        self.has_changed_schema = false;
    }

    /// Returns whether the statement has changed the schema.
    pub(super) fn end_statement(&mut self) -> bool {
        self.author = Author::Library;
        self.is_in_statement = false;
        self.is_stale |= self.has_changed_schema;
        self.has_changed_schema
    }

    pub(super) fn authorize(&mut self, context: &AuthContext<'_>) -> Authorization {
        self.has_changed_schema |= changes_schema(context.action);
        match (self.author, context.action) {
            (Author::Library, _) => Authorization::Allow,
            // Scripts often have these, and a migration is a transaction anyway.
            (Author::Migration, AuthAction::Transaction { operation })
                if operation != TransactionOperation::Rollback =>
            {
                Authorization::Ignore
            }
            (Author::Migration, AuthAction::Pragma { pragma_name, pragma_value: Some(value) })
                if pragma_name.eq_ignore_ascii_case("foreign_keys") =>
            {
                self.foreign_keys = Some(["on", "1", "true", "yes"].iter().any(|on| value.eq_ignore_ascii_case(on)));
                Authorization::Ignore
            }
            (Author::Migration, AuthAction::Pragma { pragma_name, .. })
                if is_any_of(pragma_name, &["defer_foreign_keys"]) =>
            {
                Authorization::Ignore
            }
            _ => match objection(context) {
                Some(reason) => {
                    self.refusal.get_or_insert(reason);
                    Authorization::Deny
                }
                None => Authorization::Allow,
            },
        }
    }
}

fn changes_schema(action: AuthAction<'_>) -> bool {
    use AuthAction as A;
    match action {
        // The tables `sqlite_stat*` hold the statistics of the query planner, so a write to them may change plans.
        A::Insert { table_name } | A::Update { table_name, .. } | A::Delete { table_name } => {
            begins_with(table_name, "sqlite_stat")
        }
        A::Read { .. } | A::Select | A::Function { .. } | A::Recursive | A::Pragma { .. } => false,
        A::Transaction { .. } | A::Savepoint { .. } => false,
        _ => true,
    }
}

/// Why a command must not do this.
fn objection(context: &AuthContext<'_>) -> Option<String> {
    use AuthAction as A;
    let is_temporary = context.database_name == Some("temp");
    let reason = match context.action {
        A::Transaction { .. } | A::Savepoint { .. } => TRANSACTIONS,
        A::Attach { .. } | A::Detach { .. } => OTHER_FILES,
        // Full-text search, R-trees and ALTER TABLE ask for these. A statement of the user cannot begin with them.
        A::Pragma { pragma_name: "data_version" | "page_size", pragma_value: None } => return None,
        A::Pragma { pragma_name: "quick_check", .. } => return None,
        A::Pragma { .. } => PRAGMAS,
        A::CreateTempIndex { .. }
        | A::CreateTempTable { .. }
        | A::CreateTempTrigger { .. }
        | A::CreateTempView { .. } => TEMPORARY,
        A::CreateTable { .. } | A::CreateView { .. } | A::CreateTrigger { .. } | A::CreateVtable { .. }
            if is_temporary =>
        {
            TEMPORARY
        }
        A::CreateVtable { module_name, .. } => return objection_to_module(module_name),
        A::Read { table_name, .. } => {
            let is_of_a_node = is_any_of(table_name, &["_slimcluster_state", "dbstat", "pragma_data_version"]);
            return is_of_a_node.then(|| format!("{table_name} differs between nodes, so only a query may read it"));
        }
        A::Insert { table_name: name }
        | A::Update { table_name: name, .. }
        | A::Delete { table_name: name }
        | A::CreateTable { table_name: name }
        | A::DropTable { table_name: name }
        | A::AlterTable { table_name: name, .. }
        | A::CreateIndex { table_name: name, .. }
        | A::CreateTrigger { table_name: name, .. } => {
            return begins_with(name, OWN_PREFIX)
                .then(|| format!("{name} belongs to SlimCluster: change only your own tables"));
        }
        A::Unknown { .. } => "this kind of statement is not allowed",
        _ => return None,
    };
    Some(reason.to_owned())
}

/// Why a virtual table must not use this module.
pub(crate) fn objection_to_module(name: &str) -> Option<String> {
    let is_allowed = is_any_of(name, &["fts5", "fts5vocab", "rtree", "rtree_i32"]);
    (!is_allowed).then(|| format!("the module {name} may differ between nodes: use fts5, fts5vocab or rtree"))
}

/// Refuses a statement by its first word. The authorizer does not see all of them.
pub(super) fn check_text(sql: &str) -> Result<(), SqlError> {
    let word = first_word(sql);
    let reason = if is_any_of(word, &["begin", "commit", "end", "rollback", "savepoint", "release"]) {
        TRANSACTIONS
    } else if is_any_of(word, &["attach", "detach"]) {
        OTHER_FILES
    } else if word.eq_ignore_ascii_case("pragma") {
        PRAGMAS
    } else if word.eq_ignore_ascii_case("vacuum") {
        "VACUUM is not allowed, because it may change rowids; later rows reuse the free pages"
    } else if sql.trim_start().starts_with(INTERNAL_MARK) {
        "a statement must not begin with the comment of SlimCluster"
    } else {
        return check_characters(sql);
    };
    Err(SqlError::new(SqlErrorKind::NotAllowed, reason))
}
