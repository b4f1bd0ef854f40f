//! Snapshot transfer between members. Files are streamed in parts. The receiver verifies the complete
//! snapshot before using it, and deletes an interrupted one.

mod receive;
mod send;

#[cfg(test)]
mod tests;

pub(crate) use receive::{Arrived, receive};
pub(crate) use send::{await_done, read_parts};

use std::path::{Component, Path, PathBuf};

use crate::limits::RAFT_SNAPSHOT_NAME_BYTES_MAX;

/// Adds one file to the checksum over all files.
fn add_file(crc: u32, name: &str, length: u64, file_crc: u32) -> u32 {
    let crc = crc32c::crc32c_append(crc, name.as_bytes());
    let crc = crc32c::crc32c_append(crc, &length.to_le_bytes());
    crc32c::crc32c_append(crc, &file_crc.to_le_bytes())
}

/// Converts `name` to a path, or returns `None` if it is invalid or could escape the snapshot directory.
fn safe_name(name: &str) -> Option<PathBuf> {
    if name.is_empty() || name.len() > RAFT_SNAPSHOT_NAME_BYTES_MAX || name.contains('\0') {
        return None;
    }
    let path = Path::new(name);
    let plain = path.components().all(|part| matches!(part, Component::Normal(_)));
    // `a//b` and `a/./b` have the same components as `a/b`. Accept only the canonical spelling.
    let spelled = path.components().map(|part| part.as_os_str().to_string_lossy()).collect::<Vec<_>>();
    (plain && spelled.join("/") == name).then(|| path.to_owned())
}
