//! The leader's job that publishes recovery points.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use hay_jobs::{Job, Next, Progress};
use hay_namespace::offsite::{SINCE, shipper_row};
use hay_namespace::schema::offsite::ShipperRow;
use hay_offsite::OffsiteError;

use super::capture::EXPORT_FILE;
use super::query;
use super::session::{Session, advance, retargeted};
use crate::server::core::Core;
use crate::server::jobs::leadership::{Leadership, RETRY_DELAY, STANDBY};
use crate::server::volume_clients::ReadReplicas;
use crate::store::Effort;

pub(super) struct Shipper {
    core: Arc<Core>,
    replicas: Arc<dyn ReadReplicas>,
    dir: PathBuf,
    leadership: Leadership,
    session: Option<Session>,
}

impl Shipper {
    pub fn new(core: Arc<Core>, replicas: Arc<dyn ReadReplicas>, dir: PathBuf) -> Self {
        // An interrupted export may have left it.
        drop(std::fs::remove_file(dir.join(EXPORT_FILE)));
        Self { leadership: Leadership::watch(&core), core, replicas, dir, session: None }
    }

    async fn step(&mut self, progress: &Progress) -> Result<Next, OffsiteError> {
        let core = &self.core;
        let Some(target) = &core.offsite.config.target else {
            let row: ShipperRow = query(core, Effort::Small, shipper_row).await?;
            if let Some(url) = &row.url {
                advance(core, retargeted(&row, None)).await?;
                tracing::warn!(url, "off-site copy stopped, because this filer has no offsite.url");
            }
            return Ok(Next::Idle(Duration::MAX));
        };
        if !core.is_version_active(SINCE).await? && core.raise_version().await? < SINCE {
            return Err(OffsiteError::other("some filers run an older release; upgrade them"));
        }
        let new = || Session::new(core.clone(), self.replicas.clone(), target.clone(), self.dir.clone());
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
            (self.session, result) = (None, Ok(STANDBY));
        }
        let base_problem = self.session.as_ref().and_then(|session| session.base_problem.as_ref());
        *self.core.offsite.problem.lock() = result.as_ref().err().or(base_problem).map(ToString::to_string);
        result
    }

    async fn wakeup(&mut self) {
        self.leadership.changed().await;
    }

    fn retry_delay(&self, failures: u32) -> Duration {
        let every = self.core.offsite.config.target.as_ref().map_or(RETRY_DELAY, |target| target.every);
        RETRY_DELAY.saturating_mul(failures).min(every)
    }
}
