//! Tests of basic file and directory commands, and the [`World`] driver that other tests share.
//!
//! Test content `n` has 100 + `n` bytes. `TOKEN` is the administrator's token.
//!
//! `with_copy(content, copy_id)` is a content with a newly uploaded copy. `without_copy(content)` names a
//! content by its hash only. The flag of `delete` means recursive.

use hay_common::error::ErrorCode;
use hay_common::ids::{ContentHash, CopyId, EntryId, ManifestId, PrincipalId, SessionId, TenantId};
use hay_common::limits::*;
use hay_common::model::{Chunk, Copy, CopyState, EntryKind};

use crate::command::*;
use crate::features::query::{self, ChunkRange, ListQuery};
use crate::limits::*;
use crate::model::*;
use crate::rows::{MemoryRows, Refusal};
use crate::schema::keys;
use crate::schema::values::*;

mod audit;
mod backups;
mod charging;
mod chunking;
mod compose;
mod conversion;
mod denials;
mod directory_quotas;
mod displacement;
mod encryption;
mod events;
mod feed;
mod fences;
mod gc;
mod hash_access;
mod hints;
mod identities;
mod invitations;
mod invoices;
mod leases;
mod leaves;
mod lifecycle;
mod links;
mod losses;
mod manifests;
mod merge;
mod offsite;
mod permissions;
mod prefetch;
mod principals;
mod provisioners;
mod public_links;
mod quotas;
mod rate_limits;
mod refused;
mod renames;
mod revoked_imports;
mod s3;
mod scope;
mod secrets;
mod sessions;
mod shared_namespaces;
mod shared_with_me;
mod shares;
mod staging;
mod stored_backup;
mod tenants;
mod undo;
mod uploads;
mod versions;

/// A test driver: one tenant with an open session and automatically numbered commands.
struct World {
    rows: MemoryRows,
    session: SessionId,
    sequence: u64,
    wall_ms: u64,
}

impl World {
    fn new() -> Self {
        let mut rows = MemoryRows::new();
        let session = SessionId::from_random(9);
        rows.apply(&[bootstrap()]);
        let mut world = Self { rows, session, sequence: 0, wall_ms: START_MS };
        assert!(matches!(world.op(Op::OpenSessions { sessions: vec![session] }), Reply::Sessions(Ok(_))));
        let reader = TokenRow::new(PrincipalId::from_random(77), tenant(), Access::Read);
        world.rows.insert(keys::token(&READER), reader.encode());
        world
    }

    fn op(&mut self, op: Op) -> Reply {
        self.rows.apply(&[Proposal { wall_ms: self.wall_ms, op }]).remove(0)
    }

    fn send(&mut self, command: &ClientCommand) -> Result<Answer, ErrorCode> {
        match self.op(Op::Client(command.clone())) {
            Reply::Client(result) => result.map_err(|failure| failure.code),
            other => panic!("{other:?}"),
        }
    }

    fn command(&mut self, action: Action) -> ClientCommand {
        self.sequence += 1;
        ClientCommand { token: TOKEN, session: self.session, sequence: self.sequence, action }
    }

    /// Applies an action as the administrator, then checks the invariants of all rows.
    fn act(&mut self, action: Action) -> Result<Answer, ErrorCode> {
        let command = self.command(action);
        let result = self.send(&command);
        check_invariants(&self.rows);
        result
    }

    fn put(&mut self, path: &str, content: NewContent) -> Result<Answer, ErrorCode> {
        self.act(Action::PutFile(put(path, content)))
    }

    fn mkdir(&mut self, path: &str, exist_ok: bool) -> Result<Answer, ErrorCode> {
        self.act(Action::MakeDirectory(MakeDirectory {
            path: path.to_owned(),
            entry_id: EntryId::from_random(0x3000),
            directory_seed: 0x4000,
            exist_ok,
            idempotency: None,
        }))
    }

    /// Advances the clock and log time by `ms`.
    fn advance(&mut self, ms: u64) {
        let until = self.wall_ms + ms;
        while self.wall_ms < until {
            self.wall_ms = until.min(self.wall_ms + LOG_TIME_JUMP_MAX.as_millis() as u64);
            self.op(Op::Tick);
        }
    }

    /// Checks the invariants of all rows, and returns the counters.
    fn counters(&self) -> Counters {
        check_invariants(&self.rows)
    }

    /// Returns the entry's kind, its size, and the numbers of the chunks in the requested range.
    fn resolve(&self, path: &str, request: ChunkRange) -> Result<(EntryKind, u64, Vec<u32>), ErrorCode> {
        match query::resolve(&self.rows, &TOKEN, path, request) {
            Ok((entry, chunks)) => {
                Ok((entry.kind, entry.size, chunks.iter().map(|listed| listed.number).collect()))
            }
            Err(Refusal::Failure(failure)) => Err(failure.code),
            Err(Refusal::Rows(error)) => panic!("{error}"),
        }
    }

    fn list(&self, directory: &str, recursive: bool, limit: usize, after: &str) -> (Vec<String>, bool) {
        let query = ListQuery {
            directory: directory.into(),
            recursive,
            limit,
            after: after.into(),
            ..ListQuery::default()
        };
        let (entries, more) = query::list(&self.rows, &TOKEN, &query).unwrap();
        (entries.into_iter().map(|entry| entry.path).collect(), more)
    }
}

#[test]
fn path_conflicts_are_refused() {
    let mut world = World::new();
    world.put("file", NewContent::Empty).unwrap();
    world.put("dir/inner", NewContent::Empty).unwrap();
    for (path, expected) in [
        ("file", Ok(())),
        ("new", Ok(())),
        ("x/y/z", Ok(())),
        ("file/below", Err(ErrorCode::NotDirectory)),
        ("file/far/below", Err(ErrorCode::NotDirectory)),
        ("dir", Err(ErrorCode::IsDirectory)),
        ("x/y", Err(ErrorCode::IsDirectory)),
        ("dir/", Err(ErrorCode::InvalidPath)),
        ("", Err(ErrorCode::InvalidPath)),
        ("a/../b", Err(ErrorCode::InvalidPath)),
        ("/a", Err(ErrorCode::InvalidPath)),
    ] {
        assert_eq!(world.put(path, NewContent::Empty).map(|_| ()), expected, "put {path:?}");
    }
    for (path, exist_ok, expected) in [
        ("dir/", true, Ok(())),
        ("dir/", false, Err(ErrorCode::IsDirectory)),
        ("", true, Ok(())),
        ("file/", true, Err(ErrorCode::NotDirectory)),
        ("file/sub/", true, Err(ErrorCode::NotDirectory)),
        ("m/n/o/", false, Ok(())),
        ("m/n/", false, Err(ErrorCode::IsDirectory)),
        ("m", false, Err(ErrorCode::InvalidPath)),
    ] {
        assert_eq!(world.mkdir(path, exist_ok).map(|_| ()), expected, "mkdir {path:?}");
    }
    for (path, expected) in [
        ("file", Ok(EntryKind::File)),
        ("dir/", Ok(EntryKind::Directory)),
        ("", Ok(EntryKind::Directory)),
        ("dir", Err(ErrorCode::IsDirectory)),
        ("file/", Err(ErrorCode::NotDirectory)),
        ("nothing", Err(ErrorCode::NotFound)),
        ("nothing/", Err(ErrorCode::NotFound)),
        ("file/below", Err(ErrorCode::NotFound)),
        ("..", Err(ErrorCode::InvalidPath)),
    ] {
        assert_eq!(
            world.resolve(path, ChunkRange::default()).map(|resolved| resolved.0),
            expected,
            "resolve {path:?}"
        );
    }
    for (path, recursive, expected) in [
        ("nothing", false, Err(ErrorCode::NotFound)),
        ("dir", false, Err(ErrorCode::IsDirectory)),
        ("file/", false, Err(ErrorCode::NotDirectory)),
        ("dir/", false, Err(ErrorCode::DirectoryNotEmpty)),
        ("", true, Err(ErrorCode::InvalidPath)),
        ("dir/", true, Ok(Answer::Deleted { removed: 2, more: false })),
        ("m/n/o/", false, Ok(Answer::Deleted { removed: 1, more: false })),
        ("file", false, Ok(Answer::Deleted { removed: 1, more: false })),
        ("file", false, Err(ErrorCode::NotFound)),
    ] {
        assert_eq!(world.act(delete(path, recursive)), expected, "delete {path:?}");
    }
}

#[test]
fn put_checks_preconditions() {
    let (existing, other) = (chunk(1).hash, chunk(2).hash);
    let condition =
        |matching: &[ContentHash], matches_any, excluded: &[ContentHash], excludes_any| Condition {
            if_match: matching.to_vec(),
            if_match_any: matches_any,
            if_none_match: excluded.to_vec(),
            if_none_match_any: excludes_any,
        };
    for (path, condition, holds) in [
        ("f", condition(&[existing], false, &[], false), true),
        ("f", condition(&[other, existing], false, &[], false), true),
        ("f", condition(&[other], false, &[], false), false),
        ("f", condition(&[], true, &[], false), true),
        ("f", condition(&[], false, &[existing], false), false),
        ("f", condition(&[], false, &[other], false), true),
        ("f", condition(&[], false, &[], true), false),
        ("new", condition(&[], true, &[], false), false),
        ("new", condition(&[existing], false, &[], false), false),
        ("new", condition(&[], false, &[existing], false), true),
        ("new", condition(&[], false, &[], true), true),
    ] {
        let mut world = World::new();
        world.put("f", with_copy(1, 100)).unwrap();
        let request = PutFile { condition: condition.clone(), ..put(path, without_copy(1)) };
        let expected = if holds { Ok(()) } else { Err(ErrorCode::PreconditionFailed) };
        let checked = query::check_put(&world.rows, &TOKEN, &request, None, None);
        assert_eq!(checked.is_ok(), holds, "begin {path} {condition:?}");
        assert_eq!(world.act(Action::PutFile(request)).map(|_| ()), expected, "{path} {condition:?}");
    }
}

#[test]
fn replaced_file_keeps_id_and_releases_content() {
    let mut world = World::new();
    let Ok(Answer::Put { id, created: true, .. }) = world.put("f", with_copy(1, 100)) else { panic!() };
    let replacement = PutFile { entry_id: EntryId::from_random(0xbeef), ..put("f", with_copy(2, 101)) };
    let Ok(Answer::Put { id: id_after, created: false, .. }) = world.act(Action::PutFile(replacement)) else {
        panic!()
    };
    assert_eq!(id, id_after);
    let counters = world.counters();
    assert_eq!((counters.references, counters.copies, counters.delete_queue), (1, 2, 1));
    // The tenant no longer owns the replaced content.
    assert_eq!(world.put("g", without_copy(1)), Err(ErrorCode::CopyGone));
    assert_eq!(world.resolve("f", ChunkRange { count: 9, ..Default::default() }).unwrap().1, 102);
}

#[test]
fn duplicate_content_shares_one_copy() {
    let mut world = World::new();
    world.put("a", with_copy(1, 100)).unwrap();
    world.put("b", without_copy(1)).unwrap();
    let counters = world.counters();
    assert_eq!((counters.contents_owned, counters.references, counters.copies), (1, 2, 1));
    world.act(delete("a", false)).unwrap();
    assert_eq!(world.counters().delete_queue, 0);
    world.act(delete("b", false)).unwrap();
    let counters = world.counters();
    assert_eq!((counters.contents_owned, counters.references, counters.delete_queue), (0, 0, 1));
    assert_eq!(query::contents_owned(&world.rows, &TOKEN, &[chunk(1).hash]).unwrap(), [false]);
}

#[test]
fn duplicate_upload_does_not_leak() {
    let mut world = World::new();
    world.put("a", with_copy(1, 100)).unwrap();
    world.put("b", with_copy(1, 101)).unwrap();
    let counters = world.counters();
    assert_eq!(
        (counters.copies, counters.copy_bytes, counters.delete_queue, counters.references),
        (2, 100, 1, 2)
    );
    // The copy that the tenant already uses is named again. It must not be queued.
    world.put("c", with_copy(1, 100)).unwrap();
    let counters = world.counters();
    assert_eq!((counters.copies, counters.delete_queue, counters.references), (2, 1, 3));
}

#[test]
fn marked_copy_gains_no_references() {
    let mut world = World::new();
    world.put("a", with_copy(1, 100)).unwrap();
    let key = keys::copy(&chunk(1).hash, copy(100).id);
    let mut row = CopyRow::decode(&world.rows[&key]).unwrap();
    row.copy.state = CopyState::PendingDeletion;
    world.rows.insert(key, row.encode());
    assert_eq!(query::contents_owned(&world.rows, &TOKEN, &[chunk(1).hash]).unwrap(), [false]);
    // No row should point to a marked copy. If one does anyway, the copy gains no further references.
    for content in [without_copy(1), with_copy(1, 100)] {
        let command = world.command(Action::PutFile(put("b", content)));
        assert_eq!(world.send(&command), Err(ErrorCode::CopyGone));
    }
    // The row switches to the new copy, and the marked one is left to the collector.
    let command = world.command(Action::PutFile(put("b", with_copy(1, 102))));
    assert!(world.send(&command).is_ok());
    let content_ref =
        ContentRefRow::decode(&world.rows[&keys::content_ref(tenant(), &chunk(1).hash)]).unwrap();
    assert_eq!((content_ref.references, content_ref.copy), (2, copy(102).id));
}

fn report_damaged(content: u64, copy_id: u128) -> Action {
    Action::ReportDamaged { hash: chunk(content).hash, copy: copy(copy_id).id }
}

/// The copy of a content that the administrator's tenant references, and its state.
fn copy_in_use(world: &World, content: u64) -> (CopyId, CopyState) {
    let content_ref =
        ContentRefRow::decode(&world.rows[&keys::content_ref(tenant(), &chunk(content).hash)]).unwrap();
    let row = CopyRow::decode(&world.rows[&keys::copy(&chunk(content).hash, content_ref.copy)]).unwrap();
    (content_ref.copy, row.copy.state)
}

#[test]
fn damaged_copy_is_readable_until_replaced() {
    let mut world = World::new();
    world.put("a", with_copy(1, 100)).unwrap();
    let request = ChunkRange { count: 1, ..ChunkRange::default() };
    let copy_before = query::resolve(&world.rows, &TOKEN, "a", request).unwrap().1[0].copy;
    assert_eq!(world.act(report_damaged(1, 100)), Ok(Answer::Reported));
    assert_eq!(copy_in_use(&world, 1), (copy(100).id, CopyState::Damaged));
    assert_eq!(world.counters().delete_queue, 0, "a damaged copy may be the only one");
    // Reads still use the copy, because the fault may be transient.
    let copy_after = query::resolve(&world.rows, &TOKEN, "a", request).unwrap().1[0].copy;
    assert_eq!((copy_after.id, copy_after.location), (copy_before.id, copy_before.location));
    // But it gains no new references, not even from a retry of its own commit.
    assert_eq!(query::contents_owned(&world.rows, &TOKEN, &[chunk(1).hash]).unwrap(), [false]);
    let hash_only = without_copy(1);
    let checked =
        query::check_put(&world.rows, &TOKEN, &put("b", hash_only), Some(&hash_only), None).unwrap();
    assert!(!checked.needs_no_upload);
    assert_eq!(world.put("b", without_copy(1)), Err(ErrorCode::CopyGone));
    assert_eq!(world.put("b", with_copy(1, 100)), Err(ErrorCode::CopyGone));
    // Uploading the bytes again repairs every file with that content.
    world.put("b", with_copy(1, 101)).unwrap();
    assert_eq!(copy_in_use(&world, 1), (copy(101).id, CopyState::Live));
    let counters = world.counters();
    assert_eq!((counters.references, counters.copies, counters.delete_queue), (2, 2, 1));
    let healed = query::resolve(&world.rows, &TOKEN, "a", request).unwrap().1[0].copy;
    assert_eq!(healed.id, copy(101).id);
    // Another report about the replaced copy does nothing.
    assert_eq!(world.act(report_damaged(1, 100)), Ok(Answer::Reported));
    assert_eq!(copy_in_use(&world, 1), (copy(101).id, CopyState::Live));
}

#[test]
fn damaged_copy_is_released_and_foreign_reports_ignored() {
    let mut world = World::new();
    world.put("a", with_copy(1, 100)).unwrap();
    let row_before = dump(&world.rows).remove(&keys::copy(&chunk(1).hash, copy(100).id));
    for mismatched_report in [report_damaged(1, 999), report_damaged(2, 100)] {
        assert_eq!(world.act(mismatched_report), Ok(Answer::Reported));
    }
    assert_eq!(dump(&world.rows).remove(&keys::copy(&chunk(1).hash, copy(100).id)), row_before);
    // A read-only key can report damage too.
    let mut command = world.command(report_damaged(1, 100));
    command.token = READER;
    assert_eq!(world.send(&command), Ok(Answer::Reported));
    assert_eq!(copy_in_use(&world, 1).1, CopyState::Damaged);
    let damaged_upload =
        ChunkRef { chunk: chunk(2), new_copy: Some(Copy { state: CopyState::Damaged, ..copy(7) }) };
    assert_eq!(world.put("c", NewContent::Chunk(damaged_upload)), Err(ErrorCode::InvalidArgument));
    world.act(delete("a", false)).unwrap();
    let counters = world.counters();
    assert_eq!((counters.contents_owned, counters.copies, counters.delete_queue), (0, 1, 1));
}

/// Two tenants use one copy. It is queued for collection only after both have released it.
#[test]
fn damaged_copy_outlives_all_references() {
    let mut world = World::new();
    world.put("a", with_copy(1, 100)).unwrap();
    let other_token = TokenHash([9; 32]);
    world.op(Op::Bootstrap(Bootstrap {
        tenant_name: "other".into(),
        tenant: TenantId::from_random(11),
        root: EntryId::from_random(12),
        principal: PrincipalId::from_random(13),
        token: other_token,
    }));
    let as_other = |world: &mut World, action| {
        let command = ClientCommand { token: other_token, ..world.command(action) };
        world.send(&command).unwrap()
    };
    as_other(&mut world, Action::PutFile(put("a", with_copy(1, 100))));
    world.act(report_damaged(1, 100)).unwrap();
    world.put("b", with_copy(1, 101)).unwrap();
    assert_eq!(world.counters().delete_queue, 0, "the other tenant has no other copy");
    as_other(&mut world, Action::PutFile(put("b", with_copy(1, 102))));
    let counters = world.counters();
    assert_eq!((counters.copies, counters.delete_queue, counters.references), (3, 1, 4));
}

#[test]
fn invalid_chunk_sizes_are_refused() {
    let mut world = World::new();
    for size in [0, CHUNK_BYTES_MAX as u32 + 1] {
        let request = ChunkRef { chunk: Chunk { size, ..chunk(1) }, new_copy: Some(copy(1)) };
        assert_eq!(world.put("a", NewContent::Chunk(request)), Err(ErrorCode::InvalidArgument));
    }
    world.put("a", with_copy(1, 100)).unwrap();
    let wrong_size = ChunkRef { chunk: Chunk { size: 5, ..chunk(1) }, new_copy: None };
    assert_eq!(world.put("b", NewContent::Chunk(wrong_size)), Err(ErrorCode::InvalidArgument));
}

#[test]
fn token_access_is_enforced() {
    let mut world = World::new();
    world.put("a", NewContent::Empty).unwrap();
    let mut command = world.command(delete("a", false));
    command.token = READER;
    assert_eq!(world.send(&command), Err(ErrorCode::Forbidden));
    command.token = TokenHash([99; 32]);
    assert_eq!(world.send(&command), Err(ErrorCode::Unauthenticated));
    let error_code_of = |result: Result<_, Refusal>| match result {
        Ok(_) => None,
        Err(Refusal::Failure(refused)) => Some(refused.code),
        Err(Refusal::Rows(error)) => panic!("{error}"),
    };
    let unknown_caller = TokenHash([99; 32]);
    let rows = &world.rows;
    let request = put("b", NewContent::Empty);
    assert_eq!(
        error_code_of(query::check_put(rows, &READER, &request, None, None).map(|_| ())),
        Some(ErrorCode::Forbidden)
    );
    assert_eq!(error_code_of(query::resolve(rows, &READER, "a", ChunkRange::default()).map(|_| ())), None);
    let unauthenticated = [
        error_code_of(query::check_put(rows, &unknown_caller, &request, None, None).map(|_| ())),
        error_code_of(query::resolve(rows, &unknown_caller, "a", ChunkRange::default()).map(|_| ())),
        error_code_of(query::list(rows, &unknown_caller, &ListQuery::default()).map(|_| ())),
        error_code_of(query::contents_owned(rows, &unknown_caller, &[]).map(|_| ())),
        error_code_of(
            query::read_manifest(rows, &unknown_caller, ManifestId::from_random(1), 0, 1).map(|_| ()),
        ),
        error_code_of(query::whoami(rows, &unknown_caller).map(|_| ())),
    ];
    assert_eq!(unauthenticated, [Some(ErrorCode::Unauthenticated); 6]);
    assert_eq!(query::whoami(rows, &TOKEN).unwrap().tenant_name, "default");
}

#[test]
fn bootstrap_is_idempotent() {
    let mut world = World::new();
    let rows_before = dump(&world.rows);
    let reply = world.rows.apply(&[bootstrap()]).remove(0);
    assert!(matches!(reply, Reply::Bootstrapped(Ok(Bootstrapped { created: false, .. }))));
    assert_eq!(dump(&world.rows), rows_before);
    for name in ["", "a/b"] {
        let Op::Bootstrap(request) = bootstrap().op else { panic!() };
        let reply = world.op(Op::Bootstrap(Bootstrap { tenant_name: name.into(), ..request }));
        assert!(matches!(reply, Reply::Bootstrapped(Err(_))));
    }
}

#[test]
fn recursive_delete_is_batched_and_keeps_parents() {
    let mut world = World::new();
    let count = DELETE_BATCH_MAX * 2 + 7;
    for file_number in 0..count {
        let path = format!("d/{}/{file_number}", file_number % 9);
        let command = world.command(Action::PutFile(put(&path, NewContent::Empty)));
        world.send(&command).unwrap();
    }
    world.put("d-beside", NewContent::Empty).unwrap();
    // Like a gateway, use a separate idempotency key for each step.
    let remove = |world: &mut World| {
        let mut removed = Vec::new();
        loop {
            let step = world.act(Action::Delete(Delete {
                path: "d/".into(),
                condition: Condition::default(),
                recursive: true,
                idempotency: Some(Idempotency {
                    key: format!("step {}", removed.len()),
                    fingerprint: [1; 32],
                }),
            }));
            let Ok(Answer::Deleted { removed: removed_in_step, more }) = step else { panic!("{step:?}") };
            removed.push(removed_in_step as usize);
            if !more {
                return removed;
            }
        }
    };
    // The last step removes the remaining 7 files and the 10 directories.
    let removed = [DELETE_BATCH_MAX, DELETE_BATCH_MAX, 7 + 10];
    assert_eq!(remove(&mut world), removed);
    assert_eq!(world.list("", true, 0, "").0, ["d-beside"]);
    // The reply was lost, and the path has been reused since.
    world.put("d/new", NewContent::Empty).unwrap();
    assert_eq!(remove(&mut world), removed, "retry");
    assert_eq!(world.list("", true, 0, "").0, ["d-beside", "d/", "d/new"]);
}

#[test]
fn listings_paginate() {
    let mut world = World::new();
    for path in ["a", "b/1", "b/2", "b/c/3", "b-", "b0", "z/y/x"] {
        world.put(path, NewContent::Empty).unwrap();
    }
    let list = |directory: &str, recursive, limit, after: &str| {
        let (names, more) = world.list(directory, recursive, limit, after);
        (names.join(" "), more)
    };
    for (directory, recursive, limit, after, expected, more) in [
        ("", false, 0, "", "a b- b/ b0 z/", false),
        ("", false, 3, "", "a b- b/", true),
        ("", false, 3, "b/", "b0 z/", false),
        ("", false, 1, "b/1", "b0", true),
        ("", false, 1, "aa", "b-", true),
        ("", true, 0, "", "a b- b/ b/1 b/2 b/c/ b/c/3 b0 z/ z/y/ z/y/x", false),
        ("", true, 2, "b/", "b/1 b/2", true),
        ("b/", false, 0, "", "b/1 b/2 b/c/", false),
        ("b/", true, 0, "2", "b/c/ b/c/3", false),
        ("b/", true, 0, "zzz", "", false),
        ("z/y/", false, 5, "", "z/y/x", false),
    ] {
        assert_eq!(
            list(directory, recursive, limit, after),
            (expected.to_owned(), more),
            "{directory:?} {recursive} {limit} {after:?}"
        );
    }
    for (directory, code) in
        [("nothing/", ErrorCode::NotFound), ("a/", ErrorCode::NotDirectory), ("a", ErrorCode::InvalidPath)]
    {
        let query = ListQuery { directory: directory.into(), ..Default::default() };
        let Err(Refusal::Failure(failure)) = query::list(&world.rows, &TOKEN, &query) else { panic!() };
        assert_eq!(failure.code, code, "{directory:?}");
    }
}

#[test]
fn attributes_have_limits() {
    let mut world = World::new();
    let pairs =
        |names: &[&str]| names.iter().map(|name| ((*name).to_owned(), "v".to_owned())).collect::<Vec<_>>();
    let many: Vec<(String, String)> = (0..65).map(|index| (format!("{index:03}"), String::new())).collect();
    let large = vec![("k".to_owned(), "v".repeat(USER_METADATA_BYTES_MAX))];
    for (metadata, expected) in [
        (pairs(&["a", "b"]), Ok(())),
        (pairs(&["b", "a"]), Err(ErrorCode::InvalidArgument)),
        (pairs(&["a", "a"]), Err(ErrorCode::InvalidArgument)),
        (pairs(&["A"]), Err(ErrorCode::InvalidArgument)),
        (pairs(&[""]), Err(ErrorCode::InvalidArgument)),
        (many, Err(ErrorCode::TooLarge)),
        (large, Err(ErrorCode::TooLarge)),
    ] {
        let request = PutFile { user_metadata: metadata.clone(), ..put("f", NewContent::Empty) };
        assert_eq!(world.act(Action::PutFile(request)).map(|_| ()), expected, "{metadata:?}");
    }
    let request = PutFile { content_type: Some("x".repeat(256)), ..put("f", NewContent::Empty) };
    assert_eq!(world.act(Action::PutFile(request)), Err(ErrorCode::TooLarge));
    let request = PutFile {
        content_type: Some("text/plain".into()),
        user_metadata: pairs(&["a"]),
        ..put("f", NewContent::Empty)
    };
    world.act(Action::PutFile(request)).unwrap();
    let (entry, _) = query::resolve(&world.rows, &TOKEN, "f", ChunkRange::default()).unwrap();
    assert_eq!((entry.content_type.as_deref(), entry.user_metadata), (Some("text/plain"), pairs(&["a"])));
}

#[test]
fn random_histories_match_model() {
    for seed in 0..60 {
        let run = std::panic::catch_unwind(|| {
            let mut rows = MemoryRows::new();
            let mut history = History::new(&mut rows, seed);
            history.run(150);
            history.finish();
        });
        assert!(run.is_ok(), "seed {seed}");
    }
}
