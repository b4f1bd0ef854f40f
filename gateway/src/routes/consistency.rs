//! Consistency checks of the volumes and the metadata, for administrators.

use hay_api as api;
use hay_cluster_client::filer::OrphanRemoval;
use hay_cluster_client::filer::UnreadableCopy;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::ContentHash;

use super::admin::{Group, find_volume, volume_id};
use super::call::Call;
use super::table::{Operation, serve};
use crate::message::reply::HttpError;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve!(COMPARE_VOLUME, volume(call, false)),
        serve!(REMOVE_STRAYS, volume(call, true)),
        serve!(TRY_CONTENTS, contents(call)),
        serve!(SCRUB_MASTERS, scrub(call, Group::Masters, true)),
        serve!(GET_MASTERS_SCRUB, scrub(call, Group::Masters, false)),
        serve!(SCRUB_FILERS, scrub(call, Group::Filers, true)),
        serve!(GET_FILERS_SCRUB, scrub(call, Group::Filers, false)),
        serve!(COMPACT_FILERS, compact_filers(call)),
    ]
}

/// Returns the latest metadata scrub of each member of `group`. With `start`, begins a new one first.
async fn scrub(call: Call<'_>, group: Group, start: bool) -> Result<api::MetadataScrub, HttpError> {
    let Call { app, caller, .. } = call;
    app.administrator(&caller).await?;
    let members = match group {
        Group::Masters => app.deps.master.scrub_masters(start).await?,
        Group::Filers => app.deps.filer.scrub_filers(start).await?,
    };
    Ok(api::MetadataScrub { members })
}

async fn compact_filers(Call { app, caller, .. }: Call<'_>) -> Result<api::MetadataScrub, HttpError> {
    let admin_id = app.administrator(&caller).await?.principal.id;
    tracing::info!(by = %admin_id, "metadata compaction requested");
    Ok(api::MetadataScrub { members: app.deps.filer.compact_filers().await? })
}

/// Checks a sealed volume's needles against the metadata, starting at `from=`. With `remove`, deletes the
/// orphans.
async fn volume(call: Call<'_>, remove: bool) -> Result<api::VolumeCheck, HttpError> {
    let Call { app, caller, .. } = call;
    let admin_id = app.administrator(&caller).await?.principal.id;
    let id = volume_id(call.name)?;
    find_volume(app, id).await?;
    if remove {
        tracing::info!(by = %admin_id, volume = %id, "orphan needle removal requested");
    }
    let removal = match remove {
        false => OrphanRemoval::None,
        true if call.query.flag(api::OLDER) => OrphanRemoval::All,
        true => OrphanRemoval::SinceMetadata,
    };
    let checked = app.deps.filer.check_volume(id, call.query.optional(api::FROM), removal).await?;
    Ok(api::VolumeCheck {
        volume: id,
        needles: checked.needles,
        orphans: checked.orphans,
        orphan_bytes: checked.orphan_bytes,
        recent: checked.too_recent,
        removed: checked.removed,
        problem: Some(checked.problem).filter(|problem| !problem.is_empty()),
        next: checked.next,
    })
}

/// Checks that the contents following `after=` are readable.
async fn contents(call: Call<'_>) -> Result<api::ContentsCheck, HttpError> {
    call.app.administrator(&call.caller).await?;
    let hash = |text: &str| text.parse::<ContentHash>();
    let after = call.query.optional(api::AFTER).map(hash).transpose();
    let after = after.map_err(|error| Failure::new(ErrorCode::InvalidArgument, error.to_string()))?;
    let checked = call.app.deps.filer.check_contents(after).await?;
    let to_json = |copy: UnreadableCopy| api::UnreadableCopy {
        hash: copy.hash.to_string(),
        volume: copy.volume,
        lost: copy.lost,
        problem: copy.problem,
    };
    Ok(api::ContentsCheck {
        copies: checked.copies,
        unreadable: checked.unreadable.into_iter().map(to_json).collect(),
        next: checked.next.map(|hash| hash.to_string()),
    })
}
