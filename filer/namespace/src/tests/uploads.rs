//! Tests of resumable uploads.
//!
//! Test content `n` has 100 + `n` bytes. `TOKEN` is the administrator's token.
//!
//! `with_copy(content, copy_id)` is a content with a newly uploaded copy. The flag of `delete` means
//! recursive.

use hay_common::ids::UploadId;
use hay_permissions::Relation;

use super::tenants::{tenant_id, token, with_error_code};
use super::*;
use crate::access::permissions::{Grantee, PermissionChange, SetPermission};
use crate::features::uploads::query::{UploadState, find, list, list_all};
use crate::features::uploads::{
    AddChunks, BeginUpload, ChunkSource, CompleteUpload, UploadOp, UploadProgress,
};
use crate::model::upload_history::{UploadHistory, part, split_into_chunks};
use crate::schema::keys::Family;
use crate::schema::uploads::UploadMode;
use crate::schema::values::APPEND_SINCE;

mod others;
mod quota;

const PIECE_BYTES: u32 = 256 << 10;
const PIECES_MODE: UploadMode = UploadMode::Pieces { bytes: PIECE_BYTES };
const HOUR_MS: u64 = 3_600_000;

fn upload_id(upload_number: u128) -> UploadId {
    UploadId::from_random(upload_number)
}

fn begin(upload_number: u128, path: &str, mode: UploadMode, size: Option<u64>) -> BeginUpload {
    let file = put(path, NewContent::Empty);
    let (client_metadata, ttl_ms) = (String::new(), 8 * HOUR_MS);
    BeginUpload { upload: upload_id(upload_number), file, size, mode, digest: None, client_metadata, ttl_ms }
}

fn add_chunks(upload_number: u128, offset: u64, chunks: Vec<Chunk>) -> Action {
    let refs = chunks.into_iter().map(|chunk| {
        let (hash_prefix, _) = chunk.hash.0.split_first_chunk().unwrap();
        ChunkRef { chunk, new_copy: Some(copy(u128::from_be_bytes(*hash_prefix) ^ u128::from(offset))) }
    });
    let chunks = ChunkSource::Inline(refs.collect());
    Action::Upload(UploadOp::AddChunks(AddChunks {
        upload: upload_id(upload_number),
        offset,
        expected_bytes: None,
        chunks,
    }))
}

fn complete(upload_number: u128, path: &str, chunks: &[Chunk]) -> Action {
    let bytes = chunks.iter().map(|chunk| u64::from(chunk.size)).sum();
    let progress = UploadProgress { chunks: chunks.len() as u32, bytes, replaced: 0 };
    let root = hay_common::manifest::content_hash(chunks);
    Action::Upload(UploadOp::Complete(CompleteUpload {
        upload: upload_id(upload_number),
        path: path.to_owned(),
        progress,
        root,
    }))
}

impl World {
    fn begin_upload(&mut self, request: BeginUpload) -> Result<(), ErrorCode> {
        self.act(Action::Upload(UploadOp::Begin(request))).map(drop)
    }

    fn has_upload(&self, token: &TokenHash, upload_number: u128) -> bool {
        matches!(find(&self.rows, token.into(), upload_id(upload_number)), Ok(UploadState::Open(_)))
    }
}

#[test]
fn random_uploads_match_model() {
    for seed in 0..60 {
        let run = std::panic::catch_unwind(|| UploadHistory::new(&mut MemoryRows::new(), seed).run(200));
        assert!(run.is_ok(), "seed {seed}");
    }
}

#[test]
fn upload_parameters_are_validated() {
    let mut world = World::new();
    world.put("d/x", NewContent::Empty).unwrap();
    let pieces = |bytes: usize| UploadMode::Pieces { bytes: bytes as u32 };
    for (request, expected) in [
        (begin(1, "a", PIECES_MODE, None), Ok(())),
        (begin(1, "a", PIECES_MODE, None), Err(ErrorCode::InvalidArgument)),
        (begin(2, "a", UploadMode::Sequential, Some(FILE_BYTES_MAX)), Ok(())),
        (begin(3, "a", UploadMode::Sequential, Some(FILE_BYTES_MAX + 1)), Err(ErrorCode::TooLarge)),
        (begin(4, "a", UploadMode::Sequential, Some(u64::MAX)), Err(ErrorCode::TooLarge)),
        (begin(5, "a", pieces(UPLOAD_PIECE_BYTES_MIN - 1), None), Err(ErrorCode::InvalidArgument)),
        (begin(6, "a", pieces(UPLOAD_PIECE_BYTES_MAX + 1), None), Err(ErrorCode::InvalidArgument)),
        (begin(7, "a", pieces(UPLOAD_PIECE_BYTES_MAX), Some(FILE_BYTES_MAX)), Ok(())),
        // Exactly 1,048,576 chunks of 256 KiB, and then one byte more.
        (begin(8, "a", PIECES_MODE, Some(1 << 38)), Ok(())),
        (begin(9, "a", PIECES_MODE, Some((1 << 38) + 1)), Err(ErrorCode::TooLarge)),
        (begin(10, "", PIECES_MODE, None), Err(ErrorCode::InvalidArgument)),
        (begin(11, "", UploadMode::Sequential, None), Ok(())),
        (begin(12, "d", PIECES_MODE, None), Err(ErrorCode::IsDirectory)),
        (begin(13, "d/x/y", PIECES_MODE, None), Err(ErrorCode::NotDirectory)),
        (begin(14, "../a", PIECES_MODE, None), Err(ErrorCode::InvalidPath)),
        (BeginUpload { ttl_ms: 0, ..begin(15, "a", PIECES_MODE, None) }, Err(ErrorCode::InvalidArgument)),
        (
            BeginUpload { ttl_ms: u64::MAX, ..begin(16, "a", PIECES_MODE, None) },
            Err(ErrorCode::InvalidArgument),
        ),
        (
            BeginUpload {
                client_metadata: "x".repeat(UPLOAD_METADATA_BYTES_MAX + 1),
                ..begin(17, "a", PIECES_MODE, None)
            },
            Err(ErrorCode::TooLarge),
        ),
    ] {
        assert_eq!(world.begin_upload(request.clone()), expected, "{request:?}");
    }
    for (offset, chunks, expected) in [
        (0, split_into_chunks(1, u64::from(PIECE_BYTES)), Ok(Answer::Added)),
        (0, split_into_chunks(1, u64::from(PIECE_BYTES) + 1), Err(ErrorCode::InvalidArgument)),
        (1, split_into_chunks(1, 5), Err(ErrorCode::InvalidArgument)),
        (0, vec![part(1, 5), part(2, 5)], Err(ErrorCode::InvalidArgument)),
        (0, Vec::new(), Err(ErrorCode::InvalidArgument)),
        (1 << 38, split_into_chunks(1, 5), Err(ErrorCode::TooLarge)),
        (
            u64::MAX - u64::MAX % u64::from(PIECE_BYTES),
            split_into_chunks(1, 5),
            Err(ErrorCode::InvalidArgument),
        ),
    ] {
        assert_eq!(world.act(add_chunks(1, offset, chunks)), expected, "from byte {offset}");
    }
}

#[test]
fn completion_shares_leaves_only_from_the_version_with_appends() {
    let chunks: Vec<_> =
        (0..MANIFEST_FANOUT as u64 + 3).map(|number| part(number, PIECE_BYTES.into())).collect();
    // A shared leaf takes one row and 16 for its chunks, and the tail takes one.
    for (version, expected_rows) in [(APPEND_SINCE - 1, chunks.len()), (APPEND_SINCE, 1 + 16 + 1)] {
        let mut world = World::new();
        world.op(Op::ActivateVersion { version });
        world.begin_upload(begin(1, "a", PIECES_MODE, None)).unwrap();
        for (number, chunk) in (0..).zip(&chunks) {
            let command = world.command(add_chunks(1, number * u64::from(PIECE_BYTES), vec![*chunk]));
            world.send(&command).unwrap();
        }
        world.act(complete(1, "a", &chunks)).unwrap();
        assert_eq!(world.rows.range(keys::all(Family::Refs)).count(), expected_rows, "version {version}");
        assert_eq!(world.counters().references, chunks.len() as u64);
        check_invariants(&world.rows);
    }
}

#[test]
fn new_data_extends_upload_expiry() {
    let mut world = World::new();
    world.begin_upload(begin(1, "a", PIECES_MODE, None)).unwrap();
    world.begin_upload(begin(2, "b", PIECES_MODE, None)).unwrap();
    world.advance(5 * HOUR_MS);
    world.act(add_chunks(1, 0, split_into_chunks(1, 9))).unwrap();
    world.advance(4 * HOUR_MS);
    world.op(Op::Expire);
    assert!(world.has_upload(&TOKEN, 1) && !world.has_upload(&TOKEN, 2));
    assert_eq!(world.act(add_chunks(2, 0, split_into_chunks(1, 9))), Err(ErrorCode::NotFound));
    world.advance(5 * HOUR_MS);
    world.op(Op::Expire);
    assert!(!world.has_upload(&TOKEN, 1));
    world.op(Op::Drain);
    let counters = world.counters();
    assert_eq!((counters.references, counters.manifests_unpublished, counters.delete_queue), (0, 0, 1));
}

#[test]
fn received_data_counts_against_quota() {
    let mut world = World::new();
    let set_byte_limit = |hard_bytes| {
        let change = Change::SetQuota { tenant: tenant(), quota: Quota { hard_bytes, ..Quota::default() } };
        Action::Administer(Administer { change, idempotency: None })
    };
    world.act(set_byte_limit(Some(2 * u64::from(PIECE_BYTES)))).unwrap();
    let total_bytes = 3 * u64::from(PIECE_BYTES);
    assert_eq!(
        world.begin_upload(begin(1, "a", PIECES_MODE, Some(total_bytes))),
        Err(ErrorCode::QuotaExceeded)
    );
    world.begin_upload(begin(1, "a", PIECES_MODE, None)).unwrap();
    let piece = |piece_number: u64| split_into_chunks(piece_number, u64::from(PIECE_BYTES));
    for piece_number in 0..2 {
        world.act(add_chunks(1, piece_number * u64::from(PIECE_BYTES), piece(piece_number))).unwrap();
    }
    assert_eq!(world.act(add_chunks(1, 2 * u64::from(PIECE_BYTES), piece(2))), Err(ErrorCode::QuotaExceeded));
    assert_eq!(world.put("other", with_copy(1, 1)), Err(ErrorCode::QuotaExceeded));
    // Resending a piece needs no more quota, and the received data can still be completed.
    world.act(add_chunks(1, 0, piece(0))).unwrap();
    world.act(complete(1, "a", &[piece(0), piece(1)].concat())).unwrap();
    assert_eq!(world.resolve("a", ChunkRange::default()).unwrap().1, 2 * u64::from(PIECE_BYTES));
    // Completion also works after the limit was lowered, because the bytes already count, whether in one
    // chunk or many.
    world.act(set_byte_limit(None)).unwrap();
    world.begin_upload(begin(2, "b", PIECES_MODE, None)).unwrap();
    world.act(add_chunks(2, 0, piece(5))).unwrap();
    world.act(set_byte_limit(Some(1))).unwrap();
    world.act(complete(2, "b", &piece(5))).unwrap();
}

#[test]
fn preconditions_are_checked_at_start_and_completion() {
    let mut world = World::new();
    let condition = Condition { if_none_match_any: true, ..Condition::default() };
    let create_only = |upload_number, path| {
        let request = begin(upload_number, path, PIECES_MODE, Some(9));
        BeginUpload { file: PutFile { condition: condition.clone(), ..request.file }, ..request }
    };
    world.begin_upload(create_only(1, "a")).unwrap();
    world.act(add_chunks(1, 0, split_into_chunks(1, 9))).unwrap();
    world.put("a", with_copy(1, 1)).unwrap();
    assert_eq!(world.begin_upload(create_only(2, "a")), Err(ErrorCode::PreconditionFailed));
    assert_eq!(world.act(complete(1, "a", &split_into_chunks(1, 9))), Err(ErrorCode::PreconditionFailed));
    assert_eq!(
        world.act(complete(1, "b", &split_into_chunks(1, 9))),
        Err(ErrorCode::InvalidArgument),
        "another path"
    );
    // The upload remains, and completes once the name is free.
    world.act(delete("a", false)).unwrap();
    world.act(complete(1, "a", &split_into_chunks(1, 9))).unwrap();
}

#[test]
fn upload_is_private_to_its_principal() {
    let mut world = World::new();
    world.begin_upload(begin(1, "a", PIECES_MODE, None)).unwrap();
    let other_token = TokenHash([9; 32]);
    let row = TokenRow::new(PrincipalId::from_random(78), tenant(), Access::Write);
    world.rows.insert(keys::token(&other_token), row.encode());
    for action in [
        add_chunks(1, 0, split_into_chunks(1, 9)),
        complete(1, "a", &[]),
        Action::Upload(UploadOp::Abort { upload: upload_id(1), started_by: None }),
    ] {
        let command = ClientCommand { token: other_token, ..world.command(action) };
        assert_eq!(world.send(&command), Err(ErrorCode::NotFound));
    }
    assert!(world.has_upload(&TOKEN, 1) && !world.has_upload(&other_token, 1));
    let count_for = |token: &TokenHash| list(&world.rows, token.into(), None, 9).unwrap().0.len();
    assert_eq!((count_for(&TOKEN), count_for(&other_token)), (1, 0));
    let manifest = ManifestId(upload_id(1).0);
    let can_read_manifest =
        |token: &TokenHash| query::read_manifest(&world.rows, token, manifest, 0, 1).is_ok();
    assert!(can_read_manifest(&TOKEN) && !can_read_manifest(&other_token));
    let command = ClientCommand {
        token: READER,
        ..world.command(Action::Upload(UploadOp::Begin(begin(2, "b", PIECES_MODE, None))))
    };
    assert_eq!(world.send(&command), Err(ErrorCode::Forbidden));
}

/// A caller that has lost access can hold the tenant's quota only until a manager aborts its uploads.
#[test]
fn manager_lists_and_aborts_other_uploads() {
    let mut world = World::with_two_tenants();
    world.op(Op::ActivateVersion { version: STATE_VERSION });
    let (owner, grantee, tree) = (token(1), token(2), Some(tenant_id(1)));
    for (id_seed, path) in [(1, "open/x"), (2, "shut/x")] {
        let put = PutFile {
            entry_id: EntryId::from_random(id_seed),
            directory_seed: id_seed << 9,
            ..put(path, NewContent::Empty)
        };
        world.act_as(owner, Action::PutFile(put)).unwrap();
    }
    let permit = |path: &str, change| {
        let to = Grantee::Tenant { name: "b".into() };
        Action::SetPermission(SetPermission { path: path.to_owned(), to, change, idempotency: None })
    };
    for path in ["open/", "shut/"] {
        let change = PermissionChange::Grant { relation: Relation::EDITOR, expires_ms: None };
        world.act_as(owner, permit(path, change)).unwrap();
    }
    let begin_action = Action::Upload(UploadOp::Begin(begin(1, "shut/large", PIECES_MODE, None)));
    world.act_in(grantee, tenant_id(1), begin_action).unwrap();
    world.act_in(grantee, tenant_id(1), add_chunks(1, 0, split_into_chunks(1, PIECE_BYTES.into()))).unwrap();
    world.act_as(owner, permit("shut/", PermissionChange::Revoke { relation: None })).unwrap();
    // Further chunks are refused, although the grantee may still write elsewhere in the tree.
    let more = add_chunks(1, PIECE_BYTES.into(), split_into_chunks(2, PIECE_BYTES.into()));
    assert_eq!(world.act_in(grantee, tenant_id(1), more), Err(ErrorCode::NotFound));

    let list_all_uploads = |world: &World, token, tree, after| {
        with_error_code(list_all(&world.rows, Caller::new(token, tree), after, 1))
    };
    assert_eq!(list_all_uploads(&world, grantee, tree, None), Err(ErrorCode::NotFound));
    assert_eq!(list_all_uploads(&world, grantee, None, None), Ok((Vec::new(), false)));
    let (found, more) = list_all_uploads(&world, owner, None, None).unwrap();
    let [upload] = found.as_slice() else { panic!("{found:?}") };
    assert_eq!((upload.id, upload.bytes, more), (upload_id(1), PIECE_BYTES.into(), false));
    assert_eq!(
        list_all_uploads(&world, owner, None, Some((upload.started_by, upload.id))),
        Ok((Vec::new(), false))
    );
    let abort = |started_by| Action::Upload(UploadOp::Abort { upload: upload_id(1), started_by });
    assert_eq!(
        world.act_as(owner, abort(None)),
        Err(ErrorCode::NotFound),
        "the upload belongs to another principal"
    );
    let abort_as_manager = abort(Some(upload.started_by));
    assert_eq!(world.act_in(grantee, tenant_id(1), abort_as_manager.clone()), Err(ErrorCode::NotFound));
    assert_eq!(world.act_as(owner, abort_as_manager), Ok(Answer::Abandoned));
    assert_eq!(list_all_uploads(&world, owner, None, None), Ok((Vec::new(), false)));
}

/// Otherwise a million one-byte chunks would take a million rows.
#[test]
fn only_last_chunk_may_be_short() {
    let mut world = World::new();
    world.begin_upload(begin(1, "a", PIECES_MODE, None)).unwrap();
    let piece = u64::from(PIECE_BYTES);
    let (accepted, refused) = (Ok(Answer::Added), Err(ErrorCode::InvalidArgument));
    for (piece_number, bytes, expected) in [
        (2, 5, accepted),
        (3, 5, refused),
        (3, piece, refused),
        (0, 5, refused),
        (0, piece, accepted),
        (2, piece, accepted),
        (3, 1, accepted),
    ] {
        assert_eq!(
            world.act(add_chunks(1, piece_number * piece, split_into_chunks(piece_number, bytes))),
            expected,
            "{bytes} as {piece_number}"
        );
    }
}

#[test]
fn uploads_paginate_and_are_limited() {
    let mut world = World::new();
    for upload_number in 0..UPLOADS_PER_PRINCIPAL_MAX as u128 {
        let command = world.command(Action::Upload(UploadOp::Begin(begin(
            upload_number,
            "a",
            UploadMode::Sequential,
            None,
        ))));
        world.send(&command).unwrap();
    }
    let one_more = begin(1 << 40, "a", UploadMode::Sequential, None);
    assert_eq!(world.begin_upload(one_more.clone()), Err(ErrorCode::TooLarge));
    let (mut after, mut listed_count) = (None, 0);
    loop {
        let (page, more) = list(&world.rows, (&TOKEN).into(), after, 300).unwrap();
        listed_count += page.len();
        after = page.last().map(|last| last.id);
        if !more {
            break;
        }
    }
    assert_eq!(listed_count, UPLOADS_PER_PRINCIPAL_MAX);
    world.act(Action::Upload(UploadOp::Abort { upload: upload_id(1), started_by: None })).unwrap();
    world.begin_upload(one_more).unwrap();
}

#[test]
fn upload_page_is_bounded_by_bytes() {
    let mut world = World::new();
    let count = LIST_PAGE_BYTES_MAX / UPLOAD_METADATA_BYTES_MAX + 10;
    for upload_number in 0..count as u128 {
        let client_metadata = "n".repeat(UPLOAD_METADATA_BYTES_MAX);
        let request =
            BeginUpload { client_metadata, ..begin(upload_number, "a", UploadMode::Sequential, None) };
        let command = world.command(Action::Upload(UploadOp::Begin(request)));
        world.send(&command).unwrap();
    }
    let (first, more) = list(&world.rows, (&TOKEN).into(), None, count).unwrap();
    let bytes: usize = first.iter().map(|upload| upload.row.client_metadata.len()).sum();
    assert!(more && bytes <= LIST_PAGE_BYTES_MAX, "{bytes}");
    let after = first.last().map(|last| last.id);
    let (rest, more) = list(&world.rows, (&TOKEN).into(), after, count - first.len()).unwrap();
    assert_eq!((first.len() + rest.len(), more), (count, false));
}

#[test]
fn uploads_are_removed_with_tenant() {
    let mut world = World::new();
    let (other_token, tenant) = (TokenHash([9; 32]), TenantId::from_random(11));
    world.op(Op::Bootstrap(Bootstrap {
        tenant_name: "other".into(),
        tenant,
        root: EntryId::from_random(12),
        principal: PrincipalId::from_random(13),
        token: other_token,
    }));
    // The key must not be an administrator's, or the tenant could not be deleted.
    let row = TokenRow::new(PrincipalId::from_random(13), tenant, Access::Write);
    world.rows.insert(keys::token(&other_token), row.encode());
    let tenant_keys: Vec<_> =
        world.rows.range(keys::tenant_keys(tenant)).map(|(key, _)| key.clone()).collect();
    for key in tenant_keys {
        let row = KeyRow { administrator: false, ..KeyRow::decode(&world.rows[&key]).unwrap() };
        world.rows.insert(key, row.encode());
    }
    for action in [
        Action::Upload(UploadOp::Begin(begin(1, "a", PIECES_MODE, Some(9)))),
        add_chunks(1, 0, split_into_chunks(1, 9)),
        Action::Upload(UploadOp::Begin(begin(2, "b", PIECES_MODE, Some(9)))),
        add_chunks(2, 0, split_into_chunks(2, 9)),
        complete(2, "b", &split_into_chunks(2, 9)),
    ] {
        let command = ClientCommand { token: other_token, ..world.command(action) };
        world.send(&command).unwrap();
        check_invariants(&world.rows);
    }
    let change = Change::DeleteTenant { tenant };
    world.act(Action::Administer(Administer { change, idempotency: None })).unwrap();
    for _ in 0..9 {
        world.op(Op::ClearTenants);
        check_invariants(&world.rows);
        world.op(Op::Drain);
        check_invariants(&world.rows);
    }
    assert_eq!(world.counters().references, 0);
    // The keys of all upload rows start with a byte in this range.
    assert!(
        world.rows.range(vec![0x80]..vec![0x90]).next().is_none(),
        "the deleted tenant must leave no upload rows"
    );
}
