//! The latest activity report of each gateway. A new leader has them all after one interval.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use hay_common::ids::TenantId;
use hay_metadata::activity::{ActivityRow, ClusterActivity, summarize};
use parking_lot::Mutex;

use crate::limits::{ACTIVITY_GATEWAYS_MAX, ACTIVITY_REPORT_TTL, FORWARDING_REPORT_TTL};

#[derive(Default)]
pub(crate) struct ActivityReports {
    reports: Mutex<HashMap<u64, Report>>,
    /// When a gateway that trusts no proxy last reported forwarded requests.
    forwarded_at: Mutex<Option<Duration>>,
}

#[derive(Clone)]
struct Report {
    expires_at: Duration,
    rows: Arc<[ActivityRow]>,
}

impl ActivityReports {
    pub fn store(&self, gateway: u64, rows: Vec<ActivityRow>, now: Duration) {
        let mut reports = self.reports.lock();
        reports.retain(|id, report| *id != gateway && now < report.expires_at);
        if reports.len() < ACTIVITY_GATEWAYS_MAX {
            reports.insert(gateway, Report { expires_at: now + ACTIVITY_REPORT_TTL, rows: rows.into() });
        }
    }

    pub fn note_forwarding(&self, now: Duration) {
        *self.forwarded_at.lock() = Some(now);
    }

    pub fn has_recent_forwarding(&self, now: Duration) -> bool {
        self.forwarded_at.lock().is_some_and(|at| now < at + FORWARDING_REPORT_TTL)
    }

    /// Adds up the rows of one tenant, or else all.
    pub fn sum(&self, tenant: Option<TenantId>, now: Duration) -> ClusterActivity {
        let is_visible = |row: &ActivityRow| tenant.is_none() || row.sender.tenant == tenant;
        let mut reports: Vec<_> = self.reports.lock().values().cloned().collect();
        reports.retain(|report| now < report.expires_at && report.rows.iter().any(is_visible));
        let rows = reports.iter().flat_map(|report| report.rows.iter()).filter(|row| is_visible(row));
        ClusterActivity { gateways: reports.len() as u32, rows: summarize(rows.cloned()) }
    }
}
