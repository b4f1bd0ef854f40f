//! Counters and histograms. They are registered once, so requests only use their handles.

use std::time::Duration;

use http::{Method, StatusCode};
use metrics::{Counter, Gauge, Histogram, counter, gauge, histogram};

/// Values of the `route` label in metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RouteLabel {
    Put,
    Get,
    Head,
    Delete,
    List,
    Admin,
    /// Health checks, metrics and the static files of the web pages.
    Operations,
    /// Requests that match no route.
    Refused,
    /// GET and HEAD requests of the S3 API.
    S3Read,
    /// Its other requests.
    S3Write,
}

impl RouteLabel {
    const ALL: [Self; 10] = [
        Self::Put,
        Self::Get,
        Self::Head,
        Self::Delete,
        Self::List,
        Self::Admin,
        Self::Operations,
        Self::Refused,
        Self::S3Read,
        Self::S3Write,
    ];

    pub(crate) fn of_s3(method: &Method) -> Self {
        if method.is_safe() { Self::S3Read } else { Self::S3Write }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Put => "put",
            Self::Get => "get",
            Self::Head => "head",
            Self::Delete => "delete",
            Self::List => "list",
            Self::Admin => "admin",
            Self::Operations => "operations",
            Self::Refused => "refused",
            Self::S3Read => "s3_read",
            Self::S3Write => "s3_write",
        }
    }
}

struct RouteMeters {
    // Indexed by status class, starting at 2xx.
    statuses: [Counter; 4],
    seconds: Histogram,
    internal_calls: Counter,
}

/// A gateway's metric handles.
pub(crate) struct Meters {
    routes: [RouteMeters; 10],
    pub(crate) received_bytes: Counter,
    pub(crate) sent_bytes: Counter,
    pub(crate) deduplicated_chunks: Counter,
    pub(crate) appended_chunks: Counter,
    /// Chunks sent with their commit. The filer stores them unless the tenant's copy is staged already.
    pub(crate) staged_chunks: Counter,
    /// Appended bytes before encoding. `stored_bytes` counts them after encoding.
    pub(crate) content_bytes: Counter,
    pub(crate) stored_bytes: Counter,
    pub(crate) hedges: Counter,
    pub(crate) requests: Gauge,
    pub(crate) connections: Gauge,
}

impl Meters {
    /// Registers the metrics with the currently installed recorder.
    pub(crate) fn new() -> Self {
        let route = |label: RouteLabel| {
            let route = label.name();
            let status = |class: &'static str| counter!("hay_http_requests_total", "route" => route, "status" => class);
            RouteMeters {
                statuses: [status("2xx"), status("3xx"), status("4xx"), status("5xx")],
                seconds: histogram!("hay_http_request_seconds", "route" => route),
                internal_calls: counter!("hay_http_inner_calls_total", "route" => route),
            }
        };
        Self {
            routes: RouteLabel::ALL.map(route),
            received_bytes: counter!("hay_http_received_bytes_total"),
            sent_bytes: counter!("hay_http_sent_bytes_total"),
            deduplicated_chunks: counter!("hay_gateway_chunks_total", "kind" => "own"),
            appended_chunks: counter!("hay_gateway_chunks_total", "kind" => "appended"),
            staged_chunks: counter!("hay_gateway_chunks_total", "kind" => "staged"),
            content_bytes: counter!("hay_gateway_appended_bytes_total", "kind" => "content"),
            stored_bytes: counter!("hay_gateway_appended_bytes_total", "kind" => "stored"),
            hedges: counter!("hay_gateway_hedges_total"),
            requests: gauge!("hay_http_requests_in_flight"),
            connections: gauge!("hay_http_connections"),
        }
    }

    /// Records a request. `elapsed` is the time until the response headers were ready.
    pub(crate) fn record_request(
        &self,
        route: RouteLabel,
        status: StatusCode,
        elapsed: Duration,
        internal_calls: u32,
    ) {
        let Some(meters) = self.routes.get(route as usize) else { return };
        // An S3 client that probes for an unsupported feature must not raise the alert for server errors.
        let is_probe = status == StatusCode::NOT_IMPLEMENTED
            && matches!(route, RouteLabel::S3Read | RouteLabel::S3Write);
        let status = if is_probe { StatusCode::BAD_REQUEST } else { status };
        let class = usize::from(status.as_u16() / 100).saturating_sub(2);
        if let Some(counter) = meters.statuses.get(class) {
            counter.increment(1);
        }
        meters.seconds.record(elapsed.as_secs_f64());
        meters.internal_calls.increment(u64::from(internal_calls));
    }
}
