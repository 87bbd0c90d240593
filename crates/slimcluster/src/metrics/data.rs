//! The data types of metrics. They follow the model of Prometheus: gauges, counters and histograms, with labels.

/// All metrics of one node at one moment. `to_string()` gives the text for Prometheus.
#[derive(Clone, Debug, PartialEq)]
pub struct Metrics(pub(super) Vec<Metric>);

impl Metrics {
    /// The `Content-Type` of the text for Prometheus.
    pub const CONTENT_TYPE: &'static str = "text/plain; version=0.0.4; charset=utf-8";

    /// The metrics, in the order of the text.
    pub fn iter(&self) -> impl Iterator<Item = &Metric> {
        self.0.iter()
    }

    /// The value of the metric with this name. `None` if the metric is unknown, has no value now, or has labels.
    pub fn value(&self, name: &str) -> Option<&Value> {
        let metric = self.iter().find(|metric| metric.name == name)?;
        metric.samples.iter().find(|sample| sample.labels.is_empty()).map(|sample| &sample.value)
    }
}

/// One metric with all its values.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Metric {
    /// The name, such as `slimcluster_leads`.
    pub name: String,
    /// One sentence about the meaning.
    pub help: &'static str,
    /// One value for each set of labels. The list may be empty, for example on a node without tasks.
    pub samples: Vec<Sample>,
    /// The text names the type even if there is no sample.
    pub(super) kind: &'static str,
}

/// One value of a metric.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Sample {
    /// The names and texts of the labels, such as `("task", "mails")`. Most metrics have none.
    pub labels: Vec<(&'static str, String)>,
    /// The value.
    pub value: Value,
}

/// A value, by its type.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Value {
    /// A number that goes up and down.
    Gauge(f64),
    /// A number that only grows. It begins at 0 with each start of the node.
    Counter(f64),
    /// Durations since the start of the node.
    Histogram(Histogram),
}

/// Durations in seconds, counted in buckets.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Histogram {
    /// Each upper bound, with the number of all durations up to it. The bounds rise, and the last one is infinite.
    pub buckets: Vec<(f64, u64)>,
    /// The number of all durations.
    pub count: u64,
    /// The sum of all durations.
    pub sum: f64,
}
