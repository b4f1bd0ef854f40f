//! The record of a finished request, in each of its forms (docs/operations/monitoring.md).

use std::net::IpAddr;
use std::time::Duration;

use hay_common::ids::TenantId;
use hay_rpc::PhaseTimes;
use hay_rpc::traces::Span;
use percent_encoding::percent_decode_str;
use serde::Serialize;

use crate::limits::RECORD_TEXT_BYTES_MAX;

#[derive(Serialize)]
pub(super) struct Record {
    /// When the request ended.
    pub time: String,
    pub request_id: String,
    pub trace_id: Option<String>,
    pub tenant: Option<String>,
    pub tenant_id: Option<TenantId>,
    pub caller: Option<String>,
    /// The name of the access key.
    pub key: Option<String>,
    /// The id of the public link or presigned URL.
    pub link: Option<String>,
    pub client: IpAddr,
    pub scheme: &'static str,
    pub peer: IpAddr,
    pub api: &'static str,
    pub operation: Option<String>,
    pub method: String,
    pub path: String,
    pub status: u16,
    pub error: Option<&'static str>,
    /// The message of a server's error.
    pub reason: Option<String>,
    pub received_bytes: u64,
    pub sent_bytes: u64,
    #[serde(flatten)]
    pub times: Times,
}

#[derive(Serialize)]
pub(super) struct Times {
    took_ms: f64,
    /// The largest of the following parts.
    slowest: &'static str,
    client_ms: f64,
    admission_ms: f64,
    metadata_ms: f64,
    volumes_ms: f64,
    memory_ms: f64,
    /// The rest, such as hashing, compression and calls to a key service.
    gateway_ms: f64,
}

impl Times {
    pub fn new(total: Duration, phases: PhaseTimes) -> Self {
        let [client, admission, metadata, volumes, memory] = phases;
        let gateway = total.saturating_sub(phases.iter().sum());
        let named = phases.into_iter().zip(["client", "admission", "metadata", "volumes", "memory"]);
        let (_, slowest) = named.fold((gateway, "gateway"), Ord::max);
        let ms = |time: Duration| time.as_micros() as f64 / 1_000.0;
        Self {
            took_ms: ms(total),
            slowest,
            client_ms: ms(client),
            admission_ms: ms(admission),
            metadata_ms: ms(metadata),
            volumes_ms: ms(volumes),
            memory_ms: ms(memory),
            gateway_ms: ms(gateway),
        }
    }
}

pub(super) fn bounded(text: &str) -> String {
    text.get(..text.floor_char_boundary(RECORD_TEXT_BYTES_MAX)).unwrap_or_default().to_owned()
}

pub(super) fn readable_path(encoded: &str) -> String {
    without_signature(&percent_decode_str(encoded).decode_utf8_lossy())
}

/// A client that escapes a whole presigned URL sends the signature as a part of the path.
pub(super) fn without_signature(text: &str) -> String {
    let mut text = bounded(text);
    let lower = text.to_ascii_lowercase();
    if let Some(start) = ["?", "&", "#", "%3f"].iter().filter_map(|mark| lower.find(mark)).min()
        && let Some(query) = lower.get(start..)
        && ["signature=", "signature%", "token=", "token%"].iter().any(|name| query.contains(name))
    {
        text.replace_range(start.., "…");
    }
    text
}

impl Record {
    /// Writes a line to the server's log. The log adds the id from the request's context.
    pub fn log(&self, message: &str) {
        let times = &self.times;
        tracing::warn!(
            status = self.status,
            took_ms = times.took_ms as u64,
            slowest = times.slowest,
            tenant = self.tenant,
            caller = self.caller,
            peer = self.peer.to_string(),
            client = self.client.to_string(),
            scheme = self.scheme,
            key = self.key,
            link = self.link,
            api = self.api,
            operation = self.operation,
            method = self.method,
            path = self.path,
            error = self.error,
            reason = self.reason,
            received_bytes = self.received_bytes,
            sent_bytes = self.sent_bytes,
            client_ms = times.client_ms,
            admission_ms = times.admission_ms,
            metadata_ms = times.metadata_ms,
            volumes_ms = times.volumes_ms,
            memory_ms = times.memory_ms,
            gateway_ms = times.gateway_ms,
            trace_id = self.trace_id,
            "{message}"
        );
    }

    /// `route` is the template of a native path.
    pub fn annotate(&self, span: &mut Span, route: Option<&'static str>) {
        let target = route.or(self.operation.as_deref());
        span.rename(target.map_or_else(|| "HTTP".to_owned(), |target| format!("{} {target}", self.method)));
        let texts = [
            ("http.request.method", Some(self.method.as_str())),
            ("http.route", route),
            ("hay.request_id", Some(&self.request_id)),
            ("url.scheme", Some(self.scheme)),
            ("hay.error", self.error),
            ("hay.slowest", Some(self.times.slowest)),
        ];
        for (attribute, text) in texts {
            if let Some(text) = text {
                span.set(attribute, text.to_owned());
            }
        }
        let private_texts = [
            ("url.path", Some(self.path.as_str())),
            ("hay.tenant", self.tenant.as_deref()),
            ("hay.caller", self.caller.as_deref()),
            ("hay.key", self.key.as_deref()),
            ("hay.link", self.link.as_deref()),
        ];
        for (attribute, text) in private_texts {
            if let Some(text) = text {
                span.set_private(attribute, text.to_owned());
            }
        }
        span.set_private("client.address", self.client.to_string());
        span.set_private("network.peer.address", self.peer.to_string());
        span.set("http.response.status_code", i64::from(self.status));
        span.set("http.request.body.size", self.received_bytes.cast_signed());
        span.set("http.response.body.size", self.sent_bytes.cast_signed());
        if let Some(code) = self.error.filter(|_| self.reason.is_some()) {
            span.fail(code);
        }
    }
}
