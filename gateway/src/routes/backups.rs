//! Backups of the metadata, for administrators: they hold what all tenants have.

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
            .about("The backups of the metadata that are kept."),
        Operation::post("/api/nfs/backups", "beginBackup", Who::Administrator)
            .to(run!(call => backups(call.app, &call.caller, (&Method::POST, call.query()))))
            .answers::<BackupsJson>(200)
            .about(
                "Begins a backup of the metadata, and has what it refers to kept. Answers as \
                `listBackups` does.",
            )
            .query([
                Parameter::number("keep", (1, KEEP_S_MAX), "For how many seconds; a week unless it is said."),
                Parameter::text("id", "A UUID of your own: it is one backup however often it is asked for."),
            ])
            .fails([ErrorCode::PreconditionFailed]),
        Operation::delete("/api/nfs/backups/{id}", "releaseBackup", Who::Administrator)
            .to(run!(call => release(call.app, &call.caller, call.names.0)))
            .gives_nothing(204)
            .about("Keeps nothing more for a backup."),
        Operation::get("/api/nfs/backups/{id}/rows", "readBackup", Who::Administrator)
            .to(run!(call => rows(call.app, &call.caller, (call.names.0, call.query()))))
            .gives_bytes("application/octet-stream", [200])
            .about("The next bytes of a backup; none behind its end.")
            .query([Parameter::number("from", (0, usize::MAX), "From which byte on.")])
            .fails([ErrorCode::NotFound]),
        Operation::post("/api/nfs/backups/{id}/volumes", "storeBackup", Who::Administrator)
            .to(run!(call => store(call.app, &call.caller, (call.names.0, call.query()))))
            .answers::<StoredPartJson>(200)
            .about("Stores a part of a backup in a volume; without `part`, at last, what the backup is.")
            .query([Parameter::number("part", (1, u32::MAX as usize), "Which MiB of it, from 1 on.")])
            .fails([ErrorCode::NotFound, ErrorCode::KeyUnavailable]),
    ]
}

/// Seconds that a backup may be kept: ten years.
const KEEP_S_MAX: usize = 10 * 366 * 24 * 3600;

/// A backup of the metadata.
#[derive(Serialize, JsonSchema)]
struct BackupJson {
    id: BackupId,
    taken: Moment,
    /// For how many seconds more it is kept; null: until it is released.
    left_s: Option<u64>,
    /// Whether the cluster was restored from it.
    restored_from: bool,
    /// Stands there once it can be read.
    bytes: Option<u64>,
    sha256: Option<String>,
    /// Whether it is being written.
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

/// A part of a backup that is in a volume.
#[derive(Serialize, JsonSchema)]
struct StoredPartJson {
    volume: VolumeId,
    bytes: u32,
    /// The master key that opens it, where contents of the cluster are encrypted. All parts of a backup have to be kept in the same way.
    master_key: Option<String>,
}

fn id_of(text: &str) -> Result<BackupId, Failure> {
    text.parse().map_err(|error| Failure::new(ErrorCode::InvalidArgument, format!("{error}")))
}

/// Lists the backups that are kept; `POST` begins one.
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

/// Keeps nothing more for a backup.
pub(super) async fn release(app: &Arc<App>, caller: &Authenticated, id: &str) -> Result<Reply, Refusal> {
    let by = app.administrator(caller).await?.principal.id;
    let id = id_of(id)?;
    tracing::info!(%by, %id, "an administrator releases a backup of the metadata");
    app.deps.filer.backups(token(caller), Some(BackupsChange::Release(id))).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

/// A piece of a backup, from byte `from=` on; empty behind its end.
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

/// Stores the part of a backup in a volume that `part=` names, from 1; without it what the backup is, which has to come last.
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
        // What says what the others are is found by whoever looks for it: it tells nothing of what tenants have.
        Some(key) if number > 0 => app.secrets.seal_part(key, part, data).await?,
        Some(_) | None => data,
    };
    let stored_bytes = data.len() as u32;
    // All among large contents, where fewer needles have to be looked at by whoever looks for them.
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

/// What a backup is encrypted with. `None`: nothing in the cluster is.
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

/// What stands in `backup.json` where a backup is in a directory.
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
