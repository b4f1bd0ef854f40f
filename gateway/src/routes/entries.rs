//! Describes one file or directory as JSON, and changes its user metadata.

use hay_api as api;
use hay_cluster_client::filer::requests::TreeQuota;
use hay_cluster_client::filer::{HintUse, Intent, UpdateMetadata};
use hay_common::error::{ErrorCode, Failure};
use hay_common::model::EntryKind;

use super::call::Call;
use super::chunks::file_chunk_json;
use super::table::{Operation, serve};
use super::tree;
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::message::reply::HttpError;
use crate::message::reply::entry::{entry_json, is_revocable};
use crate::message::request::attributes::metadata_pairs;
use crate::message::request::conditions::{Conditions, unsatisfiable_if_match};
use crate::message::request::path::{TreePath, public_path};
use crate::meters::RouteLabel;
use crate::operations::entries::update_metadata;
use crate::operations::read::{ChunkPage, FoundEntry, Lookup, look_up, refuse_ciphertext};

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve!(GET_ENTRY, get(call, path)).label(RouteLabel::Head),
        serve!(UPDATE_METADATA, |call, _, body| update(call, call.path()?, body)).label(RouteLabel::Put),
    ]
}

async fn get(call: Call<'_>, path: TreePath) -> Result<api::EntryDetails, HttpError> {
    let Call { app, caller, .. } = call;
    let with_chunks = call.query.flag(api::WITH_CHUNKS);
    let with_quota = call.query.flag(api::WITH_QUOTA);
    let requested = public_path(&path.tree_prefix(), path.as_str());
    let anchor = call.query.optional(api::ANCHOR).map(|id| (id, path.parent()));
    let lookup = tree::lookup(app, caller, path).await?;
    let root_caller = lookup.caller;
    let found = if with_chunks { open(app, lookup).await.map(Some) } else { find(app, lookup).await };
    if let Some((id, directory)) = anchor {
        Box::pin(check_anchor(app, caller, directory, id)).await?;
    }
    let found = found?;
    let tree_caller = found.as_ref().map_or(root_caller, |found| found.caller);
    let mut details = describe(found, requested, with_chunks);
    if with_quota {
        details.quota_bytes = Box::pin(quota_bytes(app, &tree_caller)).await?;
    }
    Ok(details)
}

/// Fails if `directory` no longer has the ID `anchor`. The check follows the read that it guards, and the client
/// has learnt the ID before that read, so the read was made in this directory.
pub(super) async fn check_anchor(
    app: &App,
    caller: Authenticated,
    directory: TreePath,
    anchor: &str,
) -> Result<(), Failure> {
    let requested = public_path(&directory.tree_prefix(), directory.as_str());
    let id = match find(app, tree::lookup(app, caller, directory).await?).await {
        Ok(found) => describe(found, requested.clone(), false).entry.id,
        Err(failure) if matches!(failure.code, ErrorCode::NotFound | ErrorCode::NotDirectory) => None,
        // A policy may allow the entries of a directory and deny the directory itself.
        Err(failure) if failure.code == ErrorCode::Forbidden => return Ok(()),
        Err(failure) => return Err(failure),
    };
    if id.as_deref() == Some(anchor) {
        return Ok(());
    }
    let message = format!("the directory {requested:?} was renamed or removed; look it up again");
    Err(Failure::new(ErrorCode::PreconditionFailed, message))
}

async fn quota_bytes(app: &App, caller: &Authenticated) -> Result<Option<u64>, Failure> {
    app.deps.filer.call(token(caller), TreeQuota {}).await
}

/// Looks up a file with its first chunks, which the filer audits as a read.
async fn open(app: &App, lookup: Lookup) -> Result<FoundEntry, Failure> {
    // A hint saves the lookup of a location, which is not used here.
    let found = look_up(app, lookup, ChunkPage::at(0).hints(HintUse::Accept)).await?;
    let Some(file) = found.filter(|found| found.entry.kind == EntryKind::File) else {
        return Err(Failure::new(ErrorCode::IsDirectory, "the path is a directory; only files have chunks"));
    };
    refuse_ciphertext(&file.entry)?;
    Ok(file)
}

/// Looks up a name, or returns `None` for a root. If S3 has given the name to a file and a directory, the
/// directory wins, because everything below it would otherwise be out of reach.
async fn find(app: &App, lookup: Lookup) -> Result<Option<FoundEntry>, Failure> {
    let page = ChunkPage::at(0).limit(0);
    let found = look_up(app, lookup.clone(), page).await?;
    if lookup.path.is_empty() || lookup.path.ends_with('/') {
        return Ok(found);
    }
    let path = format!("{}/", lookup.path);
    match look_up(app, Lookup { path, ..lookup }, page).await {
        Err(failure) if found.is_some() && failure.code.http_status() < 500 => Ok(found),
        directory => directory,
    }
}

/// Builds the response. The entry has the requested path, even if a link was followed.
fn describe(found: Option<FoundEntry>, mut path: String, with_chunks: bool) -> api::EntryDetails {
    let Some(FoundEntry { mut entry, chunks, .. }) = found else {
        return api::EntryDetails { entry: root_json(path), chunks: None, quota_bytes: None };
    };
    if entry.kind == EntryKind::Directory && !path.ends_with('/') {
        path.push('/');
    }
    entry.path = path;
    let metadata = std::mem::take(&mut entry.user_metadata).into_iter().collect();
    let revocable = is_revocable(&entry);
    let mut json = entry_json(entry, "");
    json.revocable = revocable;
    json.metadata = Some(metadata);
    let chunks = with_chunks.then(|| chunks.iter().map(file_chunk_json).collect());
    api::EntryDetails { entry: json, chunks, quota_bytes: None }
}

fn root_json(path: String) -> api::Entry {
    let trimmed = path.trim_end_matches('/');
    api::Entry {
        name: trimmed.rsplit('/').next().unwrap_or_default().to_owned(),
        path: if trimmed.is_empty() { String::new() } else { format!("{trimmed}/") },
        kind: EntryKind::Directory,
        size: 0,
        etag: None,
        modified: api::Timestamp::from_unix_ms(0),
        content_type: None,
        target: None,
        metadata: Some(Default::default()),
        revocable: false,
        id: None,
    }
}

async fn update(
    call: Call<'_>,
    path: TreePath,
    body: api::MetadataUpdate,
) -> Result<api::EntryDetails, HttpError> {
    let Call { app, caller, .. } = call;
    let api::MetadataUpdate { set, remove } = body;
    let (path, caller) = tree::open_for(app, caller, path, Intent::Write).await?;
    let conditions = Conditions::parse_for_write(&call.head.headers)?;
    if conditions.is_unsatisfiable() {
        return Err(unsatisfiable_if_match().into());
    }
    let command = UpdateMetadata {
        path: path.as_str().to_owned(),
        set: metadata_pairs(&set)?,
        remove: remove.iter().map(|name| name.to_ascii_lowercase()).collect(),
        condition: conditions.to_write_condition(),
        seed: app.deps.random.u128(),
        idempotency: None,
    };
    update_metadata(app, &caller, command, call.idempotency_key.map(str::to_owned)).await?;
    let requested = public_path(&path.tree_prefix(), path.as_str());
    let found = look_up(app, Lookup::new(path.into_string(), caller), ChunkPage::at(0).limit(0)).await?;
    Ok(describe(found, requested, false))
}
