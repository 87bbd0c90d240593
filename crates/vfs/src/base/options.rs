//! The settings of one database on one node.

use std::time::Duration;

use slimcluster::settings::{self, Variable};
use slimcluster_pages::Limits;

use crate::Error;

const TRANSACTION_BYTES_MIN: u64 = 64 << 10;
const TRANSACTION_BYTES: Variable<u64> =
    Variable::new("SLIMCLUSTER_SQL_TRANSACTION_BYTES", "The data that one transaction may change.", settings::bytes);

/// The settings of a database. They concern only the transactions of this node, so the nodes may differ.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Options {
    pub(crate) hold_max: Duration,
    pub(crate) is_pipelined: bool,
    pub(crate) has_stable_plans: bool,
    transaction_bytes_max: Option<u64>,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            hold_max: Duration::from_secs(10),
            is_pipelined: true,
            has_stable_plans: false,
            transaction_bytes_max: None,
        }
    }
}

impl Options {
    /// How long an open transaction may hold up other writers: 10 s by default, and at least 100 ms. Then it loses the
    /// write lock, and its commit fails with [`Cause::TooSlow`](crate::Cause::TooSlow). A transaction that no writer
    /// waits for has no limit.
    ///
    /// Raise it if you run a long `VACUUM` while other connections write.
    #[must_use]
    pub fn hold_max(mut self, time: Duration) -> Self {
        self.hold_max = time;
        self
    }

    /// The size of the pages that one transaction may change, at least 64 KiB. `VACUUM` and an import change all pages.
    ///
    /// Default: the environment variable `SLIMCLUSTER_SQL_TRANSACTION_BYTES`, or 16 GiB.
    #[must_use]
    pub fn transaction_bytes_max(mut self, bytes: u64) -> Self {
        self.transaction_bytes_max = Some(bytes);
        self
    }

    /// Whether a single write, or a transaction within [`DatabaseFile::confirm`](crate::DatabaseFile::confirm), begins
    /// while earlier commits of this node are still being replicated. This is the default.
    ///
    /// With `false`, each commit needs its own round trip to a majority. Only code that acts on the rows of an open
    /// transaction within `confirm` gains from that.
    #[must_use]
    pub fn pipelined(mut self, is_pipelined: bool) -> Self {
        self.is_pipelined = is_pipelined;
        self
    }

    /// Whether SQLite plans each statement once, whatever its parameters are: its
    /// [query planner stability guarantee](https://www.sqlite.org/queryplanner-ng.html#qpstab). This is off by default.
    ///
    /// After `ANALYZE`, SQLite otherwise compiles many statements again for each execution, to fit the plan to the
    /// values. But with stable plans, a query cannot use an index that depends on a value: for `name LIKE ?`, or a
    /// partial index whose condition it meets by a parameter. Such a query then reads the whole table.
    #[must_use]
    pub fn stable_query_plans(mut self, is_stable: bool) -> Self {
        self.has_stable_plans = is_stable;
        self
    }

    /// Only `transaction_bytes_max` can be set. The other limits keep their defaults.
    pub(crate) fn limits(&self) -> Result<Limits, Error> {
        let by_variable = slimcluster::internal::unless_empty(TRANSACTION_BYTES.name).and_then(settings::variable);
        let (name, bytes) = match (self.transaction_bytes_max, by_variable) {
            (Some(bytes), _) => ("transaction_bytes_max", bytes),
            (None, Some(text)) => {
                let invalid = |reason| Error::Setting(format!("{TRANSACTION_BYTES} is {text:?}: {reason}"));
                (TRANSACTION_BYTES.name, (TRANSACTION_BYTES.parse)(&text).map_err(invalid)?)
            }
            (None, None) => return Ok(Limits::default()),
        };
        if bytes < TRANSACTION_BYTES_MIN {
            return Err(Error::Setting(format!("{name} is {bytes}: give it at least {TRANSACTION_BYTES_MIN}")));
        }
        Ok(Limits { transaction_bytes_max: bytes, ..Limits::default() })
    }
}
