//! Per-method counters and histograms. Each instance looks up a method's metric handles once, on its first
//! call.

use std::sync::OnceLock;
use std::time::Duration;

use metrics::{Counter, Histogram, counter, histogram};
use tonic::Status;

use super::{Rpc, to_failure};

struct PerRpc<T>(Box<[OnceLock<T>]>);

impl<T> Default for PerRpc<T> {
    fn default() -> Self {
        Self(Rpc::ALL.iter().map(|_| OnceLock::new()).collect())
    }
}

impl<T> PerRpc<T> {
    fn with(&self, rpc: Rpc, init: impl FnOnce() -> T, record: impl FnOnce(&T)) {
        if let Some(slot) = self.0.get(rpc as usize) {
            record(slot.get_or_init(init));
        }
    }
}

/// Metrics recorded by the client layer.
#[derive(Default)]
pub(crate) struct ClientMetrics(PerRpc<Counter>);

impl ClientMetrics {
    pub(crate) fn record_call(&self, rpc: Rpc) {
        let init =
            || counter!("hay_rpc_client_calls_total", "service" => rpc.service(), "method" => rpc.name());
        self.0.with(rpc, init, |counter| counter.increment(1));
    }
}

/// Metrics recorded by the guard.
#[derive(Default)]
pub(crate) struct ServerMetrics(PerRpc<MethodMetrics>);

struct MethodMetrics {
    total: Counter,
    seconds: Histogram,
}

impl ServerMetrics {
    pub(crate) fn record_reply(&self, rpc: Rpc, elapsed: Duration) {
        let init = || MethodMetrics {
            total: counter!("hay_rpc_calls_total", "service" => rpc.service(), "method" => rpc.name()),
            seconds: histogram!("hay_rpc_seconds", "service" => rpc.service(), "method" => rpc.name()),
        };
        self.0.with(rpc, init, |calls| {
            calls.total.increment(1);
            calls.seconds.record(elapsed);
        });
    }

    pub(crate) fn record_failure(&self, rpc: Rpc, status: &Status) {
        let code = to_failure(status).code.as_str();
        counter!("hay_rpc_failures_total", "service" => rpc.service(), "method" => rpc.name(), "code" => code)
            .increment(1);
    }
}
