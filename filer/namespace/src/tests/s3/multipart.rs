//! Tests of multipart uploads. Every command is followed by a check of all reference counts and usage rows.

use std::collections::BTreeMap;

use hay_common::ids::{ShareId, UploadId};
use hay_common::manifest::content_hash;
use hay_common::random::SeededRandom;

use super::*;
use crate::schema::keys::Family;
use crate::schema::s3::multipart::MultipartRow;
use crate::schema::tenants::UploadUsage;
use crate::tests::quotas::{byte_quota, set_quota};

mod quota;

const DIGESTS: Digests = Digests { etag: ETag { digest: [1; 16], parts: 0 }, checksum: None, nonce: None };

/// A content that is large enough to be any part.
fn large(content: u64) -> Chunk {
    Chunk { size: PART_BYTES_MIN as u32, ..chunk(content) }
}

impl S3World {
    fn multipart(&mut self, write: MultipartWrite) -> Result<Written, S3Code> {
        self.write(S3Write::Multipart(write))
    }

    fn start_upload(&mut self, key: &str) -> UploadRef {
        let upload = UploadRef { key: key.to_owned(), id: UploadId::from_random(self.seed()) };
        let create =
            CreateUpload { upload: upload.clone(), settings: ObjectSettings::default(), checksum: None };
        self.multipart(MultipartWrite::Create(create)).unwrap();
        upload
    }

    fn upload_part(&mut self, upload: &UploadRef, number: u16, chunks: &[Chunk]) -> Result<Written, S3Code> {
        let seed = self.seed();
        let with_copy = |chunk: &Chunk| ChunkRef {
            chunk: *chunk,
            new_copy: Some(copy(seed + u128::from(chunk.hash.0[7]))),
        };
        let content = match chunks {
            [] => NewContent::Empty,
            [only] => NewContent::Chunk(with_copy(only)),
            _ => {
                let (id, mut size) = (ManifestId::from_random(seed), 0);
                for (row, batch) in chunks.chunks(REFS_PER_ROW_MAX).enumerate() {
                    let first_number = (row * REFS_PER_ROW_MAX) as u32;
                    let chunks = batch.iter().map(with_copy).collect();
                    let add = AddReferences { manifest: id, first_number, first_offset: size, chunks };
                    let target = WriteTarget {
                        key: upload.key.clone(),
                        upload: Some(upload.id),
                        wants_encryption: false,
                    };
                    self.write(S3Write::AddChunks(target, add))?;
                    size += batch.iter().map(|chunk| u64::from(chunk.size)).sum::<u64>();
                }
                NewContent::Manifest {
                    id,
                    root: content_hash(chunks),
                    chunk_count: chunks.len() as u32,
                    size,
                }
            }
        };
        let data = ObjectData::Stored(content);
        self.write(S3Write::PutPart(PutPart { upload: upload.clone(), number, data, digests: DIGESTS }))
    }

    /// Reads the upload, and returns the command that completes it with these parts.
    fn prepare(&self, upload: &UploadRef, parts: &[u16]) -> Result<CompleteMultipart, S3Code> {
        let (upload, parts) = (upload.clone(), parts.to_vec());
        let prepare = MultipartRead::Prepare { upload: upload.clone(), parts: parts.clone() };
        let MultipartReply::Open(open) = self.read(S3Read::Multipart(prepare))? else { panic!("not open") };
        Ok(CompleteMultipart {
            last_batch: ChunkBatch { upload, revision: open.revision, parts, skip: 0 },
            manifest: ManifestId::from_random(self.seed() + 0x100),
            root: ContentHash([9; 32]),
            digests: DIGESTS,
            condition: WriteCondition::default(),
            entry_id: EntryId::from_random(self.seed()),
            directory_seed: self.seed() + 1,
        })
    }

    /// The chunks of an object, and the number of its parts.
    fn assembled(&self, key: &str) -> (Vec<Chunk>, usize) {
        let rows = &self.world.rows;
        let entry =
            EntryRow::decode(&rows[&keys::entry(tenant(), format!("{BUCKET}/{key}").as_bytes())]).unwrap();
        let chunks = match entry.content {
            Content::Chunk(chunk) => vec![chunk],
            Content::Manifest { id, .. } => {
                let chunks = crate::contents::leaves::chunks_from(rows, tenant(), id, 0, usize::MAX).unwrap();
                chunks.into_iter().map(|(_, _, chunk)| chunk).collect()
            }
            _ => Vec::new(),
        };
        (chunks, crate::s3::multipart::parts_of(rows, tenant(), &entry).unwrap().len())
    }

    /// Runs the background commands until they have nothing left to do. Returns the counters.
    fn release_parts(&mut self) -> Counters {
        for op in [Op::Expire, Op::Expire, Op::Drain] {
            while let Reply::Progress { more: true, .. } = self.world.op(op.clone()) {
                self.world.counters();
            }
        }
        self.world.counters()
    }

    fn row_count(&self, family: Family) -> usize {
        self.world.rows.range(keys::all(family)).count()
    }
}

#[test]
fn object_of_several_batches_fits_a_quota_that_its_parts_fill() {
    let mut s3 = S3World::new();
    let chunks: Vec<Chunk> = (0..1_100).map(|n| large(n % 5)).collect();
    s3.world.act(set_quota(byte_quota(1_100 * PART_BYTES_MIN))).unwrap();
    let upload = s3.start_upload("key");
    for (number, range) in (1..).zip([0..1, 1..700, 700..1_090, 1_090..1_099, 1_099..1_100]) {
        s3.upload_part(&upload, number, &chunks[range]).unwrap();
    }
    assert_eq!(s3.upload_part(&upload, 6, &[chunk(9)]), Err(S3Code::QuotaExceeded));
    s3.upload_part(&upload, 1, &chunks[..1]).expect("a replacement is credited with the old part");

    let mut complete = s3.prepare(&upload, &[1, 2, 3, 4, 5]).unwrap();
    assert!(s3.multipart(MultipartWrite::Complete(complete.clone())).is_err(), "a batch is missing");
    s3.multipart(MultipartWrite::Assemble(complete.manifest, complete.last_batch.clone())).unwrap();
    complete.last_batch.skip = BATCH_CHUNKS_MAX as u32;
    s3.multipart(MultipartWrite::Complete(complete)).unwrap();
    assert_eq!(s3.release_parts().references, 1_100);
    assert_eq!((s3.assembled("key"), s3.row_count(Family::PartList)), ((chunks, 5), 1));

    s3.put("key", NewContent::Empty).unwrap();
    assert_eq!((s3.release_parts().references, s3.row_count(Family::PartList)), (0, 0));
}

#[test]
fn rechunked_object_replaces_the_chunks_of_parts_that_fill_the_quota() {
    let mut s3 = S3World::new();
    s3.world.act(set_quota(byte_quota(2 * PART_BYTES_MIN))).unwrap();
    let upload = s3.start_upload("key");
    s3.upload_part(&upload, 1, &[large(1)]).unwrap();
    s3.upload_part(&upload, 2, &[large(2)]).unwrap();
    let complete = s3.prepare(&upload, &[1, 2]).unwrap();
    let chunks = [Chunk { size: 8 << 20, ..chunk(3) }, Chunk { size: 2 << 20, ..chunk(4) }, large(5)];
    let id = complete.manifest;
    let add = |number: usize| {
        let new = ChunkRef { chunk: chunks[number], new_copy: Some(copy(0x7000_0000 + number as u128)) };
        let first_offset = chunks[..number].iter().map(|chunk| u64::from(chunk.size)).sum();
        let add =
            AddReferences { manifest: id, first_number: number as u32, first_offset, chunks: vec![new] };
        MultipartWrite::AddRechunked(upload.clone(), add)
    };
    let (root, size) = (content_hash(&chunks[..2]), 2 * PART_BYTES_MIN);
    let publish =
        MultipartWrite::CompleteRechunked(complete, NewContent::Manifest { id, root, chunk_count: 2, size });

    s3.multipart(add(0)).unwrap();
    assert!(s3.multipart(publish.clone()).is_err(), "a chunk is missing");
    s3.multipart(add(1)).unwrap();
    assert!(s3.multipart(add(2)).is_err(), "the manifest would exceed the parts");
    s3.multipart(publish).unwrap();
    assert_eq!((s3.release_parts().references, s3.assembled("key")), (2, (chunks[..2].to_vec(), 2)));
}

#[test]
fn upload_row_has_the_oldest_encoding_that_can_hold_it() {
    let mut s3 = S3World::new();
    s3.start_upload("key");
    let (_, stored) = s3.world.rows.range(keys::all(Family::Multipart)).next().unwrap();
    let counted = UploadUsage { uploads: 1, metadata_bytes: 300 };
    let plain = MultipartRow { counted: UploadUsage::default(), ..MultipartRow::decode(stored).unwrap() };
    let share = ShareId::from_random(7);
    let bound = MultipartRow { source_share: Some(share), ..plain.clone() };
    let (fields, share) = (&plain.encode()[1..], &[&[16][..], share.as_bytes()].concat()[..]);
    for (row, expected) in [
        (plain.clone(), [&[1], fields].concat()),
        (bound.clone(), [&[2], fields, share].concat()),
        (MultipartRow { counted, ..plain.clone() }, [&[3], fields, &[0, 1, 0xac, 2]].concat()),
        (MultipartRow { counted, ..bound }, [&[3], fields, &[1], share, &[1, 0xac, 2]].concat()),
    ] {
        assert_eq!(row.encode(), expected);
        assert_eq!(MultipartRow::decode(&expected).unwrap(), row);
        assert!((0..expected.len()).all(|length| MultipartRow::decode(&expected[..length]).is_err()));
    }
}

#[test]
fn completion_fails_only_if_a_listed_part_was_replaced() {
    let mut s3 = S3World::new();
    let upload = s3.start_upload("key");
    s3.upload_part(&upload, 1, &[chunk(1)]).unwrap();
    let stale = s3.prepare(&upload, &[1]).unwrap();
    s3.upload_part(&upload, 1, &[chunk(2)]).unwrap();
    let action = Action::S3(Box::new(request(BUCKET, S3Write::Multipart(MultipartWrite::Complete(stale)))));
    assert_eq!(s3.world.act(action), Err(ErrorCode::SourceChanged));

    let current = s3.prepare(&upload, &[1]).unwrap();
    s3.upload_part(&upload, 2, &[chunk(3)]).unwrap();
    let too_small = s3.prepare(&upload, &[1, 2]).unwrap();
    assert_eq!(s3.multipart(MultipartWrite::Complete(too_small)), Err(S3Code::EntityTooSmall));
    s3.multipart(MultipartWrite::Complete(current)).unwrap();
    assert_eq!((s3.release_parts().references, s3.assembled("key")), (1, (vec![chunk(2)], 1)));
}

#[test]
fn parts_are_released_in_batches_when_their_upload_is_idle_or_its_bucket_is_deleted() {
    let idle = |s3: &mut S3World| {
        // Ticks would take 43,200 commands.
        s3.world.wall_ms += MULTIPART_IDLE_MAX.as_millis() as u64 - 1;
        let log_time = LogTimeRow::new(s3.world.wall_ms, STATE_VERSION);
        s3.world.rows.insert(keys::log_time(), log_time.encode());
        assert_eq!(s3.release_parts().references, 2);
        s3.world.advance(1);
    };
    let deleted = |s3: &mut S3World| {
        s3.write(S3Write::DeleteBucket).unwrap();
    };
    for end in [idle, deleted] {
        let mut s3 = S3World::new();
        let upload = s3.start_upload("key");
        s3.world.advance(3_600_000);
        s3.upload_part(&upload, 1, &[large(1), large(2)]).unwrap();
        for number in 2..EXPIRE_BATCH_MAX as u16 + 10 {
            let data = ObjectData::Stored(NewContent::Empty);
            let part = PutPart { upload: upload.clone(), number, data, digests: DIGESTS };
            let command = s3.command(TOKEN, BUCKET, S3Write::PutPart(part));
            s3.world.send(&command).unwrap();
        }
        end(&mut s3);
        assert_eq!(s3.release_parts().references, 0);
        let families =
            [Family::Multipart, Family::MultipartPart, Family::MultipartExpiry, Family::MultipartCount];
        assert_eq!(families.map(|family| s3.row_count(family)), [0; 4]);
    }
}

#[test]
fn open_uploads_are_limited() {
    use crate::schema::s3::multipart::{MultipartCountRow, upload_count};
    let mut s3 = S3World::new();
    s3.world.rows.insert(upload_count(tenant()), MultipartCountRow(MULTIPART_UPLOADS_MAX).encode());
    let upload = UploadRef { key: "key".to_owned(), id: UploadId::from_random(1) };
    let create = CreateUpload { upload, settings: ObjectSettings::default(), checksum: None };
    let command = s3.command(TOKEN, BUCKET, S3Write::Multipart(MultipartWrite::Create(create)));
    assert_eq!(s3.world.send(&command), Err(ErrorCode::QuotaExceeded));
}

#[test]
fn random_histories_keep_objects_intact_and_references_exact() {
    for seed in 0..3 {
        let random = SeededRandom::shared(seed);
        let below = |max: u64| random.u64() % max;
        let mut s3 = S3World::new();
        let mut open: Vec<(UploadRef, BTreeMap<u16, Vec<Chunk>>)> = Vec::new();
        let mut objects = BTreeMap::new();
        for _ in 0..120 {
            if open.len() < 3 {
                open.push((s3.start_upload(&format!("key-{}", below(3))), BTreeMap::new()));
            }
            let index = below(open.len() as u64) as usize;
            let (upload, parts) = &mut open[index];
            match below(12) {
                0 => {
                    s3.multipart(MultipartWrite::Abort(upload.clone())).unwrap();
                    assert_eq!(s3.upload_part(upload, 1, &[large(0)]), Err(S3Code::NoSuchUpload));
                    open.remove(index);
                }
                1 if !parts.is_empty() => {
                    let left_out = below(20) as u16;
                    let is_only = parts.len() == 1;
                    parts.retain(|number, _| is_only || *number != left_out);
                    let complete = s3.prepare(upload, &Vec::from_iter(parts.keys().copied())).unwrap();
                    s3.multipart(MultipartWrite::Complete(complete)).unwrap();
                    assert_eq!(
                        s3.multipart(MultipartWrite::Abort(upload.clone())),
                        Err(S3Code::NoSuchUpload)
                    );
                    objects.insert(
                        upload.key.clone(),
                        (parts.values().flatten().copied().collect(), parts.len()),
                    );
                    open.remove(index);
                }
                2 => drop(s3.release_parts()),
                _ => {
                    let (number, chunks) = (1 + below(8) as u16, (0..=below(3)).map(|_| large(below(6))));
                    let chunks: Vec<Chunk> = chunks.collect();
                    s3.upload_part(upload, number, &chunks).unwrap();
                    parts.insert(number, chunks);
                }
            }
            for (key, expected) in &objects {
                assert_eq!(s3.assembled(key), *expected, "seed {seed}");
            }
        }
        // Deleting the tenant leaves nothing, whatever state its uploads are in.
        let rows = &mut s3.world.rows;
        let deleted = DeletedTenantRow { name: "default".to_owned(), created_ms: 0, deleted_ms: 0 };
        rows.insert(keys::deleted_tenant(tenant()), deleted.encode());
        while s3.row_count(Family::DeletedTenant) > 0 {
            s3.world.op(Op::ClearTenants);
            s3.world.op(Op::Drain);
        }
        s3.world.op(Op::Expire);
        let families = [
            Family::ContentRef,
            Family::Multipart,
            Family::MultipartPart,
            Family::MultipartExpiry,
            Family::MultipartResult,
            Family::MultipartCount,
            Family::PartList,
        ];
        assert_eq!(families.map(|family| s3.row_count(family)), [0; 7], "seed {seed}");
    }
}
