//! Administrative routes that create, adopt, seal, scrub and compact volumes. Each action is logged with its
//! caller.

use std::sync::Arc;

use futures::future::join_all;
use hay_api as api;
use hay_cluster_client::master::{VolumeInfo, VolumeMember};
use hay_cluster_client::volume::{VolumeJob, VolumeJobState};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::VolumeId;
use hay_common::limits::VOLUMES_PER_CREATE_MAX;
use hay_common::maintenance::AdoptionMode;
use hay_common::model::{SizeClass, VolumeState};
use http::StatusCode;

use super::admin::{find_volume, volume_id};
use super::table::{AccessLevel, DRY_RUN, Operation, Parameter, handler};
use crate::app::App;
use crate::identity::auth::Authenticated;
use crate::message::reply;
use crate::message::reply::cluster::volume_json;
use crate::message::reply::{HttpError, Reply};
use crate::message::request::query::Query;
use crate::operations::compaction::compact_by_move;

pub(super) fn operations() -> Vec<Operation> {
    let class = "The size class: `small` (contents up to 256 KiB) or `large`.";
    vec![
        Operation::post("/api/nfs/volumes", "createVolumes", AccessLevel::Administrator)
            .handler(handler!(call => create(call.app, &call.caller, call.query())))
            .json_response::<api::CreatedVolumes>(200)
            .summary("Creates volumes.")
            .query([
                Parameter::text("class", class).required(),
                Parameter::number("count", 1, VOLUMES_PER_CREATE_MAX, "Number of volumes. Default: 1."),
            ])
            .errors([ErrorCode::PreconditionFailed]),
        Operation::post("/api/nfs/volumes/adopt", "adoptVolumes", AccessLevel::Administrator)
            .handler(handler!(call => adopt(call.app, &call.caller, call.query())))
            .json_response::<api::AdoptionResult>(200)
            .summary("Registers volumes that exist on volume servers but are unknown to the masters.")
            .query([
                DRY_RUN,
                Parameter::flag(
                    "merge",
                    "Instead merges each volume whose ID was reused into the registered volume with that ID.",
                ), Parameter::flag("delete_damaged", "Instead copies what is readable from damaged stale files and unused shards, and deletes them."),
            ]),
        Operation::post("/api/nfs/volumes/{volume}/seal", "sealVolume", AccessLevel::Administrator)
            .handler(handler!(call => seal(call.app, &call.caller, call.params.0, call.query())))
            .json_response::<api::Volume>(200)
            .summary("Permanently seals a volume.")
            .query([DRY_RUN])
            .errors([ErrorCode::NotFound, ErrorCode::PreconditionFailed]),
        Operation::get("/api/nfs/volumes/{volume}/verify", "getVerification", AccessLevel::Administrator)
            .handler(
                handler!(call => maintenance(call.app, &call.caller, call.params.0, VolumeJob::Verify, true)),
            )
            .json_response::<api::VolumeMaintenance>(200)
            .summary("Returns the progress of a volume's scrub on each of its servers.")
            .errors([ErrorCode::NotFound]),
        Operation::post("/api/nfs/volumes/{volume}/verify", "verifyVolume", AccessLevel::Administrator)
            .handler(
                handler!(call => maintenance(call.app, &call.caller, call.params.0, VolumeJob::Verify, false)),
            )
            .json_response::<api::VolumeMaintenance>(200)
            .summary("Starts scrubbing every replica of a volume in the background.")
            .errors([ErrorCode::NotFound, ErrorCode::PreconditionFailed]),
        Operation::get("/api/nfs/volumes/{volume}/compact", "getCompaction", AccessLevel::Administrator)
            .handler(
                handler!(call => maintenance(call.app, &call.caller, call.params.0, VolumeJob::Compact, true)),
            )
            .json_response::<api::VolumeMaintenance>(200)
            .summary("Returns the progress of a volume's compaction on each of its servers.")
            .errors([ErrorCode::NotFound]),
        Operation::post("/api/nfs/volumes/{volume}/compact", "compactVolume", AccessLevel::Administrator)
            .handler(
                handler!(call => maintenance(call.app, &call.caller, call.params.0, VolumeJob::Compact, false)),
            )
            .json_response::<api::VolumeMaintenance>(200)
            .summary(
                "Starts compacting every replica of a volume in the background, which reclaims the space of \
                 deleted needles. A writable volume with garbage is sealed first. A volume with garbage in the \
                 bucket or in shards is moved instead; the reply then has no servers, and `listJobs` shows \
                 the progress.",
            )
            .errors([ErrorCode::NotFound, ErrorCode::PreconditionFailed]),
    ]
}

/// Creates `count=` volumes of size class `class=`.
pub(super) async fn create(
    app: &Arc<App>,
    caller: &Authenticated,
    query: Option<&str>,
) -> Result<Reply, HttpError> {
    let admin_id = app.administrator(caller).await?.principal.id;
    let query = Query::parse(query)?;
    let class = match query.text("class") {
        Some("small") => SizeClass::Small,
        Some("large") => SizeClass::Large,
        _ => {
            let text = "the parameter `class` is required: small or large";
            return Err(HttpError::new(ErrorCode::InvalidArgument, text));
        }
    };
    let count = query.count("count", 1, VOLUMES_PER_CREATE_MAX)?;
    tracing::info!(by = %admin_id, class = query.text("class"), count, "volume creation requested");
    let created = app.deps.master.create_volumes(class, u32::try_from(count).unwrap_or(u32::MAX)).await?;
    let volumes = created.iter().map(volume_json).collect();
    Ok(reply::json(StatusCode::OK, &api::CreatedVolumes { volumes }))
}

/// Permanently seals a volume. `dry_run=true` only checks that this is possible.
pub(super) async fn seal(
    app: &Arc<App>,
    caller: &Authenticated,
    id: &str,
    query: Option<&str>,
) -> Result<Reply, HttpError> {
    let admin_id = app.administrator(caller).await?.principal.id;
    let id = volume_id(id)?;
    let dry_run = Query::parse(query)?.flag("dry_run")?;
    if !dry_run {
        tracing::info!(by = %admin_id, volume = %id, "volume seal requested");
    }
    let volume = app.deps.master.seal_volume(id, dry_run).await?;
    Ok(reply::json(StatusCode::OK, &volume_json(&volume)))
}

/// Registers volumes that exist on servers but are unknown to the masters. `dry_run=true` only reports them.
pub(super) async fn adopt(
    app: &Arc<App>,
    caller: &Authenticated,
    query: Option<&str>,
) -> Result<Reply, HttpError> {
    let admin_id = app.administrator(caller).await?.principal.id;
    let query = Query::parse(query)?;
    let dry_run = query.flag("dry_run")?;
    let merge = query.flag("merge")?;
    let delete_damaged = query.flag("delete_damaged")?;
    if merge && delete_damaged {
        return Err(HttpError::new(ErrorCode::InvalidArgument, "specify either `merge` or `delete_damaged`"));
    }
    if !dry_run {
        tracing::info!(by = %admin_id, merge, delete_damaged, "volume adoption requested");
    }
    let adopted =
        app.deps.master.adopt_volumes(dry_run, AdoptionMode::from_flags(merge, delete_damaged)).await?;
    let skipped_volume = |(volume, reason)| api::SkippedVolume { volume, reason };
    let adopted = api::AdoptionResult {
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
    };
    Ok(reply::json(StatusCode::OK, &adopted))
}

/// Starts a scrub or compaction on every replica, or with `status_only` just reports its progress. Does not
/// wait for the job, which may take hours.
pub(super) async fn maintenance(
    app: &Arc<App>,
    caller: &Authenticated,
    id: &str,
    job: VolumeJob,
    status_only: bool,
) -> Result<Reply, HttpError> {
    let admin_id = app.administrator(caller).await?.principal.id;
    let id = volume_id(id)?;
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
            return Ok(reply::json(
                StatusCode::OK,
                &api::VolumeMaintenance { volume: id, servers: Vec::new() },
            ));
        }
    }
    // A member that is still receiving its initial copy is not a replica yet, and verifies the data as it
    // arrives.
    let replicas = volume.members.iter().filter(|member| !member.filling);
    let servers = join_all(replicas.map(|member| query_replica(app, member, id, job, status_only))).await;
    Ok(reply::json(StatusCode::OK, &api::VolumeMaintenance { volume: id, servers }))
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
