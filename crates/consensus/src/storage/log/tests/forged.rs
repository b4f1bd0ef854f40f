//! Tests reused segments whose leftover data contains forged records.

use std::path::PathBuf;

use super::*;
use crate::storage::log::record::{ALIGN, HEADER_BYTES, Header};
use crate::storage::log::segment::{FIRST_RECORD, Name, parse_name};

/// Offset of an entry's first command in its record, after the header, kind, count and length.
const COMMAND_AT: usize = HEADER_BYTES + 9;

/// An entry that fills a segment with copies of a forged record, each at a valid record offset.
fn forged_entry(index: u64, header: Header) -> Entry {
    let mut command = vec![0; COMMAND_AT.next_multiple_of(ALIGN) - COMMAND_AT];
    for _ in 0..23 {
        command.extend(header.encode());
        // The data of a blank entry, plus padding.
        command.extend([0; ALIGN]);
    }
    let payload = EntryPayload::Normal(Batch::new(vec![command.into()]));
    Entry { payload, ..entry(1, index, 0) }
}

/// The forged records come from a client that can guess everything except random values.
#[tokio::test]
async fn forged_records_are_ignored() {
    for generation in 1..=8 {
        // Forge the next entry, and a header that claims that all earlier bytes were durable.
        for (index, synced) in [(7, 0), (0, u64::MAX)] {
            let header = Header {
                mark: generation,
                index,
                term: 1,
                leader: 1,
                synced,
                committed: None,
                length: 1,
                data_crc: crc32c::crc32c(&[0]),
            };
            let dir = tempfile::tempdir().unwrap();
            let mut log = store(dir.path(), RealDisk::shared());
            for index in 0..4 {
                log.blocking_append([forged_entry(index, header)]).await.unwrap();
            }
            log.purge(entry(1, 3, 0).log_id).await.unwrap();
            // The last entry starts a reused segment and ends exactly at the first forged record.
            let expected = [entry(1, 4, 3), entry(1, 5, 1850), entry(1, 6, 3)];
            for expected_entry in &expected {
                log.blocking_append([expected_entry.clone()]).await.unwrap();
            }
            log.log.stop();
            let mut log = store(dir.path(), RealDisk::shared());
            let found = log.try_get_log_entries(..).await.unwrap();
            assert_eq!(found, expected, "generation {generation}, index {index}");
            log.log.stop();
        }
    }
}

/// The generation and contents of each segment in use.
fn segments(dir: &Path) -> BTreeMap<PathBuf, (u64, Vec<u8>)> {
    let paths = std::fs::read_dir(dir.join("log")).unwrap().map(|entry| entry.unwrap().path());
    let found = paths.filter_map(|path| match parse_name(Path::new(path.file_name().unwrap())) {
        Name::Live(generation) => Some((path.clone(), (generation, std::fs::read(&path).unwrap()))),
        _ => None,
    });
    found.collect()
}

/// Rewrites the segments in format 1, which has no salt.
fn remove_salts(dir: &Path) {
    for (path, (generation, mut bytes)) in segments(dir) {
        let salt = u64::from_le_bytes(*bytes[44..].first_chunk().unwrap());
        let mark = salt.wrapping_add(generation).to_le_bytes();
        bytes[8] = 1;
        let crc = crc32c::crc32c(&bytes[..40]);
        bytes[40..44].copy_from_slice(&crc.to_le_bytes());
        bytes[44..64].fill(0);
        for at in (FIRST_RECORD as usize..bytes.len() - HEADER_BYTES).step_by(ALIGN) {
            let header = &mut bytes[at..at + HEADER_BYTES];
            if header.starts_with(b"HyRl") && header[8..16] == mark {
                header[8..16].copy_from_slice(&generation.to_le_bytes());
                let crc = crc32c::crc32c(&header[..64]);
                header[64..68].copy_from_slice(&crc.to_le_bytes());
            }
        }
        std::fs::write(path, bytes).unwrap();
    }
}

#[tokio::test]
async fn unsalted_segments_are_read_but_not_appended_to() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = store(dir.path(), RealDisk::shared());
    // Three of these entries fill a segment.
    let mut all: Vec<Entry> = (0..5).map(|index| entry(1, index, 500)).collect();
    log.blocking_append(all.clone()).await.unwrap();
    log.log.stop();
    remove_salts(dir.path());
    let old = segments(dir.path());

    let mut log = store(dir.path(), RealDisk::shared());
    assert_eq!(log.try_get_log_entries(..).await.unwrap(), all);
    all.push(entry(1, 5, 10));
    log.blocking_append([all[5].clone()]).await.unwrap();
    log.log.stop();
    let (mut unsalted, mut salted) = (0, 0);
    for (path, (_, bytes)) in segments(dir.path()) {
        if bytes[8] == 1 {
            assert_eq!(old[&path].1, bytes, "format 1 segments are never appended to");
            unsalted += 1;
        } else {
            // The first checksum is where format 1 has it, so an older release reports a newer format instead
            // of corruption.
            assert_eq!((bytes[8], &bytes[40..44]), (2, &crc32c::crc32c(&bytes[..40]).to_le_bytes()[..]));
            salted += 1;
        }
    }
    assert!(unsalted == 2 && salted > 0, "{unsalted} old, {salted} new");

    // After a truncation within an old segment, appends also go to a new one.
    let mut log = store(dir.path(), RealDisk::shared());
    assert_eq!(log.try_get_log_entries(..).await.unwrap(), all);
    log.truncate(all[3].log_id).await.unwrap();
    all.truncate(3);
    all.push(entry(2, 3, 10));
    log.blocking_append([all[3].clone()]).await.unwrap();
    log.log.stop();
    let mut log = store(dir.path(), RealDisk::shared());
    assert_eq!(log.try_get_log_entries(..).await.unwrap(), all);
    log.log.stop();
}
