//! Uses a local directory as a bucket, by adding checks and cleanup to object_store's `LocalFileSystem`.
//!
//! That store creates missing parents, lists a missing directory as empty, and hides the files of
//! interrupted uploads without ever deleting them.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use hay_common::ids::ClusterId;
use object_store::ObjectStore;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use parking_lot::Mutex;

use crate::error::Cause;

/// The device and inode of the cluster's subdirectory, if it exists.
type Identity = Option<(u64, u64)>;

pub(crate) struct Directory {
    root: PathBuf,
    cluster: ClusterId,
    /// The cluster's subdirectory is known to exist. Nothing deletes it, so its absence then means that
    /// `root` is an empty mount point.
    in_use: AtomicBool,
    /// The subdirectory in which the uploads in progress began. Each of them holds a strong reference.
    uploading_to: Mutex<Weak<Identity>>,
}

impl Directory {
    pub fn new(root: PathBuf, cluster: ClusterId) -> Self {
        Self { root, cluster, in_use: AtomicBool::new(false), uploading_to: Mutex::default() }
    }

    pub fn mark_in_use(&self) {
        self.in_use.store(true, Ordering::Relaxed);
    }

    /// Checks that the directory exists and is mounted, and returns a store for one call.
    pub async fn open(&self) -> Result<Arc<dyn ObjectStore>, Cause> {
        let (root, cluster) = (self.root.clone(), self.cluster.to_string());
        let in_use = self.in_use.load(Ordering::Relaxed);
        let (store, has_cluster) = blocking(move || {
            if !is_directory(&root)? {
                return Err(Cause::NoDirectory);
            }
            let has_cluster = is_directory(&root.join(&cluster))?;
            if in_use && !has_cluster {
                return Err(Cause::Unmounted(cluster));
            }
            Ok((LocalFileSystem::new_with_prefix(root)?.with_fsync(true), has_cluster))
        })
        .await?;
        if has_cluster {
            self.mark_in_use();
        }
        Ok(Arc::new(store))
    }

    /// Runs the upload of `path`. If the directory is unmounted meanwhile, the store creates the parents again in the
    /// mount point, where they would pass for the bucket. This removes them, and fails the upload.
    ///
    /// `is_written` tells from the upload's result whether it has created the object.
    pub async fn upload<T>(
        &self,
        path: &Path,
        upload: impl Future<Output = Result<T, Cause>>,
        is_written: impl FnOnce(&T) -> bool,
    ) -> Result<T, Cause> {
        let before = self.begin_upload(self.identity().await?)?;
        let result = upload.await;
        if before.is_none() || self.identity().await? == *before {
            return result;
        }
        let root = self.root.clone();
        let object = root.join(path.as_ref());
        let is_written = result.as_ref().is_ok_and(is_written);
        let remove = move || {
            if is_written {
                ignore_not_found(fs::remove_file(&object))?;
            }
            // A parent that is not empty stays. The last of the concurrent uploads removes it.
            for parent in object.ancestors().skip(1).take_while(|parent| *parent != root) {
                drop(fs::remove_dir(parent));
            }
            Ok(())
        };
        blocking(remove).await?;
        Err(Cause::Unmounted(self.cluster.to_string()))
    }

    /// Refuses a subdirectory that an upload in progress may have created again.
    fn begin_upload(&self, found: Identity) -> Result<Arc<Identity>, Cause> {
        let mut uploading_to = self.uploading_to.lock();
        match uploading_to.upgrade().filter(|expected| expected.is_some()) {
            Some(expected) if *expected == found => Ok(expected),
            Some(_) => Err(Cause::Unmounted(self.cluster.to_string())),
            None => {
                let found = Arc::new(found);
                *uploading_to = Arc::downgrade(&found);
                Ok(found)
            }
        }
    }

    async fn identity(&self) -> Result<Identity, Cause> {
        let path = self.root.join(self.cluster.to_string());
        // The upload itself reports why the subdirectory cannot be reached.
        blocking(move || Ok(fs::metadata(path).ok().map(|found| (found.dev(), found.ino())))).await
    }

    /// Deletes the interrupted uploads in `folder` whose object's name matches.
    pub async fn delete_uploads(
        &self,
        folder: &Path,
        matches: &(dyn Fn(&str) -> bool + Sync),
    ) -> Result<(), Cause> {
        let folder = self.root.join(folder.as_ref());
        let folder_to_list = folder.clone();
        let mut names =
            blocking(move || Ok(ignore_not_found(file_names(&folder_to_list))?.unwrap_or_default())).await?;
        names.retain(|name| upload_target(name).is_some_and(matches));
        blocking(move || {
            for name in names {
                ignore_not_found(fs::remove_file(folder.join(name)))?;
            }
            Ok(())
        })
        .await
    }

    /// Removes `folder` if it is empty, and makes the deletes in it durable.
    pub async fn prune(&self, folder: &Path) -> Result<(), Cause> {
        let folder = self.root.join(folder.as_ref());
        blocking(move || {
            let changed = match ignore_not_found(fs::remove_dir(&folder)) {
                Ok(_) => folder.parent().unwrap_or(&folder),
                Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty => &folder,
                Err(error) => return Err(error.into()),
            };
            ignore_not_found(File::open(changed).and_then(|directory| directory.sync_all()))?;
            Ok(())
        })
        .await
    }
}

/// object_store uploads `NAME` as `NAME#1`, `NAME#2` and so on, and then renames it.
fn upload_target(file: &str) -> Option<&str> {
    let (object, number) = file.split_once('#')?;
    (!number.is_empty() && number.bytes().all(|b| b.is_ascii_digit())).then_some(object)
}

fn file_names(folder: &std::path::Path) -> io::Result<Vec<String>> {
    fs::read_dir(folder)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

fn is_directory(path: &std::path::Path) -> io::Result<bool> {
    Ok(ignore_not_found(fs::metadata(path))?.is_some_and(|metadata| metadata.is_dir()))
}

fn ignore_not_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Cause> + Send + 'static,
) -> Result<T, Cause> {
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}
