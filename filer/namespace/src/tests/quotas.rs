//! Tests of quotas: the early check before bytes are uploaded, and the exact check in the commit.
//!
//! Test content `n` has 100 + `n` bytes. `TOKEN` is the administrator's token.
//!
//! `with_copy(content, copy_id)` is a content with a newly uploaded copy. `without_copy(content)` names a
//! content by its hash only. The flag of `delete` means recursive.

mod distinct;

use super::*;

pub(super) fn set_quota(quota: Quota) -> Action {
    Action::Administer(Administer { change: Change::SetQuota { tenant: tenant(), quota }, idempotency: None })
}

pub(super) fn byte_quota(hard: u64) -> Quota {
    Quota { hard_bytes: Some(hard), ..Quota::default() }
}

impl World {
    fn add_chunk(
        &mut self,
        manifest_number: u128,
        chunk_number: u32,
        content: u64,
    ) -> Result<Answer, ErrorCode> {
        let chunks = vec![ChunkRef {
            chunk: chunk(content),
            new_copy: Some(copy(manifest_number + u128::from(chunk_number))),
        }];
        let first_offset = u64::from(chunk_number) * u64::from(chunk(content).size);
        let manifest = ManifestId::from_random(manifest_number);
        self.act(Action::AddReferences(AddReferences {
            manifest,
            first_number: chunk_number,
            first_offset,
            chunks,
        }))
    }

    pub(super) fn usage(&self) -> UsageRow {
        crate::contents::quota::usage(&self.rows, tenant()).unwrap()
    }

    /// The result of the early check for a put of `size` bytes.
    pub(super) fn check_early(&self, path: &str, size: u64) -> Result<(), ErrorCode> {
        match query::check_put(
            &self.rows,
            &TOKEN,
            &put(path, NewContent::Empty),
            query::ContentHint { known: None, size: Some(size) },
            None,
        ) {
            Ok(_) => Ok(()),
            Err(Refusal::Failure(failure)) => Err(failure.code),
            Err(Refusal::Rows(error)) => panic!("{error}"),
        }
    }
}

#[test]
fn hard_limit_is_exact() {
    let mut world = World::new();
    world.act(set_quota(byte_quota(203))).unwrap();
    world.put("a", with_copy(1, 1)).unwrap();
    assert_eq!(world.check_early("b", 103), Err(ErrorCode::QuotaExceeded));
    assert_eq!(world.put("b", with_copy(3, 3)), Err(ErrorCode::QuotaExceeded));
    // Deduplicated content still counts.
    assert_eq!((world.check_early("b", 102), world.put("b", with_copy(2, 2)).map(drop)), (Ok(()), Ok(())));
    assert_eq!(world.put("c", without_copy(1)), Err(ErrorCode::QuotaExceeded));
    world.put("empty", NewContent::Empty).unwrap();
    // A replaced file's size is credited to its replacement.
    assert_eq!(world.check_early("b", 102), Ok(()));
    world.put("b", with_copy(0, 4)).unwrap();
    assert_eq!(world.put("b", with_copy(3, 5)), Err(ErrorCode::QuotaExceeded));
    world.act(delete("a", false)).unwrap();
    world.put("c", with_copy(3, 6)).unwrap();

    // Lowering the limit deletes nothing, and refuses only changes that add usage.
    world.act(set_quota(byte_quota(10))).unwrap();
    world.put("c", without_copy(0)).unwrap();
    assert_eq!(world.put("c", with_copy(1, 7)), Err(ErrorCode::QuotaExceeded));
    world.act(set_quota(Quota { hard_objects: Some(3), ..Quota::default() })).unwrap();
    assert_eq!(world.put("d", NewContent::Empty), Err(ErrorCode::QuotaExceeded));
    assert_eq!(world.check_early("d", 0), Err(ErrorCode::QuotaExceeded));
    world.put("c", with_copy(1, 8)).unwrap();
}

#[test]
fn uploads_in_progress_count_against_quota() {
    let mut world = World::new();
    world.act(set_quota(byte_quota(330))).unwrap();
    world.put("a", with_copy(1, 1)).unwrap();
    world.add_chunk(0x100, 0, 0).unwrap();
    world.add_chunk(0x100, 1, 0).unwrap();
    assert_eq!(world.check_early("b", 100), Err(ErrorCode::QuotaExceeded));
    assert_eq!(world.put("b", with_copy(0, 2)), Err(ErrorCode::QuotaExceeded));
    assert_eq!(world.add_chunk(0x100, 2, 0), Err(ErrorCode::QuotaExceeded));
    assert_eq!(world.add_chunk(0x200, 0, 0), Err(ErrorCode::QuotaExceeded));
    // Once the manifest is published, its bytes count as the file's.
    let (id, chunks) = (ManifestId::from_random(0x100), [chunk(0), chunk(0)]);
    let root = hay_common::manifest::content_hash(&chunks);
    world.put("large", NewContent::Manifest { id, root, chunk_count: 2, size: 200 }).unwrap();
    assert_eq!(world.check_early("b", 30), Err(ErrorCode::QuotaExceeded));
    world.act(delete("large", false)).unwrap();
    // Abandoned and expired uploads release their quota.
    world.add_chunk(0x300, 0, 0).unwrap();
    world.add_chunk(0x400, 0, 0).unwrap();
    assert_eq!(world.check_early("b", 100), Err(ErrorCode::QuotaExceeded));
    world.act(Action::AbandonManifest { manifest: ManifestId::from_random(0x300) }).unwrap();
    assert_eq!(world.check_early("b", 100), Ok(()));
    assert_eq!(world.check_early("b", 200), Err(ErrorCode::QuotaExceeded));
    world.advance(MANIFEST_TTL.as_millis() as u64 + 1);
    while let Reply::Progress { more: true, .. } = world.op(Op::Expire) {}
    assert_eq!(world.check_early("b", 200), Ok(()));
}

/// Copying a large file costs the client nothing, and an overflowing total would permanently stop every filer
/// at the same command.
#[test]
fn tenant_bytes_cannot_overflow() {
    let (accepted, refused) = (Ok(()), Err(ErrorCode::QuotaExceeded));
    for (version, existing_bytes, expected) in [
        (4, u64::MAX - 150, accepted),
        (5, TENANT_BYTES_MAX - 150, accepted),
        // The tenant reached this total under an older version.
        (5, u64::MAX - 150, refused),
    ] {
        let mut world = World::new();
        world.op(Op::ActivateVersion { version });
        world.put("a", with_copy(1, 1)).unwrap();
        world.put("b", without_copy(1)).unwrap();
        let inflated_usage = UsageRow { logical_bytes: existing_bytes, files: 2, ..UsageRow::default() };
        world.rows.insert(keys::usage(tenant()), inflated_usage.encode());
        for (action, expected) in [
            (Action::PutFile(put("c", without_copy(1))), expected),
            (Action::PutFile(put("d", without_copy(1))), refused),
            (Action::PutFile(put("b", without_copy(1))), accepted),
            (Action::PutFile(put("d", NewContent::Empty)), accepted),
            (delete("b", false), accepted),
            (Action::PutFile(put("d", without_copy(1))), expected),
        ] {
            // Skip the consistency check, because the counted files do not exist.
            let command = world.command(action);
            let result = world.send(&command).map(drop);
            assert_eq!(result, expected, "version {version}, {existing_bytes} bytes: {:?}", command.action);
        }
    }
}

pub(super) fn object_quota(hard: u64) -> Quota {
    Quota { hard_objects: Some(hard), ..Quota::default() }
}

/// Otherwise a tenant could create empty directories without limit.
#[test]
fn directories_count_as_objects() {
    let mut world = World::new();
    world.act(set_quota(object_quota(4))).unwrap();
    world.mkdir("a/b/", false).unwrap();
    // New parents count too. Three objects exceed the limit, and none of them is left behind.
    assert_eq!(world.mkdir("c/d/e/", false), Err(ErrorCode::QuotaExceeded));
    assert_eq!(world.check_early("c/d/e", 0), Err(ErrorCode::QuotaExceeded));
    assert_eq!(world.put("c/d/e", NewContent::Empty), Err(ErrorCode::QuotaExceeded));
    assert_eq!(world.list("", true, 0, "").0, ["a/", "a/b/"]);
    assert_eq!(world.check_early("c/d", 0), Ok(()));
    world.put("c/d", NewContent::Empty).unwrap();
    assert_eq!(world.mkdir("e/", false), Err(ErrorCode::QuotaExceeded));
    world.mkdir("a/", true).unwrap();

    // A rename adds only the parents of the new path.
    let rename = |from: &str, to: &str| {
        Action::Rename(Rename {
            from: from.to_owned(),
            to: to.to_owned(),
            replace: false,
            condition: Condition::default(),
            directory_seed: 0x5000,
            batch_size: 1,
            idempotency: None,
        })
    };
    world.act(rename("a/", "f/")).unwrap();
    assert_eq!(world.act(rename("c/d", "g/d")), Err(ErrorCode::QuotaExceeded));
    while let Reply::Progress { more: true, .. } = world.op(Op::MoveEntries { tenant: tenant(), entries: 1 })
    {
    }
    world.act(delete("f/", true)).unwrap();
    world.act(rename("c/d", "g/d")).unwrap();
    world.mkdir("e/", false).unwrap();
    assert_eq!(world.mkdir("h/", false), Err(ErrorCode::QuotaExceeded));
    check_invariants(&world.rows);
}
