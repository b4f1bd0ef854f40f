//! `hay filer backup`.

use std::collections::BTreeSet;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

use hay_api as api;
use hay_command::{CommandError, Context, Exit, Progress};
use hay_common::backup::BackupPart;
use hay_common::disk::{RealDisk, atomic_publish};
use hay_common::ids::{BackupId, VolumeId};
use hay_common::units::{format_bytes, format_duration, format_time};
use serde_json::json;

use crate::flags::BackupArgs;
use crate::offline::{BackupDirectory, MANIFEST, Manifest, ROWS, sha256_file};
use crate::support::display::{comma_separated, optional, print, text};
use crate::support::prompt::confirm;

/// Polling interval while the filer writes a backup.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Takes a backup, lists the retained backups, or releases one.
pub async fn backup(args: BackupArgs, context: Context) -> Result<Exit, CommandError> {
    match (args.to, args.release) {
        _ if args.into_volumes => back_up_to_volumes(args.keep, &context).await,
        (Some(to), _) => back_up_to_directory(&to, args.keep, &context).await,
        (None, Some(id)) => release(id, args.dry_run, args.yes, &context).await,
        (None, None) => list(&context).await,
    }
}

async fn find(id: BackupId, context: &Context) -> Result<Option<api::Backup>, CommandError> {
    Ok(context.client.backups().await?.backups.into_iter().find(|backup| backup.id == id))
}

/// Releases a backup. An unknown id counts as already released and needs no confirmation.
async fn release(id: BackupId, dry_run: bool, yes: bool, context: &Context) -> Result<Exit, CommandError> {
    let existing = find(id, context).await?;
    if let Some(backup) = existing.as_ref().filter(|_| !dry_run) {
        let question =
            format!("Release backup {id}, taken {}? This {}.", text(&backup.taken), release_effect(backup));
        let no_terminal = "releasing a backup permanently deletes the data that only it references, and there is no terminal to confirm on; add --yes";
        confirm(yes, &question, no_terminal, "the backup was not released")?;
        context.client.release_backup(id).await?;
    }
    let result = match dry_run {
        true => json!({ "dry_run": true, "would_release": existing }),
        false => json!({ "released": id }),
    };
    print(context.out, &result, |_| match &existing {
        None => format!("backup {id} does not exist or was already released"),
        Some(backup) if dry_run => {
            format!(
                "would release backup {id}, taken {}; this {}",
                text(&backup.taken),
                release_effect(backup)
            )
        }
        Some(_) => {
            format!("released backup {id}; garbage collection will delete the data that only it referenced")
        }
    })
}

/// Describes the data that releasing `backup` would permanently delete.
fn release_effect(backup: &api::Backup) -> String {
    let more = match backup.remaining_s {
        // Only a backup that the metadata was restored from has no expiry. The restored metadata does not
        // reference data stored after the backup, so only this backup's retention protects that data.
        None => ", and possibly unreferenced data that was stored after it",
        Some(_) if backup.in_volumes => ", and the backup itself",
        Some(_) => "",
    };
    format!("deletes the data that only this backup references{more}")
}

async fn list(context: &Context) -> Result<Exit, CommandError> {
    let retained = context.client.backups().await?;
    if context.out.json() {
        context.out.value(&json!(retained))?;
        return Ok(Exit::Ok);
    }
    for backup in &retained.backups {
        let retention = match backup.remaining_s {
            Some(seconds) => format!("expires in {}", format_duration(seconds * 1_000)),
            None => "kept until released".to_owned(),
        };
        let source = if backup.restored_from { "; the metadata was restored from it" } else { "" };
        let location = if backup.in_volumes { "; stored in volumes" } else { "" };
        context.out.line(format_args!(
            "{}  {}  {retention}{source}{location}",
            backup.id,
            text(&backup.taken)
        ))?;
    }
    Ok(Exit::Ok)
}

fn io_error(path: &Path) -> impl Fn(std::io::Error) -> CommandError {
    move |error| CommandError::local(format!("{}: {error}", path.display()))
}

/// Starts a backup and runs `transfer`. If either fails, releases the backup, so that it retains no data and
/// any parts stored in volumes are deleted.
async fn with_backup<T>(
    id: BackupId,
    keep: Duration,
    context: &Context,
    transfer: impl Future<Output = Result<T, CommandError>>,
) -> Result<T, CommandError> {
    let result = match context.client.begin_backup(id, keep.as_secs()).await {
        Ok(()) => transfer.await,
        Err(error) => Err(error.into()),
    };
    if result.is_err() {
        let _ = context.client.release_backup(id).await;
    }
    result
}

async fn back_up_to_directory(to: &Path, keep: Duration, context: &Context) -> Result<Exit, CommandError> {
    let _directory = BackupDirectory::create(to).map_err(io_error(to))?;
    let cluster = optional(context.client.cluster_status().await?.cluster);
    let id = BackupId::from_random(context.client.random().u128());
    // Compute the expiry before the backup starts, so that it errs on the early side.
    let keep_ms = u64::try_from(keep.as_millis()).unwrap_or(u64::MAX);
    let kept_until = Some(format_time(context.clock.wall_ms().saturating_add(keep_ms)));
    let (bytes, taken) = with_backup(id, keep, context, download(to, id, context)).await?;
    let sha256 = hex::encode(sha256_file(&to.join(ROWS))?);
    let manifest = Manifest {
        format: 1,
        id: id.to_string(),
        cluster,
        taken,
        kept_until,
        bytes,
        sha256,
        master_key: None,
    };
    let encoded = serde_json::to_vec_pretty(&manifest).map_err(std::io::Error::from)?;
    // The manifest is written last and marks the backup as complete.
    let path = to.join(MANIFEST);
    atomic_publish(&RealDisk, &path, &[&encoded[..], b"\n"].concat()).map_err(io_error(&path))?;
    if context.out.json() {
        context.out.value(&manifest)?;
    } else {
        context.out.line(format_args!(
            "wrote backup {id} ({}, taken {}) to {}; the data it references is kept for {}",
            format_bytes(bytes),
            manifest.taken,
            to.display(),
            format_duration(keep_ms)
        ))?;
    }
    Ok(Exit::Ok)
}

/// Takes a backup and stores it in the cluster's own volumes.
async fn back_up_to_volumes(keep: Duration, context: &Context) -> Result<Exit, CommandError> {
    let id = BackupId::from_random(context.client.random().u128());
    let (backup, location) = with_backup(id, keep, context, store_in_volumes(id, context)).await?;
    let bytes = backup.bytes.unwrap_or_default();
    let result = json!({
        "id": id,
        "taken": backup.taken,
        "bytes": bytes,
        "sha256": backup.sha256,
        "volumes": location.volumes,
        "master_key": location.master_key,
    });
    let mut lines = vec![format!(
        "stored backup {id} ({}, taken {}) in volumes {}; it is kept for {} with the data it references. \
         If all filers are lost, recover it with `hay filer find-backup`",
        format_bytes(bytes),
        text(&backup.taken),
        comma_separated(&location.volumes),
        format_duration(u64::try_from(keep.as_millis()).unwrap_or(u64::MAX))
    )];
    if let Some(key) = location.master_key {
        lines.push(format!(
            "the backup is encrypted with master key {key}; keep that key as long as the backup"
        ));
    }
    print(context.out, &result, |_| lines.join("\n"))
}

/// The volumes that hold a backup's parts, and the master key that encrypts them.
#[derive(Default)]
struct Location {
    volumes: BTreeSet<VolumeId>,
    master_key: Option<String>,
}

/// Stores a backup in volumes, part by part.
async fn store_in_volumes(id: BackupId, context: &Context) -> Result<(api::Backup, Location), CommandError> {
    let backup = wait_for_export(id, context).await?;
    let bytes = backup.bytes.unwrap_or_default();
    let progress = if context.out.json() { Progress::hidden() } else { Progress::new("backup") };
    progress.expect(bytes);
    let (mut location, mut master_keys) = (Location::default(), BTreeSet::new());
    // The manifest (`None`) is stored last and marks the backup as complete.
    for number in (1..=BackupPart::count(bytes)).map(Some).chain([None]) {
        let part = context.client.store_backup_part(id, number).await?;
        location.volumes.insert(part.volume);
        location.master_key.clone_from(&part.master_key);
        master_keys.insert(part.master_key);
        if master_keys.len() > 1 {
            // A restore would need all of these keys, but the operator is told to keep only one.
            return Err(CommandError::local(
                "the master key changed, or encryption was enabled, during the backup; take a new backup",
            ));
        }
        progress.advance(part.bytes.into());
    }
    progress.finish();
    // Reading at the end lets the filer delete its export file. Errors do not matter: the backup is complete,
    // and the file is removed eventually.
    let _ = context.client.read_backup(id, bytes).await;
    Ok((backup, location))
}

/// Waits until the filer has exported the backup.
async fn wait_for_export(id: BackupId, context: &Context) -> Result<api::Backup, CommandError> {
    loop {
        let Some(backup) = find(id, context).await? else {
            return Err(CommandError::local(format!("backup {id} was released while it was in progress")));
        };
        if let Some(problem) = backup.problem {
            return Err(CommandError::local(problem));
        }
        if backup.bytes.is_some() {
            return Ok(backup);
        }
        if !backup.in_progress {
            return Err(CommandError::local("the filer leader changed during the backup; take a new backup"));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Downloads and verifies a backup. Returns its size in bytes and the time it was taken.
async fn download(to: &Path, id: BackupId, context: &Context) -> Result<(u64, String), CommandError> {
    let backup = wait_for_export(id, context).await?;
    let bytes = backup.bytes.unwrap_or_default();
    let progress = if context.out.json() { Progress::hidden() } else { Progress::new("backup") };
    progress.expect(bytes);
    let path = to.join(ROWS);
    let mut options = std::fs::File::options();
    let mut file = options.write(true).create_new(true).mode(0o600).open(&path).map_err(io_error(&path))?;
    let mut offset = 0;
    loop {
        let block = context.client.read_backup(id, offset).await?;
        if block.is_empty() {
            break;
        }
        file.write_all(&block).map_err(io_error(&path))?;
        offset += block.len() as u64;
        progress.advance(block.len() as u64);
    }
    progress.finish();
    file.sync_all().map_err(io_error(&path))?;
    if offset != bytes || Some(hex::encode(sha256_file(&path)?)) != backup.sha256 {
        return Err(CommandError::local(
            "the downloaded backup does not match the filer's size and checksum; take a new backup",
        ));
    }
    Ok((bytes, text(&backup.taken)))
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::admin::filer::FilerCommand;
    use crate::admin::testing::{MockGateway, NO_CONTENT, TIME, merged, parse, parse_command, uuid};
    use crate::syntax::Command;

    const ID: &str = "0b7c2f1e-5a7d-4c1b-9e0f-3a6d2c8b1f40";

    /// Released JSON names: `coming` means in progress, and `left_s` is the remaining retention in seconds.
    fn sample_backup(overrides: Value) -> Value {
        let backup =
            json!({ "id": ID, "taken": TIME, "restored_from": false, "coming": false, "in_volumes": false });
        merged(backup, overrides)
    }

    #[tokio::test]
    async fn release_looks_up_the_backup_first() {
        let retained = json!({ "backups": [sample_backup(json!({ "left_s": 60 }))] });
        let others = json!({ "backups": [sample_backup(json!({ "id": uuid(1), "left_s": 60 }))] });
        let expected = ["GET /api/nfs/backups".to_owned(), format!("DELETE /api/nfs/backups/{ID}")];
        for (flag, list, count) in
            [("--dry-run", &retained, 1), ("--yes", &others, 1), ("--yes", &retained, 2)]
        {
            let gateway = MockGateway::start([list.clone(), NO_CONTENT]).await;
            // The id is case-insensitive.
            let command = parse_command(&["filer", "backup", "--release", &ID.to_uppercase(), flag]);
            let Command::Filer(FilerCommand::Backup(args)) = command else { panic!("wrong command") };
            assert_eq!(backup(args, gateway.context()).await, Ok(Exit::Ok));
            assert_eq!(gateway.requests(), expected[..count], "{flag}");
        }
    }

    #[test]
    fn release_describes_what_is_deleted() {
        let describe = |remaining_s: Option<u64>, in_volumes: bool| {
            release_effect(&parse(sample_backup(json!({ "left_s": remaining_s, "in_volumes": in_volumes }))))
        };
        assert_eq!(describe(Some(60), false), "deletes the data that only this backup references");
        assert!(describe(Some(60), true).ends_with("and the backup itself"));
        assert!(describe(None, true).ends_with("unreferenced data that was stored after it"));
    }

    #[tokio::test]
    async fn backup_in_volumes_requires_a_single_master_key() {
        let (old, new) = (Some("old"), Some("new"));
        for (keys, succeeds) in
            [([old, old], true), ([None, None], true), ([old, new], false), ([None, new], false)]
        {
            let list = json!({ "backups": [sample_backup(json!({ "bytes": 10 }))] });
            let parts = keys.map(|key| json!({ "volume": 1, "bytes": 10, "master_key": key }));
            let gateway =
                MockGateway::start([list].into_iter().chain(parts).chain([json!("export data")])).await;
            let stored = store_in_volumes(ID.parse().unwrap(), &gateway.context()).await;
            let key = stored.ok().map(|(_, location)| location.master_key);
            assert_eq!(key, succeeds.then(|| keys[0].map(str::to_owned)), "{keys:?}");
        }
    }
}
