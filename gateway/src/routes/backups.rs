//! Metadata backup routes. They require an administrator, because a backup covers all tenants.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hay_client::filer::{Backup, BackupsChange, KeysDone, KeysWanted};
use hay_common::backup::BackupPart;
use hay_common::date::rfc3339;
use hay_common::encryption::WrappedKey;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{BackupId, CopyId, VolumeId};
use hay_common::limits::BACKUP_PIECE_BYTES;
use hay_common::model::{Codec, Copy, CopyState, Location, SizeClass};
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method, Response, StatusCode};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::json;

use super::table::{Operation, Parameter, Who, run};
use crate::app::{App, token};
use crate::auth::Authenticated;
use crate::limits::BACKUP_KEPT;
use crate::reply::moment::Moment;
use crate::reply::{self, Refusal, Reply, ReplyBody};
use crate::request::query::Query;

pub(super) fn calls() -> Vec<Operation> {
    vec![
        Operation::get("/api/nfs/backups", "listBackups", Who::Administrator)
            .to(run!(call => backups(call.app, &call.caller, (&Method::GET, None))))
            .answers::<BackupsJson>(200)
            .about("Lists the retained metadata backups."),
        Operation::post("/api/nfs/backups", "beginBackup", Who::Administrator)
            .to(run!(call => backups(call.app, &call.caller, (&Method::POST, call.query()))))
            .answers::<BackupsJson>(200)
            .about(
                "Starts a metadata backup and retains the data it references. Returns the same list as \
                 `listBackups`.",
            )
            .query([
                Parameter::number("keep", (1, KEEP_S_MAX), "Retention in seconds. Default: one week."),
                Parameter::text("id", "A client-chosen UUID. Repeating it renews that backup's retention."),
            ])
            .fails([ErrorCode::PreconditionFailed]),
        Operation::delete("/api/nfs/backups/{id}", "releaseBackup", Who::Administrator)
            .to(run!(call => release(call.app, &call.caller, call.names.0)))
            .gives_nothing(204)
            .about("Releases the data retained for a backup."),
        Operation::get("/api/nfs/backups/{id}/rows", "readBackup", Who::Administrator)
            .to(run!(call => rows(call.app, &call.caller, (call.names.0, call.query()))))
            .gives_bytes("application/octet-stream", [200])
            .about("Returns the next bytes of a backup, or an empty body past its end.")
            .query([Parameter::number("from", (0, usize::MAX), "Byte offset to read from.")])
            .fails([ErrorCode::NotFound]),
        Operation::post("/api/nfs/backups/{id}/volumes", "storeBackup", Who::Administrator)
            .to(run!(call => store(call.app, &call.caller, (call.names.0, call.query()))))
            .answers::<StoredPartJson>(200)
            .about("Stores a part of a backup in a volume. A final call without `part` stores a descriptor.")
            .query([Parameter::number("part", (1, u32::MAX as usize), "Number of the 1 MiB part, from 1.")])
            .fails([ErrorCode::NotFound, ErrorCode::KeyUnavailable]),
    ]
}

/// Maximum retention of a backup in seconds: ten years.
const KEEP_S_MAX: usize = 10 * 366 * 24 * 3600;

/// A metadata backup.
#[derive(Serialize, JsonSchema)]
struct BackupJson {
    id: BackupId,
    taken: Moment,
    /// Remaining retention in seconds, or null if the backup is kept until released.
    left_s: Option<u64>,
    /// Whether the cluster was restored from it.
    restored_from: bool,
    /// Size in bytes, or null while the backup is not readable.
    bytes: Option<u64>,
    sha256: Option<String>,
    /// Whether the backup is still being written.
    coming: bool,
    in_volumes: bool,
    problem: Option<String>,
}

impl From<&Backup> for BackupJson {
    fn from(backup: &Backup) -> Self {
        Self {
            id: backup.id,
            taken: Moment::of(backup.taken_ms),
            left_s: backup.left_ms.map(|ms| ms / 1_000),
            restored_from: backup.is_source,
            bytes: backup.rows.map(|(bytes, _)| bytes),
            sha256: backup.rows.map(|(_, digest)| hex::encode(digest)),
            coming: backup.is_coming,
            in_volumes: backup.in_volumes,
            problem: Some(backup.problem.clone()).filter(|problem| !problem.is_empty()),
        }
    }
}

#[derive(Serialize, JsonSchema)]
struct BackupsJson {
    backups: Vec<BackupJson>,
}

/// A part of a backup that was stored in a volume.
#[derive(Serialize, JsonSchema)]
struct StoredPartJson {
    volume: VolumeId,
    bytes: u32,
    /// The master key needed to decrypt the part, if the cluster uses encryption. It must be the same for all
    /// parts of a backup.
    master_key: Option<String>,
}

fn id_of(text: &str) -> Result<BackupId, Failure> {
    text.parse().map_err(|error| Failure::new(ErrorCode::InvalidArgument, format!("{error}")))
}

/// Lists the retained backups. `POST` starts a new one first.
pub(super) async fn backups(
    app: &Arc<App>,
    caller: &Authenticated,
    (method, query): (&Method, Option<&str>),
) -> Result<Reply, Refusal> {
    let by = app.administrator(caller).await?.principal.id;
    let mut change = None;
    if *method == Method::POST {
        let query = Query::parse(query)?;
        let keep = query.count("keep", BACKUP_KEPT.as_secs() as usize, KEEP_S_MAX)?;
        let id = query.text("id").map(id_of).transpose()?;
        let id = id.unwrap_or_else(|| BackupId::from_random(app.deps.random.u128()));
        tracing::info!(%by, %id, "an administrator begins a backup of the metadata");
        change = Some(BackupsChange::Begin(id, Duration::from_secs(keep as u64)));
    }
    let kept = app.deps.filer.backups(token(caller), change).await?;
    let backups = kept.iter().map(BackupJson::from).collect();
    Ok(reply::json(StatusCode::OK, &BackupsJson { backups }))
}

/// Releases the data retained for a backup.
pub(super) async fn release(app: &Arc<App>, caller: &Authenticated, id: &str) -> Result<Reply, Refusal> {
    let by = app.administrator(caller).await?.principal.id;
    let id = id_of(id)?;
    tracing::info!(%by, %id, "an administrator releases a backup of the metadata");
    app.deps.filer.backups(token(caller), Some(BackupsChange::Release(id))).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

/// Returns a piece of a backup starting at byte `from=`, or an empty body past its end.
pub(super) async fn rows(
    app: &Arc<App>,
    caller: &Authenticated,
    (id, query): (&str, Option<&str>),
) -> Result<Reply, Refusal> {
    app.administrator(caller).await?;
    let query = Query::parse(query)?;
    let from = query.text("from").unwrap_or("0").parse::<u64>();
    let from =
        from.map_err(|_| Failure::new(ErrorCode::InvalidArgument, "`from` takes a number of bytes"))?;
    let piece = app.deps.filer.read_backup(id_of(id)?, from).await?;
    let mut reply = Response::new(ReplyBody::whole(piece));
    reply.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    Ok(reply)
}

/// Stores part `part=` (from 1) of a backup in a volume. Without `part`, stores the descriptor, which must
/// come last.
pub(super) async fn store(
    app: &Arc<App>,
    caller: &Authenticated,
    (id, query): (&str, Option<&str>),
) -> Result<Reply, Refusal> {
    app.administrator(caller).await?;
    let id = id_of(id)?;
    let number = Query::parse(query)?.count("part", 0, u32::MAX as usize)? as u32;
    let kept = app.deps.filer.backups(token(caller), None).await?;
    let found = kept.into_iter().find(|backup| backup.id == id);
    let found = found.and_then(|backup| backup.rows.map(|rows| (backup, rows)));
    let Some((backup, (bytes, digest))) = found else {
        let text = format!("the filer that leads has no rows of backup {id}: begin a new one");
        return Err(Failure::new(ErrorCode::NotFound, text).into());
    };
    let key = key_of(app, id).await?;
    let master_key = key.as_ref().map(|key| key.master.clone());
    let data = match number.checked_sub(1) {
        None => about(app, &backup, (bytes, digest), master_key.as_deref()).await?,
        Some(before) if u64::from(before) < BackupPart::count(bytes) => {
            let from = u64::from(before) * BACKUP_PIECE_BYTES as u64;
            app.deps.filer.read_backup(id, from).await?
        }
        Some(_) => {
            let text = format!("backup {id} has {} parts", BackupPart::count(bytes));
            return Err(Failure::new(ErrorCode::InvalidArgument, text).into());
        }
    };
    let (part, bytes) = (BackupPart::new(id, number), data.len() as u32);
    let data = match key {
        // The descriptor stays in plaintext so that recovery can find it. It contains no tenant data.
        Some(key) if number > 0 => app.secrets.seal_part(key, part, data).await?,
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
    Ok(reply::json(StatusCode::OK, &StoredPartJson { volume: stored.volume, bytes, master_key }))
}

/// Returns the backup's encryption key, or `None` if the cluster has no secrets.
async fn key_of(app: &App, id: BackupId) -> Result<Option<WrappedKey>, Failure> {
    if let Some(known) = app.secrets.known_of_backup(id) {
        return Ok(Some(known));
    }
    let first = app.deps.filer.keep_keys(KeysDone::default(), KeysWanted::All(Vec::new())).await?;
    match first.keys.is_empty() {
        true => Ok(None),
        false => app.secrets.draw_for_backup(id, app.deps.random.as_ref()).await.map(Some),
    }
}

/// Builds the backup's descriptor, which is `backup.json` in a backup directory.
async fn about(
    app: &App,
    backup: &Backup,
    (bytes, digest): (u64, [u8; 32]),
    master_key: Option<&str>,
) -> Result<Bytes, Failure> {
    let cluster = app.deps.master.cluster_status().await?.cluster;
    let kept_until = backup.left_ms.map(|left| rfc3339(app.deps.clock.wall_ms().saturating_add(left)));
    let about = json!({
        "format": 1,
        "id": backup.id.to_string(),
        "cluster": cluster.to_string(),
        "taken": rfc3339(backup.taken_ms),
        "kept_until": kept_until,
        "bytes": bytes,
        "sha256": hex::encode(digest),
        "master_key": master_key,
    });
    Ok(about.to_string().into())
}
