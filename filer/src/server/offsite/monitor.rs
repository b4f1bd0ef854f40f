//! Runs on every filer. It keeps the unshipped entries of the Raft log, and reports the copy's state in the metrics.
//!
//! Each filer keeps unshipped log entries up to 4 GiB or a million entries, and not within 1 GiB of its free-space
//! reserve. If it has to drop some, a new chain starts with a new base.
//!
//! A leader without `offsite.url` treats the copy like an outage: the metadata keeps the URL, and new copies are
//! still queued. The status reports that URL until `hay offsite end` removes it. No filer writes to a remembered
//! URL, so a copy of the metadata inherits no access. A restore keeps the URL only with `--take-over`.

use std::sync::Arc;
use std::time::Duration;

use hay_common::error::Failure;
use hay_jobs::{Job, Next, Progress};
use hay_namespace::offsite::shipper_row;

use super::{query, stored_status};
use crate::server::backend::Backend;
use crate::server::core::Core;
use crate::store::Effort;

const INTERVAL: Duration = Duration::from_secs(1);
/// The interval in a store without a copy, which another filer may start.
const INTERVAL_WITHOUT_COPY: Duration = Duration::from_secs(10);

pub(super) struct Monitor {
    core: Arc<Core>,
    /// Without a point, the age counts from here.
    started_ms: u64,
}

impl Monitor {
    pub fn new(core: Arc<Core>) -> Self {
        Self { started_ms: core.clock.wall_ms(), core }
    }
}

impl Job for Monitor {
    const NAME: &'static str = "offsite-monitor";
    type Error = Failure;

    async fn run(&mut self, _: &Progress) -> Result<Next, Failure> {
        let core = &self.core;
        let status = stored_status(core).await?;
        metrics::gauge!("hay_filer_offsite_url_missing").set(u8::from(status.is_stopped));
        if core.offsite.config.target.is_none() {
            return Ok(Next::Idle(if status.is_stopped { INTERVAL } else { INTERVAL_WITHOUT_COPY }));
        }
        if let Backend::Raft(group) = &core.backend {
            let row = query(core, Effort::Small, shipper_row).await?;
            let first = row.published.map(|point| point.log_index).or((row.held_below > 0).then_some(0));
            // A gap costs only a base, whereas a full disk stops writes.
            group.hold_log(first.filter(|_| !core.reserve.is_near()));
        }
        let age_ms = core.clock.wall_ms().saturating_sub(status.point_ms.unwrap_or(self.started_ms));
        metrics::gauge!("hay_filer_offsite_point_age_seconds").set(age_ms as f64 / 1e3);
        metrics::gauge!("hay_filer_offsite_overdue").set(u8::from(age_ms > status.point_age_ms_max));
        metrics::gauge!("hay_filer_offsite_unreadable_contents").set(status.unreadable as f64);
        metrics::gauge!("hay_filer_offsite_key_unconfirmed").set(u8::from(status.is_key_unconfirmed));
        Ok(Next::Idle(INTERVAL))
    }
}
