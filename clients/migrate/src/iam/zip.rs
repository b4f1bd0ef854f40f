//! Reads a small zip archive from memory.

use std::collections::BTreeMap;
use std::io::Read;

use flate2::Crc;
use flate2::read::DeflateDecoder;

const END_MAGIC: &[u8] = b"PK\x05\x06";
const ENTRY_MAGIC: &[u8] = b"PK\x01\x02";
const ENTRY_HEADER_BYTES: usize = 46;
const LOCAL_HEADER_BYTES: usize = 30;
const STORED: usize = 0;
const DEFLATED: usize = 8;

/// Returns the files by path. `None` if the archive is damaged, or unpacks to more than `bytes_max`.
pub(crate) fn unpack(zip: &[u8], bytes_max: usize) -> Option<BTreeMap<String, Vec<u8>>> {
    let end = zip.windows(END_MAGIC.len()).rposition(|bytes| bytes == END_MAGIC)?;
    let count = u16_at(zip, end + 10)?;
    // Only the central directory has the sizes of a streamed archive.
    let mut directory = zip.get(u32_at(zip, end + 16)?..)?;
    let mut bytes_left = bytes_max;
    let mut files = BTreeMap::new();
    for _ in 0..count {
        let entry = Some(directory).filter(|entry| entry.starts_with(ENTRY_MAGIC))?;
        let size = u32_at(entry, 24)?;
        bytes_left = bytes_left.checked_sub(size)?;
        let name_end = ENTRY_HEADER_BYTES + u16_at(entry, 28)?;
        let name = String::from_utf8_lossy(entry.get(ENTRY_HEADER_BYTES..name_end)?);
        files.insert(name.into_owned(), content(zip, entry, size)?);
        let extra_and_comment = u16_at(entry, 30)? + u16_at(entry, 32)?;
        directory = entry.get(name_end + extra_and_comment..)?;
    }
    Some(files)
}

fn content(zip: &[u8], entry: &[u8], size: usize) -> Option<Vec<u8>> {
    let method = u16_at(entry, 10)?;
    let checksum = u32_at(entry, 16)?;
    let packed_size = u32_at(entry, 20)?;
    let local = zip.get(u32_at(entry, 42)?..)?;
    let name_and_extra = u16_at(local, 26)? + u16_at(local, 28)?;
    let packed = local.get(LOCAL_HEADER_BYTES + name_and_extra..)?.get(..packed_size)?;
    let mut content = Vec::new();
    match method {
        STORED => content.extend_from_slice(packed),
        DEFLATED => _ = DeflateDecoder::new(packed).take(size as u64).read_to_end(&mut content).ok()?,
        _ => return None,
    }
    let mut crc = Crc::new();
    crc.update(&content);
    (content.len() == size && crc.sum() as usize == checksum).then_some(content)
}

fn u16_at(bytes: &[u8], offset: usize) -> Option<usize> {
    Some(u16::from_le_bytes(*bytes.get(offset..)?.first_chunk()?).into())
}

fn u32_at(bytes: &[u8], offset: usize) -> Option<usize> {
    u32::from_le_bytes(*bytes.get(offset..)?.first_chunk()?).try_into().ok()
}
