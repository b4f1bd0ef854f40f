//! Ships a recovery point before a server stops. A stop must not depend on the bucket, so every wait has a deadline, and
//! ends at once if shipping fails.
//!
//! A point needs a quorum of the filers, and the volumes. A process that is told to stop cannot know whether the
//! others have been told too. Each machine, and each separate filer with other voters, therefore asks the leader
//! for a point, and keeps its vote and its volumes until the answer. A machine asks after its gateway's last
//! response, so that the point holds that write too. The leader answers once no request is left, so machines that
//! stop together are released together. Any other shipping filer publishes its last point by itself, after its last
//! write.

use std::time::Duration;

use hay_common::error::Failure;
use hay_metadata::offsite::{LastPoint, LastPointStep};

use crate::limits::{OFFSITE_LAST_POINT_POLL, OFFSITE_LAST_POINT_TIMEOUT};
use crate::server::core::Core;
use crate::server::state::offsite::Report;

/// `requests` counts all requests for a point. No caller is released before the last one is served, because a caller that
/// stops may take the quorum or a volume with it.
fn outcome(report: &Report, requests: u64) -> LastPoint {
    if report.served_request >= requests {
        LastPoint::Shipped
    } else if report.has_failed {
        LastPoint::Failed(report.problem.clone().unwrap_or_else(|| "shipping has failed".to_owned()))
    } else {
        LastPoint::Pending
    }
}

impl Core {
    /// Answers a process that is about to stop, which may be this one.
    pub(crate) async fn last_point(&self, step: LastPointStep) -> Result<LastPoint, Failure> {
        self.backend.read_barrier().await?;
        self.backend.check_leader()?;
        if self.offsite.config.target.is_none() {
            return Ok(LastPoint::Failed("the leading filer has no offsite.url".to_owned()));
        }
        // A poll can reach a new leader, which has not seen the request.
        if step == LastPointStep::Request || self.offsite.requests.points() == 0 {
            self.request_last_point();
        }
        Ok(self.await_last_point(OFFSITE_LAST_POINT_POLL).await)
    }

    /// Publishes a point with all acknowledged writes, if this filer ships.
    pub(in crate::server) async fn ship_last_point(&self) {
        if !self.offsite.report.borrow().is_shipping {
            return;
        }
        self.request_last_point();
        let reason = match self.await_last_point(OFFSITE_LAST_POINT_TIMEOUT).await {
            LastPoint::Shipped => return,
            LastPoint::Failed(reason) => reason,
            LastPoint::Pending => "the deadline has passed".to_owned(),
        };
        tracing::warn!(
            reason,
            "stopping without a last recovery point; the off-site copy lacks the latest writes"
        );
    }

    fn request_last_point(&self) {
        // The bucket may be back since the last step.
        self.offsite.report.send_modify(|report| report.has_failed = false);
        self.offsite.requests.request_point();
    }

    async fn await_last_point(&self, limit: Duration) -> LastPoint {
        let current = |report: &Report| outcome(report, self.offsite.requests.points());
        let mut reports = self.offsite.report.subscribe();
        let was_shipping = reports.borrow().is_shipping;
        let is_settled =
            |report: &Report| current(report) != LastPoint::Pending || (was_shipping && !report.is_shipping);
        drop(tokio::time::timeout(limit, reports.wait_for(is_settled)).await);
        current(&reports.borrow())
    }
}
