//! `hay filer find-backup`: retrieves a backup from the volumes when no filer is left to locate it.
//!
//! Backup parts are recognisable by their needle keys (`hay_common::backup`), so the command scans the keys
//! of the volumes. It scans each replica separately, because one may have lost needles that another still
//! has.

use std::collections::BTreeMap;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream;
use hay_client::group::{Members, masters};
use hay_client::master::VolumeInfo;
use hay_client::volume::NeedleRange;
use hay_client::{Peers, ReplicaReader};
use hay_command::{Exit, Output, Progress, Stop};
use hay_common::backup::BackupPart;
use hay_common::clock::SystemClock;
use hay_common::disk::{RealDisk, atomic_publish};
use hay_common::error::Failure;
use hay_common::ids::{BackupId, Cookie, NodeId, VolumeId};
use hay_common::model::SizeClass;
use hay_common::random::SharedRandom;
use hay_common::text::shown;
use hay_common::units::{counted, show_bytes};
use hay_gateway::BackupOpener;
use hay_http_client::config::is_exposed;
use hay_proto::rpc::credential::ClusterKey;
use hay_proto::rpc::{Credentials, Peer, Role};
use hay_server::standalone::Stored;
use indicatif::ProgressBar;
use serde_json::{Value, json};

use super::{MANIFEST, Manifest, ROWS, sum};
use crate::flags::FindBackupArgs;
use crate::limits::BACKUP_LOOKS_MAX;

/// Number of parts read concurrently.
const READS_AT_ONCE: usize = 4;

/// The location of a needle on one server.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Place {
    address: String,
    volume: VolumeId,
    cookie: Cookie,
    length: u32,
}

/// The locations of each part. Some may be ordinary contents whose keys happen to match.
type Parts = BTreeMap<BackupPart, Vec<Place>>;

/// A backup whose manifest (part 0) was found.
#[derive(Debug, Clone)]
struct Found {
    part: BackupPart,
    manifest: Manifest,
    /// Number of parts that were not found.
    missing: u64,
}

fn local(error: impl Into<anyhow::Error>) -> Stop {
    Stop::local(format!("{:#}", error.into()))
}

/// Returns the decryptor for a backup's parts, or `None` if they are not encrypted.
fn opener(args: &FindBackupArgs, manifest: &Manifest) -> Result<Option<BackupOpener>, Stop> {
    let Some(master) = &manifest.master_key else { return Ok(None) };
    let keys = args.master_key.keys().map_err(|error| Stop::usage(format!("{error:#}")))?;
    if keys.is_none() {
        let text = format!(
            "backup {} is encrypted, and opens with master key {master}: name the file that has it with --master-key-file, or Vault",
            manifest.id
        );
        return Err(Stop::usage(text));
    }
    Ok(Some(BackupOpener::new(keys, SystemClock::shared())))
}

/// Scans the volumes for backups, and lists them or downloads one.
pub async fn find_backup(args: FindBackupArgs, out: Output, random: SharedRandom) -> Result<Exit, Stop> {
    match &args.dir {
        Some(dir) => {
            let stored = Stored::open(dir, random).await.map_err(local)?;
            let done = find(&args, &stored.reader, out).await;
            stored.close().await;
            done
        }
        None => find(&args, &of_cluster(&args, &random)?, out).await,
    }
}

/// Connects to the masters and volume servers with a filer's credentials.
fn of_cluster(args: &FindBackupArgs, random: &SharedRandom) -> Result<ReplicaReader, Stop> {
    let path = args.cluster_key.as_deref().ok_or_else(|| Stop::usage("--masters goes with --cluster-key"))?;
    let key = ClusterKey::load(&RealDisk, path).map_err(local)?;
    let key = key.ok_or_else(|| Stop::usage(format!("there is no cluster key {}", path.display())))?;
    if let Some(far) = args.masters.iter().find(|master| is_exposed(&format!("http://{master}")))
        && !args.insecure_no_tls
    {
        let text =
            format!("{far} is another machine, and there is no TLS yet: allow it with --insecure-no-tls");
        return Err(Stop::usage(text));
    }
    let (clock, peer) =
        (SystemClock::shared(), Peer { role: Role::Filer, node: NodeId::from_random(random.u128()) });
    let signer = Credentials::new(Arc::new(key), peer, clock.clone());
    let members = Members::at(&args.masters).map_err(|error| Stop::usage(format!("--masters: {error}")))?;
    Ok(ReplicaReader::new(masters(members, &signer, clock, random.clone()), Peers::new(Some(signer))))
}

async fn find(args: &FindBackupArgs, reader: &ReplicaReader, out: Output) -> Result<Exit, Stop> {
    let told = |failure: Failure| Stop::local(format!("the masters: {}", failure.message));
    let mut volumes = reader.volumes().await.map_err(told)?;
    volumes.retain(|volume| {
        volume.class == SizeClass::Large && (args.volumes.is_empty() || args.volumes.contains(&volume.id.0))
    });
    let (parts, unseen) = look_through(reader, &volumes, out).await;
    for (volume, why) in &unseen {
        out.note(format_args!(
            "volume {volume} could not be looked through, and may hold a newer backup: {why}"
        ));
    }
    let (found, untold) = backups(reader, &parts, out).await;
    let Some(to) = &args.to else {
        show(&found, &unseen, out)?;
        return Ok(if unseen.is_empty() && untold == 0 { Exit::Ok } else { Exit::Partial });
    };
    is_surely_newest(args.backup.as_deref(), unseen.len(), untold)?;
    let chosen = choose(&found, args.backup.as_deref())?;
    let from = Source { reader, parts: &parts, opener: opener(args, &chosen.manifest)? };
    // The downloaded backup is not encrypted.
    let manifest = Manifest { master_key: None, ..chosen.manifest.clone() };
    fetch(&from, chosen.part, &manifest, to, out).await?;
    if out.json() {
        out.value(&manifest)?;
    } else {
        out.line(format_args!(
            "backup {} of {} is in {}: {}. `hay filer restore --from` makes a filer of it",
            chosen.manifest.id,
            chosen.manifest.taken,
            to.display(),
            show_bytes(chosen.manifest.bytes)
        ))?;
    }
    Ok(Exit::Ok)
}

/// Scans `volumes`. Returns the parts found, and the volumes that could not be scanned with the reasons.
async fn look_through(
    reader: &ReplicaReader,
    volumes: &[VolumeInfo],
    out: Output,
) -> (Parts, Vec<(VolumeId, String)>) {
    let bar = if out.json() { ProgressBar::hidden() } else { ProgressBar::new(volumes.len() as u64) };
    let (mut parts, mut unseen) = (Parts::new(), Vec::new());
    let looks = volumes.iter().map(|volume| async move { (volume.id, look(reader, volume).await) });
    let mut looks = stream::iter(looks).buffer_unordered(BACKUP_LOOKS_MAX);
    while let Some((volume, looked)) = looks.next().await {
        bar.inc(1);
        match looked {
            Ok(found) => {
                found.into_iter().for_each(|(part, place)| parts.entry(part).or_default().push(place))
            }
            Err(why) => unseen.push((volume, why)),
        }
    }
    bar.finish_and_clear();
    (parts, unseen)
}

/// Scans all live replicas of one volume. Fails with a reason if no complete replica could be scanned.
async fn look(reader: &ReplicaReader, volume: &VolumeInfo) -> Result<Vec<(BackupPart, Place)>, String> {
    let has_living = volume.members.iter().any(|member| member.alive);
    // Newly started masters consider no server alive yet, so try all in that case.
    let asked = volume.members.iter().filter(|member| member.alive || !has_living);
    let (mut found, mut is_seen, mut why) = (Vec::new(), false, "no server has it".to_owned());
    for member in asked {
        match parts_at(reader, &member.address, volume.id).await {
            Ok(parts) => {
                // A replica that is still being filled has only some of the needles.
                is_seen |= !member.filling;
                found.extend(parts);
            }
            Err(failure) => why = format!("{}: {}", member.address, failure.message),
        }
    }
    if is_seen { Ok(found) } else { Err(why) }
}

async fn parts_at(
    reader: &ReplicaReader,
    address: &str,
    volume: VolumeId,
) -> Result<Vec<(BackupPart, Place)>, Failure> {
    let (mut found, mut from) = (Vec::new(), None);
    loop {
        let page = reader.list_as_it_stands(address, volume, from).await?;
        for needle in page.needles {
            let place =
                Place { address: address.to_owned(), volume, cookie: needle.cookie, length: needle.length };
            found.extend(BackupPart::of_key(needle.key).map(|part| (part, place)));
        }
        from = page.next;
        if from.is_none() {
            return Ok(found);
        }
    }
}

/// Reads and decrypts the parts of a backup.
struct Source<'s> {
    reader: &'s ReplicaReader,
    parts: &'s Parts,
    opener: Option<BackupOpener>,
}

impl Source<'_> {
    /// Reads a part from the first replica that returns it.
    async fn read(&self, part: BackupPart) -> Result<Bytes, Stop> {
        let mut why = "it is nowhere".to_owned();
        for place in self.parts.get(&part).map_or(&[][..], Vec::as_slice) {
            match self.read_at(part, place).await {
                Ok(data) => return Ok(data),
                Err(failure) => {
                    why = format!("{}, volume {}: {}", place.address, place.volume, failure.message)
                }
            }
        }
        Err(Stop::local(format!("part {} of the backup can't be read: {why}", part.number)))
    }

    async fn read_at(&self, part: BackupPart, place: &Place) -> Result<Bytes, Failure> {
        let Place { address, volume, cookie, length } = place;
        let range =
            NeedleRange { volume: *volume, key: part.key(), cookie: *cookie, offset: 0, length: *length };
        let stored = self.reader.read(address, range).await?;
        match &self.opener {
            Some(opener) => opener.open(part, &stored).await,
            None => Ok(stored),
        }
    }
}

/// Returns the backups that the parts belong to, newest first, and the number of unreadable manifests.
async fn backups(reader: &ReplicaReader, parts: &Parts, out: Output) -> (Vec<Found>, usize) {
    let (mut found, mut untold) = (Vec::new(), 0);
    // Manifests are never encrypted.
    let from = Source { reader, parts, opener: None };
    for part in parts.keys().filter(|part| part.number == 0) {
        match from.read(*part).await {
            Ok(data) => found.extend(described(*part, &data, parts)),
            Err(stop) => {
                untold += 1;
                out.note(format_args!("a backup that can't be told: {}", stop.message));
            }
        }
    }
    found.sort_by(|a, b| b.manifest.taken.cmp(&a.manifest.taken));
    (found, untold)
}

/// Fails if a newer backup might be unreachable, unless the user named a specific one.
fn is_surely_newest(wanted: Option<&str>, unseen: usize, untold: usize) -> Result<(), Stop> {
    if wanted.is_some() || unseen + untold == 0 {
        return Ok(());
    }
    let message = format!(
        "{} and {} can't be read, where a newer backup may be: bring back the servers that are away, or name one with --backup (--list shows them)",
        counted(unseen as u64, "volume", "volumes"),
        counted(untold as u64, "backup", "backups")
    );
    Err(Stop { exit: Exit::NotFound, code: "not_found".into(), message })
}

/// Parses a backup's manifest. Returns `None` for an ordinary content whose key happens to match.
fn described(part: BackupPart, data: &[u8], parts: &Parts) -> Option<Found> {
    let manifest: Manifest = serde_json::from_slice(data).ok()?;
    let id: BackupId = manifest.id.parse().ok()?;
    let numbers = 1..=BackupPart::count(manifest.bytes);
    let is_there = |number: u64| parts.contains_key(&BackupPart { number: number as u32, ..part });
    let missing = numbers.filter(|number| !is_there(*number)).count() as u64;
    (BackupPart::new(id, 0) == part).then_some(Found { part, manifest, missing })
}

/// Chooses the requested backup, or else the newest. Never falls back to an older one, because the missing
/// parts may be on a server that is only temporarily down.
fn choose<'f>(found: &'f [Found], wanted: Option<&str>) -> Result<&'f Found, Stop> {
    let not_found = |message: String| Stop { exit: Exit::NotFound, code: "not_found".into(), message };
    let chosen = match wanted {
        Some(id) => found.iter().find(|found| found.manifest.id == id),
        None => found.first(),
    };
    let Some(chosen) = chosen else {
        let which = wanted.map_or_else(|| "a backup".to_owned(), |id| format!("backup {id}"));
        return Err(not_found(format!("{which} is in none of the volumes that could be looked through")));
    };
    if chosen.missing == 0 {
        return Ok(chosen);
    }
    let older = found.iter().find(|older| older.missing == 0).map_or_else(String::new, |whole| {
        format!(", or take the one of {}: --backup {}", whole.manifest.taken, whole.manifest.id)
    });
    Err(not_found(format!(
        "of backup {}, of {}, {} on no server that answers: bring back the servers that are away{older}",
        chosen.manifest.id,
        chosen.manifest.taken,
        counted(chosen.missing, "part is", "parts are")
    )))
}

fn show(found: &[Found], unseen: &[(VolumeId, String)], out: Output) -> Result<(), Stop> {
    if out.json() {
        let backup = |found: &Found| json!({ "backup": found.manifest, "missing_parts": found.missing });
        let unseen: Vec<Value> =
            unseen.iter().map(|(volume, why)| json!({ "volume": volume.0, "problem": why })).collect();
        out.value(&json!({ "backups": found.iter().map(backup).collect::<Vec<_>>(), "unseen": unseen }))?;
        return Ok(());
    }
    for Found { manifest, missing, .. } in found {
        let state = match missing {
            0 => "whole".to_owned(),
            missing => format!("{} not found", counted(*missing, "part", "parts")),
        };
        let size = show_bytes(manifest.bytes);
        let key = manifest.master_key.as_ref().map(|key| format!(", encrypted with {}", shown(key)));
        let key = key.unwrap_or_default();
        out.line(format_args!("{}  {}  {size}  {state}{key}", manifest.id, manifest.taken))?;
    }
    Ok(())
}

/// Downloads a backup into the new directory `to`, in the layout of `hay filer backup --to`.
async fn fetch(
    from: &Source<'_>,
    first: BackupPart,
    manifest: &Manifest,
    to: &Path,
    out: Output,
) -> Result<(), Stop> {
    let told = |path: &Path| {
        let path = path.display().to_string();
        move |error: std::io::Error| Stop::local(format!("{path}: {error}"))
    };
    if from.opener.is_some() {
        // Detect a wrong master key before creating anything.
        from.read(BackupPart { number: 1, ..first }).await?;
    }
    let _directory = super::BackupDirectory::create(to).map_err(told(to))?;
    let path = to.join(ROWS);
    let mut options = std::fs::File::options();
    let mut file = options.write(true).create_new(true).mode(0o600).open(&path).map_err(told(&path))?;
    let progress = if out.json() { Progress::hidden() } else { Progress::new("backup") };
    progress.expect(manifest.bytes);
    let reads = (1..=BackupPart::count(manifest.bytes))
        .map(|number| from.read(BackupPart { number: number as u32, ..first }));
    let mut reads = stream::iter(reads).buffered(READS_AT_ONCE);
    while let Some(data) = reads.next().await {
        let data = data?;
        file.write_all(&data).map_err(told(&path))?;
        progress.advance(data.len() as u64);
    }
    progress.finish();
    file.sync_all().map_err(told(&path))?;
    if hex::encode(sum(&path)?) != manifest.sha256 {
        return Err(Stop::local(format!("{} has another SHA-256 than the backup had", path.display())));
    }
    // The manifest is written last and marks the backup as complete.
    let path = to.join(MANIFEST);
    let manifest = serde_json::to_vec_pretty(manifest).map_err(std::io::Error::from)?;
    atomic_publish(&RealDisk, &path, &[&manifest[..], b"\n"].concat()).map_err(told(&path))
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
    fn found(parts: &[(&str, u32)]) -> Vec<Found> {
        let part = |(id, number): &(&str, u32)| (BackupPart::new(id.parse().unwrap(), *number), Vec::new());
        let parts: Parts = parts.iter().map(part).collect();
        let of = |id: &str, taken: &str| {
            let data = serde_json::to_vec(&manifest(id, taken)).unwrap();
            described(BackupPart::new(id.parse().unwrap(), 0), &data, &parts).unwrap()
        };
        vec![of(NEW, "2026-02"), of(OLD, "2026-01")]
    }

    #[test]
    fn the_newest_is_taken_and_an_older_one_only_when_it_is_asked_for() {
        let whole = found(&[(NEW, 1), (NEW, 2), (OLD, 1), (OLD, 2)]);
        assert_eq!(choose(&whole, None).unwrap().manifest.id, NEW);
        assert_eq!(choose(&whole, Some(OLD)).unwrap().manifest.id, OLD);
        let part = found(&[(NEW, 2), (OLD, 1), (OLD, 2)]);
        let refused = choose(&part, None).unwrap_err().message;
        assert!(refused.contains("1 part is") && refused.contains(OLD), "{refused}");
        assert_eq!(choose(&[], None).unwrap_err().exit, Exit::NotFound);
        assert_eq!(choose(&whole, Some("other")).unwrap_err().exit, Exit::NotFound);
    }

    #[test]
    fn what_only_looks_like_a_backup_is_none() {
        let part = BackupPart::new(NEW.parse().unwrap(), 0);
        assert!(described(part, b"a text of somebody", &Parts::new()).is_none());
        let other = serde_json::to_vec(&manifest(OLD, "2026-01")).unwrap();
        assert!(described(part, &other, &Parts::new()).is_none());
    }
}
