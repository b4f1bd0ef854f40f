//! The leader's job that publishes recovery points.

use std::sync::Arc;
use std::time::Duration;

use hay_cluster_client::MasterClient;
use hay_jobs::{Job, Next, Progress};
use hay_namespace::offsite::shipper_row;
use hay_namespace::schema::offsite::ShipperRow;
use hay_offsite::OffsiteError;

use super::capture::EXPORT_FILE;
use super::query;
use super::session::{Session, Settings, advance};
use crate::limits::OFFSITE_SIGN_INTERVAL_MAX;
use crate::server::config::FilerConfig;
use crate::server::core::Core;
use crate::server::jobs::leadership::{Leadership, RETRY_DELAY, STANDBY};
use crate::server::volumes::clients::ReadReplicas;
use crate::store::Effort;

pub(super) struct Shipper {
    core: Arc<Core>,
    masters: MasterClient,
    replicas: Arc<dyn ReadReplicas>,
    settings: Settings,
    leadership: Leadership,
    session: Option<Session>,
}

impl Shipper {
    pub fn new(
        core: Arc<Core>,
        masters: MasterClient,
        replicas: Arc<dyn ReadReplicas>,
        config: &FilerConfig,
    ) -> Self {
        // An interrupted export may have left it.
        drop(std::fs::remove_file(config.dir.join(EXPORT_FILE)));
        let settings = Settings { dir: config.dir.clone(), durability: config.durability };
        Self { leadership: Leadership::watch(&core), core, masters, replicas, settings, session: None }
    }

    async fn step(&mut self, progress: &Progress) -> Result<Next, OffsiteError> {
        let core = &self.core;
        let Some(target) = &core.offsite.config.target else {
            let row: ShipperRow = query(core, Effort::Small, shipper_row).await?;
            // The copy pauses as in an outage. Only an unfinished point must stop holding garbage collection back.
            if row.held_below > 0 {
                advance(core, ShipperRow { held_below: 0, ..row.clone() }).await?;
            }
            if let Some(url) = &row.url {
                tracing::warn!(url, "off-site copy stopped, because this filer has no offsite.url");
            }
            return Ok(Next::Idle(Duration::MAX));
        };
        let new = || {
            Session::new(
                core.clone(),
                self.masters.clone(),
                self.replicas.clone(),
                target.clone(),
                self.settings.clone(),
            )
        };
        core.offsite.report.send_modify(|report| report.is_shipping = true);
        Box::pin(self.session.get_or_insert_with(new).step(progress)).await
    }
}

impl Job for Shipper {
    const NAME: &'static str = "offsite-shipping";
    type Error = OffsiteError;

    async fn run(&mut self, progress: &Progress) -> Result<Next, OffsiteError> {
        let mut result = Ok(STANDBY);
        if self.leadership.is_leader() {
            result = self.step(progress).await;
        }
        if self.core.backend.leading().borrow().is_none() {
            self.session = None;
            *self.core.offsite.last_sign.lock() = None;
            result = Ok(STANDBY);
        }
        let mut report = self.session.as_ref().map(Session::report).unwrap_or_default();
        if let Err(error) = &result {
            report.has_failed = true;
            // A recovery starts with empty metadata to reach the backups in the volumes, and waits for a healthy
            // store. The status still warns that there is no point, and this job's error gives the cause.
            let is_expected = self.core.offsite.config.begins_empty
                && self.session.as_ref().is_some_and(|session| session.has_conflict);
            report.problem = (!is_expected).then(|| error.to_string());
        }
        self.core.offsite.report.send_replace(report);
        result
    }

    async fn wakeup(&mut self) {
        tokio::select! {
            () = self.leadership.changed() => {}
            () = self.core.offsite.requests.shipper_wakeup.notified() => {}
        }
    }

    fn retry_delay(&self, failures: u32) -> Duration {
        let every = self.core.offsite.config.target.as_ref().map_or(RETRY_DELAY, |target| target.every);
        RETRY_DELAY.saturating_mul(failures).min(every).min(OFFSITE_SIGN_INTERVAL_MAX)
    }
}
