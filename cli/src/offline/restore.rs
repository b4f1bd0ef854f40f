//! `hay filer restore`.

use std::path::Path;

use hay_command::{CommandError, Exit, Output};
use hay_common::clock::SharedClock;
use hay_common::disk::RealDisk;
use hay_common::ids::{BackupId, ClusterId};
use hay_common::random::SharedRandom;
use hay_filer::store::{self, PathIndexMode, Restore};
use hay_rpc::credential::ClusterKey;
use hay_server::directory::DataDirectory;
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::json;

use super::backup_directory::{FORMAT, MANIFEST, Manifest, ROWS, sha256_file};
use super::errors::local_error;
use crate::flags::RestoreArgs;

/// Reads the manifest of a backup, and verifies its rows file.
pub(super) fn read_backup(from: &Path) -> Result<(Manifest, BackupId, ClusterId), CommandError> {
    let path = from.join(MANIFEST);
    let manifest_error = |cause: String| CommandError::local(format!("{}: {cause}", path.display()));
    let text = std::fs::read(&path).map_err(|error| manifest_error(error.to_string()))?;
    let manifest: Manifest =
        serde_json::from_slice(&text).map_err(|error| manifest_error(error.to_string()))?;
    if manifest.format != FORMAT {
        let text = format!(
            "the backup has format {}, but this release reads format {FORMAT}; use a newer release",
            manifest.format
        );
        return Err(manifest_error(text));
    }
    let id = manifest.id.parse().map_err(|error| manifest_error(format!("{error}")))?;
    let cluster = manifest.cluster.parse().map_err(|error| manifest_error(format!("{error}")))?;
    if hex::encode(sha256_file(&from.join(ROWS))?) != manifest.sha256 {
        return Err(CommandError::local(format!(
            "{} is corrupt: its SHA-256 does not match the manifest",
            from.join(ROWS).display()
        )));
    }
    Ok((manifest, id, cluster))
}

/// Returns why the backup's contents may have been garbage collected, or `None` if they are still protected.
fn expiry_warning(manifest: &Manifest, now_ms: u64) -> Option<String> {
    let Some(text) = &manifest.kept_until else {
        return Some("the backup's expiry time is unknown".to_owned());
    };
    let until =
        text.parse::<jiff::Timestamp>().ok().and_then(|until| u64::try_from(until.as_millisecond()).ok());
    let is_protected = until.is_some_and(|until| now_ms < until);
    (!is_protected).then(|| format!("the backup expired at {text}"))
}

/// Creates a filer directory from a backup. Also returns the engine and the number of rows.
pub fn restore_backup(
    args: &RestoreArgs,
    out: Output,
    random: &SharedRandom,
    clock: &SharedClock,
) -> Result<(Manifest, PathIndexMode, u64), CommandError> {
    let (manifest, backup, cluster) = read_backup(&args.from)?;
    if let Some(warning) = expiry_warning(&manifest, clock.wall_ms()) {
        let text = format!(
            "{warning}. Files deleted after {} may have lost their contents, and would be listed but unreadable. \
             Use a newer backup, or add --allow-expired",
            manifest.taken
        );
        if !args.allow_expired {
            return Err(CommandError::local(text));
        }
        out.note(format_args!(
            "hay: {warning}; run `hay fsck --cluster` afterwards to find missing contents"
        ));
    }
    let mode = args.path_index_mode.with_layout(args.path_index_layout);
    let mode = mode.map_err(|error| CommandError::usage(error.to_string()))?;
    let directory = DataDirectory::open(&RealDisk, &args.dir).map_err(local_error)?;
    // A standalone server's directory contains its cluster key.
    let key = ClusterKey::load(&RealDisk, &directory.join("cluster.key")).map_err(local_error)?;
    if let Some(other) = key.map(|key| key.cluster()).filter(|other| *other != cluster) {
        let text = format!(
            "{} belongs to cluster {other}, but the backup is from cluster {cluster}",
            args.dir.display()
        );
        return Err(CommandError::local(text));
    }
    let request = Restore {
        rows: args.from.join(ROWS),
        backup,
        dir: directory.join("filer"),
        mode,
        cluster,
        incarnation: random.u128(),
    };
    let bar = ProgressBar::new_spinner();
    if let Ok(style) = ProgressStyle::with_template("{spinner} restoring: {human_pos} rows, {per_sec}") {
        bar.set_style(style);
    }
    let result = store::restore(&request, &RealDisk::shared(), &mut |rows| bar.inc(rows));
    let rows = bar.position();
    bar.finish_and_clear();
    result.map_err(local_error)?;
    Ok((manifest, mode, rows))
}

pub fn restore(
    args: &RestoreArgs,
    out: Output,
    random: &SharedRandom,
    clock: &SharedClock,
) -> Result<Exit, CommandError> {
    let (manifest, mode, rows) = restore_backup(args, out, random, clock)?;
    if out.json() {
        out.value(&json!({ "backup": manifest.id, "taken": manifest.taken, "rows": rows, "dir": args.dir }))?;
    } else {
        out.line(format_args!(
            "restored the metadata as of {} to {}: {rows} rows. Start a single filer there with {} and the cluster \
             key. Once you have checked that no files are missing, run `hay filer backup --release {}`",
            manifest.taken,
            args.dir.display(),
            mode.flags(),
            manifest.id
        ))?;
    }
    Ok(Exit::Ok)
}

#[cfg(test)]
mod tests {
    use hay_common::clock::ManualClock;
    use hay_common::random::SeededRandom;
    use hay_common::units::format_time;
    use hay_server::flags::{FileEngineFlag, LayoutFlag};

    use super::*;

    #[test]
    fn expired_backup_needs_allow_expired() {
        const NOW_MS: u64 = 1_800_000_000_000;
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(ROWS), "no rows").unwrap();
        let mut args = RestoreArgs {
            from: dir.path().to_owned(),
            dir: dir.path().join("restored"),
            path_index_mode: FileEngineFlag::Rocksdb,
            path_index_layout: LayoutFlag::Shared,
            allow_expired: false,
        };
        let restored = |args: &RestoreArgs, kept_until: Option<String>| {
            let manifest = Manifest {
                format: FORMAT,
                id: BackupId::from_random(1).to_string(),
                cluster: ClusterId::from_random(5).to_string(),
                taken: "2026-01-31T08:15:30Z".to_owned(),
                kept_until,
                bytes: 7,
                sha256: hex::encode(sha256_file(&args.from.join(ROWS)).unwrap()),
                master_key: None,
            };
            std::fs::write(args.from.join(MANIFEST), serde_json::to_vec(&manifest).unwrap()).unwrap();
            let clock: SharedClock = ManualClock::at(NOW_MS);
            restore(args, Output::new(false), &SeededRandom::shared(1), &clock).unwrap_err().message
        };
        let flag = "--allow-expired";
        for kept_until in [Some(format_time(NOW_MS)), Some("nonsense".to_owned()), None] {
            let message = restored(&args, kept_until);
            assert!(message.contains(flag) && !args.dir.exists(), "{message}");
        }
        // With the flag or an unexpired backup, the restore passes this check and fails on the invalid rows.
        assert!(!restored(&args, Some(format_time(NOW_MS + 1_000))).contains(flag));
        args.allow_expired = true;
        assert!(!restored(&args, Some(format_time(NOW_MS))).contains(flag));
    }
}
