//! Tests of users and groups: management, access and deletion.
//!
//! Test content `n` has 100 + `n` bytes. Driver methods take the number of the acting tenant, or its token,
//! first. `TOKEN` is the administrator's token.
//!
//! `with_copy(content, copy_id)` is a content with a newly uploaded copy. `share_of(path, share_number)`
//! describes a share. `visible_size(token, tenant, path)` reads a path of that tenant with the token.

use std::cell::Cell;
use std::collections::BTreeSet;

use hay_common::audit::{Action as AuditAction, Chain, Stream};
use hay_permissions::{Id, Kind, Object, Relation, Subject, Tuple, Userset};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::permissions::CountingRows;
use super::tenants::{create_key, delete_tenant, revoke, with_error_code};
use super::*;
use crate::access::audit::query::{AuditQuery, audit as read_audit_log};
use crate::access::grant_list::list;
use crate::access::permission_query::{GrantSelector, check};
use crate::access::permissions::{Grantee, PermissionChange, SetPermission, subject_of};
use crate::apply::apply;
use crate::features::principals::query::{PrincipalSelector, list_principals};
use crate::features::shares::query::list as list_shares;
use crate::features::shares::{Sharing, SharingChange};
use crate::features::tenants::query::{TenantSelector, tenant_keys, tenants};
use crate::model::audit_suite::verified as verified_audit_log;
use crate::model::multi_tenant::{MultiTenant, share_of, tenant_id, token as tenant_token};
use crate::model::principal_suite::{
    add, check_principals, create, create_user_key, delete_principal, group, key, permit, principal_id,
    remove, set_role, user, user_token,
};
use crate::rows::Batch;
use crate::schema::grants;
use crate::schema::keys::Family;
use crate::schema::principals::principal;

const MEMBER: PrincipalKind = PrincipalKind::User(Role::Member);
const MANAGER: PrincipalKind = PrincipalKind::User(Role::Manager);

#[test]
fn principal_conformance() {
    check_principals(&mut MemoryRows::new());
}

/// The first tenant with its manager `eve`, who has the token `user_token(2)`.
fn with_manager(rows: &mut MemoryRows) -> MultiTenant<'_> {
    let mut driver = MultiTenant::open(rows, 2);
    driver.change_principals(TOKEN, create(2, "eve", MANAGER)).unwrap();
    driver.change_principals(TOKEN, create_user_key(2, "eve", Access::Write)).unwrap();
    driver
}

#[test]
fn managers_administer_only_users() {
    let mut rows = MemoryRows::new();
    let mut driver = with_manager(&mut rows);
    driver.change_principals(user_token(2), create(1, "ann", MEMBER)).unwrap();
    driver.change_principals(user_token(2), create_user_key(1, "ann", Access::Read)).unwrap();
    for (request, refused) in [
        (create(1, "other", MEMBER), ErrorCode::InvalidArgument),
        (create(3, "ann", MEMBER), ErrorCode::AlreadyExists),
        (create(3, "a/b", PrincipalKind::Group), ErrorCode::InvalidArgument),
        (create(3, &tenant_id(3).to_string(), MEMBER), ErrorCode::InvalidArgument),
        (create_user_key(1, "ann", Access::Read), ErrorCode::AlreadyExists),
        (create_user_key(9, "nobody", Access::Read), ErrorCode::NotFound),
        (add("ann", user("ann")), ErrorCode::NotFound),
        (remove("nobody", user("ann")), ErrorCode::NotFound),
        (delete_principal(group("ann")), ErrorCode::NotFound),
        (set_role("nobody", Role::Manager), ErrorCode::NotFound),
    ] {
        let rows_before = dump(driver.engine);
        assert_eq!(driver.change_principals(user_token(2), request.clone()), Err(refused), "{request:?}");
        assert_eq!(dump(driver.engine), rows_before);
    }
    // A group may have the same name as a user, but cannot contain itself.
    driver.change_principals(user_token(2), create(3, "ann", PrincipalKind::Group)).unwrap();
    assert_eq!(
        driver.change_principals(user_token(2), add("ann", group("ann"))),
        Err(ErrorCode::InvalidArgument)
    );
    assert_eq!(driver.change_principals(user_token(2), remove("ann", user("ann"))), Err(ErrorCode::NotFound));

    let Change::Principals { change, .. } = create(7, "x", MEMBER) else { panic!("expected a user") };
    let in_other_tenant = super::tenants::change(Change::Principals { tenant: tenant_id(2), change });
    for action in [
        in_other_tenant,
        super::tenants::create("more", 77),
        create_key(tenant_id(1), "more", 99, Access::Write),
        revoke(tenant_id(1), "key"),
        delete_tenant(tenant_id(2)),
    ] {
        assert_eq!(driver.act_as(user_token(2), action.clone()), Err(ErrorCode::Forbidden), "{action:?}");
    }
    assert_eq!(driver.act_as(user_token(2), revoke(tenant_id(1), "token 1")), Ok(Answer::Done));
    assert_eq!(driver.visible_size(user_token(1), 1, ""), Err(ErrorCode::Unauthenticated));

    // A manager's read-only key cannot manage users.
    driver.change_principals(user_token(2), create_user_key(4, "eve", Access::Read)).unwrap();
    assert_eq!(driver.change_principals(user_token(4), create(9, "x", MEMBER)), Err(ErrorCode::Forbidden));
    assert_eq!(driver.visible_size(user_token(4), 1, ""), Ok(0));
}

#[test]
fn ordinary_users_cannot_query_tenant() {
    let mut rows = MemoryRows::new();
    let mut driver = with_manager(&mut rows);
    driver.change_principals(user_token(2), create(1, "ann", MEMBER)).unwrap();
    driver.change_principals(user_token(2), create_user_key(1, "ann", Access::Write)).unwrap();
    driver.store_file(tenant_token(1), "d/a", 1).unwrap();
    // This holds even if the user may read the whole tree.
    for granted in [false, true] {
        if granted {
            driver.act(1, permit("", Grantee::Named(user("ann")), Relation::OWNER)).unwrap();
        }
        let audit_query = AuditQuery::default();
        for (token_number, expected) in [(1, Err(ErrorCode::Forbidden)), (2, Ok(()))] {
            let caller = Caller::new(user_token(token_number), None);
            view(driver.engine, |rows| {
                let results = [
                    with_error_code(tenants(rows, &user_token(token_number), &TenantSelector::Own)).map(drop),
                    with_error_code(tenant_keys(rows, &user_token(token_number), tenant_id(1), "", 0))
                        .map(drop),
                    with_error_code(list_principals(
                        rows,
                        &user_token(token_number),
                        tenant_id(1),
                        &PrincipalSelector::Users,
                        &[],
                        0,
                    ))
                    .map(drop),
                    with_error_code(read_audit_log(rows, &user_token(token_number), &audit_query)).map(drop),
                    with_error_code(list_shares(rows, caller, None, 0)).map(drop),
                ];
                assert_eq!(results, [expected; 5], "{granted}, token {token_number}");
            });
        }
    }
    // A user who is an owner can still grant access, but cannot create shares.
    driver.act_as(user_token(1), permit("d", Grantee::Everybody, Relation::VIEWER)).unwrap();
    let change = SharingChange::Create(share_of("d/a", 1));
    let share = Action::Sharing(Sharing { change, idempotency: None });
    assert_eq!(driver.act_as(user_token(1), share), Err(ErrorCode::Forbidden));
}

#[test]
fn other_tenants_must_use_principal_ids() {
    let mut rows = MemoryRows::new();
    let mut driver = with_manager(&mut rows);
    driver.change_principals(user_token(2), create(1, "ann", MEMBER)).unwrap();
    driver.change_principals(user_token(2), create(3, "staff", PrincipalKind::Group)).unwrap();
    driver.store_file(tenant_token(1), "d/a", 1).unwrap();
    let (ann, staff) = (Grantee::Named(user("ann")), Grantee::Named(group("staff")));
    for to in [&ann, &staff, &Grantee::Tenant { name: "t2".into() }] {
        driver.act(1, permit("d", to.clone(), Relation::OWNER)).unwrap();
    }
    let caller = Caller::new(tenant_token(2), Some(tenant_id(1)));
    // Another tenant must not learn whether a user name exists.
    let grant_by_name = driver.in_tree(caller, permit("d/a", ann.clone(), Relation::VIEWER));
    assert_eq!(grant_by_name, Err(ErrorCode::Forbidden));
    let by_id =
        |principal_number| Grantee::Key { tenant: "t1".into(), principal: principal_id(principal_number) };
    driver.in_tree(caller, permit("d/a", by_id(3), Relation::VIEWER)).unwrap();

    let listed_grants = |driver: &MultiTenant<'_>, caller| {
        view(driver.engine, |rows| {
            let (grants, _) = list(rows, caller, &GrantSelector::At("d".into())).unwrap();
            grants.into_iter().map(|grant| grant.to).collect::<Vec<_>>()
        })
    };
    let tenant_2 = Grantee::Tenant { name: "t2".into() };
    assert_eq!(
        listed_grants(&driver, Caller::new(tenant_token(1), None)),
        [tenant_2.clone(), staff, ann.clone()]
    );
    assert_eq!(listed_grants(&driver, caller), [tenant_2, by_id(3), by_id(1)]);
    view(driver.engine, |rows| {
        let query_result = with_error_code(check(rows, caller, "d", Relation::VIEWER, Some(&ann)));
        assert_eq!(query_result, Err(ErrorCode::Forbidden));
        assert_eq!(with_error_code(check(rows, caller, "d", Relation::OWNER, Some(&by_id(1)))), Ok(true));
        let owner = Caller::new(tenant_token(1), None);
        assert_eq!(with_error_code(check(rows, owner, "", Relation::VIEWER, Some(&ann))), Ok(false));
        let eve = Grantee::Named(user("eve"));
        assert_eq!(with_error_code(check(rows, owner, "", Relation::OWNER, Some(&eve))), Ok(true));
    });
    // A deleted group's grants in its own tree were removed with it. Those in other trees can be revoked by
    // its id.
    driver.store_file(tenant_token(2), "e", 2).unwrap();
    driver.act(2, permit("e", by_id(3), Relation::VIEWER)).unwrap();
    driver.change_principals(user_token(2), delete_principal(group("staff"))).unwrap();
    let revocation = |path: &str| {
        let change = PermissionChange::Revoke { relation: None };
        Action::SetPermission(SetPermission { path: path.into(), to: by_id(3), change, idempotency: None })
    };
    assert_eq!(driver.act(1, revocation("d/a")), Err(ErrorCode::NotFound));
    assert_eq!(driver.act(2, revocation("e")), Ok(Answer::Done));
}

#[test]
fn principal_changes_are_audited() {
    let mut rows = MemoryRows::new();
    let mut driver = with_manager(&mut rows);
    for change in [
        create(1, "ann", MEMBER),
        create(3, "staff", PrincipalKind::Group),
        add("staff", user("ann")),
        create_user_key(1, "ann", Access::Read),
        remove("staff", user("ann")),
        set_role("ann", Role::Manager),
        delete_principal(group("staff")),
    ] {
        driver.change_principals(user_token(2), change).unwrap();
    }
    driver.act_as(user_token(2), revoke(tenant_id(1), "token 1")).unwrap();
    driver.change_principals(user_token(2), delete_principal(user("ann"))).unwrap();
    let log = verified_audit_log(&rows, 0);
    let records = log[&Chain { tenant: tenant_id(1), stream: Stream::Permissions }].as_ref().unwrap();
    let results: Vec<_> =
        records.iter().map(|record| (record.event.action, &*record.event.object)).skip(2).collect();
    let expected = [
        (AuditAction::CreateUser, "ann"),
        (AuditAction::CreateGroup, "staff"),
        (AuditAction::AddMember, "staff"),
        (AuditAction::CreateKey, "token 1"),
        (AuditAction::RemoveMember, "staff"),
        (AuditAction::SetRole, "ann"),
        (AuditAction::DeleteGroup, "staff"),
        (AuditAction::RevokeKey, "token 1"),
        (AuditAction::DeleteUser, "ann"),
    ];
    assert_eq!(results, expected);
}

#[test]
fn user_and_key_are_created_together_or_not_at_all() {
    let mut rows = MemoryRows::new();
    let mut driver = with_manager(&mut rows);
    let create_both = |key_number, user| Change::MakeUserWithKey {
        key: key(key_number, user, Access::Write),
        policy: None,
    };
    for (caller, change, code) in [
        // The name of the manager's key is taken, and so is the manager's own.
        (user_token(2), create_both(2, Some("ann")), ErrorCode::AlreadyExists),
        (user_token(2), create_both(1, Some("eve")), ErrorCode::AlreadyExists),
        (user_token(2), create_both(1, None), ErrorCode::InvalidArgument),
        (tenant_token(2), create_both(1, Some("ann")), ErrorCode::Forbidden),
    ] {
        assert_eq!(driver.change_principals(caller, change), Err(code));
    }
    driver.change_principals(user_token(2), create_both(1, Some("ann"))).unwrap();
    let by_member = driver.change_principals(user_token(1), create_both(3, Some("bob")));
    assert_eq!(by_member, Err(ErrorCode::Forbidden));

    let log = verified_audit_log(&rows, 0);
    let records = log[&Chain { tenant: tenant_id(1), stream: Stream::Permissions }].as_ref().unwrap();
    let results: Vec<_> =
        records.iter().map(|record| (record.event.action, &*record.event.object)).skip(2).collect();
    assert_eq!(results, [(AuditAction::CreateUser, "ann"), (AuditAction::CreateKey, "token 1")]);
}

/// Arbitrarily nested groups, checked against a naive transitive closure.
#[test]
fn random_groups_match_transitive_closure() {
    const USERS: u8 = 4;
    const GROUPS: u8 = 5;
    let mut allowed_reads = 0;
    for seed in 0..12 {
        println!("seed {seed}");
        let mut rng = StdRng::seed_from_u64(seed);
        let mut rows = MemoryRows::new();
        let mut driver = with_manager(&mut rows);
        for number in 10..10 + USERS {
            driver.change_principals(TOKEN, create(number, &format!("u{number}"), MEMBER)).unwrap();
            driver
                .change_principals(TOKEN, create_user_key(number, &format!("u{number}"), Access::Write))
                .unwrap();
        }
        for number in 0..GROUPS {
            driver
                .change_principals(TOKEN, create(number + 50, &format!("g{number}"), PrincipalKind::Group))
                .unwrap();
            driver.store_file(tenant_token(1), &format!("f{number}"), u64::from(number) + 1).unwrap();
            let to = Grantee::Named(group(&format!("g{number}")));
            driver.act(1, permit(&format!("f{number}"), to, Relation::VIEWER)).unwrap();
        }
        // (group, whether the member is a group, member)
        let mut memberships: BTreeSet<(u8, bool, u8)> = BTreeSet::new();
        for _ in 0..60 {
            let (parent_group, is_group) = (rng.random_range(0..GROUPS), rng.random());
            let member =
                if is_group { rng.random_range(0..GROUPS) } else { rng.random_range(10..10 + USERS) };
            if is_group && member == parent_group {
                continue;
            }
            let principal_ref =
                if is_group { group(&format!("g{member}")) } else { user(&format!("u{member}")) };
            let (membership, parent_group) = ((parent_group, is_group, member), format!("g{parent_group}"));
            if rng.random() {
                driver.change_principals(user_token(2), add(&parent_group, principal_ref)).unwrap();
                memberships.insert(membership);
            } else {
                assert_eq!(
                    driver.change_principals(user_token(2), remove(&parent_group, principal_ref)).is_ok(),
                    memberships.remove(&membership)
                );
            }
            for number in 10..10 + USERS {
                let mut groups: BTreeSet<u8> = BTreeSet::new();
                // Repeat until even the deepest nesting is covered.
                for _ in 0..=GROUPS {
                    let contains_user = |(_, is_group, member): &&(u8, bool, u8)| {
                        if *is_group { groups.contains(member) } else { *member == number }
                    };
                    groups = memberships.iter().filter(contains_user).map(|(group, ..)| *group).collect();
                }
                for group_number in 0..GROUPS {
                    let can_read =
                        driver.visible_size(user_token(number), 1, &format!("f{group_number}")).is_ok();
                    assert_eq!(
                        can_read,
                        groups.contains(&group_number),
                        "u{number} and g{group_number} of {memberships:?}"
                    );
                    allowed_reads += u32::from(can_read);
                }
            }
        }
        let tuples = rows_of::<GrantRow>(&dump(&rows), Family::Grant);
        assert_eq!(tuples.len(), memberships.len() + usize::from(GROUPS));
    }
    assert!(allowed_reads > 1_000, "{allowed_reads}");
}

/// Adds `ann` to `group_count` groups. With `is_cyclic`, the groups and `staff` instead all contain each
/// other. Writes rows directly, because commands would be slow.
fn add_many_groups(rows: &mut MemoryRows, group_count: u128, is_cyclic: bool) {
    let group_ids = (1..=group_count).map(|group_number| PrincipalId::from_random(group_number << 32));
    let group_ids: Vec<_> = group_ids.chain([principal_id(3)]).collect();
    for id in &group_ids {
        let row = PrincipalRow {
            name: id.to_string(),
            created_ms: 0,
            kind: PrincipalKind::Group,
            is_disabled: false,
            is_confined: false,
        };
        rows.insert(principal(tenant_id(1), *id), row.encode());
        // Each member is (principal, whether it is a group).
        let members: Vec<_> = match is_cyclic {
            true => group_ids.iter().filter(|other| *other != id).map(|other| (*other, true)).collect(),
            false => vec![(principal_id(1), false)],
        };
        let Subject::Set(memberships) = subject_of(*id, true) else { panic!("expected a group") };
        for (member, is_group) in members {
            let tuple = Tuple { userset: memberships, subject: subject_of(member, is_group) };
            rows.insert(
                grants::subject_index(tenant_id(1), tenant_id(1), &tuple),
                GrantIndexRow { expires_ms: None }.encode(),
            );
        }
    }
}

/// Sets the active state-machine version.
fn use_version(rows: &mut MemoryRows, version: u8) {
    let time = LogTimeRow::decode(&rows[&keys::log_time()]).unwrap();
    rows.insert(keys::log_time(), LogTimeRow { version, ..time }.encode());
}

/// Commands of all tenants are checked serially, so the group lookup is bounded. Grants to the user directly,
/// or to everybody, must still be found.
#[test]
fn group_lookup_is_bounded() {
    let (directory, id_seed) = ("d/".repeat(20), 77u128 << 100);
    let file = put(&format!("{directory}new"), with_copy(2, 9_002));
    let file = PutFile { entry_id: EntryId::from_random(id_seed), directory_seed: id_seed + 1, ..file };
    let (everybody, other_tenant) = (Grantee::Everybody, Grantee::Tenant { name: "t2".to_owned() });
    let (ann, staff) = (Grantee::Named(user("ann")), Grantee::Named(group("staff")));
    // The viewer of every directory, the editor of the outermost, and the expected result for `ann`.
    let cases = [
        (&everybody, &staff, Err(ErrorCode::Forbidden)),
        (&everybody, &ann, Ok(())),
        // This is the first of the user's grants to be found, so no search is needed.
        (&other_tenant, &staff, Ok(())),
    ];
    let sizes = [(400, false), (110, true)];
    for ((group_count, is_cyclic), (viewer, editor, bounded_result)) in
        sizes.into_iter().flat_map(|size| cases.map(|case| (size, case)))
    {
        let mut rows = MemoryRows::new();
        let mut driver = with_manager(&mut rows);
        for change in [
            create(1, "ann", MEMBER),
            create_user_key(1, "ann", Access::Write),
            create(3, "staff", PrincipalKind::Group),
            add("staff", user("ann")),
        ] {
            driver.change_principals(user_token(2), change).unwrap();
        }
        driver.store_file(tenant_token(1), &format!("{directory}old"), 1).unwrap();
        for depth in 1..=20 {
            driver.act(1, permit(&"d/".repeat(depth), viewer.clone(), Relation::VIEWER)).unwrap();
        }
        driver.act(1, permit("d/", editor.clone(), Relation::EDITOR)).unwrap();
        let command = ClientCommand { token: user_token(1), ..driver.command(Action::PutFile(file.clone())) };
        add_many_groups(&mut rows, group_count, is_cyclic);
        for (version, expected) in [(4, Ok(())), (5, bounded_result)] {
            use_version(&mut rows, version);
            let counting_rows = CountingRows(&rows, Cell::default());
            let caller = Caller::new(user_token(1), None);
            let query_result =
                with_error_code(query::check_put(&counting_rows, caller, &file, None, None)).map(drop);
            let lookups = counting_rows.1.take();
            let proposal = Proposal { wall_ms: START_MS, op: Op::Client(command.clone()) };
            let command_result = match apply(&mut Batch::over(&counting_rows), &proposal).unwrap() {
                Reply::Client(command_result) => command_result.map(drop).map_err(|failure| failure.code),
                other => panic!("{other:?}"),
            };
            let case = format!("{group_count} groups, {viewer} and {editor}, version {version}");
            assert_eq!((query_result, command_result), (expected, expected), "{case}");
            let has_access = with_error_code(check(&rows, caller, &directory, Relation::EDITOR, None));
            assert_eq!(has_access, Ok(expected.is_ok()), "{case}");
            for lookups in [lookups, counting_rows.1.take()] {
                let is_bounded = lookups < PERMISSION_READS_MAX as usize + 1_500;
                assert!(is_bounded || version < 5, "{lookups} rows: {case}");
            }
        }
    }
}

/// Under an older version the reply must stay as it was, because a replay stores it again.
#[test]
fn viewer_gets_forbidden_despite_expired_grants() {
    const GROUPS: u128 = 600;
    let mut rows = MemoryRows::new();
    let mut driver = with_manager(&mut rows);
    driver.change_principals(user_token(2), create(1, "ann", MEMBER)).unwrap();
    driver.change_principals(user_token(2), create_user_key(1, "ann", Access::Write)).unwrap();
    let directories: Vec<_> = (1..=20).map(|depth| "d/".repeat(depth)).collect();
    driver.store_file(tenant_token(1), &format!("{}old", directories[19]), 1).unwrap();
    for directory in &directories {
        let other_tenant = Grantee::Tenant { name: "t2".to_owned() };
        driver.act(1, permit(directory, other_tenant, Relation::VIEWER)).unwrap();
    }
    driver.act(1, permit("d/", Grantee::Named(user("ann")), Relation::VIEWER)).unwrap();
    let file = put(&format!("{}new", directories[19]), with_copy(2, 9_002));
    let command = ClientCommand { token: user_token(1), ..driver.command(Action::PutFile(file)) };
    add_many_groups(&mut rows, GROUPS, false);
    let (grantor, path) = (principal_id(2), String::new());
    let expired_grant = GrantRow {
        expires_ms: Some(1),
        created_ms: 0,
        granted_by: grantor,
        holder: tenant_id(1),
        path,
        start: Default::default(),
    }
    .encode();
    for directory in &directories {
        let entry = EntryRow::decode(&rows[&keys::entry(tenant_id(1), directory.as_bytes())]).unwrap();
        let object = Object { kind: Kind::Entry, id: Id(*entry.id.as_bytes()) };
        for group_number in 1..=GROUPS {
            let subject = subject_of(PrincipalId::from_random(group_number << 32), true);
            let tuple = Tuple { userset: Userset { object, relation: Relation::VIEWER }, subject };
            rows.insert(grants::grant(tenant_id(1), &tuple), expired_grant.clone());
        }
    }
    for (version, expected) in [(4, ErrorCode::NotFound), (5, ErrorCode::Forbidden)] {
        use_version(&mut rows, version);
        let proposal = Proposal { wall_ms: START_MS, op: Op::Client(command.clone()) };
        match apply(&mut Batch::over(&rows), &proposal).unwrap() {
            Reply::Client(Err(refused)) => assert_eq!(refused.code, expected, "version {version}"),
            other => panic!("{other:?}"),
        }
    }
}
