//! Runs metering and charging on one filer. See [`crate::server::requests::charging`].

use std::sync::Arc;
use std::time::Duration;

use hay_common::error::Failure;
use hay_jobs::{Job, Next, Progress};

use super::leadership::{Assignment, STANDBY, standby_if_deposed};
use super::tier_estimates::TierEstimator;
use crate::limits::USAGE_POLL_INTERVAL;
use crate::partitions::CHARGING;
use crate::server::core::Core;
use crate::server::requests::charging::MeteredUpTo;

pub(in crate::server) struct ChargingJob {
    core: Arc<Core>,
    assignment: Assignment,
    metered: MeteredUpTo,
    tiers: TierEstimator,
}

impl ChargingJob {
    pub fn new(core: Arc<Core>) -> Self {
        Self { assignment: Assignment::watch(&core), core, metered: None, tiers: TierEstimator::default() }
    }

    async fn step(&mut self, progress: &Progress) -> Result<Next, Failure> {
        self.core.update_accounts(&mut self.metered, progress).await?;
        let pause = self.tiers.step(&self.core).await?;
        Ok(pause.map_or(Next::Idle(USAGE_POLL_INTERVAL), Next::Throttle))
    }
}

impl Job for ChargingJob {
    const NAME: &'static str = "charging";
    type Error = Failure;

    async fn run(&mut self, progress: &Progress) -> Result<Next, Failure> {
        if !self.assignment.held().contains(CHARGING) {
            self.metered = None;
            self.tiers = TierEstimator::default();
            return Ok(STANDBY);
        }
        standby_if_deposed(self.step(progress).await, USAGE_POLL_INTERVAL)
    }

    async fn wakeup(&mut self) {
        self.assignment.changed().await;
    }

    fn retry_delay(&self, _failures: u32) -> Duration {
        USAGE_POLL_INTERVAL
    }
}
