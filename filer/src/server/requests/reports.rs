//! What gateways report about their requests: the uses of keys, traffic, activity, and proxies that they do not trust.

use hay_common::error::{ErrorCode, Failure};
use hay_metadata::activity::{ActivityRow, ClusterActivity};
use hay_metadata::caller::Caller;
use hay_metadata::keys::{KEY_USES_PER_REPORT_MAX, KeyUse};
use hay_metadata::usage::{TRAFFIC_REPORT_TENANTS_MAX, TrafficReport};
use hay_namespace::command::Op;
use hay_namespace::rows::Rows;
use hay_namespace::s3::bucket_testing_connections;
use hay_namespace::tenants::senders::visible_tenant;

use crate::server::core::Core;
use crate::store::Effort;

impl Core {
    pub(crate) async fn record_key_uses(&self, uses: Vec<KeyUse>) -> Result<(), Failure> {
        if uses.len() > KEY_USES_PER_REPORT_MAX {
            let text = format!("a report may have at most {KEY_USES_PER_REPORT_MAX} uses of keys");
            return Err(Failure::new(ErrorCode::InvalidArgument, text));
        }
        self.propose_step(Op::RecordKeyUses(uses)).await?;
        Ok(())
    }

    pub(crate) async fn record_traffic(&self, report: TrafficReport) -> Result<(), Failure> {
        if report.tenants.len() > TRAFFIC_REPORT_TENANTS_MAX {
            let text =
                format!("a report may have the traffic of at most {TRAFFIC_REPORT_TENANTS_MAX} tenants");
            return Err(Failure::new(ErrorCode::InvalidArgument, text));
        }
        self.propose_step(Op::RecordTraffic(report)).await?;
        Ok(())
    }

    pub(crate) async fn store_activity(&self, gateway: u64, rows: Vec<ActivityRow>) -> Result<(), Failure> {
        self.backend.check_leader()?;
        self.backend.read_barrier().await?;
        self.activity.store(gateway, rows, self.clock.monotonic());
        Ok(())
    }

    pub(crate) async fn cluster_activity(&self, caller: Caller) -> Result<ClusterActivity, Failure> {
        self.backend.check_leader()?;
        let (reports, now) = (self.activity.clone(), self.clock.monotonic());
        let sum = move |rows: &dyn Rows| Ok(reports.sum(visible_tenant(rows, &caller.token)?, now));
        self.admin_read(caller.token, Effort::Large, sum).await
    }

    /// Only the leader takes these reports, so that the status of every gateway sees them.
    pub(crate) async fn note_forwarding(&self) -> Result<(), Failure> {
        self.backend.check_leader()?;
        self.backend.read_barrier().await?;
        self.activity.note_forwarding(self.clock.monotonic());
        Ok(())
    }

    pub(crate) async fn bucket_behind_proxy(&self, caller: Caller) -> Result<Option<String>, Failure> {
        self.backend.check_leader()?;
        self.backend.read_barrier().await?;
        if !self.activity.has_recent_forwarding(self.clock.monotonic()) {
            return Ok(None);
        }
        let find = move |rows: &dyn Rows| bucket_testing_connections(rows, &caller.token);
        self.admin_read(caller.token, Effort::Large, find).await
    }
}
