//! Filer calls for backups.

use bytes::Bytes;
use hay_common::error::Failure;
use hay_common::ids::BackupId;
use hay_proto::convert::{ConvertError, WireId, array};
use hay_proto::rpc::{DynFiler, to_failure};
use hay_proto::v1::{self, backups_request};
use tonic::Request;

use super::filer::caller;
use crate::filer::{Backup, BackupsChange, Caller};

pub(crate) async fn backups(
    filer: &DynFiler,
    from: Caller,
    change: Option<BackupsChange>,
) -> Result<Vec<Backup>, Failure> {
    let change = change.map(|change| match change {
        BackupsChange::Begin(id, keep) => backups_request::Change::Begin(v1::BeginBackup {
            id: id.to_wire(),
            keep_ms: u64::try_from(keep.as_millis()).unwrap_or(u64::MAX),
        }),
        BackupsChange::Release(id) => backups_request::Change::Release(id.to_wire()),
        BackupsChange::Stored(id, number, copy) => {
            let stored = v1::StoredBackupPart { id: id.to_wire(), number, copy: Some(copy.into()) };
            backups_request::Change::Stored(stored)
        }
    });
    let request = Request::new(v1::BackupsRequest { caller: caller(from), change });
    let reply = filer.backups(request).await.map_err(|status| to_failure(&status))?;
    Ok(reply.into_inner().backups.into_iter().map(backup).collect::<Result<_, _>>()?)
}

fn backup(report: v1::BackupReport) -> Result<Backup, ConvertError> {
    let rows = |rows: v1::BackupRows| Ok((rows.bytes, array("backup_rows.digest", &rows.digest)?));
    Ok(Backup {
        id: BackupId::from_wire("backup.id", &report.id)?,
        taken_ms: report.taken_ms,
        left_ms: report.left_ms,
        is_source: report.is_source,
        rows: report.rows.map(rows).transpose()?,
        is_coming: report.is_coming,
        problem: report.problem,
        in_volumes: report.in_volumes,
    })
}

pub(crate) async fn read_backup(filer: &DynFiler, id: BackupId, offset: u64) -> Result<Bytes, Failure> {
    let request = Request::new(v1::ReadBackupRequest { id: id.to_wire(), offset });
    let reply = filer.read_backup(request).await.map_err(|status| to_failure(&status))?;
    Ok(reply.into_inner().data)
}
