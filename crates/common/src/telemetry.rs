//! Structured logging to stderr. Tokens and keys cannot leak into logs, because they have no `Debug` output
//! that shows them.
//!
//! Every line logged while handling a request carries the request id. The id is looked up when the line is
//! written. Keeping it in a span per request and internal call cost several percent of a small read's
//! instructions.

use std::fmt;

use tracing::{Event, Subscriber};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::format::{Format, Writer};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;

/// The filter used when `HAY_LOG` is not set. openraft is too verbose at `info`.
fn default_filter() -> Targets {
    Targets::new().with_default(LevelFilter::INFO).with_target("openraft", LevelFilter::WARN)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

/// Returns the id of the request that the current task is handling.
pub type CurrentRequest = fn() -> Option<String>;

/// Initializes logging for the process, with the filter in `HAY_LOG`, such as `hay_filer=debug,info`. Does
/// nothing if a subscriber is already installed.
pub fn start(format: LogFormat, request: CurrentRequest) {
    let configured = std::env::var("HAY_LOG").ok().map(|filter| filter.parse::<Targets>());
    let is_invalid = configured.as_ref().is_some_and(Result::is_err);
    let filter = configured.and_then(Result::ok).unwrap_or_else(default_filter);
    let registry = tracing_subscriber::registry().with(filter);
    let layer = tracing_subscriber::fmt::layer().with_writer(std::io::stderr).with_ansi(false);
    let started = match format {
        LogFormat::Text => {
            let lines = WithRequest {
                inner: Format::default().with_ansi(false),
                insert: insert_after_timestamp,
                request,
            };
            registry.with(layer.event_format(lines)).try_init()
        }
        LogFormat::Json => {
            let lines =
                WithRequest { inner: Format::default().json(), insert: insert_as_first_json_field, request };
            let fields = tracing_subscriber::fmt::format::JsonFields::new();
            registry.with(layer.fmt_fields(fields).event_format(lines)).try_init()
        }
    };
    if is_invalid {
        tracing::warn!("invalid HAY_LOG ignored; write a filter such as hay_filer=debug,info");
    }
    if let Err(error) = started {
        tracing::debug!(%error, "logging already initialized");
    }
}

/// Wraps another formatter and adds the request id to its lines.
struct WithRequest<F> {
    inner: F,
    insert: fn(&str, &str) -> String,
    request: CurrentRequest,
}

impl<S, N, F> FormatEvent<S, N> for WithRequest<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let Some(id) = (self.request)() else { return self.inner.format_event(context, writer, event) };
        let mut line = String::new();
        self.inner.format_event(context, Writer::new(&mut line), event)?;
        writer.write_str(&(self.insert)(&line, &id))
    }
}

fn insert_after_timestamp(line: &str, id: &str) -> String {
    match line.split_once(' ') {
        Some((time, rest)) => format!("{time} request_id={id} {rest}"),
        None => format!("request_id={id} {line}"),
    }
}

fn insert_as_first_json_field(line: &str, id: &str) -> String {
    match line.strip_prefix('{') {
        // Ids are alphanumeric and need no escaping.
        Some(rest) => format!("{{\"request_id\":\"{id}\",{rest}"),
        None => line.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_id_is_inserted_in_both_formats() {
        assert_eq!(insert_after_timestamp("T  WARN x: y\n", "ab"), "T request_id=ab  WARN x: y\n");
        assert_eq!(
            insert_as_first_json_field("{\"level\":\"WARN\"}\n", "ab"),
            "{\"request_id\":\"ab\",\"level\":\"WARN\"}\n"
        );
    }
}
