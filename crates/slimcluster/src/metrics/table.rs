//! Custom metrics: tables of numbers that an application or another crate adds to the metrics and to the dashboard.
//!
//! Each column becomes a metric, and the name of each row becomes a label. A table may also handle *actions*: the admin
//! requests of operators about one of its rows.

use std::collections::BTreeMap;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use super::{Action, ActionAnswer};
use crate::{Cluster, Result};

/// The name and the columns of a table for [`Cluster::show_table`]. A column has no metric if its name is taken, or
/// has more than ASCII letters, digits and `_`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Table {
    pub(crate) name: &'static str,
    pub(crate) title: &'static str,
    pub(crate) columns: Vec<Column>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Column {
    pub name: &'static str,
    pub help: &'static str,
    pub is_counter: bool,
}

/// A table that a node shows. Dropping this value removes it.
#[must_use = "the table is removed when this value is dropped"]
pub struct ShownTable {
    cluster: Cluster,
    source: Arc<Source>,
}

/// The name of a row, and one value for each column.
type Row = (String, Vec<u64>);

/// The future of the answer to an action.
type Answering = Pin<Box<dyn Future<Output = Result<ActionAnswer>> + Send>>;

/// A registered table, with the callbacks that supply its rows and handle its actions.
struct Source {
    table: Table,
    rows: Box<dyn Fn() -> Vec<Row> + Send + Sync>,
    actions: OnceLock<Box<dyn Fn(Action) -> Answering + Send + Sync>>,
    read_only_actions: OnceLock<&'static [&'static str]>,
    /// The table shows only some of its rows, so its handler gets the actions for all names.
    has_hidden_rows: AtomicBool,
}

/// All registered tables of a node.
#[derive(Default)]
pub(crate) struct Sources(Mutex<Vec<Arc<Source>>>);

impl Table {
    /// `name` says what a row is, such as `cache`. `title` is the heading on the dashboard.
    pub fn new(name: &'static str, title: &'static str) -> Self {
        Table { name, title, columns: Vec::new() }
    }

    /// Adds a column whose numbers go up and down. Its metric is `slimcluster_TABLE_NAME`.
    #[must_use]
    pub fn gauge(mut self, name: &'static str, help: &'static str) -> Self {
        self.columns.push(Column { name, help, is_counter: false });
        self
    }

    /// Adds a column whose numbers only grow. Its metric is `slimcluster_TABLE_NAME_total`.
    #[must_use]
    pub fn counter(mut self, name: &'static str, help: &'static str) -> Self {
        self.columns.push(Column { name, help, is_counter: true });
        self
    }
}

/// # For extensions: tables on the dashboard
impl Cluster {
    /// Shows a table in the [metrics](Cluster::metrics), in `GET /cluster` and on the dashboard. `rows` returns the
    /// name of each row with a value for each column; a missing one counts as 0. It is called for each such request, so
    /// it must be quick.
    ///
    /// Tables of the same name are shown as one, with the columns of the first. Everybody who may read the metrics sees
    /// the names of the rows.
    ///
    /// ```
    /// # fn example(cluster: slimcluster::Cluster) {
    /// use slimcluster::metrics::Table;
    ///
    /// let table = Table::new("cache", "Caches").gauge("entries", "The entries in the cache.");
    /// // slimcluster_cache_entries{cache="prices"} 17
    /// let shown = cluster.show_table(table, || vec![("prices".to_owned(), vec![17])]);
    /// # }
    /// ```
    pub fn show_table(
        &self,
        table: Table,
        rows: impl Fn() -> Vec<(String, Vec<u64>)> + Send + Sync + 'static,
    ) -> ShownTable {
        // A panic must not take the other metrics and the status with it.
        let rows = move || catch_unwind(AssertUnwindSafe(&rows)).unwrap_or_default();
        let source = Arc::new(Source {
            table,
            rows: Box::new(rows),
            actions: OnceLock::new(),
            read_only_actions: OnceLock::new(),
            has_hidden_rows: false.into(),
        });
        self.sources().push(Arc::clone(&source));
        ShownTable { cluster: self.unowned(), source }
    }

    /// The tables with their rows, both sorted by name.
    pub(crate) fn tables(&self) -> impl Iterator<Item = (Table, BTreeMap<String, Vec<u64>>)> {
        // The code of the application must not run under the lock.
        let sources = self.sources().clone();
        let mut tables = BTreeMap::new();
        for source in sources {
            let (table, rows) = tables.entry(source.table.name).or_insert((source.table.clone(), BTreeMap::new()));
            for (name, mut values) in (source.rows)() {
                values.resize(table.columns.len(), 0);
                // If two tables of one name have the same row, the first one counts.
                rows.entry(name).or_insert(values);
            }
        }
        tables.into_values()
    }

    /// Passes an action to the handler of its table. Returns `None` if no table with actions has this row.
    #[cfg(feature = "http")]
    pub(crate) fn act(&self, table: &str, action: Action) -> Option<Answering> {
        let sources = self.sources().clone();
        let has_row = |source: &Source| {
            source.has_hidden_rows.load(Ordering::Relaxed)
                || (source.rows)().iter().any(|(name, _)| *name == action.row)
        };
        let mut fitting = sources.iter().filter(|source| source.table.name == table && has_row(source));
        let handler = fitting.find_map(|source| source.actions.get())?;
        Some(handler(action))
    }

    /// Whether this action changes nothing, in each table of this name that has actions.
    #[cfg(feature = "http")]
    pub(crate) fn is_read_only_action(&self, table: &str, action: &str) -> bool {
        let sources = self.sources();
        let mut fitting = sources.iter().filter(|it| it.table.name == table && it.actions.get().is_some()).peekable();
        fitting.peek().is_some()
            && fitting.all(|source| source.read_only_actions.get().is_some_and(|names| names.contains(&action)))
    }

    fn sources(&self) -> MutexGuard<'_, Vec<Arc<Source>>> {
        self.services().tables.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ShownTable {
    /// Lets `handler` answer the requests of operators about the rows of this table. `Cluster::admin_router` has the
    /// route, and checks the API token. The dashboard and `slimcluster sql` reach queues and databases in this way.
    ///
    /// The future must read the body before it returns. It is dropped if the client leaves. Only the first handler of
    /// a table counts.
    pub fn with_actions<F>(self, handler: impl Fn(Action) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<ActionAnswer>> + Send + 'static,
    {
        self.source.actions.get_or_init(|| Box::new(move |action| Box::pin(handler(action))));
        self
    }

    /// Names the [actions](ShownTable::with_actions) that change nothing. An API token with the scope `read` may use
    /// them. All others need the scope `admin`.
    pub fn with_read_only_actions(self, names: &'static [&'static str]) -> Self {
        self.source.read_only_actions.get_or_init(|| names);
        self
    }
}

/// Lets the actions of a table also reach the rows that it does not show. The handler refuses an unknown name.
pub fn with_hidden_rows(table: ShownTable) -> ShownTable {
    table.source.has_hidden_rows.store(true, Ordering::Relaxed);
    table
}

impl Drop for ShownTable {
    fn drop(&mut self) {
        self.cluster.sources().retain(|source| !Arc::ptr_eq(source, &self.source));
    }
}

impl fmt::Debug for ShownTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ShownTable").field(&self.source.table.name).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::shared;

    #[test]
    fn tables_of_one_name_are_one_metric_until_their_handles_are_dropped() {
        let cluster = Cluster::new(Arc::new(shared()), Arc::default());
        let table = || Table::new("cache", "Caches").counter("hits", "The hits.");
        let first = cluster.show_table(table(), || vec![("a\"\n".to_owned(), vec![1, 2])]);
        let second = cluster.show_table(table(), || vec![("b".to_owned(), Vec::new())]);
        let broken = [Table::new("a-b", "").gauge("c", ""), Table::new("can", "").gauge("write", "")];
        let broken = broken.map(|table| cluster.show_table(table, || panic!("on purpose")));
        assert!(!cluster.metrics().to_string().contains("a-b"));
        let head = "# HELP slimcluster_cache_hits_total The hits.\n# TYPE slimcluster_cache_hits_total counter\n";
        let rows =
            [r#"{cache="a\"\n"} 1"#, r#"{cache="b"} 0"#].map(|row| format!("slimcluster_cache_hits_total{row}\n"));
        let text = cluster.metrics().to_string();
        assert!(text.ends_with(&format!("{head}{}", rows.concat())), "{text}");
        drop((first, second, broken));
        assert_eq!(cluster.tables().count(), 0);
    }
}
