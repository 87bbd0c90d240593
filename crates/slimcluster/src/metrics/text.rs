//! Writes metrics in the text format 0.0.4 of Prometheus.

use std::fmt;

use super::data::{Histogram, Metric, Metrics, Sample, Value};

impl fmt::Display for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Metric { name, help, samples, kind } in self.iter() {
            writeln!(f, "# HELP {name} {}\n# TYPE {name} {kind}", help.replace('\n', " "))?;
            samples.iter().try_for_each(|sample| write_sample(f, name, sample))?;
        }
        Ok(())
    }
}

fn write_sample(f: &mut fmt::Formatter<'_>, name: &str, Sample { labels, value }: &Sample) -> fmt::Result {
    let own = braces(labels.iter());
    match value {
        Value::Gauge(value) | Value::Counter(value) => writeln!(f, "{name}{own} {value}"),
        Value::Histogram(Histogram { buckets, count, sum }) => {
            for (bound, count) in buckets {
                let bound = ("le", if bound.is_finite() { bound.to_string() } else { "+Inf".to_owned() });
                writeln!(f, "{name}_bucket{} {count}", braces(labels.iter().chain([&bound])))?;
            }
            writeln!(f, "{name}_sum{own} {sum}\n{name}_count{own} {count}")
        }
    }
}

/// The labels as `{name="value",..}`, or nothing without labels.
fn braces<'a>(labels: impl Iterator<Item = &'a (&'static str, String)>) -> String {
    let escaped = |text: &str| text.replace('\\', r"\\").replace('"', r#"\""#).replace('\n', r"\n");
    let labels: Vec<String> = labels.map(|(name, text)| format!("{name}=\"{}\"", escaped(text))).collect();
    if labels.is_empty() { String::new() } else { format!("{{{}}}", labels.join(",")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(labels: Vec<(&'static str, String)>, value: Value) -> String {
        let samples = vec![Sample { labels, value }];
        Metrics(vec![Metric { name: "x".to_owned(), help: "X.", samples, kind: "kind" }]).to_string()
    }

    #[test]
    fn labels_may_have_any_text() {
        let text = text(vec![("task", "a \"b\" \\ \n".to_owned())], Value::Gauge(1.0));
        assert_eq!(text, "# HELP x X.\n# TYPE x kind\nx{task=\"a \\\"b\\\" \\\\ \\n\"} 1\n");
    }

    #[test]
    fn a_histogram_has_buckets_a_sum_and_a_count() {
        let histogram = Histogram { buckets: vec![(0.0001, 1), (f64::INFINITY, 2)], count: 2, sum: 0.5 };
        let text = text(Vec::new(), Value::Histogram(histogram));
        assert!(text.ends_with("x_bucket{le=\"0.0001\"} 1\nx_bucket{le=\"+Inf\"} 2\nx_sum 0.5\nx_count 2\n"), "{text}");
    }
}
