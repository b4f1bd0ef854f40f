//! Administrative routes that report on the storage tiers and control the moves between them. Each action is
//! logged with its caller.

use hay_api as api;
use hay_cluster_client::filer::requests::StoredWeights;
use hay_common::error::{ErrorCode, Failure};
use hay_common::model::EntryKind;
use hay_common::tiers::{Job, JobAction, JobList, Tier};

use super::admin::volume_id;
use super::call::Call;
use super::table::{Operation, serve};
use super::tree;
use crate::identity::auth::token;
use crate::limits::{FILE_TIER_VOLUMES_MAX, PROMOTION_PAGE_BYTES, TIER_PAGE_BYTES};
use crate::message::reply::HttpError;
use crate::message::request::path::TreePath;
use crate::operations::directory_chunks::{Cursor, DirectoryChunks, directory_chunks};
use crate::operations::promotion;
use crate::operations::read::{ChunkPage, FoundEntry, Lookup, look_up};
use crate::transfer::download::tiers::FileTiers;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve!(GET_TIER_STATUS, status(call)),
        serve!(GET_FILE_TIER, file(call)),
        serve!(GET_DIRECTORY_TIERS, directory(call)),
        serve!(PROMOTE_DIRECTORY, promote(call)),
        serve!(GET_TIER_PLAN, jobs(call, true)),
        serve!(MOVE_VOLUME, move_volume(call)),
        serve!(LIST_JOBS, jobs(call, false)),
        serve!(PAUSE_JOB, change_job(call, JobAction::Pause)),
        serve!(RESUME_JOB, change_job(call, JobAction::Resume)),
        serve!(CANCEL_JOB, change_job(call, JobAction::Cancel)),
    ]
}

async fn status(Call { app, caller, .. }: Call<'_>) -> Result<api::TierReport, HttpError> {
    app.administrator(&caller).await?;
    let stored = app.deps.filer.call(token(&caller), StoredWeights {}).await?;
    Ok(api::TierReport {
        status: app.deps.master.tier_status().await?,
        tenant_weights: app.reads.weights.in_force(stored),
        default_weight: app.reads.weights.default_weight(),
    })
}

async fn jobs(Call { app, caller, .. }: Call<'_>, planned: bool) -> Result<JobList, HttpError> {
    app.administrator(&caller).await?;
    Ok(app.deps.master.list_jobs(planned).await?)
}

async fn move_volume(call: Call<'_>) -> Result<Job, HttpError> {
    let admin_id = call.app.administrator(&call.caller).await?.principal.id;
    let id = volume_id(call.name)?;
    let to = call.query.text(api::DESTINATION);
    let dry_run = call.query.flag(api::DRY_RUN);
    if !dry_run {
        tracing::info!(by = %admin_id, volume = %id, to, "volume move requested");
    }
    Ok(call.app.deps.master.move_volume(id, to, dry_run).await?)
}

async fn change_job(call: Call<'_>, action: JobAction) -> Result<Job, HttpError> {
    let admin_id = call.app.administrator(&call.caller).await?.principal.id;
    let invalid = |_| Failure::new(ErrorCode::InvalidArgument, "a job's ID is a number; see `hay job list`");
    let job: u64 = call.name.parse().map_err(invalid)?;
    let dry_run = call.query.flag(api::DRY_RUN);
    if !dry_run {
        tracing::info!(by = %admin_id, job, action = action.name(), "job change requested");
    }
    Ok(call.app.deps.master.change_job(job, action, dry_run).await?)
}

async fn file(call: Call<'_>) -> Result<api::FileTier, HttpError> {
    let app = call.app;
    app.administrator(&call.caller).await?;
    let requested_path = call.query.text(api::PATH);
    let (path, caller) = tree::open(app, call.caller, TreePath::parse_unencoded(requested_path)?).await?;
    let found = look_up(app, Lookup::new(path.into_string(), caller), ChunkPage::at(0)).await?;
    let Some(FoundEntry { entry, chunks, caller, .. }) =
        found.filter(|found| found.entry.kind == EntryKind::File)
    else {
        return Err(HttpError::new(
            ErrorCode::IsDirectory,
            "the path is a directory; use /api/nfs/tiers/directory",
        ));
    };
    let tiers = FileTiers::find(&app.reads, &caller, entry.size, entry.manifest, chunks).await?;
    Ok(api::FileTier {
        path: format!("/{}", requested_path.trim_start_matches('/')),
        tier: tiers.coldest(),
        bytes: tier_bytes(&tiers),
        volumes: tiers.volumes().take(FILE_TIER_VOLUMES_MAX).collect(),
    })
}

fn tier_bytes(tiers: &FileTiers) -> api::TierBytes {
    let [hot, warm, cold] = Tier::ALL.map(|tier| tiers.bytes_in(tier));
    api::TierBytes { hot, warm, cold }
}

/// The page of the directory that the parameters `path` and `after` select.
async fn selected_page(call: Call<'_>, page_bytes: u64) -> Result<DirectoryChunks, Failure> {
    let cursor = Cursor::parse(call.query.text(api::AFTER))?;
    let (path, caller) = tree::open(call.app, call.caller, call.selected_path()?).await?;
    directory_chunks(call.app, caller, path.into_string(), cursor, page_bytes).await
}

async fn directory(call: Call<'_>) -> Result<api::DirectoryTiers, HttpError> {
    call.app.administrator(&call.caller).await?;
    let page = Box::pin(selected_page(call, TIER_PAGE_BYTES)).await?;
    let tiers = FileTiers::of_chunks(&call.app.reads, &page.chunks).await?;
    Ok(api::DirectoryTiers {
        files: page.files,
        bytes: tier_bytes(&tiers),
        unreadable_bytes: page.unreadable_bytes,
        volumes: tiers.volumes().take(FILE_TIER_VOLUMES_MAX).collect(),
        next: page.next.map(|cursor| cursor.to_string()),
    })
}

async fn promote(call: Call<'_>) -> Result<api::DirectoryPromotion, HttpError> {
    let admin_id = call.app.administrator(&call.caller).await?.principal.id;
    let duration = call.query.duration(api::PROMOTION_SECONDS);
    let page = Box::pin(selected_page(call, PROMOTION_PAGE_BYTES)).await?;
    let path = call.query.text(api::PATH);
    tracing::info!(by = %admin_id, path, files = page.files, seconds = duration.as_secs(), "promotion requested");
    Ok(promotion::promote(call.app, page, duration).await?)
}
