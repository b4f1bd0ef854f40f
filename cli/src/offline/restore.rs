//! `hay filer restore`, and the layout of a backup directory.
//!
//! ```text
//! DIR/rows          a consistent snapshot of all metadata rows
//! DIR/backup.json   the manifest, with their SHA-256; written last, it marks the backup as complete
//! ```

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::Path;

use hay_command::{Exit, Output, Stop};
use hay_common::clock::SharedClock;
use hay_common::disk::RealDisk;
use hay_common::ids::{BackupId, ClusterId};
use hay_common::random::SharedRandom;
use hay_filer::store::{self, Restore};
use hay_proto::rpc::credential::ClusterKey;
use hay_server::directory::DataDirectory;
use indicatif::{ProgressBar, ProgressStyle};
use serde::{Deserialize, Serialize};
use serde_json::json;
use sha2::{Digest, Sha256};

use crate::flags::RestoreArgs;

/// Name of the file with the rows.
pub const ROWS: &str = "rows";
/// Name of the manifest file.
pub const MANIFEST: &str = "backup.json";
/// Format version of a backup directory.
const FORMAT: u32 = 1;

/// Describes a backup.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Manifest {
    /// Format version of the directory, currently 1.
    pub format: u32,
    /// The backup's id.
    pub id: String,
    /// The cluster's id.
    pub cluster: String,
    /// When the backup was started.
    pub taken: String,
    /// When the protection of its contents expires, unless it is released earlier. `None` if unknown.
    pub kept_until: Option<String>,
    /// Size of the rows file.
    pub bytes: u64,
    /// SHA-256 of the rows file.
    pub sha256: String,
    /// Name of the master key, for an encrypted backup in volumes. Backup directories are never encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub master_key: Option<String>,
}

/// Computes a file's SHA-256.
pub fn sum(path: &Path) -> Result<[u8; 32], Stop> {
    let told = |error: std::io::Error| Stop::local(format!("{}: {error}", path.display()));
    let mut file = BufReader::with_capacity(1 << 20, File::open(path).map_err(told)?);
    let mut sum = Sha256::new();
    loop {
        let piece = file.fill_buf().map_err(told)?;
        if piece.is_empty() {
            return Ok(sum.finalize().into());
        }
        sum.update(piece);
        let read = piece.len();
        file.consume(read);
    }
}

fn read(from: &Path) -> Result<(Manifest, BackupId, ClusterId), Stop> {
    let path = from.join(MANIFEST);
    let about = |why: String| Stop::local(format!("{}: {why}", path.display()));
    let text = std::fs::read(&path).map_err(|error| about(error.to_string()))?;
    let manifest: Manifest = serde_json::from_slice(&text).map_err(|error| about(error.to_string()))?;
    if manifest.format != FORMAT {
        let text =
            format!("it has format {}, this program reads {FORMAT}: use the newer one", manifest.format);
        return Err(about(text));
    }
    let id = manifest.id.parse().map_err(|error| about(format!("{error}")))?;
    let cluster = manifest.cluster.parse().map_err(|error| about(format!("{error}")))?;
    if hex::encode(sum(&from.join(ROWS))?) != manifest.sha256 {
        return Err(Stop::local(format!("{} is damaged: its SHA-256 is another", from.join(ROWS).display())));
    }
    Ok((manifest, id, cluster))
}

/// Returns why the backup's contents may have been garbage collected, or `None` if they are still protected.
fn doubt(manifest: &Manifest, now_ms: u64) -> Option<String> {
    let Some(text) = &manifest.kept_until else {
        return Some("nothing says until when the contents that the backup refers to are kept".to_owned());
    };
    let until =
        text.parse::<jiff::Timestamp>().ok().and_then(|until| u64::try_from(until.as_millisecond()).ok());
    let is_kept = until.is_some_and(|until| now_ms < until);
    (!is_kept).then(|| format!("the contents that the backup refers to were kept until {text}"))
}

/// Creates a filer directory from a backup.
pub fn restore(
    args: &RestoreArgs,
    out: Output,
    random: &SharedRandom,
    clock: &SharedClock,
) -> Result<Exit, Stop> {
    let (manifest, backup, cluster) = read(&args.from)?;
    if let Some(doubt) = doubt(&manifest, clock.wall_ms()) {
        let text = format!(
            "{doubt}. Those of files that were removed after {} may be gone, and such files could be listed, but not read. Take a newer backup, or \
             say --even-if-contents-may-be-gone",
            manifest.taken
        );
        if !args.even_if_contents_may_be_gone {
            return Err(Stop::local(text));
        }
        out.note(format_args!("hay: {doubt}: `hay fsck --cluster` will name contents that are gone"));
    }
    let mode = args.path_index_mode.laid_out(args.path_index_layout);
    let mode = mode.map_err(|error| Stop::usage(error.to_string()))?;
    let chain = |error: anyhow::Error| Stop::local(format!("{error:#}"));
    let directory = DataDirectory::open(&RealDisk, &args.dir).map_err(|error| chain(error.into()))?;
    // A standalone server's directory contains its cluster key.
    let key =
        ClusterKey::load(&RealDisk, &directory.join("cluster.key")).map_err(|error| chain(error.into()))?;
    if let Some(other) = key.map(|key| key.cluster()).filter(|other| *other != cluster) {
        let text = format!("{} belongs to cluster {other}, the backup to {cluster}", args.dir.display());
        return Err(Stop::local(text));
    }
    let wanted = Restore {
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
    let done = store::restore(&wanted, &RealDisk::shared(), &mut |rows| bar.inc(rows));
    let rows = bar.position();
    bar.finish_and_clear();
    done.map_err(|error| chain(error.into()))?;
    if out.json() {
        out.value(&json!({ "backup": manifest.id, "taken": manifest.taken, "rows": rows, "dir": args.dir }))?;
    } else {
        out.line(format_args!(
            "the metadata of {} are in {}: {rows} rows. Start the filer there alone, with {} and the cluster's key. When nothing is missing: hay \
             filer backup --release {}",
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
    use hay_common::units::show_time;
    use hay_server::standalone::{FileEngineFlag, LayoutFlag};

    use super::*;

    #[test]
    fn a_backup_whose_contents_may_be_gone_is_restored_only_by_one_who_knows() {
        const NOW_MS: u64 = 1_800_000_000_000;
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(ROWS), "no rows").unwrap();
        let mut args = RestoreArgs {
            from: dir.path().to_owned(),
            dir: dir.path().join("anew"),
            path_index_mode: FileEngineFlag::Rocksdb,
            path_index_layout: LayoutFlag::Shared,
            even_if_contents_may_be_gone: false,
        };
        let restored = |args: &RestoreArgs, kept_until: Option<String>| {
            let manifest = Manifest {
                format: FORMAT,
                id: BackupId::from_random(1).to_string(),
                cluster: ClusterId::from_random(5).to_string(),
                taken: "then".to_owned(),
                kept_until,
                bytes: 7,
                sha256: hex::encode(sum(&args.from.join(ROWS)).unwrap()),
                master_key: None,
            };
            std::fs::write(args.from.join(MANIFEST), serde_json::to_vec(&manifest).unwrap()).unwrap();
            let clock: SharedClock = ManualClock::at(NOW_MS);
            restore(args, Output::new(false), &SeededRandom::shared(1), &clock).unwrap_err().message
        };
        let flag = "--even-if-contents-may-be-gone";
        for kept_until in [Some(show_time(NOW_MS)), Some("nonsense".to_owned()), None] {
            let refused = restored(&args, kept_until);
            assert!(refused.contains(flag) && !args.dir.exists(), "{refused}");
        }
        // With the flag or an unexpired backup, the restore passes this check and fails on the invalid rows.
        assert!(!restored(&args, Some(show_time(NOW_MS + 1_000))).contains(flag));
        args.even_if_contents_may_be_gone = true;
        assert!(!restored(&args, Some(show_time(NOW_MS))).contains(flag));
    }
}
