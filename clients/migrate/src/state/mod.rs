//! The state directory, which one run at a time can use.
//!
//! ```text
//! id               the target tenant's id and a random number; also the lock
//! versions/        a version map for each bucket
//! uploads/         a file for each open multipart upload
//! accounts.yaml    the document for `hay apply`
//! policies/        the policies of its keys
//! secrets/         its secrets, during the final step
//! ```

mod accounts;
mod map;

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use hay_common::ids::TenantId;
use hay_common::random::Random;
use serde::{Deserialize, Serialize};

pub(crate) use self::accounts::AccountFiles;
pub(crate) use self::map::{MapReader, MapWriter};
use crate::error::{Error, Result};

pub(crate) struct StateDir {
    path: PathBuf,
    id: String,
    _lock: File,
}

/// A multipart upload that the migration has started.
#[derive(Serialize, Deserialize)]
pub(crate) struct Upload {
    pub bucket: String,
    pub key: String,
    pub id: String,
}

/// Adds the path to an I/O error.
fn at(path: &Path) -> impl Fn(io::Error) -> Error {
    move |cause| Error::State { path: path.to_owned(), cause }
}

fn create_private_directory(path: &Path) -> Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(at(path))
}

fn sync_parent(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), |parent| File::open(parent)?.sync_all())
}

fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

impl StateDir {
    pub fn open(path: &Path, tenant: TenantId, random: &dyn Random) -> Result<Self> {
        let refused = |cause| Error::Refused(format!("the state directory {} {cause}", path.display()));
        create_private_directory(path)?;
        let id_path = path.join("id");
        if !id_path.exists() && fs::read_dir(path).map_err(at(path))?.next().is_some() {
            return Err(refused("has other files; name a new one with --state-dir"));
        }
        let mut lock =
            File::options().read(true).append(true).create(true).open(&id_path).map_err(at(path))?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => refused("is in use by another run; wait for it to end"),
            TryLockError::Error(error) => at(path)(error),
        })?;
        let mut id = io::read_to_string(&lock).map_err(at(path))?;
        if id.is_empty() {
            id = format!("{tenant} {:032x}", random.u128());
            lock.write_all(id.as_bytes()).and_then(|()| lock.sync_all()).map_err(at(path))?;
        }
        if !id.starts_with(&tenant.to_string()) {
            return Err(refused("belongs to another tenant or store; name a new one with --state-dir"));
        }
        for name in ["versions", "uploads"] {
            create_private_directory(&path.join(name))?;
        }
        sync_parent(&id_path).map_err(at(path))?;
        let directory = Self { path: path.to_owned(), id, _lock: lock };
        directory.accounts().remove_secrets()?;
        Ok(directory)
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn id(&self) -> &str {
        &self.id
    }

    pub fn map_path(&self, bucket: &str) -> PathBuf {
        self.path.join("versions").join(format!("{bucket}.jsonl"))
    }

    fn upload_path(&self, upload: &Upload) -> PathBuf {
        self.path.join("uploads").join(hex::encode(hay_s3::checksum::md5(upload.id.as_bytes())))
    }

    /// The file is not synced, because the target also aborts idle uploads by itself.
    pub fn add_upload(&self, upload: &Upload) -> Result<()> {
        let path = self.upload_path(upload);
        fs::write(&path, serde_json::json!(upload).to_string()).map_err(at(&path))
    }

    pub fn remove_upload(&self, upload: &Upload) -> Result<()> {
        let path = self.upload_path(upload);
        fs::remove_file(&path).map_err(at(&path))
    }

    pub fn uploads(&self) -> Result<Vec<Upload>> {
        let path = self.path.join("uploads");
        let mut uploads = Vec::new();
        for entry in fs::read_dir(&path).map_err(at(&path))? {
            let text = entry.and_then(|entry| fs::read(entry.path())).map_err(at(&path))?;
            uploads.extend(serde_json::from_slice::<Upload>(&text).ok());
        }
        Ok(uploads)
    }

    pub fn accounts(&self) -> AccountFiles<'_> {
        AccountFiles { directory: &self.path }
    }
}
