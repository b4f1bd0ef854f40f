//! Objects in named folders that are written once, as the off-site copy keeps them.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::{FutureExt, StreamExt, TryStreamExt};
use hay_common::clock::SharedClock;
use hay_common::ids::ClusterId;
use object_store::path::Path;
use object_store::{ObjectStoreExt, PutMode};

use super::{Bucket, Operation};
use crate::backend::missing_as_unexpected;
use crate::cloud::{ACCESS_KEY, KEY_FILE, SECRET_KEY, SESSION_TOKEN};
use crate::config::BucketConfig;
use crate::error::{BucketError, Cause};
use crate::limits::{LIST_PAGE_OBJECTS, OFFSITE_TIMEOUT_FACTOR};

/// An object in a listing.
#[derive(Debug, Clone)]
pub struct Listed {
    pub name: String,
    pub bytes: u64,
    /// By the bucket's clock.
    pub modified_ms: u64,
}

impl Bucket {
    /// Like [`Bucket::connect`], but prefers credentials in variables with the prefix `HAY_OFFSITE_`, because the
    /// process may have others for the cold tier.
    pub fn connect_offsite(
        config: &BucketConfig,
        cluster: ClusterId,
        clock: SharedClock,
    ) -> Result<Arc<Self>, BucketError> {
        let credentials = [ACCESS_KEY, SECRET_KEY, SESSION_TOKEN, KEY_FILE];
        let own =
            |name: &str| std::env::var(format!("HAY_OFFSITE_{name}")).ok().filter(|value| !value.is_empty());
        let has_own = credentials.into_iter().any(|name| own(name).is_some());
        let variable = |name: &str| {
            if has_own && credentials.contains(&name) { own(name) } else { std::env::var(name).ok() }
        };
        Self::connect_with(config, cluster, clock, &variable)
    }

    fn path(&self, name: &str) -> Path {
        name.split('/').fold(self.root.clone(), Path::join)
    }

    /// Stores an object durably. Returns false if it exists, which a retry of this very request can cause.
    pub async fn create(&self, name: &str, data: Bytes) -> Result<bool, BucketError> {
        let (path, bytes) = (self.path(name), data.len() as u64 * OFFSITE_TIMEOUT_FACTOR);
        let request = async {
            match self.backend.store().await?.put_opts(&path, data.into(), PutMode::Create.into()).await {
                Ok(_) => Ok(true),
                Err(object_store::Error::AlreadyExists { .. }) => Ok(false),
                Err(error) => match missing_as_unexpected(error) {
                    Cause::Rejected(refusal) if refusal.status == 412 => Ok(false),
                    cause => Err(cause),
                },
            }
        };
        let request = self.backend.upload(&path, request, |is_new| *is_new);
        self.call(Operation::Put { bytes }, &path, request.boxed()).await
    }

    /// Returns an object, or `None` if it has more than `bytes_max` bytes.
    pub async fn read(&self, name: &str, bytes_max: u64) -> Result<Option<Bytes>, BucketError> {
        let path = self.path(name);
        let request = async {
            let object = self.backend.store().await?.get(&path).await?;
            Ok(if object.meta.size > bytes_max { None } else { Some(object.bytes().await?) })
        };
        self.call(Operation::Get { bytes: bytes_max * OFFSITE_TIMEOUT_FACTOR }, &path, request.boxed()).await
    }

    /// Returns exactly `range`, which must not be empty.
    pub async fn read_range(&self, name: &str, range: Range<u64>) -> Result<Bytes, BucketError> {
        let (path, bytes) = (self.path(name), (range.end - range.start) * OFFSITE_TIMEOUT_FACTOR);
        self.call(Operation::Get { bytes }, &path, self.backend.get(&path, range).boxed()).await
    }

    /// Lists the objects in `folder` whose names sort after `after`, in no particular order. The timeout applies
    /// to each page.
    pub async fn list_after(&self, folder: &str, after: &str) -> Result<Vec<Listed>, BucketError> {
        let folder = self.path(folder);
        let store = self.backend.store().await.map_err(|cause| self.error_context.error(&cause, &folder))?;
        let mut objects = match after {
            "" => store.list(Some(&folder)),
            _ => store.list_with_offset(Some(&folder), &folder.clone().join(after)),
        };
        let mut found = Vec::new();
        loop {
            let request =
                objects.by_ref().take(LIST_PAGE_OBJECTS).map_err(missing_as_unexpected).try_collect();
            let page: Vec<_> = self.call(Operation::List, &folder, request.boxed()).await?;
            let direct = page.iter().filter(|object| object.location.parent().as_ref() == Some(&folder));
            found.extend(direct.map(|object| Listed {
                name: object.location.filename().unwrap_or_default().to_owned(),
                bytes: object.size,
                modified_ms: object.last_modified.timestamp_millis().try_into().unwrap_or_default(),
            }));
            if page.len() < LIST_PAGE_OBJECTS {
                return Ok(found);
            }
        }
    }

    /// Deletes objects concurrently. Those that do not exist are ignored.
    pub async fn remove(&self, names: &[String]) -> Result<(), BucketError> {
        self.delete(names.iter().map(|name| self.path(name)).collect()).await
    }

    /// In a directory, deletes the interrupted uploads of the matching objects.
    pub async fn remove_uploads(
        &self,
        folder: &str,
        matches: &(dyn Fn(&str) -> bool + Sync),
    ) -> Result<(), BucketError> {
        let (Some(directory), folder) = (self.backend.directory(), self.path(folder)) else { return Ok(()) };
        self.call(Operation::Delete, &folder, directory.delete_uploads(&folder, matches).boxed()).await
    }

    /// Returns another cluster that has objects under the same prefix.
    pub async fn other_cluster(&self) -> Result<Option<ClusterId>, BucketError> {
        let prefix = self.root.parent().unwrap_or_default();
        let names = self.call(Operation::List, &prefix, self.backend.list_folders(&prefix).boxed()).await?;
        Ok(names
            .iter()
            .filter(|name| Some(name.as_str()) != self.root.filename())
            .find_map(|name| name.parse().ok()))
    }
}
