//! The state of a node as numbers, for Prometheus or any other monitoring. See [`Cluster::metrics`].
//!
//! [`Cluster::metrics`]: crate::Cluster::metrics

// `collect` reads the numbers from the node, `data` has their types, and `text` writes them for Prometheus.

mod collect;
mod data;
mod text;

pub use data::{Histogram, Metric, Metrics, Sample, Value};
