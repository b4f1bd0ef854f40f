//! Writes a record for each request: to the access log, to its trace, and to the server's log if it was slow or
//! has failed.
//!
//! Observing a request must not make it wait, and clients must not be able to make logs, metrics or memory grow without
//! bound.
//!
//! A request's record names its caller, its outcome and where its time went. It travels with the response's body, and
//! is written when the body has been sent or discarded. It therefore covers streaming, and requests whose client has
//! gone. Its text is built only if a log or a trace needs it.
//!
//! The message of a client's error is omitted, because it can quote credentials. The log's rate is also limited by
//! tenant, so that one tenant's failures do not hide another's. A record also omits headers and queries.

mod access_log;
mod record;
mod recording;

use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use hay_cluster_client::filer::activity::Sender;
use hay_common::clock::SharedClock;
use hay_common::ids::TenantId;
use hay_common::random::SharedRandom;
use hay_rpc::traces::{self, Span, TRACEPARENT, TraceParent};
use http::HeaderMap;
use metrics::{Counter, counter};
use parking_lot::Mutex;

use crate::activity::{Tallies, Tally};
use crate::config::{GatewayDeps, RecordConfig};
use crate::limits::{LOGGED_REQUESTS_PER_S, LOGGED_TENANT_REQUESTS_PER_S, REQUESTED_TRACES_PER_S};
use access_log::AccessLog;

pub(crate) use recording::{Arrival, Recording};

/// What the records of a gateway share.
pub(crate) struct Records {
    config: RecordConfig,
    clock: SharedClock,
    random: SharedRandom,
    unidentified: Arc<Tally>,
    access_log: OnceLock<AccessLog>,
    logged: Mutex<RecentEvents<(Option<TenantId>, &'static str)>>,
    unlogged: Counter,
    requested_traces: Mutex<RecentEvents<()>>,
}

/// The events that were allowed in the current second.
#[derive(Default)]
struct RecentEvents<K> {
    second: u64,
    kinds: Vec<K>,
}

impl<K: PartialEq> RecentEvents<K> {
    fn allow(&mut self, kind: K, now: Duration, total_max: usize, kind_max: usize) -> bool {
        if now.as_secs() > self.second {
            self.second = now.as_secs();
            self.kinds.clear();
        }
        let is_allowed = self.kinds.len() < total_max
            && self.kinds.iter().filter(|other| **other == kind).count() < kind_max;
        if is_allowed {
            self.kinds.push(kind);
        }
        is_allowed
    }
}

impl Records {
    pub(crate) fn new(config: RecordConfig, deps: &GatewayDeps, tallies: &Tallies) -> Arc<Self> {
        Arc::new(Self {
            config,
            clock: deps.clock.clone(),
            random: deps.random.clone(),
            unidentified: tallies.of(Sender::default()),
            access_log: OnceLock::new(),
            logged: Mutex::default(),
            unlogged: counter!("hay_gateway_records_dropped_total", "log" => "server"),
            requested_traces: Mutex::default(),
        })
    }

    pub(crate) fn open_access_log(&self, path: &Path) -> std::io::Result<()> {
        let log = AccessLog::start(path)?;
        self.access_log.get_or_init(|| log);
        Ok(())
    }

    pub(crate) async fn flush(&self) {
        if let Some(log) = self.access_log.get() {
            log.flush().await;
        }
    }

    fn may_log(&self, tenant: Option<TenantId>, message: &'static str, now: Duration) -> bool {
        let is_allowed = self.logged.lock().allow(
            (tenant, message),
            now,
            LOGGED_REQUESTS_PER_S,
            LOGGED_TENANT_REQUESTS_PER_S,
        );
        self.unlogged.increment((!is_allowed).into());
        is_allowed
    }

    /// Begins the request's span if it is sampled.
    fn sample(&self, headers: &HeaderMap, now: Duration) -> Option<Span> {
        if !traces::is_enabled() {
            return None;
        }
        let parent = headers.get(TRACEPARENT).and_then(|value| TraceParent::parse(value.to_str().ok()?));
        let is_sampled = match parent {
            Some(parent) if !parent.is_sampled => false,
            Some(_) if self.requested_traces.lock().allow((), now, REQUESTED_TRACES_PER_S, usize::MAX) => {
                true
            }
            _ => f64::from(self.random.u32()) < self.config.trace_ratio * (f64::from(u32::MAX) + 1.0),
        };
        if is_sampled { Span::for_request(parent) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_kind_of_event_cannot_use_up_a_second() {
        let mut events = RecentEvents::default();
        let mut allowed =
            |kind, ms| (0..9).filter(|_| events.allow(kind, Duration::from_millis(ms), 5, 3)).count();
        assert_eq!(
            [allowed('a', 0), allowed('b', 500), allowed('c', 999), allowed('a', 1_000)],
            [3, 2, 0, 3]
        );
    }
}
