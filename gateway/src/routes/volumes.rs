//! Administrative routes that create, adopt, seal, scrub and compact volumes. Each action is logged with its
//! caller.

use std::sync::Arc;

use futures::future::join_all;
use hay_client::master::{VolumeInfo, VolumeMember};
use hay_client::volume::{Chore, ChoreState};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{NodeId, VolumeId};
use hay_common::limits::VOLUMES_CREATED_AT_ONCE;
use hay_common::model::{SizeClass, VolumeState};
use http::StatusCode;
use schemars::JsonSchema;
use serde::Serialize;

use super::admin::{find_volume, volume_id};
use super::table::{DRY_RUN, Operation, Parameter, Who, run};
use crate::app::App;
use crate::auth::Authenticated;
use crate::reply::cluster::VolumeJson;
use crate::reply::{self, Refusal, Reply};
use crate::request::query::Query;

pub(super) fn calls() -> Vec<Operation> {
    let class = "The size class: `small` (contents up to 256 KiB) or `large`.";
    vec![
        Operation::post("/api/nfs/volumes", "createVolumes", Who::Administrator)
            .to(run!(call => create(call.app, &call.caller, call.query())))
            .answers::<MadeVolumesJson>(200)
            .about("Creates volumes.")
            .query([
                Parameter::text("class", class).required(),
                Parameter::number("count", (1, VOLUMES_CREATED_AT_ONCE), "Number of volumes. Default: 1."),
            ])
            .fails([ErrorCode::PreconditionFailed]),
        Operation::post("/api/nfs/volumes/adopt", "adoptVolumes", Who::Administrator)
            .to(run!(call => adopt(call.app, &call.caller, call.query())))
            .answers::<AdoptedJson>(200)
            .about("Registers volumes that exist on volume servers but are unknown to the masters.")
            .query([
                DRY_RUN,
                Parameter::flag(
                    "merge",
                    "Instead merges volumes with conflicting IDs into the registered volumes.",
                ),
            ]),
        Operation::post("/api/nfs/volumes/{volume}/seal", "sealVolume", Who::Administrator)
            .to(run!(call => seal(call.app, &call.caller, call.names.0, call.query())))
            .answers::<VolumeJson>(200)
            .about("Permanently seals a volume.")
            .query([DRY_RUN])
            .fails([ErrorCode::NotFound, ErrorCode::PreconditionFailed]),
        Operation::get("/api/nfs/volumes/{volume}/verify", "getVerification", Who::Administrator)
            .to(run!(call => chore(call.app, &call.caller, (call.names.0, Chore::Verify), true)))
            .answers::<ChoreJson>(200)
            .about("Returns the progress of a volume's scrub on each of its servers.")
            .fails([ErrorCode::NotFound]),
        Operation::post("/api/nfs/volumes/{volume}/verify", "verifyVolume", Who::Administrator)
            .to(run!(call => chore(call.app, &call.caller, (call.names.0, Chore::Verify), false)))
            .answers::<ChoreJson>(200)
            .about("Starts scrubbing every replica of a volume in the background.")
            .fails([ErrorCode::NotFound, ErrorCode::PreconditionFailed]),
        Operation::get("/api/nfs/volumes/{volume}/compact", "getCompaction", Who::Administrator)
            .to(run!(call => chore(call.app, &call.caller, (call.names.0, Chore::Compact), true)))
            .answers::<ChoreJson>(200)
            .about("Returns the progress of a volume's compaction on each of its servers.")
            .fails([ErrorCode::NotFound]),
        Operation::post("/api/nfs/volumes/{volume}/compact", "compactVolume", Who::Administrator)
            .to(run!(call => chore(call.app, &call.caller, (call.names.0, Chore::Compact), false)))
            .answers::<ChoreJson>(200)
            .about(
                "Starts compacting every replica of a volume in the background, which reclaims the space of \
                 deleted needles. A writable volume with garbage is sealed first.",
            )
            .fails([ErrorCode::NotFound, ErrorCode::PreconditionFailed]),
    ]
}

#[derive(Serialize, JsonSchema)]
struct MadeVolumesJson {
    volumes: Vec<VolumeJson>,
}

/// Creates `count=` volumes of size class `class=`.
pub(super) async fn create(
    app: &Arc<App>,
    caller: &Authenticated,
    query: Option<&str>,
) -> Result<Reply, Refusal> {
    let by = app.administrator(caller).await?.principal.id;
    let query = Query::parse(query)?;
    let class = match query.text("class") {
        Some("small") => SizeClass::Small,
        Some("large") => SizeClass::Large,
        _ => {
            let text = "say for which contents: class=small or class=large";
            return Err(Refusal::new(ErrorCode::InvalidArgument, text));
        }
    };
    let count = query.count("count", 1, VOLUMES_CREATED_AT_ONCE)?;
    tracing::info!(%by, ?class, count, "an administrator has volumes made");
    let made = app.deps.master.create_volumes(class, u32::try_from(count).unwrap_or(u32::MAX)).await?;
    let volumes = made.iter().map(VolumeJson::from).collect();
    Ok(reply::json(StatusCode::OK, &MadeVolumesJson { volumes }))
}

/// Permanently seals a volume. `dry_run=true` only checks that this is possible.
pub(super) async fn seal(
    app: &Arc<App>,
    caller: &Authenticated,
    id: &str,
    query: Option<&str>,
) -> Result<Reply, Refusal> {
    let by = app.administrator(caller).await?.principal.id;
    let id = volume_id(id)?;
    let dry_run = Query::parse(query)?.flag("dry_run")?;
    if !dry_run {
        tracing::info!(%by, volume = %id, "an administrator has a volume sealed");
    }
    let volume = app.deps.master.seal_volume(id, dry_run).await?;
    Ok(reply::json(StatusCode::OK, &VolumeJson::from(&volume)))
}

/// A skipped volume, with the reason.
#[derive(Serialize, JsonSchema)]
struct LeftVolumeJson {
    volume: VolumeId,
    reason: String,
}

/// The result of registering volumes with the masters.
#[derive(Serialize, JsonSchema)]
struct AdoptedJson {
    dry_run: bool,
    /// Number of volumes registered.
    volumes: u32,
    first: Vec<VolumeId>,
    needles: u64,
    size_bytes: u64,
    /// Number of under-replicated volumes among them.
    lacking: u32,
    /// Number of volumes skipped.
    left: u32,
    left_first: Vec<LeftVolumeJson>,
    /// Whether more unregistered volumes remain.
    more: bool,
    /// Number of volume servers that responded.
    servers: u32,
    /// Addresses of the volume servers that did not respond.
    silent: Vec<String>,
}

/// Registers volumes that exist on servers but are unknown to the masters. `dry_run=true` only reports them.
pub(super) async fn adopt(
    app: &Arc<App>,
    caller: &Authenticated,
    query: Option<&str>,
) -> Result<Reply, Refusal> {
    let by = app.administrator(caller).await?.principal.id;
    let query = Query::parse(query)?;
    let (dry_run, merge) = (query.flag("dry_run")?, query.flag("merge")?);
    if !dry_run {
        tracing::info!(%by, merge, "an administrator has volumes entered that servers have");
    }
    let adopted = app.deps.master.adopt_volumes(dry_run, merge).await?;
    let left = |(volume, reason)| LeftVolumeJson { volume, reason };
    let adopted = AdoptedJson {
        dry_run,
        volumes: adopted.volumes,
        first: adopted.first,
        needles: adopted.needles,
        size_bytes: adopted.size_bytes,
        lacking: adopted.lacking,
        left: adopted.left,
        left_first: adopted.left_first.into_iter().map(left).collect(),
        more: adopted.more,
        servers: adopted.servers,
        silent: adopted.silent,
    };
    Ok(reply::json(StatusCode::OK, &adopted))
}

/// Progress of a scrub or compaction on one replica.
#[derive(Serialize, JsonSchema)]
struct ChoreProgressJson {
    done_bytes: u64,
    of_bytes: u64,
    ended_ms: Option<u64>,
    result: String,
    /// Number of damaged needles found, including repaired ones.
    damaged: u64,
}

/// The status of a background job on one volume server.
#[derive(Serialize, JsonSchema)]
struct ServerChoreJson {
    node: NodeId,
    address: String,
    /// `waiting`, `running`, `done`, `failed`, or `unknown` if the job was not requested since the server
    /// started. Null if the server reported no status; see `problem`.
    state: Option<&'static str>,
    #[serde(flatten)]
    progress: Option<ChoreProgressJson>,
    /// Why the server rejected the job or did not respond.
    problem: Option<String>,
}

/// The status of a background job (scrub or compaction) on a volume.
#[derive(Serialize, JsonSchema)]
struct ChoreJson {
    volume: VolumeId,
    servers: Vec<ServerChoreJson>,
}

/// Starts a scrub or compaction on every replica, or with `only_look` just reports its progress. Does not
/// wait for the job, which may take hours.
pub(super) async fn chore(
    app: &Arc<App>,
    caller: &Authenticated,
    (id, chore): (&str, Chore),
    only_look: bool,
) -> Result<Reply, Refusal> {
    let by = app.administrator(caller).await?.principal.id;
    let id = volume_id(id)?;
    let mut volume = find_volume(app, id).await?;
    if !only_look {
        if chore == Chore::Compact && volume.state == VolumeState::Writable && volume.garbage_bytes > 0 {
            tracing::info!(%by, volume = %id, "sealing volume for compaction");
            volume = app.deps.master.seal_volume(id, false).await?;
        }
        may_begin(&volume, chore)?;
        tracing::info!(%by, volume = %id, ?chore, "an administrator asks for background work");
    }
    // A member that is still receiving its initial copy is not a replica yet, and verifies the data as it
    // arrives.
    let copies = volume.members.iter().filter(|member| !member.filling);
    let servers = join_all(copies.map(|member| ask(app, member, id, chore, only_look))).await;
    Ok(reply::json(StatusCode::OK, &ChoreJson { volume: id, servers }))
}

fn may_begin(volume: &VolumeInfo, chore: Chore) -> Result<(), Failure> {
    let id = volume.id;
    match (chore, volume.state) {
        (_, VolumeState::Creating) => {
            Err(Failure::new(ErrorCode::PreconditionFailed, format!("volume {id} is still being made")))
        }
        (Chore::Compact, VolumeState::Writable) if volume.garbage_bytes > 0 => {
            let text = format!(
                "volume {id} is being sealed, and its servers have not confirmed that yet; try again"
            );
            Err(Failure::new(ErrorCode::PreconditionFailed, text))
        }
        (Chore::Compact, VolumeState::Writable) => {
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
async fn ask(
    app: &Arc<App>,
    member: &VolumeMember,
    id: VolumeId,
    chore: Chore,
    only_look: bool,
) -> ServerChoreJson {
    let answer = match member.alive {
        true => app.deps.volumes.chore(&member.address, id, chore, only_look).await,
        false => Err(Failure::new(ErrorCode::Unavailable, "the masters do not hear this volume server")),
    };
    let (state, progress, problem) = match answer {
        Ok(status) => {
            let progress = ChoreProgressJson {
                done_bytes: status.done_bytes,
                of_bytes: status.of_bytes,
                ended_ms: status.ended_ms,
                result: status.result,
                damaged: status.damaged,
            };
            (Some(state_name(status.state)), Some(progress), None)
        }
        Err(failure) => (None, None, Some(failure.message)),
    };
    ServerChoreJson { node: member.node, address: member.address.clone(), state, progress, problem }
}

fn state_name(state: ChoreState) -> &'static str {
    match state {
        ChoreState::Unknown => "unknown",
        ChoreState::Waiting => "waiting",
        ChoreState::Running => "running",
        ChoreState::Done => "done",
        ChoreState::Failed => "failed",
    }
}
