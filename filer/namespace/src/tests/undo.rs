//! Tests of the trash and snapshots through native commands. Most of them are in tree 1, and set ids count from 1.

mod copies;

use hay_common::audit::{Action as AuditAction, Chain, Stream};
use hay_common::encryption::Encryption;
use hay_metadata::s3::{BucketRequest, Policy, PolicyDocument, S3Write, Setting};
use hay_metadata::tenants::Quota;
use hay_metadata::undo::Existing::{Keep, Refuse, Replace};
use hay_metadata::undo::{Restore, SavedKind, SavedList, Source, UndoOp};
use hay_permissions::Relation;

use super::*;
use crate::contents::encryption::required_mode;
use crate::features::compose::{Compose, SourceFile};
use crate::limits::DELETE_BATCH_MAX;
use crate::model::audit_suite::verified;
use crate::model::encryption_suite::key;
use crate::model::link_suite::{grant, link, revoke};
use crate::model::multi_tenant::{MultiTenant, share_of, tenant_id, token};
use crate::model::undo_suite::{TRASH_ON, restore, run_undo_history, snapshot, step};
use crate::schema::keys::Family;

const EMPTY_ALL: UndoOp = UndoOp::EmptyTrash { item: None, prefix: String::new() };

fn v1() -> Source {
    Source::Snapshot("v1".to_owned())
}

/// Two tenants. The first has a trash, and the file `d/f` of 101 bytes.
fn with_trash(rows: &mut MemoryRows) -> MultiTenant<'_> {
    let mut driver = MultiTenant::open(rows, 2);
    driver.undo(1, TRASH_ON).unwrap();
    driver.put(1, "d/f", with_copy(1, 100));
    driver
}

fn trash_paths(driver: &MultiTenant<'_>, tenant: u8) -> Vec<String> {
    driver.saved(tenant, SavedList::Trash).into_iter().map(|item| item.path).collect()
}

/// A grant to tenant 2.
fn grant_with_earlier(path: &str, relation: Relation) -> Action {
    let change = crate::permissions::PermissionChange::GrantWithEarlier { relation, expires_ms: None };
    crate::model::link_suite::permit(path, 2, change)
}

#[test]
fn snapshots_are_consistent_in_random_histories() {
    let seeds = if std::env::var_os("HAY_SOAK").is_some() { 2_000 } else { 6 };
    (0..seeds).for_each(|seed| run_undo_history(&mut MemoryRows::new(), seed, 150));
}

#[test]
fn trash_is_off_by_default_and_before_its_version() {
    let mut world = World::new();
    world.op(Op::ActivateVersion { version: crate::undo::SINCE - 1 });
    assert!(world.act(step(TRASH_ON, None, 0)).is_err());
    world.op(Op::ActivateVersion { version: STATE_VERSION });
    world.put("f", with_copy(1, 100)).unwrap();
    world.act(delete("f", false)).unwrap();
    assert_eq!(world.rows.range(keys::all(Family::SavedState).start..).count(), 0);
}

#[test]
fn overwritten_files_are_kept_and_never_restored_silently() {
    let mut rows = MemoryRows::new();
    let mut driver = with_trash(&mut rows);
    driver.put(1, "d/f", without_copy(1));
    assert!(trash_paths(&driver, 1).is_empty(), "the bytes are unchanged");
    driver.wall_ms += 5;
    driver.put(1, "d/f", with_copy(2, 200));
    driver.put(1, "new", with_copy(3, 300));
    let rename = Rename {
        from: "new".into(),
        to: "d/f".into(),
        replace: true,
        condition: Condition::default(),
        directory_seed: 0,
        batch_size: 9,
        idempotency: None,
    };
    driver.act(1, Action::Rename(rename)).unwrap();
    assert_eq!(driver.undo(1, restore(Source::Trash(1), None, Refuse)), Err(ErrorCode::AlreadyExists));
    assert_eq!(driver.undo(1, restore(Source::Trash(1), None, Keep)).unwrap().skipped, 1);
    driver.undo(1, restore(Source::Trash(1), None, Replace)).unwrap();
    let (file, _) =
        view(driver.engine, |rows| query::resolve(rows, &token(1), "d/f", ChunkRange::default()).unwrap());
    assert_eq!((file.size, file.modified_ms), (101, START_MS));
    let items: Vec<_> =
        driver.saved(1, SavedList::Trash).into_iter().map(|item| (item.kind, item.totals.bytes)).collect();
    assert_eq!(items, [(SavedKind::Overwritten, 103), (SavedKind::Overwritten, 102)]);
    driver.undo(1, restore(Source::Trash(2), Some("elsewhere/"), Refuse)).unwrap();
    assert_eq!(driver.resolved_size(1, 1, "elsewhere/f"), Ok(102));
}

#[test]
fn recursive_delete_of_many_commands_is_one_item() {
    let mut rows = MemoryRows::new();
    let mut driver = with_trash(&mut rows);
    driver.put(2, "theirs", NewContent::Empty);
    driver.act(2, grant("theirs", 1, Relation::VIEWER)).unwrap();
    driver.act(1, link(2, "theirs", "d/link", 7)).unwrap();
    driver.put_large(1, "d/z", &[2, 3]);
    for number in 0..DELETE_BATCH_MAX {
        let command = driver.command(Action::PutFile(put(&format!("d/s/{number}"), without_copy(1))));
        driver.op(Op::Client(ClientCommand { token: token(1), ..command }));
    }
    let before = driver.below("d/", true);
    assert!(matches!(driver.act(1, delete("d/", true)), Ok(Answer::PartlyDeleted(..))));
    assert!(!driver.saved(1, SavedList::Trash)[0].is_complete);
    driver.put(1, "d/z", with_copy(4, 400));
    driver.act(1, delete("d/", true)).unwrap();
    assert_eq!(trash_paths(&driver, 1), ["d/z", "d/"]);
    let op = restore(Source::Trash(1), Some("x/y"), Refuse);
    assert_eq!(driver.act(1, step(op.clone(), Some(5), 0)), Err(ErrorCode::NotFound));
    assert_eq!(driver.undo(1, op).unwrap().totals.files, DELETE_BATCH_MAX as u64 + 3);
    assert_eq!(driver.below("x/y/", true), before);
    assert_eq!(trash_paths(&driver, 1), ["d/z"]);
}

#[test]
fn rest_of_a_partly_restored_item_can_be_listed() {
    let mut rows = MemoryRows::new();
    let (mut driver, address) = (with_trash(&mut rows), Source::Trash(1).address("d/"));
    let paths = ["d/f", "d/s/t/a", "d/s/t/b", "d/z"];
    for path in paths {
        driver.put(1, path, without_copy(1));
    }
    let before = [true, false].map(|recursive| driver.below("d/", recursive));
    driver.put(1, "d/restored/f", NewContent::Empty);
    driver.act(1, delete("d/", true)).unwrap();
    for path in paths {
        driver.put(1, path, NewContent::Empty);
    }
    assert_eq!(driver.undo(1, restore(Source::Trash(1), None, Keep)).unwrap().skipped, 4);
    assert_eq!([true, false].map(|recursive| driver.below(&address, recursive)), before);
    assert_eq!(driver.resolved_size(1, 1, &format!("{address}s")), Err(ErrorCode::IsDirectory));
    assert_eq!(driver.below(&format!("{address}restored/"), true), Err(ErrorCode::NotFound));
}

#[test]
fn trash_expires_unless_a_past_state_is_served() {
    let mut rows = MemoryRows::new();
    let mut driver = with_trash(&mut rows);
    driver.act(1, delete("d/", true)).unwrap();
    for _ in 0..60 {
        assert!(!driver.sweep_saved(100, true));
        driver.wall_ms += 1_000;
        driver.op(Op::Tick);
    }
    assert!(!driver.sweep_saved(100, false));
    while driver.sweep_saved(1, true) {}
    assert_eq!((trash_paths(&driver, 1).len(), driver.counters().references), (0, 0));
}

#[test]
fn trash_and_snapshots_count_against_the_quota() {
    let mut rows = MemoryRows::new();
    let mut driver = with_trash(&mut rows);
    let quota = Quota { hard_bytes: Some(150), ..Quota::default() };
    driver.administer(Change::SetQuota { tenant: tenant_id(1), quota }).unwrap();
    assert_eq!(driver.try_put(1, "d/f", with_copy(2, 200)), Err(ErrorCode::QuotaExceeded));
    driver.act(1, delete("d/", true)).unwrap();
    driver.undo(1, restore(Source::Trash(1), None, Refuse)).unwrap();
    assert_eq!(driver.undo(1, snapshot("v1", "d/")), Err(ErrorCode::QuotaExceeded));
    assert_eq!(driver.saved(1, SavedList::Snapshots), []);
    driver.act(1, delete("d/", true)).unwrap();
    driver.undo(1, UndoOp::EmptyTrash { item: None, prefix: "other".into() }).unwrap();
    assert_eq!(driver.try_put(1, "g", with_copy(2, 201)), Err(ErrorCode::QuotaExceeded));
    assert_eq!(driver.undo(1, EMPTY_ALL).unwrap().totals.bytes, 101);
    driver.put(1, "g", with_copy(2, 202));
}

#[test]
fn current_grants_apply_and_changes_are_audited() {
    let mut rows = MemoryRows::new();
    let mut driver = with_trash(&mut rows);
    // A deleted file must not get the grants of a later directory with its name.
    driver.put(1, "open", with_copy(2, 200));
    driver.undo(1, snapshot("v1", "")).unwrap();
    driver.act(1, delete("open", false)).unwrap();
    driver.act(1, delete("d/f", false)).unwrap();
    driver
        .act(1, Action::PutFile(PutFile { directory_seed: 77, ..put("open/x", NewContent::Empty) }))
        .unwrap();
    driver.act(1, grant("d/", 2, Relation::VIEWER)).unwrap();
    assert!(trash_paths(&driver, 2).is_empty(), "the order counts even within one millisecond");
    driver.act(1, grant_with_earlier("open/", Relation::EDITOR)).unwrap();
    driver.act(1, grant_with_earlier("d/", Relation::VIEWER)).unwrap();
    assert_eq!(trash_paths(&driver, 2), ["d/f"]);
    assert_eq!(driver.resolved_size(2, 1, &v1().address("open")), Err(ErrorCode::NotFound));
    assert_eq!(driver.resolved_size(2, 1, &v1().address("d/f")), Ok(101));
    let part = |to: &str| {
        UndoOp::Restore(Restore { source: v1(), path: Some("d".into()), to: Some(to.into()), existing: Keep })
    };
    for op in [restore(Source::Trash(3), Some("open/f"), Refuse), part("d"), snapshot("v2", "open/")] {
        assert_eq!(driver.undo(2, op), Err(ErrorCode::Forbidden));
    }
    for op in [TRASH_ON, EMPTY_ALL, UndoOp::DeleteSnapshot { name: "v1".into() }] {
        assert_eq!(driver.undo(2, op), Err(ErrorCode::NotFound));
    }
    assert_eq!(driver.undo(2, part("open/d")).unwrap().totals.files, 1);
    driver.act(1, revoke("d/", 2)).unwrap();
    assert_eq!(driver.resolved_size(2, 1, &v1().address("d/f")), Err(ErrorCode::NotFound));
    assert_eq!(driver.list_with_targets(2, 1, &v1().address("d/")), Err(ErrorCode::NotFound));
    assert_eq!(driver.undo(2, part("open/e")), Err(ErrorCode::NotFound));

    driver.undo(1, EMPTY_ALL).unwrap();
    let log = view(driver.engine, |rows| verified(rows, 0));
    let actions = |stream| -> Vec<_> {
        log[&Chain { tenant: tenant_id(1), stream }]
            .iter()
            .flatten()
            .map(|record| record.event.action)
            .collect()
    };
    assert!(actions(Stream::Permissions).starts_with(&[AuditAction::SetTrash, AuditAction::CreateSnapshot]));
    assert!(actions(Stream::Permissions).ends_with(&[AuditAction::EmptyTrash]));
    assert_eq!(actions(Stream::CrossTenantChanges), [AuditAction::Restore]);
}

#[test]
fn revoked_imports_stay_unreadable() {
    let mut rows = MemoryRows::new();
    let mut driver = with_trash(&mut rows);
    driver.put(2, "s/f", with_copy(2, 200));
    driver.share(2, share_of("s/", 1)).unwrap();
    driver.import(1, 1, "in").unwrap();
    driver.undo(1, snapshot("v1", "in/")).unwrap();
    driver.act(1, delete("in/", true)).unwrap();
    driver.revoke(2, 1).unwrap();
    for (source, to) in [(v1(), "a/"), (Source::Trash(2), "b/")] {
        assert_eq!(driver.resolved_size(1, 1, &source.address("in/f")), Err(ErrorCode::ShareWithdrawn));
        driver.undo(1, restore(source, Some(to), Refuse)).unwrap();
        assert_eq!(driver.resolved_size(1, 1, &format!("{to}f")), Err(ErrorCode::ShareWithdrawn));
    }
}

#[test]
fn snapshot_is_read_only_and_can_be_copied_and_shared() {
    let mut rows = MemoryRows::new();
    let (mut driver, path) = (with_trash(&mut rows), v1().address("d/f"));
    driver.act(1, step(snapshot("v1", "d/"), None, 0)).unwrap();
    driver.put(1, "d/f", with_copy(2, 200));
    assert_eq!(driver.resolved_size(1, 1, &path), Err(ErrorCode::Overloaded));
    driver.sweep_saved(100, false);
    assert_eq!(driver.undo(1, snapshot("v1", "")), Err(ErrorCode::AlreadyExists));
    assert_eq!(driver.undo(1, snapshot("trash=1", "")), Err(ErrorCode::InvalidArgument));
    assert_eq!(driver.try_put(1, &path, NewContent::Empty), Err(ErrorCode::InvalidPath));
    assert_eq!(driver.act(1, delete(&path, false)), Err(ErrorCode::InvalidPath));

    let (file, _) =
        view(driver.engine, |rows| query::resolve(rows, &token(1), &path, ChunkRange::default()).unwrap());
    let source =
        SourceFile { tree: None, path, entry: file.id, hash: chunk(1).hash, modified_ms: file.modified_ms };
    driver
        .act(1, Action::Compose(Compose { file: put("copy", without_copy(1)), sources: vec![source] }))
        .unwrap();
    driver.share(1, share_of(&v1().address("d/"), 1)).unwrap();
    driver.import(2, 1, "in").unwrap();
    assert_eq!(driver.resolved_size(2, 2, "in/f"), Ok(101));
    driver.undo(1, UndoOp::DeleteSnapshot { name: "v1".into() }).unwrap();
    driver.undo(1, snapshot("v1", "d/")).unwrap();
    assert_eq!(driver.import(2, 1, "again"), Err(ErrorCode::NotFound));
}

#[test]
fn restored_directory_keeps_its_encryption_policy() {
    let mut rows = MemoryRows::new();
    let mut driver = with_trash(&mut rows);
    driver.set_encryption(1, "d/", Some(Encryption::Tenant), Some(key(1))).unwrap();
    driver.undo(1, snapshot("v1", "d/")).unwrap();
    driver.act(1, delete("d/", true)).unwrap();
    for (source, path, to) in [(v1(), "d/", "a/"), (Source::Trash(2), "d/", "b/"), (v1(), "d/f", "d/")] {
        let request = Restore { source, path: Some(path.into()), to: Some(to.into()), existing: Refuse };
        driver.undo(1, UndoOp::Restore(request)).unwrap();
        assert_eq!(
            view(driver.engine, |rows| required_mode(rows, tenant_id(1), Some(to)).unwrap()),
            Encryption::Tenant
        );
    }
}

#[test]
fn joining_a_group_opens_no_earlier_set_of_another_tenant_while_the_clock_stands_still() {
    use crate::model::principal_suite::{
        add, create, create_user_key, permit, principal_id, user, user_token,
    };
    use crate::permissions::Grantee;
    use crate::schema::values::{Access, PrincipalKind, Role};

    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 2);
    driver.act(2, step(TRASH_ON, None, 0)).unwrap();
    driver.store_file(token(2), "d/before", 1).unwrap();
    driver.store_file(token(2), "d/after", 2).unwrap();
    driver.change_principals(TOKEN, create(1, "ann", PrincipalKind::User(Role::Member))).unwrap();
    driver.change_principals(TOKEN, create_user_key(1, "ann", Access::Write)).unwrap();
    driver.change_principals(TOKEN, create(2, "staff", PrincipalKind::Group)).unwrap();
    let staff = Grantee::Key { tenant: "t1".into(), principal: principal_id(2) };
    driver.act(2, permit("d/", staff, Relation::VIEWER)).unwrap();
    driver.act(2, delete("d/before", false)).unwrap();
    driver.change_principals(TOKEN, add("staff", user("ann"))).unwrap();
    driver.wall_ms += 1;
    driver.act(2, delete("d/after", false)).unwrap();
    let addresses = [Source::Trash(1).address("d/before"), Source::Trash(2).address("d/after")];
    let sizes = addresses.map(|address| driver.visible_size(user_token(1), 2, &address));
    assert_eq!(sizes, [Err(ErrorCode::NotFound), Ok(102)]);
}

#[test]
fn deleting_a_bucket_does_not_lift_its_policy() {
    let mut rows = MemoryRows::new();
    let mut driver = with_trash(&mut rows);
    driver.put(1, "bucket/f", with_copy(2, 200));
    let policy = Policy { bucket: "bucket".into(), statements: Vec::new() };
    let op = S3Write::SetBucket(Setting::Policy(Some(PolicyDocument { text: "{}".into(), policy })));
    driver
        .act(
            1,
            Action::S3(Box::new(BucketRequest { bucket: "bucket".into(), context: Default::default(), op })),
        )
        .unwrap();
    driver.undo(1, snapshot("v1", "")).unwrap();
    driver.act(1, grant_with_earlier("", Relation::EDITOR)).unwrap();
    driver.act_in(2, 1, delete("bucket/", true)).unwrap();
    for source in [v1(), Source::Trash(2)] {
        let sizes = [1, 2].map(|tenant| driver.resolved_size(tenant, 1, &source.address("bucket/f")));
        assert_eq!(sizes, [Ok(102), Err(ErrorCode::Forbidden)]);
        assert_eq!(driver.undo(2, restore(source, Some("out/"), Keep)).unwrap().skipped, 1);
    }
    driver.administer(Change::DeleteTenant { tenant: tenant_id(1) }).unwrap();
    driver.sweep();
    let later_rows = rows.range(keys::all(Family::SavedState).start..);
    assert_eq!(later_rows.filter(|(key, _)| key[0] != Family::RemovedTenant as u8).count(), 0);
}
