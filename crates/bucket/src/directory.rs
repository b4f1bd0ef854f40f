//! Uses a local directory as a bucket, by adding checks and cleanup to object_store's `LocalFileSystem`.
//!
//! That store creates missing parents, lists a missing directory as empty, and hides the files of
//! interrupted uploads without ever deleting them.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use hay_common::ids::ClusterId;
use object_store::ObjectStore;
use object_store::local::LocalFileSystem;
use object_store::path::Path;

use crate::error::Cause;

pub(crate) struct Directory {
    root: PathBuf,
    cluster: ClusterId,
    /// The cluster's subdirectory is known to exist. Nothing deletes it, so its absence then means that
    /// `root` is an empty mount point.
    in_use: AtomicBool,
}

impl Directory {
    pub fn new(root: PathBuf, cluster: ClusterId) -> Self {
        Self { root, cluster, in_use: AtomicBool::new(false) }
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
