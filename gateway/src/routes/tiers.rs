//! Administrative routes that report on the storage tiers and control the moves between them. Each action is
//! logged with its caller.

use hay_api as api;
use hay_common::error::{ErrorCode, Failure};
use hay_common::model::EntryKind;
use hay_common::tiers::{Job, JobAction, JobList, Tier};
use http::StatusCode;

use super::admin::volume_id;
use super::table::{AccessLevel, Call, DRY_RUN, Operation, Parameter, handler};
use super::tree;
use crate::limits::FILE_TIER_VOLUMES_MAX;
use crate::message::reply;
use crate::message::reply::{HttpError, Reply};
use crate::message::request::path::TreePath;
use crate::message::request::query::Query;
use crate::operations::read::{ChunkPage, FoundEntry, Lookup, look_up};
use crate::transfer::download::tiers::FileTiers;

pub(super) fn operations() -> Vec<Operation> {
    let path = "The file's path. The prefix `tenant:NAME/` selects another tenant's tree.";
    let to = "`hot`, `warm`, `coded` or `cold`, or the ID or address of the volume server that receives one replica.";
    let job_action = |path, id, run| {
        Operation::post(path, id, AccessLevel::Administrator)
            .handler(run)
            .json_response::<Job>(200)
            .query([DRY_RUN])
            .errors([ErrorCode::NotFound, ErrorCode::PreconditionFailed])
    };
    vec![
        Operation::get("/api/nfs/tiers", "getTierStatus", AccessLevel::Administrator)
            .handler(handler!(call => status(call)))
            .json_response::<api::TierReport>(200)
            .summary(
                "Returns the capacity, use and share of reads of each tier, any problems, and the weights.",
            ),
        Operation::get("/api/nfs/tiers/file", "getFileTier", AccessLevel::Administrator)
            .handler(handler!(call => file(call)))
            .json_response::<api::FileTier>(200)
            .summary("Returns the tiers that a read of a file would touch now. Does not count as a read.")
            .query([Parameter::text("path", path).required()])
            .errors([
                ErrorCode::NotFound,
                ErrorCode::IsDirectory,
                ErrorCode::NotDirectory,
                ErrorCode::ShareWithdrawn,
                ErrorCode::LinkRevoked,
                ErrorCode::LinkDangling,
                ErrorCode::Corrupt,
            ]),
        Operation::get("/api/nfs/tiers/plan", "getTierPlan", AccessLevel::Administrator)
            .handler(handler!(call => jobs(call, true)))
            .json_response::<JobList>(200)
            .summary("Lists the moves that the masters would start now, with their reasons."),
        Operation::post("/api/nfs/volumes/{volume}/move", "moveVolume", AccessLevel::Administrator)
            .handler(handler!(call => move_volume(call)))
            .json_response::<Job>(200)
            .summary("Seals a volume and starts moving it to another tier, or one replica to another server.")
            .query([Parameter::text("to", to).required(), DRY_RUN])
            .errors([ErrorCode::NotFound, ErrorCode::PreconditionFailed]),
        Operation::get("/api/nfs/jobs", "listJobs", AccessLevel::Administrator)
            .handler(handler!(call => jobs(call, false)))
            .json_response::<JobList>(200)
            .summary("Lists the moves in progress. A move is listed until its old replicas are deleted."),
        job_action(
            "/api/nfs/jobs/{job}/pause",
            "pauseJob",
            handler!(call => change_job(call, JobAction::Pause)),
        )
        .summary("Pauses a move and discards its partial copy."),
        job_action(
            "/api/nfs/jobs/{job}/resume",
            "resumeJob",
            handler!(call => change_job(call, JobAction::Resume)),
        )
        .summary("Resumes a paused move."),
        job_action(
            "/api/nfs/jobs/{job}/cancel",
            "cancelJob",
            handler!(call => change_job(call, JobAction::Cancel)),
        )
        .summary("Cancels a move and discards its partial copy."),
    ]
}

async fn status(Call { app, caller, .. }: Call<'_>) -> Result<Reply, HttpError> {
    app.administrator(&caller).await?;
    let report = api::TierReport {
        status: app.deps.master.tier_status().await?,
        tenant_weights: app.reads.weights.configured(),
        default_weight: app.reads.weights.default_weight(),
    };
    Ok(reply::json(StatusCode::OK, &report))
}

async fn jobs(Call { app, caller, .. }: Call<'_>, planned: bool) -> Result<Reply, HttpError> {
    app.administrator(&caller).await?;
    Ok(reply::json(StatusCode::OK, &app.deps.master.list_jobs(planned).await?))
}

async fn move_volume(call: Call<'_>) -> Result<Reply, HttpError> {
    let admin_id = call.app.administrator(&call.caller).await?.principal.id;
    let id = volume_id(call.params.0)?;
    let query = Query::parse(call.query())?;
    let to = query.required("to", "name a tier or a volume server, as in to=warm or to=10.0.0.1:7002")?;
    let dry_run = query.flag("dry_run")?;
    if !dry_run {
        tracing::info!(by = %admin_id, volume = %id, to, "volume move requested");
    }
    Ok(reply::json(StatusCode::OK, &call.app.deps.master.move_volume(id, to, dry_run).await?))
}

async fn change_job(call: Call<'_>, action: JobAction) -> Result<Reply, HttpError> {
    let admin_id = call.app.administrator(&call.caller).await?.principal.id;
    let invalid = |_| Failure::new(ErrorCode::InvalidArgument, "a job's ID is a number; see `hay job list`");
    let job: u64 = call.params.0.parse().map_err(invalid)?;
    let dry_run = Query::parse(call.query())?.flag("dry_run")?;
    if !dry_run {
        tracing::info!(by = %admin_id, job, action = action.name(), "job change requested");
    }
    Ok(reply::json(StatusCode::OK, &call.app.deps.master.change_job(job, action, dry_run).await?))
}

async fn file(call: Call<'_>) -> Result<Reply, HttpError> {
    let app = call.app;
    app.administrator(&call.caller).await?;
    let query = Query::parse(call.query())?;
    let requested_path = query.required("path", "name a file, as in path=/photos/cat.jpg")?;
    let (path, caller) = tree::open(app, call.caller, TreePath::parse_unencoded(requested_path)?).await?;
    let found = look_up(app, Lookup::new(path.into_string(), caller), ChunkPage::at(0)).await?;
    let Some(FoundEntry { entry, chunks, caller, .. }) =
        found.filter(|found| found.entry.kind == EntryKind::File)
    else {
        return Err(HttpError::new(ErrorCode::IsDirectory, "a directory has no tier; name one of its files"));
    };
    let tiers = FileTiers::find(&app.reads, &caller, entry.size, entry.manifest, chunks).await?;
    let [hot, warm, cold] = [Tier::Hot, Tier::Warm, Tier::Cold].map(|tier| tiers.bytes_in(tier));
    let file = api::FileTier {
        path: format!("/{}", requested_path.trim_start_matches('/')),
        tier: tiers.coldest(),
        bytes: api::TierBytes { hot, warm, cold },
        volumes: tiers.volumes().take(FILE_TIER_VOLUMES_MAX).collect(),
    };
    Ok(reply::json(StatusCode::OK, &file))
}
