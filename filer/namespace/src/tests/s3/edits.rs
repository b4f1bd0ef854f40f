//! How placeholders, renames of files and native directories combine with buckets.

use hay_metadata::leases::WriteOptions;

use super::objects::delete_object;
use super::*;
use crate::model::undo_suite::TRASH_ON;
use crate::schema::leases::SINCE;
use crate::schema::s3::objects::history_under;
use crate::tests::leases::{act_with, edit};

fn rename(from: &str, to: &str) -> Action {
    Action::Rename(Rename {
        from: from.into(),
        to: to.into(),
        replace: true,
        condition: Default::default(),
        directory_seed: 0x5000,
        batch_size: 9,
        idempotency: None,
    })
}

fn entry(s3: &S3World, path: &str) -> Option<EntryRow> {
    crate::rows::entry_at(&s3.world.rows, tenant(), path).unwrap()
}

/// The sizes of the noncurrent versions, by key and newest first. A delete marker is `None`.
fn history(s3: &S3World) -> Vec<Option<u64>> {
    let rows = s3.world.rows.range(history_under(tenant(), b"bucket/"));
    let versions = rows.map(|(_, value)| EntryRow::decode(value).unwrap());
    versions.map(|row| (!row.delete_marker).then(|| row.content.size())).collect()
}

#[test]
fn placeholder_enters_neither_the_trash_nor_the_history() {
    let mut s3 = S3World::new();
    s3.undo(TRASH_ON);
    s3.set(Setting::Versioning(Versioning::Enabled)).unwrap();
    let options = WriteOptions { is_placeholder: true, ..edit() };
    for path in ["bucket/f", "replaced", "deleted"] {
        act_with(&mut s3.world, options, Action::PutFile(put(path, NewContent::Empty))).unwrap();
        assert!(entry(&s3, path).unwrap().is_placeholder());
    }
    for path in ["bucket/f", "replaced"] {
        s3.world.put(path, with_copy(1, 100)).unwrap();
        assert!(!entry(&s3, path).unwrap().is_placeholder());
    }
    s3.world.act(delete("deleted", false)).unwrap();
    assert_eq!((history(&s3).len(), s3.trash_sizes().len()), (0, 0));
}

#[test]
fn rename_with_versioning_acts_as_a_put_and_a_delete() {
    for (versioning, expected) in
        [(Versioning::Enabled, vec![None, Some(101), Some(102)]), (Versioning::Suspended, vec![None])]
    {
        let mut s3 = S3World::new();
        s3.set(Setting::Versioning(versioning)).unwrap();
        s3.put("a", with_copy(1, 100)).unwrap();
        s3.put("d/b", with_copy(2, 200)).unwrap();
        for (from, to) in [("bucket/a", "outside"), ("bucket/d/", "bucket/e/")] {
            assert_eq!(s3.world.act(rename(from, to)), Err(ErrorCode::PreconditionFailed));
        }
        let id = entry(&s3, "bucket/a").unwrap().id;
        assert_eq!(
            s3.world.act(rename("bucket/a", "bucket/d/b")),
            Ok(Answer::Renamed { id, replaced: true })
        );
        assert_eq!(entry(&s3, "bucket/a"), None);
        assert_eq!(entry(&s3, "bucket/d/b").unwrap().content.size(), 101);
        assert_eq!(history(&s3), expected);
    }
}

#[test]
fn edit_rename_inherits_the_type_and_the_tags() {
    let mut s3 = S3World::new();
    s3.undo(TRASH_ON);
    let mut object = s3.new_object("old");
    object.settings.content_type = Some("text/old".into());
    object.settings.tags = vec![("k".into(), "v".into())];
    s3.write(put_object(object, with_copy(1, 100))).unwrap();
    for (path, content_type, tag_count) in
        [("bucket/old", "text/old", 1), ("bucket/new", "text/suggested", 0)]
    {
        s3.world.put("bucket/temporary", with_copy(2, 200)).unwrap();
        act_with(&mut s3.world, edit(), rename("bucket/temporary", path)).unwrap();
        let saved = entry(&s3, path).unwrap();
        assert!(saved.attributes.contains(&Attribute::ContentType(content_type.into())), "{saved:?}");
        assert_eq!(saved.object().map_or(0, |object| object.tags.len()), tag_count);
    }
    assert_eq!(s3.trash_sizes(), [101]);
}

#[test]
fn permanent_directories_and_versioned_renames_start_with_their_version() {
    for version in [SINCE - 1, SINCE] {
        let mut s3 = S3World { world: World::new() };
        s3.world.op(Op::ActivateVersion { version });
        s3.create_bucket(TOKEN, BUCKET).unwrap();
        s3.world.mkdir("bucket/d/", false).unwrap();
        s3.put("d/f", NewContent::Empty).unwrap();
        delete_object(&mut s3, "d/f", None).unwrap();
        assert_eq!(entry(&s3, "bucket/d/").is_some(), version == SINCE);
        s3.set(Setting::Versioning(Versioning::Enabled)).unwrap();
        s3.put("a", NewContent::Empty).unwrap();
        let refusal = s3.world.act(rename("bucket/a", "bucket/b")).err();
        assert_eq!(refusal, (version < SINCE).then_some(ErrorCode::PreconditionFailed));
    }
}
