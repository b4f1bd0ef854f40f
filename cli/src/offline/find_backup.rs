//! `hay filer find-backup`: retrieves a backup from the volumes when no filer is left to locate it.
//!
//! A backup is stored as numbered parts, one needle each; part 0 is its manifest. Parts are recognisable by
//! their needle keys (`hay_common::backup`), so the command scans the keys of the volumes. It scans each
//! replica separately, because one may have lost needles that another still has.

use std::collections::BTreeMap;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream;
use hay_cluster_client::group::{Members, masters};
use hay_cluster_client::master::VolumeInfo;
use hay_cluster_client::volume::NeedleRange;
use hay_cluster_client::{Peers, ReplicaReader};
use hay_command::{CommandError, Exit, Output, Progress};
use hay_common::backup::BackupPart;
use hay_common::clock::SystemClock;
use hay_common::disk::{RealDisk, atomic_publish};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{BackupId, Cookie, NodeId, VolumeId};
use hay_common::model::{SizeClass, VolumeState};
use hay_common::random::SharedRandom;
use hay_common::text::escape_controls;
use hay_common::units::{format_bytes, pluralize};
use hay_gateway::BackupDecryptor;
use hay_rpc::credential::ClusterKey;
use hay_rpc::tls::InternalTls;
use hay_rpc::{Credentials, Peer, Role};
use hay_server::standalone::OfflineStore;
use indicatif::ProgressBar;
use serde_json::{Value, json};

use super::backup_directory::{BackupDirectory, MANIFEST, Manifest, ROWS, sha256_file};
use super::errors::local_error;
use crate::flags::FindBackupArgs;
use crate::limits::BACKUP_SCANS_MAX;

/// Number of parts read concurrently.
const READ_CONCURRENCY: usize = 4;

/// The location of a needle on one server.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Location {
    address: String,
    volume: VolumeId,
    cookie: Cookie,
    length: u32,
}

/// The locations of each part. Some may be ordinary contents whose keys happen to match.
type PartLocations = BTreeMap<BackupPart, Vec<Location>>;

/// A backup whose manifest (part 0) was found.
#[derive(Debug, Clone)]
struct FoundBackup {
    part: BackupPart,
    manifest: Manifest,
    /// Number of parts that were not found.
    missing_parts: u64,
}

/// Returns the decryptor for a backup's parts, or `None` if they are not encrypted.
fn decryptor(args: &FindBackupArgs, manifest: &Manifest) -> Result<Option<BackupDecryptor>, CommandError> {
    let Some(key_name) = &manifest.master_key else { return Ok(None) };
    let keys = args.master_key.keys().map_err(|error| CommandError::usage(format!("{error:#}")))?;
    if keys.is_none() {
        let text = format!(
            "backup {} is encrypted with master key {key_name}; set --master-key-file or --vault-address",
            manifest.id
        );
        return Err(CommandError::usage(text));
    }
    Ok(Some(BackupDecryptor::new(keys, SystemClock::shared())))
}

/// Scans the volumes for backups, and lists them or downloads one.
pub async fn find_backup(
    args: FindBackupArgs,
    out: Output,
    random: SharedRandom,
) -> Result<Exit, CommandError> {
    match &args.dir {
        Some(dir) => {
            let store = OfflineStore::open(dir, random).await.map_err(local_error)?;
            let result = find(&args, &store.reader, out).await;
            store.close().await;
            result
        }
        None => find(&args, &connect_to_cluster(&args, &random)?, out).await,
    }
}

/// Connects to the masters and volume servers with a filer's credentials.
fn connect_to_cluster(args: &FindBackupArgs, random: &SharedRandom) -> Result<ReplicaReader, CommandError> {
    let path =
        args.cluster_key.as_deref().ok_or_else(|| CommandError::usage("--masters requires --cluster-key"))?;
    let key = ClusterKey::load(&RealDisk, path).map_err(local_error)?;
    let key =
        key.ok_or_else(|| CommandError::usage(format!("cluster key file {} not found", path.display())))?;
    let settings =
        args.tls.settings(args.insecure_no_tls).map_err(|error| CommandError::usage(error.to_string()))?;
    let (clock, peer) =
        (SystemClock::shared(), Peer { role: Role::Filer, node: NodeId::from_random(random.u128()) });
    let tls = InternalTls::new(settings, &key, peer.role, clock.clone()).map_err(local_error)?;
    let signer = Credentials::new(Arc::new(key), peer, clock.clone()).with_tls(tls);
    let members = Members::from_addresses(&args.masters)
        .map_err(|error| CommandError::usage(format!("--masters: {error}")))?;
    Ok(ReplicaReader::new(masters(members, &signer, clock, random.clone()), Peers::new(Some(signer))))
}

async fn find(args: &FindBackupArgs, reader: &ReplicaReader, out: Output) -> Result<Exit, CommandError> {
    let masters_error = |failure: Failure| {
        CommandError::local(format!("cannot get the volume list from the masters: {}", failure.message))
    };
    let mut volumes = reader.volumes().await.map_err(masters_error)?;
    volumes.retain(|volume| {
        volume.class == SizeClass::Large
            && volume.state != VolumeState::Creating
            && (args.volumes.is_empty() || args.volumes.contains(&volume.id.0))
    });
    let (parts, unscanned) = scan_volumes(reader, &volumes, out).await;
    for (volume, cause) in &unscanned {
        out.note(format_args!("volume {volume} could not be scanned and may hold a newer backup: {cause}"));
    }
    let (backups, unreadable) = read_manifests(reader, &parts, out).await;
    let Some(to) = &args.to else {
        show(&backups, &unscanned, out)?;
        return Ok(if unscanned.is_empty() && unreadable == 0 { Exit::Ok } else { Exit::Partial });
    };
    check_no_newer_backup_possible(args.backup.as_deref(), unscanned.len(), unreadable)?;
    let chosen = choose(&backups, args.backup.as_deref())?;
    let from = PartReader { reader, parts: &parts, decryptor: decryptor(args, &chosen.manifest)? };
    // The downloaded backup is not encrypted.
    let manifest = Manifest { master_key: None, ..chosen.manifest.clone() };
    fetch(&from, chosen.part, &manifest, to, out).await?;
    if out.json() {
        out.value(&manifest)?;
    } else {
        out.line(format_args!(
            "downloaded backup {}, taken at {}, to {} ({}); restore it with `hay filer restore --from`",
            chosen.manifest.id,
            chosen.manifest.taken,
            to.display(),
            format_bytes(chosen.manifest.bytes)
        ))?;
    }
    Ok(Exit::Ok)
}

/// Scans `volumes`. Returns the parts found, and the volumes that could not be scanned with the reasons.
async fn scan_volumes(
    reader: &ReplicaReader,
    volumes: &[VolumeInfo],
    out: Output,
) -> (PartLocations, Vec<(VolumeId, String)>) {
    let bar = if out.json() { ProgressBar::hidden() } else { ProgressBar::new(volumes.len() as u64) };
    let (mut parts, mut unscanned) = (PartLocations::new(), Vec::new());
    let scans = volumes.iter().map(|volume| async move { (volume.id, scan_volume(reader, volume).await) });
    let mut scans = stream::iter(scans).buffer_unordered(BACKUP_SCANS_MAX);
    while let Some((volume, scanned)) = scans.next().await {
        bar.inc(1);
        match scanned {
            Ok(locations) => locations
                .into_iter()
                .for_each(|(part, location)| parts.entry(part).or_default().push(location)),
            // The masters drop empty volumes at any time.
            Err(_)
                if reader
                    .volume(volume)
                    .await
                    .is_err_and(|error| error.code == ErrorCode::VolumeNotFound) => {}
            Err(cause) => unscanned.push((volume, cause)),
        }
    }
    bar.finish_and_clear();
    (parts, unscanned)
}

/// Scans all live replicas of one volume. Fails with a reason if no complete replica could be scanned.
async fn scan_volume(
    reader: &ReplicaReader,
    volume: &VolumeInfo,
) -> Result<Vec<(BackupPart, Location)>, String> {
    let any_alive = volume.members.iter().any(|member| member.alive);
    // Newly started masters consider no server alive yet, so try all in that case.
    let candidates = volume.members.iter().filter(|member| member.alive || !any_alive);
    let (mut locations, mut is_scanned, mut cause) =
        (Vec::new(), false, "no server has a complete replica".to_owned());
    for member in candidates {
        match scan_replica(reader, &member.address, volume.id).await {
            Ok(parts) => {
                // A replica that is still being copied has only some of the needles.
                is_scanned |= !member.filling;
                locations.extend(parts);
            }
            Err(failure) => cause = format!("{}: {}", member.address, failure.message),
        }
    }
    if is_scanned { Ok(locations) } else { Err(cause) }
}

async fn scan_replica(
    reader: &ReplicaReader,
    address: &str,
    volume: VolumeId,
) -> Result<Vec<(BackupPart, Location)>, Failure> {
    let (mut locations, mut cursor) = (Vec::new(), None);
    loop {
        let page = reader.list_allowing_stale(address, volume, cursor).await?;
        for needle in page.needles {
            let location = Location {
                address: address.to_owned(),
                volume,
                cookie: needle.cookie,
                length: needle.length,
            };
            locations.extend(BackupPart::from_key(needle.key).map(|part| (part, location)));
        }
        cursor = page.next;
        if cursor.is_none() {
            return Ok(locations);
        }
    }
}

/// Reads and decrypts the parts of a backup.
struct PartReader<'s> {
    reader: &'s ReplicaReader,
    parts: &'s PartLocations,
    decryptor: Option<BackupDecryptor>,
}

impl PartReader<'_> {
    /// Reads a part from the first replica that returns it.
    async fn read(&self, part: BackupPart) -> Result<Bytes, CommandError> {
        let mut cause = "it was not found in any volume".to_owned();
        for location in self.parts.get(&part).map_or(&[][..], Vec::as_slice) {
            match self.read_at(part, location).await {
                Ok(data) => return Ok(data),
                Err(failure) => {
                    cause = format!("{}, volume {}: {}", location.address, location.volume, failure.message)
                }
            }
        }
        Err(CommandError::local(format!("cannot read part {} of the backup: {cause}", part.number)))
    }

    async fn read_at(&self, part: BackupPart, location: &Location) -> Result<Bytes, Failure> {
        let Location { address, volume, cookie, length } = location;
        let range =
            NeedleRange { volume: *volume, key: part.key(), cookie: *cookie, offset: 0, length: *length };
        let bytes = self.reader.read(address, range).await?;
        match &self.decryptor {
            Some(decryptor) => decryptor.decrypt(part, &bytes).await,
            None => Ok(bytes),
        }
    }
}

/// Returns the backups that the parts belong to, newest first, and the number of unreadable manifests.
async fn read_manifests(
    reader: &ReplicaReader,
    parts: &PartLocations,
    out: Output,
) -> (Vec<FoundBackup>, usize) {
    let (mut backups, mut unreadable) = (Vec::new(), 0);
    // Manifests are never encrypted.
    let from = PartReader { reader, parts, decryptor: None };
    for part in parts.keys().filter(|part| part.number == 0) {
        match from.read(*part).await {
            Ok(data) => backups.extend(parse_manifest(*part, &data, parts)),
            Err(error) => {
                unreadable += 1;
                out.note(format_args!("skipped a backup with an unreadable manifest: {}", error.message));
            }
        }
    }
    backups.sort_by(|a, b| b.manifest.taken.cmp(&a.manifest.taken));
    (backups, unreadable)
}

/// Fails if a newer backup might be unreachable, unless the user named a specific one.
fn check_no_newer_backup_possible(
    wanted: Option<&str>,
    unscanned: usize,
    unreadable: usize,
) -> Result<(), CommandError> {
    if wanted.is_some() || unscanned + unreadable == 0 {
        return Ok(());
    }
    let message = format!(
        "{} and {} are unreadable, so a newer backup may exist; start the missing servers, or choose one \
         with --backup (see --list)",
        pluralize(unscanned as u64, "volume", "volumes"),
        pluralize(unreadable as u64, "backup", "backups")
    );
    Err(CommandError { exit: Exit::NotFound, code: "not_found".into(), message })
}

/// Parses a backup's manifest. Returns `None` for an ordinary content whose key happens to match.
fn parse_manifest(part: BackupPart, data: &[u8], parts: &PartLocations) -> Option<FoundBackup> {
    let manifest: Manifest = serde_json::from_slice(data).ok()?;
    let id: BackupId = manifest.id.parse().ok()?;
    let numbers = 1..=BackupPart::count(manifest.bytes);
    let is_present = |number: u64| parts.contains_key(&BackupPart { number: number as u32, ..part });
    let missing_parts = numbers.filter(|number| !is_present(*number)).count() as u64;
    (BackupPart::new(id, 0) == part).then_some(FoundBackup { part, manifest, missing_parts })
}

/// Chooses the requested backup, or else the newest. Never falls back to an older one, because the missing
/// parts may be on a server that is only temporarily down.
fn choose<'f>(backups: &'f [FoundBackup], wanted: Option<&str>) -> Result<&'f FoundBackup, CommandError> {
    let not_found =
        |message: String| CommandError { exit: Exit::NotFound, code: "not_found".into(), message };
    let chosen = match wanted {
        Some(id) => backups.iter().find(|backup| backup.manifest.id == id),
        None => backups.first(),
    };
    let Some(chosen) = chosen else {
        let subject = wanted.map_or_else(|| "no backup".to_owned(), |id| format!("no backup with id {id}"));
        return Err(not_found(format!("found {subject} in the volumes that could be scanned")));
    };
    if chosen.missing_parts == 0 {
        return Ok(chosen);
    }
    let older = backups.iter().find(|older| older.missing_parts == 0).map_or_else(String::new, |older| {
        format!(", or use the backup taken at {} with --backup {}", older.manifest.taken, older.manifest.id)
    });
    Err(not_found(format!(
        "backup {}, taken at {}, is incomplete: {} not on any reachable server; start the missing servers{older}",
        chosen.manifest.id,
        chosen.manifest.taken,
        pluralize(chosen.missing_parts, "part is", "parts are")
    )))
}

fn show(backups: &[FoundBackup], unscanned: &[(VolumeId, String)], out: Output) -> Result<(), CommandError> {
    if out.json() {
        let backup = |backup: &FoundBackup| json!({ "backup": backup.manifest, "missing_parts": backup.missing_parts });
        let problems: Vec<Value> =
            unscanned.iter().map(|(volume, cause)| json!({ "volume": volume.0, "problem": cause })).collect();
        // `unseen` lists the volumes that could not be scanned.
        out.value(&json!({ "backups": backups.iter().map(backup).collect::<Vec<_>>(), "unseen": problems }))?;
        return Ok(());
    }
    for FoundBackup { manifest, missing_parts, .. } in backups {
        let state = match missing_parts {
            0 => "complete".to_owned(),
            missing_parts => format!("{} not found", pluralize(*missing_parts, "part", "parts")),
        };
        let size = format_bytes(manifest.bytes);
        let key =
            manifest.master_key.as_ref().map(|key| format!(", encrypted with {}", escape_controls(key)));
        let key = key.unwrap_or_default();
        out.line(format_args!("{}  {}  {size}  {state}{key}", manifest.id, manifest.taken))?;
    }
    Ok(())
}

/// Downloads a backup into the new directory `to`, in the layout of `hay filer backup --to`.
async fn fetch(
    from: &PartReader<'_>,
    first: BackupPart,
    manifest: &Manifest,
    to: &Path,
    out: Output,
) -> Result<(), CommandError> {
    let io_error = |path: &Path| {
        let path = path.display().to_string();
        move |error: std::io::Error| CommandError::local(format!("{path}: {error}"))
    };
    if from.decryptor.is_some() {
        // Detect a wrong master key before creating anything.
        from.read(BackupPart { number: 1, ..first }).await?;
    }
    let _directory = BackupDirectory::create(to).map_err(io_error(to))?;
    let path = to.join(ROWS);
    let mut options = std::fs::File::options();
    let mut file = options.write(true).create_new(true).mode(0o600).open(&path).map_err(io_error(&path))?;
    let progress = if out.json() { Progress::hidden() } else { Progress::new("backup") };
    progress.expect(manifest.bytes);
    let reads = (1..=BackupPart::count(manifest.bytes))
        .map(|number| from.read(BackupPart { number: number as u32, ..first }));
    let mut reads = stream::iter(reads).buffered(READ_CONCURRENCY);
    while let Some(data) = reads.next().await {
        let data = data?;
        file.write_all(&data).map_err(io_error(&path))?;
        progress.advance(data.len() as u64);
    }
    progress.finish();
    file.sync_all().map_err(io_error(&path))?;
    if hex::encode(sha256_file(&path)?) != manifest.sha256 {
        return Err(CommandError::local(format!(
            "{} is corrupt: its SHA-256 does not match the backup's manifest",
            path.display()
        )));
    }
    // The manifest is written last and marks the backup as complete.
    let path = to.join(MANIFEST);
    let manifest = serde_json::to_vec_pretty(manifest).map_err(std::io::Error::from)?;
    atomic_publish(&RealDisk, &path, &[&manifest[..], b"\n"].concat()).map_err(io_error(&path))
}

#[cfg(test)]
mod tests {
    use super::*;
    use hay_common::limits::BACKUP_PIECE_BYTES;

    fn manifest(id: &str, taken: &str) -> Manifest {
        Manifest {
            format: 1,
            id: id.to_owned(),
            cluster: String::new(),
            taken: taken.to_owned(),
            kept_until: None,
            bytes: 2 * BACKUP_PIECE_BYTES as u64,
            sha256: String::new(),
            master_key: None,
        }
    }

    const OLD: &str = "0b7c2f1e-5a7d-4c1b-9e0f-3a6d2c8b1f40";
    const NEW: &str = "1b7c2f1e-5a7d-4c1b-9e0f-3a6d2c8b1f40";

    /// Two backups, of which only these parts exist.
    fn backups_with_parts(parts: &[(&str, u32)]) -> Vec<FoundBackup> {
        let part = |(id, number): &(&str, u32)| (BackupPart::new(id.parse().unwrap(), *number), Vec::new());
        let parts: PartLocations = parts.iter().map(part).collect();
        let backup = |id: &str, taken: &str| {
            let data = serde_json::to_vec(&manifest(id, taken)).unwrap();
            parse_manifest(BackupPart::new(id.parse().unwrap(), 0), &data, &parts).unwrap()
        };
        vec![backup(NEW, "2026-02"), backup(OLD, "2026-01")]
    }

    #[test]
    fn newest_backup_is_default_and_never_skipped() {
        let complete = backups_with_parts(&[(NEW, 1), (NEW, 2), (OLD, 1), (OLD, 2)]);
        assert_eq!(choose(&complete, None).unwrap().manifest.id, NEW);
        assert_eq!(choose(&complete, Some(OLD)).unwrap().manifest.id, OLD);
        let incomplete = backups_with_parts(&[(NEW, 2), (OLD, 1), (OLD, 2)]);
        let message = choose(&incomplete, None).unwrap_err().message;
        assert!(message.contains("1 part is") && message.contains(OLD), "{message}");
        assert_eq!(choose(&[], None).unwrap_err().exit, Exit::NotFound);
        assert_eq!(choose(&complete, Some("other")).unwrap_err().exit, Exit::NotFound);
    }

    #[test]
    fn ordinary_content_is_not_a_backup() {
        let part = BackupPart::new(NEW.parse().unwrap(), 0);
        assert!(parse_manifest(part, b"ordinary file content", &PartLocations::new()).is_none());
        let other = serde_json::to_vec(&manifest(OLD, "2026-01")).unwrap();
        assert!(parse_manifest(part, &other, &PartLocations::new()).is_none());
    }
}
