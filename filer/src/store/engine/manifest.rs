//! Checks the `MANIFEST` file, in which LevelDB and RocksDB list their tables.
//!
//! Both engines take a record with a corrupt length for the torn end of the file. They would then open an
//! older state without an error, and delete the newer tables.
//!
//! ```text
//! file     blocks of 32 KiB; a block ends with zeros if no record header fits
//! record   masked CRC32C of type and data (u32), length of the data (u16), type (u8), data
//! ```

use std::fs::File;
use std::io::Read;
use std::path::Path;

use super::damage::{corrupt_file, read_error};
use super::types::EngineError;

const BLOCK_BYTES: u64 = 32 << 10;
const HEADER_BYTES: usize = 7;
/// The types of the records that are continued in the next block.
const CONTINUED_TYPES: [u8; 2] = [2, 3];
/// Size limit for `CURRENT`, which holds one file name.
const CURRENT_BYTES_MAX: u64 = 64;

/// How a database was left.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tail {
    /// As a snapshot, which was complete when it was synced.
    Complete,
    /// Possibly by a crash during a write.
    MayBeTorn,
}

/// Checks `CURRENT` in `dir`, and every record of the manifest that it names.
pub fn check(dir: &Path, tail: Tail) -> Result<(), EngineError> {
    let (current, mut name) = (dir.join("CURRENT"), Vec::new());
    let read = File::open(&current).and_then(|file| file.take(CURRENT_BYTES_MAX).read_to_end(&mut name));
    read.map_err(|error| read_error(&current, error))?;
    let is_name = |name: &&str| name.strip_prefix("MANIFEST-").is_some_and(|n| n.parse::<u64>().is_ok());
    let name = str::from_utf8(&name).ok().and_then(|name| name.strip_suffix('\n')).filter(is_name);
    let path = dir.join(name.ok_or_else(|| corrupt_file(&current, "it names no manifest"))?);
    let mut file = File::open(&path).map_err(|error| read_error(&path, error))?;
    let (mut block, mut end) = (Vec::new(), End::Complete);
    loop {
        block.clear();
        (&mut file).take(BLOCK_BYTES).read_to_end(&mut block).map_err(|error| read_error(&path, error))?;
        if block.is_empty() {
            break;
        }
        end = check_block(&block, end).ok_or_else(|| corrupt_file(&path, "checksum mismatch"))?;
    }
    match (end, tail) {
        (End::Complete, _) | (_, Tail::MayBeTorn) => Ok(()),
        (_, Tail::Complete) => Err(corrupt_file(&path, "unexpected end of file")),
    }
}

/// How the blocks read so far end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    Complete,
    /// With a record that is continued in the next block.
    Continued,
    /// With a partial record or with zeros. Only zeros may follow.
    Torn,
}

/// Returns `None` if the block is corrupt.
fn check_block(block: &[u8], mut end: End) -> Option<End> {
    let mut rest = block;
    while let Some((&[a, b, c, d, low, high, kind], after)) = rest.split_first_chunk::<HEADER_BYTES>() {
        if rest.iter().all(|byte| *byte == 0) {
            return Some(End::Torn);
        }
        if end == End::Torn {
            return None;
        }
        let expected = u32::from_le_bytes([a, b, c, d]).wrapping_sub(0xa282_ead8).rotate_left(15);
        let mut checksum = crc32c::crc32c(&[kind]);
        let Some((data, next)) = after.split_at_checked(u16::from_le_bytes([low, high]).into()) else {
            // If the checksum matches a shorter record, the record is complete and its length is corrupt.
            let is_complete = checksum == expected
                || after.iter().any(|byte| {
                    checksum = crc32c::crc32c_append(checksum, &[*byte]);
                    checksum == expected
                });
            return (!is_complete).then_some(End::Torn);
        };
        if crc32c::crc32c_append(checksum, data) != expected {
            return None;
        }
        end = if CONTINUED_TYPES.contains(&kind) { End::Continued } else { End::Complete };
        rest = next;
    }
    let is_padding = rest.is_empty() || block.len() as u64 == BLOCK_BYTES;
    Some(if is_padding { end } else { End::Torn })
}
