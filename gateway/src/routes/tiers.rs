//! Administrative routes that report on the storage tiers and control the moves between them. Each action is
//! logged with its caller.

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::VolumeId;
use hay_common::model::EntryKind;
use hay_common::tiers::{Job, JobAction, JobList, Tier, TierStatus};
use http::StatusCode;
use schemars::JsonSchema;
use serde::Serialize;

use super::admin::volume_id;
use super::read::{Standing, find, wanted};
use super::table::{Call, DRY_RUN, Operation, Parameter, Who, run};
use super::tree;
use crate::download::tiers::FileTiers;
use crate::limits::FILE_TIER_VOLUMES_MAX;
use crate::reply::{self, Refusal, Reply};
use crate::request::path::TreePath;
use crate::request::query::Query;

pub(super) fn calls() -> Vec<Operation> {
    let path = "The file's path. The prefix `tenant:NAME/` selects another tenant's tree.";
    let to = "`hot`, `warm` or `cold`, or the ID or address of the volume server that receives one replica.";
    let job_action = |path, id, run| {
        Operation::post(path, id, Who::Administrator)
            .to(run)
            .answers::<Job>(200)
            .query([DRY_RUN])
            .fails([ErrorCode::NotFound, ErrorCode::PreconditionFailed])
    };
    vec![
        Operation::get("/api/nfs/tiers", "getTierStatus", Who::Administrator)
            .to(run!(call => status(call)))
            .answers::<TierStatus>(200)
            .about("Returns the capacity, use and share of reads of each tier, and any problems."),
        Operation::get("/api/nfs/tiers/file", "getFileTier", Who::Administrator)
            .to(run!(call => file(call)))
            .answers::<FileTierJson>(200)
            .about("Returns the tiers that a read of a file would touch now. Does not count as a read.")
            .query([Parameter::text("path", path).required()])
            .fails([
                ErrorCode::NotFound,
                ErrorCode::IsDirectory,
                ErrorCode::NotDirectory,
                ErrorCode::ShareWithdrawn,
                ErrorCode::LinkRevoked,
                ErrorCode::LinkDangling,
                ErrorCode::Corrupt,
            ]),
        Operation::get("/api/nfs/tiers/plan", "getTierPlan", Who::Administrator)
            .to(run!(call => jobs(call, true)))
            .answers::<JobList>(200)
            .about("Lists the moves that the masters would start now, with their reasons."),
        Operation::post("/api/nfs/volumes/{volume}/move", "moveVolume", Who::Administrator)
            .to(run!(call => move_volume(call)))
            .answers::<Job>(200)
            .about("Seals a volume and starts moving it to another tier, or one replica to another server.")
            .query([Parameter::text("to", to).required(), DRY_RUN])
            .fails([ErrorCode::NotFound, ErrorCode::PreconditionFailed]),
        Operation::get("/api/nfs/jobs", "listJobs", Who::Administrator)
            .to(run!(call => jobs(call, false)))
            .answers::<JobList>(200)
            .about("Lists the moves in progress. A move is listed until its old replicas are released."),
        job_action("/api/nfs/jobs/{job}/pause", "pauseJob", run!(call => change_job(call, JobAction::Pause)))
            .about("Pauses a move and discards its partial copy."),
        job_action(
            "/api/nfs/jobs/{job}/resume",
            "resumeJob",
            run!(call => change_job(call, JobAction::Resume)),
        )
        .about("Resumes a paused move."),
        job_action(
            "/api/nfs/jobs/{job}/cancel",
            "cancelJob",
            run!(call => change_job(call, JobAction::Cancel)),
        )
        .about("Cancels a move and discards its partial copy."),
    ]
}

async fn status(Call { app, caller, .. }: Call<'_>) -> Result<Reply, Refusal> {
    app.administrator(&caller).await?;
    Ok(reply::json(StatusCode::OK, &app.deps.master.tier_status().await?))
}

async fn jobs(Call { app, caller, .. }: Call<'_>, planned: bool) -> Result<Reply, Refusal> {
    app.administrator(&caller).await?;
    Ok(reply::json(StatusCode::OK, &app.deps.master.list_jobs(planned).await?))
}

async fn move_volume(call: Call<'_>) -> Result<Reply, Refusal> {
    let by = call.app.administrator(&call.caller).await?.principal.id;
    let id = volume_id(call.names.0)?;
    let query = Query::parse(call.query())?;
    let to = query.required("to", "name a tier or a volume server, as in to=warm or to=10.0.0.1:7002")?;
    let dry_run = query.flag("dry_run")?;
    if !dry_run {
        tracing::info!(%by, volume = %id, to, "volume move requested");
    }
    Ok(reply::json(StatusCode::OK, &call.app.deps.master.move_volume(id, to, dry_run).await?))
}

async fn change_job(call: Call<'_>, action: JobAction) -> Result<Reply, Refusal> {
    let by = call.app.administrator(&call.caller).await?.principal.id;
    let invalid = |_| Failure::new(ErrorCode::InvalidArgument, "a job's ID is a number; see `hay job list`");
    let job: u64 = call.names.0.parse().map_err(invalid)?;
    let dry_run = Query::parse(call.query())?.flag("dry_run")?;
    if !dry_run {
        tracing::info!(%by, job, action = action.name(), "job change requested");
    }
    Ok(reply::json(StatusCode::OK, &call.app.deps.master.change_job(job, action, dry_run).await?))
}

/// The bytes of a file that a read would get from each tier. Promoted copies and staged contents are hot.
#[derive(Serialize, JsonSchema)]
struct TierBytesJson {
    hot: u64,
    warm: u64,
    cold: u64,
}

/// The tiers that a read of a file would touch now.
#[derive(Serialize, JsonSchema)]
struct FileTierJson {
    path: String,
    /// The coldest of them. An empty file is hot.
    tier: Tier,
    bytes: TierBytesJson,
    /// The volumes that hold the file's chunks, up to the first 256.
    volumes: Vec<VolumeId>,
}

async fn file(call: Call<'_>) -> Result<Reply, Refusal> {
    let app = call.app;
    app.administrator(&call.caller).await?;
    let query = Query::parse(call.query())?;
    let named = query.required("path", "name a file, as in path=/photos/cat.jpg")?;
    let (path, caller) = tree::open(app, call.caller, TreePath::of_json(named)?).await?;
    let found = find(app, (path, caller, String::new()), |path| wanted(path, None, false)).await?;
    let Some(Standing { entry, chunks, caller, .. }) =
        found.filter(|found| found.entry.kind == EntryKind::File)
    else {
        return Err(Refusal::new(ErrorCode::IsDirectory, "a directory has no tier; name one of its files"));
    };
    let tiers = FileTiers::find(app, &caller, (entry.size, entry.manifest), chunks).await?;
    let [hot, warm, cold] = [Tier::Hot, Tier::Warm, Tier::Cold].map(|tier| tiers.bytes_in(tier));
    let file = FileTierJson {
        path: format!("/{}", named.trim_start_matches('/')),
        tier: tiers.coldest(),
        bytes: TierBytesJson { hot, warm, cold },
        volumes: tiers.volumes().take(FILE_TIER_VOLUMES_MAX).collect(),
    };
    Ok(reply::json(StatusCode::OK, &file))
}
