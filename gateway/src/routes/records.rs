//! Paginated consistency checks between volumes and the filer's metadata, for administrators.

use std::sync::Arc;

use hay_client::filer::Unread;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ContentHash, VolumeId};
use http::StatusCode;
use schemars::JsonSchema;
use serde::Serialize;

use super::admin::{find_volume, volume_id};
use super::table::{Operation, Parameter, Who, run};
use crate::app::App;
use crate::auth::Authenticated;
use crate::reply::{self, Refusal, Reply};
use crate::request::query::Query;

pub(super) fn calls() -> Vec<Operation> {
    let from = Parameter::text("from", "The previous page's `next`.");
    vec![
        Operation::get("/api/nfs/volumes/{volume}/records", "compareVolume", Who::Administrator)
            .to(run!(call => volume(call.app, &call.caller, (call.names.0, call.query()), false)))
            .answers::<ComparedVolumeJson>(200)
            .about("Checks a page of a sealed volume's needles against the filer's metadata.")
            .query([from])
            .fails([ErrorCode::NotFound, ErrorCode::PreconditionFailed]),
        Operation::post("/api/nfs/volumes/{volume}/records", "removeStrays", Who::Administrator)
            .to(run!(call => volume(call.app, &call.caller, (call.names.0, call.query()), true)))
            .answers::<ComparedVolumeJson>(200)
            .about("Checks a page of a sealed volume's needles, and deletes orphans older than two days.")
            .query([from])
            .fails([ErrorCode::NotFound, ErrorCode::PreconditionFailed]),
        Operation::get("/api/nfs/contents", "tryContents", Who::Administrator)
            .to(run!(call => contents(call.app, &call.caller, call.query())))
            .answers::<TriedContentsJson>(200)
            .about("Checks that a page of referenced contents is readable.")
            .query([Parameter::text("after", "The previous page's `next`: a content hash.")]),
    ]
}

/// The result of checking a page of a volume's needles against the filer's metadata.
#[derive(Serialize, JsonSchema)]
struct ComparedVolumeJson {
    volume: VolumeId,
    needles: u64,
    /// Number of orphans: unreferenced needles older than two days.
    strays: u64,
    stray_bytes: u64,
    /// Number of newer unreferenced needles, which may still gain a reference.
    young: u64,
    removed: u64,
    problem: Option<String>,
    next: Option<String>,
}

/// An unreadable copy of a content.
#[derive(Serialize, JsonSchema)]
struct UnreadJson {
    hash: String,
    volume: VolumeId,
    /// Whether every replica reports the copy as missing or corrupt.
    lost: bool,
    problem: String,
}

/// The result of checking a page of contents.
#[derive(Serialize, JsonSchema)]
struct TriedContentsJson {
    copies: u64,
    unread: Vec<UnreadJson>,
    next: Option<String>,
}

/// Checks a sealed volume's needles against the metadata, starting at `from=`. With `remove`, deletes the
/// orphans.
pub(super) async fn volume(
    app: &Arc<App>,
    caller: &Authenticated,
    (id, query): (&str, Option<&str>),
    remove: bool,
) -> Result<Reply, Refusal> {
    let by = app.administrator(caller).await?.principal.id;
    let id = volume_id(id)?;
    let query = Query::parse(query)?;
    find_volume(app, id).await?;
    if remove {
        tracing::info!(%by, volume = %id, "an administrator has needles deleted that no record names");
    }
    let checked = app.deps.filer.check_volume(id, query.text("from"), remove).await?;
    let compared = ComparedVolumeJson {
        volume: id,
        needles: checked.needles,
        strays: checked.strays,
        stray_bytes: checked.stray_bytes,
        young: checked.young,
        removed: checked.removed,
        problem: Some(checked.problem).filter(|problem| !problem.is_empty()),
        next: checked.next,
    };
    Ok(reply::json(StatusCode::OK, &compared))
}

/// Checks that the contents following `after=` are readable.
pub(super) async fn contents(
    app: &Arc<App>,
    caller: &Authenticated,
    query: Option<&str>,
) -> Result<Reply, Refusal> {
    app.administrator(caller).await?;
    let query = Query::parse(query)?;
    let hash = |text: &str| text.parse::<ContentHash>();
    let after = query.text("after").map(hash).transpose();
    let after = after.map_err(|error| Failure::new(ErrorCode::InvalidArgument, error.to_string()))?;
    let checked = app.deps.filer.check_contents(after).await?;
    let unread = |copy: Unread| UnreadJson {
        hash: copy.hash.to_string(),
        volume: copy.volume,
        lost: copy.lost,
        problem: copy.problem,
    };
    let tried = TriedContentsJson {
        copies: checked.copies,
        unread: checked.unread.into_iter().map(unread).collect(),
        next: checked.next.map(|hash| hash.to_string()),
    };
    Ok(reply::json(StatusCode::OK, &tried))
}
