//! The trash, snapshots and versions. To read their files, pass an `address` to any method that reads a path.

use std::time::Duration;

use bytes::Bytes;
use hay_api as api;
use http::Method;

use crate::client::json_body;
use crate::remote::{RemotePath, encode_query};
use crate::{ApiError, Client, routes};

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

impl Client {
    /// Returns a page of the trash items at, below or above `path`. `after` is empty for the first page.
    pub async fn trash(&self, path: &RemotePath, after: &str) -> Result<api::TrashPage, ApiError> {
        self.json(Method::GET, &routes::page_at(routes::TRASH, path, after)).await
    }

    /// Returns a page of the grants that the entries at and below an `address` in the trash had when they were deleted.
    pub async fn former_grants(
        &self,
        address: &RemotePath,
        after: &str,
    ) -> Result<api::FormerGrantPage, ApiError> {
        self.json(Method::GET, &routes::page_at(&format!("{}/former", routes::PERMISSIONS), address, after))
            .await
    }

    /// Sets the trash period of the tenant or shared namespace with this root. 0 turns the trash off.
    pub async fn set_trash(&self, root: &RemotePath, period_s: u64) -> Result<(), ApiError> {
        let request = api::SetTrashRequest { period_s: Some(period_s) };
        self.mutate_with(Method::PUT, &routes::at(routes::TRASH, root), &request).await
    }

    /// Returns a page of the snapshots of directories at, below or above `path`.
    pub async fn snapshots(&self, path: &RemotePath, after: &str) -> Result<api::SnapshotPage, ApiError> {
        self.json(Method::GET, &routes::page_at(routes::SNAPSHOTS, path, after)).await
    }

    /// Returns a page of a file's versions.
    pub async fn versions(&self, path: &RemotePath, after: &str) -> Result<api::FileVersionPage, ApiError> {
        self.json(Method::GET, &routes::versions(path, after)).await
    }

    /// Returns a page of the deleted files below a directory of a versioned bucket.
    pub async fn deleted_files(
        &self,
        directory: &RemotePath,
        after: Option<&str>,
    ) -> Result<api::DeletedFilePage, ApiError> {
        self.json(Method::GET, &routes::deleted_files(directory, after)).await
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
        let post = |route: &str, body| (Method::POST, format!("{route}?"), body);
        let delete = |route: &str, path| (Method::DELETE, routes::at(route, path) + "&", Bytes::new());
        let (method, route, body) = match operation {
            UndoOperation::Restore(request) => post(routes::RESTORE, json_body(request)),
            UndoOperation::CreateSnapshot(request) => post(routes::SNAPSHOTS, json_body(request)),
            UndoOperation::EmptyTrash(path) => delete(routes::TRASH, path),
            UndoOperation::RemoveTrashItem(path, id) => delete(&format!("{}/{id}", routes::TRASH), path),
            UndoOperation::DeleteSnapshot(path, name) => {
                delete(&format!("{}/{}", routes::SNAPSHOTS, encode_query(name)), path)
            }
        };
        let mut next = Some("first".to_owned());
        while let Some(step) = next {
            let route = format!("{route}step={}", encode_query(&step));
            let result = self.send_mutation(method.clone(), &route, body.clone(), Duration::ZERO).await?;
            on_step(&result);
            next = result.next;
        }
        Ok(())
    }
}
