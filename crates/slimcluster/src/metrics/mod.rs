//! The state of a node as numbers, for Prometheus or any other monitoring. See [`Cluster::metrics`].
//!
//! [`Cluster::metrics`]: crate::Cluster::metrics

// `collect` reads the numbers from the node, `data` has their types, and `text` writes them for Prometheus.
// `table` lets other crates add numbers.

mod collect;
mod data;
mod table;
mod text;

pub use data::{Histogram, Metric, Metrics, Sample, Value};
pub(crate) use table::Sources;
pub use table::{ShownTable, Table};
