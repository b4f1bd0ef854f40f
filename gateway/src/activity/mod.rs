//! Counts the requests of each caller, for `hay top`, for the metrics by tenant and for usage reports.
//!
//! `hay top` shows the activity of all gateways, but gateways do not know each other. Every two seconds, each one that
//! has had requests sends its totals of the last 30 seconds to the leading filer, which keeps them in memory for six
//! seconds. A report replaces the previous one, so a lost or repeated report distorts nothing, and a new leader has all
//! figures after one interval. A report lists up to 500 callers, and adds up the others for at most 2,000 tenants.

pub(crate) mod reports;
mod series;
pub(crate) mod traffic;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use hay_cluster_client::FilerClient;
use hay_cluster_client::filer::NO_CALLER;
use hay_cluster_client::filer::activity::{
    ActivityRow, Counts, REPORT_INTERVAL, Sender, WINDOW, by_tenant, summarize,
};
use hay_cluster_client::filer::requests::ReportActivity;
use hay_common::metric_catalog::set_changing_series;
use parking_lot::Mutex;
use tokio::time::MissedTickBehavior;

use series::TenantSeries;
use traffic::{TrafficCounter, TrafficCounters};

/// What one sender has done since the last report.
pub(crate) struct Tally {
    pub(crate) sender: Sender,
    pub(crate) counts: Mutex<Counts>,
    /// That of the sender's tenant.
    pub(crate) traffic: Option<TrafficCounter>,
}

/// The tallies that a known caller or a running request refers to.
#[derive(Default)]
pub(crate) struct Tallies {
    by_sender: Mutex<BTreeMap<Sender, Arc<Tally>>>,
    pub(crate) traffic: TrafficCounters,
}

impl Tallies {
    pub(crate) fn of(&self, sender: Sender) -> Arc<Tally> {
        let new = |sender: &Sender| {
            let traffic = sender.tenant.map(|tenant| self.traffic.of(tenant));
            Arc::new(Tally { sender: sender.clone(), counts: Mutex::default(), traffic })
        };
        Arc::clone(self.by_sender.lock().entry(sender).or_insert_with_key(new))
    }

    fn take_rows(&self) -> Vec<ActivityRow> {
        let mut rows = Vec::new();
        self.by_sender.lock().retain(|sender, tally| {
            // Read first, because an unused tally cannot change any more.
            let is_used = Arc::strong_count(tally) > 1;
            let counts = std::mem::take(&mut *tally.counts.lock());
            if counts != Counts::default() {
                rows.push(ActivityRow { sender: sender.clone(), counts });
            }
            is_used
        });
        rows
    }

    /// Never returns. Each report covers the whole window, so a lost or repeated one changes no figure.
    pub(crate) async fn report_periodically(&self, filer: &FilerClient, gateway: u64) {
        let mut series = TenantSeries::default();
        let mut intervals = VecDeque::new();
        let mut ticks = tokio::time::interval(REPORT_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        set_changing_series(series.render());
        loop {
            ticks.tick().await;
            let rows = self.take_rows();
            series.add_interval(by_tenant(&rows));
            if !rows.is_empty() {
                set_changing_series(series.render());
            }
            intervals.push_front(summarize(rows.into_iter()));
            intervals.truncate((WINDOW.as_secs() / REPORT_INTERVAL.as_secs()) as usize);
            let report = summarize(intervals.iter().flatten().cloned());
            if !report.is_empty()
                && let Ok(Err(failure)) = tokio::time::timeout(
                    REPORT_INTERVAL,
                    filer.call(NO_CALLER, ReportActivity { gateway, rows: report }),
                )
                .await
            {
                tracing::debug!(reason = failure.message, "cannot report the activity to the filer");
            }
        }
    }
}
