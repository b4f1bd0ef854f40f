//! The flags of `hay gateway` and `hay server` that select which requests are logged and traced.

use std::path::PathBuf;
use std::time::Duration;

use hay_common::units::parse_duration;
use hay_gateway::RecordConfig;

/// The records of requests.
#[derive(Debug, Clone, clap::Args)]
pub struct RecordFlags {
    /// Append a JSON line for every request to this file; - is the standard output. The file can be rotated at any time
    #[arg(long, value_name = "FILE", env = "HAY_ACCESS_LOG")]
    pub access_log: Option<PathBuf>,
    /// Log the requests that take this long. A transfer gets another second for each 10 MiB
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = parse_duration, env = "HAY_SLOW_REQUEST")]
    pub slow_request: Duration,
    /// With --otlp-endpoint, trace this share of the requests that have no `traceparent` header
    #[arg(long, value_name = "RATIO", default_value = "0.01", value_parser = parse_ratio, env = "HAY_TRACE_SAMPLE")]
    pub trace_sample: f64,
}

fn parse_ratio(text: &str) -> Result<f64, &'static str> {
    text.parse()
        .ok()
        .filter(|ratio| (0.0..=1.0).contains(ratio))
        .ok_or("write a number from 0 to 1, such as 0.01")
}

impl RecordFlags {
    pub fn config(&self) -> RecordConfig {
        RecordConfig {
            access_log: self.access_log.clone(),
            slow_after: self.slow_request,
            trace_ratio: self.trace_sample,
        }
    }
}
