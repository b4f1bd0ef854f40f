//! Engine conformance tests for shared namespaces: access is checked after each step.

use hay_common::audit::Action as Deed;
use hay_permissions::{Id, Kind, Object, Relation, Subject, Tuple, Userset};

use super::linked::{grant, revoke};
use super::market::{Market, code, of, token};
use super::*;
use crate::feed::query::{ChangesQuery, Since, changes};
use crate::schema::grants;
use crate::schema::spaces::{MemberRow, last_id, member, membership, mount_path};
use crate::spaces::{ChangeSpace, NewMember, NewSpace, SpaceDeed, mounted};

/// The shared namespace of most tests, used in place of a tenant number.
pub const SPACE: u8 = 200;

/// A seed for ids. No other id in these tests has bit 40 set.
fn seed(n: u64) -> u128 {
    (u128::from(n) << 96) | (1 << 40)
}

pub fn space(name: &str, deed: SpaceDeed) -> Action {
    let change = Change::Space(ChangeSpace { name: name.to_owned(), deed });
    Action::Administer(Administer { change, idempotency: None })
}

fn member_named(n: u8, relation: Option<Relation>) -> NewMember {
    NewMember { tenant: of(n).to_string(), relation }
}

/// Members are viewers by default.
pub fn create(name: &str, id: TenantId, members: &[(u8, Option<Relation>)], n: u64) -> Action {
    let new = NewSpace {
        id,
        root: EntryId::from_random(seed(n) + 90),
        owner: None,
        members: members.iter().map(|(n, relation)| member_named(*n, *relation)).collect(),
        default: Relation::VIEWER,
        seed: seed(n),
        key: None,
    };
    space(name, SpaceDeed::Create(new))
}

pub fn admit(name: &str, n: u8, relation: Option<Relation>, nth: u64) -> Action {
    space(name, SpaceDeed::Admit { member: member_named(n, relation), seed: seed(nth) })
}

pub fn dismiss(name: &str, n: u8) -> Action {
    space(name, SpaceDeed::Dismiss { member: of(n).to_string() })
}

pub fn join(name: &str, nth: u64) -> Action {
    space(name, SpaceDeed::Join { seed: seed(nth) })
}

/// A put of a file with content `n`.
pub fn file(path: &str, n: u64) -> Action {
    let (entry_id, directory_seed) = (EntryId::from_random(seed(n) + 80), seed(n) + 81);
    Action::PutFile(PutFile { entry_id, directory_seed, ..put(path, with_copy(n, n.into())) })
}

impl Market<'_> {
    /// Resolves a path of tenant `n` through a mount.
    pub fn leads(&self, n: u8, path: &str) -> Result<Option<(TenantId, String)>, ErrorCode> {
        let caller = Caller { token: token(n), tree: None };
        view(self.engine, |rows| code(mounted(rows, caller, path)))
    }

    /// The number of changes that tenant `n` reads from the feed of another tenant or a shared namespace.
    pub fn hears(&self, n: u8, tree: u8) -> Result<usize, ErrorCode> {
        let caller = Caller { token: token(n), tree: Some(of(tree)) };
        let wanted = ChangesQuery { since: Since::Oldest, prefix: String::new(), limit: 0 };
        view(self.engine, |rows| code(changes(rows, caller, &wanted))).map(|page| page.changes.len())
    }
}

/// Checks that every member of a shared namespace has its mount and exactly its own grant on the root.
pub fn audit_spaces(all: &MemoryRows) {
    let is_there = |tenant: TenantId| all.contains_key(&keys::tenant(tenant));
    let mut mounts = BTreeSet::new();
    for (key, row) in rows_of::<EntryRow>(all, Family::Entry) {
        if let Some(to) = row.leads_to().filter(|_| row.is_mount() && is_there(tenant_in(&key))) {
            let path = String::from_utf8(keys::entry_path(&key).to_vec()).unwrap();
            mounts.insert((to.tenant, tenant_in(&key), path));
        }
    }
    let mut belong = 0;
    for (key, row) in rows_of::<MemberRow>(all, Family::SpaceMember) {
        let (space, tenant) = (tenant_in(&key), last_id(&key).unwrap());
        if !is_there(tenant) || !is_there(space) {
            continue;
        }
        belong += 1;
        assert!(all.contains_key(&membership(tenant, row.has_joined, space)), "a member that does not know");
        let name = TenantRow::decode(&all[&keys::tenant(space)]).unwrap().name;
        assert!(!row.has_joined || mounts.contains(&(space, tenant, name)), "it is mounted where it belongs");
        let root = EntryRow::decode(&all[&keys::entry(space, b"")]).unwrap();
        let object = Object { kind: Kind::Entry, id: Id(*root.id.as_bytes()) };
        let members = Object { kind: Kind::Tenant, id: Id(*tenant.as_bytes()) };
        let subject = Subject::Set(Userset { object: members, relation: Relation::MEMBER });
        for relation in [Relation::OWNER, Relation::EDITOR, Relation::VIEWER] {
            let tuple = Tuple { of: Userset { object, relation }, subject };
            let is_let_in = all.contains_key(&grants::grant(space, &tuple));
            assert_eq!(is_let_in, row.has_joined && relation == row.relation, "{relation}");
        }
    }
    let known = rows_of::<Mark>(all, Family::Membership).into_iter();
    let known = known.filter(|(key, _)| is_there(tenant_in(key)) && is_there(last_id(key).unwrap()));
    let known: Vec<_> = known.map(|(key, _)| member(last_id(&key).unwrap(), tenant_in(&key))).collect();
    assert!(known.len() == belong && known.iter().all(|key| all.contains_key(key)), "memberships");
}

/// Runs the shared namespace conformance tests on an engine.
pub fn tenants_use_a_space(engine: &mut dyn Engine) {
    let mut market = Market::open(engine, 4);
    market.put(2, "shared/own", NewContent::Empty);
    let members = [(2, None), (3, Some(Relation::EDITOR))];
    market.act(1, create("c", of(SPACE), &members, 1)).unwrap();
    assert_eq!(market.leads(1, "shared/c/a/b"), Ok(Some((of(SPACE), "a/b".to_owned()))));
    // An invitee has no access until it joins.
    assert_eq!((market.leads(2, "shared/c"), market.hears(2, SPACE)), (Ok(None), Err(ErrorCode::NotFound)));
    assert_eq!(market.act(2, file("shared/c/early", 9)), Err(ErrorCode::Forbidden));
    for n in [2, 3] {
        market.act(n, join("c", 10 + u64::from(n))).unwrap();
    }
    assert_eq!(market.act(4, join("c", 19)), Err(ErrorCode::NotFound));
    market.engine.restart(true);

    market.act_in(3, SPACE, file("dir/f", 20)).unwrap();
    assert_eq!(market.act_in(2, SPACE, file("dir/f", 21)), Err(ErrorCode::Forbidden));
    assert_eq!(market.act_in(4, SPACE, file("dir/f", 22)), Err(ErrorCode::NotFound));
    for n in [1, 2, 3] {
        assert_eq!(
            (market.finds(n, SPACE, "dir/f"), market.finds(n, n, "shared/c/dir/f")),
            (Ok(120), Ok(120))
        );
        assert_eq!(market.hears(n, SPACE), Ok(2));
    }
    assert_eq!(market.finds(4, SPACE, "dir/f"), Err(ErrorCode::NotFound));

    // An owner can grant more on a directory, but only to members.
    market.act_in(1, SPACE, grant("dir", 2, Relation::EDITOR)).unwrap();
    market.act_in(2, SPACE, file("dir/g", 23)).unwrap();
    assert_eq!(market.act_in(1, SPACE, grant("dir", 4, Relation::VIEWER)), Err(ErrorCode::InvalidArgument));
    assert_eq!(market.act_in(1, SPACE, revoke("", 2)), Err(ErrorCode::InvalidArgument));

    // The namespace has its own quota.
    let quota = Quota { hard_bytes: Some(300), ..Quota::default() };
    market.administer(Change::SetQuota { tenant: of(SPACE), quota }).unwrap();
    assert_eq!(market.act_in(3, SPACE, file("more", 24)), Err(ErrorCode::QuotaExceeded));
    market.put(3, "more", with_copy(24, 24));

    // A removed member immediately loses all its grants there.
    market.act(1, dismiss("c", 2)).unwrap();
    assert_eq!(market.finds(2, SPACE, "dir/g"), Err(ErrorCode::NotFound));
    assert_eq!(market.finds(2, 2, "shared/c/dir/g"), Err(ErrorCode::LinkRevoked));
    assert_eq!(market.act(2, file("shared/c/dir/g", 33)), Err(ErrorCode::IsLink), "not in his own tree");
    market.act(1, admit("c", 2, None, 30)).unwrap();
    market.act(2, join("c", 31)).unwrap();
    assert_eq!(market.act_in(2, SPACE, file("dir/g", 32)), Err(ErrorCode::Forbidden));
    market.administer(Change::DeleteTenant { tenant: of(3) }).unwrap();
    market.sweep();
    assert_eq!(market.finds(2, SPACE, "dir/g"), Ok(123));

    market.act(1, space("c", SpaceDeed::Delete)).unwrap();
    assert_eq!((market.leads(2, "shared/c"), market.leads(1, "shared/c")), (Ok(None), Ok(None)));
    let found = |n| market.finds(n, n, "shared/c/dir/g");
    assert_eq!((found(2), found(1)), (Err(ErrorCode::LinkDangling), Err(ErrorCode::NotFound)));
    market.act(2, create("c", of(SPACE + 1), &[], 40)).unwrap();
    market.sweep();
    assert_eq!(market.counters().references, 0);
    let (came, gone) = ((Deed::JoinNamespace, mount_path("c")), (Deed::LeaveNamespace, mount_path("c")));
    assert_eq!(market.told(2), [came.clone(), gone.clone(), came.clone(), gone, came]);
}
