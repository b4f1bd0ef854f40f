//! Bulk-loads up to hundreds of millions of paths, by writing the rows of a put in key order.
//!
//! Individual puts would take hours. The result matches what puts would leave once the engine had compacted
//! them. Change feed records, stored replies and usage totals are omitted: the first two expire, and the
//! benchmark reads none of them.

use std::ops::Range;

use hay_command::CommandError;
use hay_common::ids::{ContentHash, Cookie, CopyId, EntryId, TenantId, VolumeId};
use hay_common::model::{Chunk, Codec, Copy, CopyState, Location};
use hay_filer::store::{Machine, SortedRows};
use hay_namespace::schema::arrival::Arrival;
use hay_namespace::schema::hints::LocationHint;
use hay_namespace::schema::keys;
use hay_namespace::schema::values::{Attribute, Content, ContentRefRow, CopyRow, EmptyValue, EntryRow, Row};

use super::{LARGE_DIRECTORY_FILES, SMALL_DIRECTORY_FILES, TENANT_ID_BITS, file_path, local_error};

const FILE_BYTES: u32 = 4_096;

type KeyAndValue = (Vec<u8>, Vec<u8>);

/// A generated file. Hashes and copy ids sort in the order of the file numbers.
struct GeneratedFile {
    tenant: TenantId,
    number: u64,
    modified_ms: u64,
    entry: EntryId,
    /// Seed for the ids of new directories.
    directory_seed: u128,
    chunk: Chunk,
    copy: Copy,
}

impl GeneratedFile {
    /// Generates file `number` of `0..end`.
    fn new(number: u64, end: u64, modified_ms: u64) -> Self {
        let first = number * (u64::MAX / end.max(1));
        let random_value = |nth: u64| scatter(number.wrapping_mul(8).wrapping_add(nth));
        let id = |high: u64, low: u64| u128::from(high) << 64 | u128::from(random_value(low));
        let mut hash = [0; 32];
        for (bytes, word) in
            hash.chunks_mut(8).zip([first, random_value(0), random_value(1), random_value(2)])
        {
            bytes.copy_from_slice(&word.to_be_bytes());
        }
        let copy = Copy {
            id: CopyId::from_random(id(first, 3)),
            location: Location::Volume { volume: VolumeId(1), cookie: Cookie(random_value(4) as u32) },
            codec: Codec::PLAIN,
            stored_bytes: FILE_BYTES,
            state: CopyState::Live,
        };
        Self {
            tenant: TenantId::from_random(TENANT_ID_BITS),
            number,
            modified_ms,
            entry: EntryId::from_random(id(random_value(5), 6)),
            directory_seed: id(random_value(7), 7),
            chunk: Chunk { hash: ContentHash(hash), size: FILE_BYTES },
            copy,
        }
    }

    /// Rows of the directories that this file is the first in, outermost first.
    fn directories(&self) -> Vec<KeyAndValue> {
        let count = match self.number {
            0 => 1,
            LARGE_DIRECTORY_FILES => 2,
            number if number > LARGE_DIRECTORY_FILES && number.is_multiple_of(SMALL_DIRECTORY_FILES) => 1,
            _ => return Vec::new(),
        };
        let path = file_path(self.number);
        let slashes = path.rmatch_indices('/').take(count).enumerate();
        let mut rows: Vec<_> = slashes
            .map(|(nth, (slash, _))| {
                let id = EntryId::from_random(self.directory_seed.wrapping_add(nth as u128));
                let directory = path.get(..=slash).unwrap_or_default();
                let mut row = EntryRow::directory(id, self.modified_ms);
                row.attributes.push(self.stamp());
                (keys::entry(self.tenant, directory.as_bytes()), row.encode())
            })
            .collect();
        rows.reverse();
        rows
    }

    fn entry(&self) -> KeyAndValue {
        let mut row = EntryRow {
            content: Content::Chunk(self.chunk),
            ..EntryRow::directory(self.entry, self.modified_ms)
        };
        row.set_hint(LocationHint::of(&self.chunk, &self.copy));
        row.attributes.push(self.stamp());
        (keys::entry(self.tenant, file_path(self.number).as_bytes()), row.encode())
    }

    /// The stamp of a write. The file's number stands in for its position in the change feed.
    fn stamp(&self) -> Attribute {
        Attribute::Arrived(Arrival { ms: 0, change: self.number + 1 })
    }

    fn content_ref(&self) -> KeyAndValue {
        let row = ContentRefRow::new(FILE_BYTES, self.copy.id, self.modified_ms);
        (keys::content_ref(self.tenant, &self.chunk.hash), row.encode())
    }

    fn copy(&self) -> KeyAndValue {
        (keys::copy(&self.chunk.hash, self.copy.id), CopyRow::new(self.copy).encode())
    }

    /// The row that records that the tenant uses the copy.
    fn holder_row(&self) -> KeyAndValue {
        (keys::copy_tenant(self.copy.id, self.tenant), EmptyValue.encode())
    }
}

/// Returns the rows of a range of files, as one sorted iterator per row family.
fn rows(numbers: &Range<u64>, modified_ms: u64) -> Vec<SortedRows> {
    let end = numbers.end;
    let files = || numbers.clone().map(move |number| GeneratedFile::new(number, end, modified_ms));
    vec![
        Box::new(files().flat_map(|file| file.directories().into_iter().chain([file.entry()]))),
        Box::new(files().map(|file| file.content_ref())),
        Box::new(files().map(|file| file.copy())),
        Box::new(files().map(|file| file.holder_row())),
    ]
}

/// Bulk-loads the files with these numbers.
pub(super) fn load(machine: &Machine, numbers: &Range<u64>, modified_ms: u64) -> Result<(), CommandError> {
    machine.load(rows(numbers, modified_ms)).map_err(local_error)
}

/// Hashes `number` to a pseudo-random value.
fn scatter(number: u64) -> u64 {
    let value = number.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

#[cfg(test)]
mod tests {
    use hay_common::disk::RealDisk;
    use hay_common::random::SeededRandom;
    use hay_filer::PathIndexMode;
    use hay_filer::store::{self, Effort, Reader};
    use hay_namespace::command::{Action, ChunkRef, ClientCommand, Condition, NewContent, Op, PutFile};
    use hay_namespace::refusal::Refusal;
    use hay_namespace::rows::{Order, Rows, Walk};
    use hay_namespace::schema::keys::Family;

    use super::super::{TOKEN, activate_version, apply, bootstrap_tenant, open_session};
    use super::*;

    const WALL_MS: u64 = 1_790_000_000_000;

    /// The bulk load writes no change feed, so its stamps have other positions in it.
    fn without_position(entry: &[u8]) -> Vec<u8> {
        let mut row = EntryRow::decode(entry).unwrap();
        for attribute in &mut row.attributes {
            if let Attribute::Arrived(arrival) = attribute {
                arrival.change = 0;
            }
        }
        row.encode()
    }

    fn stored(reader: &Reader) -> Vec<KeyAndValue> {
        let all = |rows: &dyn Rows| {
            let mut found = Vec::new();
            for family in [Family::Entry, Family::ContentRef, Family::Copy, Family::Holder] {
                rows.walk(&keys::all(family), Order::Forward, &mut |key, value| {
                    let value =
                        if family == Family::Entry { without_position(value) } else { value.to_vec() };
                    found.push((key.to_vec(), value));
                    Ok(Walk::Continue)
                })
                .map_err(Refusal::from)?;
            }
            Ok(found)
        };
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(reader.query(Effort::Large, all)).unwrap()
    }

    /// The rows must match exactly, on every engine that can be benchmarked.
    #[test]
    fn bulk_load_matches_puts() {
        let numbers = LARGE_DIRECTORY_FILES - 2..LARGE_DIRECTORY_FILES + 2 * SMALL_DIRECTORY_FILES + 1;
        let opened = |mode| {
            let dir = tempfile::tempdir().unwrap();
            let (mut machine, reader) = store::open(dir.path(), mode, 1 << 20, RealDisk::shared()).unwrap();
            bootstrap_tenant(&mut machine, &SeededRandom::shared(1), WALL_MS).unwrap();
            activate_version(&mut machine, WALL_MS).unwrap();
            (dir, machine, reader)
        };
        let (_dir, mut machine, reader) = opened(PathIndexMode::Memory);
        let session = open_session(&mut machine, &SeededRandom::shared(2), WALL_MS).unwrap();
        let root = stored(&reader);
        for number in numbers.clone() {
            let file = GeneratedFile::new(number, numbers.end, WALL_MS);
            let put = PutFile {
                path: file_path(number),
                condition: Condition::default(),
                content_type: None,
                user_metadata: Vec::new(),
                entry_id: file.entry,
                directory_seed: file.directory_seed,
                content: NewContent::Chunk(ChunkRef { chunk: file.chunk, new_copy: Some(file.copy) }),
                idempotency: None,
                labels: None,
            };
            let action = Action::PutFile(put);
            let command = ClientCommand { token: TOKEN, session, sequence: number, action };
            apply(&mut machine, vec![Op::Client(command)], WALL_MS).unwrap();
        }
        let put = stored(&reader);
        assert_eq!(root.len(), 1);
        // The range does not start at the first file of `large/`, so the bulk load omits that directory.
        let is_large = |key: &[u8]| key.ends_with(b"large/");
        assert_eq!(put.iter().filter(|(key, _)| is_large(key)).count(), 1);
        let put: Vec<_> = put.into_iter().filter(|(key, _)| !is_large(key)).collect();
        for mode in PathIndexMode::ALL {
            let (_dir, machine, reader) = opened(mode);
            load(&machine, &numbers, WALL_MS).unwrap();
            assert!(stored(&reader) == put, "{mode}");
        }
    }
}
