//! Follows one request until its response has been sent, or its client has gone.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use hay_cluster_client::filer::activity::Counts;
use hay_cluster_client::filer::{Connection, Traffic};
use hay_common::date::rfc3339;
use hay_common::error::Failure;
use hay_rpc::traces::Span;
use hay_rpc::{Phase, PhaseGuard, RequestContext, RequestId};
use http::{HeaderMap, Method, StatusCode, Uri};

use super::Records;
use super::record::{Record, Times, bounded, readable_path, without_signature};
use crate::admission::notes::{NotedError, Notes, OperationName};
use crate::admission::{Admission, RequestKind};
use crate::limits::{SLOW_TRANSFER_BYTES_PER_S, THROTTLED_AFTER};

/// The status of a request that got no response, as nginx writes it.
const NO_RESPONSE: u16 = 499;

/// What is known when a request arrives.
pub(crate) struct Arrival {
    pub(crate) id: RequestId,
    pub(crate) at: Duration,
    pub(crate) peer: IpAddr,
    /// Differs from `peer` behind a trusted proxy.
    pub(crate) client: Connection,
    pub(crate) api: &'static str,
    pub(crate) method: Method,
    pub(crate) uri: Uri,
    pub(crate) route: Option<&'static str>,
    /// Health checks, metrics and static files. Only the access log has them.
    pub(crate) is_routine: bool,
}

/// Writes the request's record when it is dropped.
pub(crate) struct Recording {
    records: Arc<Records>,
    admission: Arc<Admission>,
    arrival: Arrival,
    context: RequestContext,
    span: Option<Span>,
    status: u16,
    /// Whether the connection has taken the whole response.
    is_complete: bool,
    sending: Option<PhaseGuard>,
}

impl Recording {
    /// Boxed, because it moves into the response.
    pub(crate) fn begin(
        records: Arc<Records>,
        admission: Arc<Admission>,
        arrival: Arrival,
        headers: &HeaderMap,
    ) -> Box<Self> {
        let span = if arrival.is_routine { None } else { records.sample(headers, arrival.at) };
        let context = RequestContext::observed(
            arrival.id,
            Some(Arc::clone(&admission.stopwatch)),
            span.as_ref().map(Span::as_parent),
        );
        Box::new(Self {
            records,
            admission,
            arrival,
            context,
            span,
            status: NO_RESPONSE,
            is_complete: false,
            sending: None,
        })
    }

    pub(crate) fn context(&self) -> RequestContext {
        self.context.clone()
    }

    pub(crate) fn respond(&mut self, status: StatusCode, is_empty: bool) {
        (self.status, self.is_complete) = (status.as_u16(), is_empty);
    }

    /// Polls the response's body, now that the connection can take more.
    pub(crate) fn produce<T>(&mut self, poll: impl FnOnce() -> T) -> T {
        self.sending = None;
        // A stream of changes would add to its trace without end.
        if self.span.is_some() && self.admission.notes.lock().is_long_poll {
            return poll();
        }
        self.context().run(poll)
    }

    /// Records that the connection has been given `bytes`.
    pub(crate) fn send(&mut self, bytes: usize, is_last: bool) {
        self.admission.notes.lock().count_sent(bytes);
        self.is_complete = is_last;
        self.sending = (!is_last).then(|| self.admission.stopwatch.enter(Phase::Client));
    }

    /// Records that the body has failed after the status was sent.
    pub(crate) fn abort(&self, failure: &Failure) {
        self.admission.notes.lock().fail("response_aborted", failure.code.http_status(), failure);
    }

    fn record(&self, notes: Notes, times: Times) -> Record {
        let sender = notes.tally.map(|tally| tally.sender.clone()).unwrap_or_default();
        let bucket = notes.host_bucket.map(|name| format!("/{name}")).unwrap_or_default();
        let mut path = readable_path(&(bucket + self.arrival.uri.path()));
        if let Some(key) = notes.form_key {
            path = bounded(&format!("{}/{key}", path.trim_end_matches('/')));
        }
        Record {
            time: rfc3339(self.records.clock.wall_ms()),
            request_id: self.arrival.id.to_string(),
            trace_id: self.span.as_ref().map(|span| hex::encode(span.as_parent().trace)),
            tenant: sender.tenant_name,
            tenant_id: sender.tenant,
            caller: sender.caller,
            key: notes.key_name.as_deref().map(str::to_owned),
            link: notes.link.map(|id| format!("{id:016x}")),
            client: self.arrival.client.peer,
            scheme: if self.arrival.client.is_tls { "https" } else { "http" },
            peer: self.arrival.peer.to_canonical(),
            api: self.arrival.api,
            operation: notes.operation.map(|name| match name {
                OperationName::Native(id) => id.to_owned(),
                OperationName::S3(operation) if self.arrival.method == Method::HEAD => {
                    format!("{operation:?}").replace("GetObject", "HeadObject")
                }
                OperationName::S3(operation) => format!("{operation:?}"),
            }),
            method: bounded(self.arrival.method.as_str()),
            path,
            status: self.status,
            error: notes.error.as_ref().map(|error| error.code),
            reason: notes.error.and_then(|error| error.server_fault).as_deref().map(without_signature),
            received_bytes: notes.received_bytes,
            sent_bytes: notes.sent_bytes,
            times,
        }
    }

    /// Each request has at most one outcome: a refusal by a limit is no error.
    fn count(&self, notes: &Notes, latency: Duration, admission_time: Duration) -> Counts {
        let has_failed = notes.error.is_some() || (self.status >= 400 && !notes.is_long_poll);
        let is_refused = has_failed && (self.admission.is_rate_limited() || self.admission.is_refused());
        let is_server_fault = notes.error.as_ref().is_some_and(|error| error.server_fault.is_some());
        let latency_us = if notes.is_long_poll { 0 } else { latency.as_micros() as u64 };
        Counts {
            requests: 1,
            client_errors: (has_failed && !is_refused && !is_server_fault).into(),
            server_errors: (is_server_fault && !is_refused).into(),
            throttled: (is_refused || admission_time >= THROTTLED_AFTER).into(),
            timed: (!notes.is_long_poll).into(),
            latency_sum_us: latency_us,
            latency_max_us: latency_us,
            ..Counts::default()
        }
    }

    /// Whether the request counts for its tenant's usage. Only its outcome shows that: the gateway remembers the tenant
    /// of a revoked key for a while, and S3 answers a wrong signature with 403.
    fn is_metered(&self, notes: &Notes) -> bool {
        // A refused gRPC call has the status 200.
        let refusal = notes.error.as_ref().filter(|_| notes.sent_bytes == 0);
        let status = refusal.map_or(self.status, |error| error.status);
        let has_failed = status >= 400 || notes.has_only_refusals;
        let is_free = matches!(status, 401 | 403 | 429 | 500..) || (has_failed && notes.has_only_url);
        // A client that leaves while its key is looked up has only an outdated tenant.
        let is_admitted = self.admission.owner().tenant.is_some();
        !is_free && is_admitted && self.admission.kind() != RequestKind::Administration
    }

    /// The message for the server's log, if the request belongs there.
    fn warning(&self, notes: &Notes, total: Duration) -> Option<&'static str> {
        let allowance =
            Duration::from_secs((notes.received_bytes + notes.sent_bytes) / SLOW_TRANSFER_BYTES_PER_S);
        match &notes.error {
            _ if self.arrival.is_routine => None,
            Some(_) if self.admission.is_rate_limited() => Some("request throttled"),
            Some(NotedError { server_fault: Some(_), .. }) => Some("request failed"),
            _ => (!notes.is_long_poll && total.saturating_sub(allowance) >= self.records.config.slow_after)
                .then_some("request slow"),
        }
    }
}

impl Drop for Recording {
    fn drop(&mut self) {
        let phases @ [client_time, admission_time, ..] = self.admission.stopwatch.times();
        let now = self.records.clock.monotonic();
        let total = now.saturating_sub(self.arrival.at);
        let mut notes = std::mem::take(&mut *self.admission.notes.lock());
        if !self.is_complete && !notes.is_long_poll {
            let closed = NotedError { code: "connection_closed", status: NO_RESPONSE, server_fault: None };
            notes.error.get_or_insert(closed);
        }
        let tally = notes.tally.as_ref().unwrap_or(&self.records.unidentified);
        if !self.arrival.is_routine {
            let counts = self.count(&notes, total.saturating_sub(client_time), admission_time);
            tally.counts.lock().add(&counts);
            if let Some(traffic) = tally.traffic.as_ref().filter(|_| self.is_metered(&notes)) {
                let Notes { sent_bytes, received_bytes, .. } = notes;
                traffic.lock().add(&Traffic { requests: 1, sent_bytes, received_bytes });
            }
        }
        let warning = self
            .warning(&notes, total)
            .filter(|message| self.records.may_log(tally.sender.tenant, message, now));
        let access_log = self.records.access_log.get();
        if warning.is_none() && self.span.is_none() && access_log.is_none() {
            return;
        }
        let record = self.record(notes, Times::new(total, phases));
        if let Some(message) = warning {
            self.context().run(|| record.log(message));
        }
        if let Some(span) = &mut self.span {
            record.annotate(span, self.arrival.route);
        }
        if let Some(log) = access_log {
            log.append(record);
        }
    }
}
