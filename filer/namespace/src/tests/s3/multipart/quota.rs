//! Tests of how open multipart uploads count against a quota. The bucket is one object.

use super::*;
use crate::contents::open_uploads::SINCE;
use crate::model::distinct::count_distinct;
use crate::tests::quotas::object_quota;
use crate::tests::tenants::change;

const REFUSED: Option<S3Code> = Some(S3Code::QuotaExceeded);

impl S3World {
    fn try_upload(&mut self, key: &str, settings: ObjectSettings) -> Result<UploadRef, S3Code> {
        let upload = UploadRef { key: key.to_owned(), id: UploadId::from_random(self.seed()) };
        let create = CreateUpload { upload: upload.clone(), settings, checksum: None };
        self.multipart(MultipartWrite::Create(create)).map(|_| upload)
    }

    fn upload_error(&mut self, key: &str) -> Option<S3Code> {
        self.try_upload(key, ObjectSettings::default()).err()
    }

    /// Completes an upload with one small part.
    fn finish(&mut self, upload: &UploadRef) -> Result<Written, S3Code> {
        self.upload_part(upload, 1, &[chunk(1)])?;
        let complete = self.prepare(upload, &[1])?;
        self.multipart(MultipartWrite::Complete(complete))
    }
}

#[test]
fn open_uploads_count_as_objects_until_they_end() {
    let mut s3 = S3World::new();
    s3.world.act(set_quota(object_quota(3))).unwrap();
    let [first, second] = ["a", "b"].map(|key| s3.start_upload(key));
    assert_eq!(s3.upload_error("c"), REFUSED);
    assert_eq!(s3.put("c", NewContent::Empty).err(), REFUSED);
    assert_eq!((s3.world.usage().files, s3.world.usage().uploading_bytes), (0, 0));

    s3.finish(&first).expect("the object takes its upload's place");
    assert_eq!(s3.upload_error("c"), REFUSED);
    s3.multipart(MultipartWrite::Abort(second)).unwrap();
    assert!(s3.world.usage().open.is_zero());
    s3.put("c", NewContent::Empty).unwrap();
}

#[test]
fn full_tenant_replaces_objects_but_gains_none() {
    let mut s3 = S3World::new();
    s3.put("a", NewContent::Empty).unwrap();
    // The tenant is even above its limit.
    s3.world.act(set_quota(object_quota(1))).unwrap();
    let uploads: Vec<_> = (0..REPLACING_UPLOADS_MAX).map(|_| s3.start_upload("a")).collect();
    assert_eq!(s3.upload_error("a"), REFUSED);
    s3.finish(&uploads[0]).unwrap();
    s3.put("a", NewContent::Empty).unwrap();

    s3.world.act(delete("bucket/a", false)).unwrap();
    assert_eq!(s3.finish(&uploads[1]).err(), REFUSED, "the upload no longer replaces anything");
}

#[test]
fn upload_of_a_new_version_replaces_nothing() {
    let mut s3 = S3World::new();
    s3.set(Setting::Versioning(Versioning::Enabled)).unwrap();
    s3.put("a", NewContent::Empty).unwrap();
    s3.world.act(set_quota(object_quota(2))).unwrap();
    assert_eq!(s3.upload_error("a"), REFUSED);
}

#[test]
fn metadata_of_uploads_counts_as_bytes() {
    const QUOTA: u64 = 100_000;
    let mut s3 = S3World::new();
    s3.world.act(set_quota(byte_quota(QUOTA))).unwrap();
    let user_metadata = vec![("note".to_owned(), "x".repeat(8_000))];
    let settings = ObjectSettings { user_metadata, ..ObjectSettings::default() };
    let accepted = (0..100).take_while(|_| s3.try_upload("key", settings.clone()).is_ok()).count() as u64;
    let allowed = QUOTA + UPLOAD_METADATA_FREE_BYTES;
    assert!((allowed / 9_000..=allowed / 8_000).contains(&accepted), "{accepted}");
    assert_eq!(s3.world.check_early("file", 9_000), Err(ErrorCode::QuotaExceeded));

    s3.write(S3Write::DeleteBucket).unwrap();
    s3.release_parts();
    assert!(s3.world.usage().open.is_zero());
}

#[test]
fn empty_parts_count_as_bytes() {
    let mut s3 = S3World::new();
    s3.world.act(set_quota(byte_quota(0))).unwrap();
    let upload = s3.start_upload("key");
    let allowed = (UPLOAD_METADATA_FREE_BYTES - s3.world.usage().open.metadata_bytes) / UPLOAD_ITEM_BYTES;
    let mut put_empty = |number| {
        let data = ObjectData::Stored(NewContent::Empty);
        let part = PutPart { upload: upload.clone(), number, data, digests: DIGESTS };
        let command = s3.command(TOKEN, BUCKET, S3Write::PutPart(part));
        s3.world.send(&command).is_ok()
    };
    assert_eq!((1..=PART_NUMBER_MAX).take_while(|number| put_empty(*number)).count() as u64, allowed);
    assert!(put_empty(1), "a replaced part takes no further row");
    s3.multipart(MultipartWrite::Abort(upload)).unwrap();
    assert!(s3.world.usage().open.is_zero());
}

#[test]
fn uploads_of_an_earlier_version_release_only_what_was_counted() {
    let mut s3 = S3World { world: World::new() };
    s3.world.op(Op::ActivateVersion { version: SINCE - 1 });
    s3.create_bucket(TOKEN, BUCKET).unwrap();
    s3.world.act(set_quota(object_quota(3))).unwrap();
    let [completed, aborted, expired] = ["a", "b", "c"].map(|key| s3.start_upload(key));
    s3.upload_part(&aborted, 1, &[chunk(2)]).unwrap();
    assert!(s3.world.rows.range(keys::all(Family::Multipart)).all(|(_, row)| row[0] == 1));
    assert!(s3.world.usage().open.is_zero());

    s3.world.op(Op::ActivateVersion { version: SINCE });
    s3.start_upload("new");
    let counted = s3.world.usage().open;
    s3.finish(&completed).unwrap();
    s3.multipart(MultipartWrite::Abort(aborted)).unwrap();
    assert_eq!(s3.world.usage().open, counted);
    s3.upload_part(&expired, 1, &[]).unwrap();
    assert_eq!(s3.world.usage().open.metadata_bytes, counted.metadata_bytes + UPLOAD_ITEM_BYTES);

    s3.world.wall_ms += MULTIPART_IDLE_MAX.as_millis() as u64;
    s3.world.rows.insert(keys::log_time(), LogTimeRow::new(s3.world.wall_ms, SINCE).encode());
    s3.release_parts();
    assert_eq!((s3.row_count(Family::Multipart), s3.world.usage().open), (0, UploadUsage::default()));
}

/// Sets a quota on distinct bytes, and opens an upload with one large part.
fn open_with_distinct_quota(quota_bytes: u64) -> (S3World, UploadRef) {
    let mut s3 = S3World::new();
    s3.world.act(change(count_distinct(tenant()))).unwrap();
    s3.world.act(set_quota(byte_quota(quota_bytes))).unwrap();
    let upload = s3.start_upload("open");
    s3.upload_part(&upload, 1, &[large(9)]).unwrap();
    (s3, upload)
}

#[test]
fn duplicates_end_with_their_upload_while_another_is_open() {
    let (mut s3, _) = open_with_distinct_quota(2 * PART_BYTES_MIN);
    let size = u64::from(chunk(1).size);
    for _ in 0..3 {
        let [completed, aborted] = ["a", "b"].map(|key| s3.start_upload(key));
        s3.finish(&completed).unwrap();
        s3.upload_part(&aborted, 1, &[chunk(1), chunk(1)]).unwrap();
        assert_eq!(s3.world.usage().distinct_bytes(), Some(PART_BYTES_MIN + 3 * size));
        s3.multipart(MultipartWrite::Abort(aborted)).unwrap();
        assert_eq!(s3.world.usage().distinct_bytes(), Some(PART_BYTES_MIN + size));
    }
}

#[test]
fn rechunking_stays_within_a_distinct_quota() {
    for (quota_bytes, expected) in [(2 * PART_BYTES_MIN - 1, REFUSED), (2 * PART_BYTES_MIN, None)] {
        let (mut s3, upload) = open_with_distinct_quota(quota_bytes);
        let complete = s3.prepare(&upload, &[1]).unwrap();
        let chunks = vec![ChunkRef { chunk: large(2), new_copy: Some(copy(0x7000_0000)) }];
        let add = AddReferences { manifest: complete.manifest, first_number: 0, first_offset: 0, chunks };
        assert_eq!(s3.multipart(MultipartWrite::AddRechunked(upload, add)).err(), expected);
    }
}
