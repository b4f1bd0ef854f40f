//! Tests of users and groups: management, access and deletion.

use std::cell::Cell;
use std::collections::BTreeSet;

use hay_common::audit::{Action as Deed, Chain, Stream};
use hay_permissions::{Id, Kind, Object, Relation, Subject, Tuple, Userset};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::permissions::Counted;
use super::tenants::{code, create_key, end, id, revoke};
use super::*;
use crate::apply::apply;
use crate::audit::query::{AuditQuery, audit as log_of};
use crate::feed::query::{ChangesQuery, Since, changes};
use crate::model::audited::verified;
use crate::model::market::{Market, of, share_of, token as own};
use crate::model::staff::{
    add, card, create, delete_principal, give, group, lets_users_in, permit, person, remove, set_role, user,
};
use crate::people::query::{WhichPeople, people};
use crate::permissions::query::{WhichGrants, check, list};
use crate::permissions::{Grantee, Permit, PermitChange, subject_of};
use crate::rows::Batch;
use crate::schema::grants;
use crate::schema::keys::Family;
use crate::schema::people::principal;
use crate::shares::query::list as shares;
use crate::shares::{Sharing, SharingChange};
use crate::tenants::query::{WhichTenants, tenant_keys, tenants};

const MEMBER: Sort = Sort::User(Role::Member);
const MANAGER: Sort = Sort::User(Role::Manager);

#[test]
fn a_user_may_what_he_is_granted_until_he_is_gone() {
    lets_users_in(&mut MemoryRows::new());
}

/// The first tenant with its manager `eve`, who has the token `card(2)`.
fn managed(rows: &mut MemoryRows) -> Market<'_> {
    let mut market = Market::open(rows, 2);
    market.people(TOKEN, create(2, "eve", MANAGER)).unwrap();
    market.people(TOKEN, give(2, "eve", Access::Write)).unwrap();
    market
}

#[test]
fn managers_say_who_the_users_are_and_nothing_else() {
    let mut rows = MemoryRows::new();
    let mut market = managed(&mut rows);
    market.people(card(2), create(1, "ann", MEMBER)).unwrap();
    market.people(card(2), give(1, "ann", Access::Read)).unwrap();
    for (wanted, refused) in [
        (create(1, "other", MEMBER), ErrorCode::InvalidArgument),
        (create(3, "ann", MEMBER), ErrorCode::AlreadyExists),
        (create(3, "a/b", Sort::Group), ErrorCode::InvalidArgument),
        (create(3, &id(3).to_string(), MEMBER), ErrorCode::InvalidArgument),
        (give(1, "ann", Access::Read), ErrorCode::AlreadyExists),
        (give(9, "nobody", Access::Read), ErrorCode::NotFound),
        (add("ann", user("ann")), ErrorCode::NotFound),
        (remove("nobody", user("ann")), ErrorCode::NotFound),
        (delete_principal(group("ann")), ErrorCode::NotFound),
        (set_role("nobody", Role::Manager), ErrorCode::NotFound),
    ] {
        let before = dump(market.engine);
        assert_eq!(market.people(card(2), wanted.clone()), Err(refused), "{wanted:?}");
        assert_eq!(dump(market.engine), before);
    }
    // A group may have the same name as a user, but cannot contain itself.
    market.people(card(2), create(3, "ann", Sort::Group)).unwrap();
    assert_eq!(market.people(card(2), add("ann", group("ann"))), Err(ErrorCode::InvalidArgument));
    assert_eq!(market.people(card(2), remove("ann", user("ann"))), Err(ErrorCode::NotFound));

    let Change::People { change, .. } = create(7, "x", MEMBER) else { panic!("a user") };
    let elsewhere = super::tenants::change(Change::People { tenant: of(2), change });
    for action in [
        elsewhere,
        super::tenants::create("more", 77),
        create_key(of(1), "more", 99, Access::Write),
        revoke(of(1), "key"),
        end(of(2)),
    ] {
        assert_eq!(market.by(card(2), action.clone()), Err(ErrorCode::Forbidden), "{action:?}");
    }
    assert_eq!(market.by(card(2), revoke(of(1), "card 1")), Ok(Answer::Done));
    assert_eq!(market.sees(card(1), 1, ""), Err(ErrorCode::Unauthenticated));

    // A manager's read-only key cannot manage users.
    market.people(card(2), give(4, "eve", Access::Read)).unwrap();
    assert_eq!(market.people(card(4), create(9, "x", MEMBER)), Err(ErrorCode::Forbidden));
    assert_eq!(market.sees(card(4), 1, ""), Ok(0));
}

#[test]
fn what_is_the_tenants_business_its_members_are_not_told() {
    let mut rows = MemoryRows::new();
    let mut market = managed(&mut rows);
    market.people(card(2), create(1, "ann", MEMBER)).unwrap();
    market.people(card(2), give(1, "ann", Access::Write)).unwrap();
    market.stores(own(1), "d/a", 1).unwrap();
    // This holds even if the user may read the whole tree.
    for granted in [false, true] {
        if granted {
            market.act(1, permit("", Grantee::Named(user("ann")), Relation::OWNER)).unwrap();
        }
        let all = AuditQuery::default();
        let since = ChangesQuery { since: Since::Oldest, prefix: String::new(), limit: 0 };
        for (n, expected) in [(1, Err(ErrorCode::Forbidden)), (2, Ok(()))] {
            let caller = Caller { token: card(n), tree: None };
            view(market.engine, |rows| {
                let told = [
                    code(tenants(rows, &card(n), &WhichTenants::Own)).map(drop),
                    code(tenant_keys(rows, &card(n), of(1), "", 0)).map(drop),
                    code(people(rows, &card(n), of(1), &WhichPeople::Users, (&[], 0))).map(drop),
                    code(log_of(rows, &card(n), &all)).map(drop),
                    code(changes(rows, caller, &since)).map(drop),
                    code(shares(rows, caller, None, 0)).map(drop),
                ];
                assert_eq!(told, [expected; 6], "{granted}, card {n}");
            });
        }
    }
    // A user who is an owner can still grant access, but cannot create shares.
    market.by(card(1), permit("d", Grantee::Everybody, Relation::VIEWER)).unwrap();
    let change = SharingChange::Create(share_of("d/a", 1));
    let share = Action::Sharing(Sharing { change, idempotency: None });
    assert_eq!(market.by(card(1), share), Err(ErrorCode::Forbidden));
}

#[test]
fn other_tenants_name_users_and_groups_by_their_ids() {
    let mut rows = MemoryRows::new();
    let mut market = managed(&mut rows);
    market.people(card(2), create(1, "ann", MEMBER)).unwrap();
    market.people(card(2), create(3, "staff", Sort::Group)).unwrap();
    market.stores(own(1), "d/a", 1).unwrap();
    let (ann, staff) = (Grantee::Named(user("ann")), Grantee::Named(group("staff")));
    for to in [&ann, &staff, &Grantee::Tenant { name: "t2".into() }] {
        market.act(1, permit("d", to.clone(), Relation::OWNER)).unwrap();
    }
    let caller = Caller { token: own(2), tree: Some(of(1)) };
    // Another tenant must not learn whether a user name exists.
    let named = market.in_tree(caller, permit("d/a", ann.clone(), Relation::VIEWER));
    assert_eq!(named, Err(ErrorCode::Forbidden));
    let by_id = |n| Grantee::Key { tenant: "t1".into(), principal: person(n) };
    market.in_tree(caller, permit("d/a", by_id(3), Relation::VIEWER)).unwrap();

    let shown = |market: &Market<'_>, caller| {
        view(market.engine, |rows| {
            let (grants, _) = list(rows, caller, &WhichGrants::At("d".into())).unwrap();
            grants.into_iter().map(|grant| grant.to).collect::<Vec<_>>()
        })
    };
    let second = Grantee::Tenant { name: "t2".into() };
    assert_eq!(shown(&market, Caller { token: own(1), tree: None }), [second.clone(), staff, ann.clone()]);
    assert_eq!(shown(&market, caller), [second, by_id(3), by_id(1)]);
    view(market.engine, |rows| {
        let asked = code(check(rows, caller, "d", Relation::VIEWER, Some(&ann)));
        assert_eq!(asked, Err(ErrorCode::Forbidden));
        assert_eq!(code(check(rows, caller, "d", Relation::OWNER, Some(&by_id(1)))), Ok(true));
        let own = Caller { token: own(1), tree: None };
        assert_eq!(code(check(rows, own, "", Relation::VIEWER, Some(&ann))), Ok(false));
        let eve = Grantee::Named(user("eve"));
        assert_eq!(code(check(rows, own, "", Relation::OWNER, Some(&eve))), Ok(true));
    });
    // A deleted group's grants in its own tree went with it. Those in other trees can be revoked by its id.
    market.stores(own(2), "e", 2).unwrap();
    market.act(2, permit("e", by_id(3), Relation::VIEWER)).unwrap();
    market.people(card(2), delete_principal(group("staff"))).unwrap();
    let take_back = |path: &str| {
        let change = PermitChange::Revoke { relation: None };
        Action::Permit(Permit { path: path.into(), to: by_id(3), change, idempotency: None })
    };
    assert_eq!(market.act(1, take_back("d/a")), Err(ErrorCode::NotFound));
    assert_eq!(market.act(2, take_back("e")), Ok(Answer::Done));
}

#[test]
fn who_may_come_in_is_in_the_audit_log() {
    let mut rows = MemoryRows::new();
    let mut market = managed(&mut rows);
    for change in [
        create(1, "ann", MEMBER),
        create(3, "staff", Sort::Group),
        add("staff", user("ann")),
        give(1, "ann", Access::Read),
        remove("staff", user("ann")),
        set_role("ann", Role::Manager),
        delete_principal(group("staff")),
    ] {
        market.people(card(2), change).unwrap();
    }
    market.by(card(2), revoke(of(1), "card 1")).unwrap();
    market.people(card(2), delete_principal(user("ann"))).unwrap();
    let log = verified(&rows, 0);
    let told = log[&Chain { tenant: of(1), stream: Stream::Permissions }].as_ref().unwrap();
    let told: Vec<_> =
        told.iter().map(|record| (record.event.action, &*record.event.object)).skip(2).collect();
    let expected = [
        (Deed::CreateUser, "ann"),
        (Deed::CreateGroup, "staff"),
        (Deed::AddMember, "staff"),
        (Deed::CreateKey, "card 1"),
        (Deed::RemoveMember, "staff"),
        (Deed::SetRole, "ann"),
        (Deed::DeleteGroup, "staff"),
        (Deed::RevokeKey, "card 1"),
        (Deed::DeleteUser, "ann"),
    ];
    assert_eq!(told, expected);
}

/// Arbitrarily nested groups, checked against a naive transitive closure.
#[test]
fn random_groups_let_in_whom_they_should() {
    const USERS: u8 = 4;
    const GROUPS: u8 = 5;
    let mut allowed = 0;
    for seed in 0..12 {
        println!("seed {seed}");
        let mut rng = StdRng::seed_from_u64(seed);
        let mut rows = MemoryRows::new();
        let mut market = managed(&mut rows);
        for n in 10..10 + USERS {
            market.people(TOKEN, create(n, &format!("u{n}"), MEMBER)).unwrap();
            market.people(TOKEN, give(n, &format!("u{n}"), Access::Write)).unwrap();
        }
        for n in 0..GROUPS {
            market.people(TOKEN, create(n + 50, &format!("g{n}"), Sort::Group)).unwrap();
            market.stores(own(1), &format!("f{n}"), u64::from(n) + 1).unwrap();
            let to = Grantee::Named(group(&format!("g{n}")));
            market.act(1, permit(&format!("f{n}"), to, Relation::VIEWER)).unwrap();
        }
        // (group, whether the member is a group, member)
        let mut held: BTreeSet<(u8, bool, u8)> = BTreeSet::new();
        for _ in 0..60 {
            let (into, is_group) = (rng.random_range(0..GROUPS), rng.random());
            let member =
                if is_group { rng.random_range(0..GROUPS) } else { rng.random_range(10..10 + USERS) };
            if is_group && member == into {
                continue;
            }
            let named = if is_group { group(&format!("g{member}")) } else { user(&format!("u{member}")) };
            let (place, into) = ((into, is_group, member), format!("g{into}"));
            if rng.random() {
                market.people(card(2), add(&into, named)).unwrap();
                held.insert(place);
            } else {
                assert_eq!(market.people(card(2), remove(&into, named)).is_ok(), held.remove(&place));
            }
            for n in 10..10 + USERS {
                let mut groups: BTreeSet<u8> = BTreeSet::new();
                for _ in 0..=GROUPS {
                    let is_in = |(_, is_group, member): &&(u8, bool, u8)| {
                        if *is_group { groups.contains(member) } else { *member == n }
                    };
                    groups = held.iter().filter(is_in).map(|(group, ..)| *group).collect();
                }
                for g in 0..GROUPS {
                    let sees = market.sees(card(n), 1, &format!("f{g}")).is_ok();
                    assert_eq!(sees, groups.contains(&g), "u{n} and g{g} of {held:?}");
                    allowed += u32::from(sees);
                }
            }
        }
        let tuples = rows_of::<GrantRow>(&dump(&rows), Family::Grant);
        assert_eq!(tuples.len(), held.len() + usize::from(GROUPS));
    }
    assert!(allowed > 1_000, "{allowed}");
}

/// Adds `ann` to `groups` groups. With `hold_each_other`, the groups and `staff` instead all contain each
/// other. Writes rows directly, because commands would be slow.
fn join_many(rows: &mut MemoryRows, groups: u128, hold_each_other: bool) {
    let all = (1..=groups).map(|n| PrincipalId::from_random(n << 32));
    let all: Vec<_> = all.chain([person(3)]).collect();
    for id in &all {
        let row = PrincipalRow { name: id.to_string(), created_ms: 0, sort: Sort::Group };
        rows.insert(principal(of(1), *id), row.encode());
        let members: Vec<_> = match hold_each_other {
            true => all.iter().filter(|other| *other != id).map(|other| (*other, true)).collect(),
            false => vec![(person(1), false)],
        };
        let Subject::Set(held) = subject_of((*id, true)) else { panic!("a group") };
        for member in members {
            let tuple = Tuple { of: held, subject: subject_of(member) };
            rows.insert(grants::held(of(1), of(1), &tuple), HeldRow { expires_ms: None }.encode());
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
fn who_is_in_very_many_groups_keeps_nobody_waiting() {
    let (directory, ids) = ("d/".repeat(20), 77u128 << 100);
    let file = put(&format!("{directory}new"), with_copy(2, 9_002));
    let file = PutFile { entry_id: EntryId::from_random(ids), directory_seed: ids + 1, ..file };
    let (everybody, others) = (Grantee::Everybody, Grantee::Tenant { name: "t2".to_owned() });
    let (ann, staff) = (Grantee::Named(user("ann")), Grantee::Named(group("staff")));
    // The viewer of every directory, the editor of the outermost, and the expected result for `ann`.
    let cases = [
        (&everybody, &staff, Err(ErrorCode::Forbidden)),
        (&everybody, &ann, Ok(())),
        // This is the first of the user's grants to be found, so no search is needed.
        (&others, &staff, Ok(())),
    ];
    let sizes = [(400, false), (110, true)];
    for ((groups, hold_each_other), (viewer, editor, told)) in
        sizes.into_iter().flat_map(|size| cases.map(|case| (size, case)))
    {
        let mut rows = MemoryRows::new();
        let mut market = managed(&mut rows);
        for change in [
            create(1, "ann", MEMBER),
            give(1, "ann", Access::Write),
            create(3, "staff", Sort::Group),
            add("staff", user("ann")),
        ] {
            market.people(card(2), change).unwrap();
        }
        market.stores(own(1), &format!("{directory}old"), 1).unwrap();
        for depth in 1..=20 {
            market.act(1, permit(&"d/".repeat(depth), viewer.clone(), Relation::VIEWER)).unwrap();
        }
        market.act(1, permit("d/", editor.clone(), Relation::EDITOR)).unwrap();
        let command = ClientCommand { token: card(1), ..market.command(Action::PutFile(file.clone())) };
        join_many(&mut rows, groups, hold_each_other);
        for (version, expected) in [(4, Ok(())), (5, told)] {
            use_version(&mut rows, version);
            let counted = Counted(&rows, Cell::default());
            let caller = Caller { token: card(1), tree: None };
            let asked = code(query::check_put(&counted, caller, &file, None, None)).map(drop);
            let looks = counted.1.take();
            let proposal = Proposal { wall_ms: START_MS, op: Op::Client(command.clone()) };
            let done = match apply(&mut Batch::over(&counted), &proposal).unwrap() {
                Reply::Client(done) => done.map(drop).map_err(|failure| failure.code),
                other => panic!("{other:?}"),
            };
            let case = format!("{groups} groups, {viewer} and {editor}, version {version}");
            assert_eq!((asked, done), (expected, expected), "{case}");
            let may = code(check(&rows, caller, &directory, Relation::EDITOR, None));
            assert_eq!(may, Ok(expected.is_ok()), "{case}");
            for looks in [looks, counted.1.take()] {
                let is_bounded = looks < PERMISSION_READS_MAX as usize + 1_500;
                assert!(is_bounded || version < 5, "{looks} rows: {case}");
            }
        }
    }
}

/// Under an older version the reply must match that of older filers, because each of them stores it.
#[test]
fn who_may_only_see_is_told_so_however_many_grants_are_over() {
    const GROUPS: u128 = 600;
    let mut rows = MemoryRows::new();
    let mut market = managed(&mut rows);
    market.people(card(2), create(1, "ann", MEMBER)).unwrap();
    market.people(card(2), give(1, "ann", Access::Write)).unwrap();
    let directories: Vec<_> = (1..=20).map(|depth| "d/".repeat(depth)).collect();
    market.stores(own(1), &format!("{}old", directories[19]), 1).unwrap();
    for directory in &directories {
        let others = Grantee::Tenant { name: "t2".to_owned() };
        market.act(1, permit(directory, others, Relation::VIEWER)).unwrap();
    }
    market.act(1, permit("d/", Grantee::Named(user("ann")), Relation::VIEWER)).unwrap();
    let file = put(&format!("{}new", directories[19]), with_copy(2, 9_002));
    let command = ClientCommand { token: card(1), ..market.command(Action::PutFile(file)) };
    join_many(&mut rows, GROUPS, false);
    let (by, path) = (person(2), String::new());
    let over = GrantRow { expires_ms: Some(1), made_ms: 0, by, holder: of(1), path }.encode();
    for directory in &directories {
        let entry = EntryRow::decode(&rows[&keys::entry(of(1), directory.as_bytes())]).unwrap();
        let object = Object { kind: Kind::Entry, id: Id(*entry.id.as_bytes()) };
        for n in 1..=GROUPS {
            let subject = subject_of((PrincipalId::from_random(n << 32), true));
            let tuple = Tuple { of: Userset { object, relation: Relation::VIEWER }, subject };
            rows.insert(grants::grant(of(1), &tuple), over.clone());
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
