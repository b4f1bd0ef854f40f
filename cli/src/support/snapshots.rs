//! Looks up snapshots by name.

use hay_api::{Entry, Snapshot, Timestamp};
use hay_command::{CommandError, Context};
use hay_common::model::EntryKind;
use hay_http_client::ApiError;
use hay_http_client::remote::RemotePath;

use super::lookup::not_found;
use super::paging::all_pages;
use crate::support::lookup::is_within;

/// The directory of a snapshot, seen from one of its ancestors.
///
/// The server does not list these ancestors, because a command that deletes what its source lacks would take them
/// for complete directories. Commands that only read continue from here.
pub struct SavedDirectory {
    pub address: RemotePath,
    /// The path below the ancestor, with a trailing slash.
    pub relative: String,
    created: Timestamp,
}

impl SavedDirectory {
    /// The directories that lead here from `ancestor`, outermost first and including this one.
    pub fn entries_from(&self, ancestor: &RemotePath) -> impl Iterator<Item = Entry> {
        let mut path = ancestor.as_str().to_owned();
        self.relative.split_terminator('/').map(move |name| {
            path.extend([name, "/"]);
            Entry {
                name: name.to_owned(),
                path: path.clone(),
                kind: EntryKind::Directory,
                size: 0,
                etag: None,
                modified: self.created.clone(),
                content_type: None,
                target: None,
                metadata: None,
                revocable: false,
                id: None,
            }
        })
    }
}

/// Finds the directory of the snapshot `name`, if it is below `address` and the caller may see the snapshot.
/// Errors are left to the request that reads `address`.
pub async fn saved_below(
    name: Option<&str>,
    address: &RemotePath,
    context: &Context,
) -> Option<SavedDirectory> {
    let ancestor = RemotePath::parse(address.original()).ok()?.as_directory();
    let snapshot = find(name?, &ancestor, context).await.ok()?;
    let relative = snapshot.path.strip_prefix(ancestor.as_str()).filter(|relative| !relative.is_empty())?;
    Some(SavedDirectory {
        address: address.join(relative).ok()?,
        relative: relative.to_owned(),
        created: snapshot.created,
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
