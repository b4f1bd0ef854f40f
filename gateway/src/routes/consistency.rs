//! Consistency checks of the volumes and the metadata, for administrators.

use std::sync::Arc;

use hay_api as api;
use hay_cluster_client::filer::OrphanRemoval;
use hay_cluster_client::filer::UnreadableCopy;
use hay_common::cluster::MemberScrub;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::ContentHash;
use http::StatusCode;

use super::admin::{Group, find_volume, volume_id};
use super::table::{AccessLevel, Operation, Parameter, handler};
use crate::app::App;
use crate::identity::auth::Authenticated;
use crate::message::reply;
use crate::message::reply::{HttpError, Reply};
use crate::message::request::query::Query;

const MASTERS_SCRUB: &str = "/api/nfs/masters/scrub";
const FILERS_SCRUB: &str = "/api/nfs/filers/scrub";

pub(super) fn operations() -> Vec<Operation> {
    let from = Parameter::text("from", "The previous page's `next`.");
    let older = Parameter::flag("older", "Also deletes orphans that are older than the metadata.");
    vec![
        Operation::get("/api/nfs/volumes/{volume}/records", "compareVolume", AccessLevel::Administrator)
            .handler(handler!(call => volume(call.app, &call.caller, call.params.0, call.query(), false)))
            .json_response::<api::VolumeCheck>(200)
            .summary("Checks a page of a sealed volume's needles against the filer's metadata.")
            .query([from])
            .errors([ErrorCode::NotFound, ErrorCode::PreconditionFailed]),
        Operation::post("/api/nfs/volumes/{volume}/records", "removeStrays", AccessLevel::Administrator)
            .handler(handler!(call => volume(call.app, &call.caller, call.params.0, call.query(), true)))
            .json_response::<api::VolumeCheck>(200)
            .summary("Checks a page of a sealed volume's needles, and deletes orphans older than two days.")
            .query([from, older])
            .errors([ErrorCode::NotFound, ErrorCode::PreconditionFailed]),
        Operation::get("/api/nfs/contents", "tryContents", AccessLevel::Administrator)
            .handler(handler!(call => contents(call.app, &call.caller, call.query())))
            .json_response::<api::ContentsCheck>(200)
            .summary("Checks that a page of referenced contents is readable.")
            .query([Parameter::text("after", "The previous page's `next`: a content hash.")]),
        scrub_operation(Operation::post(MASTERS_SCRUB, "scrubMasters", AccessLevel::Administrator))
            .handler(handler!(call => scrub(call.app, &call.caller, Group::Masters, true)))
            .summary("Starts verifying the metadata of every master."),
        scrub_operation(Operation::get(MASTERS_SCRUB, "getMastersScrub", AccessLevel::Administrator))
            .handler(handler!(call => scrub(call.app, &call.caller, Group::Masters, false)))
            .summary("Returns the progress or result of the masters' metadata scrub."),
        scrub_operation(Operation::post(FILERS_SCRUB, "scrubFilers", AccessLevel::Administrator))
            .handler(handler!(call => scrub(call.app, &call.caller, Group::Filers, true)))
            .summary("Starts verifying the metadata of every filer."),
        scrub_operation(Operation::get(FILERS_SCRUB, "getFilersScrub", AccessLevel::Administrator))
            .handler(handler!(call => scrub(call.app, &call.caller, Group::Filers, false)))
            .summary("Returns the progress or result of the filers' metadata scrub."),
        scrub_operation(Operation::post(
            "/api/nfs/filers/compact",
            "compactFilers",
            AccessLevel::Administrator,
        ))
        .handler(handler!(call => compact_filers(call.app, &call.caller)))
        .summary("Starts removing deleted data from the files of every filer, followed by a metadata scrub."),
    ]
}

fn scrub_operation(operation: Operation) -> Operation {
    operation.json_response::<api::MetadataScrub>(200).errors([ErrorCode::PreconditionFailed])
}

/// Returns the latest metadata scrub of each member of `group`. With `start`, begins a new one first.
async fn scrub(
    app: &Arc<App>,
    caller: &Authenticated,
    group: Group,
    start: bool,
) -> Result<Reply, HttpError> {
    app.administrator(caller).await?;
    let members = match group {
        Group::Masters => app.deps.master.scrub_masters(start).await?,
        Group::Filers => app.deps.filer.scrub_filers(start).await?,
    };
    Ok(scrub_reply(members))
}

async fn compact_filers(app: &Arc<App>, caller: &Authenticated) -> Result<Reply, HttpError> {
    let admin_id = app.administrator(caller).await?.principal.id;
    tracing::info!(by = %admin_id, "metadata compaction requested");
    Ok(scrub_reply(app.deps.filer.compact_filers().await?))
}

fn scrub_reply(members: Vec<MemberScrub>) -> Reply {
    reply::json(StatusCode::OK, &api::MetadataScrub { members })
}

/// Checks a sealed volume's needles against the metadata, starting at `from=`. With `remove`, deletes the
/// orphans.
pub(super) async fn volume(
    app: &Arc<App>,
    caller: &Authenticated,
    id: &str,
    query: Option<&str>,
    remove: bool,
) -> Result<Reply, HttpError> {
    let admin_id = app.administrator(caller).await?.principal.id;
    let id = volume_id(id)?;
    let query = Query::parse(query)?;
    find_volume(app, id).await?;
    if remove {
        tracing::info!(by = %admin_id, volume = %id, "orphan needle removal requested");
    }
    let removal = match remove {
        false => OrphanRemoval::None,
        true if query.flag("older")? => OrphanRemoval::All,
        true => OrphanRemoval::SinceMetadata,
    };
    let checked = app.deps.filer.check_volume(id, query.text("from"), removal).await?;
    let result = api::VolumeCheck {
        volume: id,
        needles: checked.needles,
        orphans: checked.orphans,
        orphan_bytes: checked.orphan_bytes,
        recent: checked.too_recent,
        removed: checked.removed,
        problem: Some(checked.problem).filter(|problem| !problem.is_empty()),
        next: checked.next,
    };
    Ok(reply::json(StatusCode::OK, &result))
}

/// Checks that the contents following `after=` are readable.
pub(super) async fn contents(
    app: &Arc<App>,
    caller: &Authenticated,
    query: Option<&str>,
) -> Result<Reply, HttpError> {
    app.administrator(caller).await?;
    let query = Query::parse(query)?;
    let hash = |text: &str| text.parse::<ContentHash>();
    let after = query.text("after").map(hash).transpose();
    let after = after.map_err(|error| Failure::new(ErrorCode::InvalidArgument, error.to_string()))?;
    let checked = app.deps.filer.check_contents(after).await?;
    let to_json = |copy: UnreadableCopy| api::UnreadableCopy {
        hash: copy.hash.to_string(),
        volume: copy.volume,
        lost: copy.lost,
        problem: copy.problem,
    };
    let result = api::ContentsCheck {
        copies: checked.copies,
        unreadable: checked.unreadable.into_iter().map(to_json).collect(),
        next: checked.next.map(|hash| hash.to_string()),
    };
    Ok(reply::json(StatusCode::OK, &result))
}
