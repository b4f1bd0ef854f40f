//! The trash, snapshots and versions. To read their files, pass an `address` to any method that reads a path.

use hay_api as api;

use crate::remote::RemotePath;
use crate::routes::{Route, route};
use crate::{ApiError, Client};

/// An operation for [`Client::undo`].
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum UndoOperation<'a> {
    /// Restores from the trash, a snapshot or a version.
    Restore(&'a api::RestoreRequest),
    /// Permanently removes the trash items at and below a directory.
    EmptyTrash(&'a RemotePath),
    /// Permanently removes the item with this id from the trash of the path's tree.
    RemoveTrashItem(&'a RemotePath, u64),
    /// Creates a snapshot.
    CreateSnapshot(&'a api::CreateSnapshotRequest),
    /// Deletes the snapshot with this name in the path's tree.
    DeleteSnapshot(&'a RemotePath, &'a str),
}

impl UndoOperation<'_> {
    fn route(self) -> Route<(), api::UndoResult> {
        match self {
            Self::Restore(request) => route(&api::RESTORE).json(request),
            Self::CreateSnapshot(request) => route(&api::CREATE_SNAPSHOT).json(request),
            Self::EmptyTrash(path) => route(&api::EMPTY_TRASH).query("path", path.absolute()),
            Self::RemoveTrashItem(path, id) => {
                route(&api::REMOVE_TRASH_ITEM).at(id).query("path", path.absolute())
            }
            Self::DeleteSnapshot(path, name) => {
                route(&api::DELETE_SNAPSHOT).at(name).query("path", path.absolute())
            }
        }
    }
}

impl Client {
    /// Returns a page of the trash items at, below or above `path`. `after` is empty for the first page.
    pub async fn trash(&self, path: &RemotePath, after: &str) -> Result<api::TrashPage, ApiError> {
        self.call(route(&api::LIST_TRASH).query("path", path.absolute()).query("after", after)).await
    }

    /// Returns a page of the grants that the entries at and below an `address` in the trash had when they were deleted.
    pub async fn former_grants(
        &self,
        address: &RemotePath,
        after: &str,
    ) -> Result<api::FormerGrantPage, ApiError> {
        let route = route(&api::LIST_FORMER_GRANTS).query("path", address.absolute()).query("after", after);
        self.call(route).await
    }

    /// Sets the trash period of the tenant or shared namespace with this root. 0 turns the trash off.
    pub async fn set_trash(&self, root: &RemotePath, period_s: u64) -> Result<(), ApiError> {
        let request = api::SetTrashRequest { period_s: Some(period_s) };
        self.mutate(route(&api::SET_TRASH).query("path", root.absolute()).json(&request)).await
    }

    /// Returns a page of the snapshots of directories at, below or above `path`.
    pub async fn snapshots(&self, path: &RemotePath, after: &str) -> Result<api::SnapshotPage, ApiError> {
        self.call(route(&api::LIST_SNAPSHOTS).query("path", path.absolute()).query("after", after)).await
    }

    /// Returns a page of a file's versions.
    pub async fn versions(&self, path: &RemotePath, after: &str) -> Result<api::FileVersionPage, ApiError> {
        self.call(route(&api::LIST_VERSIONS).at(path.as_str()).query("after", after)).await
    }

    /// Returns a page of the deleted files below a directory of a versioned bucket.
    pub async fn deleted_files(
        &self,
        directory: &RemotePath,
        after: Option<&str>,
    ) -> Result<api::DeletedFilePage, ApiError> {
        self.call(route(&api::LIST_DELETED_FILES).at(directory.as_str()).optional("after", after)).await
    }

    /// Runs an operation to its end, and passes the result of each step to `on_step`.
    ///
    /// # Errors
    /// The steps before a failure stay in effect.
    pub async fn undo(
        &self,
        operation: UndoOperation<'_>,
        mut on_step: impl FnMut(&api::UndoResult),
    ) -> Result<(), ApiError> {
        let mut next = Some("first".to_owned());
        while let Some(step) = next {
            let result = self.mutate(operation.route().query("step", step)).await?;
            on_step(&result);
            next = result.next;
        }
        Ok(())
    }
}
