//! File names and checksums of a snapshot transfer, shared by sender and receiver.

use std::path::{Component, Path, PathBuf};

use crate::limits::RAFT_SNAPSHOT_NAME_BYTES_MAX;

/// Adds one file to the checksum over all files.
pub(super) fn add_file(crc: u32, name: &str, length: u64, file_crc: u32) -> u32 {
    let crc = crc32c::crc32c_append(crc, name.as_bytes());
    let crc = crc32c::crc32c_append(crc, &length.to_le_bytes());
    crc32c::crc32c_append(crc, &file_crc.to_le_bytes())
}

/// Converts `name` to a path, or returns `None` if it is invalid or could escape the snapshot directory.
pub(super) fn safe_name(name: &str) -> Option<PathBuf> {
    if name.is_empty() || name.len() > RAFT_SNAPSHOT_NAME_BYTES_MAX || name.contains('\0') {
        return None;
    }
    let path = Path::new(name);
    let is_relative = path.components().all(|part| matches!(part, Component::Normal(_)));
    // `a//b` and `a/./b` have the same components as `a/b`. Accept only the canonical spelling.
    let components = path.components().map(|part| part.as_os_str().to_string_lossy()).collect::<Vec<_>>();
    (is_relative && components.join("/") == name).then(|| path.to_owned())
}
