//! Tests of permissions between tenants.
//!
//! Test content `n` has 100 + `n` bytes. `TOKEN` is the administrator's token.
//!
//! `with_copy(content, copy_id)` is a content with a newly uploaded copy. `without_copy(content)` names a
//! content by its hash only. `share_of(path, share_number)` describes a share. The flag of `delete` means
//! recursive.

use std::cell::Cell;
use std::ops::Range;

use hay_common::audit::{Action as AuditAction, Chain, Event, Stream};
use hay_common::ids::ImportId;
use hay_permissions::Relation;

use super::tenants::{change, create, create_key, delete_tenant, tenant_id, token, with_error_code};
use super::*;
use crate::access::grant_list::list;
use crate::access::permission_query::{GrantInfo, GrantSelector, check, open as open_tree};
use crate::access::permissions::{Grantee, PermissionChange, SetPermission};
use crate::command::AuditedRead;
use crate::features::shares::query::list as list_shares;
use crate::features::shares::{CreateShare, ImportShared, Sharing, SharingChange};
use crate::model::audit_suite::verified as verified_audit_log;
use crate::model::multi_tenant::{share_id, share_of};
use crate::rows::{ClockedRows, Order, Rows, RowsError, Visit};
use crate::schema::grants;
use crate::schema::keys::Family;
use crate::schema::shares::SecretHash;

const OWNER_TENANT: u8 = 1;
const GRANTEE_TENANT: u8 = 2;

fn tenant_b() -> Grantee {
    Grantee::Tenant { name: "b".into() }
}

fn set_permission(path: &str, to: Grantee, change: PermissionChange) -> Action {
    Action::SetPermission(SetPermission { path: path.to_owned(), to, change, idempotency: None })
}

fn grant(path: &str, to: Grantee, relation: Relation) -> Action {
    set_permission(path, to, PermissionChange::Grant { relation, expires_ms: None })
}

fn revoke(path: &str, to: Grantee) -> Action {
    set_permission(path, to, PermissionChange::Revoke { relation: None })
}

/// A put with ids that no other put uses.
fn new_file(path: &str, content: u64) -> Action {
    let id_seed = u128::from(content) << 32;
    let put = PutFile {
        entry_id: EntryId::from_random(id_seed),
        directory_seed: id_seed + 1,
        ..put(path, with_copy(content, content.into()))
    };
    Action::PutFile(put)
}

fn rename(from: &str, to: &str, batch_size: u32) -> Action {
    Action::Rename(Rename {
        from: from.to_owned(),
        to: to.to_owned(),
        replace: false,
        condition: Condition::default(),
        directory_seed: 0x5000,
        batch_size,
        idempotency: None,
    })
}

impl World {
    /// Tenant `a` with some files, and tenant `b` with none.
    fn with_grantee() -> Self {
        let mut world = Self::with_two_tenants();
        world.op(Op::ActivateVersion { version: STATE_VERSION });
        for (content, path) in (1..).zip(["file", "dir/one", "dir/sub/two", "other/three"]) {
            world.act_as_owner(new_file(path, content)).unwrap();
        }
        world
    }

    fn act_as_owner(&mut self, action: Action) -> Result<Answer, ErrorCode> {
        self.act_as(token(OWNER_TENANT), action)
    }

    /// Acts as tenant `b` in the tree of `a`.
    fn act_as_grantee(&mut self, action: Action) -> Result<Answer, ErrorCode> {
        self.act_in(token(GRANTEE_TENANT), tenant_id(1), action)
    }

    /// The size of a file of tenant `a`, as read by tenant `b`.
    fn grantee_reads(&self, path: &str) -> Result<u64, ErrorCode> {
        self.reads_in(Caller::new(token(GRANTEE_TENANT), Some(tenant_id(1))), path)
    }

    /// The number of entries that tenant `b` sees below a directory of tenant `a`.
    fn grantee_lists(&self, directory: &str) -> Result<usize, ErrorCode> {
        let query = ListQuery { directory: directory.into(), recursive: true, ..ListQuery::default() };
        let caller = Caller::new(token(GRANTEE_TENANT), Some(tenant_id(1)));
        with_error_code(query::list(&self.rows, caller, &query).map(|(entries, _)| entries.len()))
    }

    /// The numbers of `Grant`, `GrantIndex` and `GrantExpiry` rows.
    fn grant_row_counts(&self) -> [usize; 3] {
        let all_rows = dump(&self.rows);
        let granted = rows_of::<GrantRow>(&all_rows, Family::Grant);
        for (key, row) in &granted {
            let (tenant, tuple) = grants::parse_grant(key).unwrap();
            let index_row =
                GrantIndexRow::decode(&all_rows[&grants::subject_index(row.holder, tenant, &tuple)]).unwrap();
            assert_eq!(index_row.expires_ms, row.expires_ms);
        }
        let index_count = rows_of::<GrantIndexRow>(&all_rows, Family::GrantIndex).len();
        assert_eq!(index_count, granted.len());
        [granted.len(), index_count, rows_of::<EmptyValue>(&all_rows, Family::GrantExpiry).len()]
    }
}

#[test]
fn grant_covers_subtree_until_revoked() {
    let mut world = World::with_grantee();
    let not_found = Err(ErrorCode::NotFound);
    assert_eq!(
        (world.grantee_reads("dir/one"), world.grantee_lists("dir/")),
        (not_found, Err(ErrorCode::NotFound))
    );
    // A directory may be named without its slash.
    assert_eq!(world.act_as_owner(grant("dir", tenant_b(), Relation::VIEWER)), Ok(Answer::Done));
    assert_eq!((world.grantee_reads("dir/one"), world.grantee_reads("dir/sub/two")), (Ok(102), Ok(103)));
    assert_eq!((world.grantee_lists("dir/"), world.grantee_lists("dir/sub/")), (Ok(3), Ok(1)));
    for hidden_path in ["file", "other/three", "other/", "nowhere", "nowhere/", ""] {
        assert_eq!(world.grantee_reads(hidden_path), not_found, "{hidden_path:?}");
    }
    assert_eq!(world.grantee_lists(""), Err(ErrorCode::NotFound));
    // A viewer cannot write, and learns nothing about other paths.
    for (action, refused) in [
        (new_file("dir/new", 7), ErrorCode::Forbidden),
        (new_file("dir/one", 7), ErrorCode::Forbidden),
        (new_file("new", 7), ErrorCode::NotFound),
        (delete("dir/one", false), ErrorCode::Forbidden),
        (delete("other/three", false), ErrorCode::NotFound),
        (rename("dir/one", "dir/1", 1_000), ErrorCode::Forbidden),
        (rename("file", "dir/1", 1_000), ErrorCode::NotFound),
        (grant("dir/one", Grantee::Everybody, Relation::VIEWER), ErrorCode::Forbidden),
        (delete_tenant(tenant_id(1)), ErrorCode::NotFound),
    ] {
        let rows_before = dump_without_copies(&world.rows);
        assert_eq!(world.act_as_grantee(action.clone()), Err(refused), "{action:?}");
        assert_eq!(dump_without_copies(&world.rows), rows_before);
    }
    // The same holds for a tree that does not exist.
    let missing_tree_caller = Caller::new(token(GRANTEE_TENANT), Some(tenant_id(9)));
    assert_eq!(world.reads_in(missing_tree_caller, "dir/one"), not_found);

    assert_eq!(
        world.act_as_owner(revoke("dir/one", tenant_b())),
        Err(ErrorCode::NotFound),
        "the grant is on a parent directory"
    );
    assert_eq!(world.act_as_owner(revoke("dir/", tenant_b())), Ok(Answer::Done));
    assert_eq!(
        (world.grantee_reads("dir/one"), world.grantee_lists("dir/")),
        (not_found, Err(ErrorCode::NotFound))
    );
    assert_eq!(world.grant_row_counts(), [0; 3]);
}

/// A gateway keeps serving a deleted file for a while, so a revocation must not look like a deletion.
#[test]
fn revocation_during_download_is_forbidden() {
    let mut world = World::with_grantee();
    let manifest = ManifestId::from_random(55);
    let chunks = [62, 63].map(|content_number| ChunkRef {
        chunk: chunk(content_number),
        new_copy: Some(copy(content_number.into())),
    });
    let add = AddReferences { manifest, first_number: 0, first_offset: 0, chunks: chunks.to_vec() };
    world.act_as_owner(Action::AddReferences(add)).unwrap();
    let root = ContentHash([9; 32]);
    let content = NewContent::Manifest { id: manifest, root, chunk_count: 2, size: 162 + 163 };
    let large_file = PutFile { entry_id: EntryId::from_random(0x9000), ..put("dir/long", content) };
    world.act_as_owner(Action::PutFile(large_file)).unwrap();
    let continue_download = |world: &World| {
        let grantee = Caller::new(token(GRANTEE_TENANT), Some(tenant_id(1)));
        with_error_code(query::read_manifest(&world.rows, grantee, manifest, 1, 9)).map(|chunks| chunks.len())
    };
    world.act_as_owner(grant("dir", tenant_b(), Relation::VIEWER)).unwrap();
    assert_eq!(continue_download(&world), Ok(1));
    world.act_as_owner(revoke("dir", tenant_b())).unwrap();
    assert_eq!(continue_download(&world), Err(ErrorCode::Forbidden));
    // A grant on the file itself is removed with the file.
    world.act_as_owner(grant("dir/long", tenant_b(), Relation::VIEWER)).unwrap();
    assert_eq!(continue_download(&world), Ok(1));
    world.act_as_owner(delete("dir/long", false)).unwrap();
    world.op(Op::Expire);
    assert_eq!((continue_download(&world), world.grant_row_counts()), (Err(ErrorCode::NotFound), [0; 3]));
}

#[test]
fn grants_follow_entry_not_path() {
    let mut world = World::with_grantee();
    world.act_as_owner(grant("file", tenant_b(), Relation::VIEWER)).unwrap();
    // Replacing the content keeps the same file.
    world.act_as_owner(new_file("file", 11)).unwrap();
    assert_eq!(world.grantee_reads("file"), Ok(111));
    world.act_as_owner(rename("file", "dir/renamed", 1_000)).unwrap();
    world.act_as_owner(new_file("file", 12)).unwrap();
    assert_eq!(
        (world.grantee_reads("dir/renamed"), world.grantee_reads("file")),
        (Ok(111), Err(ErrorCode::NotFound))
    );
    world.act_as_owner(delete("dir/renamed", false)).unwrap();
    world.act_as_owner(new_file("dir/renamed", 13)).unwrap();
    assert_eq!(world.grantee_reads("dir/renamed"), Err(ErrorCode::NotFound));
    world.op(Op::Expire);
    assert_eq!(world.grant_row_counts(), [0; 3]);

    // A directory with a pending rename.
    world.act_as_owner(grant("dir/sub", tenant_b(), Relation::VIEWER)).unwrap();
    world.act_as_owner(rename("dir/", "moved/", 1)).unwrap();
    for _ in 0..10 {
        assert_eq!(
            (world.grantee_reads("moved/sub/two"), world.grantee_reads("moved/one")),
            (Ok(103), Err(ErrorCode::NotFound))
        );
        world.op(Op::MoveEntries { tenant: tenant_id(1), entries: 1 });
    }
    // All grants are removed with the directory, however many there are.
    for key_number in 0..20 {
        world
            .act(create_key(tenant_id(2), &format!("k{key_number}"), 100 + key_number, Access::Read))
            .unwrap();
        let key = Grantee::Key {
            tenant: "b".into(),
            principal: PrincipalId::from_random(u128::from(100 + key_number) << 8),
        };
        world.act_as_owner(grant("moved/one", key, Relation::VIEWER)).unwrap();
    }
    assert_eq!(world.grant_row_counts(), [21, 21, 0]);
    world.act_as_owner(delete("moved/", true)).unwrap();
    world.op(Op::Expire);
    assert_eq!(world.grant_row_counts(), [0; 3]);
}

#[test]
fn editor_writes_count_against_owner() {
    let mut world = World::with_grantee();
    world.act_as_owner(grant("dir", tenant_b(), Relation::EDITOR)).unwrap();
    world.act_as_owner(grant("file", tenant_b(), Relation::EDITOR)).unwrap();
    let file_count = |world: &World, tenant_number| {
        UsageRow::decode(&world.rows[&keys::usage(tenant_id(tenant_number))]).unwrap().files
    };
    assert_eq!((file_count(&world, 1), file_count(&world, 2)), (4, 0));
    world.act_as_grantee(new_file("dir/deep/new", 21)).unwrap();
    assert_eq!((file_count(&world, 1), file_count(&world, 2)), (5, 0));
    assert_eq!(world.reads_in(Caller::new(token(OWNER_TENANT), None), "dir/deep/new"), Ok(121));
    world.act_as_grantee(rename("dir/deep/new", "dir/newer", 1_000)).unwrap();
    world.act_as_grantee(delete("dir/one", false)).unwrap();
    world.act_as_grantee(new_file("file", 22)).unwrap();
    // The grantee may not change the parent directory.
    for action in [delete("dir/", true), delete("file", false), rename("dir/newer", "newer", 1_000)] {
        assert!(
            matches!(world.act_as_grantee(action.clone()), Err(ErrorCode::Forbidden | ErrorCode::NotFound)),
            "{action:?}"
        );
    }
    // A multi-chunk upload needs write access somewhere in the tree.
    let upload = |id_seed| {
        Action::AddReferences(AddReferences {
            manifest: ManifestId::from_random(id_seed),
            first_number: 0,
            first_offset: 0,
            chunks: vec![ChunkRef { chunk: chunk(23), new_copy: Some(copy(id_seed)) }],
        })
    };
    world.act_as_grantee(upload(501)).unwrap();
    assert_eq!(world.act_in(token(OWNER_TENANT), tenant_id(2), upload(502)), Err(ErrorCode::NotFound));

    // Restricted callers cannot learn which contents the tenant has.
    let hash_only = without_copy(3);
    let request = put("dir/same", hash_only);
    let needs_no_upload = |token: u8, tree| {
        let caller = Caller::new(super::tenants::token(token), tree);
        query::check_put(&world.rows, caller, &request, Some(&hash_only), None).unwrap().needs_no_upload
    };
    assert!(needs_no_upload(OWNER_TENANT, None) && !needs_no_upload(GRANTEE_TENANT, Some(tenant_id(1))));
    let grantee = Caller::new(token(GRANTEE_TENANT), Some(tenant_id(1)));
    assert_eq!(query::contents_owned(&world.rows, grantee, &[chunk(3).hash]).unwrap(), [false]);

    // A read-only key cannot write anywhere.
    world.act(create_key(tenant_id(2), "reader", 3, Access::Read)).unwrap();
    assert_eq!(world.act_in(token(3), tenant_id(1), new_file("dir/x", 24)), Err(ErrorCode::Forbidden));
    assert_eq!(world.reads_in(Caller::new(token(3), Some(tenant_id(1))), "dir/newer"), Ok(121));
}

#[test]
fn owners_can_grant_to_single_key() {
    let mut world = World::with_grantee();
    world.act(create_key(tenant_id(2), "second", 4, Access::Write)).unwrap();
    let first_principal = PrincipalId::from_random(u128::from(GRANTEE_TENANT) << 8);
    let key = |principal| Grantee::Key { tenant: "b".into(), principal };
    world.act_as_owner(grant("dir", key(first_principal), Relation::OWNER)).unwrap();
    let second_key_caller = Caller::new(token(4), Some(tenant_id(1)));
    assert_eq!(
        (world.grantee_reads("dir/one"), world.reads_in(second_key_caller, "dir/one")),
        (Ok(102), Err(ErrorCode::NotFound))
    );
    assert_eq!(world.act_as_grantee(grant("dir/sub", tenant_b(), Relation::VIEWER)), Ok(Answer::Done));
    assert_eq!(world.reads_in(second_key_caller, "dir/sub/two"), Ok(103));
    assert_eq!(world.act_as_grantee(grant("other", tenant_b(), Relation::VIEWER)), Err(ErrorCode::NotFound));
    // An administrator grants to everybody.
    world.act_in(TOKEN, tenant_id(1), grant("other/three", Grantee::Everybody, Relation::VIEWER)).unwrap();
    assert_eq!(world.reads_in(second_key_caller, "other/three"), Ok(104));

    let unknown_principal = PrincipalId::from_random(0xdead);
    for (action, refused) in [
        (grant("nowhere", tenant_b(), Relation::VIEWER), ErrorCode::NotFound),
        (grant("dir", Grantee::Tenant { name: "c".into() }, Relation::VIEWER), ErrorCode::NotFound),
        (grant("dir", key(unknown_principal), Relation::VIEWER), ErrorCode::NotFound),
        (grant("dir", Grantee::Tenant { name: "a".into() }, Relation::VIEWER), ErrorCode::InvalidArgument),
        (grant("dir", Grantee::Everybody, Relation::EDITOR), ErrorCode::InvalidArgument),
        (grant("dir", tenant_b(), Relation::PARENT), ErrorCode::InvalidArgument),
        (revoke("other", Grantee::Everybody), ErrorCode::NotFound),
    ] {
        assert_eq!(world.act_as_owner(action.clone()), Err(refused), "{action:?}");
    }

    let caller = Caller::new(token(OWNER_TENANT), None);
    let listed_grants = |grants: Vec<GrantInfo>| -> Vec<(String, Relation, Grantee)> {
        grants.into_iter().map(|info| (info.path, info.relation, info.to)).collect()
    };
    let (grants_at_path, next) = list(&world.rows, caller, &GrantSelector::At("dir/sub/two".into())).unwrap();
    let expected = [
        ("dir/sub/".to_owned(), Relation::VIEWER, tenant_b()),
        ("dir/".to_owned(), Relation::OWNER, key(first_principal)),
    ];
    assert_eq!((listed_grants(grants_at_path), next), (expected.to_vec(), None));
    let (all_grants, next) = list(&world.rows, caller, &GrantSelector::All(Vec::new())).unwrap();
    assert_eq!((all_grants.len(), next), (3, None));
    assert_eq!(
        with_error_code(list(&world.rows, second_key_caller, &GrantSelector::At("dir/sub/two".into()))),
        Err(ErrorCode::Forbidden)
    );

    let has_access = |caller, path, relation, checked_grantee: Option<Grantee>| {
        with_error_code(check(&world.rows, caller, path, relation, checked_grantee.as_ref()))
    };
    assert_eq!(has_access(second_key_caller, "dir/sub/two", Relation::VIEWER, None), Ok(true));
    assert_eq!(has_access(second_key_caller, "dir/sub/two", Relation::EDITOR, None), Ok(false));
    assert_eq!(has_access(second_key_caller, "dir/one", Relation::VIEWER, None), Err(ErrorCode::NotFound));
    assert_eq!(has_access(caller, "dir/one", Relation::OWNER, None), Ok(true));
    assert_eq!(has_access(caller, "dir/one", Relation::VIEWER, Some(tenant_b())), Ok(false));
    assert_eq!(has_access(caller, "dir/one", Relation::EDITOR, Some(key(first_principal))), Ok(true));
    assert_eq!(has_access(caller, "other/three", Relation::VIEWER, Some(Grantee::Everybody)), Ok(true));

    // A read-only key of the tree's tenant, and one of an owner.
    world.act_as_owner(grant("dir", tenant_b(), Relation::OWNER)).unwrap();
    for (tenant_number, name) in [(1, "a"), (2, "b")] {
        world
            .act(create_key(tenant_id(tenant_number), "reader", 60 + tenant_number as u8, Access::Read))
            .unwrap();
        let reader = || {
            let principal = PrincipalId::from_random((60 + tenant_number) << 8);
            Some(Grantee::Key { tenant: name.into(), principal })
        };
        let has_access =
            |relation| with_error_code(check(&world.rows, caller, "dir/one", relation, reader().as_ref()));
        assert_eq!([Relation::VIEWER, Relation::EDITOR].map(has_access), [Ok(true), Ok(false)], "{name}");
    }
}

fn sharing(change: SharingChange) -> Action {
    Action::Sharing(Sharing { change, idempotency: None })
}

fn share(path: &str, share_number: u8) -> Action {
    sharing(SharingChange::Create(share_of(path, share_number)))
}

fn import(share_number: u8, target: &str) -> Action {
    sharing(SharingChange::Import(ImportShared {
        import: ImportId::from_random(u128::from(share_number) << 90),
        reference: SecretHash([share_number; 32]),
        password: None,
        target: target.to_owned(),
        batch_size: 100,
    }))
}

#[test]
fn only_tree_owner_creates_shares() {
    let mut world = World::with_grantee();
    world.act(new_file("gift", 31)).unwrap();
    world.act(share("gift", 1)).unwrap();
    world.act_as_owner(share("dir/one", 2)).unwrap();
    // An owner by grant still cannot manage shares or import.
    world.act_as_owner(grant("dir", tenant_b(), Relation::OWNER)).unwrap();
    for action in [share("dir/one", 3), sharing(SharingChange::Revoke(share_id(2))), import(1, "dir/gift")] {
        let rows_before = world.rows.clone();
        assert_eq!(world.act_as_grantee(action.clone()), Err(ErrorCode::NotFound), "{action:?}");
        assert_eq!(world.rows, rows_before);
    }
    world.act(create_key(tenant_id(1), "reader", 3, Access::Read)).unwrap();
    assert_eq!(world.act_as(token(3), share("dir/one", 3)), Err(ErrorCode::Forbidden));
    let listing = |token, tree| {
        with_error_code(list_shares(&world.rows, Caller::new(token, tree), None, 0)).map(|page| page.0.len())
    };
    assert_eq!(listing(token(GRANTEE_TENANT), Some(tenant_id(1))), Err(ErrorCode::NotFound));
    assert_eq!(listing(token(3), None), Err(ErrorCode::Forbidden));
    assert_eq!((listing(token(OWNER_TENANT), None), listing(TOKEN, Some(tenant_id(1)))), (Ok(1), Ok(1)));
    // An administrator can, and the audit log records the administrator's tenant.
    let command = world.command(sharing(SharingChange::Revoke(share_id(2))));
    let op = Box::new(Op::ClientInTree { tree: tenant_id(1), command });
    world.op(Op::Audited(Audited { token: TOKEN, request: None, op }));
    let log = verified_audit_log(&world.rows, 0);
    let last_record =
        log[&Chain { tenant: tenant_id(1), stream: Stream::Shares }].as_ref().unwrap().last().unwrap();
    // `other` is the tenant that acted in this tree.
    assert_eq!(
        (last_record.event.action, last_record.event.other),
        (AuditAction::RevokeShare, Some(tenant()))
    );
}

/// Otherwise an importer could grant access to anyone, which would defeat the owner's recipient list.
#[test]
fn grantees_read_only_irrevocable_imports() {
    let mut world = World::with_grantee();
    world.act(new_file("gift", 31)).unwrap();
    world.act(grant("gift", Grantee::Everybody, Relation::VIEWER)).unwrap();
    world.act(share("gift", 1)).unwrap();
    // With `keep`, imports are irrevocable: importers keep the file after a revocation.
    world.act(sharing(SharingChange::Create(CreateShare { keep: true, ..share_of("gift", 2) }))).unwrap();
    world.act_as_owner(import(1, "dir/gift")).unwrap();
    world.act_as_owner(import(2, "dir/kept")).unwrap();
    let row = EntryRow::decode(&world.rows[&keys::entry(tenant_id(1), b"dir/gift")]).unwrap();
    assert!(!row.has_grants(), "the owner's grants do not apply to the import");
    assert_eq!(world.grantee_reads("dir/gift"), Err(ErrorCode::NotFound));
    world.act_as_owner(grant("dir", tenant_b(), Relation::EDITOR)).unwrap();
    assert_eq!(
        (world.grantee_reads("dir/gift"), world.grantee_reads("dir/kept")),
        (Err(ErrorCode::Forbidden), Ok(131))
    );
    let grantee = Caller::new(token(GRANTEE_TENANT), Some(tenant_id(1)));
    let request = ListQuery { directory: "dir/".into(), ..ListQuery::default() };
    let (listing, _) = query::list(&world.rows, grantee, &request).unwrap();
    let hash_shown_and_size = |path: &str| {
        let entry = listing.iter().find(|entry| entry.path == path).unwrap();
        (entry.content_hash.is_some(), entry.size)
    };
    assert_eq!((hash_shown_and_size("dir/gift"), hash_shown_and_size("dir/kept")), ((false, 0), (true, 131)));
    let owner = Caller::new(token(OWNER_TENANT), None);
    assert_eq!(world.reads_in(owner, "dir/gift"), Ok(131));
    world.act(sharing(SharingChange::Revoke(share_id(1)))).unwrap();
    assert_eq!(world.reads_in(owner, "dir/gift"), Err(ErrorCode::ShareWithdrawn));
}

#[test]
fn inaccessible_tree_looks_nonexistent() {
    let mut world = World::with_grantee();
    let refusal = |world: &World, name: &str, path: &str| match open_tree(
        &world.rows,
        &token(GRANTEE_TENANT),
        name,
        path,
    ) {
        Err(Refusal::Failure(failure)) => failure,
        other => panic!("{other:?}"),
    };
    let unknown_tenant_refusal = refusal(&world, "nobody", "dir/one");
    for path in ["dir/one", "dir/nothing", "", "dir/"] {
        assert_eq!(refusal(&world, "a", path), unknown_tenant_refusal);
    }
    world.act_as_owner(grant("dir/sub", tenant_b(), Relation::VIEWER)).unwrap();
    for path in ["dir/one", "dir/nothing", "", "dir/"] {
        assert_eq!(refusal(&world, "a", path), unknown_tenant_refusal);
    }
    // A caller who may read a directory may also learn that a path in it does not exist.
    for path in ["dir/sub/two", "dir/sub/nothing", "dir/sub"] {
        assert_eq!(open_tree(&world.rows, &token(GRANTEE_TENANT), "a", path).unwrap(), tenant_id(1));
    }
    assert_eq!(open_tree(&world.rows, &token(GRANTEE_TENANT), "b", "any").unwrap(), tenant_id(2));
    assert_eq!(open_tree(&world.rows, &TOKEN, "a", "any").unwrap(), tenant_id(1));
}

#[test]
fn grant_expires_while_log_time_lags() {
    let mut world = World::with_grantee();
    let grant_lasting = |world: &World, ms| PermissionChange::Grant {
        relation: Relation::VIEWER,
        expires_ms: Some(world.wall_ms + ms),
    };
    let change = grant_lasting(&world, 0);
    assert_eq!(
        world.act_as_owner(set_permission("file", tenant_b(), change)),
        Err(ErrorCode::InvalidArgument)
    );
    let change = grant_lasting(&world, 50_000);
    world.act_as_owner(set_permission("file", tenant_b(), change)).unwrap();
    assert_eq!(world.grantee_reads("file"), Ok(101));
    let grantee = Caller::new(token(GRANTEE_TENANT), Some(tenant_id(1)));
    let read_at = |clock_ms| {
        let rows: &dyn Rows = &ClockedRows { rows: &world.rows, clock_ms };
        with_error_code(
            query::resolve(rows, grantee, "file", ChunkRange::default()).map(|(entry, _)| entry.size),
        )
    };
    assert_eq!(
        (read_at(world.wall_ms + 49_999), read_at(world.wall_ms + 50_000)),
        (Ok(101), Err(ErrorCode::NotFound))
    );
    // An extended grant survives its original expiry.
    let change = grant_lasting(&world, 90_000);
    world.act_as_owner(set_permission("file", tenant_b(), change)).unwrap();
    assert_eq!(world.grant_row_counts(), [1, 1, 1]);
    world.advance(60_000);
    world.op(Op::Expire);
    assert_eq!((world.grantee_reads("file"), world.grant_row_counts()), (Ok(101), [1, 1, 1]));
    world.advance(30_000);
    assert_eq!(world.grantee_reads("file"), Err(ErrorCode::NotFound));
    world.op(Op::Expire);
    assert_eq!(world.grant_row_counts(), [0; 3]);
}

#[test]
fn grants_are_removed_with_tenant() {
    for deleted in [1, 2] {
        let mut world = World::with_grantee();
        world.act_as_owner(grant("dir", tenant_b(), Relation::EDITOR)).unwrap();
        world
            .act_as_owner(grant(
                "file",
                Grantee::Key {
                    tenant: "b".into(),
                    principal: PrincipalId::from_random(u128::from(GRANTEE_TENANT) << 8),
                },
                Relation::VIEWER,
            ))
            .unwrap();
        world.act(delete_tenant(tenant_id(deleted))).unwrap();
        if deleted == 1 {
            assert_eq!(world.grantee_reads("dir/one"), Err(ErrorCode::NotFound));
            let upload = AddReferences {
                manifest: ManifestId::from_random(77),
                first_number: 0,
                first_offset: 0,
                chunks: vec![ChunkRef { chunk: chunk(77), new_copy: Some(copy(77)) }],
            };
            assert_eq!(world.act_as_grantee(Action::AddReferences(upload)), Err(ErrorCode::NotFound));
        }
        world.sweep();
        world.op(Op::Expire);
        assert_eq!(world.grant_row_counts(), [0; 3]);
    }
}

/// Counts the rows that are read.
pub(super) struct CountingRows<'r>(pub &'r MemoryRows, pub Cell<usize>);

impl Rows for CountingRows<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        self.1.set(self.1.get() + 1);
        Rows::get(self.0, key)
    }

    fn walk(&self, range: &Range<Vec<u8>>, order: Order, visit: &mut Visit<'_>) -> Result<(), RowsError> {
        self.0.walk(range, order, &mut |key, value| {
            self.1.set(self.1.get() + 1);
            visit(key, value)
        })
    }
}

#[test]
fn check_cost_is_independent_of_grantee_count() {
    let mut world = World::with_grantee();
    world.act_as_owner(grant("dir", tenant_b(), Relation::VIEWER)).unwrap();
    let rows_read = |world: &World, caller: Caller, path| {
        let rows = CountingRows(&world.rows, Cell::default());
        query::resolve(&rows, caller, path, ChunkRange::default()).unwrap();
        rows.1.get()
    };
    let (grantee, owner) =
        (Caller::new(token(GRANTEE_TENANT), Some(tenant_id(1))), Caller::new(token(OWNER_TENANT), None));
    let cost_before = [rows_read(&world, grantee, "dir/one"), rows_read(&world, owner, "dir/one")];
    for tenant_number in 10..30 {
        let name = format!("t{tenant_number}");
        world.act(create(&name, tenant_number)).unwrap();
        world.act_as_owner(grant("dir", Grantee::Tenant { name }, Relation::VIEWER)).unwrap();
    }
    assert_eq!([rows_read(&world, grantee, "dir/one"), rows_read(&world, owner, "dir/one")], cost_before);
    // A tenant's reads of its own files cost the same as without grants.
    assert_eq!(rows_read(&world, owner, "other/three"), cost_before[1]);
}

#[test]
fn grant_to_revoked_key_is_revocable() {
    let mut world = World::with_grantee();
    world.act(create_key(tenant_id(2), "second", 4, Access::Read)).unwrap();
    let key = || Grantee::Key { tenant: "b".into(), principal: PrincipalId::from_random(4 << 8) };
    let distant_expiry_grant =
        PermissionChange::Grant { relation: Relation::VIEWER, expires_ms: Some(u64::MAX) };
    world.act_as_owner(set_permission("file", key(), distant_expiry_grant)).unwrap();
    world.act(super::tenants::revoke(tenant_id(2), "second")).unwrap();
    assert_eq!(world.act_as_owner(grant("dir", key(), Relation::VIEWER)), Err(ErrorCode::NotFound));
    assert_eq!(world.act_as_owner(revoke("file", key())), Ok(Answer::Done));
    // No expiry row is left waiting for a distant time.
    assert_eq!(world.grant_row_counts(), [0; 3]);
}

#[test]
fn grant_expired_during_downtime_allows_no_writes() {
    const DAY_MS: u64 = 24 * 3_600_000;
    let mut world = World::with_grantee();
    let expires_ms = Some(world.wall_ms + 30 * DAY_MS);
    let change = PermissionChange::Grant { relation: Relation::EDITOR, expires_ms };
    world.act_as_owner(set_permission("dir", tenant_b(), change)).unwrap();
    // Log time catches up only in steps.
    world.wall_ms += 30 * DAY_MS - 1;
    world.act_as_grantee(new_file("dir/before", 31)).unwrap();
    world.wall_ms += 1;
    assert_eq!(world.act_as_grantee(new_file("dir/after", 32)), Err(ErrorCode::NotFound));
}

#[test]
fn temporary_owner_cannot_grant_beyond_expiry() {
    let mut world = World::with_grantee();
    let end_ms = world.wall_ms + 50_000;
    let grant_until = |relation, expires_ms| PermissionChange::Grant { relation, expires_ms };
    world
        .act_as_owner(set_permission("dir", tenant_b(), grant_until(Relation::OWNER, Some(end_ms))))
        .unwrap();
    for (expires_ms, expected) in [
        (None, Err(ErrorCode::Forbidden)),
        (Some(end_ms + 1), Err(ErrorCode::Forbidden)),
        (Some(end_ms), Ok(Answer::Done)),
    ] {
        let change = grant_until(Relation::VIEWER, expires_ms);
        assert_eq!(
            world.act_as_grantee(set_permission("dir/sub", Grantee::Everybody, change)),
            expected,
            "{expires_ms:?}"
        );
        assert_eq!(
            world.act_as_grantee(set_permission("dir", tenant_b(), grant_until(Relation::OWNER, expires_ms))),
            expected
        );
    }
}

#[test]
fn errors_are_redacted_for_grantees() {
    let mut world = World::with_grantee();
    world.act_as_owner(grant("dir", tenant_b(), Relation::OWNER)).unwrap();
    let refusal = |world: &mut World, action: Action| {
        let command = ClientCommand { token: token(GRANTEE_TENANT), ..world.command(action) };
        match world.op(Op::ClientInTree { tree: tenant_id(1), command }) {
            Reply::Client(Err(failure)) => (failure.code, failure.message),
            other => panic!("{other:?}"),
        }
    };
    // The new path of a renamed directory.
    world.act_as_owner(rename("dir/sub/", "secret/", 1)).unwrap();
    let (error_code, text) = refusal(&mut world, new_file("dir/sub/new", 41));
    assert_eq!(error_code, ErrorCode::Overloaded);
    assert!(!text.contains("secret"), "{text}");
    // The tenant's usage.
    let quota = Quota { hard_objects: Some(4), ..Quota::default() };
    world.act(change(Change::SetQuota { tenant: tenant_id(1), quota })).unwrap();
    let (error_code, text) = refusal(&mut world, new_file("dir/new", 42));
    assert_eq!(error_code, ErrorCode::QuotaExceeded);
    assert!(!text.contains(|c: char| c.is_ascii_digit()), "{text}");
    let grantee = Caller::new(token(GRANTEE_TENANT), Some(tenant_id(1)));
    let Action::PutFile(put) = new_file("dir/new", 43) else { panic!("expected a put") };
    match query::check_put(&world.rows, grantee, &put, None, None) {
        Err(Refusal::Failure(failure)) => assert_eq!(failure.message, text),
        other => panic!("{other:?}"),
    }
    // Grants above the directory that the grantee owns.
    world.act_as_owner(grant("", Grantee::Everybody, Relation::VIEWER)).unwrap();
    let listed_grants = |caller| {
        let (grants, _) = list(&world.rows, caller, &GrantSelector::At("dir/one".into())).unwrap();
        grants.into_iter().map(|grant| grant.path).collect::<Vec<_>>()
    };
    assert_eq!(listed_grants(grantee), ["dir/"]);
    assert_eq!(listed_grants(Caller::new(token(OWNER_TENANT), None)), ["dir/", ""]);
}

#[test]
fn grants_are_audited() {
    let mut world = World::with_grantee();
    world.act_as_owner(grant("dir", tenant_b(), Relation::OWNER)).unwrap();
    let temporary =
        PermissionChange::Grant { relation: Relation::VIEWER, expires_ms: Some(4_107_542_400_000) };
    for action in [
        set_permission("dir/one", Grantee::Everybody, temporary),
        grant("other", Grantee::Everybody, Relation::VIEWER),
        revoke("dir/one", Grantee::Everybody),
    ] {
        let command = ClientCommand { token: token(GRANTEE_TENANT), ..world.command(action) };
        let op = Box::new(Op::ClientInTree { tree: tenant_id(1), command });
        world.op(Op::Audited(Audited { token: token(GRANTEE_TENANT), request: None, op }));
    }
    let log = verified_audit_log(&world.rows, 0);
    let records = log[&Chain { tenant: tenant_id(1), stream: Stream::Permissions }].as_ref().unwrap();
    let grantee = Some(PrincipalId::from_random(u128::from(GRANTEE_TENANT) << 8));
    // `event.other` is the acting tenant, if it is not the tree's owner.
    let records: Vec<_> = records
        .iter()
        .map(|record| &record.event)
        .map(|event| (event.principal, event.other, event.action, &*event.object, &*event.detail))
        .collect();
    let expected = [
        (None, None, AuditAction::GrantPermission, "dir", "owner to tenant b"),
        (
            grantee,
            Some(tenant_id(2)),
            AuditAction::GrantPermission,
            "dir/one",
            "viewer to everybody until 2100-03-01T00:00:00.000Z",
        ),
        (grantee, Some(tenant_id(2)), AuditAction::RevokePermission, "dir/one", "all of everybody"),
    ];
    assert_eq!(records, expected);

    let read = AuditedRead {
        token: token(GRANTEE_TENANT),
        request: None,
        path: "dir/one".into(),
        entry: EntryId::from_random(1),
    };
    world.op(Op::RecordReads { tree: tenant_id(1), reads: vec![read] });
    let make = MakeDirectory {
        path: "dir/sub/".to_owned(),
        entry_id: EntryId::from_random(0x7000),
        directory_seed: 0x8000,
        exist_ok: true,
        idempotency: None,
    };
    for action in [
        new_file("dir/new", 51),
        rename("dir/new", "dir/newer", 1_000),
        new_file("new", 52),
        Action::MakeDirectory(make),
        delete("dir/newer", false),
    ] {
        let _ = world.act_as_grantee(action);
    }
    world.act_as_owner(new_file("dir/own", 53)).unwrap();
    let log = verified_audit_log(&world.rows, 0);
    let records_of = |stream| log[&Chain { tenant: tenant_id(1), stream }].as_ref().unwrap();
    let read: Vec<_> =
        records_of(Stream::CrossTenantReads).iter().map(|record| record.event.action).collect();
    assert_eq!(read, [AuditAction::Read], "writes do not evict the records of reads");
    let records = records_of(Stream::CrossTenantChanges).iter();
    let change = |event: &Event| {
        assert_eq!(
            (event.principal, event.other, event.action),
            (grantee, Some(tenant_id(2)), AuditAction::Write)
        );
        (event.object.clone(), event.detail.clone())
    };
    let records: Vec<_> = records.map(|record| change(&record.event)).collect();
    let expected = [("dir/new", "stored"), ("dir/new", "renamed to dir/newer"), ("dir/newer", "removed")];
    assert_eq!(
        records,
        expected.map(|(path, what)| (path.to_owned(), what.to_owned())),
        "refused and no-op writes are not recorded"
    );
}
