//! Uploads metadata: all rows as a base, or the commands of the Raft log.

use std::ops::Range;
use std::path::{Path, PathBuf};

use hay_consensus::{Group, PinnedSnapshot};
use hay_namespace::schema::keys;
use hay_offsite::{OffsiteError, Part, Repository, Stream, blocking};
use sha2::{Digest, Sha256};
use tokio::sync::mpsc;

use super::query;
use crate::limits::BACKUP_SNAPSHOT_TIMEOUT;
use crate::server::backend::Backend;
use crate::server::core::Core;
use crate::store::{Effort, export_rows, read_rows, read_snapshot};

/// PostgreSQL's rows are exported to this file, so that a slow bucket keeps no transaction open.
pub(super) const EXPORT_FILE: &str = "offsite.rows";

/// All rows at one instant.
pub(super) enum Captured {
    Snapshot(PinnedSnapshot),
    File(PathBuf),
}

impl Drop for Captured {
    fn drop(&mut self) {
        if let Self::File(path) = self {
            // If this fails, so does the next export, which reports it.
            drop(std::fs::remove_file(path));
        }
    }
}

impl Captured {
    pub async fn take(core: &Core, dir: &Path) -> Result<Self, OffsiteError> {
        if let Backend::Raft(group) = &core.backend {
            let snapshot = tokio::time::timeout(BACKUP_SNAPSHOT_TIMEOUT, group.fresh_snapshot()).await;
            let late =
                |_| OffsiteError::other("timed out waiting for a snapshot; check whether the disk is full");
            return snapshot.map_err(late)?.map(Self::Snapshot).map_err(OffsiteError::other);
        }
        let path = dir.join(EXPORT_FILE);
        let captured = Self::File(path.clone());
        let export = query(core, Effort::Large, move |rows| {
            drop(std::fs::remove_file(&path));
            Ok(export_rows(rows, &path, &|| Ok(()))
                .map_err(|error| format!("cannot write {}: {error}", path.display())))
        });
        export.await?.map(|_| captured).map_err(OffsiteError::Failed)
    }

    /// The last entry of the Raft log that the rows include.
    pub fn log_index(&self) -> u64 {
        if let Self::Snapshot(snapshot) = self { snapshot.index() } else { 0 }
    }

    /// Uploads the rows as the base of the point with this number.
    pub async fn upload(self, repository: &Repository, point: u32) -> Result<Stream, OffsiteError> {
        let (sender, mut parts) = mpsc::channel(1);
        let read = blocking(move || {
            let (mut part, applied) = (Part::default(), keys::applied());
            let mut push = |key: &[u8], value: &[u8]| {
                if key != applied {
                    part.push(key);
                    part.push(value);
                }
                part.take_if_full().map_or(Ok(()), |full| Ok(sender.blocking_send(full)?))
            };
            let read = match &self {
                Self::Snapshot(snapshot) => read_snapshot(&snapshot.dir(), &mut push),
                Self::File(path) => read_rows(path, &mut push),
            };
            read.and_then(|()| Ok(sender.blocking_send(part)?)).map_err(OffsiteError::other)
        });
        let write = async {
            let mut rows = repository.new_stream(point);
            while let Some(part) = parts.recv().await {
                repository.append(&mut rows, Some(part)).await?;
            }
            Ok(rows)
        };
        Ok(tokio::try_join!(write, read)?.0)
    }
}

/// Identifies an entry of the Raft log. Returns `None` if it has been purged or has no commands.
pub(super) async fn log_digest(group: &Group, index: u64) -> Result<Option<[u8; 32]>, OffsiteError> {
    let commands = group.read_log(index..index + 1).await.map_err(OffsiteError::Failed)?.concat();
    Ok((!commands.is_empty()).then(|| Sha256::digest(commands.concat()).into()))
}

pub(super) async fn upload_log(
    group: &Group,
    mut indexes: Range<u64>,
    repository: &Repository,
    log: &mut Stream,
) -> Result<(), OffsiteError> {
    let mut part = Part::default();
    while !indexes.is_empty() {
        let entries = group.read_log(indexes.clone()).await.map_err(OffsiteError::Failed)?;
        if entries.is_empty() {
            return Err(OffsiteError::other(
                "the Raft log was purged before it was shipped; a new base follows",
            ));
        }
        indexes.start += entries.len() as u64;
        for command in entries.concat() {
            part.push(&command);
            repository.append(log, part.take_if_full()).await?;
        }
    }
    repository.append(log, Some(part)).await
}
