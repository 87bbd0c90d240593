//! The state of a node as numbers, for Prometheus or any other monitoring. See [`Cluster::metrics`].
//!
//! [`Cluster::metrics`]: crate::Cluster::metrics

// `collect` reads the numbers from the node, `data` has their types, and `text` writes them for Prometheus.
// `table` lets other crates add numbers, and `action` lets them answer operators.

mod action;
mod collect;
mod data;
pub(crate) mod table;
mod text;

pub use action::{Action, ActionAnswer};
pub use data::{Histogram, Metric, Metrics, Sample, Value};
pub(crate) use table::Sources;
pub use table::{ShownTable, Table};
