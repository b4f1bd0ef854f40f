//! How the trash, snapshots and native access to versions combine with buckets.

use hay_metadata::undo::{
    Existing, Restore, SavedList, SavedQuery, Source, UndoOp, UndoProgress, VersionsQuery,
};

use super::objects::delete_object;
use super::*;
use crate::features::undo::query::{saved, versions};
use crate::model::multi_tenant::code;
use crate::model::undo_suite::{TRASH_ON, restore, snapshot, step};

impl S3World {
    pub(super) fn undo(&mut self, op: UndoOp) -> UndoProgress {
        let mut resume = None;
        loop {
            match self.world.act(step(op.clone(), resume, self.seed())).unwrap() {
                Answer::Undo(progress) if progress.resume.is_none() => return progress,
                Answer::Undo(progress) => resume = progress.resume,
                other => panic!("{other:?}"),
            }
        }
    }

    pub(super) fn trash_sizes(&self) -> Vec<u64> {
        let query = SavedQuery { list: SavedList::Trash, prefix: String::new(), after: None, limit: 0 };
        saved(&self.world.rows, Caller::from(&TOKEN), &query)
            .unwrap()
            .items
            .iter()
            .map(|item| item.totals.bytes)
            .collect()
    }

    fn native_size(&self, path: &str) -> Result<u64, ErrorCode> {
        code(query::resolve(&self.world.rows, &TOKEN, path, ChunkRange::default()))
            .map(|(entry, _)| entry.size)
    }

    fn size_in_v1(&self, key: &str) -> Result<u64, S3Code> {
        let object = ObjectRef { key: key.to_owned(), version: None };
        let query = ObjectQuery {
            object,
            aspect: ObjectAspect::Data,
            chunks: ChunkRange::default(),
            wants_parts: false,
        };
        match self.read_as(TOKEN, "bucket_v1", S3Read::Object(query))? {
            ObjectLookup::Found(found) => Ok(found.info.size),
            other => panic!("{other:?}"),
        }
    }

    fn deny(&mut self, action: &str, resource: &str) {
        fn only<T>(item: T) -> Selection<T> {
            Selection { items: vec![item], is_negated: false }
        }
        let deny = Statement {
            effect: Effect::Deny,
            principals: only(Principal::Everyone),
            actions: only(Pattern(action.into())),
            resources: only(Pattern(resource.into())),
            conditions: Vec::new(),
        };
        let policy = Policy { bucket: BUCKET.into(), statements: vec![deny] };
        self.set(Setting::Policy(Some(PolicyDocument { text: "{}".into(), policy }))).unwrap();
    }
}

#[test]
fn trash_keeps_what_versioning_does_not() {
    let mut s3 = S3World::new();
    s3.undo(TRASH_ON);
    for (versioning, content, expected) in [
        (Versioning::Off, 1, &[102, 101][..]),
        (Versioning::Enabled, 3, &[]),
        (Versioning::Suspended, 5, &[106, 105]),
    ] {
        if versioning != Versioning::Off {
            s3.set(Setting::Versioning(versioning)).unwrap();
        }
        let version = s3.put("d/k", with_copy(content, s3.seed())).unwrap().version;
        s3.put("d/k", with_copy(content + 1, s3.seed())).unwrap();
        delete_object(&mut s3, "d/k", None).unwrap();
        delete_object(&mut s3, "d/k", version).unwrap();
        assert_eq!(s3.trash_sizes(), expected);
        s3.undo(UndoOp::EmptyTrash { item: None, prefix: String::new() });
    }
}

#[test]
fn snapshot_is_a_read_only_bucket_without_history() {
    let mut s3 = S3World::new();
    for key in ["d", "d/k", "e//k"] {
        s3.put(key, with_copy(1, 100)).unwrap();
    }
    assert_eq!(s3.size_in_v1("d/k"), Err(S3Code::NoSuchBucket));
    s3.undo(snapshot("v1", "bucket/"));
    s3.world.act(delete("bucket/", true)).unwrap();
    assert_eq!(s3.size_in_v1("e//k"), Ok(101));
    assert_eq!(s3.undo(restore(Source::Snapshot("v1".into()), None, Existing::Refuse)).totals.files, 3);
    s3.set(Setting::Versioning(Versioning::Enabled)).unwrap();
    for key in ["d/k", "later", "later"] {
        s3.put(key, with_copy(2, 200)).unwrap();
    }
    assert_eq!([s3.size_in_v1("d/k"), s3.size_in_v1("later")], [Ok(101), Err(S3Code::NoSuchKey)]);
    let range = KeyRange { prefix: String::new(), delimiter: "/".into(), after: String::new(), limit: 9 };
    for read in [ListingRead::Objects(range.clone()), ListingRead::Versions(range, None)] {
        let page: ListingReply = s3.read_as(TOKEN, "bucket_v1", S3Read::Listing(read)).unwrap();
        assert_eq!(page.items().map(|(key, _)| key).collect::<Vec<_>>(), ["d", "d/", "e/"]);
    }
    for write in [put_object(s3.new_object("k"), NewContent::Empty), S3Write::DeleteBucket] {
        assert_eq!(s3.write_as(TOKEN, "bucket_v1", write), Err(S3Code::AccessDenied));
    }
    assert_eq!(s3.read_as::<()>(ANONYMOUS, "bucket_v1", S3Read::HeadBucket), Err(S3Code::AccessDenied));
}

#[test]
fn current_denials_apply() {
    let mut s3 = S3World::new();
    s3.undo(TRASH_ON);
    for key in ["d/open", "d/secret"] {
        s3.put(key, with_copy(1, 100)).unwrap();
    }
    s3.undo(snapshot("v1", "bucket/d/"));
    s3.world.act(delete("bucket/d/", true)).unwrap();
    s3.deny("getobject", "bucket/d/secret");
    assert_eq!([s3.size_in_v1("d/open"), s3.size_in_v1("d/secret")], [Ok(101), Err(S3Code::AccessDenied)]);
    for (source, to) in [(Source::Snapshot("v1".into()), "a/"), (Source::Trash(2), "b/")] {
        assert_eq!(s3.native_size(&source.address("bucket/d/secret")), Err(ErrorCode::Forbidden));
        let progress = s3.undo(restore(source, Some(to), Existing::Refuse));
        assert_eq!((progress.totals.files, progress.skipped), (1, 1));
    }
    s3.deny("putobject", "bucket/*");
    assert_eq!(s3.undo(restore(Source::Trash(2), None, Existing::Refuse)).skipped, 1);
    assert_eq!(s3.trash_sizes(), [101]);
    s3.deny("listbucket", "bucket");
    assert!(s3.trash_sizes().is_empty());
}

#[test]
fn versions_are_listed_read_and_restored_natively() {
    let (mut s3, path) = (S3World::new(), "bucket/d/k");
    s3.set(Setting::Versioning(Versioning::Enabled)).unwrap();
    let source = Source::Version(s3.put("d/k", with_copy(1, 100)).unwrap().version.unwrap());
    s3.put("d/k", with_copy(2, 200)).unwrap();
    let marker = Source::Version(delete_object(&mut s3, "d/k", None).unwrap().version.unwrap());
    let address = source.address(path);
    assert_eq!(
        [s3.native_size(&address), s3.native_size(&marker.address(path))],
        [Ok(101), Err(ErrorCode::NotFound)]
    );
    s3.undo(UndoOp::Restore(Restore {
        source,
        path: Some(path.into()),
        to: None,
        existing: Existing::Replace,
    }));
    let mut query = VersionsQuery { path: path.into(), after: None, limit: 1 };
    for expected in [(101, true), (0, false), (102, false), (101, false)] {
        let page = versions(&s3.world.rows, Caller::from(&TOKEN), &query).unwrap();
        assert_eq!(
            Vec::from_iter(page.versions.iter().map(|found| (found.entry.size, found.is_latest))),
            [expected]
        );
        query.after = page.next;
    }
    assert_eq!(query.after, None);
    s3.deny("*version*", "bucket*");
    assert_eq!([s3.native_size(path), s3.native_size(&address)], [Ok(101), Err(ErrorCode::Forbidden)]);
    assert_eq!(code(versions(&s3.world.rows, Caller::from(&TOKEN), &query)), Err(ErrorCode::Forbidden));
}
