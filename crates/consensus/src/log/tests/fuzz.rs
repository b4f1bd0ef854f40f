//! Fuzzes the segment scan with damaged bytes, with both valid and invalid checksums.

use bytes::Bytes;
use hay_simulated_disk::{Choices, damage, each_seed};

use super::entry;
use crate::log::payload;
use crate::log::record::{ALIGN, HEADER_BYTES, Header};
use crate::log::segment::{FIRST_RECORD, scan};

const MARK: u64 = 3;

fn segment(choices: &mut Choices) -> Vec<u8> {
    let mut bytes = vec![0; FIRST_RECORD as usize];
    let first = u64::from(choices.below(1000));
    for index in first..first + u64::from(choices.below(12)) {
        let data = payload::encode(&entry(3, index, choices.below(300) as usize).payload).unwrap();
        let header = Header {
            mark: MARK,
            index,
            term: 3,
            leader: 1,
            synced: bytes.len() as u64,
            committed: index.checked_sub(1),
            length: data.len() as u32,
            data_crc: crc32c::crc32c(&data),
        };
        bytes.extend(header.encode());
        bytes.extend(data);
        bytes.resize(bytes.len().next_multiple_of(ALIGN), 0);
    }
    bytes.resize(bytes.len() + ALIGN * choices.below(200) as usize, 0);
    bytes
}

/// Recomputes the checksums of everything that looks like a record.
fn fix_checksums(bytes: &mut [u8]) {
    for at in (0..bytes.len().saturating_sub(HEADER_BYTES)).step_by(ALIGN) {
        let record = &mut bytes[at..];
        if !record.starts_with(b"HyRl") {
            continue;
        }
        let length = u32::from_le_bytes(*record[56..].first_chunk().unwrap()) as usize;
        if let Some(data) = record.get(HEADER_BYTES..HEADER_BYTES + length) {
            let crc = crc32c::crc32c(data).to_le_bytes();
            record[60..64].copy_from_slice(&crc);
        }
        let crc = crc32c::crc32c(&record[..64]).to_le_bytes();
        record[64..68].copy_from_slice(&crc);
    }
}

/// Asserts that the scanned entries are consecutive, intact and within the file.
fn assert_scan_is_valid(bytes: &[u8]) {
    let found = scan(bytes, MARK);
    let end_max = (bytes.len() as u64).next_multiple_of(ALIGN as u64).max(FIRST_RECORD);
    assert!((FIRST_RECORD..=end_max).contains(&found.end) && found.stale_end >= found.end, "{found:?}");
    let mut previous_index: Option<u64> = None;
    for record in &found.records {
        assert!(
            previous_index
                .is_none_or(|previous_index| previous_index.checked_add(1) == Some(record.id.index)),
            "{found:?}"
        );
        previous_index = Some(record.id.index);
        let data = &bytes[record.offset as usize + HEADER_BYTES..][..record.length as usize];
        if let Ok(payload) = payload::decode(Bytes::copy_from_slice(data)) {
            let reencoded = payload::encode(&payload).unwrap();
            assert_eq!(payload::decode(reencoded.into()).unwrap(), payload);
        }
    }
}

#[test]
fn scan_of_corrupt_segment_yields_only_valid_entries() {
    each_seed(5000, |choices| {
        let mut bytes = segment(choices);
        assert_scan_is_valid(&bytes);
        damage(&mut bytes, choices);
        if choices.flip() {
            fix_checksums(&mut bytes);
        }
        assert_scan_is_valid(&bytes);
    });
}
