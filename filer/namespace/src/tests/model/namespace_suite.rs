//! Engine conformance tests for shared namespaces: access is checked after each step.
//!
//! Tests number contents and copies: `chunk(7)` is content 7 and has 100 + 7 bytes, `copy(30)` is copy 30,
//! and `with_copy(7, 30)` uploads content 7 as copy 30. `references` counts the uses of contents by files.
//!
//! Tenants are numbered too (tenant 1 is named `t1`). Driver methods take the acting tenant, or its token,
//! first. A *tree* is the files and directories of one tenant or shared namespace, and `act_in(3, NAMESPACE,
//! ..)` acts as tenant 3 in the tree of the namespace.
//!
//! The last argument of `create`, `add_member` and `join` is an arbitrary number from which new ids are
//! derived. The last argument of `file` is a content number.

use hay_common::audit::Action as AuditAction;
use hay_permissions::{Id, Kind, Object, Relation, Subject, Tuple, Userset};

use super::link_suite::{grant, revoke};
use super::multi_tenant::{MultiTenant, tenant_id, token, with_error_code};
use super::*;
use crate::features::shared_namespaces::{ChangeNamespace, NamespaceOp, NewMember, NewNamespace, mounted};
use crate::schema::grants;
use crate::schema::shared_namespaces::{MemberRow, last_id, member, membership, mount_path};
use crate::tree::feed::query::{ChangesQuery, Since, changes};

/// The shared namespace of most tests, used in place of a tenant number.
pub const NAMESPACE: u8 = 200;

/// Expands a small number to a seed for ids. Bit 40 keeps them apart from all other ids in these tests.
fn seed(id_seed: u64) -> u128 {
    (u128::from(id_seed) << 96) | (1 << 40)
}

pub fn change_namespace(name: &str, op: NamespaceOp) -> Action {
    let change = Change::Namespace(ChangeNamespace { name: name.to_owned(), op });
    Action::Administer(Administer { change, idempotency: None })
}

fn new_member(tenant: u8, relation: Option<Relation>) -> NewMember {
    NewMember { tenant: tenant_id(tenant).to_string(), relation }
}

/// Creates a shared namespace and invites `members`, given by tenant number. They are viewers by default.
pub fn create(name: &str, id: TenantId, members: &[(u8, Option<Relation>)], id_seed: u64) -> Action {
    let namespace = NewNamespace {
        id,
        root: EntryId::from_random(seed(id_seed) + 90),
        owner: None,
        members: members.iter().map(|(tenant, relation)| new_member(*tenant, *relation)).collect(),
        default: Relation::VIEWER,
        seed: seed(id_seed),
        key: None,
    };
    change_namespace(name, NamespaceOp::Create(namespace))
}

pub fn add_member(name: &str, tenant: u8, relation: Option<Relation>, id_seed: u64) -> Action {
    change_namespace(
        name,
        NamespaceOp::AddMember { member: new_member(tenant, relation), seed: seed(id_seed) },
    )
}

pub fn remove_member(name: &str, tenant: u8) -> Action {
    change_namespace(name, NamespaceOp::RemoveMember { member: tenant_id(tenant).to_string() })
}

/// Accepts an invitation to a shared namespace.
pub fn join(name: &str, id_seed: u64) -> Action {
    change_namespace(name, NamespaceOp::Join { seed: seed(id_seed) })
}

/// A put of a file with content number `content_number`.
pub fn file(path: &str, content_number: u64) -> Action {
    let (entry_id, directory_seed) =
        (EntryId::from_random(seed(content_number) + 80), seed(content_number) + 81);
    Action::PutFile(PutFile {
        entry_id,
        directory_seed,
        ..put(path, with_copy(content_number, content_number.into()))
    })
}

impl MultiTenant<'_> {
    /// The shared namespace that a path of `tenant` leads to, and the path within it. `None` if the
    /// path is not below a mount.
    pub fn resolve_mount(&self, tenant: u8, path: &str) -> Result<Option<(TenantId, String)>, ErrorCode> {
        let caller = Caller::new(token(tenant), None);
        view(self.engine, |rows| with_error_code(mounted(rows, caller, path)))
    }

    /// The number of changes that `tenant` reads from the feed of another tenant or a shared namespace.
    pub fn feed_length(&self, tenant: u8, tree: u8) -> Result<usize, ErrorCode> {
        let caller = Caller::new(token(tenant), Some(tenant_id(tree)));
        let request = ChangesQuery { since: Since::Oldest, prefix: String::new(), limit: 0 };
        view(self.engine, |rows| with_error_code(changes(rows, caller, &request)))
            .map(|page| page.changes.len())
    }
}

/// Checks that every member of a shared namespace has its mount and exactly its own grant on the root.
pub fn audit_namespaces(all_rows: &MemoryRows) {
    let tenant_exists = |tenant: TenantId| all_rows.contains_key(&keys::tenant(tenant));
    let mut mounts = BTreeSet::new();
    for (key, row) in rows_of::<EntryRow>(all_rows, Family::Entry) {
        if let Some(mount_target) =
            row.link_target().filter(|_| row.is_mount() && tenant_exists(tenant_in_key(&key)))
        {
            let path = String::from_utf8(keys::entry_path(&key).to_vec()).unwrap();
            mounts.insert((mount_target.tenant, tenant_in_key(&key), path));
        }
    }
    let mut member_count = 0;
    for (key, row) in rows_of::<MemberRow>(all_rows, Family::NamespaceMember) {
        let (namespace, tenant) = (tenant_in_key(&key), last_id(&key).unwrap());
        if !tenant_exists(tenant) || !tenant_exists(namespace) {
            continue;
        }
        member_count += 1;
        assert!(
            all_rows.contains_key(&membership(tenant, row.has_joined, namespace)),
            "member has no membership index row"
        );
        let expected_path = TenantRow::decode(&all_rows[&keys::tenant(namespace)]).unwrap().name;
        // The name in a namespace's tenant row is its mount path.
        assert!(
            !row.has_joined || mounts.contains(&(namespace, tenant, expected_path)),
            "a member that has joined has no mount of the namespace"
        );
        let root = EntryRow::decode(&all_rows[&keys::entry(namespace, b"")]).unwrap();
        let object = Object { kind: Kind::Entry, id: Id(*root.id.as_bytes()) };
        let member_tenant = Object { kind: Kind::Tenant, id: Id(*tenant.as_bytes()) };
        let subject = Subject::Set(Userset { object: member_tenant, relation: Relation::MEMBER });
        for relation in [Relation::OWNER, Relation::EDITOR, Relation::VIEWER] {
            let tuple = Tuple { userset: Userset { object, relation }, subject };
            let has_grant = all_rows.contains_key(&grants::grant(namespace, &tuple));
            assert_eq!(
                has_grant,
                row.has_joined && relation == row.relation,
                "wrong {relation} grant on the root"
            );
        }
    }
    let index_keys = rows_of::<EmptyValue>(all_rows, Family::Membership).into_iter();
    let index_keys = index_keys
        .filter(|(key, _)| tenant_exists(tenant_in_key(key)) && tenant_exists(last_id(key).unwrap()));
    let index_keys: Vec<_> =
        index_keys.map(|(key, _)| member(last_id(&key).unwrap(), tenant_in_key(&key))).collect();
    assert!(
        index_keys.len() == member_count && index_keys.iter().all(|key| all_rows.contains_key(key)),
        "the membership index differs from the member rows"
    );
}

/// Runs the shared namespace conformance tests on an engine.
pub fn check_shared_namespaces(engine: &mut dyn Engine) {
    let mut driver = MultiTenant::open(engine, 4);
    driver.put(2, "shared/own", NewContent::Empty);
    let members = [(2, None), (3, Some(Relation::EDITOR))];
    driver.act(1, create("c", tenant_id(NAMESPACE), &members, 1)).unwrap();
    assert_eq!(driver.resolve_mount(1, "shared/c/a/b"), Ok(Some((tenant_id(NAMESPACE), "a/b".to_owned()))));
    // An invitee has no access until it joins.
    assert_eq!(
        (driver.resolve_mount(2, "shared/c"), driver.feed_length(2, NAMESPACE)),
        (Ok(None), Err(ErrorCode::NotFound))
    );
    assert_eq!(driver.act(2, file("shared/c/early", 9)), Err(ErrorCode::Forbidden));
    for tenant in [2, 3] {
        driver.act(tenant, join("c", 10 + u64::from(tenant))).unwrap();
    }
    assert_eq!(driver.act(4, join("c", 19)), Err(ErrorCode::NotFound));
    driver.engine.restart(AFTER_CRASH);

    driver.act_in(3, NAMESPACE, file("dir/f", 20)).unwrap();
    assert_eq!(driver.act_in(2, NAMESPACE, file("dir/f", 21)), Err(ErrorCode::Forbidden));
    assert_eq!(driver.act_in(4, NAMESPACE, file("dir/f", 22)), Err(ErrorCode::NotFound));
    // Every member sees the 120 bytes of content 20, and two changes: the directory and the file.
    for tenant in [1, 2, 3] {
        assert_eq!(
            (
                driver.resolved_size(tenant, NAMESPACE, "dir/f"),
                driver.resolved_size(tenant, tenant, "shared/c/dir/f")
            ),
            (Ok(120), Ok(120))
        );
        assert_eq!(driver.feed_length(tenant, NAMESPACE), Ok(2));
    }
    assert_eq!(driver.resolved_size(4, NAMESPACE, "dir/f"), Err(ErrorCode::NotFound));

    // An owner can grant more on a directory, but only to members.
    driver.act_in(1, NAMESPACE, grant("dir", 2, Relation::EDITOR)).unwrap();
    driver.act_in(2, NAMESPACE, file("dir/g", 23)).unwrap();
    assert_eq!(
        driver.act_in(1, NAMESPACE, grant("dir", 4, Relation::VIEWER)),
        Err(ErrorCode::InvalidArgument)
    );
    assert_eq!(driver.act_in(1, NAMESPACE, revoke("", 2)), Err(ErrorCode::InvalidArgument));

    // The namespace has its own quota.
    let quota = Quota { hard_bytes: Some(300), ..Quota::default() };
    driver.administer(Change::SetQuota { tenant: tenant_id(NAMESPACE), quota }).unwrap();
    assert_eq!(driver.act_in(3, NAMESPACE, file("more", 24)), Err(ErrorCode::QuotaExceeded));
    driver.put(3, "more", with_copy(24, 24));

    // A removed member immediately loses all its grants there.
    driver.act(1, remove_member("c", 2)).unwrap();
    assert_eq!(driver.resolved_size(2, NAMESPACE, "dir/g"), Err(ErrorCode::NotFound));
    assert_eq!(driver.resolved_size(2, 2, "shared/c/dir/g"), Err(ErrorCode::LinkRevoked));
    assert_eq!(
        driver.act(2, file("shared/c/dir/g", 33)),
        Err(ErrorCode::IsLink),
        "a write below a revoked mount must not land in the caller's own tree"
    );
    driver.act(1, add_member("c", 2, None, 30)).unwrap();
    driver.act(2, join("c", 31)).unwrap();
    assert_eq!(driver.act_in(2, NAMESPACE, file("dir/g", 32)), Err(ErrorCode::Forbidden));
    driver.administer(Change::DeleteTenant { tenant: tenant_id(3) }).unwrap();
    driver.sweep();
    assert_eq!(driver.resolved_size(2, NAMESPACE, "dir/g"), Ok(123));

    driver.act(1, change_namespace("c", NamespaceOp::Delete)).unwrap();
    assert_eq!(
        (driver.resolve_mount(2, "shared/c"), driver.resolve_mount(1, "shared/c")),
        (Ok(None), Ok(None))
    );
    let size_through_mount = |tenant| driver.resolved_size(tenant, tenant, "shared/c/dir/g");
    assert_eq!(
        (size_through_mount(2), size_through_mount(1)),
        (Err(ErrorCode::LinkDangling), Err(ErrorCode::NotFound))
    );
    driver.act(2, create("c", tenant_id(NAMESPACE + 1), &[], 40)).unwrap();
    driver.sweep();
    assert_eq!(driver.counters().references, 0);
    let (joined_event, left_event) =
        ((AuditAction::JoinNamespace, mount_path("c")), (AuditAction::LeaveNamespace, mount_path("c")));
    // Tenant 2 joined, was removed, rejoined, saw the namespace deleted, and created a new one.
    assert_eq!(
        driver.share_events(2),
        [joined_event.clone(), left_event.clone(), joined_event.clone(), left_event, joined_event]
    );
}
