//! POSIX.1-2001 (pax) tar writer. Values that do not fit a ustar header go in a preceding extended header.

use bytes::Bytes;
use tar::{EntryType, Header};

use super::ArchiveEntry;

const BLOCK_BYTES: usize = 512;
/// Smallest size that does not fit a ustar header.
const USTAR_SIZE_LIMIT: u64 = 8 << 30;
/// Longest name that fits a ustar header.
const USTAR_NAME_BYTES: usize = 100;

/// Returns the header blocks of an entry.
pub(super) fn entry_header(entry: ArchiveEntry<'_>) -> Vec<u8> {
    let mut records = Vec::new();
    if entry.name.len() > USTAR_NAME_BYTES || !entry.name.is_ascii() {
        records.extend(record("path", entry.name));
    }
    if entry.size >= USTAR_SIZE_LIMIT {
        records.extend(record("size", &entry.size.to_string()));
    }
    let mut entry_header = Vec::with_capacity(BLOCK_BYTES);
    if !records.is_empty() {
        let size = records.len() as u64;
        entry_header.extend(block(EntryType::XHeader, ArchiveEntry { name: "PaxHeader", size, ..entry }));
        entry_header.extend(records);
        entry_header.extend(padding(size));
    }
    let kind = if entry.is_directory() { EntryType::Directory } else { EntryType::Regular };
    entry_header.extend(block(kind, entry));
    entry_header
}

fn block(kind: EntryType, entry: ArchiveEntry<'_>) -> [u8; BLOCK_BYTES] {
    let mut header = Header::new_ustar();
    header.set_entry_type(kind);
    header.set_mode(if kind == EntryType::Directory { 0o755 } else { 0o644 });
    header.set_uid(0);
    header.set_gid(0);
    header.set_size(entry.size);
    header.set_mtime(entry.modified_s());
    // Truncate the name. The extended header has the full one.
    let end = entry.name.floor_char_boundary(USTAR_NAME_BYTES);
    header.as_old_mut().name.iter_mut().zip(entry.name.bytes().take(end)).for_each(|(to, byte)| *to = byte);
    header.set_cksum();
    *header.as_bytes()
}

/// Formats a pax record, `LENGTH KEY=VALUE\n`. The length covers the whole line, including its own digits.
fn record(key: &str, value: &str) -> Vec<u8> {
    let rest = format!(" {key}={value}\n");
    let mut length = rest.len();
    while length != rest.len() + length.to_string().len() {
        length = rest.len() + length.to_string().len();
    }
    format!("{length}{rest}").into_bytes()
}

/// Returns the end-of-archive marker: two zero blocks.
pub(super) fn end() -> Bytes {
    Bytes::from_static(&[0; 2 * BLOCK_BYTES])
}

/// Returns the padding for an entry's last block.
pub(super) fn padding(size: u64) -> Bytes {
    let remainder = (size % BLOCK_BYTES as u64) as usize;
    end().slice(..(BLOCK_BYTES - remainder) % BLOCK_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pax_record_length_includes_itself() {
        for (value, expected) in [("x", "9 path=x\n"), ("", "8 path=\n"), ("xy", "11 path=xy\n")] {
            assert_eq!(record("path", value), expected.as_bytes());
        }
        for length in [80, 88, 89, 90, 91, 92, 93, 980, 989, 990, 991, 1_000] {
            let record = record("path", &"é".repeat(length));
            let declared: usize =
                std::str::from_utf8(&record).unwrap().split(' ').next().unwrap().parse().unwrap();
            assert_eq!(declared, record.len());
        }
    }
}
