//! The files in a volume server's directory.
//!
//! ```text
//! DIR/lock                  locked while a process uses the directory
//! DIR/node                  the server id and cluster id
//! DIR/inventory             the volumes that must exist
//! DIR/reserve               the default free-space reserve, if the disk was large when the directory was new
//! DIR/heat                  how much each volume is read, if tiering is automatic
//! DIR/findings              data that could not be read from the cold tier's bucket
//! DIR/claim                 the last claim on that bucket
//! DIR/shard-scrubs          when each shard was last scrubbed
//! DIR/00000009-ID-02.shard  shard 2 of the erasure-coded volume 9, from the stripe ID
//! DIR/00000007.vol          the data of volume 7
//! DIR/00000007.state        its epoch, and whether it is sealed or read-only
//! DIR/00000007.checkpoint   its index, up to some file length
//! DIR/00000007.tombstones   deletions after it was sealed
//! DIR/00000007.scrub        scrub progress and corrupt needles
//! DIR/00000007.torn-5000    bytes that recovery truncated at offset 5000, kept for inspection
//! DIR/00000007.anew.*       the files of a replacement that a rebuild or compaction is writing
//! DIR/00000007.replaced-ID  the old data, kept if its replacement (incarnation ID) may be missing needles
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use hay_common::disk::{Disk, DiskFile, OpenMode, atomic_publish, read_exact_at};
use hay_common::ids::{ClusterId, Incarnation, NodeId, VolumeId};
use hay_common::random::Random;

use super::error::{At, StoreError};

const NODE_HEADER: &str = "haystore volume server 1";
const INVENTORY_HEADER: &str = "haystore volumes 1";
/// Enough for the inventory or the heat of `VOLUMES_MAX` volumes.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// The paths of one volume's files.
#[derive(Debug, Clone)]
pub(crate) struct VolumePaths {
    pub dir: PathBuf,
    pub data: PathBuf,
    pub state: PathBuf,
    pub checkpoint: PathBuf,
    pub tombstones: PathBuf,
    pub scrub: PathBuf,
    stem: String,
}

impl VolumePaths {
    pub fn new(dir: &Path, volume: VolumeId) -> Self {
        Self::with_stem(dir, format!("{:08}", volume.0))
    }

    /// The paths of a replacement, until it is renamed into place.
    pub fn rewrite(dir: &Path, volume: VolumeId) -> Self {
        Self::with_stem(dir, format!("{:08}.anew", volume.0))
    }

    fn with_stem(dir: &Path, stem: String) -> Self {
        Self {
            dir: dir.to_owned(),
            data: dir.join(format!("{stem}.vol")),
            state: dir.join(format!("{stem}.state")),
            checkpoint: dir.join(format!("{stem}.checkpoint")),
            tombstones: dir.join(format!("{stem}.tombstones")),
            scrub: dir.join(format!("{stem}.scrub")),
            stem,
        }
    }

    /// The state, data, checkpoint and journal files, in that order, each with the `.new` file that a crash
    /// may have left.
    pub fn all(&self) -> impl Iterator<Item = PathBuf> {
        let both = |path: &PathBuf| [path.clone(), path.with_added_extension("new")];
        [&self.state, &self.data, &self.checkpoint, &self.tombstones].into_iter().flat_map(both)
    }

    pub fn torn(&self, offset: u64, attempt: u32) -> PathBuf {
        let suffix = if attempt == 0 { String::new() } else { format!("-{attempt}") };
        self.dir.join(format!("{}.torn-{offset}{suffix}", self.stem))
    }

    /// The path under which the old data is kept when incarnation `replacement` replaces it.
    pub fn replaced(&self, replacement: Incarnation) -> PathBuf {
        self.dir.join(format!("{}.replaced-{replacement}", self.stem))
    }
}

/// The largest state or scrub file that is read.
pub(super) const STATE_BYTES_MAX: u64 = 8 << 10;

/// Reads a whole file. Returns `None` only if it does not exist.
pub(crate) fn read_file(disk: &dyn Disk, path: &Path, bytes_max: u64) -> io::Result<Option<Vec<u8>>> {
    let file = match disk.open(path, OpenMode::Read) {
        Ok(file) => file,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(e) => return Err(e),
    };
    read_all(file.as_ref(), bytes_max).map(Some)
}

/// Reads all of an open file.
pub(crate) fn read_all(file: &dyn DiskFile, bytes_max: u64) -> io::Result<Vec<u8>> {
    let len = file.len()?;
    if len > bytes_max {
        return Err(io::Error::new(
            io::ErrorKind::FileTooLarge,
            format!("the file has {len} bytes, which exceeds the limit of {bytes_max}"),
        ));
    }
    let mut bytes = vec![0; len as usize];
    read_exact_at(file, &mut bytes, 0)?;
    Ok(bytes)
}

/// Reads a range of an open file.
pub(super) fn read_window(file: &dyn DiskFile, range: &Range<u64>) -> io::Result<Vec<u8>> {
    let mut window = vec![0; (range.end - range.start) as usize];
    read_exact_at(file, &mut window, range.start)?;
    Ok(window)
}

const CHECKSUM_PREFIX: &str = "crc32c ";

/// Reads a text file, then verifies and strips the checksum in its last line.
pub(super) fn text_file(disk: &dyn Disk, path: &Path) -> Result<Option<String>, StoreError> {
    let Some(bytes) = read_file(disk, path, FILE_BYTES_MAX).at(path)? else { return Ok(None) };
    let body = String::from_utf8(bytes).ok().and_then(|mut text| {
        let (body, _) = text.rsplit_once(CHECKSUM_PREFIX)?;
        // Compare the text, so that even another spelling of the same number counts as corruption.
        let is_intact = text == with_checksum(body);
        let len = body.len();
        text.truncate(len);
        is_intact.then_some(text)
    });
    body.map(Some).ok_or_else(|| StoreError::Unusable {
        path: path.to_owned(),
        reason: "the file is corrupt or has a pre-release format".to_owned(),
    })
}

/// Appends the checksum line.
fn with_checksum(body: &str) -> String {
    format!("{body}{CHECKSUM_PREFIX}{:08x}\n", crc32c::crc32c(body.as_bytes()))
}

pub(crate) fn publish_text(disk: &dyn Disk, path: &Path, body: &str) -> Result<(), StoreError> {
    atomic_publish(disk, path, with_checksum(body).as_bytes()).at(path)
}

/// Reads the server id and cluster id. Returns `None` if there is no node file.
pub fn identity(disk: &dyn Disk, dir: &Path) -> Result<Option<(NodeId, ClusterId)>, StoreError> {
    let path = dir.join("node");
    let Some(text) = text_file(disk, &path)? else { return Ok(None) };
    let unusable = |reason: &str| StoreError::Unusable { path: path.clone(), reason: reason.to_owned() };
    let mut lines = text.lines();
    if lines.next() != Some(NODE_HEADER) {
        return Err(unusable("not a node file of a supported version"));
    }
    let node = lines.next().and_then(|l| l.strip_prefix("node ")).and_then(|t| t.parse().ok());
    let cluster = lines.next().and_then(|l| l.strip_prefix("cluster ")).and_then(|t| t.parse().ok());
    node.zip(cluster).map(Some).ok_or_else(|| unusable("the file is corrupt"))
}

/// Returns the server's id, creating it at the first startup. Fails if the directory belongs to another
/// cluster, or has volumes but no node file.
pub(crate) fn node(
    disk: &dyn Disk,
    dir: &Path,
    expected: ClusterId,
    random: &dyn Random,
) -> Result<NodeId, StoreError> {
    match identity(disk, dir)? {
        None => new_node(disk, dir, expected, random),
        Some((node, found)) if found == expected => Ok(node),
        Some((_, found)) => Err(StoreError::ForeignCluster { dir: dir.to_owned(), found, expected }),
    }
}

fn new_node(
    disk: &dyn Disk,
    dir: &Path,
    expected: ClusterId,
    random: &dyn Random,
) -> Result<NodeId, StoreError> {
    if data_files(disk, dir)?.next().is_some() {
        return Err(StoreError::Missing {
            dir: dir.to_owned(),
            file: "the node file".to_owned(),
            remedy: "restore the file `node`, which identifies the server that owns these volumes",
        });
    }
    // Write the inventory first, so that a node file without an inventory always means that the inventory was
    // lost.
    write_inventory(disk, dir, &BTreeSet::new())?;
    let node = NodeId::from_random(random.u128());
    publish_text(disk, &dir.join("node"), &format!("{NODE_HEADER}\nnode {node}\ncluster {expected}\n"))?;
    Ok(node)
}

/// The volumes whose data files exist.
pub(crate) fn data_files(
    disk: &dyn Disk,
    dir: &Path,
) -> Result<impl Iterator<Item = VolumeId> + use<>, StoreError> {
    let names = disk.read_dir(dir).at(dir)?;
    Ok(names.into_iter().filter_map(|name| {
        let stem = name.to_str()?.strip_suffix(".vol")?;
        if stem.len() < 8 { None } else { stem.parse().ok().map(VolumeId) }
    }))
}

/// The volumes that have files of a rewrite, named `.anew.*`.
pub(crate) fn rewrites(disk: &dyn Disk, dir: &Path) -> Result<BTreeSet<VolumeId>, StoreError> {
    let names = disk.read_dir(dir).at(dir)?;
    let volume = |name: PathBuf| {
        let (stem, extension) = name.to_str()?.split_once(".anew.")?;
        let extension = extension.trim_end_matches(".new");
        let is_known = ["vol", "state", "checkpoint", "tombstones"].contains(&extension);
        if is_known { stem.parse().ok().map(VolumeId) } else { None }
    };
    Ok(names.into_iter().filter_map(volume).collect())
}

/// The temporary files that interrupted creations left. They hold no needle, and no update will replace them.
pub(super) fn unfinished_creations(disk: &dyn Disk, dir: &Path) -> Result<Vec<PathBuf>, StoreError> {
    let names: BTreeSet<PathBuf> = disk.read_dir(dir).at(dir)?.into_iter().collect();
    let is_unfinished = |name: &str| {
        let stem = name.strip_suffix(".state.new").or_else(|| name.strip_suffix(".vol.new"))?;
        Some(stem.parse::<u32>().is_ok() && !names.contains(Path::new(&format!("{stem}.vol"))))
    };
    let unfinished = names.iter().filter(|name| name.to_str().and_then(is_unfinished) == Some(true));
    Ok(unfinished.map(|name| dir.join(name)).collect())
}

/// The `.replaced` files that were kept, with the last one listed for each volume.
pub(crate) fn replaced(disk: &dyn Disk, dir: &Path) -> Result<BTreeMap<VolumeId, PathBuf>, StoreError> {
    let names = disk.read_dir(dir).at(dir)?;
    let kept_files = names.into_iter().filter_map(|name| {
        let (stem, _) = name.to_str()?.split_once(".replaced-")?;
        Some((VolumeId(stem.parse().ok()?), name))
    });
    Ok(kept_files.collect())
}

/// Reads the inventory: the volumes that were created here and not removed.
pub(crate) fn inventory(disk: &dyn Disk, dir: &Path) -> Result<BTreeSet<VolumeId>, StoreError> {
    let path = dir.join("inventory");
    let missing = || StoreError::Missing {
        dir: dir.to_owned(),
        file: "the inventory of volumes".to_owned(),
        remedy: "restore it, start with a new directory, or recreate it from the existing volumes with `hay fsck --repair`",
    };
    let text = text_file(disk, &path)?.ok_or_else(missing)?;
    let unusable = |reason: &str| StoreError::Unusable { path: path.clone(), reason: reason.to_owned() };
    let mut lines = text.lines();
    if lines.next() != Some(INVENTORY_HEADER) {
        return Err(unusable("not an inventory of a supported version"));
    }
    lines.map(|l| l.parse().map(VolumeId).map_err(|_| unusable("a line is not a volume id"))).collect()
}

/// Replaces the inventory.
pub(crate) fn write_inventory(
    disk: &dyn Disk,
    dir: &Path,
    volumes: &BTreeSet<VolumeId>,
) -> Result<(), StoreError> {
    let mut text = format!("{INVENTORY_HEADER}\n");
    for volume in volumes {
        text.push_str(&format!("{volume}\n"));
    }
    publish_text(disk, &dir.join("inventory"), &text)
}
