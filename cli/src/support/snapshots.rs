//! Looks up snapshots by name.

use hay_api::Snapshot;
use hay_command::{CommandError, Context};
use hay_http_client::ApiError;
use hay_http_client::remote::RemotePath;

use super::lookup::not_found;
use super::paging::all_pages;
use crate::support::lookup::is_within;

/// Explains that `path` was not found in the snapshot `name`, if the snapshot is of a directory below it.
pub async fn explain_missing(name: &str, path: &str, context: &Context) -> Option<CommandError> {
    let path = RemotePath::parse_argument(path).ok()?.as_directory();
    let root = RemotePath::parse(&find(name, &path, context).await.ok()?.path).ok()?;
    (root.as_str() != path.as_str()).then(|| {
        not_found(format!("snapshot {name:?} holds only {}; give that path or one below it", root.display()))
    })
}

/// Finds a snapshot whose directory is at or below `path`.
pub(crate) async fn find(name: &str, path: &RemotePath, context: &Context) -> Result<Snapshot, CommandError> {
    let mut all = snapshots(path, context).await?.into_iter();
    all.find(|snapshot| snapshot.name == name && is_within(&snapshot.path, path)).ok_or_else(|| {
        not_found(format!("{} has no snapshot {name:?}; see `hay snapshot list`", path.display()))
    })
}

pub(crate) async fn snapshots(path: &RemotePath, context: &Context) -> Result<Vec<Snapshot>, ApiError> {
    all_pages(async |after| {
        context.client.snapshots(path, after).await.map(|page| (page.snapshots, page.next))
    })
    .await
}
