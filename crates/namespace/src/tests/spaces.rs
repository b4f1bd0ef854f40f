//! Tests of shared namespaces: creation, membership and mounts.

use std::collections::{BTreeMap, BTreeSet};

use hay_common::audit::{Action as Deed, Chain, Stream};
use hay_common::encryption::{Encryption, WrappedKey};
use hay_common::ids::DomainKeyId;
use hay_permissions::Relation;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::encryption::{self, SetEncryption};
use crate::limits::{SPACE_INVITATIONS_FROM_ONE_MAX, SPACE_MEMBERS_MAX};
use crate::model::audited::verified;
use crate::model::linked::{grant, link};
use crate::model::market::{Market, code, of, share_of, token};
use crate::model::spaces::{SPACE, admit, create, dismiss, file, join, space, tenants_use_a_space};
use crate::model::staff::{card, person};
use crate::people::{Named, PeopleChange};
use crate::permissions::{Grantee, Permit, PermitChange};
use crate::shares::{Sharing, SharingChange};
use crate::spaces::query::{SpaceInfo, WhichSpaces, spaces};
use crate::spaces::{ChangeSpace, NewSpace, SpaceDeed, mounted};
use crate::tenants::{NewKey, NewSecret};

const EDITOR: Option<Relation> = Some(Relation::EDITOR);
const OWNER: Option<Relation> = Some(Relation::OWNER);

fn leave(name: &str) -> Action {
    space(name, SpaceDeed::Leave)
}

fn end(name: &str) -> Action {
    space(name, SpaceDeed::Delete)
}

fn rename(from: &str, to: &str, replace: bool) -> Action {
    Action::Rename(Rename {
        from: from.to_owned(),
        to: to.to_owned(),
        replace,
        condition: Condition::default(),
        directory_seed: 0x5000,
        at_once: 10,
        idempotency: None,
    })
}

/// A shared namespace `c` owned by tenant 1, with tenant 2 as an editor.
fn two(rows: &mut MemoryRows) -> Market<'_> {
    let mut market = Market::open(rows, 3);
    market.act(1, create("c", of(SPACE), &[(2, EDITOR)], 1)).unwrap();
    market.act(2, join("c", 2)).unwrap();
    market
}

fn told(market: &Market<'_>, token: TokenHash, which: &WhichSpaces) -> Result<Vec<SpaceInfo>, ErrorCode> {
    let caller = Caller { token, tree: None };
    view(market.engine, |rows| code(spaces(rows, caller, which))).map(|(found, _)| found)
}

#[test]
fn tenants_use_a_space_together() {
    tenants_use_a_space(&mut MemoryRows::new());
}

#[test]
fn names_that_are_taken_are_refused_whoever_has_them() {
    let mut rows = MemoryRows::new();
    let mut market = two(&mut rows);
    assert_eq!(market.act(3, create("c", of(201), &[], 5)), Err(ErrorCode::AlreadyExists));
    market.put(3, "shared/mine", NewContent::Empty);
    market.put(3, "shared/dir/f", NewContent::Empty);
    for name in ["mine", "dir"] {
        assert_eq!(market.act(3, create(name, of(201), &[], 5)), Err(ErrorCode::AlreadyExists), "{name}");
        // Adding a member as an administrator reports the conflict. An invitation does not inspect the
        // invitee's tree.
        let all = [(1, None), (3, None)];
        assert_eq!(market.by(TOKEN, create(name, of(201), &all, 5)), Err(ErrorCode::AlreadyExists));
        let id = of(if name == "dir" { 202 } else { 203 });
        market.act(1, create(name, id, &[(3, None)], if name == "dir" { 6 } else { 7 })).unwrap();
        assert_eq!(market.act(3, join(name, 8)), Err(ErrorCode::AlreadyExists));
    }
    market.act(3, rename("shared/mine", "shared/other", false)).unwrap();
    market.act(3, join("mine", 8)).unwrap();
    for name in ["", "a/b", "..", " a"] {
        assert_eq!(market.act(3, create(name, of(204), &[], 9)), Err(ErrorCode::InvalidArgument), "{name:?}");
    }
}

#[test]
fn one_tenant_can_not_fill_up_what_others_may_ask() {
    let mut rows = MemoryRows::new();
    let mut market = Market::open(&mut rows, 3);
    let max = SPACE_INVITATIONS_FROM_ONE_MAX as u8;
    for n in 0..max {
        market.act(1, create(&format!("s{n}"), of(100 + n), &[(2, None)], n.into())).unwrap();
    }
    let one_more = |members| create("more", of(99), members, 99);
    assert_eq!(market.act(1, one_more(&[(2, None)])), Err(ErrorCode::TooLarge));
    market.act(1, one_more(&[])).unwrap();
    assert_eq!(market.act(1, admit("more", 2, None, 98)), Err(ErrorCode::TooLarge));
    // Other tenants can still invite, and an administrator can still add the member.
    market.act(3, create("wanted", of(98), &[(2, None)], 97)).unwrap();
    market.by(TOKEN, admit("more", 2, None, 96)).unwrap();
    market.act(2, join("wanted", 95)).unwrap();
    // Accepted and declined invitations no longer count.
    market.act(1, create("last", of(97), &[], 94)).unwrap();
    for answer in [join("s0", 93), leave("s1")] {
        market.act(2, answer).unwrap();
    }
    market.act(1, admit("last", 2, None, 92)).unwrap();
}

#[test]
fn only_owners_and_administrators_say_who_belongs() {
    let mut rows = MemoryRows::new();
    let mut market = two(&mut rows);
    for action in [admit("c", 3, None, 5), dismiss("c", 1), end("c")] {
        assert_eq!(market.act(2, action.clone()), Err(ErrorCode::Forbidden));
        assert_eq!(market.act(3, action), Err(ErrorCode::NotFound), "nobody else hears that it is there");
    }
    assert_eq!(market.act(1, admit("c", 9, None, 5)), Err(ErrorCode::NotFound));
    for action in [leave("c"), dismiss("c", 1), admit("c", 1, EDITOR, 5)] {
        assert_eq!(market.act(1, action), Err(ErrorCode::PreconditionFailed), "nobody would own it");
    }
    market.act(1, admit("c", 2, OWNER, 5)).unwrap();
    market.act(1, leave("c")).unwrap();
    market.act(2, admit("c", 1, None, 6)).unwrap();
    assert_eq!(market.finds(1, 1, "shared/c/"), Err(ErrorCode::NotFound), "it is asked, as anybody");
    // An administrator adds a member immediately.
    market.by(TOKEN, admit("c", 3, None, 7)).unwrap();
    assert_eq!(market.finds(3, 3, "shared/c/"), Ok(0));

    let all = WhichSpaces::All { after: String::new(), limit: 0 };
    let own = |market: &Market<'_>, n| {
        let found = told(market, token(n), &all).unwrap();
        found.into_iter().map(|one| (one.name, one.own.map(|own| own.has_joined))).collect::<Vec<_>>()
    };
    assert_eq!(own(&market, 1), [("c".to_owned(), Some(false))]);
    assert_eq!(own(&market, 3), [("c".to_owned(), Some(true))]);
    market.act(3, leave("c")).unwrap();
    assert!(own(&market, 3).is_empty());
    let named = WhichSpaces::Named("c".to_owned());
    assert_eq!(told(&market, token(3), &named), Err(ErrorCode::NotFound));
    let members = |market: &Market<'_>| {
        let found = told(market, TOKEN, &named).unwrap().remove(0).members;
        found.into_iter().map(|(name, row)| (name, row.relation)).collect::<BTreeSet<_>>()
    };
    let one = |name: &str, relation| (name.to_owned(), relation);
    assert_eq!(members(&market), [one("t1", Relation::VIEWER), one("t2", Relation::OWNER)].into());
    // If its owner is deleted, the namespace remains, and an administrator picks a new owner.
    market.act(1, join("c", 8)).unwrap();
    market.administer(Change::DeleteTenant { tenant: of(2) }).unwrap();
    assert_eq!(members(&market), [one("t1", Relation::VIEWER)].into());
    assert_eq!(
        (market.act(1, end("c")), market.finds(1, 1, "shared/c/")),
        (Err(ErrorCode::Forbidden), Ok(0))
    );
    market.sweep();
    market.by(TOKEN, admit("c", 1, OWNER, 9)).unwrap();
    market.act(1, end("c")).unwrap();
}

#[test]
fn a_space_is_no_way_around_a_quota() {
    let mut rows = MemoryRows::new();
    let mut market = Market::open(&mut rows, 2);
    for quota in [
        Quota { hard_bytes: Some(5), ..Quota::default() },
        Quota { hard_objects: Some(5), ..Quota::default() },
    ] {
        market.administer(Change::SetQuota { tenant: of(1), quota }).unwrap();
        assert_eq!(market.act(1, create("c", of(SPACE), &[], 1)), Err(ErrorCode::Forbidden));
    }
    // An administrator can create it, and would set its quota.
    market.by(TOKEN, create("c", of(SPACE), &[(1, EDITOR)], 1)).unwrap();
    market.act_in(1, SPACE, file("f", 20)).unwrap();
    let many = vec![(1, None); SPACE_MEMBERS_MAX + 1];
    assert_eq!(market.act(2, create("d", of(201), &many, 2)), Err(ErrorCode::TooLarge));
}

#[test]
fn a_space_is_no_tenant() {
    let mut rows = MemoryRows::new();
    let mut market = two(&mut rows);
    let principal = PrincipalId::from_random(0x77);
    let key = || Change::CreateKey {
        tenant: of(SPACE),
        name: "k".into(),
        principal,
        token: TokenHash([250; 32]),
        access: Access::Write,
    };
    for change in [
        key(),
        Change::DeleteTenant { tenant: of(SPACE) },
        Change::SuspendTenant { tenant: of(SPACE) },
        Change::RenameTenant { tenant: of(SPACE), name: "other".into() },
    ] {
        assert_eq!(market.administer(change), Err(ErrorCode::NotFound));
    }
    assert_eq!(market.act(1, grant("", SPACE, Relation::VIEWER)), Err(ErrorCode::NotFound));
    let sums = view(market.engine, |rows| query::sums(rows).unwrap());
    assert!(sums.tenants.iter().all(|(_, name, _)| !name.contains('/')), "{:?}", sums.tenants);
    // A namespace cannot be shared by reference, and contains no links.
    market.act_in(2, SPACE, file("f", 20)).unwrap();
    let sharing = Sharing { change: SharingChange::Create(share_of("f", 1)), idempotency: None };
    let command = ClientCommand { token: TOKEN, ..market.command(Action::Sharing(sharing)) };
    match market.op(Op::ClientIn { tree: of(SPACE), command }) {
        Reply::Client(done) => assert_eq!(done.unwrap_err().code, ErrorCode::Forbidden),
        other => panic!("{other:?}"),
    }
    market.put(2, "own", NewContent::Empty);
    assert_eq!(market.act_in(2, SPACE, link(2, "own", "l", 21)), Err(ErrorCode::InvalidArgument));
    // A member may link into the namespace. The link closes when the member leaves.
    market.act(2, link(SPACE, "f", "named", 22)).unwrap();
    assert_eq!(market.finds(2, 2, "named"), Ok(120));
    market.act(2, leave("c")).unwrap();
    assert_eq!(market.finds(2, 2, "named"), Err(ErrorCode::LinkRevoked));
}

#[test]
fn a_mount_comes_and_goes_with_the_membership_alone() {
    let mut rows = MemoryRows::new();
    let mut market = two(&mut rows);
    market.act_in(2, SPACE, file("d/f", 20)).unwrap();
    market.put(2, "x", NewContent::Empty);
    market.put(2, "shared/own", NewContent::Empty);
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
        assert_eq!(market.act(2, action.clone()), Err(refused), "{action:?}");
    }
    assert_eq!(market.share(2, share_of("shared/c", 1)), Err(ErrorCode::Forbidden));
    market.act(2, delete("shared/own", false)).unwrap();
    market.act(2, leave("c")).unwrap();
    market.act(2, delete("shared/", true)).unwrap();
    // Inside the namespace, renames and deletes work as in any tree.
    market.act_in(1, SPACE, rename("d/", "e/", false)).unwrap();
    market.act_in(1, SPACE, delete("e/", true)).unwrap();
    assert_eq!(market.finds(1, 1, "shared/c/e/f"), Err(ErrorCode::NotFound));
}

#[test]
fn whoever_is_put_out_has_a_closed_mount_until_he_removes_it_or_joins_again() {
    let mut rows = MemoryRows::new();
    let mut market = two(&mut rows);
    market.act_in(1, SPACE, file("f", 20)).unwrap();
    let is_free = |market: &Market<'_>| market.finds(2, 2, "shared/c/f") == Err(ErrorCode::NotFound);
    let ways = [
        leave("c"),
        delete("shared/c", false),
        delete("shared/", true),
        rename("shared/c", "old", false),
        rename("shared/", "older/", false),
    ];
    for (nth, way) in (30..).step_by(2).zip(ways) {
        market.act(1, dismiss("c", 2)).unwrap();
        assert_eq!(market.finds(2, 2, "shared/c/f"), Err(ErrorCode::LinkRevoked));
        assert_eq!(market.act(2, file("shared/c/new", 21)), Err(ErrorCode::IsLink));
        // Rejoining reopens the mount.
        market.by(TOKEN, admit("c", 2, None, nth)).unwrap();
        assert_eq!(market.finds(2, 2, "shared/c/f"), Ok(120));
        market.act(1, dismiss("c", 2)).unwrap();
        market.act(2, way.clone()).unwrap();
        assert!(is_free(&market), "{way:?}");
        assert_eq!(market.act(2, leave("c")), Err(ErrorCode::NotFound));
        market.by(TOKEN, admit("c", 2, None, nth + 1)).unwrap();
        assert_eq!(market.finds(2, 2, "shared/c/f"), Ok(120));
    }
    // A renamed closed mount is an ordinary link, and can be deleted.
    for path in ["old", "older/c"] {
        market.act(2, delete(path, false)).unwrap();
    }
    // Leaving after a new invitation declines it and removes the closed mount.
    market.act(1, dismiss("c", 2)).unwrap();
    market.act(1, admit("c", 2, None, 50)).unwrap();
    market.act(2, leave("c")).unwrap();
    assert!(is_free(&market) && market.act(2, join("c", 51)) == Err(ErrorCode::NotFound));

    // A new namespace of the same name replaces the closed mount.
    market.by(TOKEN, admit("c", 2, None, 52)).unwrap();
    market.act(1, end("c")).unwrap();
    assert_eq!(market.finds(2, 2, "shared/c/f"), Err(ErrorCode::LinkDangling));
    market.act(3, create("c", of(201), &[(2, None)], 53)).unwrap();
    market.act(2, join("c", 54)).unwrap();
    assert_eq!(market.leads(2, "shared/c/f"), Ok(Some((of(201), "f".to_owned()))));
}

#[test]
fn who_removes_what_is_left_of_a_space_is_told_of_in_his_own_log() {
    for is_taken in [false, true] {
        let mut rows = MemoryRows::new();
        let mut market = two(&mut rows);
        market.act(1, end("c")).unwrap();
        if is_taken {
            market.act(3, create("c", of(201), &[], 5)).unwrap();
        }
        market.act(2, leave("c")).unwrap();
        let mut told = view(market.engine, |rows| verified(rows, 0));
        told.retain(|_, records| {
            let mut records = records.as_ref().unwrap().iter();
            records.any(|one| (one.event.action, &*one.event.object) == (Deed::LeaveNamespace, "c"))
        });
        let own = Chain { tenant: of(2), stream: Stream::Permissions };
        assert_eq!(told.into_keys().collect::<Vec<_>>(), [own], "the name is taken: {is_taken}");
    }
}

#[test]
fn contents_of_a_space_are_kept_as_those_of_its_first_owner() {
    let mut rows = MemoryRows::new();
    let mut market = Market::open(&mut rows, 2);
    let kept = |market: &Market<'_>, n| {
        view(market.engine, |rows| encryption::wanted(rows, of(n), Some("f")).unwrap())
    };
    for (nth, said) in (1..).zip([Encryption::Tenant, Encryption::Content, Encryption::None]) {
        let key = |n| {
            let id = DomainKeyId::from_random(u128::from(n) << 70);
            Some(WrappedKey { id, master: "m".to_owned(), secret: vec![n; 3] })
        };
        let wanted =
            SetEncryption { tenant: of(1), path: String::new(), encryption: Some(said), key: key(nth) };
        market.administer(Change::Encryption(wanted)).unwrap();
        let (name, id) = (format!("c{nth}"), SPACE + nth);
        let mut made = create(&name, of(id), &[], u64::from(nth));
        if said == Encryption::Tenant {
            assert_eq!(market.act(1, made.clone()), Err(ErrorCode::KeyUnavailable));
        }
        if let Action::Administer(Administer { change: Change::Space(space), .. }) = &mut made
            && let ChangeSpace { deed: SpaceDeed::Create(new), .. } = space
        {
            new.key = key(nth + 10);
        }
        market.act(1, made).unwrap();
        assert_eq!(kept(&market, id), said);
    }
    market.act(2, create("other", of(SPACE), &[], 9)).unwrap();
    assert_eq!(kept(&market, SPACE), Encryption::None);
}

/// Adds a user to tenant 2, with its own key.
fn with_user<'r>(rows: &'r mut MemoryRows) -> Market<'r> {
    let mut market = two(rows);
    let in_second = |change| Change::People { tenant: of(2), change };
    let sort = Sort::User(Role::Member);
    market.administer(in_second(PeopleChange::Create { id: person(1), name: "ann".into(), sort })).unwrap();
    let secret = NewSecret {
        id: hay_common::ids::KeyId::from_random(1 << 80),
        token: card(1),
        sealed: Sealed(vec![1]),
    };
    let key = NewKey {
        tenant: of(2),
        name: "ann".into(),
        user: Some("ann".into()),
        principal: person(9),
        access: Access::Write,
        secret,
        ends_ms: None,
    };
    market.administer(Change::MakeKey(key)).unwrap();
    market
}

#[test]
fn users_do_there_what_both_their_tenant_and_its_members_let_them() {
    let mut rows = MemoryRows::new();
    let mut market = with_user(&mut rows);
    market.act_in(2, SPACE, file("f", 20)).unwrap();
    let there = Caller { token: card(1), tree: Some(of(SPACE)) };
    let reads = |market: &Market<'_>| {
        view(market.engine, |rows| code(query::resolve(rows, there, "f", WantedChunks::default())))
            .map(|found| found.0.size)
    };
    let writes = |market: &mut Market<'_>, n| {
        let command = ClientCommand { token: card(1), ..market.command(file("f", n)) };
        match market.op(Op::ClientIn { tree: of(SPACE), command }) {
            Reply::Client(done) => done.map(drop).map_err(|failure| failure.code),
            other => panic!("{other:?}"),
        }
    };
    let let_in = |path: &str, relation| {
        let (to, change) =
            (Grantee::Named(Named::User("ann".into())), PermitChange::Grant { relation, expires_ms: None });
        Action::Permit(Permit { path: path.to_owned(), to, change, idempotency: None })
    };
    assert_eq!(
        (reads(&market), writes(&mut market, 21)),
        (Err(ErrorCode::NotFound), Err(ErrorCode::NotFound))
    );
    let own = Caller { tree: None, ..there };
    let leads = |market: &Market<'_>| view(market.engine, |rows| code(mounted(rows, own, "shared/c/f")));
    assert_eq!(leads(&market), Err(ErrorCode::NotFound));
    market.act(2, let_in("shared/c", Relation::VIEWER)).unwrap();
    assert_eq!((reads(&market), writes(&mut market, 21)), (Ok(120), Err(ErrorCode::Forbidden)));
    assert!(leads(&market).unwrap().is_some());
    market.act(2, let_in("", Relation::EDITOR)).unwrap();
    assert_eq!(
        (writes(&mut market, 22), reads(&market)),
        (Ok(()), Ok(122)),
        "folders pass down, as anywhere"
    );
    // A user never has more access than its tenant.
    market.act(1, admit("c", 2, Some(Relation::VIEWER), 5)).unwrap();
    assert_eq!((reads(&market), writes(&mut market, 23)), (Ok(122), Err(ErrorCode::Forbidden)));
    // A grant on the mount cannot admit another tenant.
    assert_eq!(market.act(2, grant("shared/c", 3, Relation::VIEWER)), Err(ErrorCode::InvalidArgument));
    market.act(2, leave("c")).unwrap();
    assert_eq!(reads(&market), Err(ErrorCode::NotFound));
}

/// The reference model's view of a shared namespace.
struct Known {
    id: TenantId,
    /// Each tenant's relation, and whether it has joined.
    members: BTreeMap<u8, (Relation, bool)>,
    has_file: bool,
}

impl Known {
    fn owns(&self, n: u8) -> bool {
        self.members.get(&n) == Some(&(Relation::OWNER, true))
    }

    fn is_last_owner(&self, n: u8) -> bool {
        self.owns(n) && self.members.keys().filter(|other| self.owns(**other)).count() == 1
    }
}

/// In random order, three tenants create, join, leave and delete two namespaces, and store and remove files
/// at the mount paths.
#[test]
fn random_spaces_agree_with_a_reference() {
    const RELATIONS: [Relation; 3] = [Relation::OWNER, Relation::EDITOR, Relation::VIEWER];
    let (mut found, mut refused) = (0, 0);
    for seed in 0..8 {
        println!("seed {seed}");
        let mut rng = StdRng::seed_from_u64(seed);
        let mut rows = MemoryRows::new();
        let mut market = Market::open(&mut rows, 3);
        let mut known: BTreeMap<&str, Known> = BTreeMap::new();
        let mut in_the_way: BTreeSet<(u8, &str)> = BTreeSet::new();
        // The closed mounts of expelled members.
        let mut closed: BTreeSet<(u8, &str)> = BTreeSet::new();
        for step in 100..400u64 {
            let (n, other) = (rng.random_range(1..=3), rng.random_range(1..=3));
            let (name, relation) = (["a", "b"][rng.random_range(0..2)], RELATIONS[rng.random_range(0..3)]);
            let path = format!("shared/{name}");
            let (is_free, is_closed) = (!in_the_way.contains(&(n, name)), closed.contains(&(n, name)));
            let there = known.get(name);
            let own = there.and_then(|space| space.members.get(&n).copied());
            let owns = there.is_some_and(|space| space.owns(n));
            let (action, may) = match rng.random_range(0..11) {
                0 | 1 => {
                    let id = TenantId::from_random(u128::from(step) << 80);
                    (create(name, id, &[], step), there.is_none() && is_free)
                }
                2 | 3 => {
                    let stays = there.is_some_and(|s| relation == Relation::OWNER || !s.is_last_owner(other));
                    (admit(name, other, Some(relation), step), owns && stays)
                }
                4 | 5 => (join(name, step), own.is_some_and(|(_, joined)| joined || is_free)),
                6 => {
                    let is_last = there.is_some_and(|space| space.is_last_owner(n));
                    (leave(name), is_closed || own.is_some() && !is_last)
                }
                7 => {
                    let belongs =
                        there.is_some_and(|s| s.members.contains_key(&other) && !s.is_last_owner(other));
                    (dismiss(name, other), owns && belongs)
                }
                8 if step % 4 == 0 => (end(name), owns),
                8 => (delete(&path, false), !is_free || is_closed),
                // An invitation reserves the path only while it is free.
                9 => (file(&path, step), !is_closed && own.is_none_or(|(_, joined)| !joined && !is_free)),
                _ => {
                    if let Some(space) = known.get_mut(name) {
                        let (id, may) =
                            (space.id, own.is_some_and(|(r, joined)| joined && r != Relation::VIEWER));
                        let command = ClientCommand { token: token(n), ..market.command(file("f", step)) };
                        let put = market.op(Op::ClientIn { tree: id, command });
                        assert_eq!(
                            matches!(put, Reply::Client(Ok(_))),
                            may,
                            "step {step}: {n} stores in {name}"
                        );
                        space.has_file |= may;
                    }
                    continue;
                }
            };
            let done = market.act(n, action.clone());
            assert_eq!(done.is_ok(), may, "step {step}: {n} {action:?}: {done:?}");
            refused += usize::from(!may);
            if may {
                match action {
                    Action::PutFile(_) => {
                        in_the_way.insert((n, name));
                    }
                    Action::Delete(_) => {
                        in_the_way.remove(&(n, name));
                        closed.remove(&(n, name));
                    }
                    Action::Administer(Administer { change: Change::Space(wanted), .. }) => match wanted.deed
                    {
                        SpaceDeed::Create(NewSpace { id, .. }) => {
                            let members = [(n, (Relation::OWNER, true))].into();
                            known.insert(name, Known { id, members, has_file: false });
                            closed.remove(&(n, name));
                        }
                        SpaceDeed::Delete => {
                            let members = known.remove(name).unwrap().members.into_iter();
                            let others = members.filter(|(other, (_, joined))| *other != n && *joined);
                            closed.extend(others.map(|(other, _)| (other, name)));
                        }
                        SpaceDeed::Leave => {
                            closed.remove(&(n, name));
                            if let Some(space) = known.get_mut(name) {
                                space.members.remove(&n);
                            }
                        }
                        deed => {
                            let members = &mut known.get_mut(name).unwrap().members;
                            match deed {
                                SpaceDeed::Admit { .. } => {
                                    members.entry(other).or_insert((relation, false)).0 = relation;
                                }
                                SpaceDeed::Join { .. } => {
                                    members.get_mut(&n).unwrap().1 = true;
                                    closed.remove(&(n, name));
                                }
                                _ => {
                                    let was_member = members.remove(&other).unwrap().1;
                                    closed.extend((was_member && other != n).then_some((other, name)));
                                }
                            }
                        }
                    },
                    other => panic!("{other:?}"),
                }
            }
            for (n, name) in (1..=3).flat_map(|n| ["a", "b"].map(|name| (n, name))) {
                let belongs = |space: &&Known| space.members.get(&n).is_some_and(|(_, joined)| *joined);
                let expected = known.get(name).filter(belongs).is_some_and(|space| space.has_file);
                let is_found = market.finds(n, n, &format!("shared/{name}/f")).is_ok();
                assert_eq!(is_found, expected, "step {step}: {n} in {name}");
                found += usize::from(is_found);
            }
        }
        market.sweep();
    }
    assert!(found > 500 && refused > 500, "{found} {refused}");
}
