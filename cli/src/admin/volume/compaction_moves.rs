//! The last part of `hay volume compact --wait`. A cold or coded volume is compacted by a move, and any move
//! leaves deleted contents at the old location until it has *released* that location.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use hay_api as api;
use hay_command::{CommandError, Context};
use hay_common::error::ErrorCode;
use hay_common::ids::VolumeId;
use hay_common::tiers::{Job, JobState, Tier};

use super::moves::problem_of;
use crate::limits::{COMPACTION_STALL_MAX, MOVE_POLL_INTERVAL};

/// The volumes whose deleted contents remain after the moves.
#[derive(Debug, Default)]
pub(super) struct Remaining {
    /// Volumes whose move or release failed, each with the reason.
    pub failed: BTreeMap<VolumeId, String>,
    /// Volumes whose new replicas have garbage, because contents were deleted after the move copied them.
    pub in_replicas: BTreeSet<VolumeId>,
}

/// Waits for the moves of the `moved` volumes, and for the pending releases of the `selected` ones, or of all.
pub(super) async fn wait(
    moved: BTreeSet<VolumeId>,
    selected: Option<&[VolumeId]>,
    context: &Context,
) -> Result<Remaining, CommandError> {
    let (mut copying, mut remaining) = (moved.clone(), Remaining::default());
    let (mut newest_job, mut stall) = (None, Stall::default());
    let mut problems = BTreeMap::new();
    loop {
        let list = context.client.jobs().await?;
        // A busy cluster always has some release pending, so those of later moves are ignored.
        let newest = *newest_job.get_or_insert_with(|| list.jobs.iter().filter_map(|job| job.id).max());
        let is_awaited = |job: &&Job| match job.state {
            JobState::Releasing => {
                moved.contains(&job.volume)
                    || job.id <= newest && selected.is_none_or(|ids| ids.contains(&job.volume))
            }
            _ => copying.contains(&job.volume) && job.to != Tier::Cold && !job.to_coded,
        };
        let jobs: Vec<&Job> = list.jobs.iter().filter(is_awaited).collect();
        problems.extend(jobs.iter().filter_map(|job| Some((job.volume, problem_of(job)?))));
        let reason = |id: VolumeId| {
            let problem = problems.get(&id).map_or("its move failed or was cancelled", String::as_str);
            format!("{problem}; see `hay job list` and `hay tier status`, then run the command again")
        };
        let is_copying =
            |id: &VolumeId| jobs.iter().any(|job| job.volume == *id && job.state != JobState::Releasing);
        // A truncated list may omit a job that is still running.
        let ended: Vec<VolumeId> =
            copying.iter().copied().filter(|id| !list.more && !is_copying(id)).collect();
        for id in &ended {
            copying.remove(id);
            let Some(volume) = volume_with_garbage(*id, context).await? else { continue };
            if volume.tier == Tier::Cold.name() || volume.coding.is_some() {
                remaining.failed.insert(*id, reason(*id));
            } else {
                remaining.in_replicas.insert(*id);
            }
        }
        if stall.observe(&jobs) {
            remaining.failed.extend(jobs.iter().map(|job| (job.volume, reason(job.volume))));
            return Ok(remaining);
        }
        // A volume that was removed as empty after the listing has a release that the listing lacks.
        if jobs.is_empty() && !list.more && ended.is_empty() {
            return Ok(remaining);
        }
        tokio::time::sleep(MOVE_POLL_INTERVAL).await;
    }
}

async fn volume_with_garbage(id: VolumeId, context: &Context) -> Result<Option<api::Volume>, CommandError> {
    match context.client.volume(id).await {
        Ok(volume) => Ok((volume.garbage_bytes > 0).then_some(volume)),
        Err(error) if error.code() == Some(ErrorCode::NotFound) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Notices when jobs with a problem stop making progress. Most problems are brief waits for another step.
#[derive(Default)]
struct Stall {
    progress: Vec<(Option<u64>, JobState, u64)>,
    /// The time since a problem was first seen with this progress.
    duration: Duration,
}

impl Stall {
    /// Takes the result of one poll, and returns whether to give up.
    fn observe(&mut self, jobs: &[&Job]) -> bool {
        let progress: Vec<_> = jobs.iter().map(|job| (job.id, job.state, job.done_bytes)).collect();
        if progress != self.progress {
            *self = Self { progress, duration: Duration::ZERO };
        }
        if !self.duration.is_zero() || jobs.iter().any(|job| problem_of(job).is_some()) {
            self.duration += MOVE_POLL_INTERVAL;
        }
        self.duration >= COMPACTION_STALL_MAX
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::admin::testing::{MockGateway, sample_job, sample_volume};

    #[test]
    fn only_a_problem_without_progress_ends_the_wait() {
        let polls = COMPACTION_STALL_MAX.as_millis() / MOVE_POLL_INTERVAL.as_millis();
        let gives_up = |job: &dyn Fn(u64) -> Job| {
            let mut stall = Stall::default();
            (0..polls as u64).any(|poll| stall.observe(&[&job(poll)]))
        };
        let blocked = Job { problem: Some("blocked".to_owned()), ..sample_job(JobState::Releasing) };
        assert!(gives_up(&|_| blocked.clone()));
        assert!(!gives_up(&|_| sample_job(JobState::Releasing)));
        assert!(!gives_up(&|done_bytes| Job { done_bytes, ..blocked.clone() }));
    }

    #[tokio::test]
    async fn move_that_leaves_the_garbage_fails_with_its_last_problem() {
        let failing = Job { problem: Some("the target is full".to_owned()), ..sample_job(JobState::Copying) };
        let list = |jobs: &[Job]| json!({ "jobs": jobs, "more": false });
        let unchanged = sample_volume(json!({ "tier": "cold", "garbage_bytes": 9 }));
        let gateway = MockGateway::start([list(&[failing]), list(&[]), unchanged, list(&[])]).await;
        let failed = wait([VolumeId(3)].into(), None, &gateway.context()).await.unwrap().failed;
        assert!(failed[&VolumeId(3)].starts_with("the target is full"), "{failed:?}");
    }
}
