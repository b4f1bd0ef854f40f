//! Conversions of the types in `hay_metadata::backups`.

use std::time::Duration;

use bytes::Bytes;
use hay_common::error::Failure;
use hay_common::ids::BackupId;
use hay_metadata::backups::{Backup, BackupsChange};
use hay_metadata::caller::Caller;

use super::{ConvertError, WireId, array, decode_all, encode_all, required};
use crate::v1;
use crate::v1::backups_request::Change as WireChange;

impl v1::BackupsRequest {
    pub fn new(caller: Option<Caller>, change: Option<BackupsChange>) -> Self {
        let change = change.map(|change| match change {
            BackupsChange::Begin(id, retention) => WireChange::Begin(v1::BeginBackup {
                id: id.to_wire(),
                retention_ms: u64::try_from(retention.as_millis()).unwrap_or(u64::MAX),
            }),
            BackupsChange::Release(id) => WireChange::Release(id.to_wire()),
            BackupsChange::Stored(id, number, copy) => {
                WireChange::Stored(v1::StoredBackupPart { id: id.to_wire(), number, copy: Some(copy.into()) })
            }
        });
        Self { caller: caller.map(Into::into), change }
    }
}

impl TryFrom<v1::BackupsRequest> for (Option<Caller>, Option<BackupsChange>) {
    type Error = Failure;

    fn try_from(request: v1::BackupsRequest) -> Result<Self, Failure> {
        let caller = request.caller.map(Caller::try_from).transpose()?;
        let change = match request.change {
            None => return Ok((caller, None)),
            Some(WireChange::Begin(begin)) => BackupsChange::Begin(
                BackupId::from_wire("begin_backup.id", &begin.id)?,
                Duration::from_millis(begin.retention_ms),
            ),
            Some(WireChange::Release(id)) => {
                BackupsChange::Release(BackupId::from_wire("backups.release", &id)?)
            }
            Some(WireChange::Stored(part)) => BackupsChange::Stored(
                BackupId::from_wire("stored_backup_part.id", &part.id)?,
                part.number,
                required("stored_backup_part.copy", part.copy)?.try_into()?,
            ),
        };
        Ok((caller, Some(change)))
    }
}

impl From<Vec<Backup>> for v1::BackupsReply {
    fn from(backups: Vec<Backup>) -> Self {
        Self { backups: encode_all(backups) }
    }
}

impl TryFrom<v1::BackupsReply> for Vec<Backup> {
    type Error = ConvertError;

    fn try_from(reply: v1::BackupsReply) -> Result<Self, ConvertError> {
        decode_all(reply.backups)
    }
}

impl From<Backup> for v1::BackupReport {
    fn from(backup: Backup) -> Self {
        Self {
            id: backup.id.to_wire(),
            taken_ms: backup.taken_ms,
            remaining_ms: backup.remaining_ms,
            is_source: backup.is_source,
            export: backup
                .export
                .map(|(bytes, digest)| v1::BackupExport { bytes, digest: Bytes::copy_from_slice(&digest) }),
            problem: backup.problem,
            is_exporting: backup.is_exporting,
            in_volumes: backup.in_volumes,
        }
    }
}

impl TryFrom<v1::BackupReport> for Backup {
    type Error = ConvertError;

    fn try_from(backup: v1::BackupReport) -> Result<Self, ConvertError> {
        let export = |export: v1::BackupExport| {
            array("backup_export.digest", &export.digest).map(|digest| (export.bytes, digest))
        };
        Ok(Self {
            id: BackupId::from_wire("backup.id", &backup.id)?,
            taken_ms: backup.taken_ms,
            remaining_ms: backup.remaining_ms,
            is_source: backup.is_source,
            export: backup.export.map(export).transpose()?,
            problem: backup.problem,
            is_exporting: backup.is_exporting,
            in_volumes: backup.in_volumes,
        })
    }
}
