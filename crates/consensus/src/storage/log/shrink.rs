//! Gives preallocated space back to a full disk, so that a member can start.

use std::path::Path;

use hay_common::disk::{Disk, OpenMode};

use super::inspect::cannot;
use super::scan::scan;
use super::segment::{self, FIRST_RECORD, Name, Segment};
use crate::error::StartError;

/// Frees half of the unused end of the newest log segment of the stopped member in `dir`. The other half takes
/// the entries that the member appends until the disk has space again. Blocks.
///
/// # Errors
/// Fails without a change if the segment is damaged.
pub fn shrink_log(disk: &dyn Disk, dir: &Path) -> Result<(), StartError> {
    let dir = dir.join("log");
    let names = disk.read_dir(&dir).map_err(|source| cannot("cannot list", &dir, source))?;
    let generations = names.iter().filter_map(|name| match segment::parse_name(name) {
        Name::Live(generation) => Some(generation),
        _ => None,
    });
    let Some(generation) = generations.max() else { return Ok(()) };
    let path = dir.join(segment::live_name(generation));
    let (file, bytes, _) = segment::read_all(disk, &path, OpenMode::ReadWrite)
        .map_err(|source| cannot("cannot read", &path, source))?;
    let salt = segment::check_own_header(&path, &bytes, generation)?;
    let segment = Segment { generation, salt, file, path, capacity: bytes.len() as u64 };
    // The start reports a record of a newer format.
    let Ok(found) = scan(&bytes, segment.record_tag()) else { return Ok(()) };
    let used = found.iter().map(|record| record.end).max().unwrap_or(FIRST_RECORD);
    let kept = segment.capacity - segment.capacity.saturating_sub(used) / 2;
    let shrunk = segment.file.set_len(kept).and_then(|()| segment.file.sync_data());
    shrunk.map_err(|source| cannot("cannot shorten", &segment.path, source))
}
