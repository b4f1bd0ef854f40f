//! Routes for the trash, snapshots and versions. Their files are read by address, through the ordinary routes.

use std::collections::BTreeMap;

use hay_api as api;
use hay_cluster_client::filer::undo::{
    DeletedQuery, DirectorySnapshot, DirectorySnapshotsQuery, Existing, FileVersion, FormerGrantsQuery,
    Restore, SavedItem, SavedKind, SavedList, SavedPage, SavedQuery, Source, Totals, Undo, UndoOp,
    VersionsQuery,
};
use hay_cluster_client::filer::{Intent, NamedActor};
use hay_common::error::{ErrorCode, Failure};

use super::call::Call;
use super::changes::actor_json;
use super::permissions::grant_json;
use super::policy_path::open_for_policy;
use super::table::{Operation, serve};
use super::tree;
use crate::identity::auth::token;
use crate::message::reply::HttpError;
use crate::message::request::path::{TreePath, public_path};
use crate::message::request::query::Query;
use crate::operations::fingerprint::Fingerprint;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve!(LIST_TRASH, list_trash(call)),
        serve!(LIST_FORMER_GRANTS, former_grants(call)),
        serve!(SET_TRASH, set_trash(call, body)),
        serve!(EMPTY_TRASH, empty_trash(call)),
        serve!(REMOVE_TRASH_ITEM, remove_item(call)),
        serve!(LIST_SNAPSHOTS, list_snapshots(call)),
        serve!(LIST_DIRECTORY_SNAPSHOTS, list_directory_snapshots(call)),
        serve!(CREATE_SNAPSHOT, create_snapshot(call, body)),
        serve!(DELETE_SNAPSHOT, delete_snapshot(call)),
        serve!(LIST_VERSIONS, list_versions(call, path)),
        serve!(LIST_DELETED_FILES, list_deleted(call, path)),
        serve!(RESTORE, restore(call, body)),
    ]
}

fn parse_cursor(parameter: api::Parameter, text: &str) -> Result<u64, Failure> {
    text.parse().map_err(|_| {
        let message =
            format!("parameter {:?} is invalid; use the previous response's `next`", parameter.name);
        Failure::new(ErrorCode::InvalidArgument, message)
    })
}

/// The parameters `after` and `limit`.
fn page_range(query: &Query) -> Result<(Option<u64>, u32), Failure> {
    let after = query.non_empty(api::AFTER).map(|text| parse_cursor(api::AFTER, text));
    let limit = query.number(api::LIMIT);
    Ok((after.transpose()?, u32::try_from(limit).unwrap_or(u32::MAX)))
}

fn totals_json(totals: Totals) -> api::EntryTotals {
    api::EntryTotals { files: totals.files, directories: totals.directories, bytes: totals.bytes }
}

/// Returns a page, the prefix that its paths get in the response, and the actors by item.
async fn saved(
    call: Call<'_>,
    list: SavedList,
) -> Result<(SavedPage, String, BTreeMap<u64, NamedActor>), Failure> {
    let (after, limit) = page_range(call.query)?;
    let (path, caller) = tree::open(call.app, call.caller, call.selected_path()?).await?;
    let query = SavedQuery { list, prefix: path.as_str().to_owned(), after, limit };
    let (mut page, actors) = call.app.deps.filer.call(token(&caller), query).await?;
    let actors = page.items.iter().zip(actors).filter_map(|(item, actor)| Some((item.id, actor?))).collect();
    // The filer compares bytes, so `data` also selects `database`.
    let is_sibling = |rest: &str| !path.is_directory() && !rest.is_empty() && !rest.starts_with('/');
    page.items.retain(|item| !item.path.strip_prefix(path.as_str()).is_some_and(is_sibling));
    Ok((page, path.tree_prefix(), actors))
}

async fn former_grants(call: Call<'_>) -> Result<api::FormerGrantPage, HttpError> {
    let Call { app, caller, .. } = call;
    app.whoami(&caller).await?;
    let (original, Some(Source::Trash(item))) = call.selected_path()?.split_source() else {
        let message = "parameter \"path\" is not in the trash; use a listed `address`";
        return Err(HttpError::new(ErrorCode::InvalidArgument, message));
    };
    let from = call.query.text(api::AFTER).to_owned();
    let (original, caller) = tree::open(app, caller, original).await?;
    let query = FormerGrantsQuery { item, path: original.as_str().to_owned(), from };
    let mut found = app.deps.filer.call(token(&caller), query).await?;
    found.grants.retain(|grant| grant.expires_ms.is_none_or(|end_ms| end_ms > app.deps.clock.wall_ms()));
    let mut page = api::FormerGrantPage::default();
    page.permissions = found.grants.iter().map(|grant| grant_json(grant, &original.tree_prefix())).collect();
    page.incomplete = found.is_incomplete;
    page.next = found.next;
    Ok(page)
}

async fn list_trash(call: Call<'_>) -> Result<api::TrashPage, HttpError> {
    let (page, tree_prefix, mut actors) = saved(call, SavedList::Trash).await?;
    let to_json = |item: SavedItem| api::TrashItem {
        id: item.id,
        path: public_path(&tree_prefix, &item.path),
        address: public_path(&tree_prefix, &Source::Trash(item.id).address(&item.path)),
        overwritten: item.kind == SavedKind::Overwritten,
        trashed: api::Timestamp::from_unix_ms(item.created_ms),
        expires: api::Timestamp::from_unix_ms(item.expires_ms.unwrap_or_default()),
        totals: totals_json(item.totals),
        actor: actors.remove(&item.id).map(actor_json),
        may_restore: item.may_restore,
    };
    Ok(api::TrashPage {
        items: page.items.into_iter().map(to_json).collect(),
        next: page.next.map(|next| next.to_string()),
        period_s: page.trash_keep_ms.unwrap_or_default() / 1000,
    })
}

async fn list_snapshots(call: Call<'_>) -> Result<api::SnapshotPage, HttpError> {
    let (page, tree_prefix, _) = saved(call, SavedList::Snapshots).await?;
    let to_json = |item: SavedItem| {
        let SavedKind::Snapshot(name) = item.kind else { return None };
        Some(api::Snapshot {
            path: public_path(&tree_prefix, &item.path),
            address: public_path(&tree_prefix, &Source::Snapshot(name.clone()).address(&item.path)),
            name,
            created: api::Timestamp::from_unix_ms(item.created_ms),
            complete: item.is_complete,
            totals: totals_json(item.totals),
        })
    };
    let snapshots = page.items.into_iter().filter_map(to_json).collect();
    Ok(api::SnapshotPage { snapshots, next: page.next.map(|next| next.to_string()) })
}

async fn list_directory_snapshots(call: Call<'_>) -> Result<api::DirectorySnapshotPage, HttpError> {
    let (after, limit) = page_range(call.query)?;
    let (path, caller) = tree::open(call.app, call.caller, call.selected_path()?).await?;
    let tree_prefix = path.tree_prefix();
    let query = DirectorySnapshotsQuery { directory: path.into_directory().into_string(), after, limit };
    let page = call.app.deps.filer.call(token(&caller), query).await?;
    let to_json = |snapshot: DirectorySnapshot| {
        let source = Source::Snapshot(snapshot.name.clone());
        api::DirectorySnapshot {
            name: snapshot.name,
            created: api::Timestamp::from_unix_ms(snapshot.created_ms),
            complete: snapshot.is_complete,
            address: public_path(&tree_prefix, &source.address(&snapshot.path)),
            root_address: public_path(&tree_prefix, &source.address(&snapshot.root)),
            present_path: snapshot.present_path.map(|path| public_path(&tree_prefix, &path)),
            totals: snapshot.totals.map(totals_json),
        }
    };
    let snapshots = page.snapshots.into_iter().map(to_json).collect();
    Ok(api::DirectorySnapshotPage { snapshots, next: page.next.map(|next| next.to_string()) })
}

async fn list_versions(call: Call<'_>, path: TreePath) -> Result<api::FileVersionPage, HttpError> {
    let (after, limit) = page_range(call.query)?;
    let (path, caller) = tree::open(call.app, call.caller, path).await?;
    let query = VersionsQuery { path: path.as_str().to_owned(), after, limit };
    let page = call.app.deps.filer.call(token(&caller), query).await?;
    let address = |id| public_path(&path.tree_prefix(), &Source::Version(id).address(path.as_str()));
    let to_json = |version: FileVersion| api::FileVersion {
        id: version.id.to_string(),
        address: (!version.is_delete_marker).then(|| address(version.id)),
        latest: version.is_latest,
        replaced_next: version.is_replaced_next,
        size: version.entry.size,
        modified: api::Timestamp::from_unix_ms(version.entry.modified_ms),
    };
    let (versions, next) =
        (page.versions.into_iter().map(to_json).collect(), page.next.map(|n| n.to_string()));
    Ok(api::FileVersionPage { versions, next })
}

async fn list_deleted(call: Call<'_>, path: TreePath) -> Result<api::DeletedFilePage, HttpError> {
    let limit = u32::try_from(call.query.number(api::LIMIT)).unwrap_or(u32::MAX);
    let after = call.query.optional(api::AFTER).map(str::to_owned);
    let (path, caller) = tree::open(call.app, call.caller, path).await?;
    let (tree_prefix, directory) = (path.tree_prefix(), path.into_directory().into_string());
    let query = DeletedQuery { directory, after, limit };
    let page = call.app.deps.filer.call(token(&caller), query).await?;
    let files = page.files.iter().map(|(path, deleted_ms)| api::DeletedFile {
        path: public_path(&tree_prefix, path),
        deleted: api::Timestamp::from_unix_ms(*deleted_ms),
    });
    Ok(api::DeletedFilePage { files: files.collect(), next: page.next })
}

async fn set_trash(call: Call<'_>, body: api::SetTrashRequest) -> Result<(), HttpError> {
    let Call { app, caller, .. } = call;
    let api::SetTrashRequest { period_s } = body;
    let (path, caller) = open_for_policy(app, caller, call.selected_path()?).await?;
    if !path.is_root() {
        let message =
            "a directory has no trash period of its own; use the path /, /tenant:NAME/ or /shared/NAME/";
        return Err(HttpError::new(ErrorCode::InvalidArgument, message));
    }
    let keep_ms = period_s.filter(|seconds| *seconds > 0).map(|seconds| seconds.saturating_mul(1000));
    run(Call { caller, ..call }, UndoOp::SetTrash { keep_ms }).await?;
    Ok(())
}

async fn empty_trash(call: Call<'_>) -> Result<api::UndoResult, HttpError> {
    remove(call, |path| UndoOp::EmptyTrash { item: None, prefix: path.into_directory().into_string() }).await
}

async fn remove_item(call: Call<'_>) -> Result<api::UndoResult, HttpError> {
    let message = "the ID of a trash item is a number; `hay trash list` shows it";
    let id = call.name.parse().map_err(|_| Failure::new(ErrorCode::InvalidArgument, message))?;
    remove(call, |_| UndoOp::EmptyTrash { item: Some(id), prefix: String::new() }).await
}

async fn delete_snapshot(call: Call<'_>) -> Result<api::UndoResult, HttpError> {
    let name = call.name.to_owned();
    remove(call, |_| UndoOp::DeleteSnapshot { name }).await
}

/// Runs a removal in the tree that the parameter `path` selects.
async fn remove(call: Call<'_>, op: impl FnOnce(TreePath) -> UndoOp) -> Result<api::UndoResult, HttpError> {
    let (path, caller) = open_for_policy(call.app, call.caller, call.selected_path()?).await?;
    run(Call { caller, ..call }, op(path)).await
}

async fn create_snapshot(
    call: Call<'_>,
    body: api::CreateSnapshotRequest,
) -> Result<api::UndoResult, HttpError> {
    let Call { app, caller, .. } = call;
    let api::CreateSnapshotRequest { name, path } = body;
    let (path, caller) =
        tree::open_for(app, caller, TreePath::parse_unencoded(&path)?, Intent::Administer).await?;
    let path = path.into_directory().into_string();
    run(Call { caller, ..call }, UndoOp::CreateSnapshot { name, path }).await
}

async fn restore(call: Call<'_>, body: api::RestoreRequest) -> Result<api::UndoResult, HttpError> {
    let Call { app, caller, .. } = call;
    let api::RestoreRequest { from, to, existing } = body;
    let (original, Some(source)) = TreePath::parse_unencoded(&from)?.split_source() else {
        let message =
            format!("{from:?} is not in the trash, a snapshot or a version; use a listed `address`");
        return Err(HttpError::new(ErrorCode::InvalidArgument, message));
    };
    let to = to.map_or_else(|| Ok(original.clone()), |to| TreePath::parse_unencoded(&to))?;
    let (to, writer) = tree::open_for(app, caller, to, Intent::Write).await?;
    let (original, reader) = tree::open(app, caller, original).await?;
    if reader.tree() != writer.tree() {
        let message =
            "cannot restore into another tenant or shared namespace; copy the address with `hay cp`";
        return Err(HttpError::new(ErrorCode::InvalidArgument, message));
    }
    let existing = match existing {
        api::OnExisting::Refuse => Existing::Refuse,
        api::OnExisting::Keep => Existing::Keep,
        api::OnExisting::Replace => Existing::Replace,
    };
    let restore =
        Restore { source, path: Some(original.into_string()), to: Some(to.into_string()), existing };
    run(Call { caller: writer, ..call }, UndoOp::Restore(restore)).await
}

/// Runs the step that the request selects, or else all steps.
async fn run(call: Call<'_>, op: UndoOp) -> Result<api::UndoResult, HttpError> {
    let Call { app, caller, .. } = call;
    let step = call.query.optional(api::STEP);
    let request = serde_json::to_string(&(&op, step)).unwrap_or_default();
    let fingerprint = Fingerprint::new("undo").in_tree(caller.tree()).with(request.as_bytes());
    let idempotency = call.idempotency(fingerprint.finish());
    let (filer, seed) = (&app.deps.filer, app.deps.random.u128());
    let progress = match step {
        None => filer.undo(token(&caller), op, seed, idempotency).await?,
        Some(step) => {
            let resume = (step != "first").then(|| parse_cursor(api::STEP, step)).transpose()?;
            filer.undo_step(token(&caller), Undo { op, resume, seed, idempotency }).await?
        }
    };
    let (totals, next) = (totals_json(progress.totals), progress.resume.map(|next| next.to_string()));
    Ok(api::UndoResult { totals, skipped: progress.skipped, next })
}
