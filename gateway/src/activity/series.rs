//! The metric series of the busiest tenants. All others share one set.
//!
//! Only authenticated tenants get metric series, and at most 100 on a gateway. These series are rendered separately,
//! because the library that records the other metrics cannot remove a series.

use hay_cluster_client::filer::activity::{ActivityRow, Counts, Sender};
use metrics::counter;
use metrics_exporter_prometheus::PrometheusBuilder;

use crate::limits::TENANT_SERIES_MAX;

/// The number of intervals over which a tenant's load is averaged.
const LOAD_INTERVALS: u64 = 150;

#[derive(Default)]
pub(super) struct TenantSeries {
    named: Vec<Series>,
    other: Counts,
}

struct Series {
    sender: Sender,
    totals: Counts,
    /// A moving average of the weights. It falls slowly, so that series are seldom replaced.
    load: u64,
}

impl TenantSeries {
    /// `rows` has one row for each tenant.
    pub fn add_interval(&mut self, rows: Vec<ActivityRow>) {
        for series in &mut self.named {
            series.load -= series.load.div_ceil(LOAD_INTERVALS);
        }
        for ActivityRow { sender, counts } in rows {
            if let Some(series) = self.named.iter_mut().find(|series| series.sender.tenant == sender.tenant) {
                series.load += counts.weight() / LOAD_INTERVALS;
                series.totals.add(&counts);
                series.sender = sender;
            } else if sender.tenant.is_some() && self.make_room(counts.weight()) {
                self.named.push(Series { sender, totals: counts, load: counts.weight() });
            } else {
                self.other.add(&counts);
            }
        }
    }

    /// A tenant displaces one that is less than half as busy.
    fn make_room(&mut self, load: u64) -> bool {
        self.named.sort_by_key(|series| std::cmp::Reverse(series.load));
        self.named.len() < TENANT_SERIES_MAX || self.named.pop_if(|least| least.load < load / 2).is_some()
    }

    pub fn render(&self) -> String {
        let recorder = PrometheusBuilder::new().build_recorder();
        hay_common::metric_catalog::describe(&recorder, "hay_tenant_");
        metrics::with_local_recorder(&recorder, || {
            record("other", "", &self.other);
            for Series { sender, totals, .. } in &self.named {
                let id = sender.tenant.map(|id| id.to_string()).unwrap_or_default();
                record(sender.tenant_name.as_ref().unwrap_or(&id), &id, totals);
            }
        });
        recorder.handle().render()
    }
}

fn record(name: &str, id: &str, totals: &Counts) {
    let tenant = [("tenant", name.to_owned()), ("tenant_id", id.to_owned())];
    let with = |label, value: &str| [tenant.as_slice(), &[(label, value.to_owned())]].concat();
    counter!("hay_tenant_requests_total", &tenant).absolute(totals.requests);
    counter!("hay_tenant_throttled_total", &tenant).absolute(totals.throttled);
    counter!("hay_tenant_errors_total", &with("side", "client")).absolute(totals.client_errors);
    counter!("hay_tenant_errors_total", &with("side", "server")).absolute(totals.server_errors);
    counter!("hay_tenant_bytes_total", &with("direction", "received")).absolute(totals.received_bytes);
    counter!("hay_tenant_bytes_total", &with("direction", "sent")).absolute(totals.sent_bytes);
}

#[cfg(test)]
mod tests {
    use hay_common::ids::TenantId;

    use super::*;

    #[test]
    fn a_busy_newcomer_displaces_a_quiet_tenant() {
        let row = |number: u128, requests| ActivityRow {
            sender: Sender {
                tenant: Some(TenantId::from_random(number)),
                tenant_name: Some(format!("t{number}")),
                caller: None,
            },
            counts: Counts { requests, ..Counts::default() },
        };
        let mut series = TenantSeries::default();
        series.add_interval((0..300).map(|number| row(number, 1)).collect());
        series.add_interval(vec![row(900, 50), row(901, 1)]);
        let text = series.render();
        assert_eq!(text.matches("hay_tenant_requests_total{").count(), TENANT_SERIES_MAX + 1);
        assert!(text.contains("t900") && !text.contains("t901"));
        assert_eq!(text.matches("# HELP ").count(), text.matches("# TYPE ").count());
        assert_eq!(series.other.requests, 201);
    }
}
