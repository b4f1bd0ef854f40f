//! Administrative routes that create, adopt, seal, scrub and compact volumes. Each action is logged with its
//! caller.

use std::sync::Arc;

use futures::future::join_all;
use hay_api as api;
use hay_cluster_client::master::{VolumeInfo, VolumeMember};
use hay_cluster_client::volume::{VolumeJob, VolumeJobState};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::VolumeId;
use hay_common::maintenance::AdoptionMode;
use hay_common::model::{SizeClass, VolumeState};

use super::admin::{find_volume, volume_id};
use super::call::Call;
use super::table::{Operation, serve};
use crate::app::App;
use crate::message::reply::HttpError;
use crate::message::reply::cluster::volume_json;
use crate::operations::compaction::compact_by_move;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve!(CREATE_VOLUMES, create(call)),
        serve!(ADOPT_VOLUMES, adopt(call)),
        serve!(SEAL_VOLUME, seal(call)),
        serve!(GET_VERIFICATION, maintenance(call, VolumeJob::Verify, true)),
        serve!(VERIFY_VOLUME, maintenance(call, VolumeJob::Verify, false)),
        serve!(GET_COMPACTION, maintenance(call, VolumeJob::Compact, true)),
        serve!(COMPACT_VOLUME, maintenance(call, VolumeJob::Compact, false)),
    ]
}

/// Creates `count=` volumes of size class `class=`.
async fn create(call: Call<'_>) -> Result<api::CreatedVolumes, HttpError> {
    let admin_id = call.app.administrator(&call.caller).await?.principal.id;
    let class = match call.query.text(api::SIZE_CLASS) {
        "small" => SizeClass::Small,
        "large" => SizeClass::Large,
        _ => {
            let text = "`class` must be small or large";
            return Err(HttpError::new(ErrorCode::InvalidArgument, text));
        }
    };
    let count = call.query.number(api::COUNT);
    tracing::info!(by = %admin_id, class = call.query.text(api::SIZE_CLASS), count, "volume creation requested");
    let created =
        call.app.deps.master.create_volumes(class, u32::try_from(count).unwrap_or(u32::MAX)).await?;
    let volumes = created.iter().map(volume_json).collect();
    Ok(api::CreatedVolumes { volumes })
}

/// Permanently seals a volume. `dry_run=true` only checks that this is possible.
async fn seal(call: Call<'_>) -> Result<api::Volume, HttpError> {
    let admin_id = call.app.administrator(&call.caller).await?.principal.id;
    let id = volume_id(call.name)?;
    let dry_run = call.query.flag(api::DRY_RUN);
    if !dry_run {
        tracing::info!(by = %admin_id, volume = %id, "volume seal requested");
    }
    let volume = call.app.deps.master.seal_volume(id, dry_run).await?;
    Ok(volume_json(&volume))
}

/// Registers volumes that exist on servers but are unknown to the masters. `dry_run=true` only reports them.
async fn adopt(call: Call<'_>) -> Result<api::AdoptionResult, HttpError> {
    let admin_id = call.app.administrator(&call.caller).await?.principal.id;
    let dry_run = call.query.flag(api::DRY_RUN);
    let merge = call.query.flag(api::MERGE);
    let delete_damaged = call.query.flag(api::DELETE_DAMAGED);
    if merge && delete_damaged {
        return Err(HttpError::new(ErrorCode::InvalidArgument, "specify either `merge` or `delete_damaged`"));
    }
    if !dry_run {
        tracing::info!(by = %admin_id, merge, delete_damaged, "volume adoption requested");
    }
    let adopted =
        call.app.deps.master.adopt_volumes(dry_run, AdoptionMode::from_flags(merge, delete_damaged)).await?;
    let skipped_volume = |(volume, reason)| api::SkippedVolume { volume, reason };
    Ok(api::AdoptionResult {
        dry_run,
        volumes: adopted.volumes,
        sample: adopted.first_adopted,
        needles: adopted.needles,
        size_bytes: adopted.size_bytes,
        under_replicated: adopted.under_replicated,
        skipped: adopted.skipped,
        skipped_sample: adopted.first_skipped.into_iter().map(skipped_volume).collect(),
        more: adopted.more,
        servers: adopted.servers,
        unresponsive: adopted.unresponsive_servers,
    })
}

/// Starts a scrub or compaction on every replica, or with `status_only` just reports its progress. Does not
/// wait for the job, which may take hours.
async fn maintenance(
    call: Call<'_>,
    job: VolumeJob,
    status_only: bool,
) -> Result<api::VolumeMaintenance, HttpError> {
    let Call { app, caller, .. } = call;
    let admin_id = app.administrator(&caller).await?.principal.id;
    let id = volume_id(call.name)?;
    let mut volume = find_volume(app, id).await?;
    if !status_only {
        if job == VolumeJob::Compact && volume.state == VolumeState::Writable && volume.garbage_bytes > 0 {
            tracing::info!(by = %admin_id, volume = %id, "sealing volume for compaction");
            volume = app.deps.master.seal_volume(id, false).await?;
        }
        check_can_start(&volume, job)?;
        let action = if job == VolumeJob::Compact { "compact" } else { "verify" };
        tracing::info!(by = %admin_id, volume = %id, action, "volume maintenance requested");
        if job == VolumeJob::Compact && compact_by_move(app, &volume).await? {
            return Ok(api::VolumeMaintenance { volume: id, servers: Vec::new() });
        }
    }
    // A member that is still receiving its initial copy is not a replica yet, and verifies the data as it
    // arrives.
    let replicas = volume.members.iter().filter(|member| !member.filling);
    let servers = join_all(replicas.map(|member| query_replica(app, member, id, job, status_only))).await;
    Ok(api::VolumeMaintenance { volume: id, servers })
}

fn check_can_start(volume: &VolumeInfo, job: VolumeJob) -> Result<(), Failure> {
    let id = volume.id;
    match (job, volume.state) {
        (_, VolumeState::Creating) => {
            Err(Failure::new(ErrorCode::PreconditionFailed, format!("volume {id} is still being created")))
        }
        (VolumeJob::Compact, VolumeState::Writable) if volume.garbage_bytes > 0 => {
            let text = format!(
                "volume {id} is being sealed, and its servers have not confirmed that yet; try again"
            );
            Err(Failure::new(ErrorCode::PreconditionFailed, text))
        }
        (VolumeJob::Compact, VolumeState::Writable) => {
            let text = format!(
                "volume {id} has no garbage and still takes writes; to rewrite it anyway, first run `hay volume \
                 seal {id}`"
            );
            Err(Failure::new(ErrorCode::PreconditionFailed, text))
        }
        _ => Ok(()),
    }
}

/// Queries one server. A failure becomes its `problem`, so the other servers are still reported.
async fn query_replica(
    app: &Arc<App>,
    member: &VolumeMember,
    id: VolumeId,
    job: VolumeJob,
    status_only: bool,
) -> api::ReplicaMaintenance {
    let reply = match member.alive {
        true => app.deps.volumes.job(&member.address, id, job, status_only).await,
        false => Err(Failure::new(
            ErrorCode::Unavailable,
            "the masters receive no heartbeats from this volume server",
        )),
    };
    let (state, progress, problem) = match reply {
        Ok(status) => {
            let progress = api::MaintenanceProgress {
                done_bytes: status.done_bytes,
                total_bytes: status.total_bytes,
                ended_ms: status.ended_ms,
                result: status.result,
                damaged: status.damaged,
            };
            (Some(maintenance_state(status.state)), Some(progress), None)
        }
        Err(failure) => (None, None, Some(failure.message)),
    };
    api::ReplicaMaintenance { node: member.node, address: member.address.clone(), state, progress, problem }
}

fn maintenance_state(state: VolumeJobState) -> api::MaintenanceState {
    match state {
        VolumeJobState::Unknown => api::MaintenanceState::Unknown,
        VolumeJobState::Waiting => api::MaintenanceState::Waiting,
        VolumeJobState::Running => api::MaintenanceState::Running,
        VolumeJobState::Done => api::MaintenanceState::Done,
        VolumeJobState::Failed => api::MaintenanceState::Failed,
    }
}
