//! `hay filer backup`.

use std::collections::BTreeSet;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

use hay_command::{Context, Exit, Progress, Stop};
use hay_common::backup::BackupPart;
use hay_common::disk::{RealDisk, atomic_publish};
use hay_common::ids::BackupId;
use hay_common::units::{show_bytes, show_span, show_time};
use serde_json::{Value, json};

use super::fields::{list, text};
use crate::ask::confirm;
use crate::flags::BackupArgs;
use crate::offline::{BackupDirectory, MANIFEST, Manifest, ROWS, sum};

/// Polling interval while the filer writes a backup.
const LOOK: Duration = Duration::from_millis(200);

/// Takes a backup, lists the retained backups, or releases one.
pub async fn backup(args: BackupArgs, context: Context) -> Result<Exit, Stop> {
    match (args.to, args.release) {
        _ if args.into_volumes => into_volumes(args.keep, &context).await,
        (Some(to), _) => make(&to, args.keep, &context).await,
        (None, Some(id)) => release(id, (args.dry_run, args.yes), &context).await,
        (None, None) => show(&context).await,
    }
}

/// Releases a backup. An unknown id counts as already released and needs no confirmation.
async fn release(id: BackupId, (dry_run, yes): (bool, bool), context: &Context) -> Result<Exit, Stop> {
    let (id, kept) = (id.to_string(), context.client.backups().await?);
    let found = list(&kept, &["backups"]).iter().find(|backup| text(backup, "id") == id);
    if let Some(backup) = found.filter(|_| !dry_run) {
        let question = format!("Release backup {id} of {}? Then {}.", text(backup, "taken"), loss(backup));
        let unasked = "what only this backup refers to can't be had back, and there is no terminal to ask on: add --yes";
        confirm(yes, &question, unasked, "nothing was released")?;
        context.client.release_backup(&id).await?;
    }
    if context.out.json() {
        context.out.value(&match dry_run {
            true => json!({ "dry_run": true, "would_release": found }),
            false => json!({ "released": id }),
        })?;
        return Ok(Exit::Ok);
    }
    context.out.line(match found {
        None => format!("backup {id} is not kept: there is nothing to release"),
        Some(backup) if dry_run => {
            format!("backup {id} of {} would be released: then {}", text(backup, "taken"), loss(backup))
        }
        Some(_) => format!("backup {id} is released: what only it referred to goes in its time"),
    })?;
    Ok(Exit::Ok)
}

/// Describes the data that releasing `backup` would permanently delete.
fn loss(backup: &Value) -> String {
    let is_in_volumes = backup.get("in_volumes").and_then(Value::as_bool) == Some(true);
    let more = match backup.get("left_s").and_then(Value::as_u64) {
        // Only a backup that the metadata was restored from has no expiry. It is all that protects contents
        // stored after it.
        None => ", and so may be what was stored after it and has no name",
        Some(_) if is_in_volumes => ", and so is the backup itself",
        Some(_) => "",
    };
    format!("what only it refers to is deleted{more}")
}

async fn show(context: &Context) -> Result<Exit, Stop> {
    let kept = context.client.backups().await?;
    if context.out.json() {
        context.out.value(&kept)?;
        return Ok(Exit::Ok);
    }
    for backup in list(&kept, &["backups"]) {
        let left = match backup.get("left_s").and_then(Value::as_u64) {
            Some(left) => format!("kept for {} more", show_span(left * 1_000)),
            None => "kept until it is released".to_owned(),
        };
        let is_source = backup.get("restored_from").and_then(Value::as_bool) == Some(true);
        let source = if is_source { "; the metadata came from it" } else { "" };
        let is_in_volumes = backup.get("in_volumes").and_then(Value::as_bool) == Some(true);
        let place = if is_in_volumes { "; it is in the volumes" } else { "" };
        context.out.line(format_args!(
            "{}  {}  {left}{source}{place}",
            text(backup, "id"),
            text(backup, "taken")
        ))?;
    }
    Ok(Exit::Ok)
}

fn told(path: &Path) -> impl Fn(std::io::Error) -> Stop {
    move |error| Stop::local(format!("{}: {error}", path.display()))
}

async fn make(to: &Path, keep: Duration, context: &Context) -> Result<Exit, Stop> {
    let _directory = BackupDirectory::create(to).map_err(told(to))?;
    let cluster = context.client.cluster().await?;
    let id = BackupId::from_random(context.client.random().u128()).to_string();
    // Compute the expiry before the backup starts, so that it errs on the early side.
    let keep_ms = u64::try_from(keep.as_millis()).unwrap_or(u64::MAX);
    let kept_until = Some(show_time(context.clock.wall_ms().saturating_add(keep_ms)));
    let made = async {
        context.client.begin_backup(&id, keep.as_secs()).await?;
        fetch(to, &id, context).await
    };
    let (bytes, taken) = match made.await {
        Ok(made) => made,
        Err(stop) => {
            // Release the failed backup so that it pins no contents.
            let _ = context.client.release_backup(&id).await;
            return Err(stop);
        }
    };
    let sha256 = hex::encode(sum(&to.join(ROWS))?);
    let cluster = text(&cluster, "cluster");
    let manifest = Manifest { format: 1, id, cluster, taken, kept_until, bytes, sha256, master_key: None };
    let written = serde_json::to_vec_pretty(&manifest).map_err(std::io::Error::from)?;
    // The manifest is written last and marks the backup as complete.
    let path = to.join(MANIFEST);
    atomic_publish(&RealDisk, &path, &[&written[..], b"\n"].concat()).map_err(told(&path))?;
    if context.out.json() {
        context.out.value(&manifest)?;
    } else {
        context.out.line(format_args!(
            "backup {} of {} is in {}: {}. What it refers to is kept for {}",
            manifest.id,
            manifest.taken,
            to.display(),
            show_bytes(bytes),
            show_span(keep_ms)
        ))?;
    }
    Ok(Exit::Ok)
}

/// Takes a backup and stores it in the cluster's own volumes.
async fn into_volumes(keep: Duration, context: &Context) -> Result<Exit, Stop> {
    let id = BackupId::from_random(context.client.random().u128()).to_string();
    let made = async {
        context.client.begin_backup(&id, keep.as_secs()).await?;
        store(&id, context).await
    };
    let (found, stored) = match made.await {
        Ok(made) => made,
        Err(stop) => {
            // Releasing the backup also deletes the parts stored so far.
            let _ = context.client.release_backup(&id).await;
            return Err(stop);
        }
    };
    let (taken, bytes) =
        (text(&found, "taken"), found.get("bytes").and_then(Value::as_u64).unwrap_or_default());
    if context.out.json() {
        let sha256 = text(&found, "sha256");
        context.out.value(&json!({
            "id": id,
            "taken": taken,
            "bytes": bytes,
            "sha256": sha256,
            "volumes": stored.volumes,
            "master_key": stored.master_key,
        }))?;
    } else {
        let volumes: Vec<String> = stored.volumes.iter().map(ToString::to_string).collect();
        context.out.line(format_args!(
            "backup {id} of {taken} is in the volumes {}: {}. It is kept for {}, with what it refers to. `hay filer find-backup` finds it there when \
             all filers are lost",
            volumes.join(", "),
            show_bytes(bytes),
            show_span(u64::try_from(keep.as_millis()).unwrap_or(u64::MAX))
        ))?;
        if let Some(master) = stored.master_key {
            context.out.line(format_args!(
                "it is encrypted, and opens with master key {master} alone: keep that for as long"
            ))?;
        }
    }
    Ok(Exit::Ok)
}

/// The volumes that hold a backup's parts, and the master key that encrypts them.
#[derive(Default)]
struct Stored {
    volumes: BTreeSet<u64>,
    master_key: Option<String>,
}

/// Stores a backup in volumes, part by part. Returns the filer's description of it and its location.
async fn store(id: &str, context: &Context) -> Result<(Value, Stored), Stop> {
    let found = written(id, context).await?;
    let bytes = found.get("bytes").and_then(Value::as_u64).unwrap_or_default();
    let progress = if context.out.json() { Progress::hidden() } else { Progress::new("backup") };
    progress.expect(bytes);
    let (mut stored, mut masters) = (Stored::default(), BTreeSet::new());
    // The manifest (`None`) is stored last and marks the backup as complete.
    for part in (1..=BackupPart::count(bytes)).map(Some).chain([None]) {
        let answer = context.client.store_backup_part(id, part).await?;
        stored.volumes.extend(answer.get("volume").and_then(Value::as_u64));
        stored.master_key = answer.get("master_key").and_then(Value::as_str).map(str::to_owned);
        masters.insert(stored.master_key.clone());
        if masters.len() > 1 {
            // A restore would need all of these keys, but the operator is told to keep only one.
            return Err(Stop::local(
                "the master key was changed, or contents began to be encrypted, while the backup was made: make it anew",
            ));
        }
        progress.advance(answer.get("bytes").and_then(Value::as_u64).unwrap_or_default());
    }
    progress.finish();
    // Reading at the end lets the filer delete its export file. Errors do not matter: the backup is complete,
    // and the file is removed eventually.
    let _ = context.client.backup_rows(id, bytes).await;
    Ok((found, stored))
}

/// Waits until the filer has exported the backup, and returns the filer's description of it.
async fn written(id: &str, context: &Context) -> Result<Value, Stop> {
    loop {
        let kept = context.client.backups().await?;
        let is_it = |backup: &&Value| text(backup, "id") == id;
        let Some(found) = list(&kept, &["backups"]).iter().find(is_it) else {
            return Err(Stop::local(format!("backup {id} was released while it was made")));
        };
        if let Some(problem) = found.get("problem").and_then(Value::as_str) {
            return Err(Stop::local(problem));
        }
        if found.get("bytes").is_some_and(Value::is_u64) {
            return Ok(found.clone());
        }
        if found.get("coming").and_then(Value::as_bool) != Some(true) {
            return Err(Stop::local("another filer leads now, and has no part of this backup: make it anew"));
        }
        tokio::time::sleep(LOOK).await;
    }
}

/// Downloads and verifies a backup. Returns its size in bytes and the time it was taken.
async fn fetch(to: &Path, id: &str, context: &Context) -> Result<(u64, String), Stop> {
    let found = written(id, context).await?;
    let bytes = found.get("bytes").and_then(Value::as_u64).unwrap_or_default();
    let progress = if context.out.json() { Progress::hidden() } else { Progress::new("backup") };
    progress.expect(bytes);
    let path = to.join(ROWS);
    let mut options = std::fs::File::options();
    let mut file = options.write(true).create_new(true).mode(0o600).open(&path).map_err(told(&path))?;
    let mut done = 0;
    loop {
        let piece = context.client.backup_rows(id, done).await?;
        if piece.is_empty() {
            break;
        }
        file.write_all(&piece).map_err(told(&path))?;
        done += piece.len() as u64;
        progress.advance(piece.len() as u64);
    }
    progress.finish();
    file.sync_all().map_err(told(&path))?;
    if done != bytes || hex::encode(sum(&path)?) != text(&found, "sha256") {
        return Err(Stop::local("what came is not what the filer has written: make the backup anew"));
    }
    Ok((bytes, text(&found, "taken")))
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use hay_command::Output;
    use hay_common::clock::SystemClock;
    use hay_http_client::scripted::{Act, answer, play};

    use super::*;
    use crate::flags::{Cli, Command, FilerCommand};

    #[tokio::test]
    async fn a_backup_is_looked_at_before_it_is_released() {
        let id = "0b7c2f1e-5a7d-4c1b-9e0f-3a6d2c8b1f40";
        let kept = json!({ "backups": [{ "id": id, "left_s": 60 }] });
        let others = json!({ "backups": [{ "id": "another", "left_s": 60 }] });
        // The id is case-insensitive.
        let typed = id.to_uppercase();
        for (flag, kept, requests) in [("--dry-run", &kept, 1), ("--yes", &others, 1), ("--yes", &kept, 2)] {
            let answers =
                [answer("200 OK", "", kept.to_string().as_bytes()), answer("204 No Content", "", b"")];
            let (client, log) = play(answers.into_iter().map(Act::Answer).collect()).await;
            let context = Context { client, out: Output::new(true), clock: SystemClock::shared() };
            let typed = Cli::parse_from(["hay", "filer", "backup", "--release", &typed, flag]);
            let Command::Filer(FilerCommand::Backup(args)) = typed.command else { panic!("another command") };
            assert_eq!(backup(args, context).await, Ok(Exit::Ok));
            let log = log.lock();
            let asked = ["GET /api/nfs/backups ".to_owned(), format!("DELETE /api/nfs/backups/{id} ")];
            assert_eq!(log.len(), requests, "{flag}");
            assert!(log.iter().zip(asked).all(|(log, asked)| log.head.starts_with(&asked)), "{log:?}");
        }
    }

    #[test]
    fn what_goes_with_a_backup_is_said() {
        let told = |left_s: Option<u64>, in_volumes: bool| {
            loss(&json!({ "left_s": left_s, "in_volumes": in_volumes }))
        };
        assert_eq!(told(Some(60), false), "what only it refers to is deleted");
        assert!(told(Some(60), true).ends_with("so is the backup itself"));
        assert!(told(None, true).ends_with("what was stored after it and has no name"));
    }

    #[tokio::test]
    async fn a_backup_in_the_volumes_opens_with_one_master_key() {
        let (old, new) = (Some("old"), Some("new"));
        for (masters, is_good) in
            [([old, old], true), ([None, None], true), ([old, new], false), ([None, new], false)]
        {
            let kept = json!({ "backups": [{ "id": "b", "bytes": 10 }] });
            let parts = masters.map(|master| json!({ "volume": 1, "bytes": 10, "master_key": master }));
            let answers = [kept].into_iter().chain(parts).chain([json!("the rows")]);
            let acts = answers.map(|told| Act::Answer(answer("200 OK", "", told.to_string().as_bytes())));
            let (client, _) = play(acts.collect()).await;
            let context = Context { client, out: Output::new(true), clock: SystemClock::shared() };
            let stored = store("b", &context).await.map(|(_, stored)| stored.master_key);
            assert_eq!(stored.ok(), is_good.then(|| masters[0].map(str::to_owned)), "{masters:?}");
        }
    }
}
