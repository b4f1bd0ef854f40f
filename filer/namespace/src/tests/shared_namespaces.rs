//! Tests of shared namespaces: creation, membership and mounts.
//!
//! Driver methods take the number of the acting tenant, or its token, first. `TOKEN` is the administrator's
//! token.
//!
//! `share_of(path, share_number)` describes a share. The last argument of the namespace helpers, such as
//! `create` and `join`, only seeds unique ids; that of `file` is a content number. `link(owner, owner_path,
//! link_path, id_seed)` creates a link to a path of the tenant `owner`. `resolved_size(tenant, tree, path)`
//! reads a path as that tenant. The flag of `delete` means recursive.

use std::collections::{BTreeMap, BTreeSet};

use hay_common::audit::{Action as AuditAction, Chain, Stream};
use hay_common::encryption::{Encryption, WrappedKey};
use hay_common::ids::DomainKeyId;
use hay_permissions::Relation;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::access::permissions::{Grantee, PermissionChange, SetPermission};
use crate::contents::encryption::{self, SetEncryption};
use crate::features::principals::{PrincipalChange, PrincipalRef};
use crate::features::shared_namespaces::query::{NamespaceInfo, NamespaceSelector, list_namespaces};
use crate::features::shared_namespaces::{ChangeNamespace, NamespaceOp, NewNamespace, mounted};
use crate::features::shares::{Sharing, SharingChange};
use crate::features::tenants::{NewKey, NewSecret};
use crate::limits::{INVITATIONS_PER_INVITER_MAX, NAMESPACE_MEMBERS_MAX};
use crate::model::audit_suite::verified as verified_audit_log;
use crate::model::link_suite::{grant, link};
use crate::model::multi_tenant::{MultiTenant, code as with_error_code, share_of, tenant_id, token};
use crate::model::namespace_suite::{
    NAMESPACE, add_member, change_namespace, check_shared_namespaces, create, file, join, remove_member,
};
use crate::model::principal_suite::{principal_id, user_token};

const EDITOR: Option<Relation> = Some(Relation::EDITOR);
const OWNER: Option<Relation> = Some(Relation::OWNER);

fn leave(name: &str) -> Action {
    change_namespace(name, NamespaceOp::Leave)
}

fn delete_namespace(name: &str) -> Action {
    change_namespace(name, NamespaceOp::Delete)
}

fn rename(from: &str, to: &str, replace: bool) -> Action {
    Action::Rename(Rename {
        from: from.to_owned(),
        to: to.to_owned(),
        replace,
        condition: Condition::default(),
        directory_seed: 0x5000,
        batch_size: 10,
        idempotency: None,
    })
}

/// A shared namespace `c` owned by tenant 1, with tenant 2 as an editor.
fn with_editor(rows: &mut MemoryRows) -> MultiTenant<'_> {
    let mut driver = MultiTenant::open(rows, 3);
    driver.act(1, create("c", tenant_id(NAMESPACE), &[(2, EDITOR)], 1)).unwrap();
    driver.act(2, join("c", 2)).unwrap();
    driver
}

fn visible_namespaces(
    driver: &MultiTenant<'_>,
    token: TokenHash,
    selector: &NamespaceSelector,
) -> Result<Vec<NamespaceInfo>, ErrorCode> {
    let caller = Caller::new(token, None);
    view(driver.engine, |rows| with_error_code(list_namespaces(rows, caller, selector)))
        .map(|(found, _)| found)
}

#[test]
fn shared_namespace_conformance() {
    check_shared_namespaces(&mut MemoryRows::new());
}

#[test]
fn namespace_name_conflicts_are_refused() {
    let mut rows = MemoryRows::new();
    let mut driver = with_editor(&mut rows);
    assert_eq!(driver.act(3, create("c", tenant_id(201), &[], 5)), Err(ErrorCode::AlreadyExists));
    driver.put(3, "shared/mine", NewContent::Empty);
    driver.put(3, "shared/dir/f", NewContent::Empty);
    for name in ["mine", "dir"] {
        assert_eq!(
            driver.act(3, create(name, tenant_id(201), &[], 5)),
            Err(ErrorCode::AlreadyExists),
            "{name}"
        );
        // Adding a member as an administrator reports the conflict. An invitation does not inspect the
        // invitee's tree.
        let members = [(1, None), (3, None)];
        assert_eq!(
            driver.act_as(TOKEN, create(name, tenant_id(201), &members, 5)),
            Err(ErrorCode::AlreadyExists)
        );
        let id = tenant_id(if name == "dir" { 202 } else { 203 });
        driver.act(1, create(name, id, &[(3, None)], if name == "dir" { 6 } else { 7 })).unwrap();
        assert_eq!(driver.act(3, join(name, 8)), Err(ErrorCode::AlreadyExists));
    }
    driver.act(3, rename("shared/mine", "shared/other", false)).unwrap();
    driver.act(3, join("mine", 8)).unwrap();
    for name in ["", "a/b", "..", " a"] {
        assert_eq!(
            driver.act(3, create(name, tenant_id(204), &[], 9)),
            Err(ErrorCode::InvalidArgument),
            "{name:?}"
        );
    }
}

#[test]
fn invitations_are_limited_per_inviter() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 3);
    let max = INVITATIONS_PER_INVITER_MAX as u8;
    for index in 0..max {
        driver
            .act(1, create(&format!("s{index}"), tenant_id(100 + index), &[(2, None)], index.into()))
            .unwrap();
    }
    let one_more = |members| create("more", tenant_id(99), members, 99);
    assert_eq!(driver.act(1, one_more(&[(2, None)])), Err(ErrorCode::TooLarge));
    driver.act(1, one_more(&[])).unwrap();
    assert_eq!(driver.act(1, add_member("more", 2, None, 98)), Err(ErrorCode::TooLarge));
    // Other tenants can still invite, and an administrator can still add the member.
    driver.act(3, create("wanted", tenant_id(98), &[(2, None)], 97)).unwrap();
    driver.act_as(TOKEN, add_member("more", 2, None, 96)).unwrap();
    driver.act(2, join("wanted", 95)).unwrap();
    // Accepted and declined invitations no longer count.
    driver.act(1, create("last", tenant_id(97), &[], 94)).unwrap();
    for answer in [join("s0", 93), leave("s1")] {
        driver.act(2, answer).unwrap();
    }
    driver.act(1, add_member("last", 2, None, 92)).unwrap();
}

#[test]
fn membership_changes_require_owner() {
    let mut rows = MemoryRows::new();
    let mut driver = with_editor(&mut rows);
    for action in [add_member("c", 3, None, 5), remove_member("c", 1), delete_namespace("c")] {
        assert_eq!(driver.act(2, action.clone()), Err(ErrorCode::Forbidden));
        assert_eq!(driver.act(3, action), Err(ErrorCode::NotFound), "non-members cannot see that it exists");
    }
    assert_eq!(driver.act(1, add_member("c", 9, None, 5)), Err(ErrorCode::NotFound));
    for action in [leave("c"), remove_member("c", 1), add_member("c", 1, EDITOR, 5)] {
        assert_eq!(driver.act(1, action), Err(ErrorCode::PreconditionFailed), "no owner would remain");
    }
    driver.act(1, add_member("c", 2, OWNER, 5)).unwrap();
    driver.act(1, leave("c")).unwrap();
    driver.act(2, add_member("c", 1, None, 6)).unwrap();
    assert_eq!(
        driver.resolved_size(1, 1, "shared/c/"),
        Err(ErrorCode::NotFound),
        "the tenant is only invited"
    );
    // An administrator adds a member immediately.
    driver.act_as(TOKEN, add_member("c", 3, None, 7)).unwrap();
    assert_eq!(driver.resolved_size(3, 3, "shared/c/"), Ok(0));

    let all_namespaces = NamespaceSelector::All { after: String::new(), limit: 0 };
    let memberships = |driver: &MultiTenant<'_>, tenant_number| {
        let found = visible_namespaces(driver, token(tenant_number), &all_namespaces).unwrap();
        found
            .into_iter()
            .map(|info| (info.name, info.own.map(|membership| membership.has_joined)))
            .collect::<Vec<_>>()
    };
    assert_eq!(memberships(&driver, 1), [("c".to_owned(), Some(false))]);
    assert_eq!(memberships(&driver, 3), [("c".to_owned(), Some(true))]);
    driver.act(3, leave("c")).unwrap();
    assert!(memberships(&driver, 3).is_empty());
    let by_name = NamespaceSelector::Named("c".to_owned());
    assert_eq!(visible_namespaces(&driver, token(3), &by_name), Err(ErrorCode::NotFound));
    let members = |driver: &MultiTenant<'_>| {
        let found = visible_namespaces(driver, TOKEN, &by_name).unwrap().remove(0).members;
        found.into_iter().map(|(name, row)| (name, row.relation)).collect::<BTreeSet<_>>()
    };
    let member = |name: &str, relation| (name.to_owned(), relation);
    assert_eq!(members(&driver), [member("t1", Relation::VIEWER), member("t2", Relation::OWNER)].into());
    // If its owner is deleted, the namespace remains, and an administrator picks a new owner.
    driver.act(1, join("c", 8)).unwrap();
    driver.administer(Change::DeleteTenant { tenant: tenant_id(2) }).unwrap();
    assert_eq!(members(&driver), [member("t1", Relation::VIEWER)].into());
    assert_eq!(
        (driver.act(1, delete_namespace("c")), driver.resolved_size(1, 1, "shared/c/")),
        (Err(ErrorCode::Forbidden), Ok(0))
    );
    driver.sweep();
    driver.act_as(TOKEN, add_member("c", 1, OWNER, 9)).unwrap();
    driver.act(1, delete_namespace("c")).unwrap();
}

#[test]
fn namespace_cannot_bypass_quota() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 2);
    for quota in [
        Quota { hard_bytes: Some(5), ..Quota::default() },
        Quota { hard_objects: Some(5), ..Quota::default() },
    ] {
        driver.administer(Change::SetQuota { tenant: tenant_id(1), quota }).unwrap();
        assert_eq!(driver.act(1, create("c", tenant_id(NAMESPACE), &[], 1)), Err(ErrorCode::Forbidden));
    }
    // An administrator can create it, and would set its quota.
    driver.act_as(TOKEN, create("c", tenant_id(NAMESPACE), &[(1, EDITOR)], 1)).unwrap();
    driver.act_in(1, NAMESPACE, file("f", 20)).unwrap();
    let too_many_members = vec![(1, None); NAMESPACE_MEMBERS_MAX + 1];
    assert_eq!(driver.act(2, create("d", tenant_id(201), &too_many_members, 2)), Err(ErrorCode::TooLarge));
}

#[test]
fn namespace_is_not_a_tenant() {
    let mut rows = MemoryRows::new();
    let mut driver = with_editor(&mut rows);
    let principal = PrincipalId::from_random(0x77);
    let key = || Change::CreateKey {
        tenant: tenant_id(NAMESPACE),
        name: "k".into(),
        principal,
        token: TokenHash([250; 32]),
        access: Access::Write,
    };
    for change in [
        key(),
        Change::DeleteTenant { tenant: tenant_id(NAMESPACE) },
        Change::SuspendTenant { tenant: tenant_id(NAMESPACE) },
        Change::RenameTenant { tenant: tenant_id(NAMESPACE), name: "other".into() },
    ] {
        assert_eq!(driver.administer(change), Err(ErrorCode::NotFound));
    }
    assert_eq!(driver.act(1, grant("", NAMESPACE, Relation::VIEWER)), Err(ErrorCode::NotFound));
    let cluster_totals = view(driver.engine, |rows| query::cluster_totals(rows).unwrap());
    assert!(
        cluster_totals.tenants.iter().all(|(_, name, _)| !name.contains('/')),
        "{:?}",
        cluster_totals.tenants
    );
    // A namespace cannot be shared by reference, and contains no links.
    driver.act_in(2, NAMESPACE, file("f", 20)).unwrap();
    let sharing = Sharing { change: SharingChange::Create(share_of("f", 1)), idempotency: None };
    let command = ClientCommand { token: TOKEN, ..driver.command(Action::Sharing(sharing)) };
    match driver.op(Op::ClientInTree { tree: tenant_id(NAMESPACE), command }) {
        Reply::Client(done) => assert_eq!(done.unwrap_err().code, ErrorCode::Forbidden),
        other => panic!("{other:?}"),
    }
    driver.put(2, "own", NewContent::Empty);
    assert_eq!(driver.act_in(2, NAMESPACE, link(2, "own", "l", 21)), Err(ErrorCode::InvalidArgument));
    // A member may link into the namespace. The link stops working when the member leaves.
    driver.act(2, link(NAMESPACE, "f", "named", 22)).unwrap();
    assert_eq!(driver.resolved_size(2, 2, "named"), Ok(120));
    driver.act(2, leave("c")).unwrap();
    assert_eq!(driver.resolved_size(2, 2, "named"), Err(ErrorCode::LinkRevoked));
}

#[test]
fn mount_follows_membership() {
    let mut rows = MemoryRows::new();
    let mut driver = with_editor(&mut rows);
    driver.act_in(2, NAMESPACE, file("d/f", 20)).unwrap();
    driver.put(2, "x", NewContent::Empty);
    driver.put(2, "shared/own", NewContent::Empty);
    for (action, refused) in [
        (delete("shared/c", false), ErrorCode::InvalidPath),
        (delete("shared/", true), ErrorCode::DirectoryNotEmpty),
        (delete("shared/c/", true), ErrorCode::IsLink),
        (rename("shared/c", "c", false), ErrorCode::InvalidPath),
        (rename("shared/", "other/", false), ErrorCode::DirectoryNotEmpty),
        (rename("x", "shared/c", true), ErrorCode::InvalidPath),
        (file("shared/c", 30), ErrorCode::IsLink),
        (file("shared/c/new", 30), ErrorCode::IsLink),
    ] {
        assert_eq!(driver.act(2, action.clone()), Err(refused), "{action:?}");
    }
    assert_eq!(driver.share(2, share_of("shared/c", 1)), Err(ErrorCode::Forbidden));
    driver.act(2, delete("shared/own", false)).unwrap();
    driver.act(2, leave("c")).unwrap();
    driver.act(2, delete("shared/", true)).unwrap();
    // Inside the namespace, renames and deletes work as in any tree.
    driver.act_in(1, NAMESPACE, rename("d/", "e/", false)).unwrap();
    driver.act_in(1, NAMESPACE, delete("e/", true)).unwrap();
    assert_eq!(driver.resolved_size(1, 1, "shared/c/e/f"), Err(ErrorCode::NotFound));
}

#[test]
fn removed_member_keeps_inactive_mount() {
    let mut rows = MemoryRows::new();
    let mut driver = with_editor(&mut rows);
    driver.act_in(1, NAMESPACE, file("f", 20)).unwrap();
    let is_free =
        |driver: &MultiTenant<'_>| driver.resolved_size(2, 2, "shared/c/f") == Err(ErrorCode::NotFound);
    let removals = [
        leave("c"),
        delete("shared/c", false),
        delete("shared/", true),
        rename("shared/c", "old", false),
        rename("shared/", "older/", false),
    ];
    for (id_seed, removal) in (30..).step_by(2).zip(removals) {
        driver.act(1, remove_member("c", 2)).unwrap();
        assert_eq!(driver.resolved_size(2, 2, "shared/c/f"), Err(ErrorCode::LinkRevoked));
        assert_eq!(driver.act(2, file("shared/c/new", 21)), Err(ErrorCode::IsLink));
        // Rejoining reactivates the mount.
        driver.act_as(TOKEN, add_member("c", 2, None, id_seed)).unwrap();
        assert_eq!(driver.resolved_size(2, 2, "shared/c/f"), Ok(120));
        driver.act(1, remove_member("c", 2)).unwrap();
        driver.act(2, removal.clone()).unwrap();
        assert!(is_free(&driver), "{removal:?}");
        assert_eq!(driver.act(2, leave("c")), Err(ErrorCode::NotFound));
        driver.act_as(TOKEN, add_member("c", 2, None, id_seed + 1)).unwrap();
        assert_eq!(driver.resolved_size(2, 2, "shared/c/f"), Ok(120));
    }
    // A renamed inactive mount is an ordinary link, and can be deleted.
    for path in ["old", "older/c"] {
        driver.act(2, delete(path, false)).unwrap();
    }
    // Leaving after a new invitation declines it and removes the inactive mount.
    driver.act(1, remove_member("c", 2)).unwrap();
    driver.act(1, add_member("c", 2, None, 50)).unwrap();
    driver.act(2, leave("c")).unwrap();
    assert!(is_free(&driver) && driver.act(2, join("c", 51)) == Err(ErrorCode::NotFound));

    // A new namespace of the same name replaces the inactive mount.
    driver.act_as(TOKEN, add_member("c", 2, None, 52)).unwrap();
    driver.act(1, delete_namespace("c")).unwrap();
    assert_eq!(driver.resolved_size(2, 2, "shared/c/f"), Err(ErrorCode::LinkDangling));
    driver.act(3, create("c", tenant_id(201), &[(2, None)], 53)).unwrap();
    driver.act(2, join("c", 54)).unwrap();
    assert_eq!(driver.resolve_mount(2, "shared/c/f"), Ok(Some((tenant_id(201), "f".to_owned()))));
}

#[test]
fn inactive_mount_removal_is_audited_in_own_log() {
    for is_name_reused in [false, true] {
        let mut rows = MemoryRows::new();
        let mut driver = with_editor(&mut rows);
        driver.act(1, delete_namespace("c")).unwrap();
        if is_name_reused {
            driver.act(3, create("c", tenant_id(201), &[], 5)).unwrap();
        }
        driver.act(2, leave("c")).unwrap();
        let mut log = view(driver.engine, |rows| verified_audit_log(rows, 0));
        log.retain(|_, records| {
            let mut records = records.as_ref().unwrap().iter();
            records.any(|record| {
                (record.event.action, &*record.event.object) == (AuditAction::LeaveNamespace, "c")
            })
        });
        let own_chain = Chain { tenant: tenant_id(2), stream: Stream::Permissions };
        assert_eq!(log.into_keys().collect::<Vec<_>>(), [own_chain], "the name is taken: {is_name_reused}");
    }
}

#[test]
fn namespace_inherits_owner_encryption() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 2);
    let required_mode = |driver: &MultiTenant<'_>, tree| {
        view(driver.engine, |rows| encryption::required_mode(rows, tenant_id(tree), Some("f")).unwrap())
    };
    for (case_number, policy) in (1..).zip([Encryption::Tenant, Encryption::Content, Encryption::None]) {
        let key = |key_number| {
            let id = DomainKeyId::from_random(u128::from(key_number) << 70);
            Some(WrappedKey { id, master: "m".to_owned(), secret: vec![key_number; 3] })
        };
        let request = SetEncryption {
            tenant: tenant_id(1),
            path: String::new(),
            encryption: Some(policy),
            key: key(case_number),
        };
        driver.administer(Change::Encryption(request)).unwrap();
        let (name, id) = (format!("c{case_number}"), NAMESPACE + case_number);
        let mut create_action = create(&name, tenant_id(id), &[], u64::from(case_number));
        if policy == Encryption::Tenant {
            assert_eq!(driver.act(1, create_action.clone()), Err(ErrorCode::KeyUnavailable));
        }
        if let Action::Administer(Administer { change: Change::Namespace(namespace), .. }) =
            &mut create_action
            && let ChangeNamespace { op: NamespaceOp::Create(new), .. } = namespace
        {
            new.key = key(case_number + 10);
        }
        driver.act(1, create_action).unwrap();
        assert_eq!(required_mode(&driver, id), policy);
    }
    driver.act(2, create("other", tenant_id(NAMESPACE), &[], 9)).unwrap();
    assert_eq!(required_mode(&driver, NAMESPACE), Encryption::None);
}

/// Adds a user to tenant 2, with its own key.
fn with_user<'r>(rows: &'r mut MemoryRows) -> MultiTenant<'r> {
    let mut driver = with_editor(rows);
    let in_tenant_2 = |change| Change::Principals { tenant: tenant_id(2), change };
    let kind = PrincipalKind::User(Role::Member);
    driver
        .administer(in_tenant_2(PrincipalChange::Create { id: principal_id(1), name: "ann".into(), kind }))
        .unwrap();
    let secret = NewSecret {
        id: hay_common::ids::KeyId::from_random(1 << 80),
        token: user_token(1),
        encrypted: EncryptedSecret(vec![1]),
    };
    let key = NewKey {
        tenant: tenant_id(2),
        name: "ann".into(),
        user: Some("ann".into()),
        principal: principal_id(9),
        access: Access::Write,
        secret,
        ends_ms: None,
    };
    driver.administer(Change::MakeKey(key)).unwrap();
    driver
}

#[test]
fn user_access_is_limited_by_mount_and_membership() {
    let mut rows = MemoryRows::new();
    let mut driver = with_user(&mut rows);
    driver.act_in(2, NAMESPACE, file("f", 20)).unwrap();
    let in_namespace = Caller::new(user_token(1), Some(tenant_id(NAMESPACE)));
    let read_size = |driver: &MultiTenant<'_>| {
        view(driver.engine, |rows| {
            with_error_code(query::resolve(rows, in_namespace, "f", ChunkRange::default()))
        })
        .map(|found| found.0.size)
    };
    let write_content = |driver: &mut MultiTenant<'_>, content| {
        let command = ClientCommand { token: user_token(1), ..driver.command(file("f", content)) };
        match driver.op(Op::ClientInTree { tree: tenant_id(NAMESPACE), command }) {
            Reply::Client(result) => result.map(drop).map_err(|failure| failure.code),
            other => panic!("{other:?}"),
        }
    };
    let grant_to_ann = |path: &str, relation| {
        let (to, change) = (
            Grantee::Named(PrincipalRef::User("ann".into())),
            PermissionChange::Grant { relation, expires_ms: None },
        );
        Action::SetPermission(SetPermission { path: path.to_owned(), to, change, idempotency: None })
    };
    assert_eq!(
        (read_size(&driver), write_content(&mut driver, 21)),
        (Err(ErrorCode::NotFound), Err(ErrorCode::NotFound))
    );
    let in_own_tree = Caller { tree: None, ..in_namespace };
    let resolve_mount = |driver: &MultiTenant<'_>| {
        view(driver.engine, |rows| with_error_code(mounted(rows, in_own_tree, "shared/c/f")))
    };
    assert_eq!(resolve_mount(&driver), Err(ErrorCode::NotFound));
    driver.act(2, grant_to_ann("shared/c", Relation::VIEWER)).unwrap();
    assert_eq!((read_size(&driver), write_content(&mut driver, 21)), (Ok(120), Err(ErrorCode::Forbidden)));
    assert!(resolve_mount(&driver).unwrap().is_some());
    driver.act(2, grant_to_ann("", Relation::EDITOR)).unwrap();
    assert_eq!(
        (write_content(&mut driver, 22), read_size(&driver)),
        (Ok(()), Ok(122)),
        "grants are inherited as in any tree"
    );
    // A user never has more access than its tenant.
    driver.act(1, add_member("c", 2, Some(Relation::VIEWER), 5)).unwrap();
    assert_eq!((read_size(&driver), write_content(&mut driver, 23)), (Ok(122), Err(ErrorCode::Forbidden)));
    // A grant on the mount cannot admit another tenant.
    assert_eq!(driver.act(2, grant("shared/c", 3, Relation::VIEWER)), Err(ErrorCode::InvalidArgument));
    driver.act(2, leave("c")).unwrap();
    assert_eq!(read_size(&driver), Err(ErrorCode::NotFound));
}

/// The reference model's view of a shared namespace.
struct NamespaceModel {
    id: TenantId,
    /// Each tenant's relation, and whether it has joined.
    members: BTreeMap<u8, (Relation, bool)>,
    has_file: bool,
}

impl NamespaceModel {
    fn owns(&self, tenant: u8) -> bool {
        self.members.get(&tenant) == Some(&(Relation::OWNER, true))
    }

    fn is_last_owner(&self, tenant: u8) -> bool {
        self.owns(tenant) && self.members.keys().filter(|other| self.owns(**other)).count() == 1
    }
}

/// In random order, three tenants create, join, leave and delete two namespaces, and store and remove files
/// at the mount paths.
#[test]
fn random_namespaces_match_model() {
    const RELATIONS: [Relation; 3] = [Relation::OWNER, Relation::EDITOR, Relation::VIEWER];
    let (mut successful_reads, mut refused_actions) = (0, 0);
    for seed in 0..8 {
        println!("seed {seed}");
        let mut rng = StdRng::seed_from_u64(seed);
        let mut rows = MemoryRows::new();
        let mut driver = MultiTenant::open(&mut rows, 3);
        let mut model: BTreeMap<&str, NamespaceModel> = BTreeMap::new();
        // The mount paths at which a tenant has stored a file.
        let mut occupied_paths: BTreeSet<(u8, &str)> = BTreeSet::new();
        // The inactive mounts of removed members.
        let mut inactive_mounts: BTreeSet<(u8, &str)> = BTreeSet::new();
        for step in 100..400u64 {
            let (tenant, other) = (rng.random_range(1..=3), rng.random_range(1..=3));
            let (name, relation) = (["a", "b"][rng.random_range(0..2)], RELATIONS[rng.random_range(0..3)]);
            let path = format!("shared/{name}");
            let (is_free, is_inactive) =
                (!occupied_paths.contains(&(tenant, name)), inactive_mounts.contains(&(tenant, name)));
            let existing = model.get(name);
            let membership = existing.and_then(|namespace| namespace.members.get(&tenant).copied());
            let owns = existing.is_some_and(|namespace| namespace.owns(tenant));
            let (action, should_succeed) = match rng.random_range(0..11) {
                0 | 1 => {
                    let id = TenantId::from_random(u128::from(step) << 80);
                    (create(name, id, &[], step), existing.is_none() && is_free)
                }
                2 | 3 => {
                    let keeps_owner = existing
                        .is_some_and(|state| relation == Relation::OWNER || !state.is_last_owner(other));
                    (add_member(name, other, Some(relation), step), owns && keeps_owner)
                }
                4 | 5 => (join(name, step), membership.is_some_and(|(_, joined)| joined || is_free)),
                6 => {
                    let is_last = existing.is_some_and(|namespace| namespace.is_last_owner(tenant));
                    (leave(name), is_inactive || membership.is_some() && !is_last)
                }
                7 => {
                    let is_member = existing.is_some_and(|state| {
                        state.members.contains_key(&other) && !state.is_last_owner(other)
                    });
                    (remove_member(name, other), owns && is_member)
                }
                8 if step % 4 == 0 => (delete_namespace(name), owns),
                8 => (delete(&path, false), !is_free || is_inactive),
                // An invitation reserves the path only while it is free.
                9 => (
                    file(&path, step),
                    !is_inactive && membership.is_none_or(|(_, joined)| !joined && !is_free),
                ),
                _ => {
                    if let Some(namespace) = model.get_mut(name) {
                        let (id, should_succeed) = (
                            namespace.id,
                            membership.is_some_and(|(held_relation, joined)| {
                                joined && held_relation != Relation::VIEWER
                            }),
                        );
                        let command =
                            ClientCommand { token: token(tenant), ..driver.command(file("f", step)) };
                        let put = driver.op(Op::ClientInTree { tree: id, command });
                        assert_eq!(
                            matches!(put, Reply::Client(Ok(_))),
                            should_succeed,
                            "step {step}: {tenant} stores in {name}"
                        );
                        namespace.has_file |= should_succeed;
                    }
                    continue;
                }
            };
            let result = driver.act(tenant, action.clone());
            assert_eq!(result.is_ok(), should_succeed, "step {step}: {tenant} {action:?}: {result:?}");
            refused_actions += usize::from(!should_succeed);
            if should_succeed {
                match action {
                    Action::PutFile(_) => {
                        occupied_paths.insert((tenant, name));
                    }
                    Action::Delete(_) => {
                        occupied_paths.remove(&(tenant, name));
                        inactive_mounts.remove(&(tenant, name));
                    }
                    Action::Administer(Administer { change: Change::Namespace(request), .. }) => {
                        match request.op {
                            NamespaceOp::Create(NewNamespace { id, .. }) => {
                                let members = [(tenant, (Relation::OWNER, true))].into();
                                model.insert(name, NamespaceModel { id, members, has_file: false });
                                inactive_mounts.remove(&(tenant, name));
                            }
                            NamespaceOp::Delete => {
                                let members = model.remove(name).unwrap().members.into_iter();
                                let others =
                                    members.filter(|(other, (_, joined))| *other != tenant && *joined);
                                inactive_mounts.extend(others.map(|(other, _)| (other, name)));
                            }
                            NamespaceOp::Leave => {
                                inactive_mounts.remove(&(tenant, name));
                                if let Some(namespace) = model.get_mut(name) {
                                    namespace.members.remove(&tenant);
                                }
                            }
                            op => {
                                let members = &mut model.get_mut(name).unwrap().members;
                                match op {
                                    NamespaceOp::AddMember { .. } => {
                                        members.entry(other).or_insert((relation, false)).0 = relation;
                                    }
                                    NamespaceOp::Join { .. } => {
                                        members.get_mut(&tenant).unwrap().1 = true;
                                        inactive_mounts.remove(&(tenant, name));
                                    }
                                    _ => {
                                        let was_member = members.remove(&other).unwrap().1;
                                        inactive_mounts
                                            .extend((was_member && other != tenant).then_some((other, name)));
                                    }
                                }
                            }
                        }
                    }
                    other => panic!("{other:?}"),
                }
            }
            for (tenant, name) in (1..=3).flat_map(|tenant| ["a", "b"].map(|name| (tenant, name))) {
                let is_member = |namespace: &&NamespaceModel| {
                    namespace.members.get(&tenant).is_some_and(|(_, joined)| *joined)
                };
                let expected = model.get(name).filter(is_member).is_some_and(|namespace| namespace.has_file);
                let is_found = driver.resolved_size(tenant, tenant, &format!("shared/{name}/f")).is_ok();
                assert_eq!(is_found, expected, "step {step}: {tenant} in {name}");
                successful_reads += usize::from(is_found);
            }
        }
        driver.sweep();
    }
    assert!(successful_reads > 500 && refused_actions > 500, "{successful_reads} {refused_actions}");
}
