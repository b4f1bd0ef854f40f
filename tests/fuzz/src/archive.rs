//! The zip archive of MinIO's IAM export.

use std::io::Write;

use flate2::write::DeflateEncoder;
use flate2::{Compression, Crc};

use crate::iam_zip::unpack;

const UNPACKED_BYTES_MAX: usize = 1 << 16;
const STORED: u16 = 0;
const DEFLATED: u16 = 8;

pub fn seeds() -> Vec<Vec<u8>> {
    let content = br#"{"ann": {"status": "enabled"}, "bob": {"status": "enabled"}}"#;
    let mut encoder = DeflateEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(content).unwrap();
    let deflated = Member { name: "a", method: DEFLATED, content, packed: &encoder.finish().unwrap() };
    vec![stored_archive(&[("a".to_owned(), content)]), archive(&[deflated])]
}

pub fn check(input: &[u8]) -> bool {
    let Some(files) = unpack(input, UNPACKED_BYTES_MAX) else { return false };
    let unpacked_bytes: usize = files.values().map(Vec::len).sum();
    assert!(unpacked_bytes <= UNPACKED_BYTES_MAX);
    assert!(unpacked_bytes == 0 || unpack(input, unpacked_bytes - 1).is_none());
    true
}

/// An archive of files that are not compressed, each given by its name and content.
pub(crate) fn stored_archive(files: &[(String, &[u8])]) -> Vec<u8> {
    let members: Vec<_> = files
        .iter()
        .map(|(name, content)| Member { name, method: STORED, content, packed: content })
        .collect();
    archive(&members)
}

struct Member<'a> {
    name: &'a str,
    method: u16,
    content: &'a [u8],
    packed: &'a [u8],
}

/// The fields that the parser does not read are zero.
fn archive(members: &[Member<'_>]) -> Vec<u8> {
    let mut locals = Vec::new();
    let mut directory = Vec::new();
    for Member { name, method, content, packed } in members {
        let mut crc = Crc::new();
        crc.update(content);
        let mut entry = [&b"PK\x01\x02"[..], &[0; 42], name.as_bytes()].concat();
        entry[10..12].copy_from_slice(&method.to_le_bytes());
        entry[16..20].copy_from_slice(&crc.sum().to_le_bytes());
        entry[20..24].copy_from_slice(&(packed.len() as u32).to_le_bytes());
        entry[24..28].copy_from_slice(&(content.len() as u32).to_le_bytes());
        entry[28] = name.len() as u8;
        entry[42..46].copy_from_slice(&(locals.len() as u32).to_le_bytes());
        directory.extend(entry);
        locals.extend([0; 30]);
        locals.extend_from_slice(packed);
    }
    let mut end = [&b"PK\x05\x06"[..], &[0; 18]].concat();
    end[10] = members.len() as u8;
    end[16..20].copy_from_slice(&(locals.len() as u32).to_le_bytes());
    [locals, directory, end].concat()
}
