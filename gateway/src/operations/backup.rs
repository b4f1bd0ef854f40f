//! Stores the parts of a metadata backup in volumes. Gateways do this because only they can encrypt.
//!
//! Recovery finds the parts by scanning the volumes. Recording their location with the masters would not do, because
//! their state may be lost too. A fixed needle key would be reused, so a repeated delete could hit a newer backup.

use bytes::Bytes;
use hay_api as api;
use hay_cluster_client::filer::requests::MaintainKeys;
use hay_cluster_client::filer::{Backup, BackupsChange, Caller, KeyMaintenance, KeysQuery, NO_CALLER};
use hay_cluster_client::writer::APPEND_RETRY;
use hay_common::backup::BackupPart;
use hay_common::date::rfc3339;
use hay_common::encryption::WrappedKey;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{BackupId, CopyId};
use hay_common::limits::BACKUP_PIECE_BYTES;
use hay_common::model::{Codec, Copy, CopyState, Location, SizeClass};
use serde_json::json;

use crate::app::App;

/// Stores part `number` of an exported backup. Part 0 is the descriptor, which must come last.
pub(crate) async fn store_part(
    app: &App,
    caller: Option<Caller>,
    id: BackupId,
    number: u32,
) -> Result<api::StoredBackupPart, Failure> {
    let retained = app.deps.filer.backups(caller, None).await?;
    let found = retained.into_iter().find(|backup| backup.id == id);
    let found = found.and_then(|backup| backup.export.map(|export| (backup, export)));
    let Some((backup, (bytes, digest))) = found else {
        let text = format!("the leading filer has no export of backup {id}; start a new backup");
        return Err(Failure::new(ErrorCode::NotFound, text));
    };
    let key = backup_key(app, id).await?;
    let master_key = key.as_ref().map(|key| key.master.clone());
    let data = match number.checked_sub(1) {
        None => descriptor(app, &backup, bytes, digest, master_key.as_deref()).await?,
        Some(index) if u64::from(index) < BackupPart::count(bytes) => {
            let from = u64::from(index) * BACKUP_PIECE_BYTES as u64;
            app.deps.filer.read_backup(id, from).await?
        }
        Some(_) => {
            let text = format!("`part` is out of range: backup {id} has {} parts", BackupPart::count(bytes));
            return Err(Failure::new(ErrorCode::InvalidArgument, text));
        }
    };
    let (part, bytes) = (BackupPart::new(id, number), data.len() as u32);
    let data = match key {
        // The descriptor stays in plaintext so that recovery can find it. It contains no tenant data.
        Some(key) if number > 0 => app.secrets.encrypt_backup_part(key, part, data).await?,
        Some(_) | None => data,
    };
    let mut attempt = 0;
    loop {
        attempt += 1;
        // Use the large size class, whose volumes have fewer needles for recovery to scan.
        let stored =
            app.writes.writer.store_in(SizeClass::Large, part.key(), Codec::PLAIN, data.clone()).await?;
        let copy = Copy {
            id: CopyId::from_random(app.deps.random.u128()),
            location: Location::Volume { volume: stored.volume, cookie: stored.cookie },
            codec: Codec::PLAIN,
            stored_bytes: data.len() as u32,
            state: CopyState::Live,
        };
        match app.deps.filer.backups(caller, Some(BackupsChange::Stored(id, number, copy))).await {
            // The volume has been abandoned.
            Err(failure) if failure.code == ErrorCode::CopyGone && attempt < APPEND_RETRY.attempts_max => {
                app.writes.writer.avoid(stored.volume);
            }
            recorded => {
                return recorded.map(|_| api::StoredBackupPart { volume: stored.volume, bytes, master_key });
            }
        }
    }
}

/// Returns the backup's encryption key, or `None` if the cluster has no encryption secrets and so does not
/// use encryption.
async fn backup_key(app: &App, id: BackupId) -> Result<Option<WrappedKey>, Failure> {
    if let Some(cached) = app.secrets.cached_backup_secret(id) {
        return Ok(Some(cached));
    }
    let query = MaintainKeys { changes: KeyMaintenance::default(), query: KeysQuery::All(Vec::new()) };
    let first_page = app.deps.filer.call(NO_CALLER, query).await?;
    match first_page.keys.is_empty() {
        true => Ok(None),
        false => app.secrets.generate_backup_secret(id, app.deps.random.as_ref()).await.map(Some),
    }
}

/// Builds the backup's descriptor, which is `backup.json` in a backup directory.
async fn descriptor(
    app: &App,
    backup: &Backup,
    bytes: u64,
    digest: [u8; 32],
    master_key: Option<&str>,
) -> Result<Bytes, Failure> {
    let cluster = app.deps.master.cluster_status().await?.cluster;
    let kept_until = backup
        .remaining_ms
        .map(|remaining_ms| rfc3339(app.deps.clock.wall_ms().saturating_add(remaining_ms)));
    let descriptor = json!({
        "format": 1,
        "id": backup.id.to_string(),
        "cluster": cluster.to_string(),
        "taken": rfc3339(backup.taken_ms),
        "kept_until": kept_until,
        "bytes": bytes,
        "sha256": hex::encode(digest),
        "master_key": master_key,
    });
    Ok(descriptor.to_string().into())
}
