//! A group's interface for damage, scrubs and compaction, and the task that takes a damaged member out of
//! service and decides whether a restart can repair it.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use tokio::task::JoinHandle;

use super::{Group, Inner};
use crate::limits::INTEGRITY_RETRY;
use crate::machine::StateError;
use crate::storage::files::Speed;
use crate::storage::health::{Health, Integrity, Part, Response};
use crate::storage::rebuild::READ_ONLY_ADVICE;
use crate::tasks::integrity::ScrubResult;

impl Group {
    /// Reports that a read found the state corrupt. Reads and proposals are refused with `NotLeader` from now
    /// on, unless this is the only voter and a restart cannot repair it; it then serves reads only. Only the
    /// first report has an effect.
    pub fn report_damage(&self, cause: String) {
        self.inner.health.report(Part::State, cause);
    }

    /// Waits until this member has recorded damage that a restart can repair and has given up its leadership.
    /// Returns the cause. The caller should shut the group down and open it again.
    pub async fn wait_damaged(&self) -> String {
        self.inner.health.wait_for(|damage| damage.response == Response::Restart).await.cause
    }

    /// Verifies all of this member's files now, without throttling, and repairs the redundant ones.
    pub async fn scrub(&self) -> ScrubResult {
        self.inner.guardian.scrub(Speed::Full).await
    }

    /// Rewrites this member's files, so that none holds data that was deleted before the call. Commands continue
    /// meanwhile.
    ///
    /// # Errors
    /// After an error, some files may still hold such data. The call can be repeated.
    pub async fn compact(&self) -> Result<(), StateError> {
        self.inner.guardian.compact().await
    }

    pub(crate) fn integrity(&self) -> Integrity {
        let mut integrity = self.inner.health.status(self.inner.guardian.clock.wall_ms());
        integrity.warnings.extend(self.inner.log.warnings());
        integrity.warnings.extend(self.inner.receiver.scrubs.quarantines.lock().clone());
        integrity.warnings.extend(self.inner.receiver.discoveries.warnings.lock().clone());
        integrity
    }

    pub(crate) fn spawn_integrity_tasks(&self) -> Vec<JoinHandle<()>> {
        let (health, guardian) = (self.inner.health.clone(), &self.inner.guardian);
        let mut tasks = vec![tokio::spawn(respond_to_damage(health, Arc::downgrade(&self.inner)))];
        if guardian.is_simulated() {
            guardian.release_log();
        } else {
            tasks.push(tokio::spawn(guardian.clone().keep_copy()));
            tasks.push(tokio::spawn(guardian.clone().scrub_on_schedule()));
        }
        tasks
    }
}

/// Runs until the member may restart, or until it is clear that a restart would not help.
async fn respond_to_damage(health: Arc<Health>, inner: Weak<Inner>) {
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
