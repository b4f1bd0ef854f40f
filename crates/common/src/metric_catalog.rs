//! Help texts of the Prometheus metrics, and the response to a scrape.

/// One line per metric: its name, a space and its help text.
const HELP: &str = include_str!("metric_catalog.txt");

/// Returns the name and help text of every metric.
pub fn help_texts() -> impl Iterator<Item = (&'static str, &'static str)> {
    HELP.lines().filter_map(|line| line.split_once(' '))
}

/// Gives a Prometheus recorder the help texts of the metrics whose names start with `prefix`.
pub fn describe(recorder: &dyn metrics::Recorder, prefix: &str) {
    for (name, help) in help_texts().filter(|(name, _)| name.starts_with(prefix)) {
        // The exporter finds a description by name, whatever the kind of the metric.
        recorder.describe_counter(name.into(), None, help.into());
    }
}

/// The installed recorder cannot remove a series, so those that come and go are rendered separately.
static CHANGING_SERIES: parking_lot::Mutex<String> = parking_lot::Mutex::new(String::new());

/// Replaces the series that [`exposition`] adds.
pub fn set_changing_series(rendered: String) {
    *CHANGING_SERIES.lock() = rendered;
}

/// Returns the response to a scrape. `rendered` comes from the installed recorder.
pub fn exposition(rendered: &str) -> String {
    format!("{rendered}\n{}", CHANGING_SERIES.lock())
}
