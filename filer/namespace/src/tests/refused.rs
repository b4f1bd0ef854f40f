//! Tests of the accounting for refused and interrupted uploads, whose bytes occupy space but belong to no
//! file.
//!
//! Test content `n` has 100 + `n` bytes. `TOKEN` is the administrator's token.
//!
//! `with_copy(content, copy_id)` is a content with a newly uploaded copy.

use super::quotas::{byte_quota, set_quota};
use super::tenants::{change, tenant_id, token};
use super::*;
use crate::features::refused::{Discard, IncomingBytes, check_incoming};
use crate::schema::refused::{RefusedRow, refused_uploads_key};

impl World {
    fn discard(&mut self, manifest: Option<ManifestId>, stored_bytes: u64, chunks: Vec<ChunkRef>) {
        let discard = Discard { manifest, stored_bytes, chunks };
        assert_eq!(self.act(Action::Discard(discard)), Ok(Answer::Abandoned));
    }

    fn refused_bytes(&self) -> Option<u64> {
        let row = self.rows.get(&refused_uploads_key(tenant()))?;
        Some(RefusedRow::decode(row).unwrap().sum())
    }

    /// The result of the check that a gateway makes before storing a chunk.
    fn may_store(&self, path: &str, bytes: u64, replaces: bool) -> Result<(), ErrorCode> {
        match check_incoming(
            &self.rows,
            (&TOKEN).into(),
            Some(path),
            IncomingBytes { bytes, replaces, may_borrow: false },
        ) {
            Ok(()) => Ok(()),
            Err(Refusal::Failure(failure)) => Err(failure.code),
            Err(Refusal::Rows(error)) => panic!("{error}"),
        }
    }
}

#[test]
fn refused_bytes_count_temporarily() {
    let mut world = World::new();
    world.op(Op::ActivateVersion { version: STATE_VERSION });
    world.discard(None, REFUSED_BYTES_MIN, Vec::new());
    assert_eq!(world.refused_bytes(), None, "a tenant without a quota is not tracked");
    world.act(set_quota(byte_quota(1_000))).unwrap();
    world.put("a", NewContent::Empty).unwrap();
    assert_eq!(world.put("a/below", with_copy(1, 100)), Err(ErrorCode::NotDirectory));
    // A complete manifest whose commit was refused.
    let manifest = ManifestId::from_random(5);
    let chunks = vec![ChunkRef { chunk: chunk(2), new_copy: Some(copy(200)) }];
    let add = AddReferences { manifest, first_number: 0, first_offset: 0, chunks };
    world.act(Action::AddReferences(add)).unwrap();
    world.discard(Some(manifest), 50, vec![ChunkRef { chunk: chunk(3), new_copy: Some(copy(300)) }]);
    // The refused put, the manifest's chunk and the discarded chunk each store 50 bytes.
    assert_eq!(world.refused_bytes(), Some(3 * 50));
    world.op(Op::Drain);
    let counters = world.counters();
    assert_eq!((counters.references, counters.copies, counters.delete_queue), (0, 3, 3));

    world.discard(None, REFUSED_BYTES_MIN, Vec::new());
    assert_eq!(world.check_early("b", 850), Ok(()));
    assert_eq!(
        (world.check_early("b", 851), world.may_store("b", 851, true)),
        (Err(ErrorCode::QuotaExceeded), Err(ErrorCode::QuotaExceeded))
    );
    assert_eq!(
        (world.check_early("b", 0), world.mkdir("c/", false).is_ok()),
        (Ok(()), true),
        "empty files and directories use no space"
    );
    let window_ms = REFUSED_BYTES_WINDOW.as_millis() as u64;
    world.advance(window_ms);
    assert!(world.check_early("b", 851).is_err());
    world.advance(window_ms);
    assert!(world.check_early("b", 851).is_ok());
}

#[test]
fn early_check_predicts_refused_commit() {
    let mut world = World::new();
    world.act(set_quota(byte_quota(203))).unwrap();
    world.put("a", with_copy(1, 1)).unwrap();
    for (path, bytes, replaces, fits) in [
        ("b", 102, false, true),
        ("b", 103, false, false),
        ("b", 103, true, false),
        ("a", 103, false, false),
        ("a", 203, true, true),
        ("a", 204, true, false),
        ("a", 0, false, true),
    ] {
        let expected = if fits { Ok(()) } else { Err(ErrorCode::QuotaExceeded) };
        assert_eq!(world.may_store(path, bytes, replaces), expected, "{bytes} bytes to {path}, {replaces}");
    }
    world.act(set_quota(Quota::default())).unwrap();
    assert_eq!(world.may_store("b", u64::MAX, false), Ok(()));
}

/// Otherwise any restricted caller could block the uploads of the tenant that granted it access.
#[test]
fn refused_bytes_count_against_sender() {
    let mut world = World::with_two_tenants();
    world.op(Op::ActivateVersion { version: STATE_VERSION });
    for tenant_number in [1, 2] {
        world
            .act(change(Change::SetQuota { tenant: tenant_id(tenant_number), quota: byte_quota(1_000) }))
            .unwrap();
    }
    let has_refused_bytes = |world: &World| {
        [1, 2].map(|tenant_number| world.rows.contains_key(&refused_uploads_key(tenant_id(tenant_number))))
    };
    let file = Action::PutFile(put("file", with_copy(1, 100)));
    assert_eq!(world.act_in(token(2), tenant_id(1), file), Err(ErrorCode::NotFound));
    assert_eq!(has_refused_bytes(&world), [false, true]);
    let grantee = Caller::new(token(2), Some(tenant_id(1)));
    let incoming = IncomingBytes { bytes: 1, replaces: false, may_borrow: false };
    for path in [Some("file"), None] {
        let result = check_incoming(&world.rows, grantee, path, incoming);
        assert!(
            matches!(&result, Err(Refusal::Failure(failure)) if failure.code == ErrorCode::NotFound),
            "{result:?}"
        );
    }
}
