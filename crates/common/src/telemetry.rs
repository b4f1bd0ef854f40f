//! Structured logging to stderr. Tokens and keys cannot leak into logs, because they have no `Debug` output
//! that shows them.
//!
//! Every line logged while handling a request carries the request id. The id is looked up when the line is
//! written. Keeping it in a span per request and internal call cost several percent of a small read's
//! instructions.

use std::collections::HashMap;
use std::fmt;
use std::time::Duration;

use parking_lot::Mutex;
use tracing::callsite::Identifier;
use tracing::{Event, Subscriber};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::format::{Format, Writer};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;

use crate::clock::{SharedClock, SystemClock};
use crate::limits::RAFT_LOG_LINE_INTERVAL;

/// The filter used when `HAY_LOG` is not set. openraft is too verbose at `info`, and fuser warns of each
/// optional call that the mount leaves to the kernel.
fn default_filter() -> Targets {
    Targets::new()
        .with_default(LevelFilter::INFO)
        .with_target("openraft", LevelFilter::WARN)
        .with_target("fuser", LevelFilter::ERROR)
}

/// Limits each log statement of openraft to one line per [`RAFT_LOG_LINE_INTERVAL`], because it logs an error
/// for every call to a member that is down. Other errors come from other statements, so they still appear.
struct RaftRepeats {
    clock: SharedClock,
    next: Mutex<HashMap<Identifier, Duration>>,
}

impl<S: Subscriber> Layer<S> for RaftRepeats {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let statement = event.metadata();
        if !statement.target().starts_with("openraft") || *statement.level() > LevelFilter::WARN {
            return true;
        }
        let (now, mut next) = (self.clock.monotonic(), self.next.lock());
        let next = next.entry(statement.callsite()).or_default();
        let is_due = now >= *next;
        if is_due {
            *next = now + RAFT_LOG_LINE_INTERVAL;
        }
        is_due
    }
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
    let repeats = RaftRepeats { clock: SystemClock::shared(), next: Mutex::default() };
    let registry = tracing_subscriber::registry().with(filter).with(repeats);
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
    use std::sync::mpsc;

    use super::*;
    use crate::clock::ManualClock;

    struct Recorder(mpsc::Sender<&'static str>);

    impl<S: Subscriber> Layer<S> for Recorder {
        fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
            self.0.send(event.metadata().target()).unwrap();
        }
    }

    #[test]
    fn only_repeated_raft_errors_are_dropped() {
        let (clock, (sender, logged)) = (ManualClock::at(0), mpsc::channel());
        let repeats = RaftRepeats { clock: clock.clone(), next: Mutex::default() };
        let _log = tracing_subscriber::registry().with(repeats).with(Recorder(sender)).set_default();
        let round = || {
            tracing::error!(target: "openraft::a", "unreachable");
            tracing::error!(target: "hay", "failed");
            logged.try_iter().collect::<Vec<_>>()
        };
        assert_eq!(round(), ["openraft::a", "hay"]);
        tracing::error!(target: "openraft::a", "disk failed");
        assert_eq!(round(), ["openraft::a", "hay"]);
        assert_eq!(round(), ["hay"]);
        clock.advance(RAFT_LOG_LINE_INTERVAL);
        assert_eq!(round(), ["openraft::a", "hay"]);
    }

    #[test]
    fn request_id_is_inserted_in_both_formats() {
        assert_eq!(insert_after_timestamp("T  WARN x: y\n", "ab"), "T request_id=ab  WARN x: y\n");
        assert_eq!(
            insert_as_first_json_field("{\"level\":\"WARN\"}\n", "ab"),
            "{\"request_id\":\"ab\",\"level\":\"WARN\"}\n"
        );
    }
}
