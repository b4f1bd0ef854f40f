//! Request handling and wire conversions for backups.

use std::time::Duration;

use bytes::Bytes;
use hay_common::error::Failure;
use hay_common::ids::BackupId;
use hay_namespace::backup::Kept;
use hay_proto::convert::{WireId, required};
use hay_proto::v1::{self, backups_request};

use super::inbound;
use crate::server::Filer;
use crate::server::backup::{Rows, Source};
use crate::store::Exported;

/// Applies the requested change, if any, and returns the backups that are retained afterwards.
pub(super) async fn change(filer: &Filer, request: v1::BackupsRequest) -> Result<v1::BackupsReply, Failure> {
    let by = request.caller.map(|by| inbound::token(Some(by))).transpose()?;
    match request.change {
        None => {}
        Some(backups_request::Change::Begin(begin)) => {
            let id = BackupId::from_wire("begin_backup.id", &begin.id)?;
            filer.begin_backup(by, id, Duration::from_millis(begin.keep_ms)).await?;
        }
        Some(backups_request::Change::Release(id)) => {
            filer.release_backup(by, BackupId::from_wire("backups.release", &id)?).await?;
        }
        Some(backups_request::Change::Stored(part)) => {
            let id = BackupId::from_wire("stored_backup_part.id", &part.id)?;
            let copy = required("stored_backup_part.copy", part.copy)?.try_into()?;
            filer.store_backup_part(id, part.number, copy).await?;
        }
    }
    let (kept, source) = filer.kept_backups().await?;
    let now_ms = filer.core.clock.wall_ms();
    let stored = filer.backups_in_volumes(kept.iter().map(|kept| kept.id).collect()).await?;
    let report = |kept: Kept| v1::BackupReport {
        in_volumes: stored.contains(&kept.id),
        ..report(&kept, source.as_ref(), now_ms)
    };
    let backups = kept.into_iter().map(report).collect();
    Ok(v1::BackupsReply { backups })
}

fn report(kept: &Kept, source: Option<&Source>, now_ms: u64) -> v1::BackupReport {
    let here = source.filter(|source| source.id == kept.id).map(|source| &source.rows);
    let rows =
        |rows: &Exported| v1::BackupRows { bytes: rows.bytes, digest: Bytes::copy_from_slice(&rows.digest) };
    v1::BackupReport {
        id: kept.id.to_wire(),
        taken_ms: kept.row.taken_ms,
        left_ms: kept.row.expires_ms.map(|ms| ms.saturating_sub(now_ms)),
        is_source: kept.is_source,
        rows: match here {
            Some(Rows::There(there)) => Some(rows(there)),
            _ => None,
        },
        is_coming: here == Some(&Rows::Coming),
        problem: match here {
            Some(Rows::Failed(why)) => why.clone(),
            _ => String::new(),
        },
        in_volumes: false,
    }
}
