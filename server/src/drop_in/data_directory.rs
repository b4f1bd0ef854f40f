//! Inspects the directory that `minio server` names, before anything is written to it.

use std::fs::DirEntry;
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use hay_cluster_client::filer::s3::is_bucket_name;
use hay_common::shell;

use crate::directory::{DirectoryError, MINIO_SUBDIR};
use crate::limits::DROP_IN_ENTRIES_MAX;

/// The store's own data directory. No bucket can have this name.
pub(super) const STORE_SUBDIR: &str = ".haystore";

/// Returns the names of the subdirectories that stand for new buckets, as after `mkdir /data/BUCKET`.
///
/// # Errors
/// Fails if the directory holds data that the server would not serve.
pub(super) fn inspect(directory: &Path) -> anyhow::Result<Vec<String>> {
    let subdirectories: Vec<PathBuf> =
        entries(directory)?.iter().map(DirEntry::path).filter(|path| path.is_dir()).collect();
    let is_new = !directory.join(STORE_SUBDIR).exists();
    // A subdirectory may have been one of MinIO's drives.
    let is_drive = |path: &Path| path.join(MINIO_SUBDIR).exists();
    if is_drive(directory) || subdirectories.iter().any(|path| is_drive(path)) {
        ensure!(
            is_new,
            "{} holds both MinIO's files and Haystore's; move {STORE_SUBDIR} into an empty directory, and start \
             on that one (nothing was changed)",
            directory.display()
        );
        return Err(DirectoryError::Minio(directory.to_owned()).into());
    }
    ensure!(
        !directory.join("cluster.key").is_file(),
        "{} holds a store that was not created in the drop-in mode; start it with `hay server --dir {}`",
        directory.display(),
        shell::word(directory.display())
    );
    let mut buckets = Vec::new();
    for path in &subdirectories {
        let name = path.file_name().and_then(|name| name.to_str());
        let Some(name) = name.filter(|name| is_bucket_name(name)) else { continue };
        match has_files(path) {
            Ok(false) => buckets.push(name.to_owned()),
            // Directories that were added later, such as a migration's state, must not stop a store.
            _ if !is_new => {}
            Ok(true) => bail!(
                "{} holds files, which would not appear as objects; start on an empty directory, and copy them \
                 with `hay migrate` or `hay put` (nothing was changed)",
                path.display()
            ),
            Err(error) => return Err(error),
        }
    }
    Ok(buckets)
}

/// Placeholders such as `.gitkeep` do not count. A tree that is too large to search does.
fn has_files(directory: &Path) -> anyhow::Result<bool> {
    let mut pending = entries(directory)?;
    for _ in 0..DROP_IN_ENTRIES_MAX {
        let Some(entry) = pending.pop() else { return Ok(false) };
        if entry.file_type()?.is_dir() {
            pending.extend(entries(&entry.path())?);
        } else if !entry.file_name().as_encoded_bytes().starts_with(b".") {
            break;
        }
    }
    Ok(true)
}

fn entries(directory: &Path) -> anyhow::Result<Vec<DirEntry>> {
    match directory.read_dir().and_then(|entries| entries.take(DROP_IN_ENTRIES_MAX).collect()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed.with_context(|| format!("cannot read the directory {}", directory.display())),
    }
}
