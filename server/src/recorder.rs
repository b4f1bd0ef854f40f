//! The process's metrics recorder.
//!
//! The Prometheus exporter keeps the counters and gauges, but not the summaries. Its sketches have a fixed
//! precision, take about 1 MiB for each series, and report no quantile below 1/700 of the largest sample.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use hay_common::metric_catalog;
use hay_gateway::RenderMetrics;
use metrics::{Counter, Gauge, Histogram, HistogramFn, Key, KeyName, Metadata, SharedString, Unit};
use metrics_exporter_prometheus::formatting::{write_help_line, write_metric_line, write_type_line};
use metrics_exporter_prometheus::{LabelSet, PrometheusBuilder, PrometheusRecorder};
use parking_lot::Mutex;
use sketches_ddsketch::{Config, DDSketch};

const QUANTILES: [f64; 7] = [0.0, 0.5, 0.9, 0.95, 0.99, 0.999, 1.0];
/// Quantiles cover this many periods, including the current one.
const PERIODS: usize = 3;
const PERIOD: Duration = Duration::from_secs(20);
const RELATIVE_ERROR: f64 = 0.01;
/// At that error, these bins span 17 powers of ten.
const BINS_MAX: u32 = 2048;
/// Smaller samples count as zero.
const SAMPLE_MIN: f64 = 1e-9;

/// Installs the recorder, and starts the task that expires old samples.
pub(crate) fn install() -> anyhow::Result<RenderMetrics> {
    let recorder = Arc::new(Recorder::new());
    metrics::set_global_recorder(recorder.clone()).context("cannot install the metrics recorder")?;
    let expiring = recorder.clone();
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(PERIOD).await;
            expiring.start_period();
        }
    });
    Ok(Arc::new(move || recorder.render()))
}

struct Recorder {
    exporter: PrometheusRecorder,
    /// Sorted by name first, so the series of one metric are adjacent.
    summaries: Mutex<BTreeMap<Key, Arc<Summary>>>,
}

impl Recorder {
    fn new() -> Self {
        let exporter = PrometheusBuilder::new().build_recorder();
        metric_catalog::describe(&exporter, "");
        Self { exporter, summaries: Mutex::default() }
    }

    fn start_period(&self) {
        for summary in self.summaries.lock().values() {
            let periods = &mut summary.0.lock().periods;
            periods.rotate_right(1);
            periods[0] = new_sketch();
        }
    }

    fn render(&self) -> String {
        let mut text = self.exporter.handle().render();
        let summaries: Vec<_> = self.summaries.lock().clone().into_iter().collect();
        let mut previous_name = "";
        for (key, summary) in &summaries {
            if key.name() != previous_name {
                if let Some((name, help)) = metric_catalog::help_texts().find(|(name, _)| *name == key.name())
                {
                    write_help_line(&mut text, name, None, None, help);
                }
                write_type_line(&mut text, key.name(), None, None, "summary");
                previous_name = key.name();
            }
            summary.write(key, &mut text);
        }
        text
    }
}

impl metrics::Recorder for Recorder {
    // `hay_common::metric_catalog` has the help texts.
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, metadata: &Metadata<'_>) -> Counter {
        self.exporter.register_counter(key, metadata)
    }

    fn register_gauge(&self, key: &Key, metadata: &Metadata<'_>) -> Gauge {
        self.exporter.register_gauge(key, metadata)
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::from_arc(self.summaries.lock().entry(key.clone()).or_default().clone())
    }
}

#[derive(Default)]
struct Summary(Mutex<Samples>);

#[derive(Clone)]
struct Samples {
    /// The current period comes first.
    periods: [DDSketch; PERIODS],
    /// The sum and the count cover the life of the process.
    sum: f64,
    count: u64,
}

impl Default for Samples {
    fn default() -> Self {
        Self { periods: std::array::from_fn(|_| new_sketch()), sum: 0.0, count: 0 }
    }
}

fn new_sketch() -> DDSketch {
    DDSketch::new(Config::new(RELATIVE_ERROR, BINS_MAX, SAMPLE_MIN))
}

impl HistogramFn for Summary {
    fn record(&self, value: f64) {
        if value.is_finite() {
            let mut samples = self.0.lock();
            samples.periods[0].add(value);
            samples.sum += value;
            samples.count += 1;
        }
    }
}

impl Summary {
    fn write(&self, key: &Key, text: &mut String) {
        let Samples { periods, sum, count } = self.0.lock().clone();
        let mut recent = new_sketch();
        for period in &periods {
            // Only sketches with different settings fail to merge.
            let _ = recent.merge(period);
        }
        let (min, max) = (recent.min().unwrap_or(0.0), recent.max().unwrap_or(0.0));
        let labels = LabelSet::from_key_and_global(key, &Default::default());
        for quantile in QUANTILES {
            let value = recent.quantile(quantile).ok().flatten().unwrap_or(0.0).clamp(min, max);
            write_metric_line(text, key.name(), None, &labels, Some(("quantile", quantile)), value, None);
        }
        write_metric_line::<f64, _>(text, key.name(), Some("sum"), &labels, None, sum, None);
        write_metric_line::<f64, _>(text, key.name(), Some("count"), &labels, None, count, None);
    }
}

#[cfg(test)]
mod tests {
    use metrics::{counter, gauge, histogram, with_local_recorder};

    use super::*;

    const MEDIAN: &str = "wait{quantile=\"0.5\"}";

    fn value(recorder: &Recorder, series: &str) -> f64 {
        recorder.render().lines().find_map(|line| line.strip_prefix(series)).unwrap().trim().parse().unwrap()
    }

    #[test]
    fn long_request_does_not_raise_the_median() {
        let recorder = Recorder::new();
        let wait = with_local_recorder(&recorder, || histogram!("wait"));
        wait.record_many(0.0001, 100);
        wait.record(3600.0);
        assert!((0.000_099..0.000_101).contains(&value(&recorder, MEDIAN)), "{}", recorder.render());
    }

    #[test]
    fn quantiles_expire_and_totals_stay() {
        let recorder = Recorder::new();
        with_local_recorder(&recorder, || histogram!("wait").record(2.0));
        for _ in 0..PERIODS {
            assert_eq!(value(&recorder, MEDIAN), 2.0);
            recorder.start_period();
        }
        let values = [MEDIAN, "wait_sum", "wait_count"].map(|series| value(&recorder, series));
        assert_eq!(values, [0.0, 2.0, 1.0]);
    }

    #[test]
    fn every_kind_of_metric_has_its_help_text() {
        let recorder = Recorder::new();
        let described: Vec<_> = metric_catalog::help_texts().take(3).collect();
        with_local_recorder(&recorder, || {
            counter!(described[0].0).increment(1);
            gauge!(described[1].0).set(1.0);
            histogram!(described[2].0).record(1.0);
        });
        let text = recorder.render();
        for (name, help) in described {
            assert!(text.contains(&format!("# HELP {name} {help}\n# TYPE {name} ")), "{text}");
        }
    }

    #[test]
    fn lines_are_those_of_the_exporter() {
        let (recorder, exporter) = (Recorder::new(), PrometheusBuilder::new().build_recorder());
        let record = || {
            counter!("calls").increment(1);
            histogram!("wait", "pool" => "a\"\n").record(0.0);
            histogram!("size").record(0.0);
            histogram!("wait", "pool" => "b").record(0.0);
            histogram!("wait", "pool" => "b").record(0.0);
        };
        with_local_recorder(&recorder, record);
        with_local_recorder(&exporter, record);
        let [ours, theirs] = [recorder.render(), exporter.handle().render()].map(|text| {
            let mut lines: Vec<_> = text.lines().filter(|line| !line.is_empty()).map(str::to_owned).collect();
            lines.sort();
            lines
        });
        assert_eq!(ours, theirs);
    }
}
