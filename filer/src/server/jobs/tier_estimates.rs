//! The part of the charging job that estimates each tenant's bytes in each tier, once a day.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{TenantId, VolumeId};
use hay_common::tiers::Tier;
use hay_namespace::charging::tiers::{TierSample, due_samples};
use hay_namespace::command::Op;
use hay_namespace::command::metering::Metering;
use hay_namespace::refusal::Refusal;
use hay_namespace::rows::Rows;

use crate::limits::CHARGING_THROTTLE_FACTOR;
use crate::server::core::Core;
use crate::server::volumes::clients::ReadReplicas;
use crate::store::Effort;

/// The time between passes over the tenants. A pass samples only those that lack today's estimate, such as new ones.
const PASS_INTERVAL: Duration = Duration::from_secs(3600);
/// The tenants that one step examines. Their samples are read in one snapshot.
const STEP_TENANTS_MAX: usize = 16;

/// The progress of a pass. It need not be stored, because the estimates show what is done.
#[derive(Default)]
pub(super) struct TierEstimator {
    /// When the pass is due, on the monotonic clock.
    due: Duration,
    after: Option<TenantId>,
    /// The volumes that this pass has looked up.
    tiers: BTreeMap<VolumeId, Option<Tier>>,
}

impl TierEstimator {
    /// Estimates the next few tenants, if a pass is due. Returns the pause before the next step, if one can follow.
    pub async fn step(&mut self, core: &Core) -> Result<Option<Duration>, Failure> {
        let started = core.clock.monotonic();
        let replicas = core.volume_clients.lock().replicas.clone();
        let Some(replicas) = replicas.filter(|_| started >= self.due) else { return Ok(None) };
        let after = self.after;
        let query = move |rows: &dyn Rows| due_samples(rows, after, STEP_TENANTS_MAX).map_err(Refusal::from);
        let (samples, next) = core.reader.query(Effort::Large, query).await?;
        if let Err(failure) = self.look_up_tiers(replicas.as_ref(), &samples).await {
            // The cluster's status reports the masters, and metering works without them.
            tracing::debug!(reason = failure.message, "cannot look up the tiers of volumes");
            return Ok(None);
        }
        if !samples.is_empty() {
            let tier_of = |volume: VolumeId| self.tiers.get(&volume).copied().flatten();
            let estimates = samples.iter().map(|sample| (sample.tenant, sample.estimate(tier_of))).collect();
            core.propose_step(Op::Meter(Metering::EstimateTiers { estimates })).await?;
        }
        let now = core.clock.monotonic();
        if next.is_none() {
            *self = Self { due: now + PASS_INTERVAL, ..Self::default() };
            return Ok(None);
        }
        self.after = next;
        Ok(Some(now.saturating_sub(started) * CHARGING_THROTTLE_FACTOR))
    }

    async fn look_up_tiers(
        &mut self,
        replicas: &dyn ReadReplicas,
        samples: &[TierSample],
    ) -> Result<(), Failure> {
        let volumes: Vec<VolumeId> = samples.iter().flat_map(TierSample::volumes).collect();
        for volume in volumes {
            let Entry::Vacant(entry) = self.tiers.entry(volume) else { continue };
            entry.insert(match replicas.volume(volume).await {
                Ok(info) => Tier::from_label(&info.tier),
                Err(failure) if failure.code == ErrorCode::VolumeNotFound => None,
                Err(failure) => return Err(failure),
            });
        }
        Ok(())
    }
}
