//! Keeps the hold that `hay offsite restore` has written alive, for as long as the restored store needs its point.

use std::sync::atomic::Ordering;
use std::time::Duration;

use hay_jobs::Next;
use hay_namespace::offsite::shipper_row;
use hay_offsite::OffsiteError;

use super::{incarnation, query};
use crate::limits::OFFSITE_HOLD_CHECK_INTERVAL;
use crate::server::core::Core;
use crate::store::Effort;

/// Failures are only logged, because a drill's credentials cannot write, and a hold expires by itself.
#[derive(Default)]
pub(super) struct HoldKeeper {
    /// When this leader last checked the hold, on the monotonic clock. `None` if it has nothing to release.
    checked_at: Option<Duration>,
}

impl HoldKeeper {
    pub async fn renew(&mut self, core: &Core) {
        let now = core.clock.monotonic();
        if self.checked_at.is_some_and(|checked_at| now < checked_at + OFFSITE_HOLD_CHECK_INTERVAL) {
            return;
        }
        self.checked_at = Some(now);
        let renew = async {
            core.offsite_source().await?.renew_hold(incarnation(core).await?, core.clock.wall_ms()).await
        };
        if let Err(error) = renew.await {
            tracing::warn!(%error, "cannot renew the hold on the restored point; suspend pruning");
        }
    }

    /// Called once all contents are fetched. The store's first point reuses the old objects, so it must exist too.
    pub async fn release(&mut self, core: &Core) -> Result<Next, OffsiteError> {
        let target = core.offsite.config.target.as_ref();
        let lacks_point =
            target.is_some() && query(core, Effort::Small, shipper_row).await?.published.is_none();
        // A store that was restored long ago must not depend on its source any more.
        if self.checked_at.is_none() && !lacks_point {
            return Ok(Next::Idle(Duration::MAX));
        }
        let Ok(source) = core.offsite_source().await else { return Ok(Next::Idle(Duration::MAX)) };
        // A copy of this store has the same incarnation, and must not end the hold while the original fetches.
        let may_be_copy = !core.offsite.is_original.load(Ordering::SeqCst);
        if let Some(target) = target.filter(|target| target.repository.config.url == source.config.url)
            && (lacks_point || may_be_copy)
        {
            self.renew(core).await;
            return Ok(Next::Idle(target.every));
        }
        self.checked_at = None;
        if let Err(error) = source.release_hold(incarnation(core).await?, core.clock.wall_ms()).await {
            tracing::info!(%error, "cannot release the hold on the restored point, which expires by itself");
        }
        Ok(Next::Idle(Duration::MAX))
    }
}
