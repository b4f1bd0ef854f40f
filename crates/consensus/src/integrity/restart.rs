//! Takes a running member that has found damage out of service, and decides whether a restart can repair it.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use super::health::Damage;
use super::rebuild::READ_ONLY_ADVICE;
use super::{Guardian, Health, Part, Response, Speed};
use crate::group::{Group, Inner};
use crate::limits::INTEGRITY_RETRY;
use crate::machine::StateError;

/// Runs until the member may restart, or until it is clear that a restart would not help.
pub(super) async fn respond_to_damage(health: Arc<Health>, inner: Weak<Inner>) {
    let damage = health.wait_for(|_| true).await;
    let Some(inner) = inner.upgrade().filter(|_| damage.response == Response::Undecided) else { return };
    let (guardian, group) = (inner.guardian.clone(), Group { inner });
    let is_alone = guardian.voters().iter().all(|id| *id == group.member().0);
    if !is_alone {
        group.inner.network.election.is_stopping.store(true, Ordering::Relaxed);
    }
    let mut recorded = guardian.write_marker(&damage).await;
    if !is_alone {
        group.hand_over().await;
    } else if damage.part == Part::State && !guardian.has_source().await {
        let obstacle = format!("there is no intact snapshot or recovery copy; {READ_ONLY_ADVICE}");
        return health.decide(Response::ReadOnly, Some(obstacle));
    }
    drop(group);
    loop {
        // A restart that is not on record would repair nothing, or could repeat without limit.
        let now_ms = guardian.clock.wall_ms();
        let counted = health
            .run(Speed::Full, move |health, _| Ok(recorded.and_then(|()| health.record_restart(now_ms))));
        let Ok(counted) = counted.await else { return };
        let Err(obstacle) = counted else { return health.decide(Response::Restart, None) };
        health.decide(if is_alone { Response::ReadOnly } else { Response::OutOfService }, Some(obstacle));
        tokio::time::sleep(INTEGRITY_RETRY).await;
        recorded = guardian.write_marker(&damage).await;
    }
}

impl Guardian {
    pub(super) fn voters(&self) -> Vec<u64> {
        self.raft.server_metrics().borrow().membership_config.voter_ids().collect()
    }

    async fn write_marker(&self, damage: &Damage) -> Result<(), String> {
        let (damage, applied) = (damage.clone(), self.applier.applied_index());
        let written =
            self.health.run(Speed::Full, move |health, _| Ok(health.write_marker(&damage, applied)));
        written.await.map_err(|error| error.to_string())?
    }

    /// Whether the state can probably be rebuilt from local files. The next start verifies the source.
    async fn has_source(&self) -> bool {
        let purged = self.purged();
        if purged.is_none() || self.copies.current().is_some_and(|copy| copy.index() >= purged) {
            return true;
        }
        let Some(snapshot) = self.snapshots.current() else { return false };
        let verified =
            self.health.run(Speed::Full, move |health, pace| health.verify_published(&snapshot, pace));
        !matches!(verified.await, Err(StateError::Corrupt(_)))
    }
}
