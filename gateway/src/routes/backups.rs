//! Metadata backup routes. They require an administrator, because a backup covers all tenants.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hay_api as api;
use hay_client::filer::{Backup, BackupsChange, KeyMaintenance, KeysQuery};
use hay_common::backup::BackupPart;
use hay_common::date::rfc3339;
use hay_common::encryption::WrappedKey;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{BackupId, CopyId};
use hay_common::limits::BACKUP_PIECE_BYTES;
use hay_common::model::{Codec, Copy, CopyState, Location, SizeClass};
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method, Response, StatusCode};
use serde_json::json;

use super::table::{AccessLevel, Operation, Parameter, handler};
use crate::app::{App, token};
use crate::auth::Authenticated;
use crate::limits::BACKUP_RETENTION_DEFAULT;
use crate::reply::{self, HttpError, Reply, ReplyBody};
use crate::request::query::Query;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        Operation::get("/api/nfs/backups", "listBackups", AccessLevel::Administrator)
            .handler(handler!(call => backups(call.app, &call.caller, (&Method::GET, None))))
            .json_response::<api::BackupList>(200)
            .summary("Lists the retained metadata backups."),
        Operation::post("/api/nfs/backups", "beginBackup", AccessLevel::Administrator)
            .handler(handler!(call => backups(call.app, &call.caller, (&Method::POST, call.query()))))
            .json_response::<api::BackupList>(200)
            .summary(
                "Starts a metadata backup and retains the data it references. Returns the same list as \
                 `listBackups`.",
            )
            .query([
                Parameter::number("keep", (1, RETENTION_S_MAX), "Retention in seconds. Default: one week."),
                Parameter::text("id", "A client-chosen UUID. Repeating it renews that backup's retention."),
            ])
            .errors([ErrorCode::PreconditionFailed]),
        Operation::delete("/api/nfs/backups/{id}", "releaseBackup", AccessLevel::Administrator)
            .handler(handler!(call => release(call.app, &call.caller, call.params.0)))
            .empty_response(204)
            .summary("Releases the data retained for a backup."),
        Operation::get("/api/nfs/backups/{id}/rows", "readBackup", AccessLevel::Administrator)
            .handler(handler!(call => export(call.app, &call.caller, (call.params.0, call.query()))))
            .binary_response("application/octet-stream", [200])
            .summary("Returns the next bytes of a backup, or an empty body past its end.")
            .query([Parameter::number("from", (0, usize::MAX), "Byte offset to read from.")])
            .errors([ErrorCode::NotFound]),
        Operation::post("/api/nfs/backups/{id}/volumes", "storeBackup", AccessLevel::Administrator)
            .handler(handler!(call => store(call.app, &call.caller, (call.params.0, call.query()))))
            .json_response::<api::StoredBackupPart>(200)
            .summary(
                "Stores a part of a backup in a volume. A final call without `part` stores a descriptor.",
            )
            .query([Parameter::number("part", (1, u32::MAX as usize), "Number of the 1 MiB part, from 1.")])
            .errors([ErrorCode::NotFound, ErrorCode::KeyUnavailable]),
    ]
}

/// Maximum retention of a backup in seconds: ten years.
const RETENTION_S_MAX: usize = 10 * 366 * 24 * 3600;

fn backup_json(backup: &Backup) -> api::Backup {
    api::Backup {
        id: backup.id,
        taken: api::Timestamp::from_unix_ms(backup.taken_ms),
        remaining_s: backup.remaining_ms.map(|ms| ms / 1_000),
        restored_from: backup.is_source,
        bytes: backup.export.map(|(bytes, _)| bytes),
        sha256: backup.export.map(|(_, digest)| hex::encode(digest)),
        in_progress: backup.is_exporting,
        in_volumes: backup.in_volumes,
        problem: Some(backup.problem.clone()).filter(|problem| !problem.is_empty()),
    }
}

fn parse_backup_id(text: &str) -> Result<BackupId, Failure> {
    text.parse().map_err(|error| Failure::new(ErrorCode::InvalidArgument, format!("{error}")))
}

/// Lists the retained backups. `POST` starts a new one first.
pub(super) async fn backups(
    app: &Arc<App>,
    caller: &Authenticated,
    (method, query): (&Method, Option<&str>),
) -> Result<Reply, HttpError> {
    let admin_id = app.administrator(caller).await?.principal.id;
    let mut change = None;
    if *method == Method::POST {
        let query = Query::parse(query)?;
        let retention_s =
            query.count("keep", BACKUP_RETENTION_DEFAULT.as_secs() as usize, RETENTION_S_MAX)?;
        let id = query.text("id").map(parse_backup_id).transpose()?;
        let id = id.unwrap_or_else(|| BackupId::from_random(app.deps.random.u128()));
        tracing::info!(by = %admin_id, %id, "metadata backup requested");
        change = Some(BackupsChange::Begin(id, Duration::from_secs(retention_s as u64)));
    }
    let retained = app.deps.filer.backups(token(caller), change).await?;
    let backups = retained.iter().map(backup_json).collect();
    Ok(reply::json(StatusCode::OK, &api::BackupList { backups }))
}

/// Releases the data retained for a backup.
pub(super) async fn release(app: &Arc<App>, caller: &Authenticated, id: &str) -> Result<Reply, HttpError> {
    let admin_id = app.administrator(caller).await?.principal.id;
    let id = parse_backup_id(id)?;
    tracing::info!(by = %admin_id, %id, "metadata backup release requested");
    app.deps.filer.backups(token(caller), Some(BackupsChange::Release(id))).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

/// Returns the next bytes of a backup, starting at byte `from=`, or an empty body past its end.
pub(super) async fn export(
    app: &Arc<App>,
    caller: &Authenticated,
    (id, query): (&str, Option<&str>),
) -> Result<Reply, HttpError> {
    app.administrator(caller).await?;
    let query = Query::parse(query)?;
    let from = query.text("from").unwrap_or("0").parse::<u64>();
    let from = from.map_err(|_| Failure::new(ErrorCode::InvalidArgument, "`from` must be a byte offset"))?;
    let data = app.deps.filer.read_backup(parse_backup_id(id)?, from).await?;
    let mut reply = Response::new(ReplyBody::full(data));
    reply.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    Ok(reply)
}

/// Stores part `part=` (from 1) of a backup in a volume. Without `part`, stores the descriptor, which must
/// come last.
pub(super) async fn store(
    app: &Arc<App>,
    caller: &Authenticated,
    (id, query): (&str, Option<&str>),
) -> Result<Reply, HttpError> {
    app.administrator(caller).await?;
    let id = parse_backup_id(id)?;
    let number = Query::parse(query)?.count("part", 0, u32::MAX as usize)? as u32;
    let retained = app.deps.filer.backups(token(caller), None).await?;
    let found = retained.into_iter().find(|backup| backup.id == id);
    let found = found.and_then(|backup| backup.export.map(|export| (backup, export)));
    let Some((backup, (bytes, digest))) = found else {
        let text = format!("the leading filer has no export of backup {id}; start a new backup");
        return Err(Failure::new(ErrorCode::NotFound, text).into());
    };
    let key = backup_key(app, id).await?;
    let master_key = key.as_ref().map(|key| key.master.clone());
    let data = match number.checked_sub(1) {
        None => descriptor(app, &backup, (bytes, digest), master_key.as_deref()).await?,
        Some(index) if u64::from(index) < BackupPart::count(bytes) => {
            let from = u64::from(index) * BACKUP_PIECE_BYTES as u64;
            app.deps.filer.read_backup(id, from).await?
        }
        Some(_) => {
            let text = format!("`part` is out of range: backup {id} has {} parts", BackupPart::count(bytes));
            return Err(Failure::new(ErrorCode::InvalidArgument, text).into());
        }
    };
    let (part, bytes) = (BackupPart::new(id, number), data.len() as u32);
    let data = match key {
        // The descriptor stays in plaintext so that recovery can find it. It contains no tenant data.
        Some(key) if number > 0 => app.secrets.encrypt_backup_part(key, part, data).await?,
        Some(_) | None => data,
    };
    let stored_bytes = data.len() as u32;
    // Use the large size class, whose volumes have fewer needles for recovery to scan.
    let stored = app.writer.store_in(SizeClass::Large, part.key(), Codec::PLAIN, data).await?;
    let copy = Copy {
        id: CopyId::from_random(app.deps.random.u128()),
        location: Location::Volume { volume: stored.volume, cookie: stored.cookie },
        codec: Codec::PLAIN,
        stored_bytes,
        state: CopyState::Live,
    };
    app.deps.filer.backups(token(caller), Some(BackupsChange::Stored(id, number, copy))).await?;
    Ok(reply::json(StatusCode::OK, &api::StoredBackupPart { volume: stored.volume, bytes, master_key }))
}

/// Returns the backup's encryption key, or `None` if the cluster has no encryption secrets and so does not
/// use encryption.
async fn backup_key(app: &App, id: BackupId) -> Result<Option<WrappedKey>, Failure> {
    if let Some(cached) = app.secrets.cached_backup_secret(id) {
        return Ok(Some(cached));
    }
    let first_page =
        app.deps.filer.maintain_keys(KeyMaintenance::default(), KeysQuery::All(Vec::new())).await?;
    match first_page.keys.is_empty() {
        true => Ok(None),
        false => app.secrets.generate_backup_secret(id, app.deps.random.as_ref()).await.map(Some),
    }
}

/// Builds the backup's descriptor, which is `backup.json` in a backup directory.
async fn descriptor(
    app: &App,
    backup: &Backup,
    (bytes, digest): (u64, [u8; 32]),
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
