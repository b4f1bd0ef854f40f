//! Engine conformance tests for shared namespaces: access is checked after each step.
//!
//! A *content* is a chunk of file data, and a *copy* is one stored instance of it. Test content `n` has 100 +
//! `n` bytes. Driver methods take the number of the acting tenant (`n`), or its token, first. A *mount* is
//! the entry `shared/NAME` through which a member reaches a shared namespace.

use hay_common::audit::Action as AuditAction;
use hay_permissions::{Id, Kind, Object, Relation, Subject, Tuple, Userset};

use super::link_suite::{grant, revoke};
use super::multi_tenant::{MultiTenant, code, tenant_id, token};
use super::*;
use crate::feed::query::{ChangesQuery, Since, changes};
use crate::schema::grants;
use crate::schema::shared_namespaces::{MemberRow, last_id, member, membership, mount_path};
use crate::shared_namespaces::{ChangeNamespace, NamespaceOp, NewMember, NewNamespace, mounted};

/// The shared namespace of most tests, used in place of a tenant number.
pub const NAMESPACE: u8 = 200;

/// A seed for ids. No other id in these tests has bit 40 set.
fn seed(n: u64) -> u128 {
    (u128::from(n) << 96) | (1 << 40)
}

pub fn change_namespace(name: &str, op: NamespaceOp) -> Action {
    let change = Change::Namespace(ChangeNamespace { name: name.to_owned(), op });
    Action::Administer(Administer { change, idempotency: None })
}

fn new_member(n: u8, relation: Option<Relation>) -> NewMember {
    NewMember { tenant: tenant_id(n).to_string(), relation }
}

/// Members are viewers by default.
pub fn create(name: &str, id: TenantId, members: &[(u8, Option<Relation>)], n: u64) -> Action {
    let new = NewNamespace {
        id,
        root: EntryId::from_random(seed(n) + 90),
        owner: None,
        members: members.iter().map(|(n, relation)| new_member(*n, *relation)).collect(),
        default: Relation::VIEWER,
        seed: seed(n),
        key: None,
    };
    change_namespace(name, NamespaceOp::Create(new))
}

pub fn add_member(name: &str, n: u8, relation: Option<Relation>, nth: u64) -> Action {
    change_namespace(name, NamespaceOp::AddMember { member: new_member(n, relation), seed: seed(nth) })
}

pub fn remove_member(name: &str, n: u8) -> Action {
    change_namespace(name, NamespaceOp::RemoveMember { member: tenant_id(n).to_string() })
}

pub fn join(name: &str, nth: u64) -> Action {
    change_namespace(name, NamespaceOp::Join { seed: seed(nth) })
}

/// A put of a file with content `n`.
pub fn file(path: &str, n: u64) -> Action {
    let (entry_id, directory_seed) = (EntryId::from_random(seed(n) + 80), seed(n) + 81);
    Action::PutFile(PutFile { entry_id, directory_seed, ..put(path, with_copy(n, n.into())) })
}

impl MultiTenant<'_> {
    /// Resolves a path of tenant `n` through a mount.
    pub fn resolve_mount(&self, n: u8, path: &str) -> Result<Option<(TenantId, String)>, ErrorCode> {
        let caller = Caller { token: token(n), tree: None };
        view(self.engine, |rows| code(mounted(rows, caller, path)))
    }

    /// The number of changes that tenant `n` reads from the feed of another tenant or a shared namespace.
    pub fn feed_length(&self, n: u8, tree: u8) -> Result<usize, ErrorCode> {
        let caller = Caller { token: token(n), tree: Some(tenant_id(tree)) };
        let request = ChangesQuery { since: Since::Oldest, prefix: String::new(), limit: 0 };
        view(self.engine, |rows| code(changes(rows, caller, &request))).map(|page| page.changes.len())
    }
}

/// Checks that every member of a shared namespace has its mount and exactly its own grant on the root.
pub fn audit_namespaces(all: &MemoryRows) {
    let exists = |tenant: TenantId| all.contains_key(&keys::tenant(tenant));
    let mut mounts = BTreeSet::new();
    for (key, row) in rows_of::<EntryRow>(all, Family::Entry) {
        if let Some(to) = row.link_target().filter(|_| row.is_mount() && exists(tenant_in_key(&key))) {
            let path = String::from_utf8(keys::entry_path(&key).to_vec()).unwrap();
            mounts.insert((to.tenant, tenant_in_key(&key), path));
        }
    }
    let mut member_count = 0;
    for (key, row) in rows_of::<MemberRow>(all, Family::NamespaceMember) {
        let (namespace, tenant) = (tenant_in_key(&key), last_id(&key).unwrap());
        if !exists(tenant) || !exists(namespace) {
            continue;
        }
        member_count += 1;
        assert!(
            all.contains_key(&membership(tenant, row.has_joined, namespace)),
            "member has no membership index row"
        );
        let name = TenantRow::decode(&all[&keys::tenant(namespace)]).unwrap().name;
        assert!(
            !row.has_joined || mounts.contains(&(namespace, tenant, name)),
            "the namespace is mounted at its mount path"
        );
        let root = EntryRow::decode(&all[&keys::entry(namespace, b"")]).unwrap();
        let object = Object { kind: Kind::Entry, id: Id(*root.id.as_bytes()) };
        let members = Object { kind: Kind::Tenant, id: Id(*tenant.as_bytes()) };
        let subject = Subject::Set(Userset { object: members, relation: Relation::MEMBER });
        for relation in [Relation::OWNER, Relation::EDITOR, Relation::VIEWER] {
            let tuple = Tuple { userset: Userset { object, relation }, subject };
            let has_grant = all.contains_key(&grants::grant(namespace, &tuple));
            assert_eq!(has_grant, row.has_joined && relation == row.relation, "{relation}");
        }
    }
    let index_keys = rows_of::<EmptyValue>(all, Family::Membership).into_iter();
    let index_keys =
        index_keys.filter(|(key, _)| exists(tenant_in_key(key)) && exists(last_id(key).unwrap()));
    let index_keys: Vec<_> =
        index_keys.map(|(key, _)| member(last_id(&key).unwrap(), tenant_in_key(&key))).collect();
    assert!(
        index_keys.len() == member_count && index_keys.iter().all(|key| all.contains_key(key)),
        "memberships"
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
    for n in [2, 3] {
        driver.act(n, join("c", 10 + u64::from(n))).unwrap();
    }
    assert_eq!(driver.act(4, join("c", 19)), Err(ErrorCode::NotFound));
    driver.engine.restart(true);

    driver.act_in(3, NAMESPACE, file("dir/f", 20)).unwrap();
    assert_eq!(driver.act_in(2, NAMESPACE, file("dir/f", 21)), Err(ErrorCode::Forbidden));
    assert_eq!(driver.act_in(4, NAMESPACE, file("dir/f", 22)), Err(ErrorCode::NotFound));
    for n in [1, 2, 3] {
        assert_eq!(
            (driver.resolved_size(n, NAMESPACE, "dir/f"), driver.resolved_size(n, n, "shared/c/dir/f")),
            (Ok(120), Ok(120))
        );
        assert_eq!(driver.feed_length(n, NAMESPACE), Ok(2));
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
        "not in the caller's own tree"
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
    let found = |n| driver.resolved_size(n, n, "shared/c/dir/g");
    assert_eq!((found(2), found(1)), (Err(ErrorCode::LinkDangling), Err(ErrorCode::NotFound)));
    driver.act(2, create("c", tenant_id(NAMESPACE + 1), &[], 40)).unwrap();
    driver.sweep();
    assert_eq!(driver.counters().references, 0);
    let (joined, left_event) =
        ((AuditAction::JoinNamespace, mount_path("c")), (AuditAction::LeaveNamespace, mount_path("c")));
    assert_eq!(
        driver.share_events(2),
        [joined.clone(), left_event.clone(), joined.clone(), left_event, joined]
    );
}
