//! Parser for the Prometheus text format of `/metrics`.

use std::collections::BTreeMap;

/// Sample values, keyed by name and labels as they appear in the text.
#[derive(Debug, Clone, Default)]
pub struct Metrics(BTreeMap<String, f64>);

impl Metrics {
    pub fn parse(text: &str) -> Self {
        let samples = text.lines().filter(|l| !l.starts_with('#')).filter_map(|line| {
            let (name, value) = line.rsplit_once(' ')?;
            Some((name.to_owned(), value.parse().ok()?))
        });
        Self(samples.collect())
    }

    /// Whether the metric exists, with any labels.
    pub fn has(&self, name: &str) -> bool {
        self.labelled(name).next().is_some()
    }

    /// Sums the metric over all labels.
    pub fn sum(&self, name: &str) -> f64 {
        self.labelled(name).map(|(_, value)| value).sum()
    }

    /// Sums the metric's samples, grouped by the value of one label.
    pub fn by_label(&self, name: &str, label: &str) -> BTreeMap<String, f64> {
        let mut found = BTreeMap::new();
        let prefix = format!("{label}=\"");
        for (labels, value) in self.labelled(name) {
            let label_value =
                labels.split_once(&prefix).and_then(|(_, rest)| rest.split_once('"')).map_or("", |(v, _)| v);
            *found.entry(label_value.to_owned()).or_insert(0.0) += value;
        }
        found
    }

    fn labelled<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (&'a str, f64)> {
        self.0.iter().filter_map(move |(sample, value)| {
            let labels = sample.strip_prefix(name)?;
            (labels.is_empty() || labels.starts_with('{')).then_some((labels, *value))
        })
    }
}

mod tests {
    use super::*;

    #[test]
    fn samples_are_found_by_name_and_label() {
        let text =
            "# HELP calls x\ncalls{method=\"Begin\",role=\"a\"} 3\ncalls{method=\"Read\"} 2\ncalls_more 9\n";
        let metrics = Metrics::parse(text);
        assert_eq!(metrics.sum("calls"), 5.0);
        assert_eq!(metrics.by_label("calls", "method")["Begin"], 3.0);
        assert!(metrics.has("calls_more") && !metrics.has("call"));
    }
}
