//! The recent requests of each caller. Gateways report them to the leading filer, which keeps them only in memory.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use hay_common::ids::TenantId;
use serde::{Deserialize, Serialize};

/// How often a gateway reports, unless it is idle.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(2);
/// The time that a report covers.
pub const WINDOW: Duration = Duration::from_secs(30);
/// The callers that a report lists. The others are added up by tenant.
pub const CALLERS_MAX: usize = 500;
/// The tenants for which a report has such a sum.
const REMAINDERS_MAX: usize = 2_000;
/// In rankings, this many bytes count as much as one request.
const BYTES_PER_REQUEST: u64 = 64 << 10;

/// Who sent a request. The default stands for all who were not authenticated.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Sender {
    pub tenant: Option<TenantId>,
    pub tenant_name: Option<String>,
    /// `user:NAME`, `key:NAME`, `link of` either, or `anonymous`.
    pub caller: Option<String>,
}

/// Names the unknown holder of a presigned URL or a public link.
pub fn link_holder(creator: &str) -> String {
    format!("link of {creator}")
}

/// Requests are counted when they end, and bytes as they flow.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    pub requests: u64,
    pub client_errors: u64,
    pub server_errors: u64,
    pub throttled: u64,
    pub received_bytes: u64,
    pub sent_bytes: u64,
    /// The requests that have a latency: all but long polls.
    pub timed: u64,
    pub latency_sum_us: u64,
    pub latency_max_us: u64,
}

impl Counts {
    pub fn add(&mut self, other: &Self) {
        self.requests += other.requests;
        self.client_errors += other.client_errors;
        self.server_errors += other.server_errors;
        self.throttled += other.throttled;
        self.received_bytes += other.received_bytes;
        self.sent_bytes += other.sent_bytes;
        self.timed += other.timed;
        self.latency_sum_us += other.latency_sum_us;
        self.latency_max_us = self.latency_max_us.max(other.latency_max_us);
    }

    /// Ranks senders by how busy they are.
    pub fn weight(&self) -> u64 {
        self.requests * BYTES_PER_REQUEST + self.received_bytes + self.sent_bytes
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActivityRow {
    pub sender: Sender,
    pub counts: Counts,
}

/// The sum of the gateways' reports, as far as a reader may see them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterActivity {
    pub gateways: u32,
    pub rows: Vec<ActivityRow>,
}

/// Adds up the rows of each sender, busiest first.
fn merge(rows: impl Iterator<Item = ActivityRow>) -> Vec<ActivityRow> {
    let mut sums = BTreeMap::<Sender, Counts>::new();
    for row in rows {
        sums.entry(row.sender).or_default().add(&row.counts);
    }
    let mut rows: Vec<_> = sums.into_iter().map(|(sender, counts)| ActivityRow { sender, counts }).collect();
    rows.sort_by_key(|row| Reverse(row.counts.weight()));
    rows
}

/// Returns one row for each tenant, busiest first.
pub fn by_tenant(rows: &[ActivityRow]) -> Vec<ActivityRow> {
    // A renamed tenant's rows can have both names.
    let names: BTreeMap<_, _> =
        rows.iter().filter_map(|row| Some((row.sender.tenant, row.sender.tenant_name.clone()?))).collect();
    merge(rows.iter().map(|row| {
        let tenant = row.sender.tenant;
        ActivityRow {
            sender: Sender { tenant, tenant_name: names.get(&tenant).cloned(), caller: None },
            counts: row.counts,
        }
    }))
}

/// Returns a report of bounded size: the busiest callers, and then each tenant's remainder.
pub fn summarize(rows: impl Iterator<Item = ActivityRow>) -> Vec<ActivityRow> {
    let mut rows = merge(rows);
    let others = rows.split_off(rows.len().min(CALLERS_MAX));
    rows.extend(by_tenant(&others).into_iter().take(REMAINDERS_MAX));
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_keeps_the_busiest_callers_and_the_totals() {
        let row = |number: u64| ActivityRow {
            sender: Sender {
                tenant: Some(TenantId::from_random((number % 2).into())),
                tenant_name: None,
                caller: Some(number.to_string()),
            },
            counts: Counts { requests: number, ..Counts::default() },
        };
        let rows: Vec<_> = (1..=900).chain([500]).map(row).collect();
        let report = summarize(rows.iter().cloned());
        assert_eq!(
            (report.len(), report[0].counts.requests, &report[1]),
            (CALLERS_MAX + 2, 1_000, &row(900))
        );
        assert_eq!(by_tenant(&report), by_tenant(&rows));
    }
}
