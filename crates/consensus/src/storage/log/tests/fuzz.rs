//! Fuzzes the segment scan and its assessment with damaged bytes, with both valid and invalid checksums.

use bytes::Bytes;
use hay_simulated_disk::{Choices, damage, each_seed};

use super::entry;
use crate::storage::log::assess::{Assessment, Evidence, Verdict, assess};
use crate::storage::log::end_mark::EndMark;
use crate::storage::log::hard_state::HardState;
use crate::storage::log::payload;
use crate::storage::log::record::{ALIGN, HEADER_BYTES, Header};
use crate::storage::log::scan::scan;
use crate::storage::log::segment::FIRST_RECORD;

const MARK: u64 = 3;

fn segment(indexes: std::ops::Range<u64>, choices: &mut Choices) -> Vec<u8> {
    let mut bytes = vec![0; FIRST_RECORD as usize];
    for index in indexes {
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

/// Scans and assesses `bytes`. Asserts that the accepted entries are consecutive, intact and continue the
/// state, and returns the result.
fn assert_assessment_is_valid(bytes: &[u8], evidence: Evidence) -> Option<Assessment> {
    let assessment = assess(&[scan(bytes, MARK).ok()?], evidence);
    assert!(assessment.purged <= evidence.state.purged.max(evidence.applied), "{assessment:?}");
    let first = assessment.purged.map_or(0, |id| id.index + 1);
    for (record, index) in assessment.records.iter().zip(first..) {
        assert_eq!(record.id.index, index, "{assessment:?}");
        let data = &bytes[record.at.offset as usize + HEADER_BYTES..][..record.length as usize];
        if let Ok(payload) = payload::decode(Bytes::copy_from_slice(data)) {
            let reencoded = payload::encode(&payload).unwrap();
            assert_eq!(payload::decode(reencoded.into()).unwrap(), payload);
        }
    }
    Some(assessment)
}

#[test]
fn corrupt_segment_yields_only_valid_entries_and_no_silent_loss() {
    each_seed(5000, |choices| {
        let (first, count) = (1 + u64::from(choices.below(1000)), choices.below(12));
        let end_index = first + u64::from(count);
        let mut bytes = segment(first..end_index, choices);
        let id = |index| Some(entry(3, index, 0).log_id);
        let evidence = Evidence {
            state: HardState { purged: id(first - 1), ..HardState::default() },
            end_mark: choices.flip().then_some(EndMark { end_index }),
            applied: id(first - 1 + u64::from(choices.below(count + 1))),
        };
        let intact = assert_assessment_is_valid(&bytes, evidence).unwrap();
        assert!(intact.records.len() == count as usize && intact.tail.is_none() && intact.covered.is_empty());
        damage(&mut bytes, choices);
        if choices.flip() {
            fix_checksums(&mut bytes);
        }
        let Some(damaged) = assert_assessment_is_valid(&bytes, evidence) else { return };
        let last = damaged.records.last().map(|record| record.id).or(damaged.purged).unwrap();
        if evidence.end_mark.is_some() && last.index + 1 < end_index {
            assert_eq!(damaged.tail.map(|tail| tail.verdict), Some(Verdict::Lost));
        }
    });
}

#[test]
fn gap_is_purged_although_the_next_record_has_too_low_a_term() {
    let mut bytes = segment(5..10, &mut Choices::seeded(1));
    let found = scan(&bytes, MARK).unwrap();
    // Erase the header of entry 6, and the term of entry 7.
    bytes[found[1].offset as usize..][..HEADER_BYTES].fill(0);
    bytes[found[2].offset as usize + 24] = 0;
    fix_checksums(&mut bytes);
    let id = |index| Some(entry(3, index, 0).log_id);
    let state = HardState { purged: id(4), ..HardState::default() };
    let assessment = assert_assessment_is_valid(&bytes, Evidence { state, end_mark: None, applied: id(8) });
    assert_eq!(assessment.unwrap().purged, id(8));
}
