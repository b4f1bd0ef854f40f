//! The id with which a master without peers marks its objects in the cold tier's bucket. Other masters use their
//! Raft group's id. This one has none, because its absence makes the master look for another group when it is
//! given peers.

use std::path::Path;

use hay_common::disk::{Disk, OpenMode, atomic_publish, read_exact_at};
use hay_common::random::Random;

const FILE: &str = "standalone-id";

/// Reads the id, or creates one. A lost or changed id is safe: volume servers mark their objects again, and only
/// the objects of volumes that are just leaving the bucket stay behind. Blocks.
pub(crate) fn load_or_create(disk: &dyn Disk, dir: &Path, random: &dyn Random) -> u128 {
    let (path, mut bytes) = (dir.join(FILE), [0; 16]);
    if disk.open(&path, OpenMode::Read).and_then(|file| read_exact_at(file.as_ref(), &mut bytes, 0)).is_err()
    {
        random.fill(&mut bytes);
        if let Err(error) = atomic_publish(disk, &path, &bytes) {
            tracing::warn!(path = %path.display(), %error, "master id not saved; the next start creates another");
        }
    }
    u128::from_be_bytes(bytes)
}
